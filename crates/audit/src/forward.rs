//! A thread that follows the audit trail's files (segments) and sends each record to a receiver.
//!
//! The segments are its queue, so the writer never waits for a receiver.
//!
//! - **Invariant:** only synced records are sent. The writer may cut off others and reuse their
//!   numbers.
//! - **Invariant:** the cursor moves after a delivery, so a failure repeats records and skips none.
//!
//! [`Destination`] defines what a delivery is.

mod reader;

use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::chain::{Hash, Head};
use crate::destination::Destination;
use crate::files::FORWARDED;
use crate::options::Options;
use reader::Position;

/// Poll interval while no records are pending.
const IDLE: Duration = Duration::from_millis(200);
/// How long a stop waits for the receiver. The rest is sent after the next start.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The record numbers that writer and forwarder share.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The last synced record; 0 until the writer holds the directory's lock.
    pub(crate) synced: AtomicU64,
    /// The last record that the forwarder no longer needs.
    pub(crate) forwarded: AtomicU64,
}

impl Progress {
    pub(crate) fn pending(&self) -> u64 {
        self.synced.load(Ordering::Acquire).saturating_sub(self.forwarded.load(Ordering::Acquire))
    }
}

/// The handle of the thread. Dropping it ends the thread.
pub(crate) struct Forwarder(SyncSender<oneshot::Sender<()>>);

impl Forwarder {
    pub(crate) fn start(options: &Options, progress: &Arc<Progress>) -> io::Result<Option<Self>> {
        let Some(forward) = &options.forward else { return Ok(None) };
        let worker = Worker {
            dir: options.dir.clone(),
            destination: forward.destination.clone(),
            retry_every: options.retry_every,
            progress: Arc::clone(progress),
            position: None,
            cursor_fails: false,
        };
        let (stop, stops) = sync_channel(1);
        std::thread::Builder::new().name("audit-forward".to_owned()).spawn(move || worker.run(&stops))?;
        Ok(Some(Self(stop)))
    }

    /// Sends pending records for at most [`STOP_TIMEOUT`], and ends the thread.
    pub(crate) async fn stop(&self) {
        let (stopped, done) = oneshot::channel();
        if self.0.try_send(stopped).is_ok() {
            _ = tokio::time::timeout(STOP_TIMEOUT, done).await;
        }
    }
}

struct Worker {
    dir: PathBuf,
    destination: Destination,
    retry_every: Duration,
    progress: Arc<Progress>,
    /// `None` until the cursor was read and checked.
    position: Option<Position>,
    cursor_fails: bool,
}

impl Worker {
    fn run(mut self, stops: &Receiver<oneshot::Sender<()>>) {
        let mut failing_since = None;
        loop {
            let goal = self.progress.synced.load(Ordering::Acquire);
            let wait = match self.step() {
                Ok(()) => {
                    if let Some(after) = failing_since.take().as_ref().map(Instant::elapsed) {
                        tracing::info!(after_s = after.as_secs(), "audit forwarding has resumed");
                    }
                    if self.progress.forwarded.load(Ordering::Acquire) < goal { Duration::ZERO } else { IDLE }
                }
                Err(error) => {
                    if failing_since.is_none() {
                        failing_since = Some(Instant::now());
                        tracing::warn!(
                            %error, receiver = ?self.destination,
                            "cannot forward audit records; retrying. Check the log receiver configured in \
                             audit.forward_to"
                        );
                    }
                    self.retry_every
                }
            };
            match stops.recv_timeout(wait) {
                Ok(stopped) => {
                    while self.progress.pending() > 0 && !stopped.is_closed() && self.step().is_ok() {}
                    return;
                }
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    /// Delivers one batch, if records are pending.
    fn step(&mut self) -> io::Result<()> {
        if self.progress.pending() == 0 {
            return Ok(());
        }

        let synced = self.progress.synced.load(Ordering::Acquire);
        let from = self.position.map_or_else(|| self.resume(synced), Ok)?;
        let first = from.head.sequence + 1;
        let records = reader::read(&self.dir, from, synced)?.ok_or_else(|| {
            io::Error::other(format!(
                "audit records {first} to {synced} are missing from directory {}",
                self.dir.display()
            ))
        })?;

        // Records that are no longer readable are skipped, so that forwarding continues.
        let last = records.start.head.sequence;
        if last >= first {
            tracing::warn!(first, last, "audit records were deleted or damaged before they were forwarded");
        }
        self.advance(records.start);

        // The position moves only after the delivery, so a failure repeats records but loses none.
        self.destination.deliver(&records.lines)?;
        self.advance(records.end);
        Ok(())
    }

    /// Returns the saved position, or the trail's start if the cursor does not match this trail.
    fn resume(&self, synced: u64) -> io::Result<Position> {
        let oldest = Position::after(Head::GENESIS);
        let Some(saved) = read_cursor(&self.dir) else { return Ok(oldest) };
        // Each startup writes a record, so one follows a valid cursor, and its `prev` confirms it.
        match reader::read(&self.dir, Position::after(saved), synced)? {
            Some(next) if next.start.head == saved => Ok(next.start),
            Some(next) if next.start.head.sequence > saved.sequence => Ok(Position::after(saved)),
            _ => {
                tracing::warn!(
                    record = saved.sequence,
                    "cannot find the last forwarded record in the audit trail; forwarding all records from \
                     the start"
                );
                Ok(oldest)
            }
        }
    }

    fn advance(&mut self, to: Position) {
        if self.position.replace(to).is_some_and(|before| before.head == to.head) {
            return;
        }
        let written = write_cursor(&self.dir, to.head);
        if let (Err(error), false) = (&written, self.cursor_fails) {
            tracing::warn!(%error, "cannot save the audit forwarding position; some records will be sent again after a restart");
        }
        self.cursor_fails = written.is_err();
        self.progress.forwarded.store(to.head.sequence, Ordering::Release);
    }
}

fn read_cursor(dir: &Path) -> Option<Head> {
    let text = pi_runtime::files::read_text(&dir.join(FORWARDED)).ok()?;
    let (sequence, hash) = text.lines().next()?.split_once(' ')?;
    Some(Head { sequence: sequence.parse().ok()?, hash: Hash::from_hex(hash.as_bytes())? })
}

/// Overwrites in place, which works on a full disk. Does not sync, which would delay the writer's
/// syncs: an outdated or torn cursor only repeats records.
fn write_cursor(dir: &Path, head: Head) -> io::Result<()> {
    let text = format!("{:020} {}\n", head.sequence, head.hash);
    crate::files::private().open(dir.join(FORWARDED))?.write_all_at(text.as_bytes(), 0)
}
