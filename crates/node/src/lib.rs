//! A node of a region: its services and its background tasks. `pi-region` has the command line.
//!
//! `core` admits requests, reads and proposes. Three parts build on it and do not use each other:
//! `secrets` serves secrets, `pods` serves pods and kubelets, and `operations` serves operators
//! and keeps the region running. [`node`] connects them.
//!
//! Each part has its own context with private fields. The core admits a request, a part's handler
//! validates and executes it, and the core audits the outcome. [`status`] turns a failure into a
//! gRPC status.
//!
//! | directory | job |
//! |---|---|
//! | `core/` | admission: deadline, region, credential, permission and scope |
//! | | the fair queue (`docs/internals/admission.md`); issuers, with their keys and reload |
//! | | consistent reads, proposals, the region's time and the first operator |
//! | | the driver of the leader's periodic work |
//! | `secrets/` | secrets and their rollbacks; a tenant's quota |
//! | | the login for an image, found through an index in memory |
//! | `pods/` | pods, heartbeats, which of two kubelets acts, scheduling; cannot open payloads |
//! | `operations/` | forming a region, status, quotas, API credentials and key rotation |
//! | | expiry of earlier payloads, monitoring, and the speed of disks, links and CPU |
//! | `operations/members/` | inspects the nodes |
//! | | changes members and leadership as `pi-health` decides (`docs/adr/0013`) |
//! | `operations/backup/` | takes backups, and defines their format |
//! | `listing/` | pages, watches and their tokens, for both secrets and pods |
//! | `sealing/` | seals and opens payloads |
//! | `audit/` | which outcomes are audited |
//! | `disk.rs` | what stops when disks are full |
//! | `server/` | the client listener, and its limit on requests before authentication |
//! | | the gateways' relay, which passes each request to the same service as a direct call |
//!
//! **Invariants:**
//! - The credential alone determines whose secrets a request is about.
//! - The disk, the log and other nodes get payloads only sealed (encrypted). A payload is never
//!   proposed unsealed, and one that was stored unsealed is not returned.
//! - The state machine decides existence, quota, size, preconditions and retries. A check in this
//!   crate only saves work, or needs the plaintext.
//! - A read is answered only from a view in which the caller's credential allows it. Watches check
//!   the credential every half second.
//! - Whether a kubelet may access a secret is decided from the same view as the answer, before
//!   checking whether the secret exists.
//! - No payload or credential leaves before its audit record is synced. If the sync fails, only
//!   Access and AccessImage are refused.
//! - No change is refused for lack of disk space after it was proposed.
//! - After each step of a membership change, a majority of the voters is reachable and up to date.
//! - Every error that a caller sees is built in [`status`], and carries our `ErrorInfo`. The
//!   gateway passes a status without it on to the client, unless an earlier attempt of the same
//!   change was lost: then the outcome is unknown.

#![warn(unreachable_pub)]

mod address;
mod audit;
pub mod config;
mod core;
mod disk;
pub mod failure;
mod listing;
mod metrics;
pub mod node;
mod operations;
mod pods;
mod sealing;
mod secrets;
pub mod server;
pub mod status;
mod validate;

/// Everything that parses requests or stored bytes, for the offline commands, the fuzzer and the
/// simulation.
pub mod parsers {
    pub use crate::audit::amendments;
    pub use crate::listing::{List, Watch, tokens};
    pub use crate::operations::anchor::anchors;
    pub use crate::operations::backup::file as backup;
    pub use crate::operations::bootstrap::read_members;
    pub use crate::operations::credentials::requests as credentials;
    pub use crate::pods::requests as pods;
    pub use crate::sealing::wrapped;
    pub use crate::secrets::requests as secrets;
    pub use crate::validate::{Freshness, Target};
}

use failure::Failure;

type Result<T, E = Failure> = std::result::Result<T, E>;
