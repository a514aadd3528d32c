//! The writer: one thread that puts records on the disk, and the handle by which everybody else reaches it.
//!
//! The thread takes all that is queued, chains it, writes it, syncs once, and answers those who wait; meanwhile the next
//! ones queue up. So the price of a sync is shared. Where nobody waits, it rests first, so that a stream of changes is synced
//! a hundred times a second and not thousands of times; and where many come to wait, syncs are a millisecond apart, because
//! each costs processor time that those who wait could use. One who waits alone is served at once.
//!
//! When the disk fails, the trail is *failing*: who waits is refused at once, other records are kept in memory (bounded;
//! the rest is counted), and every [`Options::retry_every`] the trail is opened anew and cut back to the last record that
//! was acknowledged. When that works, what was kept is written behind a record that says what was missed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::thread::Thread;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use pi_runtime::time::now_ms;
use serde_json::json;
use tokio::sync::oneshot;

use crate::chain::Head;
use crate::files::{Batch, Files, Opened, Sink};
use crate::forward::{Forwarder, Progress};
use crate::options::Options;
use crate::record::{Body, Event};
use crate::throttle::Throttle;

/// Records written and synced together at most: bounds how long the first of them waits for the last.
const BATCH_RECORDS_MAX: usize = 4_096;
/// Syncs begin so far apart while many come to wait.
const PACE: Duration = Duration::from_millis(1);
/// So many in that time are many, however few of them a quick disk lets meet in one sync.
const MANY_WAITERS: usize = 4;
/// Records kept in memory while the trail fails.
const BACKLOG_RECORDS_MAX: usize = 16_384;
/// How often it is looked whether retention lets something go; after each rotation too.
const RETENTION_EVERY: Duration = Duration::from_secs(60);

/// Whose trail it is: what every record repeats.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The region.
    pub region: String,
    /// The node.
    pub node: u64,
}

/// A record could not be put on the disk; what it would have stated must not happen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the audit trail cannot be written: {cause}")]
pub struct Unavailable {
    /// Why, for operators.
    pub cause: String,
}

/// Whether records can be written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// There is no trail, by configuration.
    #[default]
    Off,
    /// They can.
    Working,
    /// They cannot.
    Failing {
        /// Since when, milliseconds since the Unix epoch.
        since_ms: i64,
        /// Why.
        cause: String,
    },
}

/// How the trail is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether records can be written.
    pub state: State,
    /// The last record on the disk.
    pub head: Head,
    /// Why no more room can be reserved; the trail fails when it has used what it holds.
    pub no_reserve: Option<String>,
    /// How often the disk was asked to sync.
    pub syncs: u64,
}

/// A node's audit trail. Cheap to clone; the last clone that goes ends the writer.
#[derive(Clone)]
pub struct Audit {
    handle: Option<Arc<Handle>>,
}

struct Handle {
    queue: SyncSender<Item>,
    shared: Arc<Shared>,
    writer: Thread,
    forwarder: Option<Forwarder>,
    denials_per_s: u32,
}

/// The state that the writer and the handles share.
#[derive(Default)]
struct Shared {
    status: Mutex<Status>,
    /// The same as in `status`, for the way of every access.
    failing: AtomicBool,
    /// Whether the writer rests until somebody waits.
    resting: AtomicBool,
    lost: AtomicU64,
    refused: AtomicU64,
    /// Of strangers, and of callers who are known: the noise of the ones must not hide the others.
    denials: [Mutex<Throttle>; 2],
    progress: Arc<Progress>,
}

/// Who was denied something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// Nobody knows who asked.
    Stranger,
    /// A caller who is known.
    Caller,
}

/// A record, and where to answer if a caller waits until it is on disk.
type Pending = (Body, Option<oneshot::Sender<Result<(), Unavailable>>>);
/// Where to answer when the writer has stopped.
type Stop = oneshot::Sender<()>;

type Queue = Receiver<Item>;

enum Item {
    Record(Pending),
    Stop(Stop),
}

impl Audit {
    /// No trail: every record is dropped, and nobody refused.
    pub fn off() -> Self {
        Self { handle: None }
    }

    /// Opens the trail and starts its writer. A trail that cannot be opened is failing, and tried again.
    pub fn start(options: Options, origin: Origin) -> io::Result<Self> {
        Self::start_on(Files::new(options.clone()), options, origin)
    }

    /// [`Audit::start`] on another sink.
    pub fn start_on<S: Sink>(sink: S, options: Options, origin: Origin) -> io::Result<Self> {
        let (queue, items) = sync_channel(options.queue_records_max);
        let (shared, denials_per_s) = (Arc::<Shared>::default(), options.denials_per_second_max);
        let mut writer = Writer {
            sink,
            options,
            origin,
            shared: Arc::clone(&shared),
            head: None,
            backlog: Vec::new(),
            retry_at: Instant::now(),
            retention_at: Instant::now(),
            counts_at: Instant::now(),
            batch: Batch::default(),
        };
        // Before anybody asks: whether it works is known from the first request on.
        writer.begin();
        let forwarder = Forwarder::start(&writer.options, &shared.progress)?;
        let thread = std::thread::Builder::new().name("audit".to_owned());
        let writer = thread.spawn(move || writer.run(&items))?.thread().clone();
        Ok(Self { handle: Some(Arc::new(Handle { queue, shared, writer, forwarder, denials_per_s })) })
    }

    /// Records something that has happened. Never waits; what finds no room is counted instead.
    pub fn record(&self, body: Body) {
        let Some(handle) = &self.handle else { return };
        if handle.queue.try_send(Item::Record((body, None))).is_err() {
            handle.shared.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// [`Audit::record`] for what anybody can cause: bounded per second, the rest is counted. The body is made only when it
    /// is needed.
    pub fn record_denial(&self, of: Denied, body: impl FnOnce() -> Body) {
        let Some(handle) = &self.handle else { return };
        if handle.shared.denials[of as usize].lock().pass(Instant::now(), handle.denials_per_s) {
            self.record(body());
        }
    }

    /// Records, and waits until the record is on the disk.
    /// After an error, the caller must not do what the record states.
    pub async fn record_flushed(&self, body: Body) -> Result<(), Unavailable> {
        let Some(handle) = &self.handle else { return Ok(()) };
        if handle.shared.failing.load(Ordering::Acquire) {
            return Err(handle.shared.refuse());
        }
        let (flushed, done) = oneshot::channel();
        if handle.queue.try_send(Item::Record((body, Some(flushed)))).is_err() {
            handle.shared.refused.fetch_add(1, Ordering::Relaxed);
            return Err(Unavailable { cause: "more records wait for the disk than may".to_owned() });
        }
        // Pairs with the fence in `gather`: the writer finds the record, or this finds it resting.
        fence(Ordering::SeqCst);
        if handle.shared.resting.load(Ordering::Relaxed) {
            handle.writer.unpark();
        }
        done.await.unwrap_or_else(|_| Err(Unavailable { cause: "the audit trail was closed".to_owned() }))
    }

    /// How the trail is.
    pub fn status(&self) -> Status {
        self.handle.as_ref().map(|handle| handle.shared.status.lock().clone()).unwrap_or_default()
    }

    /// The number of records on the disk that are not forwarded yet; 0 if forwarding is off.
    pub fn forward_pending(&self) -> u64 {
        let forwarding = self.handle.as_ref().filter(|handle| handle.forwarder.is_some());
        forwarding.map_or(0, |handle| handle.shared.progress.pending())
    }

    /// Writes what is queued, says in the trail that it ends here, and ends the writer. Later records are dropped.
    pub async fn stop(&self) {
        let Some(handle) = &self.handle else { return };
        let queue = handle.queue.clone();
        let (stopped, done) = oneshot::channel();
        // The queue may be full: then this waits for room, off the runtime's threads.
        let sent = tokio::task::spawn_blocking(move || queue.send(Item::Stop(stopped)).is_ok());
        if sent.await.unwrap_or(false) {
            _ = done.await;
        }
        if let Some(forwarder) = &handle.forwarder {
            forwarder.stop().await;
        }
    }
}

impl Shared {
    fn refuse(&self) -> Unavailable {
        self.refused.fetch_add(1, Ordering::Relaxed);
        Unavailable { cause: self.failure().map_or_else(|| "it has just failed".to_owned(), |(_, why)| why) }
    }

    /// Since when the trail has been failing, and why.
    fn failure(&self) -> Option<(i64, String)> {
        let State::Failing { since_ms, cause } = self.status.lock().state.clone() else { return None };
        Some((since_ms, cause))
    }
}

struct Writer<S> {
    sink: S,
    options: Options,
    origin: Origin,
    shared: Arc<Shared>,
    /// The last record on disk; `None` until the trail has been opened once.
    head: Option<Head>,
    /// Records that are written before any other.
    backlog: Vec<Body>,
    retry_at: Instant,
    retention_at: Instant,
    counts_at: Instant,
    batch: Batch,
}

impl<S: Sink> Writer<S> {
    fn run(mut self, items: &Queue) {
        let mut batch = Vec::new();
        let mut pace = Pace::new(Instant::now());
        loop {
            let stopped = match items.recv_timeout(self.options.retry_every) {
                Ok(item) => {
                    let stopped = self.gather(item, pace.next(), &mut batch, items);
                    pace.sync(Instant::now(), waiting(&batch));
                    stopped
                }
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return self.end(),
            };
            self.write(&mut batch);
            if let Some(stopped) = stopped {
                self.end();
                // The directory is free before anybody hears of it.
                drop(self);
                _ = stopped.send(());
                return;
            }
            self.maintain();
        }
    }

    /// Collects a batch: until `until` if a caller waits for it, and for [`Options::linger`] otherwise.
    fn gather(&self, first: Item, until: Instant, batch: &mut Vec<Pending>, items: &Queue) -> Option<Stop> {
        let mut stopped = take(first, batch, items);
        let rested = Instant::now() + self.options.linger;
        while stopped.is_none() && batch.len() < BATCH_RECORDS_MAX {
            let is_waited_for = waiting(batch) > 0;
            let end = if is_waited_for { until } else { rested };
            self.shared.resting.store(!is_waited_for, Ordering::Relaxed);
            fence(Ordering::SeqCst);
            match items.try_recv() {
                Ok(item) => stopped = take(item, batch, items),
                Err(TryRecvError::Empty) if Instant::now() < end => {
                    std::thread::park_timeout(end.saturating_duration_since(Instant::now()));
                }
                Err(_) => break,
            }
        }
        self.shared.resting.store(false, Ordering::Relaxed);
        stopped
    }

    fn is_failing(&self) -> bool {
        self.shared.failing.load(Ordering::Relaxed)
    }

    /// Opens the trail, or notes why not.
    fn begin(&mut self) {
        if let Err(error) = self.open() {
            self.fail(&error);
        }
    }

    /// Opens the trail and says in it how that went. What waited follows.
    fn open(&mut self) -> io::Result<()> {
        let Opened { head, cut_bytes, cut_kept_in } = self.sink.open(self.head)?;
        let action = if self.head.replace(head).is_none() { "audit_started" } else { "audit_recovered" };
        let kept = cut_kept_in.map(|path| path.display().to_string());
        if cut_bytes > 0 {
            let after = head.sequence;
            tracing::warn!(cut_bytes, kept, after, "bytes behind the last audit record were cut off");
        }
        let since_ms = self.shared.failure().map(|(since_ms, _)| since_ms);
        let refused = self.shared.refused.load(Ordering::Relaxed);
        let detail = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "cut_bytes": cut_bytes,
            "cut_kept_in": kept,
            "failing_since_ms": since_ms,
            "accesses_refused": refused,
        });
        let opening = self.system_record(action, &detail);
        self.note_counts();
        let head = self.append(Some(&opening), &[])?.sequence;
        self.shared.refused.fetch_sub(refused, Ordering::Relaxed);
        if since_ms.is_some() {
            tracing::info!(head, accesses_refused = refused, "the audit trail works again");
        }
        self.shared.status.lock().state = State::Working;
        self.shared.failing.store(false, Ordering::Release);
        self.reserve();
        self.retention_at = Instant::now();
        Ok(())
    }

    /// Writes a batch and answers those who wait for it.
    fn write(&mut self, batch: &mut Vec<Pending>) {
        let now = Instant::now();
        if self.is_failing() && now >= self.retry_at {
            self.begin();
        }
        if self.is_failing() {
            return self.defer(batch);
        }
        if now >= self.counts_at {
            self.counts_at = now + Duration::from_secs(1);
            self.note_counts();
        }
        if let Err(error) = self.append(None, batch) {
            self.fail(&error);
            return self.defer(batch);
        }
        for flushed in batch.drain(..).filter_map(|(_, flushed)| flushed) {
            // The caller may have timed out.
            _ = flushed.send(Ok(()));
        }
    }

    /// Chains, writes and syncs `first`, the backlog and `rest`, in that order. Returns the head.
    fn append(&mut self, first: Option<&Body>, rest: &[Pending]) -> io::Result<Head> {
        let mut head = self.head.expect("a trail that was never opened is failing, and is not written");
        self.batch.first = head.sequence + 1;
        self.batch.lines.clear();
        self.batch.ends.clear();
        for body in first.into_iter().chain(&self.backlog).chain(rest.iter().map(|(body, _)| body)) {
            head.append(body.as_bytes(), &mut self.batch.lines);
            self.batch.ends.push(self.batch.lines.len());
        }
        if self.batch.ends.is_empty() {
            return Ok(head);
        }
        let rotated = self.sink.append(&self.batch)?;
        if rotated {
            self.retention_at = Instant::now();
        }
        self.backlog.clear();
        self.head = Some(head);
        self.shared.progress.synced.store(head.sequence, Ordering::Release);
        let mut status = self.shared.status.lock();
        status.head = head;
        status.syncs += 1;
        Ok(head)
    }

    /// Refuses those who wait, keeps the other records.
    fn defer(&mut self, batch: &mut Vec<Pending>) {
        for (body, flushed) in batch.drain(..) {
            if let Some(flushed) = flushed {
                _ = flushed.send(Err(self.shared.refuse()));
            } else if self.backlog.len() < BACKLOG_RECORDS_MAX {
                self.backlog.push(body);
            } else {
                self.shared.lost.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Turns what was dropped into records that say how much.
    fn note_counts(&mut self) {
        let lost = self.shared.lost.swap(0, Ordering::Relaxed);
        let suppressed = self.shared.denials.iter().map(|denials| denials.lock().take_suppressed()).sum();
        for (action, count) in [("audit_lost", lost), ("denials_suppressed", suppressed)] {
            if count > 0 {
                tracing::warn!(action, count, "audit records were dropped");
                self.backlog.push(self.system_record(action, &json!({ "records": count })));
            }
        }
    }

    /// What is due while nothing is written.
    fn maintain(&mut self) {
        if self.is_failing() {
            return;
        }
        self.reserve();
        if Instant::now() >= self.retention_at {
            if let Err(error) = self.retain() {
                tracing::error!(%error, "old audit segments cannot be deleted");
            }
            self.retention_at = Instant::now() + RETENTION_EVERY;
        }
    }

    fn reserve(&mut self) {
        let missing = self.sink.reserve().err().map(|error| error.to_string());
        let mut status = self.shared.status.lock();
        if status.no_reserve != missing {
            match &missing {
                Some(cause) => tracing::error!(
                    cause,
                    "no room can be reserved for the audit trail: accesses will be refused when the reserved room \
                     is used up; make room on its disk"
                ),
                None => tracing::info!("room for the audit trail is reserved again"),
            }
            status.no_reserve = missing;
        }
    }

    /// Says what goes, then lets it go: so that a trail without its beginning can be told from one that was cut.
    fn retain(&mut self) -> io::Result<()> {
        let through_max = match &self.options.forward {
            Some(forward) if forward.holds_retention => {
                self.shared.progress.forwarded.load(Ordering::Acquire)
            }
            _ => u64::MAX,
        };
        let Some(removal) = self.sink.expired(SystemTime::now(), through_max)? else { return Ok(()) };
        let through = removal.through;
        let detail = json!({ "through": through.sequence, "hash": through.hash.to_string() });
        let body = self.system_record("audit_retention", &detail);
        self.append(Some(&body), &[]).inspect_err(|error| self.fail(error))?;
        self.sink.remove(&removal)
    }

    fn fail(&mut self, error: &io::Error) {
        self.retry_at = Instant::now() + self.options.retry_every;
        let (cause, before) = (error.to_string(), self.shared.failure());
        match &before {
            Some((_, before)) if *before == cause => {}
            Some(_) => tracing::error!(cause, "the audit trail still fails"),
            None => {
                tracing::error!(cause, "the audit trail cannot be written: accesses are refused until it can")
            }
        }
        let since_ms = before.map_or_else(now_ms, |(since_ms, _)| since_ms);
        self.shared.status.lock().state = State::Failing { since_ms, cause };
        self.shared.failing.store(true, Ordering::Release);
    }

    fn end(&mut self) {
        if self.is_failing() {
            let records = self.backlog.len();
            tracing::error!(records, "the audit trail ends while it fails: what it held in memory is lost");
            return;
        }
        self.note_counts();
        self.backlog.push(self.system_record("audit_stopped", &serde_json::Value::Null));
        if let Err(error) = self.append(None, &[]) {
            tracing::error!(%error, "the end of the audit trail was not written");
        }
    }

    /// A record about the trail itself.
    fn system_record(&self, action: &'static str, detail: &serde_json::Value) -> Body {
        let event = Event {
            time_ms: now_ms(),
            region: &self.origin.region,
            node: self.origin.node,
            principal: Some("system"),
            action,
            outcome: "OK",
            detail: Some(detail).filter(|detail| !detail.is_null()),
            ..Event::default()
        };
        event.body()
    }
}

/// When the next sync may begin, by how many came to wait in the last [`PACE`].
struct Pace {
    /// When the present stretch of time began, and how many came in it.
    began: Instant,
    waiters: usize,
    /// Whether they were many in the one before.
    many: bool,
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self { began: now, waiters: 0, many: false }
    }

    /// The next sync begins then, or at once when that has passed.
    fn next(&self) -> Instant {
        if self.many { self.began + PACE } else { self.began }
    }

    /// Notes a sync that begins now.
    fn sync(&mut self, now: Instant, waiters: usize) {
        self.waiters += waiters;
        let lasted = now.saturating_duration_since(self.began);
        if lasted >= PACE {
            // A long stretch with many in it was no rush.
            self.many = lasted < 2 * PACE && self.waiters >= MANY_WAITERS;
            (self.began, self.waiters) = (now, 0);
        }
    }
}

/// How many wait for a batch.
fn waiting(batch: &[Pending]) -> usize {
    batch.iter().filter(|(_, waiter)| waiter.is_some()).count()
}

/// Takes all that is queued; returns whom to tell when it ends with a request to stop.
fn take(first: Item, batch: &mut Vec<Pending>, items: &Queue) -> Option<Stop> {
    for item in std::iter::once(first).chain(items.try_iter()).take(BATCH_RECORDS_MAX - batch.len()) {
        match item {
            Item::Record(record) => batch.push(record),
            Item::Stop(stopped) => return Some(stopped),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many syncs a trail makes in 100 ms on a disk that takes 50 µs for one, when so many records come to wait each millisecond.
    fn syncs(waiters_per_ms: u32) -> usize {
        let (start, quick) = (Instant::now(), Duration::from_micros(50));
        let each = PACE / waiters_per_ms;
        let (mut pace, mut now, mut served, mut syncs) = (Pace::new(start), start, 0, 0);
        while now < start + 100 * PACE {
            // The first that comes begins the next sync, unless it is not time yet.
            now = now.max(start + each * (served + 1)).max(pace.next());
            let come = u32::try_from((now - start).as_nanos() / each.as_nanos()).unwrap() - served;
            pace.sync(now, come as usize);
            (served, syncs, now) = (served + come, syncs + 1, now + quick);
        }
        syncs
    }

    /// Each sync costs processor time, so a disk that is quick enough for one a record is not asked for as many.
    #[test]
    fn under_load_syncs_are_a_millisecond_apart_and_who_is_alone_is_served_at_once() {
        assert_eq!(syncs(1), 100);
        assert_eq!(syncs(2), 200);
        for many in [5, 10, 20] {
            assert!((95..=125).contains(&syncs(many)), "{} syncs for {many} a millisecond", syncs(many));
        }
    }
}
