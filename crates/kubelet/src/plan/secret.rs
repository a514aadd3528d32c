//! Secrets: what is known of each, and when it is fetched.
//!
//! The stream says when one appears, changes or goes, and each time it is fetched at once. Trying again by the clock is for
//! what the stream cannot say: a fetch that failed, and everything while the stream is broken.

use std::collections::{BTreeMap, BTreeSet};

use pi_types::Uid;

use super::{Action, Planner, Pod, PodKey, Retries, SecretKey, Timer, Timers};

/// Which content of a secret: changes with each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Which life of the secret.
    pub uid: Uid,
    /// Which payload in it.
    pub generation: u64,
}

/// Why a secret is not here. Without the particulars of a try, so that it changes only when the matter does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// It does not exist.
    NotFound,
    /// The region does not let this kubelet have it.
    Forbidden,
    /// The region does not answer.
    Unreachable,
    /// The region cannot open it: its KMS does not answer.
    SealUnavailable,
    /// Its payload cannot be read.
    Malformed,
    /// Not fetched yet.
    Pending,
}

impl Cause {
    /// One word for programs.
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

/// One secret that bound pods name.
#[derive(Default)]
pub(super) struct Secret {
    /// The pods that name it.
    pub pods: BTreeSet<PodKey>,
    /// What the stream said last; `None` before it said anything, `Some(None)` where it is absent.
    seen: Option<Option<Version>>,
    /// Moves whenever `seen` does.
    changes: u64,
    /// What is held, and at which of the changes it was asked for.
    held: Option<(Version, u64)>,
    /// Whether pods were not told yet that what is held is another content than before.
    is_new: bool,
    fetching: Option<Fetching>,
    /// How many pods in a row the region did not let have it: each is asked for before it is taken for forbidden.
    forbidden: usize,
    failure: Option<Cause>,
    retries: Retries,
    due_ms: Option<u64>,
}

/// The fetch under way.
struct Fetching {
    /// Tells its answer from that of an earlier one, whose pod or secret went.
    number: u64,
    /// At which of the changes it was started.
    at_change: u64,
    /// For which pod.
    pod: PodKey,
}

impl Secret {
    /// Why pods must wait for it; `None` where it is here.
    pub(super) fn missing(&self) -> Option<Cause> {
        match self.held {
            Some((_, at_change)) if at_change == self.changes => None,
            _ => Some(self.failure.unwrap_or(Cause::Pending)),
        }
    }

    fn holds(&self, version: Version) -> bool {
        self.held.is_some_and(|(held, _)| held == version)
    }

    /// Whether a pod that names the secret still lacks an image.
    pub fn is_wanted(&self, pods: &BTreeMap<PodKey, Pod>) -> bool {
        self.pods.iter().filter_map(|key| pods.get(key)).any(|pod| !pod.has_all_images())
    }

    /// Schedules a fetch, unless one is scheduled or running.
    pub fn retry(&mut self, key: &SecretKey, timers: &mut Timers) {
        if self.due_ms.is_none() && self.fetching.is_none() {
            self.due_ms = Some(timers.retry(&mut self.retries, Timer::Secret(key.clone())));
        }
    }

    fn cancel_retry(&mut self, key: &SecretKey, timers: &mut Timers) {
        if let Some(due_ms) = self.due_ms.take() {
            timers.queue.remove(&(due_ms, Timer::Secret(key.clone())));
        }
    }
}

impl Planner {
    /// Handles the removal of a pod that named the secret.
    pub(super) fn release_secret(&mut self, key: &SecretKey, pod: &PodKey) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        secret.pods.remove(pod);
        if secret.pods.is_empty() {
            secret.cancel_retry(key, &mut self.timers);
            self.secrets.remove(key);
            self.actions.push(Action::Forget(key.clone()));
        } else if secret.fetching.take_if(|it| it.pod == *pod).is_some() {
            // The region refuses a fetch for a removed pod, so fetch for another one.
            self.fetch(key);
        }
    }

    pub(super) fn present(&mut self, key: &SecretKey, version: Version) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        if secret.seen == Some(Some(version)) {
            // Told anew by a stream that began anew: the region answers again, and whatever a pod is stuck in ends at the latest
            // now.
            let was_unreachable = matches!(secret.failure, Some(Cause::Unreachable));
            if secret.missing().is_some() && (was_unreachable || secret.due_ms.is_none()) {
                secret.retries = None;
                self.fetch(key);
            }
            return;
        }
        secret.seen = Some(Some(version));
        secret.changes += 1;
        (secret.retries, secret.forbidden) = (None, 0);
        if secret.holds(version) {
            // Fetched before the stream said so.
            secret.held = Some((version, secret.changes));
            return;
        }
        self.fetch(key);
        self.reconcile_pods_of(key, false);
    }

    pub(super) fn absent(&mut self, key: &SecretKey) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        if secret.seen.replace(None) != Some(None) {
            secret.changes += 1;
        }
        self.lose(key);
    }

    pub(super) fn fetched(&mut self, key: &SecretKey, number: u64, result: Result<Version, Cause>) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        let Some(Fetching { at_change, .. }) = secret.fetching.take_if(|it| it.number == number) else {
            return;
        };
        let is_outdated = at_change != secret.changes;
        match result {
            // The secret was deleted during the fetch. The stream will show if it comes back.
            _ if is_outdated && secret.seen == Some(None) => self.lose(key),
            Ok(version) => {
                let is_current = !is_outdated || secret.seen == Some(Some(version));
                secret.is_new |= !secret.holds(version);
                secret.held = Some((version, if is_current { secret.changes } else { at_change }));
                secret.failure = None;
                (secret.retries, secret.forbidden) = (None, 0);
                if is_current {
                    let is_new = std::mem::take(&mut secret.is_new);
                    self.reconcile_pods_of(key, is_new);
                } else {
                    self.fetch(key);
                }
            }
            Err(_) if is_outdated => self.fetch(key),
            Err(Cause::Forbidden) if secret.forbidden + 1 < secret.pods.len() => {
                // Perhaps this pod has just gone; others name it, too.
                secret.forbidden += 1;
                self.fetch(key);
            }
            Err(cause) => {
                secret.failure = Some(cause);
                if cause.is_transient() || self.broken {
                    secret.retry(key, &mut self.timers);
                }
                if cause == Cause::NotFound { self.lose(key) } else { self.reconcile_pods_of(key, false) }
            }
        }
    }

    /// Whether this content of it is what is held.
    pub fn holds(&self, key: &SecretKey, version: Version) -> bool {
        self.secrets.get(key).is_some_and(|secret| secret.holds(version))
    }

    /// It is not there: what was held of it is worth nothing any more, and pulls with it end.
    fn lose(&mut self, key: &SecretKey) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        secret.failure = Some(Cause::NotFound);
        if secret.held.take().is_some() {
            for pod in &secret.pods {
                let Some(pod) = self.pods.get_mut(pod) else { continue };
                pod.secret_changed();
                if !pod.bound.without_secrets && pod.stop_pulls() {
                    // The action also ends the report in flight, so its answer will never come.
                    pod.abandon();
                    self.actions.push(Action::Abandon(pod.bound.key.clone()));
                }
            }
            self.actions.push(Action::Forget(key.clone()));
        }
        self.reconcile_pods_of(key, false);
    }

    /// Fetches it, unless that is under way.
    fn fetch(&mut self, key: &SecretKey) {
        let Some(secret) = self.secrets.get_mut(key).filter(|it| it.fetching.is_none()) else { return };
        // Any pod that names it entitles to it.
        let turn = secret.forbidden % secret.pods.len().max(1);
        let Some(pod) = secret.pods.iter().nth(turn).cloned() else { return };
        self.fetches += 1;
        self.actions.push(Action::Fetch(key.clone(), self.fetches, pod.uid));
        secret.fetching = Some(Fetching { number: self.fetches, at_change: secret.changes, pod });
        secret.cancel_retry(key, &mut self.timers);
    }

    pub(super) fn secret_is_due(&mut self, key: &SecretKey) {
        let Some(secret) = self.secrets.get_mut(key) else { return };
        secret.due_ms = None;
        secret.forbidden = 0;
        if secret.is_wanted(&self.pods) && (self.broken || secret.failure.is_some_and(Cause::is_transient)) {
            self.fetch(key);
        }
    }

    /// Looks again at the pods that name it; where its content is new, what failed with the old one is tried at once.
    fn reconcile_pods_of(&mut self, key: &SecretKey, is_new: bool) {
        for pod in self.secrets[key].pods.clone() {
            if is_new && let Some(pod) = self.pods.get_mut(&pod) {
                pod.secret_changed();
            }
            self.reconcile(&pod);
        }
    }
}
