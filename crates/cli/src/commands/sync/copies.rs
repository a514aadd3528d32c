//! The reconcile loop of `pi sync` for one Kubernetes namespace. It runs after every change in Pi
//! and once a minute. After a failure, it retries with exponential backoff or at the next change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pi_client::reason::PAYLOAD_UNREADABLE;
use pi_runtime::backoff::Backoff;
use pi_types::RegionName;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::sync::watch;

use super::Output;
use super::kubernetes::{Cluster, SyncError};
use super::mirror::{CachedSecret, Secrets};
use super::plan::Source;
use crate::args::SyncArgs;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// Interval of the periodic pass, which repairs changes made by other Kubernetes clients.
const RESYNC_EVERY: Duration = Duration::from_secs(60);
/// Maximum retry delay.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// State shared by the reconcile loops of all namespaces.
pub struct Context<'a> {
    pub args: &'a SyncArgs,
    pub session: &'a Session,
    pub region: &'a RegionName,
    pub cluster: &'a Cluster,
    pub output: &'a Output<'a>,
}

/// The copies of Pi's secrets in one Kubernetes namespace.
pub struct Copies<'a> {
    context: &'a Context<'a>,
    source: Source,
    /// The target namespace in Kubernetes.
    namespace: &'a str,
    /// The resource version of each copy when it was last in sync. A different version means that
    /// another client modified the copy.
    versions: BTreeMap<String, String>,
    /// Conflicting Secrets that this sync does not own and has already warned about.
    foreign: BTreeSet<String>,
}

impl<'a> Copies<'a> {
    pub fn new(context: &'a Context<'a>, from: &str, to: &'a str) -> Self {
        let source = Source { region: context.region.to_string(), namespace: from.to_owned() };
        Self { context, source, namespace: to, versions: BTreeMap::new(), foreign: BTreeSet::new() }
    }

    /// Reconciles until Pi returns a non-retryable error or stdout is closed.
    pub async fn follow(mut self, mut secrets: watch::Receiver<Option<Secrets>>) -> Failure {
        let output = self.context.output;
        let backoff =
            Backoff::new(Duration::from_millis(50), DELAY_MAX, 2.0, 0.5).expect("valid backoff parameters");
        let mut delays = backoff.iter(SmallRng::from_os_rng());
        let mut is_first = true;
        loop {
            let wanted = secrets.borrow_and_update().clone();
            let pause = match wanted {
                // The initial listing is not complete yet.
                None => RESYNC_EVERY,
                Some(wanted) => match self.reconcile(&wanted).await {
                    Ok(()) => {
                        output.clear_error(self.namespace);
                        if std::mem::take(&mut is_first) {
                            let (count, region) = (self.versions.len(), self.context.region);
                            let noun = if count == 1 { "secret" } else { "secrets" };
                            output.note(&format!(
                                "note: {}: equal to {region} ({count} {noun})",
                                self.namespace
                            ));
                        }
                        delays.reset();
                        RESYNC_EVERY
                    }
                    Err(SyncError::Pi(failure))
                        if !failure.retryable() && !failure.is(PAYLOAD_UNREADABLE) =>
                    {
                        return failure;
                    }
                    Err(error) => {
                        if !error.is_conflict() {
                            output.error(self.namespace, &error);
                        }
                        delays.next_delay()
                    }
                },
            };
            // `changed` cannot fail, because the `Mirror` outlives this loop.
            let _ = tokio::time::timeout(pause, secrets.changed()).await;
        }
    }

    /// Runs one pass over the namespace. An error for one object does not block the others.
    async fn reconcile(&mut self, wanted: &Secrets) -> Result<(), SyncError> {
        let present = self.context.cluster.secrets(self.namespace).await?;
        let mut deferred = DeferredError(None);
        // The secrets that service accounts should reference.
        let mut names = BTreeSet::new();
        for (name, secret) in wanted {
            let copy = present.get(name);
            if let Some(copy) = copy
                && Source::of(copy).as_ref() != Some(&self.source)
            {
                self.warn_of_foreign(name, copy);
                continue;
            }
            self.foreign.remove(name);
            let version = deferred.defer(self.write(secret, copy).await)?.flatten();
            if version.is_some() || copy.is_some() {
                names.insert(name.clone());
            }
            if let Some(version) = version {
                self.versions.insert(name.clone(), version);
            }
        }
        let is_deleted = |(name, copy): &(&String, &ObjectMeta)| {
            !wanted.contains_key(*name) && Source::of(copy).as_ref() == Some(&self.source)
        };
        let deleted: Vec<_> = present.iter().filter(is_deleted).collect();
        if self.context.args.keep {
            names.extend(deleted.iter().map(|(name, _)| (*name).clone()));
        }
        // Update accounts before deleting secrets, so that none references a missing secret.
        for account in &self.context.args.service_accounts {
            deferred.defer(self.update_account(account.as_str(), &names).await)?;
        }
        self.versions.retain(|name, _| names.contains(name));
        if !self.context.args.keep {
            for (name, copy) in deleted {
                let delete = self.context.cluster.delete(self.namespace, name, copy).await;
                if deferred.defer(delete)? == Some(true) {
                    self.print_change(&format!("secret/{name} deleted"))?;
                }
            }
        }
        deferred.0.map_or(Ok(()), Err)
    }

    /// Creates or updates a copy if needed. Returns its resource version, or `None` if the secret
    /// has been deleted in Pi.
    async fn write(
        &self,
        secret: &CachedSecret,
        copy: Option<&ObjectMeta>,
    ) -> Result<Option<String>, SyncError> {
        let Context { session, region, cluster, .. } = *self.context;
        let name = &secret.metadata.name;
        let Some(copy) = copy else {
            let Some(payload) = secret.payload(session, region).await? else { return Ok(None) };
            let version =
                cluster.create(self.namespace, &self.source.copy(&secret.metadata, payload)).await?;
            self.print_change(&format!("secret/{name} created"))?;
            return Ok(Some(version));
        };
        let present = copy.resource_version.clone().unwrap_or_default();
        let is_modified = self.versions.get(name).is_some_and(|version| *version != present);
        let Some(change) = self.source.change(&secret.metadata, copy, is_modified) else {
            return Ok(Some(present));
        };
        let payload = match change.needs_payload {
            true => match secret.payload(session, region).await? {
                None => return Ok(None),
                payload => payload,
            },
            false => None,
        };
        let version = cluster.change(self.namespace, name, change.patch(payload)).await?;
        // The patch is a no-op if another client changed only fields that the sync does not set.
        if version != present {
            self.print_change(&format!("secret/{name} updated"))?;
        }
        Ok(Some(version))
    }

    /// Makes a service account reference `names` in its `imagePullSecrets`.
    async fn update_account(&self, account: &str, names: &BTreeSet<String>) -> Result<(), SyncError> {
        let cluster = self.context.cluster;
        let present = cluster.account(self.namespace, account).await?;
        if let Some(change) = self.source.account_change(&present, names) {
            cluster.change_account(self.namespace, account, change).await?;
            self.print_change(&format!("serviceaccount/{account} updated"))?;
        }
        Ok(())
    }

    /// Warns once that a Secret which this sync does not own has the name of a secret in Pi.
    fn warn_of_foreign(&mut self, name: &str, copy: &ObjectMeta) {
        if self.foreign.insert(name.to_owned()) {
            let namespace = self.namespace;
            let origin = match Source::of(copy) {
                Some(Source { region, namespace }) => {
                    format!("is a copy from region {region}, namespace {namespace}")
                }
                None => "was not made by pi sync".to_owned(),
            };
            self.context.output.note(&format!(
                "Warning: {namespace}: secret/{name} {origin}, and stays as it is. To replace it by Pi's: kubectl delete secret {name} \
                 -n {namespace}"
            ));
        }
    }

    fn print_change(&self, what: &str) -> Result {
        self.context.output.print(&format!("{}: {what}\n", self.namespace))
    }
}

/// The first error of a pass that affected only one object.
struct DeferredError(Option<SyncError>);

impl DeferredError {
    /// Defers an error that affects one object. Returns any other error, which aborts the pass.
    fn defer<T>(&mut self, outcome: Result<T, SyncError>) -> Result<Option<T>, SyncError> {
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.affects_one_object() => {
                self.0.get_or_insert(error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
