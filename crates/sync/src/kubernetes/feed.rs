//! Lists and watches one kind of object with `kube`'s watcher.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Cluster;
use crate::fault::{Fault, delays};

const POLL_EVERY: Duration = Duration::from_secs(60);
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Objects in one answer. A page is parsed as a whole, so this bounds the memory of a listing.
const PAGE_SIZE: u32 = 250;
/// How long the server keeps a watch open. A dead connection is noticed after this time.
const WATCH_SECONDS: u32 = 120;
/// After a watch that lasted this long, the retry delays start again from the shortest.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// A watch that breaks more often than this is reported, and begins again with a listing.
const RESUME_EVERY: Duration = Duration::from_secs(1);

/// An object, reduced to what the sync keeps of it.
pub(crate) struct Item<T> {
    /// Empty for a namespace.
    pub namespace: String,
    pub name: String,
    pub value: T,
}

pub(crate) enum Update<T> {
    /// All objects. They replace those from before.
    Listed(Vec<Item<T>>),
    Applied(Item<T>),
    Deleted(Item<T>),
    /// The objects may be out of date until the next `Listed`.
    Failed(Fault),
    /// Too many watches are open, so a `Listed` follows every minute.
    Polling,
}

/// The objects of type `K` that a selector matches, each reduced to a `T`.
pub(crate) struct Feed<'a, K, T> {
    pub api: &'a dyn Fn() -> Api<K>,
    pub selection: watcher::Config,
    pub reduce: &'a dyn Fn(K) -> T,
}

/// Why one listing and its watch ended.
enum End {
    /// The server has discarded the changes since the listing.
    Expired,
    Polling,
    Failed(Fault),
}

impl<K, T> Feed<'_, K, T>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
{
    /// Passes every update to `handle`. Never returns.
    pub(crate) async fn follow(&self, cluster: &Cluster, handle: impl Fn(Update<T>)) {
        let mut delays = delays();
        loop {
            let started = Instant::now();
            let end = self.list_and_watch(cluster, &handle).await;
            if started.elapsed() > HEALTHY_AFTER {
                delays.reset();
            }

            match end {
                End::Expired => sleep(delays.next_delay()).await,
                End::Polling => {
                    handle(Update::Polling);
                    delays.reset();
                    sleep(POLL_EVERY).await;
                }
                End::Failed(fault) => {
                    let retry_at = cluster.throttle.retry_at(&fault, &mut delays);
                    handle(Update::Failed(fault));
                    sleep_until(retry_at).await;
                }
            }
        }
    }

    async fn list_and_watch(&self, cluster: &Cluster, handle: &impl Fn(Update<T>)) -> End {
        let listing_turn = cluster.listings.acquire().await;
        cluster.pause.over().await;
        let config = self.selection.clone().page_size(PAGE_SIZE).timeout(WATCH_SECONDS);
        let mut events = pin!(watcher((self.api)(), config));
        let mut items = Vec::new();
        loop {
            match timeout(PAGE_TIMEOUT, events.next()).await {
                Ok(Some(Ok(Event::InitApply(object)))) => items.push(self.item(object)),
                Ok(Some(Ok(Event::InitDone))) => break,
                Ok(Some(Ok(_))) => {}
                Ok(Some(Err(error))) => return end_of(cluster, error),
                Ok(None) | Err(_) => return End::Failed(cluster.timed_out(PAGE_TIMEOUT)),
            }
        }
        drop(listing_turn);
        handle(Update::Listed(items));

        let Ok(_watching) = cluster.watches.try_acquire() else {
            return End::Polling;
        };
        let mut resumed = Instant::now();
        loop {
            match events.next().await {
                // A balancer resets idle connections. The watcher resumes from its last version.
                Some(Err(watcher::Error::WatchFailed(_))) if resumed.elapsed() > RESUME_EVERY => {
                    resumed = Instant::now();
                }
                Some(Ok(Event::Apply(object))) => handle(Update::Applied(self.item(object))),
                Some(Ok(Event::Delete(object))) => handle(Update::Deleted(self.item(object))),
                Some(Ok(_)) | None => return End::Expired,
                Some(Err(error)) => return end_of(cluster, error),
            }
        }
    }

    fn item(&self, object: K) -> Item<T> {
        let namespace = object.namespace().unwrap_or_default();
        Item { namespace, name: object.name_any(), value: (self.reduce)(object) }
    }
}

fn end_of(cluster: &Cluster, error: watcher::Error) -> End {
    let error = match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => error,
        watcher::Error::WatchError(status) => kube::Error::Api(status),
        watcher::Error::NoResourceVersion => return End::Failed(cluster.unreachable(error.to_string())),
    };
    match cluster.fault(&error) {
        fault if fault.code() == Some(410) => End::Expired,
        fault => End::Failed(fault),
    }
}
