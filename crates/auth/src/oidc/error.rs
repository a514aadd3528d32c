//! Why an issuer's token was refused.
//!
//! `Display` is sent to the caller. It shows the value that the caller's own token has, shortened
//! and escaped, and never the value that a credential requires. That text may come from an
//! attacker, so audit, logs and metrics get only [`Error::cause`].

use pi_types::credential::IssuerName;
use pi_types::phrases::ANY_ACCESS_KEY;

use super::TOKEN_BYTES_MAX;
use crate::validity::{Audience, SKEW_S_MAX};

/// Why an issuer's token was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token has this many bytes, which is more than [`TOKEN_BYTES_MAX`].
    #[error(
        "the OIDC token has {0} bytes, so it is longer than {TOKEN_BYTES_MAX} bytes. Have its issuer leave \
         out large claims, such as a list of groups"
    )]
    TooLong(usize),
    /// The described algorithm is unknown, symmetric or `none`, or is not that of the issuer's key.
    #[error(
        "the token's algorithm is not accepted: it is {0}, but must be the algorithm of the OIDC issuer's \
         key, such as RS256 or ES256"
    )]
    WrongAlgorithm(String),
    /// The header marks a token for another purpose, or brings a key of its own.
    #[error("the token's header `{member}` is {found}, but must be {expected}")]
    WrongHeader {
        /// The name of the header's member.
        member: &'static str,
        /// A description of its value.
        found: String,
        /// A description of the accepted values.
        expected: &'static str,
    },
    /// No audience selects a credential in this region.
    #[error(
        "the token's audience is not accepted: it is {found}, expected {here}/{ANY_ACCESS_KEY}. Request a token \
         with this audience. If the issuer cannot set it, ask an operator to add the token's audience to \
         `audiences` of the issuer whose `url` is {issuer}"
    )]
    WrongAudience {
        /// A description of the claim `aud`.
        found: String,
        /// A description of the token's issuer.
        issuer: String,
        /// The verifier's region.
        here: Box<Audience>,
    },
    /// An operator has assigned the audience to a credential that is absent, or has another issuer.
    #[error(
        "OIDC issuer {0} assigns the token's audience to a credential that does not exist in this region, or \
         that does not use this issuer. Ask an operator to compare its `audiences` with `pi credential list`"
    )]
    AudienceWithoutCredential(IssuerName),
    /// The credential names an issuer that is not in this node's configuration.
    #[error("the credential's OIDC issuer {0} is not configured in this region: ask an operator to add it")]
    UnknownIssuer(IssuerName),
    /// The issuer's settings have changed since the token was verified. A retry may succeed.
    #[error("the settings of OIDC issuer {0} have changed, so the token must be sent and verified again")]
    IssuerChanged(IssuerName),
    /// The claim `iss` is not the URL of the credential's issuer.
    #[error(
        "the token's claim `iss` does not match the credential's issuer {name}: it is {found}. The issuer's \
         `url` in the nodes' configuration must have exactly this value"
    )]
    WrongIssuer {
        /// The credential's issuer.
        name: IssuerName,
        /// A description of the token's issuer.
        found: String,
    },
    /// The node is fetching the issuer's keys. A retry may succeed.
    #[error("cannot verify the OIDC token yet: the node is waiting for the keys of issuer {0}")]
    KeysUnavailable(IssuerName),
    /// The node lacks the token's key, and its last fetch failed. A retry may succeed.
    #[error("cannot verify the OIDC token yet: the node cannot fetch the keys of issuer {0}")]
    KeysUnreachable(IssuerName),
    /// The issuer does not publish the key that the token names.
    #[error(
        "the token is signed with a key that issuer {name} does not publish: its `kid` is {found}. Request a \
         new token"
    )]
    UnknownKey {
        /// The credential's issuer.
        name: IssuerName,
        /// A description of the key's id.
        found: String,
    },
    /// The token does not name a key, and the issuer has several.
    #[error("the token's header has no `kid`, which is required because issuer {0} publishes several keys")]
    NoKeyId(IssuerName),
    /// The issuer has withdrawn the key since the token was verified.
    #[error(
        "the token is signed with a key that issuer {0} does not publish any longer. Request a new token"
    )]
    KeyWithdrawn(IssuerName),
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
    /// The token has expired, even allowing for clock skew. The issuer set its times.
    #[error(
        "the OIDC token expired {ago_s} s ago (the allowed clock skew is {SKEW_S_MAX} s). Request a new token \
         from its issuer: a token in the variable PI_TOKEN is never renewed"
    )]
    Expired {
        /// Seconds since `exp`.
        ago_s: i64,
    },
    /// The token is not valid yet, even allowing for clock skew.
    #[error(
        "the OIDC token begins in {ahead_s} s, so it is not valid yet (the allowed clock skew is \
         {SKEW_S_MAX} s). Check the clocks of its issuer and of the region"
    )]
    NotYetValid {
        /// Seconds until `iat` or `nbf`, whichever is later.
        ahead_s: i64,
    },
    /// The token lacks a claim that the credential requires, or has another value.
    #[error(
        "the token's claim `{name}` is {found}, but the credential requires another value. Compare it with \
         `claims` in the credential's file, and use a credential that was created for this job, pod or user"
    )]
    ClaimDiffers {
        /// The claim's name.
        name: String,
        /// A description of the token's value: short, and without control characters.
        found: String,
    },
    /// The credential requires none of the issuer's `owner_claims`, which identify whose token it
    /// is, so it would accept any user of the issuer. That setting changed after its creation.
    #[error(
        "this credential is no longer accepted, because the settings of OIDC issuer {0} have changed. \
         Credentials must now check a claim that identifies the token's owner. Ask for a new credential"
    )]
    NoOwner(IssuerName),
}

impl Error {
    /// Whether another node, or this one with newer state, might accept the token.
    pub(crate) const fn depends_on_node(&self) -> bool {
        !matches!(
            self,
            Self::TooLong(_)
                | Self::WrongAlgorithm(_)
                | Self::WrongHeader { .. }
                | Self::Expired { .. }
                | Self::NotYetValid { .. }
        )
    }

    /// Whether the node has not decided yet, so that the caller should retry with the same token.
    pub const fn is_undecided(&self) -> bool {
        matches!(self, Self::KeysUnavailable(_) | Self::KeysUnreachable(_) | Self::IssuerChanged(_))
    }

    /// A stable label for audit, logs and metrics.
    pub const fn cause(&self) -> &'static str {
        match self {
            Self::TooLong(_) => "too_long",
            Self::WrongAlgorithm(_) => "wrong_algorithm",
            Self::WrongHeader { .. } => "malformed",
            Self::WrongAudience { .. } => "wrong_audience",
            Self::AudienceWithoutCredential(_) => "unknown_key",
            Self::UnknownIssuer(_) => "unknown_issuer",
            Self::IssuerChanged(_) => "issuer_changed",
            Self::WrongIssuer { .. } => "wrong_issuer",
            Self::KeysUnavailable(_) | Self::KeysUnreachable(_) => "issuer_keys_unavailable",
            Self::UnknownKey { .. } | Self::NoKeyId(_) | Self::KeyWithdrawn(_) => "unknown_issuer_key",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not_yet_valid",
            Self::BadSignature(_) => "bad_signature",
            Self::WrongLifetime { .. } => "wrong_lifetime",
            Self::ClaimDiffers { .. } => "claim_differs",
            Self::NoOwner(_) => "no_owner_claim",
        }
    }
}
