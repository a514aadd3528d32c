//! Takes backups on request (`stream`) or periodically (`schedule`), and restarts a region from a
//! backup (`restore`) or from a surviving node (`recover`).
//!
//! A backup is a consistent copy of the state, without the vote, the log or the directory's marker.
//! Payloads stay sealed and seeds stay wrapped, so a backup reveals no payload without the KMS. The
//! guide for operators is `docs/operating/backups.md`.

pub(crate) mod contents;
pub mod file;
pub(crate) mod key;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod schedule;
mod stream;

use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use parking_lot::Mutex;
use pi_proto::problem::Kind;
use pi_raft::types::Membership;
use pi_runtime::process::User;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::time::now_ms;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Result;
use crate::config::Checked;
use crate::core::Core;

/// The timeout for probing whether another node is still running.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes this node's backups and tracks their status.
pub(crate) struct Backups {
    core: Arc<Core>,
    config: schedule::Config,
    shutdown: Shutdown,
    /// Allows one backup at a time, because each pins a view of the state and reads all of it.
    permits: Arc<Semaphore>,
    last_ms: AtomicI64,
    failure: Mutex<String>,
}

impl Backups {
    pub(crate) fn new(core: Arc<Core>, config: schedule::Config, shutdown: Shutdown) -> Self {
        let permits = Arc::new(Semaphore::new(1));
        Self { core, config, shutdown, permits, last_ms: AtomicI64::new(0), failure: Mutex::default() }
    }

    /// Seconds between two scheduled backups; 0 without a schedule.
    pub(crate) fn every_s(&self) -> u64 {
        if self.config.dir.is_some() { self.config.every_s } else { 0 }
    }

    /// Why the last attempt at a scheduled backup failed; empty if it did not.
    pub(crate) fn failure(&self) -> String {
        self.failure.lock().clone()
    }

    /// Returns the permit for one backup. Fails while another backup runs.
    pub(crate) fn enter(&self) -> Result<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| Kind::BackupRunning(()).into())
    }

    /// The time of the last good scheduled backup, in milliseconds since the Unix epoch, or 0.
    pub(crate) fn last_ms(&self) -> i64 {
        self.last_ms.load(Ordering::Relaxed)
    }

    fn note_success(&self, time_ms: i64) {
        self.last_ms.fetch_max(time_ms, Ordering::Relaxed);
    }

    /// Writes the current state to `out` and returns the backup's time. Blocks. Fails at shutdown.
    fn write(&self, out: &mut dyn Write) -> io::Result<i64> {
        let view = self.core.replica().store().freeze()?;
        let time_ms = now_ms();
        let origin = file::Origin { identity: self.core.identity(), group: self.core.group(), time_ms };
        file::write(&*view, &origin, &mut WhileRunning { out, shutdown: &self.shutdown })?;
        Ok(time_ms)
    }
}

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
             copies and lose writes. Run `systemctl disable --now pi-region` on every other node, then \
             retry",
            member.raft_address
        );
    }
    Ok(())
}

/// Refuses to open `data_dir` as a user whose files the node could not open.
fn check_owner(data_dir: &Path) -> anyhow::Result<()> {
    let Some(owner) = User::other_owner(data_dir) else { return Ok(()) };
    bail!(
        "{} belongs to user {owner}. Run this command as that user: `{}`",
        data_dir.display(),
        owner.run_as(User::current())
    )
}

/// A writer that fails once shutdown is requested.
struct WhileRunning<'a> {
    out: &'a mut dyn Write,
    shutdown: &'a Shutdown,
}

impl Write for WhileRunning<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.shutdown.is_requested() {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the node is stopping"));
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
