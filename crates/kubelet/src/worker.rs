//! Executes the planner's fetches, pulls and reports, with a limit on how many run concurrently.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use pi_client::secrets::AccessRequest;
use pi_client::{CallOptions, reason};
use pi_types::docker_config::Keyring;
use pi_types::{Namespace, TenantId, Uid};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::context::Context;
use crate::plan::{Cause, Input, Pull, PullFailure, Pulled, Report, SecretPath, Unreported, Version};
use crate::pull::{Image, Puller, Secret};
use crate::wire;

/// Maximum number of concurrent reports.
const REPORTS_MAX: usize = 16;
/// How long a pull counts against `pull.concurrent`. A pod can name a registry that is slow on
/// purpose; after this time such a pull only counts against the limit of its own namespace.
const PERMIT_TIME: Duration = Duration::from_secs(30);

pub(crate) struct Worker {
    context: Arc<Context>,
    puller: Puller,
    secrets: Mutex<BTreeMap<SecretPath, Arc<Secret>>>,
    /// Receives [`Input::Began`] from each pull that needs its registry.
    begins: mpsc::Sender<Input>,
    fetches: Semaphore,
    reports: Semaphore,
    pulls: Pulls,
}

impl Worker {
    pub(crate) fn new(context: Arc<Context>, puller: Puller, begins: mpsc::Sender<Input>) -> Self {
        let fetches = Semaphore::new(context.config.secrets.concurrent);
        let pulls = Pulls::new(context.config.pull.concurrent, PERMIT_TIME);
        let reports = Semaphore::new(REPORTS_MAX);
        let secrets = Mutex::default();
        Self { context, puller, secrets, begins, fetches, reports, pulls }
    }

    /// The payloads that pods need. A running pull keeps those that it began with.
    pub(crate) fn secrets(&self) -> MutexGuard<'_, BTreeMap<SecretPath, Arc<Secret>>> {
        self.secrets.lock()
    }

    /// Reads a secret on behalf of a pod that names it.
    pub(crate) async fn fetch(&self, key: &SecretPath, pod: Uid) -> Result<Secret, Cause> {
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
    pub(crate) async fn check(&self, pull: Pull, image_id: String) -> Input {
        let is_here = self.puller.find(&pull.pod.tenant, &image_id).await.is_some();
        tracing::debug!(image = pull.image, image_id, is_here, "checked whether an image is present");
        Input::Checked(pull.pod, pull.container, is_here)
    }

    /// Pulls a container's image unless it is present, within the limits on concurrency and time.
    pub(crate) async fn pull(&self, pull: Pull) -> Result<Pulled, PullFailure> {
        let Pull { pod, namespace, container, image, policy, secrets: keys } = pull;
        let image = Image::parse(pod.tenant.clone(), namespace.clone(), image, policy)?;
        if let Some(present) = self.puller.present(&image).await? {
            return Ok(present);
        }

        // This fails only while the kubelet stops.
        let _ = self.begins.send(Input::Began(pod.clone(), container)).await;

        let limit = Duration::from_millis(self.context.config.pull_timeout_ms());
        let pull = async {
            // Read the secrets only now: they may have changed while the pull waited for a permit.
            let secrets: Vec<_> = keys.iter().filter_map(|key| self.secrets().get(key).cloned()).collect();
            let missing_secrets = keys.len() - secrets.len();

            tracing::info!(tenant = %pod.tenant, pod = %pod.uid, image = image.name, "pulling");
            timeout(limit, self.puller.pull(&image, &secrets, missing_secrets)).await
        };
        let result = self.pulls.run(&pod.tenant, namespace, pull).await.unwrap_or_else(|_| {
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

    /// Sends a pod's status to the region, and classifies a failure for the planner.
    pub(crate) async fn report(&self, report: Report) -> Input {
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

/// A tenant, or one of its namespaces.
type Owner = (TenantId, Option<Namespace>);

/// Divides the concurrent pulls. A tenant gets half of them, and one namespace may use that half.
struct Pulls {
    /// Permits for all pulls of the machine. Each tenant and each namespace may use `share`.
    machine: Semaphore,
    share: usize,
    shares: Mutex<BTreeMap<Owner, Arc<Semaphore>>>,
    permit_time: Duration,
}

impl Pulls {
    fn new(concurrent: usize, permit_time: Duration) -> Self {
        let share = (concurrent / 2).max(1);
        Self { machine: Semaphore::new(concurrent), share, shares: Mutex::default(), permit_time }
    }

    /// Waits for the permits of the namespace, the tenant and the machine, and runs `pull`.
    async fn run<T>(&self, tenant: &TenantId, namespace: Namespace, pull: impl Future<Output = T>) -> T {
        // The narrowest permit first, so that one owner's waiting pulls do not delay other owners.
        let _of_namespace = self.share_of((tenant.clone(), Some(namespace))).acquire_owned().await;
        let of_tenant = self.share_of((tenant.clone(), None)).acquire_owned().await;
        let of_machine = self.machine.acquire().await;

        tokio::pin!(pull);
        if let Ok(done) = timeout(self.permit_time, &mut pull).await {
            return done;
        }
        drop((of_tenant, of_machine));
        pull.await
    }

    /// The semaphore of `owner`. Also drops those that no pull uses.
    fn share_of(&self, owner: Owner) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if !shares.contains_key(&owner) {
            shares.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        Arc::clone(shares.entry(owner).or_insert_with(|| Arc::new(Semaphore::new(self.share))))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs one pull after ten endless ones of acme's namespace dev. Returns how many of those ran.
    async fn pull_beside_endless_ones(permit_time: Duration, tenant: &str, namespace: &str) -> usize {
        let (pulls, begun) = (Pulls::new(4, permit_time), Cell::new(0));
        let (acme, tenant) = ("acme".parse().unwrap(), tenant.parse().unwrap());
        let endless = || async {
            begun.set(begun.get() + 1);
            std::future::pending::<()>().await;
        };
        let flood = (0..10).map(|_| pulls.run(&acme, "dev".parse().unwrap(), endless()));

        tokio::select! {
            biased;
            _ = futures::future::join_all(flood) => unreachable!("the pulls do not end"),
            () = pulls.run(&tenant, namespace.parse().unwrap(), async {}) => begun.get(),
            () = tokio::time::sleep(Duration::from_secs(60)) => panic!("the pull did not start"),
        }
    }

    #[tokio::test]
    async fn slow_pulls_block_neither_another_tenant_nor_another_namespace() {
        assert_eq!(pull_beside_endless_ones(Duration::from_secs(3_600), "zeta", "dev").await, 2);
        assert_eq!(pull_beside_endless_ones(Duration::from_millis(20), "acme", "prod").await, 2);
    }
}
