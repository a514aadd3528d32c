//! `pi cluster restore`: replaces a region by a backup, on nodes with new ids. It restores on one
//! node, and the others join that node.
//!
//! [`restore::stage`] decides from the machines how far the restore has come, so the command keeps
//! no state. `old_nodes` finds the old region's nodes on other machines.
//!
//! **Invariants:**
//! - Every check and the question come before the first change.
//! - The old nodes' data is set aside, never deleted.

mod old_nodes;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pi_cluster_file::restore::{self, Backup, Edit, InstalledNode, Stage};
use pi_cluster_file::{Host, Region};
use pi_types::terminal::shell_path;

use self::old_nodes::OldNodes;
use super::ClusterFile;
use super::apply::{self, FileRegion};
use super::installer::{self, Install, Installer, NODE_CONFIG};
use super::ssh::{self, Machine, NODE};
use crate::args;
use crate::commands::cluster::wait::{RetryDeadline, cause_of};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// How many times longer than `--wait` a machine may take to receive and restore the backup.
const RESTORE_FACTOR: u32 = 10;
/// The warnings of `pi-region install` about the restore's own steps.
const EXPECTED_WARNINGS: [&str; 2] =
    ["the file adds the retired seal key", "is disabled, so it was not started"];

/// `pi cluster restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The cluster file
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// The backup file, on this machine
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// The CA's key, if it is not keys/ca/ca.key
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// Replace configurations that were written or changed by hand. The machines keep a copy
    #[arg(long)]
    take_over: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Only run the checks, and show what is lost and what comes back
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for a machine, or for the region without progress. Restoring the backup
    /// gets ten times as long
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = args::timeout)]
    wait: Duration,
}

/// One run of the command.
struct Restore<'a> {
    args: &'a RestoreArgs,
    file: &'a ClusterFile<'a>,
    region: &'a Region,
    backup: Backup,
    installer: Installer<'a>,
}

/// The file's machines that have a node, with that node.
type Installed<'a> = Vec<(&'a Host, InstalledNode)>;

/// Runs the command.
pub(crate) async fn run(args: &RestoreArgs, cx: &Context) -> Result {
    if cx.global.region.len() != 1 {
        return Err(Failure::usage("a restore works on one region at a time. Specify it with -r REGION"));
    }
    let file = &ClusterFile::load_for_machines(&args.file, args.wait, cx)?;
    let region = file.cluster.regions.values().next().expect("the file has the chosen region");
    let installer = Installer::new(file, args.ca_key.as_deref());
    let restore = Restore { args, file, region, backup: read_backup(args, region).await?, installer };

    let old = OldNodes::find(file, region, &restore.backup, &file.operator_context(cx)).await?;
    let answers = ssh::on_each(restore.node_machines(), cx, installer::installed_node).await;

    // Check the ids before reporting unreachable machines: an operator whose machines are lost
    // still needs the new lines for the cluster file.
    let nodes: Vec<_> = answers.iter().flat_map(|it| it.values()).flatten().cloned().collect();
    let stage = restore::stage(region, &restore.backup, &old.ids(), &nodes);
    if let Stage::NeedsEdit(edit) = stage {
        return Err(restore.needs_edit(&edit));
    }
    let installed: Installed<'_> =
        answers?.into_iter().filter_map(|(host, node)| Some((host, node?))).collect();

    if stage == Stage::Restored {
        restore.note_earlier_run(cx);
    } else {
        let elsewhere = restore.check(&old, &installed, cx).await?;
        if !cx.dry_run.is_set() {
            restore.confirm(cx)?;
            restore.replace_nodes(&elsewhere, &installed, cx).await?;
        }
    }
    if cx.dry_run.is_set() {
        let outcome = if stage == Stage::Restored { "is already restored" } else { "would be restored" };
        cx.line(format!("region/{} {outcome} (dry run)", region.name));
        return Ok(());
    }
    restore.finish(&stage, &file.operator_context(cx)).await
}

async fn read_backup(args: &RestoreArgs, region: &Region) -> Result<Backup> {
    let command = ["describe", "backup", "--"].map(OsStr::new);
    let words = [&command[..], &[args.file.as_os_str(), args.backup.as_os_str()]].concat();
    let backup: Backup = installer::description(&installer::pi_region(&words).await?)?;

    if backup.region != region.name.as_str() {
        return Err(Failure::local(format!(
            "{} is a backup of region {}, not of {}. Choose another backup, or another region with -r",
            args.backup.display(),
            backup.region,
            region.name
        )));
    }
    Ok(backup)
}

impl<'a> Restore<'a> {
    fn node_machines(&self) -> impl Iterator<Item = Machine<'a>> {
        self.region.nodes.values().map(|node| self.file.machine(&node.host))
    }

    fn needs_edit(&self, edit: &Edit) -> Failure {
        Failure::local(format!(
            "a restored region needs node ids that it has never had, and all earlier ids in `removed`. Nothing \
             was changed. Write these lines below [regions.{}] in {}, with the addresses of the machines that \
             you have today, and repeat the command:\n{edit}",
            self.region.name,
            self.file.path.display()
        ))
    }

    fn note_earlier_run(&self, cx: &Context) {
        cx.note(&format!(
            "note: an earlier run has restored this backup. This run only finishes that one, and keeps all later \
             changes. To return to the backup once more, first write these lines into {}:\n{}",
            self.file.path.display(),
            Edit::with_new_ids(self.region, &self.region.removed)
        ));
    }

    /// Lets `generate` add retired seal keys, and confirms that the old nodes' data is given up.
    fn generate_options(&self) -> Vec<OsString> {
        let formats = self.region.nodes.keys().map(|id| format!("--format={}/{id}", self.region.name).into());
        ["--backup".into(), self.args.backup.clone().into()].into_iter().chain(formats).collect()
    }

    fn install_options(&self) -> Install<'a> {
        let removed = Vec::from_iter(self.region.removed.iter().copied());
        let set_aside = self.region.nodes.values().map(|node| (&node.host, removed.clone())).collect();
        let flags = Vec::from_iter(self.args.take_over.then_some("--take-over"));
        Install { flags, set_aside, expected_warnings: &EXPECTED_WARNINGS }
    }

    /// Runs all checks, and prints the consequences. Returns the other machines with old nodes.
    async fn check(&self, old: &OldNodes, installed: &Installed<'_>, cx: &Context) -> Result<Vec<Host>> {
        self.installer.preview(&self.generate_options(), &self.install_options(), cx).await?;
        let elsewhere = old.on_other_machines(self.file, self.region, &self.backup, cx).await?;

        // Only a node can ask its KMS. New machines check the key when they restore.
        if let Some((host, _)) = installed.first().filter(|_| self.backup.uses_kms) {
            self.restore_on(host, &["--dry-run"], cx).await?;
        }

        cx.text(&format!("The backup: {}\n{}", self.backup.summary, self.backup.what_comes_back));
        if let Some(revision) = old.revision {
            cx.line(format!(
                "The running region is at revision {revision}. Its changes after the backup are lost."
            ));
        }
        let stopping = installed.iter().map(|(host, _)| *host).chain(&elsewhere);
        let stopping = Vec::from_iter(BTreeSet::from_iter(stopping.map(Host::as_str)));
        if !stopping.is_empty() {
            cx.line(format!("The nodes on {} stop. Their data stays on their disks.", stopping.join(", ")));
        }
        Ok(elsewhere)
    }

    fn confirm(&self, cx: &Context) -> Result {
        let name = self.region.name.as_str();
        let question = format!("To replace region {name} by the backup, type its name:");
        if self.args.yes || cx.interactive() && cx.ask(&question) == name {
            return Ok(());
        }
        Err(Failure::local(
            "the restore was not confirmed, so nothing was changed. Type the region's name on a terminal, or add --yes",
        ))
    }

    /// Stops the old nodes, installs the new ones, and restores the backup on the first.
    async fn replace_nodes(&self, elsewhere: &[Host], installed: &Installed<'_>, cx: &Context) -> Result {
        self.installer.generate(&["generate"], &self.generate_options(), cx).await?;

        let stop = async |machine: Machine<'_>| machine.systemctl(&["disable", "--now"], NODE).await;
        let old = installed.iter().map(|(host, _)| *host).chain(elsewhere);
        cx.changes.record();
        ssh::on_each(old.map(|host| self.file.machine(host)), cx, &stop).await?;
        cx.line("the old nodes are stopped".to_owned());

        // Stop the new nodes after installing them. `pi-region restore` would take a running node
        // at one of the backup's addresses for an old node.
        self.installer.install(&self.install_options(), cx).await?;
        ssh::on_each(self.node_machines(), cx, &stop).await?;

        let (id, node) = self.region.nodes.first_key_value().expect("a region has a node");
        self.restore_on(&node.host, &[], cx).await?;
        cx.line(format!("node/{id} has the backup's data"));
        Ok(())
    }

    async fn restore_on(&self, host: &Host, options: &[&str], cx: &Context) -> Result {
        let machine = Machine { host, wait: self.file.wait.saturating_mul(RESTORE_FACTOR) };
        let command = ["runuser", "-u", NODE, "--", NODE, "restore", "--config", NODE_CONFIG, "--alone"];
        let words = [&command, options, &["-"]].concat();

        let restore = async |machine: Machine<'_>| machine.run(&words, Some(&self.args.backup)).await;
        for printed in ssh::on_each([machine], cx, restore).await?.values() {
            printed.err.lines().for_each(|line| cx.note(&format!("{host}: {line}")));
        }
        Ok(())
    }

    /// Starts the nodes, lets them join the restored one, and removes the old addresses and keys.
    async fn finish(&self, stage: &Stage, cx: &Context) -> Result {
        let (file, name) = (self.file, &self.region.name);
        let start = async |machine: Machine<'_>| machine.systemctl(&["enable", "--now"], NODE).await;
        ssh::on_each(self.node_machines(), cx, start).await?;
        self.wait_for_leader(cx).await?;
        apply::run(file, cx).await?;

        // During a rotation, its own last step retires the key.
        if self.backup.needs_retired_key && !self.backup.is_rotating {
            let options =
                [format!("--region={name}").into(), format!("--wait={}ms", file.wait.as_millis()).into()];
            let retired = self.installer.generate(&["rotate", "seal-key", "retire"], &options, cx).await;
            retired.map_err(|failure| {
                Failure::local(format!(
                    "{failure}\nThe data is restored, but the nodes still have the backup's seal key. This step \
                     acts as the operator of {config}. If that operator is disabled, run `pi --config {config} \
                     config set-credentials root --from-file FILE`. Then repeat the restore, without --force",
                    config = shell_path(&file.beside("config"))
                ))
            })?;
        }
        self.installer.generate_again(cx).await?;
        self.installer.install_and_check(&Install::default(), cx).await?;
        let when = if *stage == Stage::Restored { " by an earlier run" } else { "" };
        cx.line(format!("region/{name} restored from {}{when}", self.args.backup.display()));

        let mut tasks = vec![
            format!(
                "Revoke the credentials again that were revoked after the backup: `pi credential list -r {name}`"
            ),
            "Ask the tenants to repeat their updates, deletions and purges after the backup".to_owned(),
            format!(
                "If you replaced the encryption seed after the backup: `pi cluster rotate-key -r {name}`"
            ),
        ];
        tasks.extend(self.installer.tasks());
        installer::print_tasks(&tasks, cx);
        Ok(())
    }

    /// Retries every error: until the gateways find the restored node, the empty ones answer.
    async fn wait_for_leader(&self, cx: &Context) -> Result {
        let Self { file, region, .. } = *self;
        let target = FileRegion { file, region, session: file.open(region, cx).await? };
        let mut retry = RetryDeadline::new(file.wait);
        loop {
            let cause = match target.leader_status().await {
                Ok(Some(status)) if region.nodes.contains_key(&status.leader_id) => return Ok(()),
                Ok(_) => "no restored node answers as the leader".to_owned(),
                Err(failure) if failure.is_unknown_credential() => format!(
                    "{failure}\nThe restored region knows only the operators of the backup, and the one in \
                     keys/operator.toml. If yours is newer, choose one of those with --config"
                ),
                Err(failure) => cause_of(&failure),
            };
            retry.pause(&cause).await?;
            retry.note("waiting for the restored node".to_owned(), cx);
        }
    }
}
