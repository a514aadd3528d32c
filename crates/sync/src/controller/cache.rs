//! What the sync has seen of Kubernetes. A stale entry does no harm, because every write is
//! conditional on the object's resource version.
//!
//! A *scope* is what one watch covers: a namespace, or all namespaces if it is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::plan::{Account, Facts, Observed};

#[derive(Default)]
pub(super) struct Cache {
    /// The namespaces that exist and get secrets.
    pub selected: BTreeSet<String>,
    /// Whether the watch of namespaces works. Otherwise `selected` may lack a matching namespace.
    pub is_selection_current: bool,
    /// All pull secrets, and Secrets of other types that have the name of a secret to be copied.
    pub secrets: Table<Observed>,
    /// The ServiceAccounts for each name in `--service-accounts`.
    pub accounts: BTreeMap<String, Table<Account>>,
    /// The scopes whose watch of Secrets works.
    pub connected: BTreeSet<String>,
    /// The namespaces for which the line "in sync" has been printed.
    pub announced: BTreeSet<String>,
    /// What the sync has inferred or done in each namespace. Most namespaces have no entry.
    facts: BTreeMap<String, Facts>,
}

impl Cache {
    pub(super) fn account(&self, namespace: &str, name: &str) -> Option<Rc<Account>> {
        self.accounts.get(name)?.get(namespace, name)
    }

    /// Lets `work` read the cache, and read and change the facts of a namespace.
    pub(super) fn with_facts<T>(&mut self, namespace: &str, work: impl FnOnce(&Cache, &mut Facts) -> T) -> T {
        let mut facts = self.facts.remove(namespace).unwrap_or_default();
        let result = work(self, &mut facts);
        if facts != Facts::default() {
            self.facts.insert(namespace.to_owned(), facts);
        }
        result
    }

    /// The namespaces that have pull secrets or accounts. One may occur several times.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &String> {
        self.secrets.namespaces().chain(self.accounts.values().flat_map(Table::namespaces))
    }

    pub(super) fn forget(&mut self, namespace: &str) {
        self.announced.remove(namespace);
        self.facts.remove(namespace);
    }

    pub(super) fn secrets_in(&self, namespace: &str) -> impl Iterator<Item = &Observed> {
        self.secrets.within(namespace).map(|(_, observed)| &**observed)
    }
}

/// The objects of one kind, by namespace and name. A scope is a namespace, or empty for all.
pub(super) struct Table<T> {
    objects: BTreeMap<String, BTreeMap<String, Rc<T>>>,
    /// The scopes that have been listed. In these, an object that the table lacks does not exist.
    listed: BTreeSet<String>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Table { objects: BTreeMap::new(), listed: BTreeSet::new() }
    }
}

impl<T> Table<T> {
    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<Rc<T>> {
        self.objects.get(namespace)?.get(name).cloned()
    }

    pub(super) fn within(&self, namespace: &str) -> impl Iterator<Item = (&String, &Rc<T>)> {
        self.objects.get(namespace).into_iter().flatten()
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = &String> {
        self.objects.keys()
    }

    pub(super) fn set(&mut self, namespace: &str, name: &str, value: Option<T>) {
        let objects = self.objects.entry(namespace.to_owned()).or_default();
        match value {
            Some(value) => objects.insert(name.to_owned(), Rc::new(value)),
            None => objects.remove(name),
        };
        if objects.is_empty() {
            self.objects.remove(namespace);
        }
    }

    pub(super) fn is_listed(&self, scope: &str) -> bool {
        self.listed.contains(scope)
    }

    pub(super) fn mark_listed(&mut self, scope: &str) {
        self.listed.insert(scope.to_owned());
    }

    /// Removes a scope, and returns its objects.
    pub(super) fn take(&mut self, scope: &str) -> Table<T> {
        self.listed.remove(scope);
        let objects = match scope {
            "" => std::mem::take(&mut self.objects),
            namespace => self.objects.remove_entry(namespace).into_iter().collect(),
        };
        Table { objects, listed: BTreeSet::new() }
    }
}

impl Table<Observed> {
    /// Stores a Secret. Keeps the ownership labels and annotations that its previous version had.
    pub(super) fn update(&mut self, namespace: &str, name: &str, mut observed: Option<Observed>) {
        if let (Some(observed), Some(before)) = (&mut observed, self.get(namespace, name)) {
            observed.inherit_marks(&before);
        }
        self.set(namespace, name, observed);
    }
}
