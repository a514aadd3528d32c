//! Takes backups on request (`stream`) or periodically (`schedule`). `pi-region` restores them.
//! `reports` tracks the backups that another program has stored.
//!
//! A backup is a consistent copy of the state, without the Raft vote, the log or the node's
//! identity. Payloads and the seeds of their keys stay encrypted, so a backup reveals no payload
//! without the KMS. The guide for operators is `docs/operating/backups.md`.

mod confirm;
mod directory;
pub mod file;
mod reports;
pub(crate) mod schedule;
mod stream;

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use pi_proto::problem::Kind;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::time::now_ms;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::file::Confirmation;
use crate::Result;
use crate::core::Core;

/// Writes this node's backups and tracks their status.
pub(crate) struct Backups {
    core: Arc<Core>,
    config: schedule::Config,
    shutdown: Shutdown,
    /// Allows one backup at a time, because each pins a view of the state and reads all of it.
    permits: Arc<Semaphore>,
    started_ms: i64,
    last_ms: AtomicI64,
    failure: Mutex<String>,
    /// The last time at which this process found that the region cannot take a report.
    unreportable_ms: AtomicI64,
}

impl Backups {
    pub(crate) fn new(core: Arc<Core>, config: schedule::Config, shutdown: Shutdown) -> Self {
        let permits = Arc::new(Semaphore::new(1));
        let (started_ms, last_ms) = (now_ms(), AtomicI64::new(0));
        let (failure, unreportable_ms) = (Mutex::default(), AtomicI64::new(started_ms));
        Self { core, config, shutdown, permits, started_ms, last_ms, failure, unreportable_ms }
    }

    /// Seconds between two scheduled backups; 0 without a schedule.
    pub(crate) fn every_s(&self) -> u64 {
        if self.config.dir.is_some() { self.config.every_s } else { 0 }
    }

    /// Why the last attempt at a scheduled backup failed; empty if it did not.
    pub(crate) fn failure(&self) -> String {
        self.failure.lock().clone()
    }

    /// The cause for the alarm `BACKUP_FAILS`; empty if there is none. A backup that hangs reports
    /// no failure, so the age of the last good one counts too.
    pub(crate) fn trouble(&self) -> String {
        let failure = self.failure();
        // A node that has not joined a region has nothing to back up.
        if !failure.is_empty() || self.core.is_pristine() {
            return failure;
        }

        let since_ms = Some(self.last_ms()).filter(|last_ms| *last_ms != 0).unwrap_or(self.started_ms);
        self.config.overdue(now_ms().saturating_sub(since_ms)).unwrap_or_default()
    }

    /// Returns the permit for one backup. Fails while another backup runs.
    pub(crate) fn enter(&self) -> Result<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| Kind::BackupRunning(()).into())
    }

    /// The time of the data in the last good scheduled backup, in milliseconds since the Unix
    /// epoch, or 0.
    pub(crate) fn last_ms(&self) -> i64 {
        self.last_ms.load(Ordering::Relaxed)
    }

    fn note_success(&self, time_ms: i64) {
        self.last_ms.fetch_max(time_ms, Ordering::Relaxed);
    }

    /// Writes the current state to `out`. `time_ms` must be from before the confirmation began.
    /// Blocks. Fails at shutdown.
    fn write(&self, time_ms: i64, confirmation: Confirmation, out: &mut dyn Write) -> io::Result<()> {
        let view = self.core.replica().store().freeze()?;
        let (identity, group) = (self.core.identity(), self.core.group());
        let origin = file::Origin { identity, group, time_ms, confirmation };
        file::write(&*view, &origin, &mut WhileRunning { out, shutdown: &self.shutdown })
    }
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
