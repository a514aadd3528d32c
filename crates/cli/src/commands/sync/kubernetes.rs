//! The Kubernetes client of `pi sync`, and its errors.
//!
//! **Invariant:** payloads are sent only over verified TLS or to a loopback address.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Api, Client, Config};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::failure::{Failure, Result};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent requests over all namespaces.
const REQUESTS_MAX: usize = 8;

/// A failure to reconcile a Secret or service account.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    /// A transport error, a timeout, or status 429 or 5xx.
    #[error("cannot reach Kubernetes at {server}: {cause}")]
    Unreachable { server: String, cause: String },
    /// Kubernetes rejected the request.
    #[error("Kubernetes refused a change: {message}")]
    Refused { code: u16, message: String },
    /// Reading a payload from Pi failed, or writing to stdout did.
    #[error(transparent)]
    Pi(#[from] Failure),
}

impl SyncError {
    /// Whether the object changed after it was read. The next pass resolves such a conflict.
    pub fn is_conflict(&self) -> bool {
        matches!(self, SyncError::Refused { code: 409, .. })
    }

    /// Whether the pass can continue with other objects.
    pub fn affects_one_object(&self) -> bool {
        match self {
            SyncError::Refused { .. } => true,
            SyncError::Pi(failure) => failure.is(pi_client::reason::PAYLOAD_UNREADABLE),
            SyncError::Unreachable { .. } => false,
        }
    }

    /// A key for deduplicating errors. It omits the cause, which can differ between attempts.
    pub fn topic(&self) -> String {
        match self {
            SyncError::Unreachable { server, .. } => format!("cannot reach Kubernetes at {server}"),
            SyncError::Refused { .. } => self.to_string(),
            SyncError::Pi(_) => "cannot read payloads from Pi".to_owned(),
        }
    }
}

/// A Kubernetes API client with a request timeout and a concurrency limit.
pub struct Cluster {
    client: Client,
    server: String,
    permits: Semaphore,
}

impl Cluster {
    /// Builds a client from a kubeconfig or the in-cluster service account. Does not connect yet.
    pub async fn open(kubeconfig: Option<&Path>) -> Result<Cluster> {
        let mut config = match kubeconfig {
            Some(path) => read_kubeconfig(path).await.map_err(|cause| kubeconfig_error(path, &cause))?,
            None => Config::incluster().map_err(|cause| {
                Failure::usage(format!(
                    "which Kubernetes cluster? Give --kubeconfig FILE. Without it, pi sync must run in a pod with a service \
                     account: {cause}"
                ))
            })?,
        };
        check_security(&config)?;
        config.connect_timeout = Some(REQUEST_TIMEOUT);
        // The reconcile loop retries instead, after reading the current state.
        config.default_retry = false;
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let client = Client::try_from(config).map_err(|cause| {
            Failure::local(format!("cannot use the credential for {server}: {}", root_cause(&cause)))
        })?;
        Ok(Cluster::new(client, server))
    }

    /// Wraps a client. `server` is its address in error messages.
    pub fn new(client: Client, server: String) -> Cluster {
        Cluster { client, server, permits: Semaphore::new(REQUESTS_MAX) }
    }

    /// Lists the metadata of all Secrets in a namespace, by name.
    pub async fn secrets(&self, namespace: &str) -> Result<BTreeMap<String, ObjectMeta>, SyncError> {
        let api = self.api::<Secret>(namespace);
        let list = self.send(api.list_metadata(&ListParams::default())).await?;
        let named = |it: ObjectMeta| Some((it.name.clone()?, it));
        Ok(list.items.into_iter().filter_map(|it| named(it.metadata)).collect())
    }

    /// Creates a Secret and returns its resource version.
    pub async fn create(&self, namespace: &str, secret: &Secret) -> Result<String, SyncError> {
        let created = self.send(self.api(namespace).create(&PostParams::default(), secret)).await?;
        Ok(created.metadata.resource_version.unwrap_or_default())
    }

    /// Applies a JSON merge patch to a Secret and returns its new resource version.
    pub async fn change(&self, namespace: &str, name: &str, patch: Value) -> Result<String, SyncError> {
        let api = self.api::<Secret>(namespace);
        let changed = self.send(api.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        Ok(changed.metadata.resource_version.unwrap_or_default())
    }

    /// Deletes a Secret if its uid and version still match `seen`. False if it does not exist.
    pub async fn delete(&self, namespace: &str, name: &str, seen: &ObjectMeta) -> Result<bool, SyncError> {
        let preconditions =
            Preconditions { uid: seen.uid.clone(), resource_version: seen.resource_version.clone() };
        let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        match self.send(self.api::<Secret>(namespace).delete(name, &params)).await {
            Ok(_) => Ok(true),
            Err(SyncError::Refused { code: 404, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub async fn account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, SyncError> {
        self.send(self.api(namespace).get(name)).await
    }

    /// Applies a JSON merge patch to a service account.
    pub async fn change_account(&self, namespace: &str, name: &str, patch: Value) -> Result<(), SyncError> {
        let api = self.api::<ServiceAccount>(namespace);
        self.send(api.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await.map(drop)
    }

    fn api<K>(&self, namespace: &str) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), namespace)
    }

    async fn send<T>(&self, answer: impl Future<Output = kube::Result<T>>) -> Result<T, SyncError> {
        let unreachable = |cause| SyncError::Unreachable { server: self.server.clone(), cause };
        let _permit = self.permits.acquire().await;
        match tokio::time::timeout(REQUEST_TIMEOUT, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(kube::Error::Api(status))) if status.code == 429 || status.code >= 500 => {
                Err(unreachable(format!("it answers {}: {}", status.code, status.message)))
            }
            Ok(Err(kube::Error::Api(status))) => {
                Err(SyncError::Refused { code: status.code, message: status.message })
            }
            Ok(Err(error)) => Err(unreachable(root_cause(&error))),
            Err(_) => Err(unreachable(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs()))),
        }
    }
}

async fn read_kubeconfig(path: &Path) -> Result<Config, KubeconfigError> {
    Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &KubeConfigOptions::default()).await
}

fn kubeconfig_error(path: &Path, cause: &KubeconfigError) -> Failure {
    let path = path.display();
    Failure::local(match cause {
        KubeconfigError::ReadConfig(cause, _) => format!("error reading {path}: {}", pi_client::plain(cause)),
        // Omit the parser's message, which quotes the file and could reveal keys.
        KubeconfigError::Parse(error) => {
            let line = error.location().map(|at| format!(", line {}", at.line())).unwrap_or_default();
            format!("{path}{line}: not a kubeconfig (kind Config with clusters, contexts and users)")
        }
        KubeconfigError::CurrentContextNotSet => {
            format!(
                "{path} has no current context. To choose one: kubectl config use-context NAME --kubeconfig {path}"
            )
        }
        other => format!("{path}: {other}"),
    })
}

/// Rejects plaintext and unverified TLS, except on loopback.
fn check_security(config: &Config) -> Result {
    let url = &config.cluster_url;
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
    if url.scheme_str() != Some("https") && !is_local {
        return Err(Failure::local(format!(
            "{url} is not encrypted, and secrets are sent there: the kubeconfig must have an https:// address"
        )));
    }
    if config.accept_invalid_certs && !is_local {
        return Err(Failure::local(format!(
            "the kubeconfig has insecure-skip-tls-verify for {url}, and secrets are sent there: replace it by \
             certificate-authority"
        )));
    }
    Ok(())
}

/// Returns the message of the root cause, which is the most specific one.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(cause) = error.source() {
        error = cause;
    }
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}
