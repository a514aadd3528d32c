//! The schema of the state: one [`Table`] for each kind of key, with its key and record types.
//!
//! A key is the ordinal of its table, followed by the parts of the key (see [`key`]). Ordinals are
//! stored on disk: never change or reuse one. 0x04 and 0x06 are retired. The state machine owns
//! 0x01 to 0x7f. The storage may use all other first bytes, and the digest ignores them.

#[cfg(test)]
mod arbitrary;
pub(crate) mod credential;
pub(crate) mod header;
mod key;
pub(crate) mod records;
pub(crate) mod request;
pub(crate) mod secret;
mod table;
pub(crate) mod tenant;
#[cfg(test)]
mod tests;

use pi_types::credential::{AccessKeyId, NodeName};
use pi_types::{Namespace, PodName, PrincipalName, RequestId, SecretName, SeedId, TenantId, Uid};

use crate::{MachineMeta, PodMeta, SecretMeta, Version};
use credential::StoredCredential;
use header::Header;
use records::{
    AuditHead, Binding, Empty, Events, FeedEntry, IndexedVersion, Manifest, NodeIds, Reserve, Revoked,
    Security, SeedUses, Share, StoredSeed,
};
use request::Request;
use tenant::Tenant;

pub(crate) use key::{Key, Name, scope};
pub(crate) use table::{Range, Table};

/// The first key of the state machine.
pub(crate) const FIRST: &[u8] = &[0x01];
/// The exclusive upper bound of the state machine's keys.
pub(crate) const END: &[u8] = &[0x80];

pub(crate) type PodKey = (TenantId, Namespace, PodName);
/// The last changes of each tenant's secrets or pods, by revision.
pub(crate) type FeedTable<'a, T> = Table<(TenantId, u64), FeedEntry<'a, T>>;

/// The state's revision, time and checksum.
pub(crate) const HEADER: Table<(), Header> =
    Table::new(header::KEY[0], "cannot decode the database's header record");

/// Quotas and counts. The record without a tenant counts the region's own requests.
pub(crate) const TENANTS: Table<Option<TenantId>, Tenant> =
    Table::new(0x02, "cannot decode a tenant's record");

/// Secrets with their sealed payloads.
pub(crate) const SECRETS: Table<(TenantId, Namespace, SecretName), secret::MetaAndPayload> =
    Table::new(0x03, "cannot decode a secret");

/// Answers for retries. A request id begins with its time, so eviction finds the oldest without an
/// index, and new ones are written next to each other, which is cheapest for the storage.
pub(crate) const REQUESTS: Table<(RequestId, Option<TenantId>, PrincipalName), Request<'static>> =
    Table::new(0x05, "cannot decode a stored request");

pub(crate) const SECRET_FEED: FeedTable<'static, SecretMeta> =
    Table::new(0x07, "cannot decode a stored watch event for a secret");

pub(crate) const CREDENTIALS: Table<AccessKeyId, StoredCredential> =
    Table::new(0x08, "cannot decode a credential");

/// An index of [`CREDENTIALS`] by tenant.
pub(crate) const TENANT_CREDENTIALS: Table<(TenantId, AccessKeyId), Empty> =
    Table::new(0x09, "cannot decode an entry in a tenant's list of credentials");

/// Deleted operators' access keys. They are kept so that no node's configuration restores one.
pub(crate) const DELETED_OPERATORS: Table<AccessKeyId, Empty> =
    Table::new(0x0a, "cannot decode the record of a deleted credential");

pub(crate) const SEEDS: Table<SeedId, StoredSeed> = Table::new(0x0b, "cannot decode an encryption seed");

/// The payloads per encryption seed. The counts change often, so they are not in the large `SEEDS`.
///
/// Every seed has a count, so one read shows whether a seed exists. [`SeedId::NONE`] counts
/// unencrypted payloads, and has a record only while there are some.
pub(crate) const SEED_USES: Table<SeedId, SeedUses> =
    Table::new(0x0c, "cannot decode an encryption seed's usage count");

/// The head of each node's audit log, by node id.
pub(crate) const AUDIT_HEADS: Table<u64, AuditHead> =
    Table::new(0x0d, "cannot decode a stored audit log checkpoint");

/// The credential count and active seed. They change rarely, so they are not in the header.
pub(crate) const SECURITY: Table<(), Security> =
    Table::new(0x0e, "cannot decode the database's security metadata record");

/// Pods without manifests and events, so that lists and status reports never read a manifest.
pub(crate) const PODS: Table<PodKey, PodMeta> = Table::new(0x0f, "cannot decode a pod");

pub(crate) const MANIFESTS: Table<PodKey, Manifest<'static>> =
    Table::new(0x10, "cannot decode a pod's manifest");

/// A pod without events has no record.
pub(crate) const POD_EVENTS: Table<PodKey, Events> = Table::new(0x11, "cannot decode a pod's events");

pub(crate) const POD_FEED: FeedTable<'static, PodMeta> =
    Table::new(0x12, "cannot decode a stored watch event for a pod");

/// An index of [`PODS`] by the machine that they are bound to.
pub(crate) const BOUND_PODS: Table<(NodeName, TenantId, Uid), Binding> =
    Table::new(0x13, "cannot decode an entry in the list of pods on a worker machine");

/// An index of the [`PODS`] that wait for a machine.
pub(crate) const UNBOUND_PODS: Table<PodKey, Empty> =
    Table::new(0x14, "cannot decode an entry in the list of unscheduled pods");

pub(crate) const MACHINES: Table<NodeName, MachineMeta> =
    Table::new(0x15, "cannot decode a worker machine's record");

pub(crate) const NODE_IDS: Table<(), NodeIds> =
    Table::new(0x16, "cannot decode the stored list of reserved node ids");

/// The earlier payloads of a name, oldest first. One record holds them all, so that no change needs
/// a scan. A name without any has no record.
pub(crate) const VERSIONS: Table<(TenantId, Namespace, SecretName), Vec<Version>> =
    Table::new(0x23, "cannot decode a secret's version history");

/// An index of [`VERSIONS`] by the revision that replaced or deleted each payload.
pub(crate) const VERSIONS_BY_AGE: Table<(TenantId, Namespace, u64), IndexedVersion> =
    Table::new(0x24, "cannot decode an entry in the database index of old secret versions");

/// Counts [`VERSIONS`] by namespace. A namespace without any has no record.
pub(crate) const VERSION_SHARES: Table<(TenantId, Namespace), Share> =
    Table::new(0x25, "cannot decode a namespace's count of old secret versions");

/// The requests that each credential made while its tenant was at its limit of `REQUESTS`.
pub(crate) const RESERVES: Table<AccessKeyId, Reserve> =
    Table::new(0x26, "cannot decode a credential's count of reserved requests");

/// The latest signed revocation of each credential.
pub(crate) const REVOCATIONS: Table<AccessKeyId, Revoked> =
    Table::new(0x27, "cannot decode a credential's revocation");

/// The time of the latest revocation among each tenant's deleted credentials.
pub(crate) const REVOKED_UP_TO: Table<TenantId, i64> =
    Table::new(0x28, "cannot decode the time of a tenant's last revocation");
