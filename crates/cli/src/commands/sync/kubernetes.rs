//! The Kubernetes cluster that `pi sync` writes to: how it is reached, the few requests there are,
//! and what can go wrong.
//!
//! **Invariant:** payloads go to a server that is known by its certificate, or to one on this
//! machine.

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

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests at the same time, however many namespaces there are.
const REQUESTS_MAX: usize = 8;

/// Why a Secret or service account in Kubernetes is not as it should be.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    /// No answer, or one that says nothing of the request.
    #[error("cannot reach Kubernetes at {server}: {cause}")]
    Unreachable { server: String, cause: String },
    /// Kubernetes refused this one request.
    #[error("Kubernetes refused a change: {message}")]
    Refused { code: u16, message: String },
    /// Pi did not give the payload.
    #[error(transparent)]
    Pi(#[from] Failure),
}

impl SyncError {
    /// Somebody changed the object after it was read, or it is gone: looking again helps.
    pub fn is_conflict(&self) -> bool {
        matches!(self, SyncError::Refused { code: 409, .. })
    }

    /// Whether only one object cannot be made equal.
    pub fn affects_one_object(&self) -> bool {
        match self {
            SyncError::Refused { .. } => true,
            SyncError::Pi(failure) => failure.is(pi_client::reason::PAYLOAD_UNREADABLE),
            SyncError::Unreachable { .. } => false,
        }
    }

    /// What stays the same while it lasts; the cause may change with each attempt.
    pub fn topic(&self) -> String {
        match self {
            SyncError::Unreachable { server, .. } => format!("cannot reach Kubernetes at {server}"),
            SyncError::Refused { .. } => self.to_string(),
            SyncError::Pi(_) => "cannot read payloads from Pi".to_owned(),
        }
    }
}

/// See the module.
pub struct Cluster {
    client: Client,
    server: String,
    permits: Semaphore,
}

impl Cluster {
    /// The cluster of a kubeconfig, or the one that this process runs in. Asks nobody yet.
    pub async fn open(kubeconfig: Option<&Path>) -> Result<Cluster> {
        let mut config = match kubeconfig {
            Some(path) => of_file(path).await.map_err(|cause| unusable(path, &cause))?,
            None => Config::incluster().map_err(|cause| {
                Failure::usage(format!(
                    "which Kubernetes cluster? Give --kubeconfig FILE. Without it, pi sync must run in a pod with a service \
                     account: {cause}"
                ))
            })?,
        };
        check_security(&config)?;
        config.connect_timeout = Some(REQUEST_TIMEOUT);
        // What fails is tried again here, after looking at what is there.
        config.default_retry = false;
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let client = Client::try_from(config).map_err(|cause| {
            Failure::local(format!("cannot use the credential for {server}: {}", innermost(&cause)))
        })?;
        Ok(Cluster { client, server, permits: Semaphore::new(REQUESTS_MAX) })
    }

    /// What is known of all Secrets of a namespace, by name, without their data.
    pub async fn secrets(&self, namespace: &str) -> Result<BTreeMap<String, ObjectMeta>, SyncError> {
        let api = self.api::<Secret>(namespace);
        let list = self.ask(api.list_metadata(&ListParams::default())).await?;
        let named = |it: ObjectMeta| Some((it.name.clone()?, it));
        Ok(list.items.into_iter().filter_map(|it| named(it.metadata)).collect())
    }

    /// Creates a Secret; its version.
    pub async fn create(&self, namespace: &str, secret: &Secret) -> Result<String, SyncError> {
        let created = self.ask(self.api(namespace).create(&PostParams::default(), secret)).await?;
        Ok(created.metadata.resource_version.unwrap_or_default())
    }

    /// Changes a Secret by a JSON merge patch; its version then.
    pub async fn change(&self, namespace: &str, name: &str, patch: Value) -> Result<String, SyncError> {
        let api = self.api::<Secret>(namespace);
        let changed = self.ask(api.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        Ok(changed.metadata.resource_version.unwrap_or_default())
    }

    /// Deletes a Secret, if it still is as it was seen. False when it was gone.
    pub async fn delete(&self, namespace: &str, name: &str, seen: &ObjectMeta) -> Result<bool, SyncError> {
        let preconditions =
            Preconditions { uid: seen.uid.clone(), resource_version: seen.resource_version.clone() };
        let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        match self.ask(self.api::<Secret>(namespace).delete(name, &params)).await {
            Ok(_) => Ok(true),
            Err(SyncError::Refused { code: 404, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A service account.
    pub async fn account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, SyncError> {
        self.ask(self.api(namespace).get(name)).await
    }

    /// Changes a service account by a JSON merge patch.
    pub async fn change_account(&self, namespace: &str, name: &str, patch: Value) -> Result<(), SyncError> {
        let api = self.api::<ServiceAccount>(namespace);
        self.ask(api.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await.map(drop)
    }

    fn api<K>(&self, namespace: &str) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), namespace)
    }

    async fn ask<T>(&self, answer: impl Future<Output = kube::Result<T>>) -> Result<T, SyncError> {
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
            Ok(Err(error)) => Err(unreachable(innermost(&error))),
            Err(_) => Err(unreachable(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs()))),
        }
    }
}

async fn of_file(path: &Path) -> Result<Config, KubeconfigError> {
    Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &KubeConfigOptions::default()).await
}

fn unusable(path: &Path, cause: &KubeconfigError) -> Failure {
    let path = path.display();
    Failure::local(match cause {
        KubeconfigError::ReadConfig(cause, _) => format!("error reading {path}: {}", pi_client::plain(cause)),
        // The parser quotes the file, which holds keys.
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

/// Refuses a cluster to which payloads would go readable, or to whoever answers.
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

/// The cause of all others, which is the one that tells something.
fn innermost(mut error: &dyn Error) -> String {
    while let Some(cause) = error.source() {
        error = cause;
    }
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}
