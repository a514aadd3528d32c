//! Restarts a region from a backup (`restore`) or from a surviving node (`recover`), and checks a
//! backup's `contents` and `key`. `pi-node` takes the backups, and defines their format.

pub(crate) mod contents;
pub(crate) mod key;
pub(crate) mod recover;
pub(crate) mod restore;

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{bail, ensure};
use pi_node::config::Checked;
use pi_raft::types::Membership;
use pi_runtime::process::User;
use pi_types::terminal::shell_word;

/// The timeout for probing whether another node is still running.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Refuses to start a new Raft group while another member is running, or as a user whose files the
/// node could not open.
fn check_new_group(config: &Checked, members: &Membership) -> anyhow::Result<()> {
    check_owner(&config.plain.data_dir)?;
    for (id, member) in members.nodes().filter(|(id, _)| **id != config.identity.node_id) {
        let addresses = member.raft_address.to_socket_addrs().into_iter().flatten();
        let runs = addresses
            .into_iter()
            .any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok());
        ensure!(
            !runs,
            "node {id} is still running at {}. Continuing would split the region into two independent \
             copies and lose writes. If the region is already restored or recovered, do not repeat that. To \
             check: `pi cluster status -r {}`. Otherwise run `systemctl disable --now pi-region` on every \
             other node, also on a new node at that address, then retry",
            member.raft_address,
            config.identity.region
        );
    }
    Ok(())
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
