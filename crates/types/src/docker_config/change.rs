//! Compares a new payload with the one that it replaces, for the warnings about a rotation.

use super::address::Address;
use super::personal::Personal;
use super::{read, summary};
use crate::document::Text;

/// How the logins of two payloads differ. It has no `Debug`, and its passwords are wiped on drop.
pub struct PayloadChange {
    /// The new payload's logins that the old one lacks, except personal ones.
    changed: Vec<Login>,
    /// The logins that both payloads have.
    kept: Vec<Login>,
    /// The old payload's logins whose password was replaced by one of `changed`.
    replaced: Vec<Login>,
}

/// An unchanged login that the author of a change has probably overlooked.
#[derive(Debug, PartialEq, Eq)]
pub struct Overlooked<'a> {
    /// Its address, which is safe to show.
    pub address: &'a str,
    /// Whether it has a replaced password. Otherwise it outranks a new login for a wider address.
    pub has_replaced_password: bool,
    /// Whether a new login has its user, so that only its password needs a change.
    pub has_same_user: bool,
}

struct Login {
    shown: String,
    address: Address,
    username: Text,
    password: Text,
}

impl Login {
    fn all_of(payload: &[u8]) -> Vec<Self> {
        let entries = read::registry_entries(payload).unwrap_or_default();
        let logins = entries.iter().filter_map(|entry| {
            let (username, password) = entry.login()?;
            Some(Self {
                shown: summary::shown(&entry.key)?,
                address: Address::parse(&entry.key)?,
                username: username.to_owned().into(),
                password: password.to_owned().into(),
            })
        });
        logins.collect()
    }

    fn equals(&self, other: &Self) -> bool {
        self.address == other.address && self.username == other.username && self.password == other.password
    }
}

impl PayloadChange {
    /// Without `old`, every login counts as changed. `personal` is the value of
    /// [`super::PERSONAL_LOGINS`].
    pub fn new(old: Option<&[u8]>, new: &[u8], personal: &str) -> Self {
        let mut old = old.map(Login::all_of).unwrap_or_default();
        let (kept, mut changed): (Vec<_>, Vec<_>) =
            Login::all_of(new).into_iter().partition(|new| old.iter().any(|old| old.equals(new)));

        let personal = Personal::parse(personal);
        changed.retain(|new| !personal.contains(&new.shown));

        old.retain(|old| {
            let is_kept = kept.iter().any(|kept| kept.shown == old.shown);
            !is_kept && changed.iter().any(|new| new.address == old.address && new.password != old.password)
        });
        Self { changed, kept, replaced: old }
    }

    /// The addresses that have a new login.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.changed.iter().map(|login| &login.address)
    }

    /// Whether the change has replaced this password at some address.
    pub fn has_replaced(&self, password: &str) -> bool {
        !password.is_empty() && self.replaced.iter().any(|old| old.password.as_str() == password)
    }

    /// The unchanged logins that keep some images from getting a new one.
    pub fn overlooked(&self) -> impl Iterator<Item = Overlooked<'_>> {
        let is_added = |new: &&Login| self.replaced.iter().all(|old| old.address != new.address);
        let added = Vec::from_iter(self.changed.iter().filter(is_added));

        self.kept.iter().filter_map(move |kept| {
            let has_replaced_password = self.has_replaced(&kept.password);
            let outranks =
                |new: &&Login| kept.address.is_path_in(&new.address) && kept.password != new.password;

            (has_replaced_password || added.iter().any(outranks)).then(|| Overlooked {
                address: &kept.shown,
                has_replaced_password,
                has_same_user: self.changed.iter().any(|new| new.username == kept.username),
            })
        })
    }
}
