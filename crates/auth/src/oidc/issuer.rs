//! An issuer that a node trusts: what its claims mean, and its current keys.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use pi_types::Invalid;
use pi_types::credential::{IssuerName, Restrictions, Scope};
use serde::{Deserialize, Serialize};

use super::keys::Key;
use super::{Error, KeySet};

/// Unknown key ids cause at most one fetch in this time, because anybody can send them.
const REFETCH_MS_MIN: i64 = 60_000;

/// The platform of an issuer, which determines the meaning of its claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// GitHub Actions.
    Github,
    /// GitLab CI.
    Gitlab,
    /// The service accounts of a Kubernetes cluster.
    Kubernetes,
    /// Any other OpenID Connect issuer.
    Other,
}

impl Kind {
    /// The claims that name a token's owner. GitHub's and GitLab's are ids, because another user
    /// can register a name after it is given up.
    pub const fn owner_claims(self) -> &'static [&'static str] {
        match self {
            Self::Github => &["repository_id", "repository_owner_id"],
            Self::Gitlab => &["project_id", "namespace_id"],
            Self::Kubernetes | Self::Other => &["sub"],
        }
    }

    /// The form of a claim's values, if the platform never issues `value`.
    fn expected_form(self, claim: &str, value: &str) -> Option<&'static str> {
        let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
        let is_account = value.starts_with("system:serviceaccount:") && value.split(':').count() == 4;

        match (self, claim) {
            (Self::Github, "repository_id") if !is_number => {
                Some("a number, not a name. To look it up: `gh api repos/OWNER/NAME --jq .id`")
            }
            (Self::Github, "repository_owner_id" | "actor_id") if !is_number => {
                Some("a number, not a name. To look it up: `gh api users/NAME --jq .id`")
            }
            (Self::Gitlab, "project_id" | "namespace_id" | "user_id") if !is_number => {
                Some("a number, not a name. GitLab shows it in the settings of the project, group or user")
            }
            (Self::Kubernetes, "sub") if !is_account => Some("system:serviceaccount:NAMESPACE:NAME"),
            _ => None,
        }
    }

    /// What the audit trail records beside `sub`: a label, and the claim's path.
    pub(super) const fn audited_claims(self) -> &'static [(&'static str, &'static [&'static str])] {
        match self {
            Self::Github => &[
                ("repository", &["repository"]),
                ("workflow", &["workflow"]),
                ("run", &["run_id"]),
                ("job", &["check_run_id"]),
            ],
            Self::Gitlab => {
                &[("repository", &["project_path"]), ("run", &["pipeline_id"]), ("job", &["job_id"])]
            }
            Self::Kubernetes => &[
                ("pod", &["kubernetes.io", "pod", "name"]),
                ("pod_uid", &["kubernetes.io", "pod", "uid"]),
                ("node", &["kubernetes.io", "node", "name"]),
            ],
            Self::Other => &[],
        }
    }
}

/// The settings that decide which of an issuer's tokens are accepted.
#[derive(Clone, Debug)]
pub struct Trust {
    /// The name by which credentials refer to the issuer.
    pub name: IssuerName,
    /// The issuer's platform.
    pub kind: Kind,
    /// The exact value of the claim `iss`.
    pub url: String,
    /// A credential must bind at least one of these claims.
    pub owner_claims: Vec<String>,
    /// The longest accepted time from `iat` to `exp`, in seconds.
    pub lifetime_max_s: i64,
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
            return is_cluster.then_some(()).ok_or_else(|| Invalid::new("namespace_from_token", reason()));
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
    keys: RwLock<Option<Held>>,
    refetch: Mutex<Refetch>,
    request_keys: Box<dyn Fn() + Send + Sync>,
}

struct Held {
    set: KeySet,
    end_ms: i64,
}

/// The last fetch that an unknown key id caused.
#[derive(Default)]
struct Refetch {
    requested_ms: Option<i64>,
    is_pending: bool,
}

impl Issuer {
    /// An issuer without keys. `request_keys` must not block. It starts a fetch, whose end must be
    /// reported with [`Self::fetch_ended`].
    pub fn new(trust: Trust, request_keys: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            trust,
            keys: RwLock::default(),
            refetch: Mutex::default(),
            request_keys: Box::new(request_keys),
        }
    }

    /// The issuer's settings.
    pub const fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Replaces the keys. They are used until `end_ms`.
    pub fn set_keys(&self, set: KeySet, end_ms: i64) {
        *self.keys.write() = Some(Held { set, end_ms });
    }

    /// Reports that a requested fetch has succeeded or failed.
    pub fn fetch_ended(&self) {
        self.refetch.lock().is_pending = false;
    }

    /// Until when the keys are used, in milliseconds since 1970. `None` if there are none.
    pub fn keys_end_ms(&self) -> Option<i64> {
        self.keys.read().as_ref().map(|held| held.end_ms)
    }

    /// Whether a key that verified a token earlier is still valid.
    pub(super) fn has(&self, key: &Arc<Key>, now_ms: i64) -> bool {
        self.keys.read().as_ref().is_some_and(|held| now_ms < held.end_ms && held.set.contains(key))
    }

    /// Looks up a key. An unknown id may belong to a new key, so it causes a fetch.
    pub(super) fn key(&self, id: Option<&str>, now_ms: i64) -> Result<Arc<Key>, Error> {
        // Locked before the lookup, so that a fetch cannot end between the lookup and the answer.
        let mut refetch = self.refetch.lock();
        let keys = self.keys.read();
        let current = keys.as_ref().filter(|held| now_ms < held.end_ms);
        if let Some(key) = current.and_then(|held| held.set.find(id)) {
            return Ok(Arc::clone(key));
        }

        let is_recent = |at_ms: i64| (0..REFETCH_MS_MIN).contains(&now_ms.saturating_sub(at_ms));
        if !refetch.requested_ms.is_some_and(is_recent) {
            *refetch = Refetch { requested_ms: Some(now_ms), is_pending: true };
            (self.request_keys)();
        }
        let name = self.trust.name.clone();
        Err(if refetch.is_pending || current.is_none() {
            Error::KeysUnavailable(name)
        } else {
            Error::UnknownKey(name)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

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
            (Kind::Other, "project_id", "my-project", true),
        ] {
            assert_eq!(kind.expected_form(claim, value).is_none(), is_possible, "{claim}={value}");
        }
    }

    #[test]
    fn unknown_key_ids_cause_one_fetch_a_minute_and_keys_end() {
        let name: IssuerName = "ci".parse().unwrap();
        let trust = Trust {
            name: name.clone(),
            kind: Kind::Other,
            url: "https://ci.example".to_owned(),
            owner_claims: Vec::new(),
            lifetime_max_s: 1,
        };
        let fetches = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&fetches);
        let issuer = Issuer::new(trust, move || _ = counter.fetch_add(1, Ordering::Relaxed));
        let keys = br#"{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": "AAAA"}]}"#;
        issuer.set_keys(KeySet::parse(keys).unwrap(), 600_000);

        for now_ms in (0..180_000).step_by(100) {
            let is_first = now_ms % 60_000 == 0;
            let expected = if is_first { Error::KeysUnavailable } else { Error::UnknownKey };
            assert_eq!(issuer.key(Some("new"), now_ms), Err(expected(name.clone())));
            issuer.fetch_ended();
        }
        assert_eq!(fetches.load(Ordering::Relaxed), 3);

        let key = issuer.key(Some("k"), 599_999).unwrap();
        assert!(issuer.has(&key, 599_999) && !issuer.has(&key, 600_000));
        assert_eq!(issuer.key(Some("k"), 600_000), Err(Error::KeysUnavailable(name)));
    }
}
