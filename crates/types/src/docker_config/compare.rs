//! Compares the logins of payloads, whatever their spelling, without revealing them.

use std::collections::BTreeSet;

use super::address::registry;
use super::read::{RawEntry, registry_entries};
use super::summary;
use crate::Invalid;

/// A login that can only be compared with another. It has no `Debug`, and is wiped on drop.
pub struct OpaqueLogin(RawEntry);

impl OpaqueLogin {
    /// The entries of a payload that have a user, a password or a token.
    pub fn all_of(payload: &[u8]) -> Result<Vec<Self>, Invalid> {
        let entries = registry_entries(payload)?;
        Ok(entries.into_iter().filter(|entry| !entry.is_empty() || entry.has_token()).map(Self).collect())
    }

    /// The registry in its normal spelling. It is safe to show.
    pub fn registry(&self) -> String {
        let normal = summary::shown(&self.0.key).and_then(|key| registry(&key));
        normal.unwrap_or_else(|| summary::printable(&self.0.key))
    }

    /// Whether user, password and tokens are equal. Registries ignore the email address.
    pub fn same_as(&self, Self(other): &Self) -> bool {
        self.0.has_credentials_of(other)
    }
}

/// The registries whose login `new` adds to `old`, removes or changes, as [`OpaqueLogin::registry`]
/// spells them.
pub fn changed_registries(old: &[u8], new: &[u8]) -> Vec<String> {
    let logins_of = |payload| {
        let logins = OpaqueLogin::all_of(payload).unwrap_or_default();
        Vec::from_iter(logins.into_iter().map(|login| (login.registry(), login)))
    };
    let (old, new) = (logins_of(old), logins_of(new));

    let mut changed = BTreeSet::new();
    for (logins, others) in [(&old, &new), (&new, &old)] {
        for (registry, login) in logins {
            if !others.iter().any(|(its_registry, other)| its_registry == registry && other.same_as(login)) {
                changed.insert(registry.clone());
            }
        }
    }
    changed.into_iter().collect()
}
