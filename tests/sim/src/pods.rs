//! The rules of a world with pods. [`tenant`] is its load.
//!
//! - **`StuckPod`:** once the faults have ended and its secret is right, every pod reaches
//!   `ImagesPulled`. A pod may keep waiting only if every machine that it selects is full.
//! - **`NotPulled`:** whenever a pod shows `ImagesPulled`, its machine has pulled the image. A
//!   machine that has lost the image pulls it again.
//! - **`WrongLogin`:** every pull uses a password of the secret that its pod names.
//! - **`StaleLogin`:** no pull uses a password that was replaced or deleted before its pod was
//!   created ([`writes`]).
//! - **`Watch`:** a watch that stays open through the faults is in order ([`mirror`]), and ends
//!   equal to the list.

mod mirror;
mod tenant;
mod writes;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use pi_chaos::check::Rule;
use pi_client::nodes::Node;
use pi_client::pods::{Phase, Pod};
use pi_client::{CallOptions, Client, pods, secrets};
use pi_types::RegionName;
use tokio::time::{Instant, sleep};

use crate::coverage::Situation;
use crate::kubelet::Kubelet;
use mirror::Mirror;
use tenant::Tenant;

/// The number of machines for pods.
pub const KUBELETS: usize = 2;
/// The time for the pods to get their images: a kubelet's longest back-off of 300 s, the heartbeat
/// timeout of 40 s, and the pulls.
pub const PULLED_WITHIN: Duration = Duration::from_secs(360);
/// The time for a client or a watch to notice a broken connection, reconnect and catch up.
const SERVED_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TENANTS: [&str; 2] = ["acme", "zeta"];
const IMAGES_PULLED: &str = "ImagesPulled";

/// The capacity of each machine. It is small in a fifth of the worlds, so that pods wait for each
/// other's places. `None` is the kubelet's default.
#[must_use]
pub fn pods_max(seed: u64) -> Option<u32> {
    (seed % 5 == 1).then_some(3)
}

/// A rule that was broken, and how.
type Broken = (Rule, String);

fn broken<E: Display>(rule: Rule) -> impl Fn(E) -> Broken {
    move |error| (rule, format!("{error:#}"))
}

/// The machines and tenants of a world with pods.
pub struct Pods {
    operator: Client,
    kubelets: Vec<Arc<Kubelet>>,
    tenants: Vec<Watched>,
}

/// A tenant, and its open watches.
struct Watched {
    tenant: Tenant,
    pods: Mirror<pods::WatchRequest>,
    secrets: Mirror<secrets::WatchRequest>,
}

impl Pods {
    /// Lets the kubelets start, and opens the watches. Call it before the first fault.
    ///
    /// # Errors
    /// The region does not serve.
    pub async fn prepare(kubelets: Vec<Arc<Kubelet>>, gateway: &str, region: &RegionName) -> Result<Self> {
        let operator = crate::operator::client(gateway, region)?;
        for kubelet in &kubelets {
            kubelet.enrol(&operator).await?;
        }

        let mut tenants = Vec::new();
        for name in TENANTS {
            let tenant = Tenant::new(name, gateway, region)?;
            let pods = tenant.client.watch_pods(Default::default(), CallOptions::default())?;
            let secrets = tenant.client.watch(Default::default(), CallOptions::default())?;
            tenants.push(Watched {
                tenant,
                pods: Mirror::open(pods).await?,
                secrets: Mirror::open(secrets).await?,
            });
        }
        Ok(Self { operator, kubelets, tenants })
    }

    /// Runs the tenants until `is_healed`, and then until their pods have settled. Returns the
    /// rules that were broken.
    pub async fn run(&self, is_healed: impl Fn() -> bool) -> Vec<Broken> {
        let tenants = self.tenants.iter().map(async |watched| {
            let work = async {
                watched.tenant.work(&self.kubelets, &is_healed).await;
                self.settle(watched).await
            };
            tokio::select! {
                settled = work => settled,
                Err(broken) = self.follow_pods(watched) => Err(broken),
                Err(broken) = follow_secrets(watched) => Err(broken),
            }
        });

        let of_tenants = try_join_all(tenants).await.err();
        let of_logins = self.check_logins().map_err(broken(Rule::WrongLogin)).err();
        let of_changes = self.check_logins_are_current().map_err(broken(Rule::StaleLogin)).err();
        [of_logins, of_changes, of_tenants].into_iter().flatten().collect()
    }

    /// Checks each change of a tenant's pods. Returns only if a rule is broken.
    async fn follow_pods(&self, watched: &Watched) -> Result<(), Broken> {
        loop {
            let pod = watched.pods.next().await.map_err(broken(Rule::Watch))?;
            let status = pod.status.clone().unwrap_or_default();
            match status.reason.as_str() {
                _ if status.phase() == Phase::Unknown => Situation::MachineLost.note(),
                "SecretNotFound" => Situation::SecretMissing.note(),
                "ImagePullBackOff" => Situation::PullRefused.note(),
                IMAGES_PULLED => self.check_pulled(&watched.tenant, &pod).map_err(broken(Rule::NotPulled))?,
                _ => {}
            }
        }
    }

    /// Checks what must hold after the last fault.
    async fn settle(&self, watched: &Watched) -> Result<(), Broken> {
        let Watched { tenant, pods, secrets } = watched;
        let finish = async || tenant.finish(&self.kubelets).await.map_err(broken(Rule::NotServing));
        within(SERVED_WITHIN, finish).await?;

        let have_images = async || {
            let all = tenant.pods().await.map_err(broken(Rule::NotServing))?;
            let machines = self.operator.list_machines(Default::default(), CallOptions::default()).await;
            let machines = machines.map_err(broken(Rule::NotServing))?.nodes;

            let (waiting, bound): (Vec<_>, Vec<_>) = all.iter().partition(|pod| is_waiting(pod));
            waiting.iter().try_for_each(|pod| check_fits_nowhere(pod, &machines))?;
            bound.iter().try_for_each(|pod| self.check_settled(tenant, pod))
        };
        within(PULLED_WITHIN, have_images).await?;

        let compare = async || {
            pods.compare(tenant.pods().await?)?;
            secrets.compare(tenant.secrets().await?)
        };
        within(SERVED_WITHIN, compare).await.map_err(broken(Rule::Watch))
    }

    /// Checks a pod that shows `ImagesPulled`.
    fn check_pulled(&self, tenant: &Tenant, pod: &Pod) -> Result<()> {
        let image = tenant.image_of(pod);
        let Kubelet { name, runtime, .. } = self.machine_of(pod)?;
        ensure!(runtime.has_pulled(&image), "a pod shows {IMAGES_PULLED}, but {name} never pulled {image}");
        Ok(())
    }

    /// Checks that a pod shows `ImagesPulled`, and that the image is on its machine.
    fn check_settled(&self, tenant: &Tenant, pod: &Pod) -> Result<(), Broken> {
        let image = tenant.image_of(pod);
        let status = pod.status.clone().unwrap_or_default();
        if status.reason != IMAGES_PULLED || status.phase() == Phase::Unknown {
            return Err((Rule::StuckPod, format!("the pod of {image} has the right secret, but {status:?}")));
        }

        let Kubelet { name, runtime, .. } = self.machine_of(pod).map_err(broken(Rule::NotPulled))?;
        if !runtime.holds(&image) {
            return Err((Rule::NotPulled, format!("a pod shows {IMAGES_PULLED}, but {name} lacks {image}")));
        }
        Ok(())
    }

    fn check_logins(&self) -> Result<()> {
        for kubelet in &self.kubelets {
            for pull in kubelet.runtime.pulls() {
                let is_own = tenant::is_password_for(&pull.image, &pull.password);
                ensure!(is_own, "{} pulled {} with {:?}", kubelet.name, pull.image, pull.password);
            }
        }
        Ok(())
    }

    fn check_logins_are_current(&self) -> Result<()> {
        for kubelet in &self.kubelets {
            for pull in kubelet.runtime.pulls() {
                let what = || format!("{} pulled {} with {:?}", kubelet.name, pull.image, pull.password);
                for Watched { tenant, .. } in &self.tenants {
                    tenant.writes.borrow().check_pull(&pull.image, &pull.password).with_context(what)?;
                }
            }
        }
        Ok(())
    }

    fn machine_of(&self, pod: &Pod) -> Result<&Kubelet> {
        let name = pod.status.as_ref().map(|status| &status.node_name);
        let kubelet = self.kubelets.iter().find(|kubelet| Some(&kubelet.name) == name);
        Ok(kubelet.with_context(|| format!("pod {} has no machine: {:?}", pod.name, pod.status))?)
    }
}

fn is_waiting(pod: &Pod) -> bool {
    pod.status.as_ref().is_none_or(|status| status.node_name.is_empty())
}

/// Checks that a waiting pod selects only full machines, and shows that as its reason.
fn check_fits_nowhere(pod: &Pod, machines: &[Node]) -> Result<(), Broken> {
    let is_selected =
        |machine: &&Node| pod.node_selector.iter().all(|(key, value)| machine.labels.get(key) == Some(value));
    if let Some(free) = machines.iter().filter(is_selected).find(|machine| machine.pods < machine.pods_max) {
        return Err((
            Rule::StuckPod,
            format!("pod {} fits on {}, but {:?}", pod.name, free.name, pod.status),
        ));
    }

    let mut conditions = pod.status.iter().flat_map(|status| &status.conditions);
    if !conditions.any(|condition| condition.message.ends_with("is at its pod limit")) {
        return Err((Rule::StuckPod, format!("pod {} waits for a place, but {:?}", pod.name, pod.status)));
    }
    Situation::MachinesFull.note();
    Ok(())
}

/// Checks each change of a tenant's secrets. Returns only if a rule is broken.
async fn follow_secrets(watched: &Watched) -> Result<(), Broken> {
    loop {
        watched.secrets.next().await.map_err(broken(Rule::Watch))?;
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error after `limit`.
async fn within<E>(limit: Duration, attempt: impl AsyncFn() -> Result<(), E>) -> Result<(), E> {
    let began = Instant::now();
    loop {
        let result = attempt().await;
        if result.is_ok() || began.elapsed() >= limit {
            return result;
        }
        sleep(POLL_INTERVAL).await;
    }
}
