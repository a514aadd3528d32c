//! The payload format: a Docker configuration with registry credentials (`.dockerconfigjson`).
//!
//! - [`write()`] produces the same bytes as `kubectl create secret docker-registry`.
//! - [`check`] validates a payload before it is stored. Kubernetes' kubelet drops *all* of a pod's
//!   pull secrets if one is malformed, and silently ignores entries that never match.
//! - [`shorten()`] removes redundancy from an oversized payload.
//! - [`Keyring`] finds the credentials for an image by Kubernetes' rules. [`registry`] normalizes
//!   addresses, and [`ImageName`] normalizes image names.
//! - [`Summary`] is the non-secret metadata of a payload.
//!
//! Errors quote at most a registry's address, never a credential. Copies of credentials are wiped
//! on drop, except the temporary ones that `serde_json` makes to unescape a string.

mod expiry;
mod go_url;
mod image;
mod keyring;
mod lint;
mod read;
mod shorten;
mod summary;
mod write;

pub use image::ImageName;
pub use keyring::{Ambiguous, Entry, Keyring, registry};
pub use lint::check;
pub use shorten::{Shortened, shorten};
pub use summary::Summary;
pub use write::{Credential, write};

/// The API's name for the payload field, used in errors.
pub(crate) const FIELD: &str = "payload";
