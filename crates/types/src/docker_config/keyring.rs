//! Matches credentials with images, with the same rules, order and quirks as Kubernetes' kubelet.
//!
//! The caller expands short names to `docker.io/library/…`, and tries the credentials in turn.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::address::index_key;
use super::image::{HUB, HUB_KEY};
use super::{expiry, go_url, read, summary};
use crate::Invalid;

/// The credentials of several payloads, indexed for lookup by image.
///
/// It has no `Debug`, and its credentials are wiped on drop.
#[derive(Default)]
pub struct Keyring {
    /// Keyed by [`index_key`] in reverse order, which gives `quay.io/coreos`, `quay.io`, `*.io`.
    /// Entries with the same key keep the order of their payloads.
    entries: BTreeMap<Reverse<String>, Vec<Entry>>,
    /// How many payloads were added.
    payloads: usize,
}

/// One credential of a [`Keyring`].
pub struct Entry {
    /// The entry's key in `auths`. It is secret, because it may contain `user:password@`.
    registry_key: Zeroizing<String>,
    /// The index of the payload that contains the entry.
    pub payload: usize,
    /// Whether the entry has a token in place of its password. A kubelet ignores the token.
    pub has_only_a_token: bool,
    /// Whether the entry's field `username` or `password` differs from `auth`, which alone is used.
    pub contradicts_auth: bool,
    username: Zeroizing<String>,
    password: Zeroizing<String>,
}

impl Entry {
    /// The user's name at the registry.
    pub fn username(&self) -> &str {
        &self.username
    }

    /// The entry's key exactly as written. It may contain `user:password@` or a token, so never
    /// log or display it: use [`Self::shown_registry`].
    pub fn expose_registry_key(&self) -> &str {
        &self.registry_key
    }

    /// The registry's address without credentials, for messages and logs. `None` if no part of
    /// the key is safe to show.
    pub fn shown_registry(&self) -> Option<String> {
        summary::shown(&self.registry_key)
    }

    /// The password or token. The caller must not log or display it.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// When the password expires, if known, in milliseconds since the Unix epoch.
    pub fn expire_time_ms(&self) -> Option<i64> {
        expiry::of(&self.password)
    }
}

impl Keyring {
    /// Reads payloads in order. As in Kubernetes, one malformed payload fails the whole keyring.
    /// Account tokens are skipped, as are entries without a valid address or without a login.
    pub fn parse<'a>(payloads: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, Invalid> {
        let mut keyring = Self::default();
        payloads.into_iter().try_for_each(|payload| keyring.add(payload))?;
        Ok(keyring)
    }

    /// Appends a payload. A malformed one adds no entries, but still takes a payload index.
    pub fn add(&mut self, payload: &[u8]) -> Result<(), Invalid> {
        let number = self.payloads;
        self.payloads += 1;
        for raw in read::registry_entries(payload)?.into_iter().filter(|entry| !entry.is_empty()) {
            let Some(index_key) = index_key(&raw.key) else { continue };
            let entry = Entry {
                has_only_a_token: raw.has_only_a_token(),
                contradicts_auth: raw.contradicts_auth,
                registry_key: raw.key,
                payload: number,
                username: raw.username,
                password: raw.password,
            };
            self.entries.entry(Reverse(index_key)).or_default().push(entry);
        }
        Ok(())
    }

    /// All credentials, in the order in which a kubelet tries them.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().flatten()
    }

    /// All credentials for `image` (without tag and digest), in the order to try them. If there are
    /// none, the caller pulls anonymously.
    pub fn lookup(&self, image: &str) -> Vec<&Entry> {
        let found: Vec<&Entry> = self.under(|key| matches_image_pattern(key, image)).collect();
        if found.is_empty() && is_hub(image) {
            return self.under(|key| key == HUB_KEY).collect();
        }
        found
    }

    /// The entries whose index key passes the filter, in order.
    fn under(&self, passes: impl Fn(&str) -> bool) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |(key, _)| passes(&key.0)).flat_map(|(_, entries)| entries)
    }
}

/// The registries whose entries a [`Keyring`] skips or keeps without their token: tokens without a
/// password, and logins under an invalid address. Such logins cannot be tested. Safe to show.
pub fn untestable(payload: &[u8]) -> Vec<String> {
    let entries = read::registry_entries(payload).unwrap_or_default();
    let untestable = entries
        .iter()
        .filter(|entry| entry.has_only_a_token() || (!entry.is_empty() && index_key(&entry.key).is_none()));
    untestable.map(|entry| summary::printable(&entry.key)).collect()
}

/// Whether a kubelet uses two keys for the same images.
pub(super) fn same_for_kubelets(a: &str, b: &str) -> bool {
    let key = |address| index_key(address).map(|key| if key == HUB { HUB_KEY.to_owned() } else { key });
    a == b || key(a).is_some_and(|a| Some(a) == key(b))
}

/// Whether a kubelet accepts `pattern` in a credential provider's `matchImages`.
pub fn is_image_pattern(pattern: &str) -> bool {
    go_url::parse(pattern).is_some()
}

/// Whether a kubelet matches `image` with a key of its keyring, or an entry of `matchImages`. The
/// path is a plain string prefix, so `team-a` also matches `team-ab/image`.
pub fn matches_image_pattern(index_key: &str, image: &str) -> bool {
    let (Some(key), Some(image)) = (go_url::parse(index_key), go_url::parse(image)) else { return false };
    go_url::host_matches(&key.host, &image.host) && image.path.starts_with(&key.path)
}

/// Whether an image is on Docker Hub: it names no registry, or the Hub.
fn is_hub(image: &str) -> bool {
    match image.split_once('/') {
        None => !image.is_empty(),
        Some((HUB | HUB_KEY, _)) => true,
        Some((first, _)) => !first.is_empty() && !first.contains(['.', ':']),
    }
}
