//! Wakes the watch RPCs of a tenant when its secrets or pods change. They subscribe through
//! `Replica::changed`, and `machine.rs` publishes after each applied batch of log entries.
//!
//! Each watched tenant has one channel. It carries only the *revision* (the region's counter of
//! changes) after the tenant's latest change; watchers read the change itself from the state.
//!
//! A channel without watchers is removed at the tenant's next change or by a sweep in `subscribe`.
//! So memory is proportional to the number of watchers, which the services limit.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::Mutex;
use pi_types::TenantId;
use tokio::sync::watch;

/// Tenants are spread over this many locks, because all threads subscribe.
const SHARDS: usize = 16;
/// A shard is swept when it has doubled since the last sweep and has at least this many channels.
const SWEEP_MIN: usize = 64;

#[derive(Default)]
pub(crate) struct WatchHub {
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Default)]
struct Shard {
    channels: BTreeMap<TenantId, watch::Sender<u64>>,
    sweep_at: usize,
}

impl WatchHub {
    /// A receiver that is notified after each batch that changes `tenant`. Its initial value is 0
    /// or an old revision. To miss no change, subscribe before reading the state.
    pub(crate) fn subscribe(&self, tenant: &TenantId) -> watch::Receiver<u64> {
        let mut shard = self.shard(tenant).lock();
        if let Some(sender) = shard.channels.get(tenant) {
            return sender.subscribe();
        }
        if shard.channels.len() >= shard.sweep_at.max(SWEEP_MIN) {
            shard.channels.retain(|_, sender| sender.receiver_count() > 0);
            shard.sweep_at = shard.channels.len() * 2;
        }
        shard.channels.entry(tenant.clone()).or_default().subscribe()
    }

    /// Wakes the watchers of `tenants`. The change must already be readable.
    pub(crate) fn publish(&self, tenants: &[TenantId], revision: u64) {
        for tenant in tenants {
            let mut shard = self.shard(tenant).lock();
            let Some(sender) = shard.channels.get(tenant) else { continue };
            // Fails if the last watcher has left.
            if sender.send(revision).is_err() {
                shard.channels.remove(tenant);
            }
        }
    }

    /// Wakes all watchers, after a snapshot has replaced the state.
    pub(crate) fn publish_all(&self, revision: u64) {
        for shard in &self.shards {
            shard.lock().channels.retain(|_, sender| sender.send(revision).is_ok());
        }
    }

    fn shard(&self, tenant: &TenantId) -> &Mutex<Shard> {
        // Not `RandomState`: the same tenant lands in the same shard in every run of a simulation.
        let mut hasher = DefaultHasher::new();
        tenant.hash(&mut hasher);
        &self.shards[hasher.finish() as usize % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channels(hub: &WatchHub) -> usize {
        hub.shards.iter().map(|shard| shard.lock().channels.len()).sum()
    }

    fn tenant(number: usize) -> TenantId {
        format!("tenant-{number}").parse().unwrap()
    }

    #[test]
    fn a_change_wakes_the_tenants_watchers_and_no_others() {
        let hub = WatchHub::default();
        let (mut one, mut two) = (hub.subscribe(&tenant(1)), hub.subscribe(&tenant(2)));
        hub.publish(&[tenant(1)], 7);
        assert!(one.has_changed().unwrap());
        assert_eq!(*one.borrow_and_update(), 7);
        assert!(!two.has_changed().unwrap());
        hub.publish_all(9);
        assert_eq!((*one.borrow_and_update(), *two.borrow_and_update()), (9, 9));
    }

    #[test]
    fn a_second_watcher_shares_the_channel_and_starts_unchanged() {
        let hub = WatchHub::default();
        let _first = hub.subscribe(&tenant(1));
        hub.publish(&[tenant(1)], 3);
        let second = hub.subscribe(&tenant(1));
        assert_eq!(*second.borrow(), 3);
        assert!(!second.has_changed().unwrap());
        assert_eq!(channels(&hub), 1);
    }

    #[test]
    fn unwatched_channels_are_freed() {
        let hub = WatchHub::default();
        drop(hub.subscribe(&tenant(1)));
        hub.publish(&[tenant(1)], 1);
        assert_eq!(channels(&hub), 0, "freed by the next change");

        for number in 0..10_000 {
            drop(hub.subscribe(&tenant(number)));
        }
        assert!(channels(&hub) <= SHARDS * SWEEP_MIN, "freed by sweeps: {}", channels(&hub));
    }

    #[test]
    fn a_sweep_keeps_watched_channels() {
        let hub = WatchHub::default();
        let watched: Vec<_> = (0..2_000).map(|number| hub.subscribe(&tenant(number))).collect();
        for number in 2_000..10_000 {
            drop(hub.subscribe(&tenant(number)));
        }
        for number in 0..2_000 {
            hub.publish(&[tenant(number)], 5);
        }
        assert!(watched.iter().all(|receiver| *receiver.borrow() == 5));
    }
}
