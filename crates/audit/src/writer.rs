//! The handle of the audit trail, [`Audit`], which queues records for the writer in `thread.rs`.

mod stepped;
mod thread;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::oneshot;

pub use self::stepped::Stepper;
use self::thread::Writer;
use crate::chain::Head;
use crate::files::{Files, Probe, Sink};
use crate::forward::{Forwarder, Progress};
use crate::options::Options;
use crate::record::Body;
use crate::refusals::{Refusal, Refusals};

/// How often [`Audit::catch_up`] checks the writer.
const CATCH_UP_EVERY: Duration = Duration::from_millis(2);

/// The node that owns a trail. Every record names it.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The node's region.
    pub region: String,
    /// The node's id.
    pub node: u64,
}

/// A record could not be synced, so the operation that it describes must be refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit trail cannot be written: {cause}")]
pub struct Unavailable {
    /// The cause, for operators.
    pub cause: String,
}

/// Whether records can be written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// Auditing is disabled.
    #[default]
    Off,
    /// Records are being written.
    Working,
    /// The trail cannot be opened or written.
    Failing {
        /// The start of the outage, in milliseconds since the Unix epoch.
        since_ms: i64,
        /// The latest error.
        cause: String,
    },
}

/// Records that were on the disk, until another program deleted, moved or truncated their file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The number of the first missing record.
    pub from: u64,
    /// The number of the last missing record.
    pub through: u64,
    /// When the loss was noticed, in milliseconds since the Unix epoch.
    #[serde(skip)]
    pub noticed_ms: i64,
}

/// A trail's state and counters, for monitoring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether records can be written.
    pub state: State,
    /// The last record on the disk.
    pub head: Head,
    /// Why preallocation fails. The trail fails once its preallocated space is used up.
    pub no_reserve: Option<String>,
    /// The latest gap that this process has noticed.
    pub gap: Option<Gap>,
    /// The number of batches synced.
    pub syncs: u64,
}

/// A handle to a node's audit trail. Cheap to clone; dropping the last clone stops the writer.
#[derive(Clone)]
pub struct Audit {
    handle: Option<Arc<Handle>>,
}

struct Handle {
    dir: PathBuf,
    queue: SyncSender<Item>,
    shared: Arc<Shared>,
    wake: Wake,
    forwarder: Option<Forwarder>,
    denials_per_s: usize,
    queue_records_max: usize,
}

/// The state that the writer and the handles share.
#[derive(Default)]
struct Shared {
    status: Mutex<Status>,
    /// Mirrors `status.state`, so that callers need not take the lock.
    failing: AtomicBool,
    /// Whether the writer is lingering, so that a waiting caller must unpark it.
    lingering: AtomicBool,
    /// The number of records that the writer has not begun to write.
    queued: AtomicUsize,
    /// The total of records that callers have tried to queue.
    offered: AtomicU64,
    /// The total of those records that were written, deferred, refused or dropped.
    finished: AtomicU64,
    /// The number of records that a failing trail keeps in its backlog.
    deferred: AtomicUsize,
    /// Records that were dropped, and waiting callers that were refused, since the last report.
    lost: AtomicU64,
    refused: AtomicU64,
    /// Two rate limits for records of refusals: of unauthenticated and of authenticated callers.
    refusals: [Mutex<Refusals>; 2],
    progress: Arc<Progress>,
    probe: Option<Probe>,
    /// When the writer began to append a batch, until that is synced.
    writing_since: Mutex<Option<Instant>>,
}

/// A record, and where to answer if a caller waits until it is on disk.
type Pending = (Body, Option<oneshot::Sender<Result<(), Unavailable>>>);
/// Where to answer when the writer has stopped.
type Stop = oneshot::Sender<()>;

type Queue = Receiver<Item>;
/// Wakes a lingering writer.
type Wake = Box<dyn Fn() + Send + Sync>;

enum Item {
    Record(Pending),
    Stop(Stop),
}

impl Audit {
    /// A disabled trail, which discards every record and never fails.
    pub fn off() -> Self {
        Self { handle: None }
    }

    /// Opens the trail and starts its writer. If opening fails, the writer keeps retrying.
    pub fn start(options: Options, origin: Origin) -> io::Result<Self> {
        Self::start_on(Files::new(options.clone()), options, origin)
    }

    /// Like [`Audit::start`], with the given storage.
    pub fn start_on<S: Sink>(sink: S, options: Options, origin: Origin) -> io::Result<Self> {
        let (handle, writer, items) = Handle::open(sink, options, origin)?;
        let builder = std::thread::Builder::new().name("audit".to_owned());
        let thread = builder.spawn(move || writer.run(&items))?.thread().clone();
        Ok(Self::new(handle, Box::new(move || thread.unpark())))
    }

    fn new(handle: Handle, wake: Wake) -> Self {
        Self { handle: Some(Arc::new(Handle { wake, ..handle })) }
    }

    /// Queues a record without blocking. If the queue is full, the record is dropped and counted.
    pub fn record(&self, body: Body) {
        let Some(handle) = &self.handle else { return };
        if !handle.try_queue((body, None)) {
            handle.shared.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records a permitted request that failed. Such requests are cheap and do not wait for the
    /// disk, so one caller could fill the queue or the backlog with them. Once half a queue of
    /// records is unwritten, they are therefore limited like [refusals](Audit::record_refusal).
    pub fn record_rejection(&self, refusal: impl FnOnce() -> Refusal, body: impl FnOnce() -> Body) {
        let Some(handle) = &self.handle else { return };
        let Shared { queued, deferred, .. } = &*handle.shared;
        if queued.load(Ordering::Relaxed) + deferred.load(Ordering::Relaxed) < handle.queue_records_max / 2 {
            self.record(body());
        } else {
            self.record_refusal(refusal(), body);
        }
    }

    /// Like [`Audit::record`], but within the caller's share of a rate limit, because any client
    /// can cause refusals. Those beyond it are counted. In a burst, a record waits up to a second.
    pub fn record_refusal(&self, refusal: Refusal, body: impl FnOnce() -> Body) {
        let Some(handle) = &self.handle else { return };
        let refusals = handle.shared.refusals_like(&refusal);
        let due = refusals.lock().add(Instant::now(), handle.denials_per_s, refusal, body);
        due.into_iter().for_each(|body| self.record(body));
    }

    /// Counts a refusal under its caller's name, without a record of its own.
    pub fn count_refusal(&self, refusal: Refusal) {
        let Some(handle) = &self.handle else { return };
        handle.shared.refusals_like(&refusal).lock().count(refusal);
    }

    /// Queues a record and waits until it is synced. After an error, the caller must not perform
    /// the recorded operation.
    pub async fn record_flushed(&self, body: Body) -> Result<(), Unavailable> {
        let Some(handle) = &self.handle else { return Ok(()) };
        if handle.shared.failing.load(Ordering::Acquire) {
            return Err(handle.shared.refuse());
        }
        let (flushed, done) = oneshot::channel();
        // The last quarter of the queue is kept for the records of committed changes, because those
        // operations can no longer be refused.
        let is_crowded = handle.shared.queued.load(Ordering::Relaxed) >= handle.queue_records_max / 4 * 3;
        if is_crowded || !handle.try_queue((body, Some(flushed))) {
            handle.shared.refused.fetch_add(1, Ordering::Relaxed);
            return Err(Unavailable { cause: "too many audit records are waiting to be written".to_owned() });
        }
        // Pairs with the fence in `gather`: the writer sees the record, or we see it lingering.
        fence(Ordering::SeqCst);
        if handle.shared.lingering.load(Ordering::Relaxed) {
            (handle.wake)();
        }
        done.await.unwrap_or_else(|_| Err(Unavailable { cause: "the audit trail was closed".to_owned() }))
    }

    /// Waits until the writer has taken the records that are queued now, and has ended that write.
    pub async fn catch_up(&self) {
        let Some(handle) = &self.handle else { return };
        let Shared { offered, finished, .. } = &*handle.shared;

        let offered_so_far = offered.load(Ordering::Relaxed);
        while finished.load(Ordering::Acquire) < offered_so_far {
            tokio::time::sleep(CATCH_UP_EVERY).await;
        }
    }

    /// The trail's directory; `None` if auditing is disabled.
    pub fn dir(&self) -> Option<&Path> {
        self.handle.as_ref().map(|handle| &*handle.dir)
    }

    /// The current state and counters.
    pub fn status(&self) -> Status {
        self.handle.as_ref().map(|handle| handle.shared.status.lock().clone()).unwrap_or_default()
    }

    /// Blocks for one sync of the trail's disk, so that the caller can time the disk of an idle
    /// trail.
    pub fn probe(&self) -> io::Result<()> {
        let probe = self.handle.as_ref().and_then(|handle| handle.shared.probe.as_ref());
        probe.map_or(Ok(()), |probe| probe())
    }

    /// The age of the pending write of records; zero if there is none.
    pub fn pending_write(&self) -> Duration {
        let since = self.handle.as_ref().and_then(|handle| *handle.shared.writing_since.lock());
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The number of records on the disk that are not forwarded yet; 0 if forwarding is off.
    pub fn forward_pending(&self) -> u64 {
        let forwarding = self.handle.as_ref().filter(|handle| handle.forwarder.is_some());
        forwarding.map_or(0, |handle| handle.shared.progress.pending())
    }

    /// Writes the queued records and `audit_stopped`, then stops. Later records are dropped.
    pub async fn stop(&self) {
        let Some(handle) = &self.handle else { return };
        let queue = handle.queue.clone();
        let (stopped, done) = oneshot::channel();
        if let Err(TrySendError::Full(stop)) = queue.try_send(Item::Stop(stopped)) {
            // `send` blocks while the queue is full.
            _ = tokio::task::spawn_blocking(move || queue.send(stop).is_ok()).await;
        }
        // A request that was not queued is dropped, which also ends this wait.
        _ = done.await;
        if let Some(forwarder) = &handle.forwarder {
            forwarder.stop().await;
        }
    }
}

impl Handle {
    /// Opens the trail. The caller runs the writer on the queue, and gives [`Audit::new`] the
    /// function that wakes it.
    fn open<S: Sink>(sink: S, options: Options, origin: Origin) -> io::Result<(Self, Writer<S>, Queue)> {
        let (dir, queue_records_max) = (options.dir.clone(), options.queue_records_max);
        let denials_per_s = options.denials_per_second_max as usize;
        let (queue, items) = sync_channel(queue_records_max);
        let shared = Arc::new(Shared { probe: Some(sink.probe()), ..Shared::default() });

        // Opened before the writer runs, so that the first request sees the real state.
        let mut writer = Writer::new(sink, options, origin, Arc::clone(&shared));
        writer.try_open();
        let forwarder = Forwarder::start(&writer.options, &shared.progress)?;

        let wake = Box::new(|| ());
        Ok((Self { dir, queue, shared, wake, forwarder, denials_per_s, queue_records_max }, writer, items))
    }

    /// Returns false if the queue is full.
    fn try_queue(&self, record: Pending) -> bool {
        // Counted first, so that the writer never subtracts a record that is not counted.
        self.shared.queued.fetch_add(1, Ordering::Relaxed);
        self.shared.offered.fetch_add(1, Ordering::Relaxed);
        let is_queued = self.queue.try_send(Item::Record(record)).is_ok();
        if !is_queued {
            self.shared.queued.fetch_sub(1, Ordering::Relaxed);
            self.shared.finished.fetch_add(1, Ordering::Relaxed);
        }
        is_queued
    }
}

impl Shared {
    fn refusals_like(&self, refusal: &Refusal) -> &Mutex<Refusals> {
        &self.refusals[usize::from(refusal.principal.is_some())]
    }

    fn refuse(&self) -> Unavailable {
        self.refused.fetch_add(1, Ordering::Relaxed);
        Unavailable {
            cause: self.failure().map_or_else(|| "the last write to disk failed".to_owned(), |(_, why)| why),
        }
    }

    /// Since when the trail has been failing, and why.
    fn failure(&self) -> Option<(i64, String)> {
        let State::Failing { since_ms, cause } = self.status.lock().state.clone() else { return None };
        Some((since_ms, cause))
    }
}
