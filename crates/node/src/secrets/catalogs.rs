//! Keeps an index of each tenant's registries in memory, so that a pull does not read the metadata
//! of every secret. `image.rs` asks it which secrets may match an image, and `advice.rs` which
//! secrets overlap.
//!
//! An index holds no credentials, and is never stale: each use first compares it with the caller's
//! view (snapshot) of the state, and applies the missing changes. They come from the tenant's
//! *change feed*, a bounded list of its latest changes in the state, ordered by revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use indexmap::IndexMap;
use pi_state::query::{self, ChangeKind, FeedEnd, ListQuery};
use pi_state::{Fatal, SecretMeta};
use pi_types::docker_config::{Age, Catalog};
use pi_types::{Namespace, Selector, TenantId};

use crate::core::View;

/// How many tenants have an index. The quota bounds the size of each.
const TENANTS_MAX: usize = 4_096;
/// How many secrets are indexed before other tasks may run.
const SECRETS_PER_YIELD: usize = 32;

/// The indexes of the tenants that this node has served.
#[derive(Default)]
pub(super) struct Catalogs {
    tenants: parking_lot::Mutex<IndexMap<TenantId, Arc<tokio::sync::Mutex<Index>>>>,
}

/// The default is the index of a tenant that never had a secret.
#[derive(Default)]
struct Index {
    /// The tenant's last change that the index includes.
    end: FeedEnd,
    namespaces: BTreeMap<Namespace, Catalog>,
}

impl Catalogs {
    /// Calls `read` with the catalog of a namespace (its secrets by registry), exactly as it is in
    /// `view`.
    ///
    /// `written` is the result of the caller's own write, if any. If that is the only change that
    /// the index lacks, the feed is not scanned.
    pub(super) async fn read<T>(
        &self,
        view: &View,
        tenant: &TenantId,
        namespace: &Namespace,
        written: Option<&SecretMeta>,
        read: impl FnOnce(&Catalog) -> T,
    ) -> Result<T, Fatal> {
        let end = query::feed_end(&**view, tenant)?;
        let shared = self.index_of(tenant);
        let mut index = shared.lock().await;

        if index.end.revision() > end.revision() {
            // A concurrent request has moved the index beyond this view, so build a temporary one.
            drop(index);
            let earlier = Index::scan(view, tenant, Some(namespace), end).await?;
            return Ok(earlier.read(namespace, read));
        }

        // Shortcut: the caller's write is the feed's last change, and the index is one change
        // behind.
        let only_change = written.filter(|it| it.revision == end.revision() && end.is_next_after(index.end));
        if let Some(secret) = only_change {
            index.insert(secret);
        } else if index.end != end && !index.catch_up(view, tenant)? {
            // The change feed no longer reaches back to the index.
            *index = Index::scan(view, tenant, None, end).await?;
        }
        index.end = end;
        Ok(index.read(namespace, read))
    }

    fn index_of(&self, tenant: &TenantId) -> Arc<tokio::sync::Mutex<Index>> {
        let mut tenants = self.tenants.lock();
        if let Some(index) = tenants.get(tenant) {
            return index.clone();
        }
        if tenants.len() >= TENANTS_MAX {
            // Evict a random tenant, because its index can be built again.
            tenants.swap_remove_index(rand::random_range(0..TENANTS_MAX));
        }
        tenants.entry(tenant.clone()).or_default().clone()
    }
}

impl Index {
    /// Indexes the secrets of one namespace, or of all.
    async fn scan(
        view: &View,
        tenant: &TenantId,
        namespace: Option<&Namespace>,
        end: FeedEnd,
    ) -> Result<Self, Fatal> {
        let mut index = Self { end, namespaces: BTreeMap::new() };
        let selector = &Selector::default();
        let mut page = ListQuery { tenant, namespace, selector, after: None, limit: SECRETS_PER_YIELD };
        loop {
            let (secrets, more) = query::list(&**view, &page)?;
            secrets.iter().for_each(|secret| index.insert(secret));
            if !more {
                return Ok(index);
            }
            page.after = secrets.last().map(|last| (last.namespace.clone(), last.name.clone()));
            tokio::task::yield_now().await;
        }
    }

    /// Applies the changes up to `view`. Returns false if the feed no longer has them all.
    fn catch_up(&mut self, view: &View, tenant: &TenantId) -> Result<bool, Fatal> {
        let Ok(changes) = query::changes(&**view, tenant, self.end.revision(), usize::MAX)? else {
            return Ok(false);
        };
        for change in changes {
            if change.kind == ChangeKind::Deleted {
                self.remove(&change.secret);
            } else {
                self.insert(&change.secret);
            }
        }
        Ok(true)
    }

    fn insert(&mut self, secret: &SecretMeta) {
        let catalog = self.namespaces.entry(secret.namespace.clone()).or_default();
        catalog.insert(age_of(secret), secret.summary.as_ref());
    }

    fn remove(&mut self, secret: &SecretMeta) {
        let Some(catalog) = self.namespaces.get_mut(&secret.namespace) else { return };
        catalog.remove(&secret.name);
        if catalog.is_empty() {
            self.namespaces.remove(&secret.namespace);
        }
    }

    fn read<T>(&self, namespace: &Namespace, read: impl FnOnce(&Catalog) -> T) -> T {
        match self.namespaces.get(namespace) {
            Some(catalog) => read(catalog),
            None => read(&Catalog::default()),
        }
    }
}

/// A secret's sort key in a catalog: its creation time and name. Of two otherwise equal logins, a
/// pull gets that of the older secret.
pub(super) fn age_of(secret: &SecretMeta) -> Age {
    Age { create_time_ms: secret.create_time_ms, name: secret.name.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_tenant_replaces_one_index() {
        let catalogs = Catalogs::default();
        for number in 0..TENANTS_MAX + 10 {
            let tenant: TenantId = format!("tenant-{number}").parse().unwrap();
            let index = catalogs.index_of(&tenant);
            assert!(Arc::ptr_eq(&index, &catalogs.index_of(&tenant)));
            assert_eq!(catalogs.tenants.lock().len(), TENANTS_MAX.min(number + 1));
        }
    }
}
