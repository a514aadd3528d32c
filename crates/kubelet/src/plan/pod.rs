//! Pods: when their images are pulled, and when the region is told of them.

use pi_runtime::backoff::Delays;
use pi_types::pod::{Container, Event, EventKind, Phase, PullPolicy, Status};
use pi_types::{Namespace, PodName};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::secret::Cause;
use super::status::{self, Described};
use super::{
    Action, INVALID_IMAGE_NAME, Planner, PodKey, Pull, PullFailure, Pulled, Report, SecretKey, Timer,
    Unreported,
};

/// Events that wait to be told at most; the region keeps as many.
const EVENTS_MAX: usize = pi_types::limits::POD_EVENTS_MAX;

/// A pod that is bound to this machine, as the region tells it.
#[derive(Clone, Debug)]
pub struct Bound {
    /// Which.
    pub key: PodKey,
    /// Where it is.
    pub namespace: Namespace,
    /// Its name.
    pub name: PodName,
    /// The secrets it names, in its order.
    pub pull_secrets: Vec<SecretKey>,
    /// Its containers.
    pub containers: Vec<Container>,
    /// Whether its images are pulled though secrets are missing.
    pub without_secrets: bool,
    /// What the region knows of it.
    pub status: Status,
}

/// One bound pod.
pub(super) struct Pod {
    namespace: Namespace,
    name: PodName,
    pub(super) secrets: Vec<SecretKey>,
    without_secrets: bool,
    images: Vec<Image>,
    /// What the region knows, as far as this kubelet says it; what it is being told; whether that waits for a time.
    told: Status,
    telling: Option<Status>,
    /// Events that are being told; told again where that fails.
    telling_events: Vec<Event>,
    later: bool,
    report_delays: Option<Delays<SmallRng>>,
    events: Vec<Event>,
}

/// One container's image.
pub(super) struct Image {
    pub(super) container: String,
    pub(super) image: String,
    policy: PullPolicy,
    pub(super) step: Step,
    delays: Option<Delays<SmallRng>>,
    /// The last failure.
    said: Option<PullFailure>,
    /// Whether a secret changed since the pull under way began.
    is_outdated: bool,
    /// Whether it is known that it must come from its registry.
    has_begun: bool,
}

impl Image {
    /// Why the last pull failed, until one succeeds or there is something new to pull with: trying again is no news.
    pub(super) fn failure(&self) -> Option<&PullFailure> {
        match &self.step {
            Step::Failed { failure, .. } => Some(failure),
            Step::Waiting | Step::Pulling => self.said.as_ref(),
            Step::Known(_) | Step::Checking(_) | Step::Done(_) => None,
        }
    }
}

/// How far an image is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It was pulled, says the region; not looked yet.
    Known(String),
    /// It was pulled, says the region; being looked for.
    Checking(String),
    /// To be pulled, as soon as it may be.
    Waiting,
    /// Being pulled.
    Pulling,
    /// The last pull failed. The next is due then; `None` where it would end the same.
    Failed { due_ms: Option<u64>, failure: PullFailure },
    /// Here.
    Done(String),
}

impl Pod {
    fn new(bound: Bound) -> Self {
        let known = |container: &Container| {
            let status = bound.status.containers.iter().find(|it| it.name == container.name);
            status.map(|it| it.image_id.clone()).filter(|id| !id.is_empty())
        };
        let images = bound.containers.iter().map(|container| Image {
            container: container.name.clone(),
            image: container.image.clone(),
            policy: container.pull_policy(),
            step: known(container).map_or(Step::Waiting, Step::Known),
            delays: None,
            said: None,
            is_outdated: false,
            has_begun: false,
        });
        let images = images.collect();
        Self {
            secrets: bound.pull_secrets,
            without_secrets: bound.without_secrets,
            images,
            told: status::of_kubelet(bound.status),
            telling: None,
            telling_events: Vec::new(),
            later: false,
            report_delays: None,
            events: Vec::new(),
            namespace: bound.namespace,
            name: bound.name,
        }
    }

    pub(super) fn has_all_images(&self) -> bool {
        self.images.iter().all(|it| matches!(it.step, Step::Done(_) | Step::Known(_) | Step::Checking(_)))
    }

    /// Pulls that failed are tried at once: what they were tried with has changed.
    pub(super) fn try_again(&mut self) {
        for image in &mut self.images {
            image.is_outdated = image.step == Step::Pulling;
            if let Step::Failed { due_ms: Some(_), .. } = image.step {
                image.step = Step::Waiting;
            }
            // As if nothing had failed before: what fails from now on fails with something else.
            (image.delays, image.said) = (None, None);
        }
    }

    /// The pull of a container is due. A timer of an earlier failure wakes nobody.
    pub(super) fn wake(&mut self, container: usize, at_ms: u64) {
        if let Some(image) = self.images.get_mut(container)
            && matches!(image.step, Step::Failed { due_ms: Some(due_ms), .. } if due_ms == at_ms)
        {
            image.step = Step::Waiting;
        }
    }

    /// Nothing of it is under way from now on; whether something was.
    pub(super) fn stop_pulls(&mut self) -> bool {
        let mut was = false;
        for image in &mut self.images {
            match &image.step {
                Step::Pulling => image.step = Step::Waiting,
                Step::Checking(id) => image.step = Step::Known(id.clone()),
                _ => continue,
            }
            was = true;
        }
        was
    }

    /// The report under way is not waited for, if there is one; whether it was taken is not known.
    pub(super) fn stop_report(&mut self) -> bool {
        self.keep_events();
        self.telling.take().is_some()
    }

    /// Puts what was being told back in front of what happened since.
    fn keep_events(&mut self) {
        let newer = std::mem::replace(&mut self.events, std::mem::take(&mut self.telling_events));
        self.events.extend(newer);
        let too_many = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..too_many);
    }

    pub(super) fn goes_without_secrets(&self) -> bool {
        self.without_secrets
    }

    pub(super) fn report_is_due(&mut self) {
        self.later = false;
    }

    fn note(&mut self, now_ms: u64, kind: EventKind, reason: &str, message: &str) {
        let at_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
        let message = status::clip(message, pi_types::limits::POD_EVENT_MESSAGE_BYTES_MAX);
        if let Some(same) = self.events.iter_mut().find(|it| it.reason == reason && it.message == message) {
            same.count += 1;
            same.last_ms = at_ms;
            return;
        }
        if self.events.len() == EVENTS_MAX {
            self.events.remove(0);
        }
        self.events.push(Event {
            kind,
            reason: reason.to_owned(),
            message,
            source: "kubelet".to_owned(),
            first_ms: at_ms,
            last_ms: at_ms,
            count: 1,
        });
    }
}

impl Planner {
    pub(super) fn bound(&mut self, bound: Bound) {
        let key = bound.key.clone();
        let is_anew = self.told.as_mut().is_some_and(|told| told.insert(key.clone()));
        if let Some(pod) = self.pods.get_mut(&key) {
            // Mostly the echo of what this kubelet told. The region has its own word where it took the machine for lost.
            if is_anew {
                pod.later = false;
            }
            if (is_anew || bound.status.phase == Phase::Unknown) && pod.telling.is_none() {
                pod.told = status::of_kubelet(bound.status);
            }
        } else {
            let pod = Pod::new(bound);
            for secret in &pod.secrets {
                self.name_secret(secret, &key);
            }
            self.pods.insert(key.clone(), pod);
        }
        self.settle(&key);
    }

    pub(super) fn gone(&mut self, key: &PodKey) {
        let Some(mut pod) = self.pods.remove(key) else { return };
        if pod.stop_pulls() | pod.stop_report() {
            self.actions.push(Action::Abandon(key.clone()));
        }
        for secret in &pod.secrets {
            self.unname_secret(secret, key);
        }
    }

    pub(super) fn checked(&mut self, key: &PodKey, container: usize, is_here: bool) {
        let image = self.pods.get_mut(key).and_then(|pod| pod.images.get_mut(container));
        let Some(image) = image else { return };
        if let Step::Checking(id) = &image.step {
            image.step = if is_here { Step::Done(id.clone()) } else { Step::Waiting };
            self.settle(key);
        }
    }

    pub(super) fn began(&mut self, key: &PodKey, container: usize) {
        let image = self.pods.get_mut(key).and_then(|pod| pod.images.get_mut(container));
        if let Some(image) = image.filter(|image| image.step == Step::Pulling) {
            image.has_begun = true;
            self.settle(key);
        }
    }

    pub(super) fn pulled(&mut self, key: &PodKey, container: usize, result: Result<Pulled, PullFailure>) {
        let (now_ms, policy) = (self.now_ms, self.policy.images);
        let Some(pod) = self.pods.get_mut(key) else { return };
        let Some(image) = pod.images.get_mut(container).filter(|it| it.step == Step::Pulling) else { return };
        let name = image.image.clone();
        match result {
            Ok(pulled) => {
                let message = match pulled.took_ms {
                    Some(ms) => successfully_pulled(&name, ms, pulled.bytes),
                    None => format!("Container image \"{name}\" already present on machine"),
                };
                image.step = Step::Done(pulled.image_id);
                image.said = None;
                pod.note(now_ms, EventKind::Normal, "Pulled", &message);
            }
            // With what is no longer: tried at once with what is.
            Err(_) if std::mem::take(&mut image.is_outdated) => image.step = Step::Waiting,
            Err(failure) => {
                let due_ms = (failure.reason != INVALID_IMAGE_NAME).then(|| {
                    let rng = &mut self.rng;
                    let delays = image.delays.get_or_insert_with(|| policy.iter(SmallRng::from_rng(rng)));
                    now_ms.saturating_add(u64::try_from(delays.next_delay().as_millis()).unwrap_or(u64::MAX))
                });
                let is_news = image.said.as_ref() != Some(&failure);
                image.said = Some(failure.clone());
                let message = format!("Failed to pull image \"{name}\": {}", failure.message);
                image.step = Step::Failed { due_ms, failure };
                if is_news {
                    pod.note(now_ms, EventKind::Warning, "Failed", &message);
                }
                if let Some(due_ms) = due_ms {
                    self.set_timer(due_ms, Timer::Image(key.clone(), container));
                }
            }
        }
        self.settle(key);
    }

    pub(super) fn reported(&mut self, key: &PodKey, result: Result<(), Unreported>) {
        let (now_ms, policy) = (self.now_ms, self.policy.reports);
        let Some(pod) = self.pods.get_mut(key) else { return };
        let Some(told) = pod.telling.take() else { return };
        match result {
            // What is refused as it is would be refused again.
            Ok(()) | Err(Unreported::Refused) => {
                pod.told = told;
                pod.report_delays = None;
                pod.telling_events.clear();
            }
            // The stream says so soon; until then there is nobody to tell of it.
            Err(Unreported::Gone) => pod.later = true,
            Err(Unreported::Later) => {
                pod.keep_events();
                let rng = &mut self.rng;
                let delays = pod.report_delays.get_or_insert_with(|| policy.iter(SmallRng::from_rng(rng)));
                let delay = u64::try_from(delays.next_delay().as_millis()).unwrap_or(u64::MAX);
                pod.later = true;
                self.set_timer(now_ms.saturating_add(delay), Timer::Report(key.clone()));
            }
        }
        self.settle(key);
    }

    /// The secrets that a pod still lacks, in its order, and why.
    pub(super) fn missing(&self, pod: &Pod) -> Vec<(SecretKey, Cause)> {
        let missing = |key: &SecretKey| self.secrets.get(key).map_or(Some(Cause::Pending), |it| it.missing());
        pod.secrets.iter().filter_map(|key| missing(key).map(|cause| (key.clone(), cause))).collect()
    }

    /// Starts what may be started for a pod, and reports on it where there is news.
    pub(super) fn settle(&mut self, key: &PodKey) {
        if !self.acting {
            return;
        }
        let Some(pod) = self.pods.get(key) else { return };
        let missing = self.missing(pod);
        let is_pending = missing.iter().any(|(_, cause)| *cause == Cause::Pending);
        let may_pull = missing.is_empty() || pod.without_secrets && !is_pending;
        let Some(pod) = self.pods.get_mut(key) else { return };
        for (container, image) in pod.images.iter_mut().enumerate() {
            match &image.step {
                Step::Known(id) => {
                    let (pod, image_id) = (key.clone(), id.clone());
                    image.step = Step::Checking(image_id.clone());
                    let image = image.image.clone();
                    self.actions.push(Action::Check { pod, container, image, image_id });
                }
                Step::Waiting if may_pull => {
                    image.step = Step::Pulling;
                    (image.is_outdated, image.has_begun) = (false, false);
                    self.actions.push(Action::Pull(Box::new(Pull {
                        pod: key.clone(),
                        container,
                        image: image.image.clone(),
                        policy: image.policy,
                        secrets: pod.secrets.clone(),
                    })));
                }
                _ => {}
            }
        }
        // An image that turns out to be here was never pulled.
        let is_looked_for =
            |it: &Image| matches!(it.step, Step::Checking(_)) || it.step == Step::Pulling && !it.has_begun;
        let is_unclear = pod.images.iter().any(is_looked_for)
            || is_pending && (pod.without_secrets || !pod.has_all_images());
        if pod.telling.is_some() || pod.later || is_unclear {
            return;
        }
        let described = Described {
            region: &self.region,
            machine: &self.machine,
            secrets: &pod.secrets,
            missing: &missing,
            images: &pod.images,
            without_secrets: pod.without_secrets,
        };
        let status = described.status();
        if status == pod.told {
            return;
        }
        self.tell(key, status, &missing);
    }

    /// Reports on a pod, with what happened to it.
    fn tell(&mut self, key: &PodKey, status: Status, missing: &[(SecretKey, Cause)]) {
        let now_ms = self.now_ms;
        let Some(pod) = self.pods.get_mut(key) else { return };
        let ready = |status: &Status| status.condition(pi_types::pod::PULL_SECRETS_READY).cloned();
        if !missing.is_empty() && ready(&status) != ready(&pod.told) && !pod.has_all_images() {
            let names: Vec<&str> = missing.iter().map(|(key, _)| key.name.as_str()).collect();
            let then = if pod.without_secrets {
                "attempting to pull the image may not succeed"
            } else {
                "the images are pulled as soon as all are there"
            };
            let message =
                format!("Unable to retrieve some image pull secrets ({}); {then}.", names.join(", "));
            pod.note(now_ms, EventKind::Warning, "FailedToRetrieveImagePullSecret", &message);
        }
        for at in 0..pod.images.len() {
            let image = &pod.images[at];
            if image.step == Step::Pulling && image.said.is_none() {
                let message = format!("Pulling image \"{}\"", image.image);
                let is_told = pod.told.containers.get(at).is_some_and(|it| it.reason == status::PULLING);
                if !is_told {
                    pod.note(now_ms, EventKind::Normal, "Pulling", &message);
                }
            }
        }
        pod.telling = Some(status.clone());
        pod.telling_events = std::mem::take(&mut pod.events);
        let report = Report {
            pod: key.clone(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            status,
            events: pod.telling_events.clone(),
        };
        self.actions.push(Action::Report(Box::new(report)));
    }
}

/// In kubelet's words.
fn successfully_pulled(image: &str, took_ms: u64, bytes: u64) -> String {
    let took = std::time::Duration::from_millis(took_ms);
    format!("Successfully pulled image \"{image}\" in {took:?}. Image size: {bytes} bytes.")
}
