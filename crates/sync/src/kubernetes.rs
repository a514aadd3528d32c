//! The sync's Kubernetes client and its requests. `connect` builds it, and `feed` has the watches.

mod connect;
mod feed;
mod listed;
mod pause;

use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::core::v1::{Event, Secret, ServiceAccount};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions, Request};
use kube::{Api, Client};
use pi_runtime::proxy;
use serde_json::Value;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

use self::connect::{Connection, Origin};
pub(crate) use self::feed::{Feed, Item, Update};
use self::pause::Pause;
use crate::Error;
use crate::fault::{Fault, Throttle};
use crate::plan::{MANAGER, Observed};
use crate::report::Report;

/// Longer than an admission webhook's default 10 s, so that a hung webhook's own error is shown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Minimum interval between two readings of the credential.
const RELOAD_EVERY: Duration = Duration::from_secs(5);
/// How long a kubeconfig's credential plugin may take when the credential is read again.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of concurrent listings.
const LISTINGS_MAX: usize = 16;
/// Maximum number of watches. Each has a connection, and a process may have 1,024 open files.
const WATCHES_MAX: usize = 512;

/// A Kubernetes cluster.
pub struct Cluster {
    connection: RefCell<Connection>,
    /// Where address and credential are read again. `None` for [`Cluster::with_client`].
    origin: Option<Origin>,
    /// Asks for the credential to be read again.
    reload: Notify,
    listings: Semaphore,
    watches: Semaphore,
    pub(crate) throttle: Throttle,
    /// The pause that Kubernetes has asked for with `Retry-After`. The sync waits for its end
    /// before it decides what to write, so that it does not act on data from before the pause.
    pub(crate) pause: Pause,
}

impl Cluster {
    /// Reads a kubeconfig, or else the pod's service account. Does not connect yet.
    pub async fn open(kubeconfig: Option<&Path>, proxies: proxy::Rules) -> Result<Cluster, Error> {
        let origin = Origin { kubeconfig: kubeconfig.map(Path::to_owned), proxies, pause: Pause::new() };
        Ok(Cluster::new(origin.connect().await?, Some(origin)))
    }

    /// Uses a given client. Tests pass one that talks to a simulated Kubernetes.
    pub fn with_client(client: Client) -> Cluster {
        Cluster::new(Connection { client, server: "the given client".to_owned() }, None)
    }

    fn new(connection: Connection, origin: Option<Origin>) -> Cluster {
        Cluster {
            connection: RefCell::new(connection),
            pause: origin.as_ref().map_or_else(Pause::new, |origin| origin.pause.clone()),
            origin,
            reload: Notify::new(),
            listings: Semaphore::new(LISTINGS_MAX),
            watches: Semaphore::new(WATCHES_MAX),
            throttle: Throttle::new(),
        }
    }

    /// Builds the client again after a failure that a new token, certificate or CA may solve.
    pub(crate) async fn follow_credential(&self, report: &Report<'_>) {
        let Some(origin) = &self.origin else { return };
        let mut reported = None;
        loop {
            self.reload.notified().await;
            let problem = match timeout(RELOAD_TIMEOUT, origin.connect()).await {
                Ok(Ok(connection)) => {
                    self.connection.replace(connection);
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some(format!(
                    "loading the Kubernetes credential timed out after {} s",
                    RELOAD_TIMEOUT.as_secs()
                )),
            };

            if problem != reported
                && let Some(text) = &problem
            {
                report.frontend.note(&format!("error: {text}; retrying"));
            }
            reported = problem;
            sleep(RELOAD_EVERY).await;
        }
    }

    /// The sync's own username. `None` if Kubernetes refuses the question, as before version 1.28.
    pub(crate) async fn username(&self) -> Result<Option<String>, Fault> {
        let reviews = Api::<SelfSubjectReview>::all(self.client());
        match self.send(reviews.create(&PostParams::default(), &SelfSubjectReview::default())).await {
            Ok(review) => Ok(review.status.and_then(|status| status.user_info?.username)),
            Err(fault) if matches!(fault.code(), Some(403 | 404)) => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// Reads a Secret of any type. It lists, because the sync's role does not allow `get`.
    pub(crate) async fn secret(&self, namespace: &str, name: &str) -> Result<Option<Secret>, Fault> {
        let params = ListParams::default().fields(&format!("metadata.name={name}"));
        Ok(self.send(self.api::<Secret>(namespace).list(&params)).await?.items.pop())
    }

    /// Applies a Secret on the server. Its fields are taken over from other managers.
    pub(crate) async fn apply_secret(
        &self,
        namespace: &str,
        name: &str,
        object: Value,
    ) -> Result<Secret, Fault> {
        let params = PatchParams::apply(MANAGER).force();
        let requests = Request::new(self.api::<Secret>(namespace).resource_url());
        self.send(async {
            let request = requests.patch(name, &params, &Patch::Apply(object));
            self.client()
                .request(request.map_err(kube::Error::BuildRequest)?.map(|json| as_yaml(&json)))
                .await
        })
        .await
    }

    /// Asks whether Kubernetes would create this Secret if none had its name. Changes nothing.
    pub(crate) async fn try_create_secret(&self, namespace: &str, object: Value) -> Result<(), Fault> {
        let mut secret: Secret = serde_json::from_value(object).expect("the plan builds a valid Secret");
        secret.metadata.resource_version = None;
        let params = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
        let api = self.api::<Secret>(namespace);
        self.send(async {
            match api.create(&params, &secret).await {
                // Kubernetes checks the name last, so the role, the webhooks and the quota agreed.
                Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
                answer => answer.map(drop),
            }
        })
        .await
    }

    pub(crate) async fn patch_secret(
        &self,
        namespace: &str,
        name: &str,
        patch: Value,
    ) -> Result<Secret, Fault> {
        self.send(self.api(namespace).patch(name, &merge_params(), &Patch::Merge(patch))).await
    }

    /// Deletes a Secret if it is still as `observed`. Returns false if it does not exist.
    pub(crate) async fn delete_secret(
        &self,
        namespace: &str,
        name: &str,
        observed: &Observed,
    ) -> Result<bool, Fault> {
        let preconditions = Preconditions {
            uid: Some(observed.uid.clone()),
            resource_version: Some(observed.version.clone()),
        };
        let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        match self.send(self.api::<Secret>(namespace).delete(name, &params)).await {
            Ok(_) => Ok(true),
            Err(fault) if fault.code() == Some(404) => Ok(false),
            Err(fault) => Err(fault),
        }
    }

    pub(crate) async fn account(&self, namespace: &str, name: &str) -> Result<Option<ServiceAccount>, Fault> {
        self.send(self.api(namespace).get_opt(name)).await
    }

    pub(crate) async fn patch_account(
        &self,
        namespace: &str,
        name: &str,
        patch: Value,
    ) -> Result<ServiceAccount, Fault> {
        self.send(self.api(namespace).patch(name, &merge_params(), &Patch::Merge(patch))).await
    }

    pub(crate) async fn create_event(&self, namespace: &str, event: &Event) -> Result<(), Fault> {
        self.send(self.api::<Event>(namespace).create(&PostParams::default(), event)).await.map(drop)
    }

    fn client(&self) -> Client {
        self.connection.borrow().client.clone()
    }

    fn api<K>(&self, namespace: &str) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        scoped(self.client(), namespace)
    }

    async fn send<T>(&self, answer: impl Future<Output = kube::Result<T>>) -> Result<T, Fault> {
        match timeout(REQUEST_TIMEOUT, answer).await {
            Ok(answer) => answer.map_err(|error| self.fault(&error)),
            Err(_) => Err(self.timed_out(REQUEST_TIMEOUT)),
        }
    }

    fn fault(&self, error: &kube::Error) -> Fault {
        let kube::Error::Api(status) = error else { return self.unreachable(connect::describe(error)) };
        if status.code == 401 {
            self.reload.notify_one();
        }
        Fault::Answered { code: status.code, message: status.message.clone() }
    }

    fn timed_out(&self, after: Duration) -> Fault {
        self.unreachable(format!("no response within {} s", after.as_secs()))
    }

    fn unreachable(&self, cause: String) -> Fault {
        self.reload.notify_one();
        Fault::Unreachable { server: self.connection.borrow().server.clone(), cause }
    }
}

/// The objects of one namespace, or of all if `namespace` is empty.
pub(crate) fn scoped<K>(client: Client, namespace: &str) -> Api<K>
where
    K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
{
    if namespace.is_empty() { Api::all(client) } else { Api::namespaced(client, namespace) }
}

/// Kubernetes reads the JSON of an apply as YAML, which refuses some characters and takes others
/// for line breaks. This writes them as escapes, which both formats read alike.
fn as_yaml(json: &[u8]) -> Vec<u8> {
    let mut yaml = String::with_capacity(json.len());
    for c in String::from_utf8_lossy(json).chars() {
        match c {
            '\u{7f}'..='\u{ffff}' => yaml += &format!("\\u{:04x}", u32::from(c)),
            c => yaml.push(c),
        }
    }
    yaml.into_bytes()
}

fn merge_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}
