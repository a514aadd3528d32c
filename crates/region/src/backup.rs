//! Restarts a region from a backup (`restore`) or from a surviving node (`recover`), and checks a
//! backup's `contents`, `key` and `payloads`. A `rehearsal` restores into a scratch directory, and
//! `amend` makes later revocations in a copy of a backup. `report` tells a region of a stored
//! backup. `pi-node` takes the backups, and defines their format.

pub(crate) mod amend;
pub(crate) mod contents;
pub(crate) mod key;
mod payloads;
pub(crate) mod recover;
pub(crate) mod rehearsal;
pub(crate) mod report;
pub(crate) mod restore;

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use pi_auth::pki::MONITOR_NAME;
use pi_health::Setup;
use pi_net::ServerAuth;
use pi_node::config::Checked;
use pi_raft::{Member, NodeId};
use pi_runtime::process::User;
use pi_types::phrases::NO_CHANGE;
use pi_types::terminal::shell_word;

/// The timeout for probing whether another node is still running.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The step after a restore or a recovery in a [held pod](is_in_held_pod).
const RELEASE_HOLD: &str = "Remove `hold`: run `pi cluster deploy -f cluster.toml`, or upgrade the Helm \
     release without that value. That starts this node, and adds the other nodes \
     (/usr/share/doc/pi-secrets/operating/backups.md)";

/// Whether this is a pod that the Helm chart has started without its server. The chart then starts
/// and stops the nodes, so the advice for machines does not apply.
fn is_in_held_pod() -> bool {
    std::env::var_os("CHART_HELD").is_some()
}

/// In a pod of the Helm chart, replaces the store's errors whose advice is for machines. `path` is
/// that of `config`.
pub(crate) fn advise_in_pod(error: anyhow::Error, config: &Checked, path: &Path) -> anyhow::Error {
    if !is_in_held_pod() && crate::setup::of(path) != Setup::Chart {
        return error;
    }

    let (id, region) = (config.identity.node_id, &config.identity.region);
    match error.downcast_ref() {
        Some(pi_storage::Error::Locked { .. }) if is_in_held_pod() => {
            anyhow!(
                "another restore or recovery is running in this pod. {NO_CHANGE}. Wait until it has ended"
            )
        }
        Some(pi_storage::Error::Locked { .. }) => anyhow!(
            "this pod is not held, so the server of node {id} is using the volume. {NO_CHANGE}. To hold it: \
             `pi cluster deploy -f cluster.toml -r {region} --hold {id}`. If the chart's value `hold` already \
             lists the node, delete this pod, which then comes back held"
        ),
        Some(pi_storage::Error::HoldsNode { .. }) => anyhow!(
            "the volume of node {id} is not empty: it already has a region's data. {NO_CHANGE}.\n\
             If that is the right data, do not restore again. {RELEASE_HOLD}.\n\
             To restore another backup, move all ids to the cluster file's `removed`, give `nodes` unused ones, \
             and run `pi cluster restore -f cluster.toml -r {region} BACKUP`. Do not restore onto another of the \
             present nodes, which would split the region into two copies"
        ),
        _ => error,
    }
}

/// Refuses to start a new Raft group while another member is running, or as a user whose files the
/// node could not open.
fn check_new_group<'a>(
    config: &Checked,
    members: impl Iterator<Item = (&'a NodeId, &'a Member)>,
) -> anyhow::Result<()> {
    check_owner(&config.plain.data_dir)?;
    let stop_others = if is_in_held_pod() {
        "put that node into the cluster file's `removed`, deploy that with this node held (`pi cluster deploy -f \
         cluster.toml --hold ID`), and wait until its pod is gone"
    } else {
        "run `systemctl disable --now pi-region` on every other node, also on a new node at that address"
    };

    for (id, member) in members.filter(|(id, _)| **id != config.identity.node_id) {
        let addresses = member.raft_address.to_socket_addrs().into_iter().flatten();
        let runs = addresses
            .into_iter()
            .any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok());
        ensure!(
            !runs,
            "node {id} is still running at {}. Continuing would split the region into two independent \
             copies and lose writes. If the region is already restored or recovered, do not repeat that. To \
             check: `pi cluster status -r {}`. Otherwise {stop_others}, then retry",
            member.raft_address,
            config.identity.region
        );
    }
    Ok(())
}

/// Whether a server of another cluster or region has taken a former member's address.
fn is_foreign(config: &Checked, member: &Member) -> bool {
    let ask = async {
        let connector = config.mode.load().ok()?.connector(ServerAuth::Name).ok()?;
        let stream = tokio::net::TcpStream::connect(&member.raft_address).await.ok()?;
        Some(connector.is_foreign(stream, MONITOR_NAME, config.identity.region.as_str()).await)
    };
    let ask_briefly = async { tokio::time::timeout(2 * CONNECT_TIMEOUT, ask).await };
    pi_runtime::build(Some(1)).is_ok_and(|runtime| runtime.block_on(ask_briefly) == Ok(Some(true)))
}

/// Refuses to open `data_dir` as a user whose files the node could not open.
pub(crate) fn check_owner(data_dir: &Path) -> anyhow::Result<()> {
    let Some(owner) = User::other_owner(data_dir) else { return Ok(()) };
    let (dir, user) = (data_dir.to_string_lossy(), User::current());
    ensure!(
        owner != User(0),
        "{dir} belongs to root, as a new disk does. If the node runs as user {user}, run `chown -R {user} {}` \
         as root, and repeat the command. Otherwise run it as the node's user",
        shell_word(&dir)
    );
    bail!("{dir} belongs to user {owner}. Run this command as that user: `{}`", owner.run_as(user))
}
