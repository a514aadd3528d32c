//! The `pi cluster` commands that change a region's Raft membership or leader.
//!
//! Adding or removing a node takes several steps, which the region chooses. The command requests
//! and prints one step at a time. After an interruption, rerunning the command resumes the change.

use pi_client::Client;
use pi_client::admin::{self, MemberChange};
use pi_types::RegionName;

use super::wait::{RetryDeadline, cause_of};
use crate::failure::Result;
use crate::hint::Audience;
use crate::runner::Done;
use crate::session::{Completion, Region};

/// The note after a node has left its region.
const REMOVED: &str = "note: stop the removed node permanently. Its id cannot be reused. Before you delete \
     its data directory, save its audit trail (`audit/`): no other node has these records";

/// Bootstraps the region's Raft group with its initial members.
pub(super) async fn form(region: Region<'_>, members: Vec<admin::Member>) -> Result<Done> {
    super::first_operator::check(region).await?;

    let request = admin::BootstrapRequest { region: region.to_string(), members };
    region.change(Completion::Typed, Client::bootstrap, request).await?;
    Ok(Done::line(format!("region/{region} formed")))
}

/// Adds node `new`, replacing `old` if given. If `new` is `None`, only reserves a node id.
pub(super) async fn add(
    region: Region<'_>,
    new: Option<u64>,
    address: Option<String>,
    old: Option<u64>,
) -> Result<Done> {
    let Some(node_id) = new else { return reserve(region, old).await };
    let raft_address = address.unwrap_or_default();
    let replaces = old.unwrap_or_default();
    let validate_only = region.cx().dry_run.is_set();
    let request =
        admin::AddNodeRequest { region: region.to_string(), node_id, raft_address, replaces, validate_only };
    let step = async || Ok(region.step(Client::add_node, request.clone()).await?.change);
    let done = match old {
        Some(old) => format!("node/{old} replaced by node/{node_id}"),
        None => format!("node/{node_id} added"),
    };
    change(region, step, done).await.map(|done| if old.is_some() { with_removal(done) } else { done })
}

pub(super) async fn remove(region: Region<'_>, node_id: u64) -> Result<Done> {
    let validate_only = region.cx().dry_run.is_set();
    let request = admin::RemoveNodeRequest { region: region.to_string(), node_id, validate_only };
    let step = async || Ok(region.step(Client::remove_node, request.clone()).await?.change);
    change(region, step, format!("node/{node_id} removed")).await.map(with_removal)
}

/// Adds [`REMOVED`] to the note of a finished change.
fn with_removal(done: Done) -> Done {
    Done { note: done.note.map(|note| format!("{note}\n{REMOVED}")), ..done }
}

/// Lets the region use log formats that only the current version reads.
pub(super) async fn finalize_upgrade(region: Region<'_>) -> Result<Done> {
    let validate_only = region.cx().dry_run.is_set();
    let request = admin::FinalizeUpgradeRequest { region: region.to_string(), validate_only };
    let format = region.change(Completion::Typed, Client::finalize_upgrade, request).await?.log_format;
    if !validate_only {
        return Ok(Done::line(format!("region/{region} upgraded: log format {format}")));
    }

    // The response does not say whether the format would change.
    let outcome = if log_format(region).await? >= format {
        format!("region/{region} already uses log format {format}")
    } else {
        format!("region/{region} would be upgraded to log format {format}")
    };
    Ok(Done::line(outcome))
}

/// The log format that the region uses. A lagging node may still report an older one.
async fn log_format(region: Region<'_>) -> Result<u32> {
    let inspected = region.inspect().await?;

    let statuses = inspected.nodes.iter().flat_map(|node| &node.status);
    Ok(statuses.map(|status| status.region_log_format).max().unwrap_or(0))
}

/// Transfers leadership, by default to the node with the longest log.
pub(super) async fn transfer_leader(region: Region<'_>, to: Option<u64>) -> Result<Done> {
    let validate_only = region.cx().dry_run.is_set();
    let node_id = to.unwrap_or_default();
    let request = admin::TransferLeaderRequest { region: region.to_string(), node_id, validate_only };
    let leader = region.change(Completion::Typed, Client::transfer_leader, request).await?.leader_id;
    let verb = if validate_only { "would become the leader" } else { "leads" };
    Ok(Done::line(format!("node/{leader} {verb}")))
}

/// Prepares a node for a restart.
pub(super) async fn drain(region: Region<'_>, node_id: u64) -> Result<Done> {
    let validate_only = region.cx().dry_run.is_set();
    let request = admin::DrainNodeRequest { region: region.to_string(), node_id, validate_only };
    let leader = region.change(Completion::Typed, Client::drain_node, request).await?.leader_id;
    if validate_only {
        return Ok(Done::line(format!("node/{node_id} can be drained; node/{leader} would be the leader")));
    }

    let note = "restart the node now (`systemctl restart pi-region`, or delete its pod). It cannot become \
                the leader until it has restarted";
    let line = format!("node/{node_id} drained; node/{leader} leads");
    Ok(Done { note: Some(note.to_owned()), ..Done::line(line) })
}

pub(super) async fn undrain(region: Region<'_>, node_id: u64) -> Result<Done> {
    let request = admin::UndrainNodeRequest { region: region.to_string(), node_id };
    region.change(Completion::Typed, Client::undrain_node, request).await?;
    Ok(Done::line(format!("node/{node_id} undrained")))
}

pub(super) async fn move_node(region: Region<'_>, node_id: u64, address: &str) -> Result<Done> {
    let validate_only = region.cx().dry_run.is_set();
    let raft_address = address.to_owned();
    let request = admin::MoveNodeRequest { region: region.to_string(), node_id, raft_address, validate_only };
    let contact = region
        .change(Completion::Typed, Client::move_node, request)
        .await?
        .member
        .unwrap_or_default()
        .client_address;
    if validate_only {
        return Ok(Done::line(format!("node/{node_id} would move to {address}")));
    }

    let note = format!(
        "the node's client address is {contact}. With a cluster file, finish with `pi cluster deploy -f FILE`. \
         Without one, make sure that `seeds` lists this address in each gateway's configuration"
    );
    Ok(Done { note: Some(note), ..Done::line(format!("node/{node_id} moved to {address}")) })
}

async fn reserve(region: Region<'_>, old: Option<u64>) -> Result<Done> {
    let validate_only = region.cx().dry_run.is_set();
    let request = admin::ReserveNodeRequest { region: region.to_string(), validate_only };
    let id = region.change(Completion::Typed, Client::reserve_node, request).await?.node_id;
    if validate_only {
        return Ok(Done::line(format!("node/{id} would be reserved")));
    }

    let command = old.map_or("add-node".to_owned(), |old| format!("replace-node {old} --with"));
    let command = format!("pi cluster {command} {id} --address ADDRESS -r {region}");
    let command = region.cx().typed.complete(&command, Audience::User);
    let note = format!(
        "with a cluster file, add node {id} there instead: /usr/share/doc/pi-secrets/operating/scaling.md\n\
         Next steps without one:\n\
         1. On the machine that has the cluster's CA, create the node's certificate:\n   \
         pi-region cert node --region {region} --node-id {id} --ca DIR --out DIR\n\
         2. Copy the certificate and its key to the new machine. From another node, copy \
         /etc/pi-region.toml and every file that it names: ca.crt, seal.keys, audit-names.key, and each \
         issuer's ca, keys_file and token_file.\n\
         3. In the configuration, set node_id = {id}, the certificate and the addresses. If it has \
         [backup], prepare that directory. Then run as root:\n   \
         chown -R pi-region: /etc/pi-region\n   \
         install -d -o pi-region -m 0700 /var/lib/pi-region\n   \
         runuser -u pi-region -- pi-region init --config /etc/pi-region.toml\n   \
         systemctl enable --now pi-region\n\
         4. Add the node to the region (ADDRESS is its raft_address, usually with port 7102):\n   \
         {command}\n\
         5. Add the node's client address to `seeds` of every gateway, and reload the gateways."
    );
    Ok(Done { note: Some(note), ..Done::line(format!("node/{id} given out")) })
}

/// Runs a membership change whose result line is `done`. A dry run only validates the next step.
async fn change(
    region: Region<'_>,
    step: impl AsyncFn() -> Result<Option<MemberChange>>,
    done: String,
) -> Result<Done> {
    let step = async || step().await.map(Option::unwrap_or_default);
    if region.cx().dry_run.is_set() {
        return Ok(Done::line(format!("next: {}", step().await?.step)));
    }
    let change = follow(region, step).await?;
    Ok(Done { note: Some(tolerance_note(region.name, &change)), ..Done::line(done) })
}

/// Requests and prints steps until the change is done, fails or stalls.
async fn follow(region: Region<'_>, step: impl AsyncFn() -> Result<MemberChange>) -> Result<MemberChange> {
    let cx = region.cx();
    let mut retry = RetryDeadline::with_advice(format!(
        "Check `pi cluster status -r {region}`, then run the same command again to continue"
    ));

    let mut has_begun = false;
    loop {
        let change = match step().await {
            // An election may be in progress. The next leader resumes the change.
            Err(failure) if failure.retryable() => {
                retry.pause(&cause_of(&failure)).await?;
                continue;
            }
            Err(failure) if has_begun => {
                cx.note("note: the membership change is incomplete. Run the same command again to continue");
                return Err(failure);
            }
            change => change?,
        };

        has_begun = true;
        let is_new = retry.note(change.step.clone(), cx);
        if is_new {
            retry.restart();
        }
        if change.done {
            return Ok(change);
        }
        if change.behind > 0 || !is_new {
            retry.pause(&change.step).await?;
        }
    }
}

/// Describes the region after a membership change.
fn tolerance_note(region: &RegionName, change: &MemberChange) -> String {
    let voters = change.voters.len();
    let failures = change.failure_tolerance;

    format!("{region} has {voters} voter(s) and tolerates {failures} node failure(s)")
}
