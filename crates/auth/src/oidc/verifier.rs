//! Verifies an OIDC token in a region, and returns the credential that its audience selects.
//!
//! The order of checks is: size and format, algorithm, audience, credential, issuer, key,
//! signature, times, claims, and whether the credential is disabled or has expired.
//!
//! A cached token costs one SHA-256 and two lookups. Every request still checks the times, the
//! credential's current record, and that the issuer is still trusted and publishes the key.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pi_types::Namespace;
use pi_types::credential::{IssuerName, Restrictions, Scope};

use super::keys::Key;
use super::token::Parsed;
use super::{Issuer, Kind, TOKEN_BYTES_MAX, Trusted, claim};
use crate::jwt::cache::{Cache, Hash};
use crate::jwt::codec::{self, Times};
use crate::jwt::verifier::{check_current, hash};
use crate::jwt::{self, Audience, Credentials, OWN_TOKEN_BYTES_MAX, check_record};
use crate::{AccessKeyId, CredentialRecord, oidc};

/// The cache keeps between this many and twice as many tokens, of about 1 KiB each.
const CACHED_TOKENS: usize = 4_096;

/// What a verified token proves.
pub struct VerifiedToken {
    /// The credential at the time of verification.
    credential: Arc<CredentialRecord>,
    issuer: Arc<Issuer>,
    key: Arc<Key>,
    times: Times,
    /// The only namespace that the holder may use, if the credential takes it from the token.
    pub namespace: Option<Namespace>,
    /// The issuer's name, and the claims that name the job or the pod.
    pub workload: Arc<BTreeMap<String, String>>,
}

impl VerifiedToken {
    /// The token's expiry, in seconds since 1970.
    pub const fn expires_s(&self) -> i64 {
        self.times.expires_s
    }

    /// Fails once the token has expired, the issuer has withdrawn its key, or the node's
    /// configuration no longer has the same issuer.
    pub fn check(&self, now_ms: i64) -> Result<(), jwt::Error> {
        check_times(self.times, now_ms)?;
        Ok(self.issuer.check_key(&self.key, now_ms)?)
    }
}

/// A credential's current record, and the token that proves it.
type Proved = (Arc<CredentialRecord>, Arc<VerifiedToken>);

/// The result of [`Verifier::verify`].
pub enum Verdict {
    /// The token proves this credential.
    Accepted(Proved),
    /// The token is invalid. [`jwt::Error::Issuer`] holds the causes that only OIDC tokens have.
    Refused(jwt::Error),
    /// The header has no issuer's token, so the verdict of [`jwt::Verifier`] applies.
    NotOidc,
}

/// Verifies issuers' tokens for one region.
pub struct Verifier {
    here: Audience,
    issuers: Arc<Trusted>,
    cache: Mutex<Cache<Arc<VerifiedToken>>>,
}

impl Verifier {
    /// Creates a verifier for the region `here`.
    pub fn new(here: Audience, issuers: Arc<Trusted>) -> Self {
        Self { here, issuers, cache: Mutex::new(Cache::new(CACHED_TOKENS)) }
    }

    /// The result for a header whose token was verified before and is still valid. After `None`,
    /// [`Self::verify`] finds the cause.
    pub fn cached(&self, header: &str, credentials: &dyn Credentials, now_ms: i64) -> Option<Proved> {
        if self.issuers.is_empty() {
            return None;
        }
        let hash = hash(crate::strip_bearer(header)?);
        let verified = self.cache.lock().get(&hash)?;

        // A credential that was deleted and created again may accept other tokens.
        let record = credentials.lookup(&verified.credential.access_key_id)?;
        let is_same = Arc::ptr_eq(&record, &verified.credential)
            || record.grant.restrictions() == verified.credential.grant.restrictions();
        let is_valid = is_same && verified.check(now_ms).is_ok() && check_record(&record, now_ms).is_ok();
        is_valid.then_some((record, verified))
    }

    /// Verifies the value of the `authorization` metadata.
    pub fn verify(&self, header: &str, credentials: &dyn Credentials, now_ms: i64) -> Verdict {
        let Some(token) = crate::strip_bearer(header) else { return Verdict::NotOidc };
        if token.len() > TOKEN_BYTES_MAX {
            return Verdict::Refused(oidc::Error::TooLong(token.len()).into());
        }
        let Some(parsed) = Parsed::read(token) else {
            // The check of Pi's own tokens would blame a long opaque token's length, not its
            // format.
            let is_long_and_opaque = token.len() > OWN_TOKEN_BYTES_MAX && token.split('.').count() != 3;
            return if is_long_and_opaque {
                Verdict::Refused(jwt::Error::Malformed)
            } else {
                Verdict::NotOidc
            };
        };

        let hash = hash(token);
        let verified = match self.check(&parsed, &hash, credentials, now_ms) {
            Ok(verified) => Arc::new(verified),
            Err(error) => return Verdict::Refused(error),
        };
        self.cache.lock().insert(hash, Arc::clone(&verified));
        Verdict::Accepted((Arc::clone(&verified.credential), verified))
    }

    /// The credential that an operator has assigned to the audience of the token in a header. The
    /// token is not verified, so this is only for auditing a refusal.
    pub fn assigned_key(&self, header: &str) -> Option<AccessKeyId> {
        let token = Parsed::read(crate::strip_bearer(header)?)?;
        self.issuers.assigned(&token).map(|(access_key, _)| access_key)
    }

    fn check(
        &self,
        token: &Parsed<'_>,
        hash: &Hash,
        credentials: &dyn Credentials,
        now_ms: i64,
    ) -> Result<VerifiedToken, jwt::Error> {
        token.algorithm()?;
        let (record, issuer) = self.select(token, credentials)?;
        let restrictions = record.grant.restrictions().ok_or(jwt::Error::UnknownKey)?;
        let trust = issuer.trust();
        if token.issuer() != Some(&trust.url) {
            return Err(
                oidc::Error::WrongIssuer { name: trust.name.clone(), found: describe_issuer(token) }.into()
            );
        }
        let key = issuer.signer(token, hash, now_ms)?;

        let times = codec::times(&token.claims)?;
        let lifetime_s = times.expires_s.saturating_sub(times.issued_s);
        if !(1..=trust.lifetime_max_s).contains(&lifetime_s) {
            return Err(oidc::Error::WrongLifetime { lifetime_s, limit_s: trust.lifetime_max_s }.into());
        }
        check_times(times, now_ms)?;

        // The credential must require a claim that identifies the token's owner, or any user of the
        // issuer could log in. Its creation checked that, but the issuer's settings can change.
        trust.check(restrictions).map_err(|_| oidc::Error::NoOwner(trust.name.clone()))?;
        let namespace = check_claims(token, restrictions)?;
        check_record(&record, now_ms)?;

        let workload = Arc::new(workload(token, &trust.name, trust.kind));
        Ok(VerifiedToken { issuer, credential: record, key, times, namespace, workload })
    }

    /// The credential that a token's audience selects, and its issuer.
    fn select(
        &self,
        token: &Parsed<'_>,
        credentials: &dyn Credentials,
    ) -> Result<(Arc<CredentialRecord>, Arc<Issuer>), jwt::Error> {
        if let Some(access_key) = token.access_key(Some(&self.here)) {
            // A credential with a secret key looks absent, so that callers cannot probe for those.
            let record = credentials.lookup(&access_key).ok_or(jwt::Error::UnknownKey)?;
            let issuer =
                self.issuers.named(record.grant.binding().ok_or(jwt::Error::UnknownKey)?.issuer())?;
            return Ok((record, issuer));
        }

        let Some((access_key, issuer)) = self.issuers.assigned(token) else {
            let (found, here) = (token.describe("aud"), Box::new(self.here.clone()));
            return Err(oidc::Error::WrongAudience { found, issuer: describe_issuer(token), here }.into());
        };
        let name = &issuer.trust().name;
        let uses_issuer = |record: &Arc<CredentialRecord>| {
            record.grant.binding().is_some_and(|binding| binding.issuer() == name)
        };
        let record = credentials.lookup(&access_key).filter(uses_issuer);
        Ok((record.ok_or_else(|| oidc::Error::AudienceWithoutCredential(name.clone()))?, issuer))
    }
}

fn describe_issuer(token: &Parsed<'_>) -> String {
    token.issuer().map_or_else(|| token.describe("iss"), |url| claim::describe(Some(&url.into())))
}

/// Checks the times like those of any token, but with errors that do not blame the caller's clock.
fn check_times(times: Times, now_ms: i64) -> Result<(), jwt::Error> {
    check_current(times, now_ms.div_euclid(1_000)).map_err(|error| match error {
        jwt::Error::Expired { ago_s } => oidc::Error::Expired { ago_s }.into(),
        jwt::Error::NotYetValid { ahead_s } => oidc::Error::NotYetValid { ahead_s }.into(),
        other => other,
    })
}

/// Checks the required claims. Returns the token's namespace if the credential is limited to it.
fn check_claims(token: &Parsed<'_>, restrictions: &Restrictions) -> Result<Option<Namespace>, jwt::Error> {
    let mut bound = restrictions.binding().into_iter().flat_map(|binding| binding.claims());
    if let Some((name, _)) = bound.find(|(name, value)| !claim::matches(token.claims.get(*name), value)) {
        return Err(oidc::Error::ClaimDiffers { name: name.clone(), found: token.describe(name) }.into());
    }

    if *restrictions.scope() != Scope::OfToken {
        return Ok(None);
    }
    let invalid = jwt::Error::InvalidClaim { name: "sub", expected: "system:serviceaccount:NAMESPACE:NAME" };
    token.namespace().map(Some).ok_or(invalid)
}

fn workload(token: &Parsed<'_>, issuer: &IssuerName, kind: Kind) -> BTreeMap<String, String> {
    let mut workload = token.workload(kind);
    workload.insert("issuer".to_owned(), issuer.to_string());
    workload
}
