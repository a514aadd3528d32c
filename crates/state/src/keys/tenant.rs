//! A tenant's record: its quotas, its counts and the bounds of its two *feeds*, which hold the
//! latest changes of its secrets and of its pods for watches.

use minicbor::{Decode, Encode};
use pi_types::limits::{PODS_QUOTA_DEFAULT, SECRETS_QUOTA_DEFAULT};

use crate::codec;

/// A tenant's quotas and counts, across all its namespaces. A record that equals the default is not
/// stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct Tenant {
    /// The quota of secrets that an operator has set. `None` follows the default quota, even if a
    /// later release changes that.
    #[n(0)]
    pub secrets_max: Option<u32>,
    /// The number of secrets.
    #[n(1)]
    pub secrets: u32,
    /// The number of requests whose answers are stored for retries.
    #[n(2)]
    pub requests: u32,
    // Fields 3 to 6 are the `Bounds` of the secrets' feed, stored without nesting.
    #[n(3)]
    events: u64,
    #[n(4)]
    first: u64,
    #[n(5)]
    last: u64,
    #[n(6)]
    compacted: u64,
    /// The number of pods. `codec::optional` stores a default value as absent, so that a record
    /// which does not use a later field keeps the bytes that it had before the field existed.
    #[cbor(n(7), with = "codec::optional", has_nil)]
    pub pods: u32,
    #[cbor(n(8), with = "codec::optional", has_nil)]
    pod_feed: Bounds,
    #[n(9)]
    pub pods_max: Option<u32>,
    /// The number of earlier payloads that are kept for rollbacks.
    #[cbor(n(10), with = "codec::optional", has_nil)]
    pub versions: u32,
}

/// Each feed has its own limit, so that changes of pods do not evict the history of secrets.
#[derive(Clone, Copy)]
pub(crate) enum Feed {
    Secrets,
    Pods,
}

/// Which changes a feed holds: `events` of them, from the revision `first` to the revision `last`.
/// `compacted` is the revision of the last change that was evicted, or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct Bounds {
    #[n(0)]
    pub events: u64,
    #[n(1)]
    pub first: u64,
    #[n(2)]
    pub last: u64,
    #[n(3)]
    pub compacted: u64,
}

impl Tenant {
    pub(crate) fn secrets_quota(&self) -> u32 {
        self.secrets_max.unwrap_or(SECRETS_QUOTA_DEFAULT)
    }

    pub(crate) fn pods_quota(&self) -> u32 {
        self.pods_max.unwrap_or(PODS_QUOTA_DEFAULT)
    }

    pub(crate) fn bounds(&self, feed: Feed) -> Bounds {
        let Self { events, first, last, compacted, .. } = *self;
        match feed {
            Feed::Secrets => Bounds { events, first, last, compacted },
            Feed::Pods => self.pod_feed,
        }
    }

    pub(crate) fn set_bounds(&mut self, feed: Feed, bounds: Bounds) {
        let Bounds { events, first, last, compacted } = bounds;
        match feed {
            Feed::Secrets => *self = Self { events, first, last, compacted, ..*self },
            Feed::Pods => self.pod_feed = bounds,
        }
    }
}
