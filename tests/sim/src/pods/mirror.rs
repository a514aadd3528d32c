//! A copy of a tenant's pods or secrets that one open watch keeps up to date.
//!
//! The watch is in order if each change has a higher revision than all earlier answers, and each
//! object is created, updated and deleted in that order.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;

use anyhow::{Context as _, Result, bail, ensure};
use pi_client::secrets::watch_response::Kind;
use pi_client::{Error, Watch, Watched, pods, secrets};
use tokio::sync::Mutex;

use crate::coverage::Situation;

/// What watches of pods and of secrets have in common.
pub(super) trait Feed: Watched {
    type Object: Clone + Debug + PartialEq;

    fn event(answer: Self::Answer) -> Event<Self::Object>;
    fn uid(object: &Self::Object) -> &str;
}

/// One answer of a watch.
#[derive(Debug)]
pub(super) struct Event<T> {
    kind: Kind,
    revision: u64,
    object: Option<T>,
}

impl Feed for secrets::WatchRequest {
    type Object = secrets::Secret;

    fn event(answer: Self::Answer) -> Event<Self::Object> {
        Event { kind: answer.kind(), revision: answer.revision, object: answer.secret }
    }

    fn uid(secret: &Self::Object) -> &str {
        &secret.uid
    }
}

impl Feed for pods::WatchRequest {
    type Object = pods::Pod;

    fn event(answer: Self::Answer) -> Event<Self::Object> {
        let kind = Kind::from_str_name(answer.kind().as_str_name()).unwrap_or_default();
        Event { kind, revision: answer.revision, object: answer.pod }
    }

    fn uid(pod: &Self::Object) -> &str {
        &pod.uid
    }
}

pub(super) struct Mirror<F: Feed> {
    watch: Mutex<Watch<F>>,
    seen: RefCell<Seen<F::Object>>,
}

struct Seen<T> {
    /// The revision of the last answer.
    revision: u64,
    /// The last change of each object, by uid. This includes deleted objects.
    changes: BTreeMap<String, Event<T>>,
}

impl<F: Feed> Mirror<F> {
    /// Connects the watch of a tenant that has no objects yet.
    pub async fn open(mut watch: Watch<F>) -> Result<Self> {
        let first = F::event(watch.next().await.context("the watch has ended")??);
        ensure!(first.kind == Kind::Synced, "the watch of a new tenant began with {first:?}");

        let seen = Seen { revision: first.revision, changes: BTreeMap::new() };
        Ok(Self { watch: Mutex::new(watch), seen: RefCell::new(seen) })
    }

    /// Waits for the next change, and returns its object. Fails if the watch is out of order, or
    /// is refused.
    pub async fn next(&self) -> Result<F::Object> {
        let mut watch = self.watch.lock().await;
        let link = watch.link();
        loop {
            let answer = match watch.next().await.context("the watch has ended")? {
                Err(Error::Unavailable(_)) => continue,
                answer => answer?,
            };
            if let Some(object) = self.apply(F::event(answer))? {
                if link.has_changed()? {
                    Situation::WatchResumed.note();
                }
                return Ok(object);
            }
        }
    }

    /// Returns the changed object, or `None` if the event only reports progress.
    fn apply(&self, event: Event<F::Object>) -> Result<Option<F::Object>> {
        let mut seen = self.seen.borrow_mut();
        let revision_min = seen.revision + u64::from(event.kind != Kind::Progress);
        ensure!(event.revision >= revision_min, "{event:?} followed revision {}", seen.revision);
        seen.revision = event.revision;

        let object = match (event.kind, &event.object) {
            (Kind::Progress, _) => return Ok(None),
            (Kind::Created | Kind::Updated | Kind::Deleted, Some(object)) => object.clone(),
            _ => bail!("an open watch sent {event:?}"),
        };

        let last = seen.changes.get(F::uid(&object));
        let is_in_order = match event.kind {
            Kind::Created => last.is_none(),
            _ => last.is_some_and(|last| last.kind != Kind::Deleted),
        };
        ensure!(is_in_order, "{event:?} followed {last:?}");

        seen.changes.insert(F::uid(&object).to_owned(), event);
        Ok(Some(object))
    }

    /// Checks that the copy has exactly the `listed` objects.
    pub fn compare(&self, listed: Vec<F::Object>) -> Result<()> {
        let seen = self.seen.borrow();
        let existing = || seen.changes.values().filter(|change| change.kind != Kind::Deleted);

        for object in existing().filter_map(|change| change.object.as_ref()) {
            let in_list = listed.iter().find(|it| F::uid(it) == F::uid(object));
            ensure!(in_list == Some(object), "the watch ends with {object:?}, but the list has {in_list:?}");
        }
        let count = existing().count();
        ensure!(count == listed.len(), "the watch ends with {count} objects, but the list has {listed:?}");
        Ok(())
    }
}
