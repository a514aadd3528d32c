//! Lists and watches one kind of object with `kube`'s watcher.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use http::Request;
use kube::client::Body;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::{BoxError, service_fn};

use super::{Cluster, REQUEST_TIMEOUT};
use crate::fault::{Fault, delays};

const POLL_EVERY: Duration = Duration::from_secs(60);
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Objects in one answer. A page is parsed as a whole, so this bounds the memory of a listing.
const PAGE_SIZE: u32 = 250;
/// How long the server keeps a watch open. A dead connection is noticed after this time.
const WATCH_SECONDS: u32 = 120;
/// After a watch that lasted this long, the retry delays start again from the shortest.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// A watch that breaks or ends more often than this is reported, and begins again with a listing.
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
    pub api: &'a dyn Fn(Client) -> Api<K>,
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
        let mut events = pin!(watcher((self.api)(guarded(cluster.client())), config));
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

/// A client for one watcher, whose watch request fails if it gets no answer, or follows the last
/// one too soon. `kube` would repeat such requests for ever, without a pause or an error.
fn guarded(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let mut last_watch: Option<Instant> = None;
    let send = move |request: Request<Body>| {
        let is_watch = request.uri().query().is_some_and(|it| it.split('&').any(|pair| pair == "watch=true"));
        let is_early =
            is_watch && last_watch.replace(Instant::now()).is_some_and(|at| at.elapsed() < RESUME_EVERY);
        let client = client.clone();
        async move {
            if is_early {
                return Err(BoxError::from(
                    "the watch ended immediately. Check that a proxy allows long responses",
                ));
            }
            // The deadline covers only the headers of the answer.
            let deadline = if is_watch { REQUEST_TIMEOUT } else { PAGE_TIMEOUT };
            match timeout(deadline, client.send(request)).await {
                Ok(answer) => Ok(answer?),
                Err(_) => Err(format!("no response within {} s", deadline.as_secs()).into()),
            }
        }
    };
    Client::new(service_fn(send), namespace)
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

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http::Response;
    use k8s_openapi::api::core::v1::Namespace;

    use super::*;

    /// Follows a server for a minute that answers each watch after `delay`, and ends it there.
    /// Returns the number of watch requests, and the first failure.
    async fn follow_for_a_minute(delay: Duration) -> (usize, String) {
        let watches = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&watches);
        let server = service_fn(move |request: Request<Body>| {
            let is_watch = request.uri().to_string().contains("watch=true");
            assert!(counted.fetch_add(usize::from(is_watch), Ordering::Relaxed) < 1_000);
            async move {
                if is_watch {
                    sleep(delay).await;
                }
                let body =
                    if is_watch { "" } else { r#"{"metadata": {"resourceVersion": "1"}, "items": []}"# };
                Ok::<_, BoxError>(Response::new(Body::from(body.as_bytes().to_vec())))
            }
        });

        let cluster = Cluster::with_client(Client::new(server, "default"));
        let feed = Feed { api: &Api::<Namespace>::all, selection: watcher::Config::default(), reduce: &drop };
        let failures = RefCell::new(Vec::new());
        let handle = |update| {
            if let Update::Failed(fault) = update {
                failures.borrow_mut().push(fault.to_string());
            }
        };
        timeout(Duration::from_secs(60), feed.follow(&cluster, handle)).await.unwrap_err();
        (watches.load(Ordering::Relaxed), failures.take().remove(0))
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_ends_immediately_or_hangs_is_reported_and_repeated_slowly() {
        let (watches, failure) = follow_for_a_minute(Duration::ZERO).await;
        assert!(watches < 20 && failure.contains("the watch ended immediately"), "{watches}: {failure}");

        let (watches, failure) = follow_for_a_minute(Duration::from_secs(3_600)).await;
        assert!(watches == 4 && failure.ends_with("no response within 15 s"), "{watches}: {failure}");
    }
}
