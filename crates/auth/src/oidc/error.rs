//! Why an issuer's token was refused.
//!
//! `Display` is sent to the caller. It quotes nothing of a token that is not verified. After a
//! valid signature it shows the token's value of a claim that differs, never the expected value.

use pi_types::credential::IssuerName;

use super::TOKEN_BYTES_MAX;
use crate::jwt::Audience;

/// Why an issuer's token was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Longer than [`TOKEN_BYTES_MAX`].
    #[error("the OIDC token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    /// The algorithm is unknown, symmetric or `none`, or is not that of the issuer's key.
    #[error(
        "the token's algorithm is not accepted: it must be the algorithm of the OIDC issuer's key, such as \
         RS256 or ES256"
    )]
    WrongAlgorithm,
    /// No audience selects a credential in this region.
    #[error(
        "the token's audience is not accepted: expected {0}/ACCESS_KEY. Request a token with this audience"
    )]
    WrongAudience(Box<Audience>),
    /// The credential names an issuer that is not in this node's configuration.
    #[error("the credential's OIDC issuer {0} is not configured in this region: ask an operator to add it")]
    UnknownIssuer(IssuerName),
    /// The claim `iss` is not the URL of the credential's issuer.
    #[error("the token's claim `iss` does not match the credential's issuer {0}")]
    WrongIssuer(IssuerName),
    /// The node has no usable keys of the issuer, or is fetching new ones. A retry may succeed.
    #[error("cannot verify the OIDC token yet: the node is waiting for the keys of issuer {0}")]
    KeysUnavailable(IssuerName),
    /// The issuer does not publish the key that the token names.
    #[error("the token is signed with a key that issuer {0} does not publish")]
    UnknownKey(IssuerName),
    /// The issuer's key did not sign the token.
    #[error("the token's signature does not match the key of issuer {0}")]
    BadSignature(IssuerName),
    /// The lifetime is too long, or not positive.
    #[error(
        "the token's lifetime is {lifetime_s} s, but must be 1 to {limit_s} s. Request a shorter lifetime, \
         or ask an operator to raise the issuer's lifetime_max_s"
    )]
    WrongLifetime {
        /// Seconds from `iat` to `exp`.
        lifetime_s: i64,
        /// The issuer's setting.
        limit_s: i64,
    },
    /// The token lacks a claim that the credential binds, or has another value.
    #[error(
        "the token's claim `{name}` is {found}, but the credential requires another value. Compare it with \
         `claims` in the credential's file, and use a credential that was created for this job or pod"
    )]
    ClaimDiffers {
        /// The claim's name.
        name: String,
        /// A description of the token's value: short, and without control characters.
        found: String,
    },
    /// The issuer's settings have changed, so that the credential no longer binds an owner.
    #[error(
        "this credential is no longer accepted, because the settings of OIDC issuer {0} have changed. \
         Credentials must now check a claim that identifies the token's owner. Ask for a new credential"
    )]
    NoOwner(IssuerName),
}

impl Error {
    /// Whether another node, or this one with newer state, might accept the token.
    pub const fn depends_on_node(&self) -> bool {
        !matches!(self, Self::TooLong | Self::WrongAlgorithm | Self::WrongAudience(_))
    }

    /// A stable label for audit, logs and metrics.
    pub const fn cause(&self) -> &'static str {
        match self {
            Self::TooLong => "too_long",
            Self::WrongAlgorithm => "wrong_algorithm",
            Self::WrongAudience(_) => "wrong_audience",
            Self::UnknownIssuer(_) => "unknown_issuer",
            Self::WrongIssuer(_) => "wrong_issuer",
            Self::KeysUnavailable(_) => "issuer_keys_unavailable",
            Self::UnknownKey(_) => "unknown_issuer_key",
            Self::BadSignature(_) => "bad_signature",
            Self::WrongLifetime { .. } => "wrong_lifetime",
            Self::ClaimDiffers { .. } => "claim_differs",
            Self::NoOwner(_) => "no_owner_claim",
        }
    }
}
