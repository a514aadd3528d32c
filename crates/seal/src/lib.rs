//! Envelope encryption of payloads: *sealed* (encrypted) before Raft sees them, *opened* on reads.
//!
//! A region has a *seed*, which a key management service (KMS) wraps for storage in the replicated
//! state. Each node unwraps it at startup, and each write derives its own key from it. Log, state,
//! snapshots, backups and peers see only ciphertext, and no payload needs a KMS call. See
//! `OVERVIEW.md` for details.
//!
//! - [`SealContext`] binds a payload to its secret.
//! - [`Keyring`] seals and opens payloads in the format of [`envelope`].
//! - [`kms`] has the providers that wrap seeds, and the monitor that polls them.
//! - [`health`] decides how long a KMS outage is tolerated.
//! - [`Config`] is the `[seal]` section.
//!
//! The node and its state machine choose the active seed, reseal payloads and authorize access.
//!
//! - **Invariant:** only `pi-region` links this crate, so no other binary can open stored payloads.
//! - **Invariant:** seeds and keys have no `Debug`, `Display` or `Serialize`, and are wiped when
//!   dropped. No error contains a seed, a key or plaintext.

#![warn(unreachable_pub)]

pub mod config;
mod context;
pub mod envelope;
pub mod health;
mod keyring;
pub mod kms;
mod random;
mod seed;

pub use config::Config;
pub use context::SealContext;
pub use envelope::{OpenError, SealError};
pub use keyring::{Keyring, seed_id_of};
pub use kms::Kms;
pub use random::{NoRandomness, Random, SystemRandom};
pub use seed::{Seed, SeedId, WrappedSeed};
