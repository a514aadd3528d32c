//! Why a token was refused.
//!
//! Two audiences: `Display` is the answer to the caller, who may be an attacker; [`Error::cause`] is for audit, logs and
//! metrics. The answer is precise only where the caller has proven that it holds the key (times, audience, disabled), or
//! where it can see the matter itself (form, algorithm). Whether a key is unknown or the signature wrong, it learns not.
//! No text names a command: the caller may be a person, a kubelet or any other program.

use super::{Audience, LIFETIME_S_MAX, SKEW_S_MAX, TOKEN_BYTES_MAX};

/// Why a token was refused. Every case is UNAUTHENTICATED. None quotes the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No `authorization` metadata.
    #[error("no credential: send `authorization: Bearer <token>`")]
    Missing,
    /// Not `Bearer <token>`, or not a token as [`super`] describes it.
    #[error(
        "malformed credential: expected `authorization: Bearer <token>` with a token signed for this region"
    )]
    Malformed,
    /// Well signed, but a claim is missing or has the wrong form.
    #[error("the token's claim `{name}` is missing or invalid: expected {expected}")]
    InvalidClaim {
        /// The claim.
        name: &'static str,
        /// Its valid form.
        expected: &'static str,
    },
    /// Longer than [`TOKEN_BYTES_MAX`].
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    /// A token of another algorithm, `none` among them.
    #[error("the token's algorithm is not accepted: sign it with EdDSA (Ed25519)")]
    WrongAlgorithm,
    /// No credential has this access key.
    #[error("the credential is not accepted here: check access key and secret key")]
    UnknownKey,
    /// Not signed by the credential's secret key.
    // The same words as for an unknown key, so that nobody can try out which access keys exist.
    #[error("the credential is not accepted here: check access key and secret key")]
    BadSignature,
    /// Well signed, but the credential was disabled.
    #[error("this credential is disabled: ask an operator, or use another one")]
    Disabled,
    /// For another region.
    #[error("the token is for {token}, but this is {here}: sign one for this region")]
    WrongAudience {
        /// Where it is valid.
        token: Box<Audience>,
        /// Where it was shown.
        here: Box<Audience>,
    },
    /// Lives too long, or ends before it begins.
    #[error("the token lives {lifetime_s} s, allowed are 1 to {LIFETIME_S_MAX} s: sign short-lived ones")]
    WrongLifetime {
        /// From `iat` to `exp`.
        lifetime_s: i64,
    },
    /// Expired, beyond what clocks may differ.
    #[error("the token expired {ago_s} s ago; clocks may differ by {SKEW_S_MAX} s")]
    Expired {
        /// Seconds since `exp`.
        ago_s: i64,
    },
    /// Issued in the future, beyond what clocks may differ.
    #[error("the token begins in {ahead_s} s; clocks may differ by {SKEW_S_MAX} s")]
    NotYetValid {
        /// Seconds until `iat` or `nbf`, whichever is later.
        ahead_s: i64,
    },
}

impl Error {
    /// True where it depends on the credential's record, and not on the token and the clock alone: another record, or one
    /// where there was none, may let the same token in.
    pub const fn is_by_record(&self) -> bool {
        matches!(self, Self::UnknownKey | Self::BadSignature | Self::Disabled)
    }

    /// One stable word for audit, logs and metrics; not for the caller.
    pub const fn cause(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Malformed | Self::InvalidClaim { .. } => "malformed",
            Self::TooLong => "too_long",
            Self::WrongAlgorithm => "wrong_algorithm",
            Self::UnknownKey => "unknown_key",
            Self::BadSignature => "bad_signature",
            Self::Disabled => "disabled",
            Self::WrongAudience { .. } => "wrong_audience",
            Self::WrongLifetime { .. } => "wrong_lifetime",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not_yet_valid",
        }
    }
}
