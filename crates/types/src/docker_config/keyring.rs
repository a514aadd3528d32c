//! Matches credentials with images, with the same rules, order and quirks as Kubernetes' kubelet.
//!
//! The caller expands short names to `docker.io/library/…`, and tries the credentials in turn.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::image::ImageName;
use super::{expiry, go_url, lint, read, summary};
use crate::Invalid;

/// The [`index_key`] of Docker Hub's default address.
pub(super) const HUB_KEY: &str = "index.docker.io";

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

    fn is_same_credential(&self, other: &Self) -> bool {
        (self.username(), self.password()) == (other.username(), other.password())
    }
}

/// Several credentials fit an image equally well, and differ.
pub struct Ambiguous<'a> {
    /// The candidates, in the order in which a kubelet tries them.
    pub entries: Vec<&'a Entry>,
}

impl Keyring {
    /// Reads payloads in order. As in Kubernetes, one malformed payload fails the whole keyring.
    /// Entries without a valid address or without a credential are skipped.
    pub fn parse<'a>(payloads: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, Invalid> {
        let mut keyring = Self::default();
        payloads.into_iter().try_for_each(|payload| keyring.add(payload))?;
        Ok(keyring)
    }

    /// Appends a payload. A malformed one adds no entries, but still takes a payload index.
    pub fn add(&mut self, payload: &[u8]) -> Result<(), Invalid> {
        let number = self.payloads;
        self.payloads += 1;
        for raw in read::read(payload)?.entries.unwrap_or_default().into_iter().filter(|it| !it.is_empty()) {
            let Some(index_key) = index_key(&raw.key) else { continue };
            let entry = Entry {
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
        let found: Vec<&Entry> = self.under(|key| matches(key, image)).map(|(_, entry)| entry).collect();
        if found.is_empty() && is_hub(image) {
            return self.under(|key| key == HUB_KEY).map(|(_, entry)| entry).collect();
        }
        found
    }

    /// The best credential for `image`, for clients that accept only one. The longest path wins,
    /// and then an exact host wins over a pattern.
    ///
    /// Docker asks only for a registry. If no credential covers the whole registry, one for a path
    /// within it is returned.
    pub fn for_image(&self, image: &ImageName) -> Result<Option<&Entry>, Ambiguous<'_>> {
        let name = image.as_str();
        let mut found: Vec<(&str, &Entry)> = self.under(|key| matches(key, name)).collect();
        if found.is_empty() && image.is_on_hub() {
            found = self.under(|key| key == HUB_KEY).collect();
        }
        if found.is_empty() && image.is_registry() {
            found = self.under(|key| matches(host_of(key), name)).collect();
        } else {
            let best = found.iter().map(|(key, _)| precision(key)).max();
            found.retain(|(key, _)| Some(precision(key)) == best);
        }
        let entries: Vec<&Entry> = found.into_iter().map(|(_, entry)| entry).collect();
        match entries.first() {
            Some(first) if !entries.iter().all(|it| it.is_same_credential(first)) => {
                Err(Ambiguous { entries })
            }
            first => Ok(first.copied()),
        }
    }

    /// The index keys that pass the filter, each paired with its entries in order.
    fn under(&self, passes: impl Fn(&str) -> bool) -> impl Iterator<Item = (&str, &Entry)> {
        let keys = self.entries.iter().filter(move |(key, _)| passes(&key.0));
        keys.flat_map(|(key, entries)| entries.iter().map(|entry| (key.0.as_str(), entry)))
    }
}

fn host_of(index_key: &str) -> &str {
    index_key.split('/').next().unwrap_or_default()
}

/// Ranks an index key: more specific keys are greater.
fn precision(index_key: &str) -> (usize, bool) {
    let host = host_of(index_key);
    (index_key.len() - host.len(), !host.contains(['*', '?', '[']))
}

/// Normalizes an address for matching. Drops scheme, user and query, and also `/v1` or `/v2` if a
/// slash follows.
pub(super) fn index_key(address: &str) -> Option<String> {
    let url = go_url::parse(go_url::without_scheme(address).unwrap_or(address))?;
    let path = match url.path.as_str() {
        path if path.starts_with("/v1/") || path.starts_with("/v2/") => &path[3..],
        path => path,
    };
    Some(if path == "/" { url.host } else { url.host + path })
}

/// Normalizes an address to host and path, so that two spellings compare equal. All names of
/// Docker Hub give `index.docker.io`. Returns `None` for an invalid address.
///
/// The result is not safe to show, because a misplaced password can parse as a host or path.
pub fn registry(address: &str) -> Option<String> {
    let key = index_key(address)?;
    let key = key.trim_end_matches('/');
    let key = key.strip_suffix("/v1").or_else(|| key.strip_suffix("/v2")).unwrap_or(key);
    let (host, path) = key.split_at(key.find('/').unwrap_or(key.len()));
    let host = host.to_ascii_lowercase();
    let host = host.strip_suffix(":443").unwrap_or(&host);
    let is_hub = matches!(host, "docker.io" | HUB_KEY) || lint::HUB_ALIASES.contains(&host);
    (!host.is_empty()).then(|| format!("{}{path}", if is_hub { HUB_KEY } else { host }))
}

/// The ports must be equal as text, and each host label must match as a glob. The key's path is a
/// plain string prefix, so `team-a` also matches `team-ab/image`.
fn matches(index_key: &str, image: &str) -> bool {
    let (Some(key), Some(image)) = (go_url::parse(index_key), go_url::parse(image)) else { return false };
    let (key_labels, key_port) = go_url::split_host(&key.host);
    let (image_labels, image_port) = go_url::split_host(&image.host);
    key_port == image_port
        && key_labels.len() == image_labels.len()
        && image.path.starts_with(&key.path)
        && key_labels.iter().zip(image_labels).all(|(pattern, label)| go_url::glob(pattern, label))
}

/// Whether an image is on Docker Hub: it names no registry, or the Hub.
fn is_hub(image: &str) -> bool {
    match image.split_once('/') {
        None => !image.is_empty(),
        Some(("docker.io" | HUB_KEY, _)) => true,
        Some((first, _)) => !first.is_empty() && !first.contains(['.', ':']),
    }
}
