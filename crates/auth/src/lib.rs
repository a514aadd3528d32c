//! Authentication: credentials, the tokens that they sign, and TLS between processes.
//!
//! A user has a [`credential`]: an access key and an Ed25519 secret key. The client signs a
//! short-lived token for one region ([`jwt`]), which verifies it with the stored public key. The
//! cluster's processes identify each other by their certificates ([`tls`]; the feature `pki` issues
//! them). [`pi_types::authorize`] decides what a caller may do. Other crates store credentials,
//! open sockets and audit.
//!
//! A job or a pod has no key, and sends the token that its platform gives it ([`oidc`]).
//!
//! Every program reads certificates and their keys with [`pem`].
//!
//! This file handles unsigned tokens ([`InsecurePolicy`]), for development on one machine.
//!
//! - **Invariant:** identity comes only from the credential, never from a field of a request.
//! - **Invariant:** [`Token`] and [`SecretKey`] have no `Debug`, `Display` or `Serialize`, and are
//!   wiped when dropped. No error of this crate quotes one.

#![warn(unreachable_pub)]

pub mod credential;
pub mod declared;
pub mod jwt;
pub mod oidc;
pub mod pem;
#[cfg(feature = "pki")]
pub mod pki;
pub mod tls;
mod token;
mod validity;

use std::net::IpAddr;

use pi_types::authorize::Caller;
use serde::{Deserialize, Serialize};

pub use credential::SecretKey;
pub use declared::DeclaredName;
pub use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, NodeName, PublicKey, Role, Roles};
pub use token::{NoToken, TimelyTokenFuture, Token, TokenFuture, TokenSource, bearer};

/// Prefix of an insecure token for a tenant: `insecure:<tenant>`.
const INSECURE_TENANT: &str = "insecure:";
/// Prefix of an insecure token for an operator: `insecure-operator:<name>`.
const INSECURE_OPERATOR: &str = "insecure-operator:";
/// The principal name of every insecure tenant token.
const INSECURE_NAME: &str = "insecure";

/// Whether unsigned tokens are accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InsecurePolicy {
    /// Unsigned tokens are refused.
    #[default]
    Refuse,
    /// Only on connections from a loopback address; for development on one machine.
    LoopbackOnly,
}

/// Why a caller could not be identified. Every case is UNAUTHENTICATED.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No `authorization` metadata.
    #[error("no credential: send the metadata `authorization: Bearer <token>`")]
    Missing,
    /// Not `Bearer <token>`, or a token of no known kind.
    #[error(
        "malformed credential: expected `authorization: Bearer <token>` with a valid token for this region"
    )]
    Malformed,
    /// An insecure token where the configuration does not allow them.
    #[error(
        "this node does not accept unsigned development tokens. To allow them for development, set \
         insecure_tokens = \"loopback-only\" on the node"
    )]
    InsecureRefused,
    /// An insecure token from another machine.
    #[error("unsigned development tokens are accepted only on loopback connections")]
    NotLoopback,
}

impl Error {
    /// A stable label for audit, logs and metrics, like [`jwt::Error::cause`].
    pub const fn cause(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Malformed => "malformed",
            Self::InsecureRefused => "insecure_refused",
            Self::NotLoopback => "not_loopback",
        }
    }
}

/// Identifies a caller by the unsigned token in its `authorization` header.
///
/// `peer` is the connection's remote address, so for a forwarded request it is the gateway's. An
/// unknown peer does not count as loopback.
pub fn verify(header: Option<&str>, peer: Option<IpAddr>, policy: &InsecurePolicy) -> Result<Caller, Error> {
    let token = strip_bearer(header.ok_or(Error::Missing)?).ok_or(Error::Malformed)?;
    // Neither prefix starts with the other, so no tenant name can produce an operator token.
    let caller = if let Some(name) = token.strip_prefix(INSECURE_OPERATOR) {
        Caller::Operator { name: name.parse().map_err(|_| Error::Malformed)? }
    } else if let Some(tenant) = token.strip_prefix(INSECURE_TENANT) {
        Caller::Tenant {
            tenant: tenant.parse().map_err(|_| Error::Malformed)?,
            name: INSECURE_NAME.parse().map_err(|_| Error::Malformed)?,
            roles: Roles::ALL,
            namespaces: None,
        }
    } else {
        return Err(Error::Malformed);
    };
    // A dual-stack listener reports IPv4 peers as `::ffff:127.0.0.1`.
    let is_loopback = peer.is_some_and(|peer| peer.to_canonical().is_loopback());
    match policy {
        InsecurePolicy::Refuse => Err(Error::InsecureRefused),
        InsecurePolicy::LoopbackOnly if is_loopback => Ok(caller),
        InsecurePolicy::LoopbackOnly => Err(Error::NotLoopback),
    }
}

/// Whether an `authorization` header holds an unsigned token, valid or not. [`verify`] checks
/// those, and [`jwt::Verifier`] checks all others.
pub fn is_insecure_token(header: &str) -> bool {
    strip_bearer(header)
        .is_some_and(|token| token.starts_with(INSECURE_TENANT) || token.starts_with(INSECURE_OPERATOR))
}

/// The access key id in an `authorization` header, not verified. For auditing a refusal.
pub fn unverified_key_id(header: &str) -> Option<AccessKeyId> {
    let token = strip_bearer(header)?;
    let own = jwt::codec::parse(token).ok().map(|token| token.access_key_id);
    own.or_else(|| oidc::Unverified::read(token)?.access_key)
}

/// The scheme is case-insensitive (RFC 9110, section 11.1).
fn strip_bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start_matches(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));

    fn on_loopback(header: &str) -> Result<Caller, Error> {
        verify(Some(header), LOCAL, &InsecurePolicy::LoopbackOnly)
    }

    #[test]
    fn insecure_tokens_name_a_tenant_or_an_operator() {
        let tenant = on_loopback("Bearer insecure:acme").unwrap();
        assert!(matches!(&tenant, Caller::Tenant { tenant, name, roles: Roles::ALL, namespaces: None }
            if tenant.as_str() == "acme" && name.as_str() == "insecure"));
        let operator = on_loopback("bearer insecure-operator:ops").unwrap();
        assert!(matches!(&operator, Caller::Operator { name } if name.as_str() == "ops"));
    }

    #[test]
    fn insecure_tokens_are_refused_by_default_and_from_other_machines() {
        let header = Some("Bearer insecure:acme");
        assert_eq!(verify(header, LOCAL, &InsecurePolicy::default()), Err(Error::InsecureRefused));
        let policy = InsecurePolicy::LoopbackOnly;
        assert_eq!(verify(header, Some([192, 0, 2, 1].into()), &policy), Err(Error::NotLoopback));
        assert_eq!(verify(header, None, &policy), Err(Error::NotLoopback));
        assert!(verify(header, Some("::ffff:127.0.0.1".parse().unwrap()), &policy).is_ok());
        assert!(verify(header, Some("::1".parse().unwrap()), &policy).is_ok());
    }

    #[test]
    fn insecure_tokens_are_recognized_by_their_prefix() {
        for header in ["Bearer insecure:acme", "bearer insecure-operator:", "Bearer insecure:UPPER"] {
            assert!(is_insecure_token(header), "{header}");
        }
        for header in ["", "insecure:acme", "Basic insecure:acme", "Bearer eyJ.eyJ.abc", "Bearer insecur"] {
            assert!(!is_insecure_token(header), "{header}");
        }
    }

    #[test]
    fn missing_and_malformed_credentials_have_distinct_errors() {
        assert_eq!(verify(None, LOCAL, &InsecurePolicy::LoopbackOnly), Err(Error::Missing));
        for header in
            ["", "Bearer", "Basic insecure:acme", "Bearer x", "Bearer insecure:", "Bearer insecure:UPPER"]
        {
            assert_eq!(on_loopback(header), Err(Error::Malformed), "{header}");
        }
    }

    #[test]
    fn the_labels_of_refusals_never_change() {
        let errors = [Error::Missing, Error::Malformed, Error::InsecureRefused, Error::NotLoopback];
        assert_eq!(errors.map(|it| it.cause()), ["missing", "malformed", "insecure_refused", "not_loopback"]);
    }
}
