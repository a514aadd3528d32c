//! Keeps *personal logins* out of Kubernetes: those that `docker login` stored for registries that
//! another secret already served. Pods do not need them, and they may allow pushing.
//!
//! **Invariant:** a *copy* (a Secret that the sync wrote) never gains a personal login. One that it
//! already has stays current, because pods may depend on it.

use std::rc::Rc;

use pi_client::secrets::Secret as PiSecret;
use pi_types::docker_config::{LoginInfo, Logins, PERSONAL_LOGINS, personal_registries, same_registry};

use super::{Map, Observed, Original, Plan};

/// Whether the annotations mark the login for `registry` as personal.
pub(super) fn is_marked(annotations: &Map, registry: &str) -> bool {
    marked(annotations).any(|personal| same_registry(personal, registry))
}

fn marked(annotations: &Map) -> impl Iterator<Item = &str> {
    annotations.get(PERSONAL_LOGINS).into_iter().flat_map(|list| personal_registries(list))
}

impl Observed {
    /// Whether this Secret already has the personal login `login`, with any password. Another
    /// user's login for the same registry counts only if it is personal too: a personal login must
    /// not take the place of a shared one.
    fn has(&self, login: &LoginInfo<'_>) -> bool {
        self.logins.iter().any(|own| {
            same_registry(&own.registry, login.address)
                && (own.username == login.username || is_marked(&self.annotations, login.address))
        })
    }
}

impl Plan<'_> {
    /// The part of `secret` that the Secret `observed` may get. `None` if no login is left.
    pub(crate) fn shareable(
        &self,
        secret: Rc<Original>,
        observed: Option<&Observed>,
    ) -> Option<Rc<Original>> {
        let annotations = &secret.metadata.annotations;
        if !annotations.contains_key(PERSONAL_LOGINS) {
            return Some(secret);
        }

        let mut logins = Logins::parse(&secret.payload).ok()?;
        let copy = observed.filter(|observed| self.is_copy(observed));
        let is_left_out = |login: &LoginInfo<'_>| {
            is_marked(annotations, login.address) && !copy.is_some_and(|it| it.has(login))
        };
        let left_out = Vec::from_iter(logins.iter().filter(is_left_out).map(|it| it.address.to_owned()));
        if left_out.is_empty() {
            return Some(secret);
        }

        for address in &left_out {
            logins.remove(address);
        }
        logins.iter().next()?;
        Some(Rc::new(Original::new(with_marks_of(&logins, &secret.metadata), logins.to_payload().ok()?)))
    }
}

/// The metadata of a secret, in which only the personal logins among `logins` are marked.
fn with_marks_of(logins: &Logins, secret: &PiSecret) -> PiSecret {
    let kept = Vec::from_iter(marked(&secret.annotations).filter(|it| logins.find(it).is_some()));

    let mut secret = secret.clone();
    secret.annotations.remove(PERSONAL_LOGINS);
    if !kept.is_empty() {
        secret.annotations.insert(PERSONAL_LOGINS.to_owned(), kept.join(","));
    }
    secret
}
