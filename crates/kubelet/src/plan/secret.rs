//! The planner's rules for secrets: when to fetch and when to forget them.
//!
//! The region's watch stream reports every creation, change and deletion of a secret that a pod on
//! this machine names, but carries no payload. The planner fetches a new version immediately.
//! Timers only retry failed fetches, and poll while the stream is broken. `Secrets` in `config.rs`
//! sets their delays.
//!
//! A secret can change while a fetch is in flight, and the stream and the fetch arrive in any
//! order. So each secret counts the changes that the stream has reported, and a fetch notes that
//! count when it starts. If the count differs when the result arrives, the result may be outdated.

use std::collections::BTreeSet;

use pi_types::Uid;

use super::{Action, Planner, PodKey, Retries, SecretPath, Timer, Timers};

/// Identifies one payload of a secret, within one Raft group of the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Differs for a secret that is recreated under the same name.
    pub uid: Uid,
    /// Increases with each change of the payload.
    pub generation: u64,
}

/// Why a secret is missing. It has no details of a single attempt, so a retry that fails in the
/// same way does not change the pod's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The secret does not exist.
    NotFound,
    /// The region denies this kubelet access.
    Forbidden,
    /// The region does not answer.
    Unreachable,
    /// The region cannot decrypt the payload, because its KMS is unavailable.
    SealUnavailable,
    /// The payload cannot be parsed.
    Malformed,
    /// Not fetched yet.
    Pending,
}

impl Cause {
    /// The machine-readable reason in a pod's status.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotFound => "SecretNotFound",
            Self::Forbidden => "SecretForbidden",
            Self::Unreachable => "RegionUnreachable",
            Self::SealUnavailable => "SealUnavailable",
            Self::Malformed => "SecretMalformed",
            Self::Pending => "SecretPending",
        }
    }

    /// Whether the same fetch may succeed later though the secret does not change.
    const fn is_transient(self) -> bool {
        matches!(self, Self::Forbidden | Self::Unreachable | Self::SealUnavailable)
    }
}

/// What the watch stream last reported about a secret.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Observed {
    #[default]
    NotYet,
    Absent,
    Present(Version),
}

/// One secret that bound pods name.
#[derive(Default)]
pub(super) struct Secret {
    /// The pods that name the secret.
    pub pods: BTreeSet<PodKey>,
    observed: Observed,
    /// Counts the changes that the stream has reported, to detect outdated fetches.
    changes: u64,
    /// The version whose payload is in memory, and the value of `changes` at which it was known to
    /// be current. If `changes` has increased since, pods wait for a new fetch.
    held: Option<(Version, u64)>,
    /// Whether a fetch returned a new payload, and the pods have not yet been told to retry their
    /// failed pulls with it. That is delayed until the payload is known to be current.
    is_new: bool,
    fetching: Option<Fetching>,
    /// The number of consecutive denied fetches. A fetch names one pod, and is denied if that pod
    /// was just deleted. So every pod is tried in turn before the secret counts as forbidden.
    denials: usize,
    /// Why the payload could not be fetched; `None` after a successful fetch.
    failure: Option<Cause>,
    retries: Retries,
    /// When the scheduled retry or poll is due, if there is one.
    due_ms: Option<u64>,
}

/// A fetch in flight.
struct Fetching {
    /// Distinguishes the result from that of an earlier fetch, whose pod or secret was removed.
    number: u64,
    /// The value of `Secret::changes` when the fetch started.
    at_change: u64,
    /// The pod that authorizes the fetch.
    pod: PodKey,
}

impl Secret {
    /// Why pods must wait for the secret; `None` if its current version is in memory.
    pub(super) fn missing(&self) -> Option<Cause> {
        match self.held {
            Some((_, at_change)) if at_change == self.changes => None,
            _ => Some(self.failure.unwrap_or(Cause::Pending)),
        }
    }

    fn holds(&self, version: Version) -> bool {
        self.held.is_some_and(|(held, _)| held == version)
    }

    /// Schedules a fetch, unless one is scheduled or running.
    pub(crate) fn retry(&mut self, key: &SecretPath, timers: &mut Timers) {
        if self.due_ms.is_none() && self.fetching.is_none() {
            self.due_ms = Some(timers.retry(&mut self.retries, Timer::Secret(key.clone())));
        }
    }

    fn cancel_retry(&mut self, key: &SecretPath, timers: &mut Timers) {
        if let Some(due_ms) = self.due_ms.take() {
            timers.queue.remove(&(due_ms, Timer::Secret(key.clone())));
        }
    }
}

impl Planner {
    /// Handles the removal of a pod that named the secret.
    pub(super) fn release_secret(&mut self, key: &SecretPath, pod: &PodKey) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        secret.pods.remove(pod);
        if secret.pods.is_empty() {
            secret.cancel_retry(key, &mut self.timers);
            self.secrets.remove(key);
            self.actions.push(Action::Forget(key.clone()));
        } else if secret.fetching.take_if(|fetch| fetch.pod == *pod).is_some() {
            // The region refuses a fetch for a removed pod, so fetch for another one.
            self.fetch(key);
        }
    }

    /// Handles the stream's report that the secret exists in this version.
    pub(super) fn present(&mut self, key: &SecretPath, version: Version) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        if secret.observed == Observed::Present(version) {
            // A restarted watch lists the known version again, so the region is reachable. If the
            // payload is missing, fetch it now, unless a retry for another cause is scheduled.
            let was_unreachable = matches!(secret.failure, Some(Cause::Unreachable));
            if secret.missing().is_some() && (was_unreachable || secret.due_ms.is_none()) {
                secret.retries = None;
                self.fetch(key);
            }
            return;
        }

        secret.observed = Observed::Present(version);
        secret.changes += 1;
        secret.retries = None;
        secret.denials = 0;
        // A pod that arrives during the fetch must not report the secret as missing.
        secret.failure.take_if(|cause| *cause == Cause::NotFound);

        if secret.holds(version) {
            // A fetch returned this version before the stream reported it.
            secret.held = Some((version, secret.changes));
            return;
        }
        self.fetch(key);
        self.reconcile_pods_of(key, false);
    }

    /// Handles the stream's report that the secret does not exist.
    pub(super) fn absent(&mut self, key: &SecretPath) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        // A repeated report counts too: a poll in flight may have read a secret that is gone again.
        secret.observed = Observed::Absent;
        secret.changes += 1;
        self.not_found(key);
    }

    /// Handles the result of the fetch with this number. The result of an abandoned fetch is
    /// ignored.
    pub(super) fn fetched(&mut self, key: &SecretPath, number: u64, result: Result<Version, Cause>) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        let Some(Fetching { at_change, .. }) = secret.fetching.take_if(|fetch| fetch.number == number) else {
            return;
        };
        let is_outdated = at_change != secret.changes;
        match result {
            // The secret was deleted during the fetch. The stream will show if it comes back.
            _ if is_outdated && secret.observed == Observed::Absent => self.not_found(key),
            Ok(version) => {
                // The stream reported no change meanwhile, or reported exactly this version.
                let is_current = !is_outdated || secret.observed == Observed::Present(version);
                secret.is_new |= !secret.holds(version);
                secret.held = Some((version, if is_current { secret.changes } else { at_change }));
                secret.failure = None;
                secret.retries = None;
                secret.denials = 0;
                if is_current {
                    let is_new = std::mem::take(&mut secret.is_new);
                    self.reconcile_pods_of(key, is_new);
                } else {
                    self.fetch(key);
                }
            }
            Err(_) if is_outdated => self.fetch(key),
            Err(Cause::Forbidden) if secret.denials + 1 < secret.pods.len() => {
                // The pod may just have been deleted, so try the next pod that names the secret.
                secret.denials += 1;
                self.fetch(key);
            }
            Err(cause) => {
                secret.failure = Some(cause);
                // Other failures last until the secret changes, which a working stream reports.
                if cause.is_transient() || self.broken {
                    secret.retry(key, &mut self.timers);
                }
                if cause == Cause::NotFound {
                    self.not_found(key)
                } else {
                    self.reconcile_pods_of(key, false)
                }
            }
        }
    }

    /// Whether this version of the secret should be in memory.
    pub fn holds(&self, key: &SecretPath, version: Version) -> bool {
        self.secrets.get(key).is_some_and(|secret| secret.holds(version))
    }

    /// Handles a secret that does not exist: wipes its payload and cancels the pulls that need it.
    fn not_found(&mut self, key: &SecretPath) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        secret.failure = Some(Cause::NotFound);
        if secret.held.take().is_some() {
            for pod in &secret.pods {
                let Some(pod) = self.pods.get_mut(pod) else { continue };
                pod.secret_changed();
                if !pod.bound.without_secrets && pod.stop_pulls() {
                    // Cancelling the pulls also cancels the pod's report in flight, whose answer
                    // will therefore never come.
                    pod.abandon();
                    self.actions.push(Action::Abandon(pod.bound.key.clone()));
                }
            }
            self.actions.push(Action::Forget(key.clone()));
        }
        self.reconcile_pods_of(key, false);
    }

    /// Starts a fetch, unless one is in flight.
    fn fetch(&mut self, key: &SecretPath) {
        let Some(secret) = self.secrets.get_mut(key).filter(|secret| secret.fetching.is_none()) else {
            return;
        };
        // Any pod that names the secret authorizes the fetch. Each denial moves on to the next pod.
        let turn = secret.denials % secret.pods.len().max(1);
        let Some(pod) = secret.pods.iter().nth(turn).cloned() else { return };
        self.fetches += 1;
        self.actions.push(Action::Fetch(key.clone(), self.fetches, pod.uid));
        secret.fetching = Some(Fetching { number: self.fetches, at_change: secret.changes, pod });
        secret.cancel_retry(key, &mut self.timers);
    }

    /// Handles the secret's timer: retries a fetch that failed, or polls while the stream is
    /// broken. It does neither if all pods that name the secret already have their images.
    pub(super) fn secret_is_due(&mut self, key: &SecretPath) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        secret.due_ms = None;
        secret.denials = 0;
        if secret.is_wanted(&self.pods) && (self.broken || secret.failure.is_some_and(Cause::is_transient)) {
            self.fetch(key);
        }
    }

    /// Decides the next pulls and status reports of the pods that name the secret. If the payload
    /// `is_new`, failed pulls are retried immediately.
    fn reconcile_pods_of(&mut self, key: &SecretPath, is_new: bool) {
        for pod in self.secrets[key].pods.clone() {
            if is_new && let Some(pod) = self.pods.get_mut(&pod) {
                pod.secret_changed();
            }
            self.reconcile(&pod);
        }
    }
}
