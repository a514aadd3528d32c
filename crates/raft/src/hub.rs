//! Wakes the watches that a change concerns, and no others. A watch subscribes through
//! `Replica::subscribe`, and `machine.rs` publishes after each applied batch of log entries.
//!
//! A [`Subscription`] learns only the names of what has changed, and its watch reads the rest from
//! the state. Memory is proportional to the number of watches, which the services limit.
//!
//! **Invariant:** a change is readable before it is published. So a view that is taken after
//! [`Subscription::take`] has every change that a later `take` does not report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pi_state::Applied;
use pi_state::query::{PodPath, SecretPath};
use pi_types::TenantId;
use pi_types::credential::NodeName;
use tokio::sync::watch;

/// The most pods that [`Changes`] names. Beyond that, it reports that all may have changed.
const PODS_MAX: usize = 4_096;

/// A part of the state whose changes wake a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// All secrets of a tenant.
    Secrets(TenantId),
    /// All pods of a tenant.
    Pods(TenantId),
    /// A kubelet's machine, and the pods that are bound to it.
    Machine(NodeName),
    /// One secret, which need not exist.
    Secret(SecretPath),
}

/// What has changed for a [`Subscription`]. A tenant's topics add no names, because the tenant's
/// change feeds have them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Whether anything else may have changed too, as after a snapshot.
    pub all: bool,
    /// The pods of a [`Topic::Machine`] that have come, changed or left.
    pub pods: BTreeSet<PodPath>,
    /// The secret of each [`Topic::Secret`] that has changed.
    pub secrets: BTreeSet<SecretPath>,
}

/// Collects a subscription's changes, and wakes it.
type Inbox = watch::Sender<Changes>;

#[derive(Default)]
pub(crate) struct WatchHub {
    /// The inboxes by topic, and then by the id of their subscription. Both maps are ordered, so
    /// that each run of a simulation wakes the watches in the same order.
    topics: Mutex<BTreeMap<Topic, BTreeMap<u64, Inbox>>>,
    next_id: AtomicU64,
}

/// Receives the changes of some topics until it is dropped.
pub struct Subscription {
    hub: Arc<WatchHub>,
    id: u64,
    topics: BTreeSet<Topic>,
    inbox: Inbox,
    woken: watch::Receiver<Changes>,
}

impl WatchHub {
    pub(crate) fn subscribe(self: &Arc<Self>, topic: Topic) -> Subscription {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (inbox, woken) = watch::channel(Changes::default());
        let mut subscription = Subscription { hub: self.clone(), id, topics: BTreeSet::new(), inbox, woken };
        subscription.add(topic);
        subscription
    }

    /// Wakes the subscriptions that a batch concerns. Its changes must already be readable.
    pub(crate) fn publish(&self, applied: &Applied) {
        let topics = self.topics.lock();
        if topics.is_empty() {
            return;
        }
        let wake = |topic: Topic, note: &dyn Fn(&mut Changes)| {
            for inbox in topics.get(&topic).into_iter().flat_map(BTreeMap::values) {
                inbox.send_modify(note);
            }
        };

        for path in &applied.secrets {
            wake(Topic::Secrets(path.tenant.clone()), &|_| {});
            wake(Topic::Secret(path.clone()), &|changes| _ = changes.secrets.insert(path.clone()));
        }
        for path in &applied.pods {
            wake(Topic::Pods(path.tenant.clone()), &|_| {});
        }
        for (machine, pods) in &applied.machines {
            wake(Topic::Machine(machine.clone()), &|changes| changes.add_pods(pods));
        }
    }

    /// Wakes all subscriptions, after a snapshot has replaced the state.
    pub(crate) fn publish_all(&self) {
        for inbox in self.topics.lock().values().flat_map(BTreeMap::values) {
            inbox.send_modify(|changes| changes.all = true);
        }
    }

    fn unsubscribe(&self, topic: &Topic, id: u64) {
        let mut topics = self.topics.lock();
        let Some(inboxes) = topics.get_mut(topic) else { return };
        inboxes.remove(&id);
        if inboxes.is_empty() {
            topics.remove(topic);
        }
    }
}

impl Subscription {
    /// Waits until a topic has changed since the last [`Self::take`]. Safe to cancel.
    pub async fn changed(&mut self) {
        self.woken.changed().await.expect("the subscription has a sender of its own");
    }

    /// The changes since the last call. To miss none, call this before reading the state.
    pub fn take(&mut self) -> Changes {
        self.woken.mark_unchanged();
        let mut taken = Changes::default();
        self.inbox.send_if_modified(|changes| {
            taken = std::mem::take(changes);
            false
        });
        taken
    }

    /// Adds a [`Topic::Secret`]. The secret counts as changed, because the caller has found its
    /// name in a view that may be outdated by now.
    pub fn add_secret(&mut self, path: SecretPath) {
        self.add(Topic::Secret(path.clone()));
        self.inbox.send_modify(|changes| _ = changes.secrets.insert(path));
    }

    /// Removes a [`Topic::Secret`].
    pub fn remove_secret(&mut self, path: SecretPath) {
        let topic = Topic::Secret(path);
        self.hub.unsubscribe(&topic, self.id);
        self.topics.remove(&topic);
    }

    fn add(&mut self, topic: Topic) {
        self.hub.topics.lock().entry(topic.clone()).or_default().insert(self.id, self.inbox.clone());
        self.topics.insert(topic);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        for topic in &self.topics {
            self.hub.unsubscribe(topic, self.id);
        }
    }
}

impl Changes {
    fn add_pods(&mut self, pods: &[PodPath]) {
        self.pods.extend(pods.iter().cloned());
        if self.pods.len() > PODS_MAX {
            self.pods.clear();
            self.all = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use pi_state::query::ObjectPath;

    use super::*;

    fn path<N: std::str::FromStr<Err: std::fmt::Debug>>(tenant: &str, name: &str) -> ObjectPath<N> {
        let (tenant, namespace) = (tenant.parse().unwrap(), "default".parse().unwrap());
        ObjectPath { tenant, namespace, name: name.parse().unwrap() }
    }

    fn of_secret(tenant: &str, name: &str) -> Applied {
        Applied { secrets: [path(tenant, name)].into(), ..Applied::default() }
    }

    fn of_pod(tenant: &str, name: &str, machine: &str) -> Applied {
        let pods = vec![path(tenant, name)];
        Applied { machines: [(machine.parse().unwrap(), pods.clone())].into(), pods, ..Applied::default() }
    }

    fn machine(hub: &Arc<WatchHub>) -> Subscription {
        hub.subscribe(Topic::Machine("m1".parse().unwrap()))
    }

    fn is_woken(subscription: &mut Subscription) -> bool {
        subscription.changed().now_or_never().is_some()
    }

    #[test]
    fn a_change_wakes_only_the_subscriptions_that_it_concerns() {
        let hub = Arc::new(WatchHub::default());
        let acme = || "acme".parse().unwrap();
        let mut all =
            [hub.subscribe(Topic::Secrets(acme())), hub.subscribe(Topic::Pods(acme())), machine(&hub)];
        all[2].add_secret(path("acme", "key"));
        all[2].take();

        for (applied, woken) in [
            (of_secret("zeta", "key"), [false, false, false]),
            (of_secret("acme", "unused"), [true, false, false]),
            (of_secret("acme", "key"), [true, false, true]),
            (of_pod("acme", "web", "m2"), [false, true, false]),
            (of_pod("zeta", "web", "m1"), [false, false, true]),
        ] {
            hub.publish(&applied);
            assert_eq!(all.each_mut().map(is_woken), woken, "{applied:?}");
        }
        let (pods, secrets) = ([path("zeta", "web")].into(), [path("acme", "key")].into());
        assert_eq!(all[2].take(), Changes { all: false, pods, secrets });

        hub.publish_all();
        assert!(all.iter_mut().all(|it| is_woken(it) && it.take().all));
    }

    #[test]
    fn an_added_secret_counts_as_changed_and_a_removed_one_wakes_only_others() {
        let hub = Arc::new(WatchHub::default());
        let mut both = [machine(&hub), machine(&hub)];
        for subscription in &mut both {
            subscription.add_secret(path("acme", "key"));
            assert!(is_woken(subscription));
            assert_eq!(subscription.take().secrets, [path("acme", "key")].into());
        }

        both[0].remove_secret(path("acme", "key"));
        hub.publish(&of_secret("acme", "key"));
        assert_eq!(both.each_mut().map(is_woken), [false, true]);

        drop(both);
        assert!(hub.topics.lock().is_empty());
    }

    #[test]
    fn too_many_changed_pods_count_as_a_change_of_all() {
        let hub = Arc::new(WatchHub::default());
        let mut subscription = machine(&hub);
        for number in 0..=PODS_MAX {
            hub.publish(&of_pod("acme", &format!("p{number}"), "m1"));
        }
        assert_eq!(subscription.take(), Changes { all: true, ..Changes::default() });
    }
}
