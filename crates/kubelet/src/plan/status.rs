//! Builds a pod's status and its messages.
//!
//! Every text is bounded, so that the region accepts the status of a pod with many secrets and
//! containers. No text varies between attempts, so a retry causes no report.

use pi_types::RegionName;
use pi_types::limits::{POD_REASON_BYTES_MAX, POD_STATUS_BYTES_MAX};
use pi_types::pod::{Condition, ConditionStatus, ContainerStatus, PULL_SECRETS_READY, Status};

use super::pod::{Missing, Pod, Step};
use super::secret::Cause;
use super::{ERR_IMAGE_PULL, PULLING, SecretPath, clip};

/// The parts of the status size limit for the condition's message, and for all container statuses.
const CONDITION_BYTES_MAX: usize = POD_STATUS_BYTES_MAX / 4;
const CONTAINERS_BYTES_MAX: usize = POD_STATUS_BYTES_MAX / 2;

/// This machine, as messages name it.
pub(super) struct Machine {
    pub region: RegionName,
    pub name: String,
}

impl Machine {
    pub(crate) fn status(&self, pod: &Pod, missing: &Missing) -> Status {
        let is_done = pod.images.iter().all(|image| matches!(image.step, Step::Done(_)));
        let cause = missing.first().map(|(_, cause)| cause.as_str());
        let containers: Vec<_> = (0..pod.images.len()).map(|at| container(pod, at, cause)).collect();
        let (reason, message) = if is_done {
            let note = "pi-kubelet only pulls images and does not run containers";
            ("ImagesPulled", format!("all images are present on machine {}; {note}", self.name))
        } else {
            let failed = containers
                .iter()
                .find(|container| container.reason != PULLING && !container.reason.is_empty());
            (cause.or(failed.map(|container| container.reason.as_str())).unwrap_or(PULLING), String::new())
        };
        let conditions = vec![self.secrets_ready(pod, missing, is_done)];
        Status { reason: reason.to_owned(), message, conditions, containers, ..Status::default() }
    }

    fn secrets_ready(&self, pod: &Pod, missing: &Missing, is_done: bool) -> Condition {
        // A pod that has all its images, and was pulled with its secrets, ignores a later deletion.
        let (status, reason, message) = match missing.first() {
            Some((_, cause)) if !is_done || pod.bound.without_secrets => {
                (ConditionStatus::False, cause.as_str(), self.list(missing))
            }
            _ if pod.bound.pull_secrets.is_empty() => (ConditionStatus::True, "NoneNamed", String::new()),
            _ => (ConditionStatus::True, "Fetched", String::new()),
        };
        let kind = PULL_SECRETS_READY.to_owned();
        Condition { kind, status, reason: reason.to_owned(), message, transition_ms: 0 }
    }

    /// Describes as many missing secrets as fit, and counts the others.
    fn list(&self, missing: &Missing) -> String {
        let mut message = String::new();
        for (at, (key, cause)) in missing.iter().enumerate() {
            let line = self.line(key, *cause);
            let more = format!("; and {} more", missing.len() - at);
            if message.len() + line.len() + more.len() + 2 > CONDITION_BYTES_MAX {
                return message + &more;
            }
            message.push_str(if at == 0 { "" } else { "; " });
            message.push_str(&line);
        }
        message
    }

    /// Describes one missing secret, with the cause and the remedy.
    fn line(&self, key: &SecretPath, cause: Cause) -> String {
        let SecretPath { namespace, name, .. } = key;
        let Self { region, name: machine } = self;
        let why = match cause {
            Cause::NotFound => format!(
                "not found in region {region}. To create it: `pi secret create {name} -n {namespace} \
                 --region {region} --docker-server=SERVER --docker-username=USER --docker-password-stdin`"
            ),
            Cause::Forbidden => {
                format!("machine {machine} is not allowed to read the secret in region {region}")
            }
            Cause::Unreachable => format!("region {region} is unreachable; retrying automatically"),
            Cause::SealUnavailable => format!(
                "region {region} cannot decrypt the secret because its KMS is unavailable; retrying \
                 automatically"
            ),
            Cause::Malformed => format!(
                "the payload is not a valid .dockerconfigjson. To replace it: `pi secret update {name} \
                 -n {namespace} --region {region} --from-file=FILE`"
            ),
            Cause::Pending => "not fetched yet".to_owned(),
        };
        format!("secret {namespace}/{name}: {}: {why}", cause.as_str())
    }
}

/// The status of container number `at`. `cause` is that of the pod's first missing secret.
fn container(pod: &Pod, at: usize, cause: Option<&str>) -> ContainerStatus {
    let container = &pod.bound.containers[at];
    let image = &pod.images[at];
    let (image_id, reason, message) = match (&image.step, &image.last_failure) {
        (Step::Done(id) | Step::Known(id) | Step::Checking(id), _) => (id.as_str(), "", String::new()),
        (Step::Failed(failure, _), _) | (_, Some(failure)) => match failure.reason {
            ERR_IMAGE_PULL => {
                let name = &container.image;
                let why = &failure.message;
                (
                    "",
                    "ImagePullBackOff",
                    format!("Back-off pulling image \"{name}\": {ERR_IMAGE_PULL}: {why}"),
                )
            }
            reason => ("", reason, failure.message.clone()),
        },
        (Step::Waiting, None) => ("", cause.unwrap_or(PULLING), String::new()),
        (Step::Pulling, None) => ("", PULLING, String::new()),
    };
    let share = CONTAINERS_BYTES_MAX / pod.images.len();
    ContainerStatus {
        name: container.name.clone(),
        image_id: clip(image_id, POD_REASON_BYTES_MAX),
        reason: reason.to_owned(),
        message: clip(&message, share.saturating_sub(container.name.len() + image_id.len() + reason.len())),
    }
}
