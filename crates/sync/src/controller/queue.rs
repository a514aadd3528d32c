//! The work queue of the objects that may need a write.
//!
//! `kube`'s scheduler merges repeated requests and delays retries. A *lane* is a concurrency limit:
//! objects with the same name share one across all namespaces, and all retries share another.
//! Requests that hang therefore hold up only their own lane.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt as _;
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use futures::stream::FuturesUnordered;
use kube::runtime::scheduler::{ScheduleRequest, scheduler};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::fault::{Delays, Fault, delays};
use crate::report::Subject;

/// Maximum number of objects in progress in one lane.
const LANE_WIDTH: usize = 16;
/// Maximum number of objects in progress.
const RUNNING_MAX: usize = 128;
/// Maximum number of writes to one object within [`WRITES_WINDOW`], while nothing changes in Pi.
const WRITES_MAX: u32 = 30;
const WRITES_WINDOW: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    Secret,
    Account,
}

/// One object in Kubernetes, which need not exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    pub namespace: String,
    pub kind: Kind,
    pub name: String,
}

impl Key {
    pub(super) fn new(namespace: &str, kind: Kind, name: &str) -> Key {
        Key { namespace: namespace.to_owned(), kind, name: name.to_owned() }
    }

    pub(super) fn subject(&self) -> Subject {
        let kind = match self.kind {
            Kind::Secret => "secret",
            Kind::Account => "serviceaccount",
        };
        Subject { namespace: self.namespace.clone(), what: format!("{kind}/{}", self.name) }
    }
}

/// The latest reason to reconcile an object. Each change of its cached state makes a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Trigger {
    pub at: Instant,
    /// Distinguishes triggers at the same instant.
    serial: u64,
}

struct Pending {
    trigger: Trigger,
    /// Set after a failure.
    retries: Option<Box<Retries>>,
    /// Set if the object is only polled for a change, and is not known to need a write.
    is_poll: bool,
}

struct Retries {
    delays: Delays,
    failures: u32,
}

pub(super) struct Queue {
    /// Unbounded: each poll of `run` drains it into the scheduler, which keeps one request per key.
    requests: UnboundedSender<ScheduleRequest<Key>>,
    pending: RefCell<BTreeMap<Key, Pending>>,
    triggers: Cell<u64>,
    /// The lanes in use, by the objects' name. `None` is the lane of retries.
    lanes: RefCell<BTreeMap<Option<String>, Weak<Semaphore>>>,
    running: Semaphore,
    /// The number of writes to each object since `writes_since`.
    writes: RefCell<BTreeMap<Key, u32>>,
    writes_since: Cell<Instant>,
}

impl Queue {
    /// Returns the queue, and the argument for [`Queue::run`].
    pub(super) fn new() -> (Queue, UnboundedReceiver<ScheduleRequest<Key>>) {
        #[expect(clippy::disallowed_methods, reason = "each poll drains it, and a request must not be lost")]
        let (requests, receiver) = mpsc::unbounded();
        let queue = Queue {
            requests,
            pending: RefCell::default(),
            triggers: Cell::new(0),
            lanes: RefCell::default(),
            running: Semaphore::new(RUNNING_MAX),
            writes: RefCell::default(),
            writes_since: Cell::new(Instant::now()),
        };
        (queue, receiver)
    }

    /// Calls `work` for each object that is due, never twice concurrently. Never returns.
    pub(super) async fn run(
        &self,
        requests: UnboundedReceiver<ScheduleRequest<Key>>,
        work: impl AsyncFn(Key),
    ) {
        let mut scheduler = pin!(scheduler(requests));
        let mut started = BTreeSet::new();
        let mut tasks = FuturesUnordered::new();
        std::future::poll_fn(|context| {
            loop {
                while let Poll::Ready(Some(key)) = tasks.poll_next_unpin(context) {
                    started.remove(&key);
                }
                let due =
                    scheduler.as_mut().hold_unless(|key| !started.contains(key)).poll_next_unpin(context);
                let Poll::Ready(Some(key)) = due else { return Poll::<()>::Pending };
                started.insert(key.clone());
                tasks.push(self.run_in_lane(key, &work));
            }
        })
        .await;
    }

    async fn run_in_lane(&self, key: Key, work: &impl AsyncFn(Key)) -> Key {
        let lane = self.lane(&key);
        let _in_lane = lane.acquire().await;
        let _running = self.running.acquire().await;
        // Boxed, so that thousands of waiting objects need little memory.
        Box::pin(work(key.clone())).await;
        key
    }

    fn lane(&self, key: &Key) -> Rc<Semaphore> {
        let is_retry = self.pending.borrow().get(key).is_some_and(|work| work.retries.is_some());
        let name = (!is_retry).then(|| key.name.clone());
        let mut lanes = self.lanes.borrow_mut();
        lanes.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lane = Rc::new(Semaphore::new(LANE_WIDTH));
            lanes.retain(|_, lane| lane.strong_count() > 0);
            lanes.insert(name, Rc::downgrade(&lane));
            lane
        })
    }

    /// Asks for an object to be looked at now, even if it is waiting for a retry.
    pub(super) fn enqueue(&self, key: Key) {
        self.touch(&key);
        self.schedule(key, Instant::now());
    }

    /// Records that an object's cached state changed, without scheduling work on it.
    pub(super) fn touch(&self, key: &Key) {
        self.triggers.set(self.triggers.get() + 1);
        let trigger = Trigger { at: Instant::now(), serial: self.triggers.get() };
        let mut pending = self.pending.borrow_mut();
        let retries = pending.remove(key).and_then(|before| before.retries);
        pending.insert(key.clone(), Pending { trigger, retries, is_poll: false });
    }

    /// The object's latest trigger. `None` if the object needs no work.
    pub(super) fn trigger(&self, key: &Key) -> Option<Trigger> {
        self.pending.borrow().get(key).map(|work| work.trigger)
    }

    /// Ends the work on an object, unless a newer trigger than `trigger` has arrived meanwhile.
    pub(super) fn done(&self, key: &Key, trigger: Trigger) {
        let mut pending = self.pending.borrow_mut();
        match pending.get_mut(key) {
            Some(again) if again.trigger != trigger => again.retries = None,
            _ => _ = pending.remove(key),
        }
    }

    /// Schedules a retry, at the time that `when` derives from the object's delays.
    pub(super) fn retry(&self, key: &Key, when: impl FnOnce(&mut Delays) -> Instant) {
        if let Some(pending) = self.pending.borrow_mut().get_mut(key) {
            let retries =
                pending.retries.get_or_insert_with(|| Box::new(Retries { delays: delays(), failures: 0 }));
            retries.failures = retries.failures.saturating_add(1);
            self.schedule(key.clone(), when(&mut retries.delays));
        }
    }

    /// How many attempts on an object have failed in a row.
    pub(super) fn failures(&self, key: &Key) -> u32 {
        self.pending.borrow().get(key).and_then(|work| work.retries.as_ref()).map_or(0, |it| it.failures)
    }

    /// Schedules a poll of the object at `when`. It does not count as a failure.
    pub(super) fn poll_at(&self, key: &Key, when: Instant) {
        if self.trigger(key).is_none() {
            self.touch(key);
            self.pending.borrow_mut().entry(key.clone()).and_modify(|work| work.is_poll = true);
            self.schedule(key.clone(), when);
        }
    }

    fn schedule(&self, key: Key, run_at: Instant) {
        // The receiver lives as long as the controller.
        let _ = self.requests.unbounded_send(ScheduleRequest { message: key, run_at });
    }

    /// Whether no object of a namespace is known to need work.
    pub(super) fn is_idle(&self, namespace: &str) -> bool {
        within(&self.pending.borrow(), namespace).all(|(_, pending)| pending.is_poll)
    }

    pub(super) fn pending_secrets(&self, namespace: &str) -> Vec<String> {
        let pending = self.pending.borrow();
        let secrets = within(&pending, namespace).filter(|(key, _)| key.kind == Kind::Secret);
        secrets.map(|(key, _)| key.name.clone()).collect()
    }

    /// Drops the work in a namespace that the sync no longer follows.
    pub(super) fn forget(&self, namespace: &str) {
        let mut pending = self.pending.borrow_mut();
        let keys: Vec<Key> = within(&pending, namespace).map(|(key, _)| key.clone()).collect();
        for key in &keys {
            pending.remove(key);
        }
    }

    /// Counts a write. Refuses it if the object is written too often, which means that another
    /// controller keeps undoing the writes.
    pub(super) fn count_write(&self, key: &Key) -> Result<(), Fault> {
        if self.writes_since.get().elapsed() > WRITES_WINDOW {
            self.forget_writes();
        }
        let mut writes = self.writes.borrow_mut();
        let count = writes.entry(key.clone()).or_default();
        *count += 1;
        if *count <= WRITES_MAX {
            return Ok(());
        }
        Err(Fault::Blocked(format!(
            "another client keeps changing this object. To identify it, run `kubectl get {} -n {} \
             --show-managed-fields -o jsonpath='{{..manager}}'`",
            key.subject().what,
            key.namespace
        )))
    }

    pub(super) fn forget_writes(&self) {
        self.writes.borrow_mut().clear();
        self.writes_since.set(Instant::now());
    }
}

fn within<'a>(
    pending: &'a BTreeMap<Key, Pending>,
    namespace: &'a str,
) -> impl Iterator<Item = (&'a Key, &'a Pending)> {
    pending
        .range(Key::new(namespace, Kind::Secret, "")..)
        .take_while(move |(key, _)| key.namespace == namespace)
}
