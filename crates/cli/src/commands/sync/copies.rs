//! One Kubernetes namespace of `pi sync`: looks at what is there whenever something changed in Pi,
//! and once a minute, and changes what differs. What fails is tried again after a delay that grows,
//! or at Pi's next change.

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
use super::kubernetes::{Cluster, Trouble};
use super::mirror::{Secrets, Wanted};
use super::plan::Source;
use crate::args::SyncArgs;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// How soon a change that others made in Kubernetes is found.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// The longest delay after a failure.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// What all namespaces share.
pub struct Context<'a> {
    pub args: &'a SyncArgs,
    pub session: &'a Session,
    pub region: &'a RegionName,
    pub cluster: &'a Cluster,
    pub output: &'a Output<'a>,
}

/// See the module.
pub struct Copies<'a> {
    context: &'a Context<'a>,
    source: Source,
    /// In Kubernetes.
    namespace: &'a str,
    /// The versions at which copies were as they should be. Another one means that somebody changed
    /// the copy.
    versions: BTreeMap<String, String>,
    /// Secrets of others that are in the way and were reported.
    foreign: BTreeSet<String>,
}

impl<'a> Copies<'a> {
    pub fn new(context: &'a Context<'a>, from: &str, to: &'a str) -> Self {
        let source = Source { region: context.region.to_string(), namespace: from.to_owned() };
        Self { context, source, namespace: to, versions: BTreeMap::new(), foreign: BTreeSet::new() }
    }

    /// Keeps them equal until Pi refuses, or nobody reads the output.
    pub async fn follow(mut self, mut secrets: watch::Receiver<Option<Secrets>>) -> Failure {
        let output = self.context.output;
        let backoff =
            Backoff::new(Duration::from_millis(50), DELAY_MAX, 2.0, 0.5).expect("the bounds are right");
        let mut delays = backoff.iter(SmallRng::from_os_rng());
        let mut is_first = true;
        loop {
            let wanted = secrets.borrow_and_update().clone();
            let pause = match wanted {
                // The region has not told them yet.
                None => LOOK_AGAIN,
                Some(wanted) => match self.align(&wanted).await {
                    Ok(()) => {
                        output.solved(self.namespace);
                        if std::mem::take(&mut is_first) {
                            let (count, region) = (self.versions.len(), self.context.region);
                            let noun = if count == 1 { "secret" } else { "secrets" };
                            output.note(&format!(
                                "note: {}: equal to {region} ({count} {noun})",
                                self.namespace
                            ));
                        }
                        delays.reset();
                        LOOK_AGAIN
                    }
                    Err(Trouble::Pi(failure)) if !failure.retryable() && !failure.is(PAYLOAD_UNREADABLE) => {
                        return failure;
                    }
                    Err(trouble) => {
                        if !trouble.is_overtaken() {
                            output.trouble(self.namespace, &trouble);
                        }
                        delays.next_delay()
                    }
                },
            };
            // Its sender lives as long as this does.
            let _ = tokio::time::timeout(pause, secrets.changed()).await;
        }
    }

    /// Makes the namespace equal. One change that Kubernetes refuses does not keep the others from
    /// being made.
    async fn align(&mut self, wanted: &Secrets) -> Result<(), Trouble> {
        let present = self.context.cluster.secrets(self.namespace).await?;
        let mut refused = Refused(None);
        // Those that service accounts may name.
        let mut names = BTreeSet::new();
        for (name, secret) in wanted {
            let copy = present.get(name);
            if let Some(copy) = copy
                && Source::of(copy).as_ref() != Some(&self.source)
            {
                self.leave(name, copy);
                continue;
            }
            self.foreign.remove(name);
            let version = refused.unless(self.write(secret, copy).await)?.flatten();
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
        // Before the secrets go, so that no account names one that is missing.
        for account in &self.context.args.service_accounts {
            refused.unless(self.name_in(account.as_str(), &names).await)?;
        }
        self.versions.retain(|name, _| names.contains(name));
        if !self.context.args.keep {
            for (name, copy) in deleted {
                let delete = self.context.cluster.delete(self.namespace, name, copy).await;
                if refused.unless(delete)? == Some(true) {
                    self.did(&format!("secret/{name} deleted"))?;
                }
            }
        }
        refused.0.map_or(Ok(()), Err)
    }

    /// Creates or changes a copy where needed; its version. `None` when the secret was deleted in
    /// Pi meanwhile.
    async fn write(&self, secret: &Wanted, copy: Option<&ObjectMeta>) -> Result<Option<String>, Trouble> {
        let Context { session, region, cluster, .. } = *self.context;
        let name = &secret.view.name;
        let Some(copy) = copy else {
            let Some(payload) = secret.payload(session, region).await? else { return Ok(None) };
            let version = cluster.create(self.namespace, &self.source.copy(&secret.view, payload)).await?;
            self.did(&format!("secret/{name} created"))?;
            return Ok(Some(version));
        };
        let present = copy.resource_version.clone().unwrap_or_default();
        let is_touched = self.versions.get(name).is_some_and(|version| *version != present);
        let Some(change) = self.source.change(&secret.view, copy, is_touched) else {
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
        // Others may have changed what no copy needs to have.
        if version != present {
            self.did(&format!("secret/{name} updated"))?;
        }
        Ok(Some(version))
    }

    /// Has a service account name these secrets.
    async fn name_in(&self, account: &str, names: &BTreeSet<String>) -> Result<(), Trouble> {
        let cluster = self.context.cluster;
        let present = cluster.account(self.namespace, account).await?;
        if let Some(change) = self.source.account_change(&present, names) {
            cluster.change_account(self.namespace, account, change).await?;
            self.did(&format!("serviceaccount/{account} updated"))?;
        }
        Ok(())
    }

    /// Reports, once, that a Secret of others has the name of one of Pi's.
    fn leave(&mut self, name: &str, copy: &ObjectMeta) {
        if self.foreign.insert(name.to_owned()) {
            let namespace = self.namespace;
            let whose = match Source::of(copy) {
                Some(Source { region, namespace }) => {
                    format!("is a copy from region {region}, namespace {namespace}")
                }
                None => "was not made by pi sync".to_owned(),
            };
            self.context.output.note(&format!(
                "Warning: {namespace}: secret/{name} {whose}, and stays as it is. To replace it by Pi's: kubectl delete secret {name} \
                 -n {namespace}"
            ));
        }
    }

    fn did(&self, what: &str) -> Result {
        self.context.output.print(&format!("{}: {what}\n", self.namespace))
    }
}

/// The first trouble of a pass that one object had.
struct Refused(Option<Trouble>);

impl Refused {
    /// Keeps such a trouble for later; any other one ends the pass.
    fn unless<T>(&mut self, outcome: Result<T, Trouble>) -> Result<Option<T>, Trouble> {
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(trouble) if trouble.is_of_one() => {
                self.0.get_or_insert(trouble);
                Ok(None)
            }
            Err(trouble) => Err(trouble),
        }
    }
}
