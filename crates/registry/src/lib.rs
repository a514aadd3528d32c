//! A client for container registries: connections, TLS, logins, tokens and error messages.
//!
//! The kubelet pulls images with it, and `pi secret verify` runs a [`Check`]. [`Connections`]
//! holds the HTTP clients, [`Session`] makes the requests of one login, and [`RequestError`]
//! describes an error.
//!
//! **Invariants:**
//! - A login is sent only to its registry and to the token server that this registry names. No
//!   redirect takes it elsewhere.
//! - No text from a registry reaches an error or a log, because the registry received the
//!   credential and may echo it. The one exception is the host and port of a server that cannot be
//!   reached, in a field of [`Refused::Unreachable`], and only without the password or a token.
//!   `pi-net` logs the name of a host whose DNS lookup fails or is slow, under the same condition.

#![warn(unreachable_pub)]

pub mod advice;
mod challenge;
mod check;
mod connections;
mod failure;
pub mod fuzz;
mod probe;
pub mod reference;
mod session;
#[cfg(test)]
mod tests;
mod time;

pub use check::{Check, CheckError, Checked, Offer, Wanted};
pub use connections::{Connections, Options, Settings, TokenServers};
pub use failure::{Refused, RequestError, Retry, status};
pub use pi_net::https::Cause;
pub use probe::{lacks_tls, may_need_client_certificate, uses_plain_http};
pub use session::{MANIFESTS, Peer, Session};
