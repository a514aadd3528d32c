//! The planner's rules for pods: when to pull their images, and when to report their status.

use std::collections::BTreeMap;
use std::time::Duration;

use pi_types::limits::{POD_EVENT_MESSAGE_BYTES_MAX, POD_EVENTS_MAX};
use pi_types::pod::{Container, Event, EventKind, PULL_SECRETS_READY, Phase, Status};
use pi_types::{Namespace, PodName};

use super::secret::{Cause, Secret};
use super::{
    Action, INVALID_IMAGE_NAME, PULLING, Planner, PodKey, Pull, PullFailure, Pulled, Report, Retries,
    SecretPath, Timer, Unreported, clip,
};

/// A pod that the region has bound to this machine.
#[derive(Clone, Debug)]
pub struct Bound {
    /// The pod's tenant and uid.
    pub key: PodKey,
    /// The pod's namespace.
    pub namespace: Namespace,
    /// The pod's name.
    pub name: PodName,
    /// The pull secrets, in the manifest's order.
    pub pull_secrets: Vec<SecretPath>,
    /// The containers whose images are needed.
    pub containers: Vec<Container>,
    /// Whether images are pulled even if secrets are missing.
    pub without_secrets: bool,
    /// The status that the region has stored, without the node and the transition times.
    pub status: Status,
}

/// The secrets that a pod lacks, in its order, each with the cause.
pub(super) type Missing = Vec<(SecretPath, Cause)>;

pub(super) struct Pod {
    pub bound: Bound,
    /// One for each container.
    pub images: Vec<Image>,
    outbox: Outbox,
}

#[derive(Default)]
pub(super) struct Image {
    pub step: Step,
    /// Kept during retries, so that a retry does not change the pod's status.
    pub last_failure: Option<PullFailure>,
    retries: Retries,
    /// Whether a secret has changed since the running pull began.
    is_outdated: bool,
    /// Whether the running pull has found no usable local image, and so needs the registry.
    has_begun: bool,
}

#[derive(Default, PartialEq)]
pub(super) enum Step {
    /// An earlier run pulled the image with this digest.
    Known(String),
    /// The kubelet is checking that a known image is still here.
    Checking(String),
    #[default]
    Waiting,
    Pulling,
    /// The pull failed. Has the time of the retry, or `None` if a retry cannot help.
    Failed(PullFailure, Option<u64>),
    Done(String),
}

/// The status and events that the region has not confirmed. At most one report is in flight.
#[derive(Default)]
struct Outbox {
    sent_status: Option<Status>,
    sent_events: Vec<Event>,
    new_events: Vec<Event>,
    /// Whether the next report waits for a timer, or for the stream to list the pod again.
    is_paused: bool,
    retries: Retries,
}

impl Outbox {
    fn add_event(&mut self, now_ms: u64, kind: EventKind, reason: &str, message: &str) {
        let at_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
        let reason = reason.to_owned();
        let message = clip(message, POD_EVENT_MESSAGE_BYTES_MAX);
        let events = &mut self.new_events;
        if let Some(same) = events.iter_mut().find(|event| event.reason == reason && event.message == message)
        {
            same.count += 1;
            same.last_ms = at_ms;
            return;
        }
        let source = "kubelet".to_owned();
        events.push(Event { kind, reason, message, source, first_ms: at_ms, last_ms: at_ms, count: 1 });
        events.drain(..events.len().saturating_sub(POD_EVENTS_MAX));
    }

    /// Queues the events of an unconfirmed report again, before the newer ones.
    fn requeue_events(&mut self) {
        self.new_events.splice(..0, self.sent_events.drain(..));
        self.new_events.drain(..self.new_events.len().saturating_sub(POD_EVENTS_MAX));
    }
}

impl Pod {
    fn new(bound: Bound) -> Self {
        let image = |container: &Container| {
            let status = bound.status.containers.iter().find(|status| status.name == container.name);
            let image_id = status.map(|status| status.image_id.clone()).filter(|id| !id.is_empty());
            Image { step: image_id.map_or(Step::Waiting, Step::Known), ..Image::default() }
        };
        Self { images: bound.containers.iter().map(image).collect(), bound, outbox: Outbox::default() }
    }

    pub(crate) fn has_all_images(&self) -> bool {
        self.images
            .iter()
            .all(|image| matches!(image.step, Step::Done(_) | Step::Known(_) | Step::Checking(_)))
    }

    pub(crate) fn missing(&self, secrets: &BTreeMap<SecretPath, Secret>) -> Missing {
        let cause = |key| secrets.get(key).map_or(Some(Cause::Pending), Secret::missing);
        self.bound.pull_secrets.iter().filter_map(|key| Some((key.clone(), cause(key)?))).collect()
    }

    /// Ends the back-off and forgets failures, because they happened with the secret's old payload.
    pub(crate) fn secret_changed(&mut self) {
        for image in &mut self.images {
            image.is_outdated = image.step == Step::Pulling;
            if let Step::Failed(_, Some(_)) = image.step {
                image.step = Step::Waiting;
            }
            (image.retries, image.last_failure) = (None, None);
        }
    }

    /// Resets the running pulls and checks. Returns whether there were any.
    pub(crate) fn stop_pulls(&mut self) -> bool {
        let mut was_running = false;
        for image in &mut self.images {
            match &image.step {
                Step::Pulling => image.step = Step::Waiting,
                Step::Checking(id) => image.step = Step::Known(id.clone()),
                _ => continue,
            }
            was_running = true;
        }
        was_running
    }

    /// Gives up the running pulls, and the report in flight, which may or may not have arrived.
    pub(crate) fn abandon(&mut self) -> Option<Action> {
        self.outbox.requeue_events();
        let was_reporting = self.outbox.sent_status.take().is_some();
        (self.stop_pulls() || was_reporting).then(|| Action::Abandon(self.bound.key.clone()))
    }

    /// Starts the checks of known images and, if `may_pull`, the pulls of waiting ones.
    fn start(&mut self, may_pull: bool, actions: &mut Vec<Action>) {
        for (at, (image, container)) in self.images.iter_mut().zip(&self.bound.containers).enumerate() {
            let pull = || Pull {
                pod: self.bound.key.clone(),
                namespace: self.bound.namespace.clone(),
                container: at,
                image: container.image.clone(),
                policy: container.pull_policy(),
                secrets: self.bound.pull_secrets.clone(),
            };
            match &image.step {
                Step::Known(id) => {
                    actions.push(Action::Check(pull(), id.clone()));
                    image.step = Step::Checking(id.clone());
                }
                Step::Waiting if may_pull => {
                    actions.push(Action::Pull(pull()));
                    (image.step, image.is_outdated, image.has_begun) = (Step::Pulling, false, false);
                }
                _ => {}
            }
        }
    }

    /// Builds the report of a changed status, with events for what has changed.
    fn report(&mut self, now_ms: u64, status: Status, missing: &Missing) -> Report {
        let Bound { key, namespace, name, containers, without_secrets, status: stored, .. } = &self.bound;
        let has_changed = status.condition(PULL_SECRETS_READY) != stored.condition(PULL_SECRETS_READY);
        if !missing.is_empty() && has_changed && !self.has_all_images() {
            let names = missing.iter().map(|(key, _)| key.name.as_str()).collect::<Vec<_>>().join(", ");
            let then = if *without_secrets {
                "attempting to pull the image may not succeed"
            } else {
                "the pull will start as soon as the secrets are available"
            };
            let message = format!("Unable to retrieve some image pull secrets ({names}); {then}.");
            self.outbox.add_event(now_ms, EventKind::Warning, "FailedToRetrieveImagePullSecret", &message);
        }
        for (at, image) in self.images.iter().enumerate() {
            let is_reported = stored.containers.get(at).is_some_and(|container| container.reason == PULLING);
            if image.step == Step::Pulling && image.last_failure.is_none() && !is_reported {
                let message = format!("Pulling image \"{}\"", containers[at].image);
                self.outbox.add_event(now_ms, EventKind::Normal, "Pulling", &message);
            }
        }
        let events = std::mem::take(&mut self.outbox.new_events);
        (self.outbox.sent_status, self.outbox.sent_events) = (Some(status.clone()), events.clone());
        Report { pod: key.clone(), namespace: namespace.clone(), name: name.clone(), status, events }
    }
}

impl Planner {
    pub(super) fn bound(&mut self, mut bound: Bound) {
        // The region sets the other conditions, so they must not count as a difference.
        bound.status.conditions.retain(|condition| condition.kind == PULL_SECRETS_READY);
        let key = bound.key.clone();
        let is_listing = self.listed.as_mut().is_some_and(|listed| listed.insert(key.clone()));
        if let Some(pod) = self.pods.get_mut(&key) {
            pod.outbox.is_paused &= !is_listing;
            // Most updates of a pod only echo this kubelet's last report. Take the region's status
            // only from a full listing, or if it is `Unknown`, which the region sets for missing
            // heartbeats.
            if (is_listing || bound.status.phase == Phase::Unknown) && pod.outbox.sent_status.is_none() {
                pod.bound.status = bound.status;
            }
        } else {
            // The stream sends each secret's state after the first pod that names it.
            for secret in &bound.pull_secrets {
                self.secrets.entry(secret.clone()).or_default().pods.insert(key.clone());
            }
            self.pods.insert(key.clone(), Pod::new(bound));
        }
        self.reconcile(&key);
    }

    pub(super) fn gone(&mut self, key: &PodKey) {
        let Some(mut pod) = self.pods.remove(key) else { return };
        self.actions.extend(pod.abandon());
        for secret in &pod.bound.pull_secrets {
            self.release_secret(secret, key);
        }
    }

    fn image(&mut self, key: &PodKey, container: usize) -> Option<&mut Image> {
        self.pods.get_mut(key)?.images.get_mut(container)
    }

    pub(super) fn checked(&mut self, key: &PodKey, container: usize, is_here: bool) {
        let Some(image) = self.image(key, container) else { return };
        if let Step::Checking(id) = &image.step {
            image.step = if is_here { Step::Done(id.clone()) } else { Step::Waiting };
            self.reconcile(key);
        }
    }

    pub(super) fn began(&mut self, key: &PodKey, container: usize) {
        if let Some(image) = self.image(key, container).filter(|image| image.step == Step::Pulling) {
            image.has_begun = true;
            self.reconcile(key);
        }
    }

    pub(super) fn pull_is_due(&mut self, key: &PodKey, container: usize, at_ms: u64) {
        let Some(image) = self.image(key, container) else { return };
        // Timers are not cancelled, so ignore one that belongs to an earlier failure.
        if matches!(image.step, Step::Failed(_, Some(due_ms)) if due_ms == at_ms) {
            image.step = Step::Waiting;
        }
        self.reconcile(key);
    }

    pub(super) fn pulled(&mut self, key: &PodKey, container: usize, result: Result<Pulled, PullFailure>) {
        let Some(Pod { bound, images, outbox }) = self.pods.get_mut(key) else { return };
        let Some(image) = images.get_mut(container).filter(|image| image.step == Step::Pulling) else {
            return;
        };
        let name = &bound.containers[container].image;
        // The events have the wording of Kubernetes' kubelet.
        image.step = match result {
            Ok(Pulled { image_id, bytes, took_ms }) => {
                let message = match took_ms.map(Duration::from_millis) {
                    Some(took) => format!(
                        "Successfully pulled image \"{name}\" in {took:?}. Image size: {bytes} bytes."
                    ),
                    None => format!("Container image \"{name}\" already present on machine"),
                };
                outbox.add_event(self.timers.now_ms, EventKind::Normal, "Pulled", &message);
                Step::Done(image_id)
            }
            // A secret changed during the failed pull, so the pull is repeated immediately.
            Err(_) if image.is_outdated => Step::Waiting,
            Err(failure) => {
                if image.last_failure.replace(failure.clone()).as_ref() != Some(&failure) {
                    let message = format!("Failed to pull image \"{name}\": {}", failure.message);
                    outbox.add_event(self.timers.now_ms, EventKind::Warning, "Failed", &message);
                }
                let retry = || self.timers.retry(&mut image.retries, Timer::Image(key.clone(), container));
                let due_ms = (failure.reason != INVALID_IMAGE_NAME).then(retry);
                Step::Failed(failure, due_ms)
            }
        };
        self.reconcile(key);
    }

    pub(super) fn report_is_due(&mut self, key: &PodKey) {
        let Some(pod) = self.pods.get_mut(key) else { return };
        pod.outbox.is_paused = false;
        self.reconcile(key);
    }

    pub(super) fn reported(&mut self, key: &PodKey, result: Result<(), Unreported>) {
        let Some(Pod { bound, outbox, .. }) = self.pods.get_mut(key) else { return };
        let Some(status) = outbox.sent_status.take() else { return };
        match result {
            // A retry of an invalid report would be refused too, so it counts as delivered.
            Ok(()) | Err(Unreported::Refused) => {
                bound.status = status;
                outbox.retries = None;
                outbox.sent_events.clear();
            }
            // The stream will remove the pod, or list it again and so resume its reports.
            Err(Unreported::Gone) => {
                outbox.requeue_events();
                outbox.is_paused = true;
            }
            Err(Unreported::Later) => {
                outbox.requeue_events();
                outbox.is_paused = true;
                self.timers.retry(&mut outbox.retries, Timer::Report(key.clone()));
            }
        }
        self.reconcile(key);
    }

    /// Starts a pod's pending checks and pulls, and reports its status if that has changed. Does
    /// nothing unless `acting`, which means that the region answers this kubelet's heartbeats.
    pub(super) fn reconcile(&mut self, key: &PodKey) {
        if !self.acting {
            return;
        }

        let Some(pod) = self.pods.get_mut(key) else { return };
        let missing = pod.missing(&self.secrets);
        let is_fetching = missing.iter().any(|(_, cause)| *cause == Cause::Pending);
        let pulls_anyway = pod.bound.without_secrets && !is_fetching;
        pod.start(missing.is_empty() || pulls_anyway, &mut self.actions);

        // The report waits while the status is unclear: while the kubelet looks for an image
        // locally, or while a fetch that the status depends on is unanswered. Otherwise a local
        // image would be reported as being pulled, and an existing secret as missing.
        let is_checking_locally = |image: &Image| match image.step {
            Step::Checking(_) => true,
            Step::Pulling => !image.has_begun,
            _ => false,
        };
        let depends_on_secrets = pod.bound.without_secrets || !pod.has_all_images();
        let awaits_fetch = is_fetching && depends_on_secrets;
        let is_status_pending = pod.images.iter().any(is_checking_locally) || awaits_fetch;
        if pod.outbox.sent_status.is_some() || pod.outbox.is_paused || is_status_pending {
            return;
        }
        let status = self.machine.status(pod, &missing);
        if status != pod.bound.status {
            self.actions.push(Action::Report(pod.report(self.timers.now_ms, status, &missing)));
        }
    }
}

impl Secret {
    /// Whether a pod that names the secret still lacks an image.
    pub(crate) fn is_wanted(&self, pods: &BTreeMap<PodKey, Pod>) -> bool {
        self.pods.iter().filter_map(|key| pods.get(key)).any(|pod| !pod.has_all_images())
    }
}
