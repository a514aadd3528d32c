//! *Personal logins*: those that `docker login` has added to a secret. The secret's annotation
//! [`PERSONAL_LOGINS`] lists their addresses. Every other login is *shared*.
//!
//! **Invariant:** a personal login is served only to a request that names its secret, and is left
//! out of every Secret for Kubernetes.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::PERSONAL_LOGINS;
use super::address::Address;
use super::logins::Logins;
use crate::Invalid;
use crate::limits::PAYLOAD_BYTES_MAX;

/// No payload has more entries with a login.
const ENTRIES_MAX: usize = PAYLOAD_BYTES_MAX / r#""a":{"auth":"YTo"}"#.len();

/// The addresses of a secret's personal logins. The default has none.
#[derive(Default)]
pub struct Personal(Vec<Address>);

/// A payload without its personal logins. It has no `Debug`, and is wiped on drop.
pub struct SharedPart {
    /// The same bytes as the whole payload, if that has no personal login.
    pub payload: Zeroizing<Vec<u8>>,
    /// Whether the payload has personal logins, and no other.
    pub is_empty: bool,
}

impl Personal {
    /// Reads the annotations of a secret.
    pub fn of(annotations: &BTreeMap<String, String>) -> Self {
        Self::parse(annotations.get(PERSONAL_LOGINS).map_or("", String::as_str))
    }

    /// Reads a value of [`PERSONAL_LOGINS`].
    pub fn parse(list: &str) -> Self {
        Self(personal_registries(list).take(ENTRIES_MAX).filter_map(Address::parse).collect())
    }

    /// Whether the login for `key`, in any spelling, is personal.
    pub fn contains(&self, key: &str) -> bool {
        !self.0.is_empty() && Address::parse(key).is_some_and(|address| self.0.contains(&address))
    }

    /// Those of `registries` whose login is shared.
    pub fn shared_among(&self, registries: &[String]) -> Vec<String> {
        registries.iter().filter(|key| !self.contains(key)).cloned().collect()
    }

    /// Removes the personal logins from `payload`.
    pub fn shared_part(&self, payload: &[u8]) -> Result<SharedPart, Invalid> {
        let whole = || SharedPart { payload: Zeroizing::new(payload.to_vec()), is_empty: false };
        if self.0.is_empty() {
            return Ok(whole());
        }

        let mut logins = Logins::parse(payload)?;
        let personal = logins.iter().map(|login| login.address).filter(|key| self.contains(key));
        let personal = Vec::from_iter(personal.map(|key| Zeroizing::new(key.to_owned())));
        if personal.is_empty() {
            return Ok(whole());
        }

        for key in &personal {
            logins.remove(key);
        }
        let is_empty = logins.iter().next().is_none();
        Ok(SharedPart { payload: logins.to_payload()?, is_empty })
    }
}

/// Whether a secret with these registries and annotations has only personal logins.
pub fn are_all_personal(registries: &[String], annotations: &BTreeMap<String, String>) -> bool {
    let personal = Personal::of(annotations);
    !registries.is_empty() && registries.iter().all(|key| personal.contains(key))
}

/// The registries in `list`, a value of [`PERSONAL_LOGINS`], without blank entries.
pub fn personal_registries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|registry| !registry.is_empty())
}
