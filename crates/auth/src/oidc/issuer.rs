//! An OIDC issuer that a node trusts: what its claims mean, and its current keys.
//!
//! **Invariant:** the node refuses a token for an unknown key only after a successful fetch of the
//! keys that began after it first saw that token. Until then the key may be new, so the caller is
//! asked to retry.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use pi_types::Invalid;
use pi_types::credential::{IssuerName, Restrictions, Scope};

use super::keys::Key;
use super::token::Parsed;
use super::{Error, KeySet, Kind};
use crate::AccessKeyId;
use crate::jwt::cache::{Cache, Hash};

/// An issuer remembers between this many and twice as many tokens with an unknown key. Anybody can
/// send such tokens, but a forgotten one only waits for another fetch.
const DOUBTED_TOKENS: usize = 1_024;

/// The settings that decide which of an issuer's tokens are accepted.
#[derive(Clone, Debug)]
pub struct Trust {
    /// The name by which credentials refer to the issuer.
    pub name: IssuerName,
    /// The issuer's platform.
    pub kind: Kind,
    /// The exact value of the claim `iss`.
    pub url: String,
    /// The claims that identify whose token it is. A credential must require at least one of them.
    pub owner_claims: Vec<String>,
    /// The longest accepted time from `iat` to `exp`, in seconds.
    pub lifetime_max_s: i64,
    /// Audiences that an operator has chosen, and the credential that each of them selects.
    pub audiences: BTreeMap<String, AccessKeyId>,
}

impl Trust {
    /// Like [`Self::check`], for a new credential. Also refuses claims that no token can match.
    pub fn check_new(&self, restrictions: &Restrictions) -> Result<(), Invalid> {
        self.check(restrictions)?;

        for (claim, value) in restrictions.binding().into_iter().flat_map(|binding| binding.claims()) {
            if let Some(form) = self.kind.expected_form(claim, value) {
                let name = &self.name;
                let reason =
                    format!("no token of issuer {name} has {claim}={value}: the value must be {form}");
                return Err(Invalid::new("claims", reason));
            }
        }
        Ok(())
    }

    /// Refuses restrictions that would accept the tokens of strangers.
    pub fn check(&self, restrictions: &Restrictions) -> Result<(), Invalid> {
        let name = &self.name;
        if *restrictions.scope() == Scope::OfToken {
            let reason =
                || format!("requires an OIDC issuer of kind \"kubernetes\", but {name} is of another kind");
            let is_cluster = self.kind == Kind::Kubernetes;
            return is_cluster.ok_or_else(|| Invalid::new("namespace_from_token", reason()));
        }

        let is_bound = |claim| {
            restrictions.binding().is_some_and(|binding| binding.claims().contains_key::<String>(claim))
        };
        if self.owner_claims.iter().any(is_bound) {
            return Ok(());
        }
        let claims = self.owner_claims.join(" or ");
        let reason = format!(
            "Required value: {claims}. The credential must check a claim that identifies the token's owner. \
             Otherwise any user of OIDC issuer {name} could log in"
        );
        Err(Invalid::new("claims", reason))
    }
}

/// A trusted issuer with the keys that this node has of it.
pub struct Issuer {
    trust: Trust,
    keys: RwLock<Option<CachedKeys>>,
    fetches: Mutex<Fetches>,
    request_keys: Box<dyn Fn() + Send + Sync>,
    /// Set once the node trusts this issuer no longer: the error for the tokens that it verified.
    retired: OnceLock<Error>,
}

struct CachedKeys {
    set: KeySet,
    end_ms: i64,
}

/// What the fetches prove about unknown keys. Fetches are numbered from 1.
struct Fetches {
    /// The last fetch that began.
    begun: u64,
    /// The last fetch that succeeded.
    succeeded: u64,
    /// Whether the last fetch that ended has failed.
    is_failing: bool,
    /// For each token with an unknown key, the value of `begun` when the node first saw it.
    doubted: Cache<u64>,
}

impl Issuer {
    /// An issuer without keys. `request_keys` asks for a fetch that begins after the call. Any
    /// caller can cause it, so it must not block, and the fetches must be spaced out.
    pub fn new(trust: Trust, request_keys: impl Fn() + Send + Sync + 'static) -> Self {
        let doubted = Cache::new(DOUBTED_TOKENS);
        Self {
            trust,
            keys: RwLock::default(),
            fetches: Mutex::new(Fetches { begun: 0, succeeded: 0, is_failing: false, doubted }),
            request_keys: Box::new(request_keys),
            retired: OnceLock::new(),
        }
    }

    /// The issuer's settings.
    pub const fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Sets keys that were saved earlier, for use until `end_ms`. It does not count as a fetch.
    pub fn set_keys(&self, set: KeySet, end_ms: i64) {
        *self.keys.write() = Some(CachedKeys { set, end_ms });
    }

    /// Reports that a fetch begins. Only one may run at a time.
    pub fn fetch_begins(&self) {
        self.fetches.lock().begun += 1;
    }

    /// Replaces the keys with those of the running fetch. They are used until `end_ms`.
    pub fn fetch_succeeded(&self, set: KeySet, end_ms: i64) {
        let mut fetches = self.fetches.lock();
        self.set_keys(set, end_ms);
        (fetches.succeeded, fetches.is_failing) = (fetches.begun, false);
    }

    /// Reports that the running fetch has failed. The previous keys stay in use.
    pub fn fetch_failed(&self) {
        self.fetches.lock().is_failing = true;
    }

    /// Until when the keys are used, in milliseconds since 1970. `None` if there are none.
    pub fn keys_end_ms(&self) -> Option<i64> {
        self.keys.read().as_ref().map(|held| held.end_ms)
    }

    /// Makes every token that this issuer has already verified fail with this error.
    pub(super) fn retire(&self, error: Error) {
        _ = self.retired.set(error);
    }

    /// Checks that a key that verified a token earlier is still trusted.
    pub(super) fn check_key(&self, key: &Arc<Key>, now_ms: i64) -> Result<(), Error> {
        if let Some(error) = self.retired.get() {
            return Err(error.clone());
        }
        match self.keys.read().as_ref().filter(|held| now_ms < held.end_ms) {
            Some(held) if held.set.contains(key) => Ok(()),
            Some(_) => Err(Error::KeyWithdrawn(self.trust.name.clone())),
            None => Err(Error::KeysUnreachable(self.trust.name.clone())),
        }
    }

    /// Checks a token's signature, and returns its key. A failure causes a fetch, because the
    /// issuer may have a new key.
    pub(super) fn signer(&self, token: &Parsed<'_>, hash: &Hash, now_ms: i64) -> Result<Arc<Key>, Error> {
        let (name, id, algorithm) = (|| self.trust.name.clone(), token.key_id(), token.algorithm()?);

        // Read before the keys, so that the keys are at least as new as this fetch.
        let succeeded = self.fetches.lock().succeeded;
        let current = |held: &CachedKeys| (now_ms < held.end_ms).then(|| held.set.find(id).cloned());
        let found = self.keys.read().as_ref().and_then(current);

        let refusal = match &found {
            None => Error::KeysUnreachable(name()),
            Some(None) if id.is_none() => Error::NoKeyId(name()),
            Some(None) => Error::UnknownKey { name: name(), found: token.describe_header("kid") },
            Some(Some(key)) => match key.signed(algorithm, token.message, &token.signature) {
                Some(true) => return Ok(Arc::clone(key)),
                Some(false) => Error::BadSignature(name()),
                None => Error::WrongAlgorithm(token.describe_header("alg")),
            },
        };

        // If the token names a known key, the refusal is final. Otherwise the key may be new.
        let is_named = id.is_some() && matches!(found, Some(Some(_)));
        let refusal = if is_named { refusal } else { self.unless_in_doubt(refusal, hash, succeeded) };
        (self.request_keys)();
        Err(refusal)
    }

    /// Returns `refusal` only if the last successful fetch of the keys, number `succeeded`, began
    /// after the node first saw the token. Otherwise the token may have a key that the node has not
    /// fetched yet.
    fn unless_in_doubt(&self, refusal: Error, token: &Hash, succeeded: u64) -> Error {
        let mut fetches = self.fetches.lock();
        let begun = fetches.begun;
        let first_seen = fetches.doubted.get(token).unwrap_or_else(|| {
            fetches.doubted.insert(*token, begun);
            begun
        });

        if succeeded > first_seen {
            refusal
        } else if fetches.is_failing {
            Error::KeysUnreachable(self.trust.name.clone())
        } else {
            Error::KeysUnavailable(self.trust.name.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_that_the_platform_never_issues_is_recognized() {
        for (kind, claim, value, is_possible) in [
            (Kind::Github, "repository_id", "123456", true),
            (Kind::Github, "repository_id", "acme/app", false),
            (Kind::Github, "repository_owner_id", "acme", false),
            (Kind::Github, "environment_node_id", "EN_kwDO", true),
            (Kind::Gitlab, "project_id", "acme/app", false),
            (Kind::Gitlab, "namespace_id", "7", true),
            (Kind::Kubernetes, "sub", "system:serviceaccount:prod:sync", true),
            (Kind::Kubernetes, "sub", "system:serviceaccount:prod", false),
            (Kind::Kubernetes, "sub", "prod/sync", false),
            (Kind::Kubernetes, "sub", "job", true),
            (Kind::Kubernetes, "sub", "system:serviceaccount:prod:*", false),
            (Kind::Github, "ref", "refs/tags/*", false),
            (Kind::Github, "workflow", "Build *", true),
            (Kind::Other, "sub", "a*", true),
            (Kind::Other, "project_id", "my-project", true),
        ] {
            assert_eq!(kind.expected_form(claim, value).is_none(), is_possible, "{claim}={value}");
        }
    }
}
