//! Verifies a request's `authorization` header in a region, and returns the caller's credential.
//!
//! The order of checks is: size and format, algorithm, access key, signature, disabled, audience,
//! times. Cheap checks come before the signature, and checks that reveal information come after it.
//!
//! A cached token costs one SHA-256 and two lookups. Every request still checks the times, and that
//! the credential exists, is enabled, has not expired and has the same key.

use std::sync::Arc;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use parking_lot::Mutex;

use super::cache::{Cache, Hash, Proof};
use super::codec::{self, Times};
use super::{Audience, Error, LIFETIME_S_MAX, OWN_TOKEN_BYTES_MAX, SKEW_S_MAX};
use crate::{AccessKeyId, CredentialRecord};

/// The credentials in this node's applied state. Read on every request, so it must not block.
pub trait Credentials: Send + Sync + 'static {
    /// Returns the current record. Must never return an older one than a previous call did.
    fn lookup(&self, access_key_id: &AccessKeyId) -> Option<Arc<CredentialRecord>>;
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The credential's current record. For writes, the state machine checks it again at apply.
    pub record: Arc<CredentialRecord>,
    /// The token's expiry, in seconds since 1970. Open watches outlive it.
    pub expires_s: i64,
}

/// Verifies tokens for one region. Share it in an `Arc`.
pub struct Verifier<C> {
    here: Audience,
    credentials: C,
    pub(super) cache: Mutex<Cache>,
}

impl<C: Credentials> Verifier<C> {
    /// Default cache capacity: a token for each credential. A full cache takes about 30 MB.
    pub const CACHED_TOKENS_DEFAULT: usize = pi_types::limits::CREDENTIALS_MAX as usize;

    /// Creates a verifier for the region `here`. It caches between `cached_tokens` and twice as
    /// many tokens; 0 disables the cache.
    pub fn new(here: Audience, credentials: C, cached_tokens: usize) -> Self {
        Self { here, credentials, cache: Mutex::new(Cache::new(cached_tokens)) }
    }

    /// The source of credential records.
    pub const fn credentials(&self) -> &C {
        &self.credentials
    }

    /// The result for a header whose token was verified before and is still valid. After `None`,
    /// [`Self::verify`] finds the cause.
    pub fn cached(&self, header: &str, now_ms: i64) -> Option<Verified> {
        let token = crate::strip_bearer(header).filter(|token| token.len() <= OWN_TOKEN_BYTES_MAX)?;
        self.recheck(&hash(token), now_ms)?.ok()
    }

    /// Verifies the value of the `authorization` metadata.
    pub fn verify(&self, header: Option<&str>, now_ms: i64) -> Result<Verified, Error> {
        let token = crate::strip_bearer(header.ok_or(Error::Missing)?).ok_or(Error::Malformed)?;
        self.verify_token(token, now_ms)
    }

    pub(super) fn verify_token(&self, token: &str, now_ms: i64) -> Result<Verified, Error> {
        if token.len() > OWN_TOKEN_BYTES_MAX {
            return Err(Error::TooLong);
        }
        let hash = hash(token);
        if let Some(result) = self.recheck(&hash, now_ms) {
            return result;
        }

        let token = codec::parse(token)?;
        let record = self.credentials.lookup(&token.access_key_id).ok_or(Error::UnknownKey)?;
        // A credential with a binding accepts only OIDC tokens, whatever key its record has.
        if record.grant.binding().is_some() {
            return Err(Error::BadSignature);
        }
        UnparsedPublicKey::new(&ED25519, record.public_key.as_bytes())
            .verify(token.message, &token.signature)
            .map_err(|_| Error::BadSignature)?;
        check_record(&record, now_ms)?;
        let times = token.claims(&self.here)?;
        let proof = Proof { access_key_id: token.access_key_id, public_key: record.public_key, times };
        let verified = admit(record, times, now_ms)?;
        self.cache.lock().insert(hash, proof);
        Ok(verified)
    }

    /// Checks all but the signature of a cached token. `None` if the signature must be checked.
    fn recheck(&self, hash: &Hash, now_ms: i64) -> Option<Result<Verified, Error>> {
        let Proof { access_key_id, public_key, times } = self.cache.lock().get(hash)?;
        let Some(record) = self.credentials.lookup(&access_key_id) else {
            return Some(Err(Error::UnknownKey));
        };

        // If the credential has another key now, the cached signature check proves nothing.
        let is_same = record.public_key == public_key && record.grant.binding().is_none();
        is_same.then(|| check_record(&record, now_ms).and_then(|()| admit(record, times, now_ms)))
    }
}

/// Refuses a credential that is disabled or has expired.
pub fn check_record(record: &CredentialRecord, now_ms: i64) -> Result<(), Error> {
    if record.disabled {
        return Err(Error::Disabled);
    }
    match record.grant.expire_time_ms().map(|expire_time_ms| now_ms.saturating_sub(expire_time_ms)) {
        Some(ago_ms @ 0..) => Err(Error::CredentialExpired { ago_s: ago_ms / 1_000 }),
        _ => Ok(()),
    }
}

/// Checks a token's times. The arithmetic saturates because the client chooses them.
fn admit(record: Arc<CredentialRecord>, times: Times, now_ms: i64) -> Result<Verified, Error> {
    let Times { issued_s, expires_s, .. } = times;
    let lifetime_s = expires_s.saturating_sub(issued_s);
    if !(1..=LIFETIME_S_MAX).contains(&lifetime_s) {
        return Err(Error::WrongLifetime { lifetime_s });
    }
    check_current(times, now_ms.div_euclid(1_000))?;
    Ok(Verified { record, expires_s })
}

/// Refuses a token that is not valid yet or has expired, allowing for clock skew.
pub(crate) fn check_current(Times { begins_s, expires_s, .. }: Times, now_s: i64) -> Result<(), Error> {
    let ahead_s = begins_s.saturating_sub(now_s);
    if ahead_s > SKEW_S_MAX {
        return Err(Error::NotYetValid { ahead_s });
    }
    let ago_s = now_s.saturating_sub(expires_s);
    if ago_s >= SKEW_S_MAX {
        return Err(Error::Expired { ago_s });
    }
    Ok(())
}

pub(crate) fn hash(token: &str) -> [u8; 32] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token.as_bytes());
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}
