//! Lists the secrets of one namespace in Pi, or of all, whenever they may have changed.
//!
//! A write to Kubernetes needs a fresh listing, and all waiting writes share the next one. A *view*
//! is the part of a listing for one namespace.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use pi_client::CallOptions;
use pi_client::secrets::{ListRequest, ListResponse};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::{ALL_NAMESPACES, Region, View, describe};
use crate::fault::delays;
use crate::plan::Listing;

/// Interval between listings while the watch reports no change.
const READ_EVERY: Duration = Duration::from_secs(60);
/// Maximum age of a read that a write relies on.
const AGE_MAX: Duration = Duration::from_secs(1);
/// A restore or a recovery raises a region's revision by 2^32, so the high bits count them.
const REVISION_BITS_PER_GROUP: u32 = 32;

pub(super) struct Reader {
    /// A namespace, or [`ALL_NAMESPACES`].
    pub scope: String,
    /// `None` before the first read, and while reads fail.
    latest: watch::Sender<Option<Rc<Reading>>>,
    /// When the watch last reported a change.
    invalidated: Cell<Instant>,
    read_wanted: Notify,
}

/// The result of one read.
pub(super) struct Reading {
    started: Instant,
    /// The namespaces that have secrets.
    views: BTreeMap<String, Rc<View>>,
    /// The view of every other namespace.
    empty: Rc<View>,
}

/// How a read differs from the one before.
pub(crate) enum Changes<'a> {
    /// Any secret of this [scope](Reader::scope) may differ.
    Unknown(&'a str),
    /// The names of the secrets that differ, by namespace.
    Secrets(BTreeMap<String, BTreeSet<String>>),
}

impl Reader {
    pub(super) fn new(scope: &str) -> Reader {
        Reader {
            scope: scope.to_owned(),
            latest: watch::Sender::new(None),
            invalidated: Cell::new(Instant::now()),
            read_wanted: Notify::new(),
        }
    }

    pub(super) fn latest(&self) -> Option<Rc<Reading>> {
        self.latest.borrow().clone()
    }

    /// A recent read that began after `since`. `None` if the region cannot be read.
    pub(super) async fn confirmed(&self, since: Instant) -> Option<Rc<Reading>> {
        let since = since.max(self.invalidated.get());
        let asked = Instant::now();
        let mut readings = self.latest.subscribe();
        loop {
            let reading = readings.borrow_and_update().clone()?;
            if reading.started > since && reading.started + AGE_MAX > asked {
                return Some(reading);
            }
            self.read_wanted.notify_one();
            readings.changed().await.ok()?;
        }
    }

    pub(super) fn invalidate(&self) {
        self.invalidated.set(Instant::now());
        self.read_wanted.notify_one();
    }

    /// Lists the secrets on request or periodically, and reports differences. Never returns.
    pub(super) async fn follow(&self, region: &Region<'_>, changed: &dyn Fn(&Changes<'_>)) {
        let mut delays = delays();
        let mut last_good = None;
        loop {
            let pause = match self.read(region, last_good.as_deref()).await {
                Ok(reading) => {
                    if last_good.is_none() && self.scope == ALL_NAMESPACES && reading.views.is_empty() {
                        region.report.frontend.note(&region.owner.nothing_to_copy());
                    }

                    let reading = Rc::new(reading);
                    let before = self.latest.send_replace(Some(Rc::clone(&reading)));
                    match before.and_then(|before| reading.changes_since(&before)) {
                        None => changed(&Changes::Unknown(&self.scope)),
                        Some(names) if names.is_empty() => {}
                        Some(names) => changed(&Changes::Secrets(names)),
                    }

                    region.recovered(Some(&self.scope));
                    last_good = Some(reading);
                    delays.reset();
                    READ_EVERY
                }
                Err(cause) => {
                    self.latest.send_replace(None);
                    region.failed(Some(&self.scope), &cause);
                    delays.next_delay()
                }
            };
            let _ = timeout(pause, self.read_wanted.notified()).await;
        }
    }

    /// Lists the secrets. Those that are unchanged since `before` keep their payloads.
    async fn read(&self, region: &Region<'_>, before: Option<&Reading>) -> Result<Reading, String> {
        let client = region.client();
        let started = Instant::now();
        let mut request = ListRequest {
            region: region.owner.region.clone(),
            namespace: self.scope.clone(),
            page_size: pi_types::limits::LIST_PAGE_MAX as i32,
            ..ListRequest::default()
        };
        let mut all = ListResponse::default();
        loop {
            let mut page =
                client.list(request.clone(), CallOptions::default()).await.map_err(|it| describe(&it))?;
            if !request.page_token.is_empty() && page.group_id != all.group_id {
                return Err("the region changed while it was read".to_owned());
            }
            all.secrets.append(&mut page.secrets);
            (all.revision, all.group_id) = (page.revision, page.group_id);

            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }

        if all.group_id.is_empty() {
            return Err(
                "the region reports no id of its Raft group. Check its release: `pi version`".to_owned()
            );
        }
        Ok(Reading::new(started, all, before))
    }
}

impl Reading {
    fn new(started: Instant, all: ListResponse, before: Option<&Reading>) -> Reading {
        let ListResponse { secrets, revision, group_id: group, .. } = all;
        let listing = Listing { group, restores: revision >> REVISION_BITS_PER_GROUP, ..Listing::default() };
        let empty = || View { listing: listing.clone(), ..View::default() };

        let mut views = BTreeMap::new();
        for secret in secrets {
            let before = before.and_then(|before| before.views.get(&secret.namespace));
            views.entry(secret.namespace.clone()).or_insert_with(empty).add(secret, before.map(Rc::as_ref));
        }

        let views = views.into_iter().map(|(namespace, view)| (namespace, Rc::new(view))).collect();
        Reading { started, views, empty: Rc::new(empty()) }
    }

    pub(super) fn view(&self, namespace: &str) -> Rc<View> {
        Rc::clone(self.views.get(namespace).unwrap_or(&self.empty))
    }

    fn group(&self) -> &str {
        &self.empty.listing.group
    }

    /// The secrets that differ, by namespace. `None` if the Raft group differs, as after a restore.
    fn changes_since(&self, before: &Reading) -> Option<BTreeMap<String, BTreeSet<String>>> {
        let namespaces: BTreeSet<&String> = self.views.keys().chain(before.views.keys()).collect();
        let changes = namespaces.into_iter().filter_map(|namespace| {
            let names = self.view(namespace).changes_since(&before.view(namespace));
            (!names.is_empty()).then(|| (namespace.clone(), names))
        });
        (self.group() == before.group()).then(|| changes.collect())
    }
}
