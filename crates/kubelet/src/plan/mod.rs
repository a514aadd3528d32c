//! What a kubelet does next, as a pure function: inputs and the time go in, actions come out.
//!
//! Responsible for when a secret is fetched and when fetching it is tried again, when an image is pulled and with which
//! secrets, and what is reported of a pod. It does nothing itself, knows no clock and holds no payload; its randomness is
//! seeded. `tests/scripts` shows how it answers.
//!
//! **Invariant:** no image is pulled before every secret that its pod names is there, unless the pod's annotation says so.
//! **Invariant:** nothing is pulled or reported while the kubelet must not act (see [`Input::Acting`]).
//! **Invariant:** a pod is reported on when what is to be said changed, not when something was tried again.
//! **Invariant:** a secret that no pod names any more, or that is gone, is forgotten at once.

mod pod;
mod secret;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pi_runtime::backoff::{Backoff, Delays};
use pi_runtime::time::millis;
use pi_types::pod::{Event, PullPolicy, Status};
use pi_types::{Namespace, PodName, RegionName, SecretName, TenantId, Uid};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

pub use pod::Bound;
pub use secret::{Cause, Version};
pub(crate) use status::clip;

use pod::Pod;
use secret::Secret;

/// Names a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodKey {
    /// Whose.
    pub tenant: TenantId,
    /// Which life of it.
    pub uid: Uid,
}

/// Names a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretKey {
    /// Whose.
    pub tenant: TenantId,
    /// Where.
    pub namespace: Namespace,
    /// Its name.
    pub name: SecretName,
}

impl fmt::Display for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.tenant, self.namespace, self.name)
    }
}

/// What was learnt.
#[derive(Debug)]
pub enum Input {
    /// A stream began: what follows, up to [`Input::Synced`], is all there is.
    Begin,
    /// All there is was told.
    Synced,
    /// The stream broke.
    Broken,
    /// A pod is bound to this machine, or it changed.
    Pod(Box<Bound>),
    /// A pod is bound to it no more.
    Gone(PodKey),
    /// A named secret is there, in this version.
    Present(SecretKey, Version),
    /// A named secret is not there.
    Absent(SecretKey),
    /// What came of [`Action::Fetch`].
    Fetched(SecretKey, u64, Result<Version, Cause>),
    /// What came of [`Action::Check`].
    Checked(PodKey, usize, bool),
    /// What [`Action::Pull`] asks for is not here, and is being pulled.
    Began(PodKey, usize),
    /// What came of [`Action::Pull`].
    Pulled(PodKey, usize, Result<Pulled, PullFailure>),
    /// What came of [`Action::Report`].
    Reported(PodKey, Result<(), Unreported>),
    /// Whether the region acknowledges this kubelet lately enough for it to act.
    Acting(bool),
    /// Nothing: time has passed.
    Tick,
}

/// An image that is there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pulled {
    /// Its digest.
    pub image_id: String,
    /// Its size; 0 where that is not known.
    pub bytes: u64,
    /// How long it took; `None` where it was there before.
    pub took_ms: Option<u64>,
}

/// A failure that may pass: the pull is tried again.
pub const ERR_IMAGE_PULL: &str = "ErrImagePull";

/// A failure that does not: the manifest would have to be another.
pub const INVALID_IMAGE_NAME: &str = "InvalidImageName";

/// Why a pull failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullFailure {
    /// Kubernetes' word: [`ERR_IMAGE_PULL`], `ErrImageNeverPull`, [`INVALID_IMAGE_NAME`].
    pub reason: &'static str,
    /// In words, with each credential that was tried.
    pub message: String,
}

impl PullFailure {
    /// A failure after which the pull is retried.
    pub fn new(message: impl Into<String>) -> Self {
        Self { reason: ERR_IMAGE_PULL, message: message.into() }
    }
}

/// Why the region did not accept a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreported {
    /// Nobody took it: again later.
    Later,
    /// There is no such pod here any more; the stream will say so.
    Gone,
    /// It is refused as it is.
    Refused,
}

/// What is to be done. Each is answered by an input, but for what ends something.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Read the payload of a secret, for this pod, under this number, and keep it if [`Planner::holds`] says so when that is told.
    Fetch(SecretKey, u64, Uid),
    /// Wipe the payload of a secret.
    Forget(SecretKey),
    /// Check that the image with this digest, which an earlier run pulled, is still here.
    Check(Pull, String),
    /// Pull an image.
    Pull(Pull),
    /// End the pulls and the report of a pod, unanswered.
    Abandon(PodKey),
    /// Tell the region what became of a pod.
    Report(Report),
}

/// See [`Action::Pull`].
#[derive(Debug, PartialEq, Eq)]
pub struct Pull {
    /// For which pod.
    pub pod: PodKey,
    /// Which of its containers.
    pub container: usize,
    /// What.
    pub image: String,
    /// Whether what is there will do.
    pub policy: PullPolicy,
    /// The secrets whose credentials are tried, the first first.
    pub secrets: Vec<SecretKey>,
}

/// See [`Action::Report`].
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    /// Which pod.
    pub pod: PodKey,
    /// Where it is.
    pub namespace: Namespace,
    /// Its name.
    pub name: PodName,
    /// What became of it.
    pub status: Status,
    /// What happened since the last report.
    pub events: Vec<Event>,
}

/// How long to wait between tries.
#[derive(Clone, Debug)]
pub struct Policy {
    /// For fetches and reports.
    pub region: Backoff,
    /// For pulls.
    pub images: Backoff,
}

/// What waits for a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Secret(SecretKey),
    Image(PodKey, usize),
    Report(PodKey),
}

/// The current time and the pending retries.
struct Timers {
    now_ms: u64,
    queue: BTreeSet<(u64, Timer)>,
    policy: Policy,
    rng: SmallRng,
}

/// The growing delays of one operation that keeps failing. `None` before its first failure.
type Retries = Option<Delays<SmallRng>>;

impl Timers {
    /// Sets a timer for the next delay, and returns when it is due.
    fn retry(&mut self, retries: &mut Retries, timer: Timer) -> u64 {
        let backoff = if matches!(timer, Timer::Image(..)) { self.policy.images } else { self.policy.region };
        let delays = retries.get_or_insert_with(|| backoff.iter(SmallRng::from_rng(&mut self.rng)));
        let due_ms = self.now_ms.saturating_add(millis(delays.next_delay()));
        self.queue.insert((due_ms, timer));
        due_ms
    }

    fn pop_due(&mut self) -> Option<(u64, Timer)> {
        if self.queue.first()?.0 <= self.now_ms { self.queue.pop_first() } else { None }
    }
}

/// The state of a machine's pods and secrets, and the decisions that follow from it.
pub struct Planner {
    machine: status::Machine,
    pods: BTreeMap<PodKey, Pod>,
    secrets: BTreeMap<SecretKey, Secret>,
    timers: Timers,
    /// Between [`Input::Begin`] and [`Input::Synced`]: the pods that the stream has listed.
    listed: Option<BTreeSet<PodKey>>,
    /// The number of the latest fetch.
    fetches: u64,
    broken: bool,
    acting: bool,
    actions: Vec<Action>,
}

impl Planner {
    /// A planner without pods. It does not act before [`Input::Acting`] allows it.
    pub fn new(region: RegionName, machine: String, policy: Policy, seed: u64) -> Self {
        Self {
            machine: status::Machine { region, name: machine },
            pods: BTreeMap::new(),
            secrets: BTreeMap::new(),
            timers: Timers { now_ms: 0, queue: BTreeSet::new(), policy, rng: SmallRng::seed_from_u64(seed) },
            listed: None,
            fetches: 0,
            broken: true,
            acting: false,
            actions: Vec::new(),
        }
    }

    /// Handles an input and the timers that are due at `now_ms`, in milliseconds since 1970.
    pub fn step(&mut self, now_ms: u64, input: Input) -> Vec<Action> {
        self.timers.now_ms = self.timers.now_ms.max(now_ms);
        match input {
            Input::Begin => (self.listed, self.broken) = (Some(BTreeSet::new()), false),
            Input::Synced => self.synced(),
            Input::Broken => self.stream_broke(),
            Input::Pod(bound) => self.bound(*bound),
            Input::Gone(key) => self.gone(&key),
            Input::Present(key, version) => self.present(&key, version),
            Input::Absent(key) => self.absent(&key),
            Input::Fetched(key, number, result) => self.fetched(&key, number, result),
            Input::Checked(key, container, is_here) => self.checked(&key, container, is_here),
            Input::Began(key, container) => self.began(&key, container),
            Input::Pulled(key, container, result) => self.pulled(&key, container, result),
            Input::Reported(key, result) => self.reported(&key, result),
            Input::Acting(acting) => self.set_acting(acting),
            Input::Tick => {}
        }
        while let Some((due_ms, timer)) = self.timers.pop_due() {
            match timer {
                Timer::Secret(key) => self.secret_is_due(&key),
                Timer::Image(key, container) => self.pull_is_due(&key, container, due_ms),
                Timer::Report(key) => self.report_is_due(&key),
            }
        }
        std::mem::take(&mut self.actions)
    }

    /// When the next timer is due, in milliseconds since 1970.
    pub fn due_ms(&self) -> Option<u64> {
        self.timers.queue.first().map(|(due_ms, _)| *due_ms)
    }

    /// How many pods are bound, and how many of them wait for a secret.
    pub fn counts(&self) -> (usize, usize) {
        let waiting = self.pods.values().filter(|pod| !pod.missing(&self.secrets).is_empty());
        (self.pods.len(), waiting.count())
    }

    fn synced(&mut self) {
        let Some(listed) = self.listed.take() else { return };
        let gone: Vec<PodKey> = self.pods.keys().filter(|key| !listed.contains(key)).cloned().collect();
        gone.iter().for_each(|key| self.gone(key));
    }

    fn stream_broke(&mut self) {
        self.listed = None;
        if !std::mem::replace(&mut self.broken, true) {
            // Without the stream, only polling shows that a secret has changed.
            for (key, secret) in self.secrets.iter_mut().filter(|(_, it)| it.is_wanted(&self.pods)) {
                secret.retry(key, &mut self.timers);
            }
        }
    }

    fn set_acting(&mut self, acting: bool) {
        match (std::mem::replace(&mut self.acting, acting), acting) {
            (true, false) => self.actions.extend(self.pods.values_mut().filter_map(Pod::abandon)),
            (false, true) => {
                let keys: Vec<PodKey> = self.pods.keys().cloned().collect();
                keys.iter().for_each(|key| self.reconcile(key));
            }
            _ => {}
        }
    }
}
