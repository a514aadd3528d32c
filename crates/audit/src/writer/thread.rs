//! The thread that writes the audit trail.
//!
//! The thread does group commit: it drains the queue, chains and writes the records, syncs once,
//! and answers the waiting callers. Each sync costs CPU time, so the thread lingers for more
//! records while no caller waits, and spaces syncs 1 ms apart while many do. A single waiting
//! caller is served immediately.
//!
//! After a disk error the trail is *failing*. Waiting callers are refused, and other records go to
//! a bounded backlog whose overflow is counted. Every [`Options::retry_every`], the thread reopens
//! the trail and truncates it to the last acknowledged record. It then writes a record about the
//! outage, followed by the backlog. If another program has removed the open file, the thread
//! reopens the trail immediately, and records the [`Gap`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::sync::mpsc::{RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant, SystemTime};

use pi_runtime::time::now_ms;
use serde_json::json;

use super::{Gap, Item, Origin, Pending, Queue, Shared, State, Stop};
use crate::chain::Head;
use crate::files::{Batch, Opened, Sink};
use crate::options::Options;
use crate::record::{Body, Event};

/// Maximum number of records per sync. Bounds the latency of a batch's first record.
const BATCH_RECORDS_MAX: usize = 4_096;
/// Minimum interval between syncs under load.
const SYNC_INTERVAL: Duration = Duration::from_millis(1);
/// This many waiting callers in one [`SYNC_INTERVAL`] count as load, even if each gets a sync.
const MANY_WAITERS: usize = 4;
/// Maximum number of records kept in memory while the trail is failing.
const BACKLOG_RECORDS_MAX: usize = 16_384;
/// Interval between retention runs. Retention also runs after each rotation.
const RETENTION_EVERY: Duration = Duration::from_secs(60);

/// The principal of the records about the trail itself.
const SYSTEM: &str = "system";

pub(super) struct Writer<S> {
    sink: S,
    pub(super) options: Options,
    origin: Origin,
    pub(super) shared: Arc<Shared>,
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
    pub(super) fn new(sink: S, options: Options, origin: Origin, shared: Arc<Shared>) -> Self {
        Self {
            sink,
            options,
            origin,
            shared,
            head: None,
            backlog: Vec::new(),
            retry_at: Instant::now(),
            retention_at: Instant::now(),
            counts_at: Instant::now(),
            batch: Batch::default(),
        }
    }

    pub(super) fn run(mut self, items: &Queue) {
        let mut batch = Vec::new();
        let mut schedule = SyncSchedule::new(Instant::now());
        loop {
            let stopped = match items.recv_timeout(self.idle_time()) {
                Ok(item) => {
                    let stopped = self.gather(item, schedule.next(), &mut batch, items);
                    schedule.sync(Instant::now(), waiting(&batch));
                    stopped
                }
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return self.end(),
            };
            self.write(&mut batch);
            if let Some(stopped) = stopped {
                self.end();
                // Releases the directory's lock before `stop` returns.
                drop(self);
                _ = stopped.send(());
                return;
            }
            self.maintain();
        }
    }

    /// How long the thread may sleep while no record arrives.
    fn idle_time(&self) -> Duration {
        let due = self.shared.refusals.iter().filter_map(|refusals| refusals.lock().due_at());
        due.map(|at| at.saturating_duration_since(Instant::now()))
            .fold(self.options.retry_every, Duration::min)
    }

    /// Collects a batch: until `until` if a caller waits for it, and for [`Options::linger`]
    /// otherwise.
    fn gather(&self, first: Item, until: Instant, batch: &mut Vec<Pending>, items: &Queue) -> Option<Stop> {
        let mut stopped = take(first, batch, items);
        let linger_until = Instant::now() + self.options.linger;
        while stopped.is_none() && batch.len() < BATCH_RECORDS_MAX {
            let is_waited_for = waiting(batch) > 0;
            let end = if is_waited_for { until } else { linger_until };
            self.shared.lingering.store(!is_waited_for, Ordering::Relaxed);
            fence(Ordering::SeqCst);
            match items.try_recv() {
                Ok(item) => stopped = take(item, batch, items),
                Err(TryRecvError::Empty) if Instant::now() < end => {
                    std::thread::park_timeout(end.saturating_duration_since(Instant::now()));
                }
                Err(_) => break,
            }
        }
        self.shared.lingering.store(false, Ordering::Relaxed);
        stopped
    }

    fn is_failing(&self) -> bool {
        self.shared.failing.load(Ordering::Relaxed)
    }

    /// Opens the trail, or marks it as failing.
    pub(super) fn try_open(&mut self) {
        if let Err(error) = self.open() {
            self.fail(&error);
        }
    }

    /// Opens the trail, and writes a record about the start or recovery, then the backlog.
    fn open(&mut self) -> io::Result<()> {
        let Opened { head, cut_bytes, cut_kept_in } = self.sink.open(self.head)?;
        let action = if self.head.is_none() { "audit_started" } else { "audit_recovered" };
        let gap = self.continue_after(head);
        let kept = cut_kept_in.map(|path| path.display().to_string());
        if cut_bytes > 0 {
            let after = head.sequence;
            tracing::warn!(cut_bytes, kept, after, "discarded invalid data after the last audit record");
        }
        let since_ms = self.shared.failure().map(|(since_ms, _)| since_ms);
        let refused = self.shared.refused.load(Ordering::Relaxed);
        let detail = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "cut_bytes": cut_bytes,
            "cut_kept_in": kept,
            "failing_since_ms": since_ms,
            "accesses_refused": refused,
            "gap": gap,
            "names_fingerprint": self.options.names_fingerprint,
            "previous_names_fingerprint": self.options.previous_names_fingerprint,
        });
        let opening = self.system_record(action, &detail);
        self.record_counts();
        let head = self.append(Some(&opening), &[])?.sequence;
        self.shared.refused.fetch_sub(refused, Ordering::Relaxed);
        if since_ms.is_some() {
            tracing::info!(head, accesses_refused = refused, "the audit trail is writable again");
        }
        self.shared.status.lock().state = State::Working;
        self.shared.failing.store(false, Ordering::Release);
        self.reserve();
        self.retention_at = Instant::now();
        Ok(())
    }

    /// Compares the last record on disk with the last one that was written. If records are gone,
    /// the chain still continues after them, and the gap is returned.
    fn continue_after(&mut self, on_disk: Head) -> Option<Gap> {
        let written = *self.head.get_or_insert(on_disk);
        if written == on_disk {
            return None;
        }

        let gap = Gap { from: on_disk.sequence + 1, through: written.sequence, noticed_ms: now_ms() };
        tracing::error!(
            from = gap.from,
            through = gap.through,
            "audit records are missing, because another program has deleted, moved or truncated their file"
        );
        self.shared.status.lock().gap = Some(gap);
        Some(gap)
    }

    /// Writes a batch from the queue, and answers its waiting callers.
    pub(super) fn write(&mut self, batch: &mut Vec<Pending>) {
        let taken = batch.len();
        self.shared.queued.fetch_sub(taken, Ordering::Relaxed);
        self.write_or_defer(batch);
        self.shared.finished.fetch_add(taken as u64, Ordering::Release);
    }

    fn write_or_defer(&mut self, batch: &mut Vec<Pending>) {
        let now = Instant::now();
        for refusals in &self.shared.refusals {
            batch.extend(refusals.lock().take_due(now).into_iter().map(|body| (body, None)));
        }

        if self.is_failing() && now >= self.retry_at {
            self.try_open();
        }
        if self.is_failing() {
            return self.defer(batch);
        }
        if now >= self.counts_at {
            self.counts_at = now + Duration::from_secs(1);
            self.record_counts();
        }

        let mut appended = self.sink.check().and_then(|()| self.append(None, batch));
        if appended.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            appended = self.open().and_then(|()| self.append(None, batch));
        }
        if let Err(error) = appended {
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
        let mut head = self.head.expect("the audit trail is opened before it is written");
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
        *self.shared.writing_since.lock() = Some(Instant::now());
        let appended = self.sink.append(&self.batch);
        *self.shared.writing_since.lock() = None;
        let rotated = appended?;
        if rotated {
            self.retention_at = Instant::now();
        }
        self.backlog.clear();
        self.shared.deferred.store(0, Ordering::Relaxed);
        self.head = Some(head);
        self.shared.progress.synced.store(head.sequence, Ordering::Release);
        let mut status = self.shared.status.lock();
        status.head = head;
        status.syncs += 1;
        Ok(head)
    }

    /// Refuses the waiting callers, and moves the other records to the backlog.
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
        self.shared.deferred.store(self.backlog.len(), Ordering::Relaxed);
    }

    /// Adds the counts of dropped and suppressed records to the backlog.
    fn record_counts(&mut self) {
        let lost = self.shared.lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            tracing::warn!(action = "audit_lost", count = lost, "audit records were dropped");
            self.backlog.push(self.system_record("audit_lost", &json!({ "records": lost })));
        }

        let mut suppressed = 0;
        for (principal, outcomes) in self.shared.refusals.iter().flat_map(|it| it.lock().take_counts()) {
            let records: u64 = outcomes.values().sum();
            let detail = json!({ "records": records, "outcomes": outcomes });
            let principal = principal.as_deref().unwrap_or(SYSTEM);
            self.backlog.push(self.own_record(principal, "denials_suppressed", &detail));
            suppressed += records;
        }
        if suppressed > 0 {
            tracing::warn!(
                action = "denials_suppressed",
                count = suppressed,
                "refused requests were counted, but have no audit records of their own"
            );
        }
    }

    /// Runs preallocation and retention between batches.
    pub(super) fn maintain(&mut self) {
        if self.is_failing() {
            return;
        }
        self.reserve();
        if Instant::now() >= self.retention_at {
            if let Err(error) = self.apply_retention() {
                tracing::error!(%error, "cannot delete old audit segments");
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
                    "cannot reserve disk space for the audit trail. When the remaining space runs out, \
                     the node will refuse requests to read secrets. Free up disk space"
                ),
                None => tracing::info!("disk space can be reserved for the audit trail again"),
            }
            status.no_reserve = missing;
        }
    }

    /// Deletes expired segments. Records that first, so that `verify` does not report tampering.
    fn apply_retention(&mut self) -> io::Result<()> {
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
            Some(_) => tracing::error!(cause, "the audit trail is still not writable"),
            None => {
                tracing::error!(
                    cause,
                    "cannot write the audit trail. The node refuses requests to read secrets until the audit \
                     trail is writable again"
                )
            }
        }
        let since_ms = before.map_or_else(now_ms, |(since_ms, _)| since_ms);
        self.shared.status.lock().state = State::Failing { since_ms, cause };
        self.shared.failing.store(true, Ordering::Release);
    }

    pub(super) fn end(&mut self) {
        self.backlog.extend(self.shared.refusals.iter().flat_map(|refusals| refusals.lock().end_second()));
        if self.is_failing() {
            let records = self.backlog.len();
            tracing::error!(
                records,
                "the audit trail is not writable at shutdown; buffered records are lost"
            );
            return;
        }
        self.record_counts();
        self.backlog.push(self.system_record("audit_stopped", &serde_json::Value::Null));
        if let Err(error) = self.append(None, &[]) {
            tracing::error!(%error, "cannot write the last audit records at shutdown");
        }
    }

    /// A record about the trail itself.
    fn system_record(&self, action: &'static str, detail: &serde_json::Value) -> Body {
        self.own_record(SYSTEM, action, detail)
    }

    fn own_record(&self, principal: &str, action: &'static str, detail: &serde_json::Value) -> Body {
        let event = Event {
            time_ms: now_ms(),
            region: &self.origin.region,
            node: self.origin.node,
            principal: Some(principal),
            action,
            outcome: "OK",
            detail: Some(detail).filter(|detail| !detail.is_null()),
            ..Event::default()
        };
        event.body()
    }
}

/// Spaces syncs under load, based on the number of waiting callers in the last [`SYNC_INTERVAL`].
struct SyncSchedule {
    /// The start of the window in which `waiters` is counted.
    window_start: Instant,
    waiters: usize,
    /// Whether the previous window was under load.
    under_load: bool,
}

impl SyncSchedule {
    fn new(now: Instant) -> Self {
        Self { window_start: now, waiters: 0, under_load: false }
    }

    /// The earliest time for the next sync. May be in the past.
    fn next(&self) -> Instant {
        if self.under_load { self.window_start + SYNC_INTERVAL } else { self.window_start }
    }

    /// Counts a sync that starts now.
    fn sync(&mut self, now: Instant, waiters: usize) {
        self.waiters += waiters;
        let lasted = now.saturating_duration_since(self.window_start);
        if lasted >= SYNC_INTERVAL {
            // Many callers spread over a long window are not load.
            self.under_load = lasted < 2 * SYNC_INTERVAL && self.waiters >= MANY_WAITERS;
            (self.window_start, self.waiters) = (now, 0);
        }
    }
}

/// The number of callers that wait for a batch.
fn waiting(batch: &[Pending]) -> usize {
    batch.iter().filter(|(_, waiter)| waiter.is_some()).count()
}

/// Moves queued records into `batch` until it is full. Ends at a stop request, and returns it.
pub(super) fn take(first: Item, batch: &mut Vec<Pending>, items: &Queue) -> Option<Stop> {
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

    /// Simulates 100 ms of load on a disk that syncs in 50 µs. Returns the number of syncs.
    fn syncs(waiters_per_ms: u32) -> usize {
        let (start, sync_time) = (Instant::now(), Duration::from_micros(50));
        let each = SYNC_INTERVAL / waiters_per_ms;
        let (mut schedule, mut now, mut served, mut syncs) = (SyncSchedule::new(start), start, 0, 0);
        while now < start + 100 * SYNC_INTERVAL {
            // The next caller starts a sync as soon as the schedule allows.
            now = now.max(start + each * (served + 1)).max(schedule.next());
            let arrived = u32::try_from((now - start).as_nanos() / each.as_nanos()).unwrap() - served;
            schedule.sync(now, arrived as usize);
            (served, syncs, now) = (served + arrived, syncs + 1, now + sync_time);
        }
        syncs
    }

    /// Each sync costs CPU time, so even a fast disk must not sync once per record.
    #[test]
    fn syncs_are_paced_only_under_load() {
        assert_eq!(syncs(1), 100);
        assert_eq!(syncs(2), 200);
        for rate in [5, 10, 20] {
            assert!((95..=125).contains(&syncs(rate)), "{} syncs for {rate} per millisecond", syncs(rate));
        }
    }

    #[test]
    fn four_callers_are_load_only_within_two_intervals() {
        for (lasted_us, waiters, is_paced) in
            [(1_000, 4, true), (1_999, 4, true), (2_000, 4, false), (1_000, 3, false)]
        {
            let mut schedule = SyncSchedule::new(Instant::now());
            let now = schedule.next() + Duration::from_micros(lasted_us);
            schedule.sync(now, waiters);
            assert_eq!(schedule.next() > now, is_paced, "{waiters} callers in {lasted_us} µs");
        }
    }
}
