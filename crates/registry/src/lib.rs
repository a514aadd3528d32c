//! Asks container registries: connections, TLS, logins and tokens, and why a request failed.
//!
//! The kubelet pulls images with it, and `pi secret verify` has a credential tried ([`check`]).
//! [`Connections`] holds the HTTP clients with their certificates and proxies, [`Session`]
//! makes the requests of one login, [`Failure`] says what went wrong.
//!
//! **Invariant:** a login goes to the registry that it is for, and to the server that this registry
//! sends to for tokens; no redirect takes it elsewhere.
//!
//! **Invariant:** nothing that a registry says in words is passed on: it was sent the credential and
//! may say it back.

mod auth;
mod cause;
mod certificate;
mod challenge;
mod check;
mod connections;
mod failure;
pub mod reference;
mod session;
mod time;

pub use cause::Cause;
pub use check::{Checked, Wanted, check};
pub use connections::{Connections, Options, Settings, TokenServers};
pub use failure::{Failure, Refused, Retry, status};
pub use session::{MANIFESTS, Peer, Session};
