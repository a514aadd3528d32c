//! The in-memory cache of a region's secrets for `pi sync`, kept current by a watch. A payload is
//! fetched on first use and cached until it changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use pi_client::secrets::watch_response::Kind as Event;
use pi_client::secrets::{Secret, WatchRequest};
use pi_client::{CallOptions, Watch, reason};
use pi_types::{Namespace, RegionName};
use tokio::sync::{OnceCell, watch};
use zeroize::Zeroizing;

use super::Output;
use super::plan::payload_id;
use crate::commands::watch::report_outages;
use crate::failure::{Failure, Result};
use crate::object::{Id, Kind};
use crate::session::Session;

/// The secrets of one namespace, by name.
pub type Secrets = BTreeMap<String, CachedSecret>;

/// A secret's metadata and its lazily fetched payload.
#[derive(Clone)]
pub struct CachedSecret {
    pub metadata: Secret,
    payload: Arc<OnceCell<Zeroizing<Vec<u8>>>>,
}

impl CachedSecret {
    /// Returns the payload, or `None` if the secret was deleted. A watch event follows then.
    pub async fn payload(&self, session: &Session, region: &RegionName) -> Result<Option<&[u8]>> {
        let id = Id {
            kind: Kind::Secret,
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
        };
        let access = || async { session.access(region, &id).await.map(|(_, payload)| payload) };
        match self.payload.get_or_try_init(access).await {
            Ok(payload) => Ok(Some(payload)),
            Err(failure) if failure.is(reason::SECRET_NOT_FOUND) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    fn has_payload_of(&self, metadata: &Secret) -> bool {
        let own = payload_id(&self.metadata.uid, self.metadata.generation, self.metadata.revision);
        own == payload_id(&metadata.uid, metadata.generation, metadata.revision)
    }
}

/// The secrets of each source namespace. A value is `None` until the initial listing is complete.
pub struct Mirror(BTreeMap<String, watch::Sender<Option<Secrets>>>);

impl Mirror {
    pub fn new<'a>(namespaces: impl Iterator<Item = &'a Namespace>) -> Mirror {
        Mirror(namespaces.map(|it| (it.as_str().to_owned(), watch::Sender::default())).collect())
    }

    /// Subscribes to a namespace. Panics unless it was passed to [`Mirror::new`].
    pub fn subscribe(&self, namespace: &Namespace) -> watch::Receiver<Option<Secrets>> {
        self.0[namespace.as_str()].subscribe()
    }

    /// Watches the region until a non-retryable error occurs.
    pub async fn follow(&self, session: &Session, region: &RegionName, output: &Output<'_>) -> Result {
        // Several namespaces share one watch of all namespaces.
        let namespace = self.0.keys().next().filter(|_| self.0.len() == 1).cloned().unwrap_or_default();
        let request = WatchRequest { region: region.to_string(), namespace, ..WatchRequest::default() };
        loop {
            let watch = session.client.watch(request.clone(), CallOptions::default())?;
            let outages = report_outages(region, watch.link(), |note| output.note(note));
            let ended = tokio::select! {
                ended = self.apply_events(watch) => ended,
                never = outages => match never {},
            };
            // If the region has discarded the missed events, a new watch lists everything again.
            if !ended.is(reason::WATCH_TOO_OLD) {
                return Err(ended);
            }
        }
    }

    async fn apply_events(&self, mut watch: Watch) -> Failure {
        // Collects the initial listing, and is `None` after `Synced`.
        let mut listing = Some(BTreeMap::<String, Secrets>::new());
        let mut link = watch.link();
        loop {
            let event = match watch.next().await {
                Some(Ok(event)) => event,
                // The watch resumes when the region recovers.
                Some(Err(error)) if error.retryable() => continue,
                Some(Err(error)) => return error.into(),
                None => return Failure::local("the region ended the watch"),
            };
            if let Some(listing) = &mut listing
                && link.has_changed().unwrap_or(false)
            {
                // The watch reconnected, and the new stream restarts the listing.
                link.mark_unchanged();
                listing.clear();
            }
            match (event.kind(), event.secret, &mut listing) {
                (Event::Existing | Event::Created | Event::Updated, Some(metadata), Some(listing)) => {
                    let secrets = listing.entry(metadata.namespace.clone()).or_default();
                    secrets.insert(metadata.name.clone(), self.entry(metadata));
                }
                (Event::Synced, _, Some(_)) => {
                    let mut listing = listing.take().unwrap_or_default();
                    for (namespace, secrets) in &self.0 {
                        secrets.send_replace(Some(listing.remove(namespace).unwrap_or_default()));
                    }
                }
                (Event::Existing | Event::Created | Event::Updated, Some(metadata), None) => {
                    let entry = self.entry(metadata);
                    self.change(&entry.metadata.namespace.clone(), |secrets| {
                        secrets.insert(entry.metadata.name.clone(), entry);
                    });
                }
                (Event::Deleted, Some(metadata), None) => self.change(&metadata.namespace, |secrets| {
                    secrets.remove(&metadata.name);
                }),
                _ => {}
            }
        }
    }

    fn change(&self, namespace: &str, change: impl FnOnce(&mut Secrets)) {
        if let Some(secrets) = self.0.get(namespace) {
            secrets.send_modify(|secrets| change(secrets.get_or_insert_default()));
        }
    }

    /// Builds the entry for a secret, and reuses the cached payload if that has not changed.
    fn entry(&self, metadata: Secret) -> CachedSecret {
        let cached = self.0.get(&metadata.namespace).and_then(|secrets| {
            let secrets = secrets.borrow();
            let cached = secrets.as_ref()?.get(&metadata.name)?;
            cached.has_payload_of(&metadata).then(|| Arc::clone(&cached.payload))
        });
        CachedSecret { metadata, payload: cached.unwrap_or_default() }
    }
}
