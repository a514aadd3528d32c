//! HTTPS requests to third-party servers: registries, OIDC issuers and token services.
//!
//! All share the rules for proxies and certificates ([`Outbound`]), and the wording of failures
//! ([`Cause`]). [`Get`] fetches a small document, such as an issuer's keys or a CI job's token.

mod cause;
mod certificate;
mod get;
mod outbound;

pub use cause::{Cause, describe_proxy_failure};
pub use certificate::verifier;
pub use get::{Error, Fault, Get};
pub use outbound::{Outbound, Policy, Trust, proxies, wait_for_lookup};
pub use reqwest::Url;
pub use rustls::pki_types::CertificateDer;
