//! `pi cluster …`: what an operator does to regions and to the servers' machines. This file
//! dispatches the subcommands, and implements `set-quota`. This part may use `credentials`.
//!
//! | module | job |
//! |---|---|
//! | `machines` | `deploy`, `restart` and `restore`, for machines that `ssh` reaches |
//! | `options`, `generator`, `preview`, `outline`, `restore` | what both platforms share |
//! | `program`, `pi_region` | run other programs |
//! | `kubernetes` | `deploy` and `restore`, for regions in Kubernetes |
//! | `rollout` | the command of the Helm chart's Jobs |
//! | `workload` | reads the Kubernetes objects that both of those see |
//! | `file` | the cluster file that they all read, and `form -f` and `apply -f` |
//! | `audit` | the command of that name, apart from how each platform reaches a trail |
//! | `members` | add, remove, move and drain single nodes |
//! | `status`, `backup`, `history`, `logins` | the commands of those names |
//! | `keys` | `keys` and `rotate-key`, for a region's encryption seeds |
//! | `wait` | the deadline of a command that retries |

mod audit;
mod availability;
mod backup;
mod file;
mod findings;
mod first_operator;
mod generator;
mod history;
mod keys;
mod kubernetes;
mod logins;
mod machines;
mod members;
mod options;
mod outline;
mod pi_region;
mod preview;
mod program;
mod restore;
mod rollout;
mod status;
mod wait;
mod workload;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Subcommand};
use pi_client::Client;
use pi_client::admin::{Member, SetQuotaRequest};
use pi_client::settings::Side;
use pi_types::{RegionName, TenantId};

use self::audit::AuditArgs;
use self::file::ClusterFile;
use self::file::form::Forming;
use self::history::ClusterHistoryArgs;
use self::logins::ClusterLoginsArgs;
use self::machines::restart::RestartArgs;
use self::options::{DeployArgs, RestoreArgs};
use crate::args::{self, DataOutput, output_file};
use crate::context::Context;
use crate::credentials::fetch;
use crate::credentials::tenants::{self, NewTenant};
use crate::failure::Result;
use crate::runner::Done;
use crate::session::{Completion, Region, Session};

/// Declares `--dry-run` for a command. No code reads a field of this type: `root/parse.rs` finds
/// the option by the name `dry_run`, and the command obeys [`Context::dry_run`].
type DryRunFlag = bool;

/// `pi cluster …`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show a region's nodes, fault tolerance, last backup and alarms
    ///
    /// Works even if most nodes are down. Exits with 4 if an alarm reports a failure, or with 6 if
    /// there are only warnings. For details, see /usr/share/doc/pi-secrets/reference/alarms.md.
    Status {
        #[command(flatten)]
        output: DataOutput,
        /// Exit with code 0 instead of 6 if there are only warnings
        #[arg(long)]
        ignore_warnings: bool,
    },
    /// Make the servers and the regions' nodes match a cluster file
    ///
    /// Run this command after each edit of the file, and after each step of `pi-region rotate`. It
    /// checks the change, generates and installs the servers' files, and then adds, replaces and
    /// removes nodes. It never forms a region, and deletes no data. If it is interrupted, run it
    /// again.
    ///
    /// It reaches machines over ssh, as root or with sudo. Gateways change one at a time. The exit
    /// code is 0 only if every machine is done, and no server has refused its file.
    ///
    /// In Kubernetes, it runs kubectl and Helm. Gateways get a new image last. For a formed region,
    /// the exit code is 0 only after the rollout. With `kubernetes.gitops`, it applies only the
    /// Secrets, and says what to commit.
    ///
    /// It uses the configuration `config` beside the file, unless you choose another one.
    Deploy(DeployArgs),
    /// Restart all servers of a cluster file in a safe order
    ///
    /// The nodes of each region restart one at a time, the leader last, and then the gateways. The
    /// command stops at the first server that does not return. To upgrade, install the new packages
    /// on all machines, run this command, and then `pi cluster upgrade finalize`.
    ///
    /// It reaches the machines and the regions as `pi cluster deploy` does.
    Restart(RestartArgs),
    /// Replace a region by a backup, on machines or in Kubernetes
    ///
    /// Every change after the backup is lost, except the revocations of credentials that the
    /// command can find. It asks before it stops a node. It saves a backup of a region that still
    /// answers, and keeps the old nodes' data on their disks. The restored region needs new node
    /// ids, and the command prints the lines to write into the file. If it is interrupted, run it
    /// again.
    ///
    /// On machines, it first rehearses the restore. With `kubernetes.gitops`, it asks for two
    /// commits, and waits for each. To only practise, use --drill with the unchanged file.
    ///
    /// It reaches the servers as `pi cluster deploy` does.
    Restore(RestoreArgs),
    /// Print and verify the audit trails of present and earlier nodes
    ///
    /// It prints each record as a line of JSON, one trail after the other, and the result of each
    /// verification on standard error. It also reads what removed nodes and restores have left:
    /// their directories on the file's machines, or their volumes in Kubernetes, which a temporary
    /// pod mounts read-only. It changes no trail, and works while the regions are down.
    ///
    /// The exit code is 4 if a trail fails verification, and 1 or 3 if one could not be read. It is
    /// 6 if there are only warnings of missing records, as for a removed node whose disk is gone.
    ///
    /// It reaches the servers as `pi cluster deploy` does, and needs no credential of Pi.
    Audit(AuditArgs),
    /// Form the new regions of a cluster file
    ///
    /// Run this command once, after `pi cluster deploy`. It waits for the gateway and the nodes,
    /// and does not change a region that is already formed. It records each region in the directory
    /// `formed` beside the file, and refuses to form a recorded region again.
    ///
    /// Without a cluster file, run `pi-region init` on every node, start the nodes, and list them
    /// with --node.
    Form {
        /// The cluster file. All its regions are formed, unless -r names some
        #[arg(short = 'f', long = "filename", value_name = "FILE", required_unless_present = "nodes")]
        file: Option<PathBuf>,
        /// Form a region that has lost all its disks, without its secrets. Needs -r
        #[arg(long, conflicts_with = "nodes")]
        again: bool,
        /// Also create the credential `admin` of a first tenant, in the file TENANT.yaml
        #[arg(long, value_name = "TENANT", conflicts_with = "nodes")]
        tenant: Option<TenantId>,
        /// How long to wait for the gateway and the nodes
        #[arg(long, value_name = "TIME", default_value = "60s", value_parser = args::timeout)]
        #[arg(conflicts_with = "nodes")]
        wait: Duration,
        /// A node's id, raft_address and client_address. Repeat for each node of the new region
        /// (usually 3)
        #[arg(long = "node", value_name = "ID=RAFT,CLIENT", conflicts_with = "file", value_parser = first_node)]
        nodes: Vec<Member>,
    },
    /// Add, replace and remove nodes to match a cluster file
    ///
    /// This is the last step of `pi cluster deploy`. Run it yourself after `pi-region generate` and
    /// `pi-region install`. It adds nodes before it removes any, removes only the ids in `removed`,
    /// and never forms a region. It refuses an outdated file before the first step. If it is
    /// interrupted, run it again.
    Apply {
        /// The cluster file. All its regions are changed, unless -r names some
        #[arg(short = 'f', long = "filename", value_name = "FILE")]
        file: PathBuf,
        /// Only check the file and print the plan; change nothing
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
        /// How long to wait without progress, for example for a new node to start. A node that is
        /// catching up gets ten times as long
        #[arg(long, value_name = "TIME", default_value = "60s", value_parser = args::timeout)]
        wait: Duration,
    },
    /// Update a region's nodes and pods (for the Helm chart's Jobs)
    ///
    /// This command runs only in a pod. It changes the members as `pi cluster apply` does. Then it
    /// restarts the outdated pods one at a time, the leader last. It waits as long as necessary,
    /// and fails only if the cluster file conflicts with the region.
    Rollout {
        /// The cluster file
        #[arg(short = 'f', long = "filename", value_name = "FILE")]
        file: PathBuf,
        /// Prepare an upgrade: check the file, and remove the running nodes in `removed`
        #[arg(long)]
        check: bool,
    },
    /// Add a node to a region
    ///
    /// Run this command twice. Without arguments, it reserves a node id and prints the setup steps.
    /// With that id and --address, it adds the node as a voter. If it is interrupted, run it again.
    AddNode {
        /// Id that was reserved for the new node
        #[arg(value_name = "ID")]
        node: Option<u64>,
        /// The node's raft_address (host:port), which the other nodes connect to
        #[arg(long, value_name = "ADDRESS", requires = "node")]
        address: Option<String>,
        /// Only run the safety checks; do not add or remove any node
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
    /// Replace a running or failed node with a new one
    ///
    /// Run this command with only the old node's id to get a new id and the setup steps. The old
    /// node is removed only after the new node has caught up.
    ReplaceNode {
        /// Id of the node to remove
        #[arg(value_name = "ID")]
        old: u64,
        /// Id that was reserved for the new node
        #[arg(long = "with", value_name = "NEW")]
        new: Option<u64>,
        /// The new node's raft_address (host:port), which the other nodes connect to
        #[arg(long, value_name = "ADDRESS", requires = "new")]
        address: Option<String>,
        /// Only run the safety checks; do not add or remove any node
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
    /// Remove a node from a region
    RemoveNode {
        /// Id of the node to remove
        #[arg(value_name = "ID")]
        node: u64,
        /// Only run the safety checks; do not add or remove any node
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
    /// Change the addresses of a node, keeping its id and data
    ///
    /// Before you run this command, restart the node with its new addresses. Change one node at a
    /// time. If all nodes already have new addresses, see
    /// /usr/share/doc/pi-secrets/operating/scaling.md.
    MoveNode {
        /// Id of the node whose addresses have changed
        #[arg(value_name = "ID")]
        node: u64,
        /// The node's raft_address (host:port), which the other nodes connect to
        #[arg(long, value_name = "ADDRESS")]
        address: String,
        /// Only check that the node responds at the new address; change nothing
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
    /// Transfer a region's leadership to another node
    TransferLeader {
        /// Id of the new leader. Default: the node with the most up-to-date Raft log
        #[arg(long, value_name = "ID")]
        to: Option<u64>,
        /// Only show which node would become the leader
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
    /// Prepare a node for a restart
    ///
    /// The node gives up leadership, and cannot become the leader until it restarts.
    Drain {
        /// Id of the node to restart
        #[arg(value_name = "ID")]
        node: u64,
        /// Only check that the region stays available without the node
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
    /// Put a drained node back into service without a restart
    Undrain {
        /// Id of the drained node
        #[arg(value_name = "ID")]
        node: u64,
    },
    /// Finish upgrading a region to a new version
    ///
    /// Install the new packages on all machines, and run `pi cluster restart`. Then run `pi cluster
    /// upgrade finalize` for each region.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Back up a region to a file
    ///
    /// The region keeps accepting writes, and payloads stay encrypted in the file. To restore
    /// the backup, run `pi cluster restore`. If no majority of the region confirms that the backup
    /// has every change, the command keeps the file, and exits with 3.
    Backup {
        /// File to write. An earlier backup is replaced once the new one is complete. Any other
        /// file is refused. In a directory, the new file is named REGION-TIME-GROUP.pibackup
        #[arg(short = 'o', long, value_name = "FILE", value_parser = output_file())]
        output: PathBuf,
    },
    /// Show a region's encryption seeds and key rotation progress
    Keys {
        #[command(flatten)]
        output: DataOutput,
    },
    /// Re-encrypt all payloads with a new encryption seed
    ///
    /// The rotation does not affect users, and continues even if this command is interrupted or
    /// nodes restart. To see its progress, run `pi cluster keys`. If a KMS key or key file was
    /// exposed, replace it before you run this command.
    RotateKey {
        /// Start the key rotation, but do not wait until all payloads are re-encrypted
        #[arg(long)]
        no_wait: bool,
    },
    /// Set how many secrets or pods a tenant may have in a region
    ///
    /// Lowering a quota deletes no secret or pod. A tenant that is over its quota cannot create
    /// more objects. A tenant keeps at most 4 times its quota of earlier payloads, so its next
    /// changes may erase the oldest ones.
    SetQuota(SetQuotaArgs),
    /// Show or set whether a region keeps earlier payloads of secrets
    ///
    /// Secret history is on by default, except in regions that are older than the feature.
    /// Turning it off erases the earlier payloads of all tenants' secrets. The command shows
    /// their number first, and asks for confirmation on a terminal.
    History(ClusterHistoryArgs),
    /// List the tenants that have a login for a registry
    ///
    /// A rotation covers only one tenant, so run this before you revoke a password that several
    /// tenants may have. For each region and tenant, it prints the number of secrets, and when the
    /// oldest of their payloads was stored. It covers all regions unless -r names some.
    ///
    /// It reads no payload, so it cannot tell which password a tenant has. The query is audited.
    Logins(ClusterLoginsArgs),
}

/// `pi cluster upgrade …`.
#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Enable the new Raft log format after all nodes are upgraded
    ///
    /// Every node must be reachable and run the new release. Afterwards you cannot downgrade,
    /// because only the new release can read the new format.
    Finalize {
        /// Only check that the upgrade can be finalized; change nothing
        #[arg(long, action = ArgAction::SetTrue)]
        dry_run: DryRunFlag,
    },
}

/// `pi cluster set-quota`.
#[derive(Debug, Args)]
pub(crate) struct SetQuotaArgs {
    /// Tenant whose quota to set
    #[arg(value_name = "TENANT")]
    pub tenant: TenantId,
    /// Maximum number of secrets in each region, across all namespaces
    #[arg(long, value_name = "N", required_unless_present_any = ["pods", "reset"])]
    pub secrets: Option<u32>,
    /// Maximum number of pods in each region
    #[arg(long, value_name = "N")]
    pub pods: Option<u32>,
    /// Return to the default quotas. A tenant that has nothing else is then no longer listed
    #[arg(long, conflicts_with_all = ["secrets", "pods"])]
    pub reset: bool,
}

/// Runs `pi cluster …`. The arms ignore their [`DryRunFlag`], because `cx` has its value.
pub(crate) async fn run(command: ClusterCommand, cx: &Context) -> Result {
    match command {
        // These commands take their regions from a cluster file.
        ClusterCommand::Deploy(args) => deploy(&args, cx).await,
        ClusterCommand::Restart(args) => machines::restart::run(&args, cx).await,
        ClusterCommand::Restore(args) => restore(&args, cx).await,
        ClusterCommand::Audit(args) => audit(&args, cx).await,
        ClusterCommand::Form { file: Some(path), again, tenant, wait, .. } => {
            let forming = if again { Forming::Again } else { Forming::New };
            file::form::run(&ClusterFile::load(&path, wait, cx)?, forming, tenant, cx).await
        }
        ClusterCommand::Apply { file: path, wait, .. } => {
            file::apply::run(&ClusterFile::load(&path, wait, cx)?, cx).await
        }
        ClusterCommand::Rollout { file: path, check: false } => {
            rollout::run(&ClusterFile::load(&path, Duration::MAX, cx)?, cx).await
        }
        ClusterCommand::Rollout { file: path, check: true } => {
            rollout::check(&ClusterFile::load(&path, rollout::CHECK_WAIT, cx)?, cx).await
        }

        // These commands work on each region that the settings select.
        ClusterCommand::Status { output, ignore_warnings } => {
            status::run(output.format, ignore_warnings, &open_session(cx).await?).await
        }
        ClusterCommand::Keys { output } => keys::list(output.format, &open_session(cx).await?).await,
        ClusterCommand::RotateKey { no_wait } => keys::rotate(no_wait, &open_session(cx).await?).await,
        ClusterCommand::History(args) => history::run(&args, &open_session(cx).await?).await,
        ClusterCommand::Logins(args) => logins::run(&args, cx).await,
        ClusterCommand::SetQuota(args) => set_quota(&args, &mut open_session(cx).await?).await,

        // These commands work on exactly one region.
        ClusterCommand::Backup { output } => {
            let session = open_session(cx).await?;
            backup::run(only_region(&session)?, &output).await
        }
        ClusterCommand::Form { file: None, nodes, .. } => {
            change_region(cx, async |region| members::form(region, nodes).await).await
        }
        ClusterCommand::AddNode { node, address, .. } => {
            change_region(cx, async |region| members::add(region, node, address, None).await).await
        }
        ClusterCommand::ReplaceNode { old, new, address, .. } => {
            change_region(cx, async |region| members::add(region, new, address, Some(old)).await).await
        }
        ClusterCommand::RemoveNode { node, .. } => {
            change_region(cx, async |region| members::remove(region, node).await).await
        }
        ClusterCommand::MoveNode { node, address, .. } => {
            change_region(cx, async |region| members::move_node(region, node, &address).await).await
        }
        ClusterCommand::TransferLeader { to, .. } => {
            change_region(cx, async |region| members::transfer_leader(region, to).await).await
        }
        ClusterCommand::Drain { node, .. } => {
            change_region(cx, async |region| members::drain(region, node).await).await
        }
        ClusterCommand::Undrain { node } => {
            change_region(cx, async |region| members::undrain(region, node).await).await
        }
        ClusterCommand::Upgrade(UpgradeCommand::Finalize { .. }) => {
            change_region(cx, members::finalize_upgrade).await
        }
    }
}

async fn deploy(args: &DeployArgs, cx: &Context) -> Result {
    let file = &args.load(cx)?;
    if file.cluster.is_in_kubernetes() {
        kubernetes::deploy::run(file, args, cx).await.map_err(kubernetes::explain_policy)
    } else {
        machines::deploy::run(file, args, cx).await
    }
}

async fn restore(args: &RestoreArgs, cx: &Context) -> Result {
    let file = &args.load(cx)?;
    if file.cluster.is_in_kubernetes() {
        kubernetes::restore::run(file, args, cx).await.map_err(kubernetes::explain_policy)
    } else {
        machines::restore::run(file, args, cx).await
    }
}

async fn audit(args: &AuditArgs, cx: &Context) -> Result {
    let file = &args.load(cx)?;
    if file.cluster.is_in_kubernetes() {
        kubernetes::audit::run(file, args, cx).await
    } else {
        machines::audit::run(file, args, cx).await
    }
}

async fn open_session(cx: &Context) -> Result<Session> {
    Session::open_as(Side::Operator, cx).await
}

/// The session's region. Fails if the settings select several.
fn only_region(session: &Session) -> Result<Region<'_>> {
    let several = "this command works on one region at a time. Specify one region with -r REGION";
    Ok(session.region(session.targets.only(several)?))
}

/// Runs `change` in the one region that the settings select, and prints its result.
async fn change_region(cx: &Context, change: impl AsyncFnOnce(Region<'_>) -> Result<Done>) -> Result {
    let session = open_session(cx).await?;
    change(only_region(&session)?).await?.print(None, None, cx);
    Ok(())
}

/// Sets a tenant's quotas in each region, and prints how much of them it uses.
async fn set_quota(args: &SetQuotaArgs, session: &mut Session) -> Result {
    let work = async |region: Region<'_>| {
        let quota = if args.reset {
            tenants::reset_quotas(region, &args.tenant, Completion::Typed).await?
        } else {
            let request = SetQuotaRequest {
                region: region.to_string(),
                tenant: args.tenant.to_string(),
                secrets_max: args.secrets,
                pods_max: args.pods,
            };
            region.change(Completion::Typed, Client::set_quota, request).await?
        };

        let pods = format!("pod: {}/{}", quota.pods_used, quota.pods_max);
        let secrets = format!("secret: {}/{}", quota.secrets_used, quota.secrets_max);
        Ok(Done::line(format!("tenant/{} {pods}, {secrets}", args.tenant)))
    };
    let tally = session.change_once(None, work).await;
    if tally.done == 0 {
        return tally.outcome();
    }

    if !args.reset
        && let Some(tenant) = NewTenant::find(session, &args.tenant).await
    {
        tenant.report(&session.cx);
    }
    if !session.cx.has_chosen_regions() {
        note_other_regions(session).await;
    }
    tally.outcome()
}

/// Names the regions whose quotas stay as they are. The commands for credentials would cover them.
async fn note_other_regions(session: &mut Session) {
    let others = fetch::other_regions(session, |_, _| {}).await;
    if !others.is_empty() {
        session.cx.note(&format!(
            "note: this command changed only {}, from the context. To set the quota in {} too, add --all-regions",
            session.targets.join(", "),
            Vec::from_iter(others.iter().map(RegionName::as_str)).join(", ")
        ));
    }
}

/// Parses `--node` of `pi cluster form`.
fn first_node(text: &str) -> Result<Member, &'static str> {
    const EXPECTED: &str =
        "expected ID=RAFT_ADDRESS,CLIENT_ADDRESS, such as 1=node1.example.com:7102,node1.example.com:7101";
    let (id, addresses) = text.split_once('=').ok_or(EXPECTED)?;
    let (raft, client) = addresses.split_once(',').ok_or(EXPECTED)?;
    let id = id.parse().map_err(|_| EXPECTED)?;
    Ok(Member { id, raft_address: raft.to_owned(), client_address: client.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_option_takes_an_id_and_two_addresses() {
        let node = first_node("2=n2:7102,[::1]:7101").unwrap();
        assert_eq!((node.id, &*node.raft_address, &*node.client_address), (2, "n2:7102", "[::1]:7101"));
        for wrong in ["", "2", "n2:7102,n2:7101", "2=n2:7102", "two=n2:7102,n2:7101"] {
            assert!(first_node(wrong).is_err(), "{wrong}");
        }
    }
}
