//! Signs a client's tokens on demand, and caches one per region.

use std::collections::HashMap;

use aws_lc_rs::signature::Ed25519KeyPair;
use http::HeaderValue;
use parking_lot::Mutex;
use pi_types::ClusterName;
use pi_types::revocation::Revocation;

use super::codec;
use super::{Audience, LIFETIME_S_MAX};
use crate::{AccessKeyId, SecretKey, Token, bearer};

/// A token is renewed after 60% of its lifetime, which leaves time for slow or retried requests.
const RENEW_AFTER_S: i64 = LIFETIME_S_MAX * 60 / 100;
/// Maximum number of cached tokens. A client normally uses only a few regions.
const AUDIENCES_MAX: usize = 64;
/// A longer stamp (a node's signed time, sent with a refusal) is ignored. A real one has 54 bytes.
const STAMP_BYTES_MAX: usize = 128;

/// How a signer corrects for a wrong local clock. A token is never dated later than the local
/// clock, so a forged correction cannot obtain a token that is valid in the future.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Correction {
    /// The local clock is ahead: tokens are dated back by this many seconds.
    Earlier(u16),
    /// The local clock is behind: tokens carry this [stamp](super::stamp()), a node's signed time.
    Stamp(String),
}

/// Signs the tokens of one credential. Has no `Debug`, because it holds the secret key.
pub struct Signer {
    access_key_id: AccessKeyId,
    pair: Ed25519KeyPair,
    tokens: Mutex<HashMap<Audience, CachedToken>>,
    corrections: Mutex<HashMap<Audience, Correction>>,
}

struct CachedToken {
    value: HeaderValue,
    issued_s: i64,
}

impl Signer {
    /// Creates a signer with a copy of the secret key.
    pub fn new(access_key_id: AccessKeyId, secret_key: &SecretKey) -> Self {
        Self {
            access_key_id,
            pair: secret_key.key_pair(),
            tokens: Mutex::default(),
            corrections: Mutex::default(),
        }
    }

    /// Returns the `authorization` header for a region, marked sensitive. The token is cached for 3
    /// minutes, so most calls cost a lookup and the clone of a shared buffer.
    pub fn authorization(&self, audience: &Audience, now_ms: i64) -> HeaderValue {
        let now_s = now_ms.div_euclid(1_000);
        let mut tokens = self.tokens.lock();
        // After the clock was set back the age is negative, and regions would refuse the token.
        let is_fresh = |token: &&CachedToken| (0..RENEW_AFTER_S).contains(&(now_s - token.issued_s));
        if let Some(token) = tokens.get(audience).filter(is_fresh) {
            return token.value.clone();
        }
        let value = bearer(&self.sign(audience, now_ms));
        if tokens.len() >= AUDIENCES_MAX {
            tokens.clear();
        }
        tokens.insert(audience.clone(), CachedToken { value: value.clone(), issued_s: now_s });
        value
    }

    /// Signs a new token with the maximum lifetime, without caching it.
    pub fn sign(&self, audience: &Audience, now_ms: i64) -> Token {
        let correction = self.corrections.lock().get(audience).cloned();
        let (earlier_s, stamp) = match &correction {
            None => (0, None),
            Some(Correction::Earlier(seconds)) => (i64::from(*seconds), None),
            Some(Correction::Stamp(stamp)) => (0, Some(stamp.as_str())),
        };
        let stamp = stamp.filter(|stamp| stamp.len() <= STAMP_BYTES_MAX);

        let issued_s = now_ms.div_euclid(1_000) - earlier_s;
        let token = codec::sign(&self.access_key_id, &self.pair, audience, issued_s, stamp);
        Token::new(token).expect("base64url and dots are visible ASCII, and names are bounded")
    }

    /// Signs an order to disable a credential in every region of `cluster`.
    pub fn revoke(
        &self,
        cluster: &ClusterName,
        access_key_id: AccessKeyId,
        time_ms: i64,
        force: bool,
    ) -> Revocation {
        let author = self.access_key_id;
        let mut revocation = Revocation { access_key_id, author, time_ms, force, signature: [0; 64] };
        let signature = self.pair.sign(&revocation.message(cluster));
        revocation.signature.copy_from_slice(signature.as_ref());
        revocation
    }

    /// Replaces the correction for a region, and drops the cached token of that region.
    pub fn correct(&self, audience: &Audience, correction: Option<Correction>) {
        match correction {
            Some(correction) => self.corrections.lock().insert(audience.clone(), correction),
            None => self.corrections.lock().remove(audience),
        };
        self.tokens.lock().remove(audience);
    }

    /// Clears the cached tokens and the corrections. Call it when a region has refused a token.
    pub fn forget(&self) {
        self.corrections.lock().clear();
        self.tokens.lock().clear();
    }

    #[cfg(test)]
    pub(super) fn cached_count(&self) -> usize {
        self.tokens.lock().len()
    }
}
