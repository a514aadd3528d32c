//! Reads of the change feeds, for watches. A feed holds the latest changes of a tenant's secrets or
//! pods, by revision. `compacted` in its bounds is the revision of the last evicted change.

use pi_types::TenantId;
use pi_types::limits::FEED_EVENTS_PER_TENANT_MAX;

use super::{ChangeKind, read_tenant};
use crate::codec::Record;
use crate::keys::tenant::{Bounds, Feed};
use crate::keys::{FeedTable, POD_FEED, SECRET_FEED};
use crate::{Fatal, Header, PodMeta, Read, SecretMeta};

/// One change of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision of the change. For a deletion it is greater than `secret.revision`.
    pub revision: u64,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The secret after the change, or before its deletion.
    pub secret: SecretMeta,
}

/// One change of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodChange {
    /// The revision of the change. For a deletion it is greater than `pod.revision`.
    pub revision: u64,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The pod after the change, or before its deletion.
    pub pod: PodMeta,
}

/// Some of the requested changes were evicted, or the revision is from before a restore. The
/// watcher must list again and continue from the list's revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the requested revision is too old; the oldest available is {oldest}")]
pub struct TooOld {
    /// The lowest revision that a watch can continue from.
    pub oldest: u64,
}

/// The end of a tenant's feed of secrets at one moment. The default is that of an empty feed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct FeedEnd(Bounds);

impl FeedEnd {
    /// The revision of the last change; 0 if there is none.
    pub fn revision(self) -> u64 {
        self.0.last
    }

    /// Whether the feed got exactly one change after `earlier`. A caller that knows this change can
    /// then update its cache without reading the feed.
    pub fn is_next_after(self, Self(earlier): Self) -> bool {
        let Self(now) = self;
        // `events` is the number of stored changes, and `first` the revision of the oldest.
        if earlier.events < FEED_EVENTS_PER_TENANT_MAX {
            now.events == earlier.events + 1 && now.compacted == earlier.compacted
        } else {
            // Each change of a full feed evicts the oldest one. So after exactly one change, the
            // last evicted change is the one that was the oldest before.
            now.compacted == earlier.first
        }
    }
}

/// The current end of a tenant's feed of secrets. Much cheaper than [`changes`].
pub fn feed_end(state: &dyn Read, tenant: &TenantId) -> Result<FeedEnd, Fatal> {
    Ok(FeedEnd(read_tenant(state, tenant)?.bounds(Feed::Secrets)))
}

type Changes<C> = Result<Result<Vec<C>, TooOld>, Fatal>;

/// The first `limit` changes of a tenant's secrets after the revision `after`, in order.
pub fn changes(state: &dyn Read, tenant: &TenantId, after: u64, limit: usize) -> Changes<Change> {
    let change = |revision, kind, secret| Change { revision, kind, secret };
    read(state, Feed::Secrets, SECRET_FEED, tenant, after, limit, change)
}

/// The first `limit` changes of a tenant's pods after the revision `after`, in order.
pub fn pod_changes(state: &dyn Read, tenant: &TenantId, after: u64, limit: usize) -> Changes<PodChange> {
    let change = |revision, kind, pod| PodChange { revision, kind, pod };
    read(state, Feed::Pods, POD_FEED, tenant, after, limit, change)
}

fn read<T: Clone + Record, C>(
    state: &dyn Read,
    feed: Feed,
    table: FeedTable<'_, T>,
    tenant: &TenantId,
    after: u64,
    limit: usize,
    change: fn(u64, ChangeKind, T) -> C,
) -> Changes<C> {
    let bounds = read_tenant(state, tenant)?.bounds(feed);
    // A restore raises `revision_base` above all earlier revisions, so older watches list again.
    let oldest = bounds.compacted.max(Header::read(state)?.revision_base);
    if after < oldest {
        return Ok(Err(TooOld { oldest }));
    }
    if after >= bounds.last {
        return Ok(Ok(Vec::new()));
    }
    let range = table.under(tenant).after(Some(table.key((tenant, after))));
    let changes = range.take(state, limit, |key, value| {
        let (_, revision) = table.decode_key(key)?;
        let entry = table.decode(key, value)?;
        Ok(Some(change(revision, entry.kind, entry.meta.into_owned())))
    })?;
    Ok(Ok(changes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The end of a feed after this many changes, at the revisions 10, 20, 30 and so on.
    fn after(changes: u64) -> FeedEnd {
        let events = changes.min(FEED_EVENTS_PER_TENANT_MAX);
        let evicted = changes - events;
        let first = if changes == 0 { 0 } else { 10 * (evicted + 1) };
        FeedEnd(Bounds { events, first, last: 10 * changes, compacted: 10 * evicted })
    }

    #[test]
    fn a_single_change_is_recognised_before_and_after_the_feed_is_full() {
        let counts = || 0..3 * FEED_EVENTS_PER_TENANT_MAX;
        for (earlier, now) in counts().flat_map(|earlier| counts().map(move |now| (earlier, now))) {
            assert_eq!(after(now).is_next_after(after(earlier)), now == earlier + 1, "{earlier} to {now}");
        }
    }
}
