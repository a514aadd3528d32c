//! Short-lived tokens, which a client signs with its secret key and a region verifies.
//!
//! A token is a JWT (RFC 7519) signed with EdDSA over Ed25519 (RFC 8037); `docs/api.md` lists its
//! members. Unknown claims are ignored, as the standard requires. A future claim that restricts a
//! token must therefore come with a `crit` header, which this version refuses.
//!
//! We need only one algorithm, and keys come only from the region's records. The `jsonwebtoken`
//! crate would add many more, and reads the system clock, which tests and the simulation must set.
//!
//! A token is not bound to a connection or request: a stolen one works in the regions that it names
//! until it expires. Tokens are therefore short-lived, sent over TLS, and never logged.

pub(crate) mod cache;
pub(crate) mod codec;
mod error;
mod signer;
mod stamp;
#[cfg(test)]
mod tests;
pub(crate) mod verifier;

use std::fmt;
use std::str::FromStr;

use pi_types::{ClusterName, RegionName};

pub use error::Error;
pub use signer::{Correction, Signer};
pub use stamp::stamp;
pub use verifier::{Credentials, Verified, Verifier, check_record};

/// Maximum lifetime of a token, in seconds.
pub const LIFETIME_S_MAX: i64 = 300;
/// Maximum clock skew between client and region in either direction, in seconds.
pub(crate) const SKEW_S_MAX: i64 = 30;
/// The largest error of a client's clock that a [`Correction`] makes up for, in seconds: 10 minutes
/// and a margin.
pub const CORRECTION_S_MAX: i64 = 660;
/// Longer tokens are refused without parsing. Ours have about 350 bytes, and at most 650.
pub const TOKEN_BYTES_MAX: usize = 2_048;

/// Where a token is valid: one region of one cluster. Text: `<cluster>/<region>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Audience {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region; a token for another one is refused.
    pub region: RegionName,
}

/// The text is not a valid audience.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an audience must have the form <cluster>/<region>")]
pub struct InvalidAudience;

impl FromStr for Audience {
    type Err = InvalidAudience;

    fn from_str(text: &str) -> Result<Self, InvalidAudience> {
        let (cluster, region) = text.split_once('/').ok_or(InvalidAudience)?;
        let (Ok(cluster), Ok(region)) = (cluster.parse(), region.parse()) else {
            return Err(InvalidAudience);
        };
        Ok(Self { cluster, region })
    }
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.region)
    }
}
