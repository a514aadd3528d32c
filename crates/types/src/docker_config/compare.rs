//! Compares the logins of payloads, whatever their spelling, without revealing them.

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
        self.0.username == other.username
            && self.0.password == other.password
            && self.0.identity_token == other.identity_token
            && self.0.registry_token == other.registry_token
    }
}
