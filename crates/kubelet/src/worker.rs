//! Executes the planner's fetches, pulls and reports, with a limit on how many run concurrently.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pi_client::secrets::AccessRequest;
use pi_client::{CallOptions, reason};
use pi_types::docker_config::Keyring;
use pi_types::{TenantId, Uid};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::context::Context;
use crate::plan::{Cause, Input, Pull, PullFailure, Pulled, Report, SecretKey, Unreported, Version};
use crate::pull::{Image, Puller, Secret};
use crate::wire;

/// Maximum number of concurrent reports.
const REPORTS_MAX: usize = 16;
/// How long a pull counts against `pull.concurrent`. A tenant can choose a registry that is slow on
/// purpose; after this time such a pull only counts against the tenant's own limit.
const PERMIT_TIME: Duration = Duration::from_secs(30);

pub struct Worker {
    context: Arc<Context>,
    puller: Puller,
    secrets: Mutex<BTreeMap<SecretKey, Arc<Secret>>>,
    /// Receives [`Input::Began`] from each pull that needs its registry.
    begins: mpsc::Sender<Input>,
    fetches: Semaphore,
    reports: Semaphore,
    pulls: Semaphore,
    tenant_pulls: Mutex<BTreeMap<TenantId, Arc<Semaphore>>>,
}

impl Worker {
    pub fn new(context: Arc<Context>, puller: Puller, begins: mpsc::Sender<Input>) -> Self {
        let fetches = Semaphore::new(context.config.secrets.concurrent);
        let pulls = Semaphore::new(context.config.pull.concurrent);
        let reports = Semaphore::new(REPORTS_MAX);
        let secrets = Mutex::default();
        let tenant_pulls = Mutex::default();
        Self { context, puller, secrets, begins, fetches, reports, pulls, tenant_pulls }
    }

    /// The payloads that pods need. A running pull keeps those that it began with.
    pub fn secrets(&self) -> MutexGuard<'_, BTreeMap<SecretKey, Arc<Secret>>> {
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a secret on behalf of a pod that names it.
    pub async fn fetch(&self, key: &SecretKey, pod: Uid) -> Result<Secret, Cause> {
        let _permit = self.fetches.acquire().await;
        let request = AccessRequest {
            tenant: key.tenant.to_string(),
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            pod_uid: pod.to_string(),
            ..AccessRequest::default()
        };
        let answer = self.context.client.access(request, CallOptions::default()).await.map_err(|error| {
            let cause = match error.reason() {
                Some(reason::SECRET_NOT_FOUND) => Cause::NotFound,
                Some(reason::PERMISSION_DENIED | reason::UNAUTHENTICATED) => Cause::Forbidden,
                Some(reason::SEAL_UNAVAILABLE) => Cause::SealUnavailable,
                _ => Cause::Unreachable,
            };
            tracing::debug!(secret = %key, %error, ?cause, "cannot fetch a pull secret");
            cause
        })?;

        // Parse the payload here, so that the pod's status names the secret that is malformed.
        let payload = Zeroizing::new(answer.payload);
        let secret = answer.secret.unwrap_or_default();
        let uid = secret.uid.parse().map_err(|_| Cause::Malformed)?;
        Keyring::parse([payload.as_slice()]).map_err(|_| Cause::Malformed)?;
        Ok(Secret { key: key.clone(), version: Version { uid, generation: secret.generation }, payload })
    }

    /// Checks whether an image that the pod's status lists as pulled is still on the machine.
    pub async fn check(&self, pull: Pull, image_id: String) -> Input {
        let is_here = self.puller.find(&pull.pod.tenant, &image_id).await.is_some();
        tracing::debug!(image = pull.image, image_id, is_here, "checked whether an image is present");
        Input::Checked(pull.pod, pull.container, is_here)
    }

    /// Pulls a container's image unless it is present, within the limits on concurrency and time.
    pub async fn pull(&self, pull: Pull) -> Result<Pulled, PullFailure> {
        let Pull { pod, namespace, container, image, policy, secrets: keys } = pull;
        let image = Image::parse(pod.tenant.clone(), namespace, image, policy)?;
        if let Some(present) = self.puller.present(&image).await? {
            return Ok(present);
        }

        // This fails only while the kubelet stops.
        let _ = self.begins.send(Input::Began(pod.clone(), container)).await;

        // The tenant's permit comes first, so that its waiting pulls do not delay other tenants.
        let _tenant_permit = self.pulls_of(&pod.tenant).acquire_owned().await;
        let permit = self.pulls.acquire().await.ok();

        // Read only now, because the secrets may have changed during the wait.
        let secrets: Vec<_> = keys.iter().filter_map(|key| self.secrets().get(key).cloned()).collect();
        let missing_secrets = keys.len() - secrets.len();

        tracing::info!(tenant = %pod.tenant, pod = %pod.uid, image = image.name, "pulling");
        let pull = self.puller.pull(&image, &secrets, missing_secrets);
        let limit = Duration::from_millis(self.context.config.pull_timeout_ms());
        let result = timeout(limit, hold(permit, PERMIT_TIME, pull)).await.unwrap_or_else(|_| {
            Err(PullFailure::new(format!(
                "the pull took longer than {} s (pull.timeout_ms)",
                limit.as_secs()
            )))
        });

        match &result {
            Ok(pulled) => tracing::info!(image = image.name, image_id = pulled.image_id, "image is ready"),
            Err(failure) => tracing::info!(image = image.name, why = failure.message, "cannot pull image"),
        }
        result
    }

    /// A tenant's share of the concurrent pulls. Drops the shares that no pull uses.
    fn pulls_of(&self, tenant: &TenantId) -> Arc<Semaphore> {
        let mut tenants = self.tenant_pulls.lock().unwrap_or_else(PoisonError::into_inner);
        if !tenants.contains_key(tenant) {
            tenants.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        let share = (self.context.config.pull.concurrent / 2).max(1);
        Arc::clone(tenants.entry(tenant.clone()).or_insert_with(|| Arc::new(Semaphore::new(share))))
    }

    /// Sends a pod's status to the region, and classifies a failure for the planner.
    pub async fn report(&self, report: Report) -> Input {
        let _permit = self.reports.acquire().await;
        let pod = report.pod.clone();
        let request = wire::report(report, self.context.instance.id);
        let result = self.context.client.report_pod(request, CallOptions::default()).await;

        let result = result.map(drop).map_err(|error| match error.reason() {
            Some(reason::POD_NOT_FOUND | reason::PERMISSION_DENIED | reason::MACHINE_TAKEN) => {
                Unreported::Gone
            }
            Some(reason::INVALID_ARGUMENT) => {
                tracing::error!(%error, "the region rejected a pod status report as invalid");
                Unreported::Refused
            }
            _ => {
                tracing::debug!(%error, "cannot report a pod's status");
                Unreported::Later
            }
        });
        Input::Reported(pod, result)
    }
}

/// Runs `work` to its end, and holds `permit` for at most `time` of it.
async fn hold<T>(permit: Option<SemaphorePermit<'_>>, time: Duration, work: impl Future<Output = T>) -> T {
    tokio::pin!(work);
    if let Ok(done) = timeout(time, &mut work).await {
        return done;
    }
    drop(permit);
    work.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_pull_releases_its_permit_and_continues() {
        let permits = Semaphore::new(1);
        let (release, released) = tokio::sync::oneshot::channel::<()>();
        let slow = hold(permits.acquire().await.ok(), Duration::from_millis(20), released);
        let other = async {
            // This would deadlock if the slow pull kept its permit.
            let _permit = permits.acquire().await;
            release.send(()).unwrap();
        };
        let (done, ()) = timeout(Duration::from_secs(60), futures::future::join(slow, other)).await.unwrap();
        done.unwrap();
    }
}
