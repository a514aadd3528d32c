//! Why a token was refused.
//!
//! `Display` is sent to the caller, who may be an attacker. It gives details only if the signature
//! is valid (times, audience, disabled), or if the token itself shows them (format, algorithm). It
//! suggests no command, because the caller may be a program. [`Error::cause`] is the exact reason,
//! for audit, logs and metrics.

use pi_types::phrases::{DISABLED_CREDENTIAL, INVALID_CREDENTIAL};

use super::{Audience, LIFETIME_S_MAX, OWN_TOKEN_BYTES_MAX, SKEW_S_MAX};

/// Why a token was refused. None quotes the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No `authorization` metadata.
    #[error("no credential: send `authorization: Bearer <token>`")]
    Missing,
    /// Not `Bearer <token>`, or not a token as [`super`] describes it.
    #[error(
        "malformed credential: expected `authorization: Bearer <token>` with a token signed for this region. \
         A token of an OIDC issuer must be a signed JWT, such as an ID token"
    )]
    Malformed,
    /// The signature is valid, but a claim is missing or malformed.
    #[error("the token's claim `{name}` is missing or invalid: expected {expected}")]
    InvalidClaim {
        /// The claim's name.
        name: &'static str,
        /// A description of valid values.
        expected: &'static str,
    },
    /// Longer than [`OWN_TOKEN_BYTES_MAX`].
    #[error("the auth token is longer than {OWN_TOKEN_BYTES_MAX} bytes")]
    TooLong,
    /// The token uses another algorithm, such as `none`.
    #[error("the token's algorithm is not accepted: sign it with EdDSA (Ed25519)")]
    WrongAlgorithm,
    /// No credential has this access key.
    #[error("{INVALID_CREDENTIAL}")]
    UnknownKey,
    /// Not signed by the credential's secret key.
    // Same text as `UnknownKey`, so that callers cannot probe which access keys exist.
    #[error("{INVALID_CREDENTIAL}")]
    BadSignature,
    /// The signature is valid, but the credential is disabled.
    #[error("{DISABLED_CREDENTIAL}: use another one, or ask an operator to enable it")]
    Disabled,
    /// The signature is valid, but the credential has expired.
    #[error("this credential expired {} ago: ask for a new one", pi_types::duration::span(.ago_s.saturating_mul(1_000)))]
    CredentialExpired {
        /// Seconds since the expiry.
        ago_s: i64,
    },
    /// A refusal that only an OIDC token can get.
    #[error(transparent)]
    Issuer(#[from] crate::oidc::Error),
    /// The token is for another region or cluster.
    #[error("the token is for {token}, but this region is {here}: sign a token for this region")]
    WrongAudience {
        /// The token's audience.
        token: Box<Audience>,
        /// The verifier's audience.
        here: Box<Audience>,
    },
    /// The lifetime is too long, or not positive.
    #[error("invalid auth token: its lifetime is {lifetime_s} s, but must be 1 to {LIFETIME_S_MAX} s")]
    WrongLifetime {
        /// Seconds from `iat` to `exp`.
        lifetime_s: i64,
    },
    /// The token has expired, even allowing for clock skew.
    #[error("the token expired {ago_s} s ago (the allowed clock skew is {SKEW_S_MAX} s)")]
    Expired {
        /// Seconds since `exp`.
        ago_s: i64,
    },
    /// The token is not valid yet, even allowing for clock skew.
    #[error(
        "the token begins in {ahead_s} s, so it is not valid yet (the allowed clock skew is {SKEW_S_MAX} s)"
    )]
    NotYetValid {
        /// Seconds until `iat` or `nbf`, whichever is later.
        ahead_s: i64,
    },
}

impl Error {
    /// Whether the refusal depends on the stored credential, so that newer state might reverse it.
    pub const fn depends_on_record(&self) -> bool {
        match self {
            Self::UnknownKey | Self::BadSignature | Self::Disabled | Self::CredentialExpired { .. } => true,
            Self::Issuer(error) => error.depends_on_node(),
            _ => false,
        }
    }

    /// A stable label for audit, logs and metrics. Must not be sent to the caller.
    pub const fn cause(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Malformed | Self::InvalidClaim { .. } => "malformed",
            Self::TooLong => "too_long",
            Self::WrongAlgorithm => "wrong_algorithm",
            Self::UnknownKey => "unknown_key",
            Self::BadSignature => "bad_signature",
            Self::Disabled => "disabled",
            Self::CredentialExpired { .. } => "credential_expired",
            Self::Issuer(error) => error.cause(),
            Self::WrongAudience { .. } => "wrong_audience",
            Self::WrongLifetime { .. } => "wrong_lifetime",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not_yet_valid",
        }
    }
}
