//! Domain types, their validation, every limit, and the `.dockerconfigjson` format.
//!
//! The state machine, services and clients all share this crate, so it uses no IO, clock,
//! randomness, async or wire types. Validated types have private fields and a fallible constructor
//! that returns [`Invalid`].
//!
//! Types that the state machine stores implement minicbor's `Encode` and `Decode`, and decoding
//! validates them. Their encoding is a disk format, pinned by the test `stored_bytes` of
//! `pi-state`. A [`Payload`] has no encoding.
//!
//! - [`limits`]: every limit with its reason.
//! - Names such as [`SecretName`] and [`TenantId`], and ids such as [`Uid`] and [`RequestId`].
//! - [`credential`] and [`authorize`]: API credentials and the permission table.
//! - [`shares`]: dividing a bounded table between tenants and their callers.
//! - [`Labels`], [`Annotations`] and [`Selector`].
//! - [`pod`]: `v1 Pod` manifests, status and events.
//! - [`Payload`] and [`docker_config`]: a secret's content, and matching it with images.
//! - [`document`]: JSON and YAML trees that keep duplicate keys and wipe their strings.
//! - [`backup_name`]: the names of backup files.
//! - [`phrases`]: the released texts that our programs recognize.
//! - [`text`]: decoding files and passwords from UTF-8 or UTF-16.
//! - [`terminal`] and [`duration`]: escaping, shell quoting, and durations such as `1m30s`.
//!
//! Existence and quota checks are in `pi-state`, encryption in `pi-seal`, and error codes in
//! `pi-proto`.
//!
//! **Invariants:**
//! - A value of a validated type is valid: its one constructor and its CBOR decoding both check it.
//! - Operators, gateways and nodes have no permission for a tenant's secrets.

#![warn(unreachable_pub)]

pub mod authorize;
pub mod backup_name;
pub mod credential;
pub mod docker_config;
pub mod document;
pub mod duration;
pub mod limits;
pub mod phrases;
pub mod pod;
pub mod revocation;
pub mod shares;
pub mod terminal;
pub mod text;

mod id;
mod invalid;
mod kubernetes;
mod labels;
mod name;
mod namespace_list;
mod payload;
mod selector;

pub use id::{RequestId, SeedId, Uid};
pub use invalid::Invalid;
pub use labels::{Annotations, Labels};
pub use name::{ClusterName, Namespace, PodName, PrincipalName, RegionName, SecretName, TenantId};
pub use namespace_list::NamespaceList;
pub use payload::Payload;
pub use selector::Selector;

/// The only supported secret type: a Docker configuration with registry logins.
pub const SECRET_TYPE: &str = "kubernetes.io/dockerconfigjson";

/// The payload's key in a Kubernetes secret's `data`.
pub const PAYLOAD_KEY: &str = ".dockerconfigjson";

/// The default registry: Docker Hub, in the spelling that every kubelet recognizes.
pub const DEFAULT_SERVER: &str = "https://index.docker.io/v1/";

/// The default namespace.
pub const DEFAULT_NAMESPACE: &str = "default";
