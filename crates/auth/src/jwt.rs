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

use crate::validity::SKEW_S_MAX;
pub use crate::validity::{Audience, InvalidAudience};
pub use error::Error;
pub use signer::{Correction, Signer};
pub use stamp::stamp;
pub use verifier::{Credentials, Verified, Verifier, check_record};

/// Maximum lifetime of a token, in seconds.
pub const LIFETIME_S_MAX: i64 = 300;
/// The largest skew of a client's clock that a [`Correction`] offsets, in seconds: 11 minutes.
pub const CORRECTION_S_MAX: i64 = 660;
/// The limit for Pi's own tokens, which a secret key signs. Longer ones are refused without
/// parsing. They have about 350 bytes, and at most 650.
pub const OWN_TOKEN_BYTES_MAX: usize = 2_048;
