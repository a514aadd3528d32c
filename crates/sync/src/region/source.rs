//! The secrets of one namespace in Pi, as of the latest linearizable read.
//!
//! All objects that wait for a newer read share the next one. A payload is read on first use, and
//! kept until its secret changes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use pi_client::secrets::{AccessRequest, ListRequest, Secret};
use pi_client::{CallOptions, reason};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::{Region, describe};
use crate::fault::{Fault, delays};
use crate::plan::{Listing, Original};

/// Interval of the reads that no event asks for.
const READ_EVERY: Duration = Duration::from_secs(60);
/// Maximum age of a read that a write relies on.
const AGE_MAX: Duration = Duration::from_secs(1);
/// How long all copies of a secret share one failure to read its payload.
const FAILURE_SHARED_FOR: Duration = Duration::from_secs(2);
/// A restore or a recovery raises a region's revision by 2^32.
const REVISION_BITS_PER_GROUP: u32 = 32;

pub struct Source {
    pub namespace: String,
    /// `None` before the first read, and while reads fail.
    view: watch::Sender<Option<Rc<View>>>,
    /// When the watch last reported a change.
    invalidated: Cell<Instant>,
    read_wanted: Notify,
}

/// The result of one read.
pub struct View {
    started: Instant,
    revision: u64,
    pub listing: Listing,
    pub secrets: BTreeMap<String, Rc<Listed>>,
}

/// A secret of a [`View`].
pub struct Listed {
    pub metadata: Secret,
    payload: Mutex<Payload>,
}

enum Payload {
    Unread,
    Failed(Instant, Fault),
    Read(Rc<Original>),
}

impl Source {
    pub(super) fn new(namespace: &str) -> Source {
        Source {
            namespace: namespace.to_owned(),
            view: watch::Sender::new(None),
            invalidated: Cell::new(Instant::now()),
            read_wanted: Notify::new(),
        }
    }

    /// The latest view. It may show that nothing needs to change, but justifies no write.
    pub fn latest(&self) -> Option<Rc<View>> {
        self.view.borrow().clone()
    }

    /// A recent view whose read began after `since`. `None` if the region cannot be read.
    pub async fn confirmed(&self, since: Instant) -> Option<Rc<View>> {
        let since = since.max(self.invalidated.get());
        let asked = Instant::now();
        let mut views = self.view.subscribe();
        loop {
            let view = views.borrow_and_update().clone()?;
            if view.started > since && view.started + AGE_MAX > asked {
                return Some(view);
            }
            self.read_wanted.notify_one();
            views.changed().await.ok()?;
        }
    }

    pub(super) fn invalidate(&self) {
        self.invalidated.set(Instant::now());
        self.read_wanted.notify_one();
    }

    pub(super) async fn follow(
        &self,
        region: &Region<'_>,
        changed: &dyn Fn(&str, Option<&BTreeSet<String>>),
    ) {
        let mut delays = delays();
        let mut last_good = None;
        loop {
            let pause = match self.read(region, last_good.as_deref()).await {
                Ok(view) => {
                    let view = Rc::new(view);
                    let before = self.view.send_replace(Some(Rc::clone(&view)));
                    let names = before.and_then(|before| view.changes_since(&before));
                    if names.as_ref().is_none_or(|names| !names.is_empty()) {
                        changed(&self.namespace, names.as_ref());
                    }

                    region.recovered(Some(&self.namespace));
                    last_good = Some(view);
                    delays.reset();
                    READ_EVERY
                }
                Err(cause) => {
                    self.view.send_replace(None);
                    region.failed(Some(&self.namespace), &cause);
                    delays.next_delay()
                }
            };
            let _ = timeout(pause, self.read_wanted.notified()).await;
        }
    }

    /// Lists the secrets. Those that are unchanged since `before` keep their payloads.
    async fn read(&self, region: &Region<'_>, before: Option<&View>) -> Result<View, String> {
        let client = region.client();
        let mut view = View {
            started: Instant::now(),
            revision: 0,
            listing: Listing::default(),
            secrets: BTreeMap::new(),
        };
        let mut request = ListRequest {
            region: region.owner.region.clone(),
            namespace: self.namespace.clone(),
            page_size: pi_types::limits::LIST_PAGE_MAX as i32,
            ..ListRequest::default()
        };
        loop {
            let page =
                client.list(request.clone(), CallOptions::default()).await.map_err(|it| describe(&it))?;
            if !request.page_token.is_empty() && page.group_id != view.listing.group {
                return Err("the region changed while it was read".to_owned());
            }
            view.add(page.secrets, before);
            view.revision = page.revision;
            view.listing.restores = page.revision >> REVISION_BITS_PER_GROUP;
            view.listing.group = page.group_id;

            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }

        if view.listing.group.is_empty() {
            let same =
                before.filter(|it| it.revision == view.revision && it.listing.uids == view.listing.uids);
            view.listing.group = match same {
                Some(same) => same.listing.group.clone(),
                None => region.group_from_watch(&client, &self.namespace, &view.listing.uids).await?,
            };
        }
        Ok(view)
    }
}

impl View {
    fn add(&mut self, secrets: Vec<Secret>, before: Option<&View>) {
        for metadata in secrets {
            self.listing.uids.insert(metadata.name.clone(), metadata.uid.clone());
            let known = before.and_then(|before| before.secrets.get(&metadata.name));
            let listed = match known.filter(|known| known.metadata == metadata) {
                Some(known) => Rc::clone(known),
                None => Rc::new(Listed { metadata, payload: Mutex::new(Payload::Unread) }),
            };
            self.secrets.insert(listed.metadata.name.clone(), listed);
        }
    }

    /// The names of the secrets that differ. `None` in another group, which affects all copies.
    fn changes_since(&self, before: &View) -> Option<BTreeSet<String>> {
        let differs = |name: &&String| {
            self.secrets.get(*name).map(Rc::as_ptr) != before.secrets.get(*name).map(Rc::as_ptr)
        };
        let names = self.secrets.keys().chain(before.secrets.keys()).filter(differs).cloned();
        (self.listing.group == before.listing.group).then(|| names.collect())
    }
}

impl Listed {
    /// The secret with its payload. `None` if it was deleted meanwhile: a newer view follows then.
    pub async fn original(&self, region: &Region<'_>) -> Result<Option<Rc<Original>>, Fault> {
        let mut payload = self.payload.lock().await;
        match &*payload {
            Payload::Read(original) => return Ok(Some(Rc::clone(original))),
            Payload::Failed(at, fault) if at.elapsed() < FAILURE_SHARED_FOR => return Err(fault.clone()),
            Payload::Unread | Payload::Failed(..) => {}
        }

        let request = AccessRequest {
            region: region.owner.region.clone(),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            ..AccessRequest::default()
        };
        let answer = match region.client().access(request, CallOptions::default()).await {
            Ok(answer) => answer,
            Err(error) if error.reason() == Some(reason::SECRET_NOT_FOUND) => {
                region.source(&self.metadata.namespace).invalidate();
                return Ok(None);
            }
            Err(error) => {
                if error.reason() != Some(reason::PAYLOAD_UNREADABLE) {
                    region.reload.notify_one();
                }
                let fault = Fault::Payload { name: self.metadata.name.clone(), cause: describe(&error) };
                *payload = Payload::Failed(Instant::now(), fault.clone());
                return Err(fault);
            }
        };

        // A payload that is newer than the listing is written with its own metadata, and not kept.
        let metadata = answer.secret.unwrap_or_else(|| self.metadata.clone());
        let original = Rc::new(Original::new(metadata, Zeroizing::new(answer.payload)));
        // The secret was created again, or another installation has answered.
        if original.metadata.uid != self.metadata.uid {
            region.source(&self.metadata.namespace).invalidate();
            return Ok(None);
        }
        if original.metadata.revision == self.metadata.revision {
            *payload = Payload::Read(Rc::clone(&original));
        }
        Ok(Some(original))
    }
}
