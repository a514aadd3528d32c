//! Keeps the cache equal to Kubernetes, and queues the objects that changed there.
//!
//! Namespaces that are given by name have watches of their own, so a RoleBinding in each suffices.
//! A pattern or a selector uses watches of the whole cluster.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Namespace, Secret, ServiceAccount};
use kube::Api;
use kube::runtime::watcher;
use pi_types::SECRET_TYPE;
use tokio::sync::{Notify, watch};

use super::Controller;
use super::queue::{Key, Kind};
use crate::fault::Fault;
use crate::kubernetes::{Feed, Item, Update, scoped};
use crate::plan::{Account, Observed};
use crate::report::Subject;

/// The state of the watches.
struct Observer<'a> {
    controller: &'a Controller<'a>,
    /// Whether each namespace with watches of its own exists.
    exists: BTreeMap<&'a str, watch::Sender<bool>>,
    /// Whether the note that the sync polls instead of watching has been printed.
    has_noted_polling: Cell<bool>,
}

impl<'a> Controller<'a> {
    /// Runs the watches of namespaces, Secrets and service accounts. Never returns.
    pub(super) async fn observe(&'a self) {
        let named = self.options.rules.names().map(|name| (name, watch::Sender::new(false)));
        let exists = if self.is_cluster_wide() { BTreeMap::new() } else { named.collect() };
        let observer = Observer { controller: self, exists, has_noted_polling: Cell::new(false) };

        let scopes = async {
            if self.is_cluster_wide() {
                observer.follow_scope("").await;
            }
            join_all(observer.exists.iter().map(|(name, exists)| observer.follow_named(name, exists))).await;
        };
        tokio::join!(observer.follow_namespaces(), scopes);
    }
}

impl Observer<'_> {
    async fn follow_namespaces(&self) {
        let Controller { cluster, selector, .. } = self.controller;
        let feed = Feed {
            api: &Api::<Namespace>::all,
            selection: watcher::Config { label_selector: selector.clone(), ..watcher::Config::default() },
            reduce: &|namespace| namespace.metadata.deletion_timestamp.is_none(),
        };

        // If all namespaces are given by name and the watch is forbidden, assume they exist.
        let is_optional = !self.controller.is_cluster_wide();
        let forbidden = Notify::new();
        let handle = |update| match update {
            Update::Failed(fault) if is_optional && fault.code() == Some(403) => forbidden.notify_one(),
            Update::Polling if is_optional => forbidden.notify_one(),
            update => self.namespaces_changed(update),
        };
        tokio::select! {
            () = feed.follow(cluster, handle) => {}
            () = forbidden.notified() => {}
        }
        self.controller.report.recovered(&subject("", "namespaces"));
        self.controller.cache.borrow_mut().is_selection_current = true;
        self.exists.keys().for_each(|name| self.select(name, true));
    }

    /// Handles an update whose values say whether a namespace is active, not terminating.
    fn namespaces_changed(&self, update: Update<bool>) {
        let Controller { cache, report, .. } = self.controller;
        let subject = subject("", "namespaces");
        match update {
            Update::Listed(items) => {
                report.recovered(&subject);
                let active: BTreeSet<String> =
                    items.into_iter().filter(|item| item.value).map(|item| item.name).collect();
                cache.borrow_mut().is_selection_current = true;
                for name in self.controller.known_namespaces().union(&active) {
                    self.select(name, active.contains(name));
                    self.controller.enqueue_namespace(name);
                }
            }
            Update::Applied(Item { name, value, .. }) => self.select(&name, value),
            Update::Deleted(Item { name, .. }) => self.select(&name, false),
            Update::Failed(fault) => {
                cache.borrow_mut().is_selection_current = false;
                self.failed(&subject, fault);
            }
            Update::Polling => self.note_polling(&subject),
        }
    }

    /// Records whether a namespace exists and matches the selector.
    fn select(&self, name: &str, is_selected: bool) {
        let Controller { cache, report, .. } = self.controller;
        let was_selected = cache.borrow().selected.contains(name);
        if was_selected == is_selected || self.controller.sources_of(name).is_empty() {
            return;
        }

        if is_selected {
            cache.borrow_mut().selected.insert(name.to_owned());
            report.metrics.namespaces.inc();
        } else {
            let mut cache = cache.borrow_mut();
            cache.selected.remove(name);
            cache.forget(name);
            report.metrics.namespaces.dec();
        }
        self.controller.queue.forget(name);
        self.controller.events.forget(name);
        report.forget(name);

        if let Some(exists) = self.exists.get(name) {
            exists.send_replace(is_selected);
        }
        self.controller.enqueue_namespace(name);
    }

    /// Watches a namespace's objects while it exists. If it is recreated, the back-off starts over.
    async fn follow_named(&self, namespace: &str, exists: &watch::Sender<bool>) {
        let mut exists = exists.subscribe();
        while exists.wait_for(|exists| *exists).await.is_ok() {
            tokio::select! {
                () = self.follow_scope(namespace) => {}
                _ = exists.changed() => {}
            }

            self.set_connected(namespace, false);
            let mut cache = self.controller.cache.borrow_mut();
            cache.secrets.take(namespace);
            cache.accounts.values_mut().for_each(|accounts| _ = accounts.take(namespace));
        }
    }

    /// Watches the pull secrets and the accounts of a namespace, or of all if `scope` is empty.
    async fn follow_scope(&self, scope: &str) {
        let Controller { cluster, options, .. } = self.controller;
        let feed = Feed {
            api: &|client| scoped::<Secret>(client, scope),
            selection: watcher::Config::default().fields(&format!("type={SECRET_TYPE}")),
            reduce: &|secret| self.controller.observed(secret),
        };
        let listed = Notify::new();
        let secrets = feed.follow(cluster, |update| {
            if matches!(update, Update::Listed(_)) {
                listed.notify_one();
            }
            self.secrets_changed(scope, update);
        });

        // Watch the accounts only once the Secrets are listed. If the RoleBinding is missing, only
        // one request is then refused repeatedly, and not one for each account.
        let accounts = async {
            listed.notified().await;
            join_all(options.service_accounts.iter().map(|name| self.follow_account(scope, name.as_str())))
                .await;
        };
        tokio::join!(secrets, accounts);
    }

    fn secrets_changed(&self, scope: &str, update: Update<Observed>) {
        let Controller { cache, report, .. } = self.controller;
        let subject = subject(scope, "secrets");
        match update {
            Update::Listed(items) => {
                report.recovered(&subject);
                self.set_connected(scope, true);
                self.replace_secrets(scope, items);
                self.enqueue_scope(scope);
            }
            Update::Applied(Item { namespace, name, value }) => {
                // The sync's own writes are in the cache already.
                let cached = cache.borrow().secrets.get(&namespace, &name);
                if cached.is_none_or(|cached| cached.version != value.version) {
                    cache.borrow_mut().secrets.update(&namespace, &name, Some(value));
                    self.controller.enqueue_secrets(&namespace, [&name]);
                }
            }
            Update::Deleted(Item { namespace, name, .. }) => {
                cache.borrow_mut().secrets.update(&namespace, &name, None);
                self.controller.enqueue_secrets(&namespace, [&name]);
            }
            Update::Failed(fault) => {
                self.set_connected(scope, false);
                self.failed(&subject, fault);
            }
            Update::Polling => self.note_polling(&subject),
        }
    }

    fn replace_secrets(&self, scope: &str, items: Vec<Item<Observed>>) {
        let mut cache = self.controller.cache.borrow_mut();
        let before = cache.secrets.take(scope);
        for Item { namespace, name, mut value } in items {
            if let Some(before) = before.get(&namespace, &name) {
                value.inherit_marks(&before);
            }
            cache.secrets.set(&namespace, &name, Some(value));
        }
        cache.secrets.mark_listed(scope);
        drop(cache);

        let cache = self.controller.cache.borrow();

        // A Secret that has vanished is queued too: its warning must be cleared, and a service
        // account may still name it.
        for namespace in before.namespaces() {
            let names = before.within(namespace).map(|(name, _)| name);
            let gone = names.filter(|name| cache.secrets.get(namespace, name).is_none());
            self.controller.enqueue_secrets(namespace, gone);
        }
    }

    async fn follow_account(&self, scope: &str, name: &str) {
        let cluster = self.controller.cluster;
        let feed = Feed {
            api: &|client| scoped::<ServiceAccount>(client, scope),
            // A role with `resourceNames` allows a watch only with this selector.
            selection: watcher::Config::default().fields(&format!("metadata.name={name}")),
            reduce: &Account::from,
        };
        feed.follow(cluster, |update| self.account_changed(scope, name, update)).await;
    }

    fn account_changed(&self, scope: &str, name: &str, update: Update<Account>) {
        let Controller { cache, queue, report, .. } = self.controller;
        let subject = subject(scope, &format!("serviceaccounts named {name}"));
        let changed = |namespace: &str, account| {
            cache.borrow_mut().accounts.entry(name.to_owned()).or_default().set(namespace, name, account);
            queue.enqueue(Key::new(namespace, Kind::Account, name));
        };

        match update {
            Update::Listed(items) => {
                report.recovered(&subject);
                if items.is_empty() {
                    report.note(subject.place(), &format!("waiting for serviceaccount/{name} to be created"));
                }
                let mut table = cache.borrow_mut().accounts.remove(name).unwrap_or_default();
                table.take(scope);
                table.mark_listed(scope);
                items.into_iter().for_each(|item| table.set(&item.namespace, name, Some(item.value)));
                cache.borrow_mut().accounts.insert(name.to_owned(), table);
                self.enqueue_scope(scope);
            }
            Update::Applied(item) => changed(&item.namespace, Some(item.value)),
            Update::Deleted(item) => changed(&item.namespace, None),
            Update::Failed(fault) => self.failed(&subject, fault),
            Update::Polling => self.note_polling(&subject),
        }
    }

    fn enqueue_scope(&self, scope: &str) {
        match scope {
            "" => self
                .controller
                .known_namespaces()
                .iter()
                .for_each(|namespace| self.controller.enqueue_namespace(namespace)),
            namespace => self.controller.enqueue_namespace(namespace),
        }
    }

    fn set_connected(&self, scope: &str, is_connected: bool) {
        let connected = &mut self.controller.cache.borrow_mut().connected;
        if is_connected {
            connected.insert(scope.to_owned());
        } else {
            connected.remove(scope);
        }
        self.controller.report.metrics.kubernetes_connected.set(i64::from(!connected.is_empty()));
    }

    /// Reports a failed watch, with the remedy for a missing permission.
    fn failed(&self, subject: &Subject, mut fault: Fault) {
        if let Fault::Answered { code: 403, message } = &mut fault {
            let binding = match subject.namespace.as_str() {
                "" => "clusterrolebinding pi-sync".to_owned(),
                namespace => format!("rolebinding pi-sync -n {namespace}"),
            };
            *message += &format!(
                ". If Helm installed the sync, upgrade the release to create its roles again. Otherwise check \
                 that the ClusterRole pi-sync allows this request. To bind that role to the service \
                 account: `kubectl create {binding} --clusterrole=pi-sync --serviceaccount=pi-sync:pi-sync`"
            );
        }
        self.controller.report.failed(subject, &fault);
    }

    fn note_polling(&self, subject: &Subject) {
        if !self.has_noted_polling.replace(true) {
            let text = "polling Kubernetes once a minute instead of watching it, because there are too many \
                namespaces to watch individually. Select them with --namespace-selector, or with a wildcard \
                such as --namespaces 'shared:team-*'";
            self.controller.report.note(subject.place(), text);
        }
    }
}

/// Names the watch of `objects` in `scope`, for the report of its failures.
fn subject(scope: &str, objects: &str) -> Subject {
    Subject { namespace: scope.to_owned(), what: format!("cannot watch {objects}") }
}
