//! Keeps a team's login from taking the place of a personal one unnoticed. The secret's annotation
//! would mark the new login as personal too, so no machine would get it.
//!
//! **Invariant:** the way out of a refusal changes the login and its mark together. If the mark
//! went first, all machines would get the person's password.

use pi_client::secrets::Secret;
use pi_types::Annotations;
use pi_types::docker_config::{Address, PERSONAL_LOGINS, Personal, personal_registries, same_registry};

use super::guard::Difference;

/// A change of a secret's logins.
pub(crate) struct Change<'a> {
    /// The addresses of the logins that may be a team's.
    pub addresses: &'a [&'a str],
    /// The annotations that the user has given.
    pub annotations: Option<&'a Annotations>,
}

/// A new login that would be marked as personal.
pub(crate) struct HiddenLogin {
    pub why: String,
    /// The value of [`PERSONAL_LOGINS`] that shares the new logins, and no other.
    pub mark: String,
}

impl Change<'_> {
    /// Whether the change has a login for an address that `stored` marks as personal, and does not
    /// set the mark itself.
    pub(crate) fn may_hide_login(&self, stored: &Secret) -> bool {
        let sets_mark = self.annotations.is_some_and(|it| it.as_map().contains_key(PERSONAL_LOGINS));
        !sets_mark && marked(stored).any(|registry| self.has(registry))
    }

    fn has(&self, registry: &str) -> bool {
        self.addresses.iter().any(|address| same_registry(address, registry))
    }

    /// Finds such a login that is new. `difference` is that of the whole new payload.
    pub(crate) fn hidden_login(&self, stored: &Secret, difference: &Difference) -> Option<HiddenLogin> {
        if !self.may_hide_login(stored) {
            return None;
        }

        // A region does not name an address that could be a misplaced password.
        let has_unnamed = difference.registries.iter().any(|it| Address::parse(it).is_none());
        let is_named = |registry: &str| stored.registries.iter().any(|it| same_registry(it, registry));
        let changes = |registry: &str| difference.changes(registry) || (has_unnamed && !is_named(registry));
        let (hidden, kept): (Vec<_>, Vec<_>) =
            marked(stored).partition(|registry| self.has(registry) && changes(registry));

        let Secret { region, name, .. } = stored;
        hidden.first().map(|registry| HiddenLogin {
            why: format!(
                "secret \"{name}\" in {region} marks its login for {registry} as personal, so no machine would \
                 get the new one"
            ),
            mark: kept.join(","),
        })
    }
}

/// The addresses whose logins the secret marks as personal.
fn marked(secret: &Secret) -> impl Iterator<Item = &str> {
    personal_registries(secret.annotations.get(PERSONAL_LOGINS).map_or("", String::as_str))
}

/// The warning for a change that has stored the logins for `registries`, if one is personal.
pub(crate) fn warning(secret: &Secret, registries: &[String]) -> Option<String> {
    let Secret { region, namespace, name, annotations, .. } = secret;
    let personal = Personal::of(annotations);
    let registry = registries.iter().find(|it| personal.contains(it))?;

    let others = personal_registries(&annotations[PERSONAL_LOGINS]).filter(|it| !same_registry(it, registry));
    Some(format!(
        "the login for {registry} is marked as personal, so only requests that name the secret get it. If it \
         is the team's, share it: `pi secret update {name} -n {namespace} -r {region} --merge --annotation \
         {PERSONAL_LOGINS}={}`",
        Vec::from_iter(others).join(",")
    ))
}
