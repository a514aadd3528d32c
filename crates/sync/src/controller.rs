//! Queues each Kubernetes object that a change in Pi or in Kubernetes affects, for `work`.
//!
//! `observe` keeps `cache` equal to Kubernetes. `kube`'s `Controller` is not used: it needs an
//! object for each unit of work, and a *copy* (the Secret for a secret in Pi) may not exist yet.

mod cache;
mod events;
mod former;
mod later;
mod observe;
mod queue;
mod reconcile;
mod work;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use k8s_openapi::api::core::v1::Secret;

use self::cache::Cache;
use self::events::Events;
use self::former::Formers;
use self::queue::{Key, Kind, Queue};
use crate::Options;
use crate::kubernetes::Cluster;
use crate::plan::{Identity, Observed, Payloads};
use crate::region::{ALL_NAMESPACES, Changes, PiNamespace, Region};
use crate::regions::Regions;
use crate::report::Report;

pub(crate) struct Controller<'a> {
    options: &'a Options,
    /// The label selector for namespaces, in its canonical form.
    selector: Option<String>,
    /// The first region, which owns the copies.
    region: &'a Region<'a>,
    later: &'a [Region<'a>],
    cluster: &'a Cluster,
    report: &'a Report<'a>,
    /// The mark on the copies of a sync that watches all namespaces. See `former`.
    identity: RefCell<Option<Rc<Identity>>>,
    /// False until the sync has asked for its identity. It writes nothing before that.
    has_asked_identity: Cell<bool>,
    formers: RefCell<Formers>,
    cache: RefCell<Cache>,
    payloads: RefCell<Payloads>,
    queue: Queue,
    events: Events,
}

impl<'a> Controller<'a> {
    /// Runs the watches of both sides and the queue. Never returns.
    pub(crate) async fn run(
        options: &'a Options,
        regions: &'a Regions<'a>,
        cluster: &'a Cluster,
        report: &'a Report<'a>,
    ) {
        let selector =
            options.selector.as_ref().filter(|selector| !selector.is_everything()).map(ToString::to_string);
        let (queue, requests) = Queue::new();
        let (identity, has_asked_identity, formers, cache, payloads, events) = Default::default();
        let this = Controller {
            options,
            selector,
            region: &regions.first,
            later: &regions.later,
            cluster,
            report,
            identity,
            has_asked_identity,
            formers,
            cache,
            payloads,
            queue,
            events,
        };

        let on_change = |changes: &Changes<'_>| this.sources_changed(changes);
        let work = async |key: Key| this.work_on(&key).await;
        tokio::join!(
            regions.follow(&on_change),
            cluster.follow_credential(report),
            this.follow_identity(),
            this.follow_doubts(),
            this.observe(),
            this.send_events(),
            this.queue.run(requests, work),
        );
    }

    fn observed(&self, secret: Secret) -> Observed {
        self.payloads.borrow_mut().observe(secret)
    }

    /// Whether one watch covers all namespaces, which needs a ClusterRoleBinding.
    fn is_cluster_wide(&self) -> bool {
        self.options.rules.has_pattern() || self.selector.is_some()
    }

    /// The namespace of the watches that cover `namespace`; empty for all.
    fn scope_of<'n>(&self, namespace: &'n str) -> &'n str {
        if self.is_cluster_wide() { "" } else { namespace }
    }

    /// The sources of a Kubernetes namespace, in the order of its rules.
    fn sources_of<'n>(&'n self, namespace: &'n str) -> Vec<PiNamespace<'n>> {
        let sources = self.options.rules.sources_of(namespace);
        sources.into_iter().filter_map(|source| self.region.source(source)).collect()
    }

    /// Queues the objects that a change in Pi affects.
    fn sources_changed(&self, changes: &Changes<'_>) {
        // The queue counts the writes to each object, and takes too many for a sign that another
        // client keeps undoing them. A change in Pi is a valid reason for a write, so the count
        // starts over. Otherwise a quick series of updates would be blocked as such a conflict.
        self.queue.forget_writes();
        self.enqueue_former_copies(changes);
        for namespace in self.known_namespaces() {
            for source in self.options.rules.sources_of(&namespace) {
                match changes {
                    Changes::Unknown(scope) if [source, ALL_NAMESPACES].contains(scope) => {
                        self.enqueue_namespace(&namespace);
                    }
                    Changes::Secrets(names) if names.contains_key(source) => {
                        self.enqueue_secrets(&namespace, &names[source]);
                    }
                    Changes::Unknown(_) | Changes::Secrets(_) => {}
                }
            }
        }
    }

    /// The namespaces that get secrets, and those that may have copies from earlier settings.
    fn known_namespaces(&self) -> BTreeSet<String> {
        let cache = self.cache.borrow();
        let mut known: BTreeSet<String> = cache.selected.iter().cloned().collect();
        if self.is_cluster_wide() {
            known.extend(cache.namespaces().cloned());
        }
        known
    }

    /// Queues every object of a namespace.
    fn enqueue_namespace(&self, namespace: &str) {
        let views = Vec::from_iter(self.sources_of(namespace).iter().filter_map(PiNamespace::latest));
        let mut names = BTreeSet::from_iter(views.iter().flat_map(|view| view.secrets.keys().cloned()));
        names.extend(self.cache.borrow().secrets.within(namespace).map(|(name, _)| name.clone()));
        names.extend(self.queue.pending_secrets(namespace));
        self.enqueue_secrets(namespace, &names);
        self.announce_if_in_sync(namespace);
    }

    /// Queues Secrets, and the service accounts that may refer to them.
    fn enqueue_secrets<'n>(&self, namespace: &str, names: impl IntoIterator<Item = &'n String>) {
        for name in names {
            self.queue.enqueue(Key::new(namespace, Kind::Secret, name));
        }
        self.enqueue_accounts(namespace);
    }

    fn enqueue_accounts(&self, namespace: &str) {
        for account in &self.options.service_accounts {
            self.queue.enqueue(Key::new(namespace, Kind::Account, account.as_str()));
        }
    }
}
