//! Login with the token of an OpenID Connect issuer, such as GitHub Actions, GitLab or Kubernetes.
//!
//! A credential names an issuer and exact claims instead of a public key. The client sends the
//! issuer's token with each request, and its [`audience`] selects the credential. There is no
//! exchange and no session, so disabling the credential works as it does for a key. For an issuer
//! that cannot set that audience, an operator assigns another one to the credential
//! ([`Trust::audiences`]).
//!
//! This module does no IO. A node fetches each issuer's keys and gives them to its [`Issuer`].
//!
//! - **Invariant:** keys come only from the issuer that the credential names. A token selects one
//!   of them, and never supplies a key or a URL.
//! - **Invariant:** a token is accepted only if the credential requires a claim naming its owner.
//! - **Invariant:** a token selects one credential, whatever other claims it has.

mod claim;
mod error;
mod issuer;
mod keys;
mod kind;
#[cfg(test)]
mod tests;
mod token;
mod trusted;
mod verifier;

use std::fmt::Display;

use pi_types::{ClusterName, RegionName};

pub use error::Error;
pub use issuer::{Issuer, Trust};
pub use keys::{InvalidDocument, KeySet, keys_url};
pub use kind::Kind;
pub use token::Unverified;
pub use trusted::Trusted;
pub use verifier::{Verdict, VerifiedToken, Verifier};

/// Longer tokens are refused without parsing. Kubernetes' have up to 2,200 bytes, and GitLab's
/// with 200 groups about 12,000.
pub const TOKEN_BYTES_MAX: usize = crate::token::TOKEN_BYTES_MAX;

/// The audience that an issuer's token needs: `CLUSTER/REGION/CREDENTIAL`, or without a region
/// `CLUSTER/CREDENTIAL`, which all regions accept. `credential` is an access key or a
/// [`crate::DeclaredName`].
pub fn audience(cluster: &ClusterName, region: Option<&RegionName>, credential: &impl Display) -> String {
    match region {
        Some(region) => format!("{cluster}/{region}/{credential}"),
        None => format!("{cluster}/{credential}"),
    }
}
