//! The kubelet's decisions as a deterministic state machine: it takes inputs and the time, and
//! returns actions.
//!
//! It decides when to fetch secrets, pull images, report status and retry. It does no IO, reads no
//! clock and holds no payload, and its randomness is seeded. "The stream" is the watch of this
//! machine's pods and secrets. `tests/scripts` has examples.
//!
//! **Invariants:**
//! - No image is pulled before all its pod's secrets are fetched, unless an annotation allows it.
//! - Nothing is pulled or reported without a lease (see [`Input::Acting`]).
//! - A pod is reported only when its status changes, not at every retry.
//! - A secret is forgotten immediately when it is deleted or no pod names it.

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

use pod::Pod;
use secret::Secret;

/// Identifies a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodKey {
    /// The pod's owner.
    pub tenant: TenantId,
    /// Differs for a pod that is recreated under the same name.
    pub uid: Uid,
}

/// Identifies a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretPath {
    /// The secret's owner.
    pub tenant: TenantId,
    /// The secret's namespace.
    pub namespace: Namespace,
    /// The secret's name.
    pub name: SecretName,
}

impl fmt::Display for SecretPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.tenant, self.namespace, self.name)
    }
}

/// An event for the planner. A `usize` is the index of a container in its pod.
#[derive(Debug)]
pub enum Input {
    /// The stream starts a full listing, which ends with [`Input::Synced`].
    Begin,
    /// The listing is complete. Pods that it did not contain are removed.
    Synced,
    /// The stream broke.
    Broken,
    /// A pod is bound to this machine, or it changed.
    Pod(Box<Bound>),
    /// A pod was removed from this machine.
    Gone(PodKey),
    /// A pod's secret exists in this version.
    Present(SecretPath, Version),
    /// A pod's secret does not exist.
    Absent(SecretPath),
    /// The result of the [`Action::Fetch`] with this number.
    Fetched(SecretPath, u64, Result<Version, Cause>),
    /// The result of [`Action::Check`]: whether the image is present.
    Checked(PodKey, usize, bool),
    /// An [`Action::Pull`] found no usable local image and needs the registry.
    Began(PodKey, usize),
    /// The result of [`Action::Pull`].
    Pulled(PodKey, usize, Result<Pulled, PullFailure>),
    /// The result of [`Action::Report`].
    Reported(PodKey, Result<(), Unreported>),
    /// Whether the kubelet may pull and report: its *lease*, which heartbeats renew, is valid.
    Acting(bool),
    /// Only advances the time.
    Tick,
}

/// An image that is present on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pulled {
    /// The image's digest.
    pub image_id: String,
    /// The image's size; 0 if unknown.
    pub bytes: u64,
    /// The duration of the pull; `None` if the image was already present.
    pub took_ms: Option<u64>,
}

/// The `reason` in the status of a container whose image is being pulled.
const PULLING: &str = "Pulling";

/// The reason of a failure that is retried.
pub const ERR_IMAGE_PULL: &str = "ErrImagePull";

/// The reason of a failure that is not retried, because the pod's manifest must change.
pub const INVALID_IMAGE_NAME: &str = "InvalidImageName";

/// Why a pull failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullFailure {
    /// The Kubernetes reason: [`ERR_IMAGE_PULL`], `ErrImageNeverPull` or [`INVALID_IMAGE_NAME`].
    pub reason: &'static str,
    /// The text for the pod's owner. It names each secret that was tried.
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
    /// A transient failure. The report is retried.
    Later,
    /// The pod was deleted, or this kubelet may not report on it.
    Gone,
    /// The report is invalid, so a retry cannot help.
    Refused,
}

/// Work for the agent. Each action except `Forget` and `Abandon` results in an [`Input`].
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Fetch a secret. The other fields are the fetch's number and the pod that authorizes it. Keep
    /// the payload only if [`Planner::holds`] is true after [`Input::Fetched`].
    Fetch(SecretPath, u64, Uid),
    /// Wipe the payload of a secret.
    Forget(SecretPath),
    /// Check that the image with this digest, which an earlier run pulled, is still here.
    Check(Pull, String),
    /// Pull an image.
    Pull(Pull),
    /// Cancel a pod's pulls and its report in flight, and discard their results.
    Abandon(PodKey),
    /// Send a pod's status to the region.
    Report(Report),
}

/// The arguments of [`Action::Pull`] and [`Action::Check`].
#[derive(Debug, PartialEq, Eq)]
pub struct Pull {
    /// The pod that needs the image.
    pub pod: PodKey,
    /// The pod's namespace.
    pub namespace: Namespace,
    /// The container's index in the pod.
    pub container: usize,
    /// The image name from the pod's manifest.
    pub image: String,
    /// Decides whether a local image is enough.
    pub policy: PullPolicy,
    /// The pod's pull secrets, in the manifest's order.
    pub secrets: Vec<SecretPath>,
}

/// The arguments of [`Action::Report`].
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    /// The pod's tenant and uid.
    pub pod: PodKey,
    /// The pod's namespace.
    pub namespace: Namespace,
    /// The pod's name.
    pub name: PodName,
    /// The new status.
    pub status: Status,
    /// The events since the last confirmed report.
    pub events: Vec<Event>,
}

/// The back-off between retries.
#[derive(Clone, Debug)]
pub struct Policy {
    /// For fetches and reports.
    pub region: Backoff,
    /// For pulls.
    pub images: Backoff,
}

/// The operation that a timer retries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Secret(SecretPath),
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
    secrets: BTreeMap<SecretPath, Secret>,
    timers: Timers,
    /// Between [`Input::Begin`] and [`Input::Synced`]: the pods that the stream has listed.
    listed: Option<BTreeSet<PodKey>>,
    /// The number of the latest fetch. Fetches are numbered from 1.
    fetches: u64,
    /// Whether the stream is down, so that changes of secrets are found only by polling.
    broken: bool,
    /// Whether the lease is valid: the region answers heartbeats, so pulls and reports may start.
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
            for (key, secret) in self.secrets.iter_mut().filter(|(_, secret)| secret.is_wanted(&self.pods)) {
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

/// Shortens a text to `bytes_max` bytes, including the ellipsis.
pub(crate) fn clip(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max.saturating_sub('…'.len_utf8()))])
}
