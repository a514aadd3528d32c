//! The sync's connection to one region: its login, the watch, and reloading a replaced credential.
//!
//! The watch only signals that something changed. `reader` then reads the secrets, so nothing
//! depends on resuming a watch, or on the order of revisions across a restore.

mod namespace;
mod reader;
mod source;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use pi_client::admin::GetCallerRequest;
use pi_client::regions::GetRegionRequest;
use pi_client::secrets::watch_response::Kind;
use pi_client::secrets::{AccessRequest, ListRequest, Secret, WatchRequest, WatchResponse};
use pi_client::{CallOptions, Client, Watch, explain, reason};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::namespace::{PiNamespace, Reach};
pub(crate) use self::reader::Changes;
use self::reader::Reader;
pub(crate) use self::source::{Listed, Replaced, View};
use crate::Error;
use crate::fault::delays;
use crate::plan::Owner;
use crate::report::Report;

/// Stands for every namespace that the credential can use, as in the API.
pub(crate) const ALL_NAMESPACES: &str = "";

/// A watch that is silent for this long is broken: a region reports progress every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Minimum interval between two readings of the configuration.
const RELOAD_EVERY: Duration = Duration::from_secs(5);
/// How long a sync whose credential is refused looks for a new one before it gives up.
const REFUSED_MAX: Duration = Duration::from_secs(10);

/// Whether the sync lists further regions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Company {
    Alone,
    /// Requests do not wait for a region that is down, and an outage counts as a change.
    OneOfSeveral,
}

pub(crate) struct Region<'a> {
    /// This region, and the cluster and tenant of the credential at the start.
    pub owner: Owner,
    company: Company,
    /// One reader for each namespace that is read, or for [`ALL_NAMESPACES`].
    readers: BTreeMap<String, Reader>,
    client: watch::Sender<Client>,
    /// Whether the region has confirmed `owner`. No secret is read before that.
    is_signed_in: watch::Sender<bool>,
    /// Asks for the configuration to be read again.
    reload: Notify,
    /// What is failing: the watch (`None`), or the reader of this namespace.
    broken: RefCell<BTreeSet<Option<String>>>,
    /// Signals a new entry in `broken`.
    broke: Notify,
    report: &'a Report<'a>,
}

impl<'a> Region<'a> {
    /// A region in which the sync has not [signed in](Self::signed_in) yet.
    pub(crate) fn new(
        owner: Owner,
        company: Company,
        client: Client,
        namespaces: &BTreeSet<&str>,
        report: &'a Report<'a>,
    ) -> Region<'a> {
        Region {
            owner,
            company,
            readers: namespaces.iter().map(|&scope| (scope.to_owned(), Reader::new(scope))).collect(),
            client: watch::Sender::new(client),
            is_signed_in: watch::Sender::new(false),
            reload: Notify::new(),
            broken: RefCell::default(),
            broke: Notify::new(),
            report,
        }
    }

    pub(crate) fn signed_in(&self) {
        self.is_signed_in.send_replace(true);
        self.report.metrics.set_connected(&self.owner.region, !self.is_broken());
    }

    /// `None` unless the namespace, or [`ALL_NAMESPACES`], was passed to [`Region::new`].
    pub(crate) fn source<'s>(&'s self, namespace: &'s str) -> Option<PiNamespace<'s>> {
        let reader = self.readers.get(namespace).or_else(|| self.readers.get(ALL_NAMESPACES))?;
        Some(PiNamespace { namespace, reader })
    }

    /// Like [`Self::source`], for a namespace that no rule may read any more. Its views then show
    /// no secrets, but still name the Raft group that answers.
    pub(crate) fn former_source<'s>(&'s self, namespace: &'s str) -> Option<PiNamespace<'s>> {
        self.source(namespace)
            .or_else(|| Some(PiNamespace { namespace, reader: self.readers.values().next()? }))
    }

    /// Passes the credential's access key to `found`, and again after each reload of the
    /// configuration. The key is empty if the region cannot tell it. Never returns.
    pub(crate) async fn follow_access_key(&self, found: impl Fn(&str)) {
        let mut clients = self.client.subscribe();
        let mut delays = delays();
        loop {
            let client = clients.borrow_and_update().clone();
            let request = GetCallerRequest { region: self.owner.region.clone() };
            match client.get_caller(request, CallOptions::default()).await {
                Ok(caller) => found(&caller.credential.unwrap_or_default().access_key_id),
                Err(error) if is_temporary(&error) || is_refusal(&error) => {
                    sleep(delays.next_delay()).await;
                    continue;
                }
                Err(_) => found(""),
            }
            delays.reset();
            _ = clients.changed().await;
        }
    }

    /// Keeps the listings of the secrets current, and passes changes to `changed`. Never returns.
    pub(crate) async fn follow(&self, changed: &dyn Fn(&Changes<'_>)) {
        let read = async {
            _ = self.is_signed_in.subscribe().wait_for(|it| *it).await.is_ok();
            let readers = join_all(self.readers.values().map(|reader| reader.follow(self, changed)));
            tokio::join!(readers, self.follow_watch());
        };
        let report_outages = async {
            loop {
                self.broke.notified().await;
                if self.company == Company::OneOfSeveral {
                    changed(&Changes::Unknown(ALL_NAMESPACES));
                }
            }
        };
        tokio::join!(read, report_outages);
    }

    /// Marks a namespace's listing as outdated, so that it is read again before the next write.
    fn invalidate(&self, namespace: &str) {
        if let Some(source) = self.source(namespace) {
            source.reader.invalidate();
        }
    }

    fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    async fn follow_watch(&self) {
        let mut delays = delays();
        loop {
            let mut client = self.client.subscribe();
            let mut has_worked = false;
            let cause = self.watch(|| has_worked = true).await;
            if has_worked {
                // A working watch ends when its token expires or it lags. That is no outage.
                self.reload.notify_one();
                delays.reset();
            } else {
                self.failed(None, &cause);
            }

            // Without a watch no change is reported, so list the secrets again at each attempt.
            self.readers.values().for_each(Reader::invalidate);
            let _ = timeout(delays.next_delay(), client.changed()).await;
        }
    }

    /// Watches until that fails, and returns the cause.
    async fn watch(&self, mut on_success: impl FnMut()) -> String {
        // Namespaces share one watch, because a node allows a tenant only 64 watches.
        let only = if self.readers.len() == 1 { self.readers.keys().next() } else { None };
        let request = WatchRequest {
            region: self.owner.region.clone(),
            namespace: only.cloned().unwrap_or_default(),
            ..WatchRequest::default()
        };
        let mut watch = match self.client().watch(request, CallOptions::default()) {
            Ok(watch) => watch,
            Err(error) => return describe(&error),
        };

        loop {
            let event = match next_event(&mut watch).await {
                Ok(event) => event,
                Err(cause) => return cause,
            };
            if event.kind() == Kind::Synced {
                on_success();
                self.recovered(None);
                self.readers.values().for_each(Reader::invalidate);
            } else if let Some(secret) = event.secret {
                self.invalidate(&secret.namespace);
            }
        }
    }

    /// Signs in if that is still to do, and again after a failure, which a replaced credential may
    /// solve. Returns only if `may_give_up`, when the region keeps refusing the credential.
    pub(crate) async fn follow_configuration(&self, may_give_up: bool) -> pi_client::Error {
        let namespaces = self.readers.keys().map(String::as_str).collect();
        let mut reported = None;
        let mut refused_since: Option<Instant> = None;
        loop {
            // Refusals count as continuous only if every reload since the first was refused too.
            let earlier_refusal = refused_since.take();
            let is_signed_in = *self.is_signed_in.borrow();
            if earlier_refusal.is_none() && is_signed_in {
                self.reload.notified().await;
            }

            let answer = sign_in(&self.owner.region, self.company, &namespaces, self.report).await;
            if !is_signed_in {
                match &answer {
                    Ok((_, owner)) if *owner == self.owner => {}
                    Ok((_, other)) => self.failed(None, &format!("the credential is for {other}")),
                    Err(Error::Pi(error)) => self.failed(None, &describe(error)),
                    Err(error) => self.failed(None, &error.to_string()),
                }
            }

            let problem = match answer {
                Ok((client, owner)) if owner == self.owner => {
                    self.client.send_replace(client);
                    self.signed_in();
                    None
                }
                Ok((_, other)) => Some(format!(
                    "the new credential is for {other}, but pi sync is copying the secrets of {}. Restart \
                     pi sync to use the new credential",
                    self.owner
                )),
                Err(Error::Pi(error))
                    if is_temporary(&error) || error.reason() == Some(reason::UNKNOWN_REGION) =>
                {
                    None
                }
                // If the reloaded credential is refused, give up only if the old one no longer
                // works either.
                Err(Error::Pi(error)) if may_give_up && is_refusal(&error) && self.is_broken() => {
                    let since = earlier_refusal.unwrap_or_else(Instant::now);
                    if since.elapsed() >= REFUSED_MAX {
                        return error;
                    }
                    refused_since = Some(since);
                    Some(describe(&error))
                }
                Err(Error::Pi(error)) => Some(describe(&error)),
                Err(error) => Some(error.to_string()),
            };

            if problem != reported
                && let Some(text) = &problem
            {
                let line = format!("error: {}: {text}; waiting for a valid credential", self.owner.region);
                self.report.frontend.note(&line);
            }
            reported = problem;
            sleep(RELOAD_EVERY).await;
        }
    }

    fn is_broken(&self) -> bool {
        !self.broken.borrow().is_empty()
    }

    fn failed(&self, scope: Option<&str>, cause: &str) {
        if !self.is_broken() {
            self.report.note(&self.owner.region, &no_connection(cause));
        }
        self.mark_broken(scope);
        self.reload.notify_one();
    }

    pub(crate) fn mark_broken(&self, scope: Option<&str>) {
        self.report.metrics.set_connected(&self.owner.region, false);
        if self.broken.borrow_mut().insert(scope.map(str::to_owned)) {
            self.broke.notify_one();
        }
    }

    fn recovered(&self, scope: Option<&str>) {
        let mut broken = self.broken.borrow_mut();
        if broken.remove(&scope.map(str::to_owned)) && broken.is_empty() {
            self.report.metrics.set_connected(&self.owner.region, true);
            self.report.note(&self.owner.region, "reconnected");
        }
    }
}

async fn next_event(watch: &mut Watch) -> Result<WatchResponse, String> {
    match timeout(SILENCE_MAX, watch.next()).await {
        Ok(Some(event)) => event.map_err(|error| describe(&error)),
        Ok(None) => Err("the server closed the watch stream".to_owned()),
        Err(_) => Err(format!("no response within {} s", SILENCE_MAX.as_secs())),
    }
}

/// Builds a client from the current configuration, and checks that it may list the secrets.
pub(crate) async fn sign_in(
    region: &str,
    company: Company,
    namespaces: &BTreeSet<&str>,
    report: &Report<'_>,
) -> Result<(Client, Owner), Error> {
    let unusable = |cause: pi_client::settings::Unusable| Error::Setup(cause.to_string());
    let settings = report.frontend.settings().map_err(Error::Setup)?;
    let client = settings.client().map_err(unusable)?.deadline(settings.read_timeout()).connect_lazy()?;
    client.wait_for_lookups(&settings).await;
    let cluster = client.discover(&settings, settings.read_timeout()).await?.unwrap_or_default().cluster;
    let client = client.with_credential(settings.credential(&cluster).map_err(unusable)?);
    let client = if company == Company::Alone { client } else { client.without_waiting_for_regions() };

    let request = GetRegionRequest { region: region.to_owned(), ..GetRegionRequest::default() };
    let answer = client.get_region(request, CallOptions::default()).await?;
    for namespace in namespaces {
        let namespace = match first_secret(&client, region, namespace).await? {
            Some(secret) => secret.namespace,
            None if *namespace == ALL_NAMESPACES => continue,
            None => (*namespace).to_owned(),
        };

        // Check the role for payloads with a made-up name: a region checks roles before names.
        let request = AccessRequest {
            region: region.to_owned(),
            namespace,
            name: "pi-sync-checks-its-role".to_owned(),
            ..AccessRequest::default()
        };
        if let Err(error) = client.access(request, CallOptions::default()).await
            && is_refusal(&error)
        {
            return Err(error.into());
        }
    }
    Ok((client, Owner { cluster: answer.cluster, region: region.to_owned(), tenant: answer.tenant }))
}

/// The first secret of a namespace, if any. Fails if the credential may not list the namespace.
async fn first_secret(
    client: &Client,
    region: &str,
    namespace: &str,
) -> Result<Option<Secret>, pi_client::Error> {
    let request = ListRequest {
        region: region.to_owned(),
        namespace: namespace.to_owned(),
        page_size: 1,
        ..ListRequest::default()
    };
    Ok(client.list(request, CallOptions::default()).await?.secrets.pop())
}

pub(crate) fn is_temporary(error: &pi_client::Error) -> bool {
    error.retryable() || matches!(error.reason(), Some(reason::OVERLOADED | reason::RATE_LIMITED))
}

fn is_refusal(error: &pi_client::Error) -> bool {
    matches!(error.reason(), Some(reason::UNAUTHENTICATED | reason::PERMISSION_DENIED))
}

pub(crate) fn describe(error: &pi_client::Error) -> String {
    explain::text(error, None)
}

pub(crate) fn no_connection(cause: &str) -> String {
    format!("not connected ({cause}); retrying")
}
