//! Which credentials are for which image: a kubelet's rules, with its order and its surprises.
//!
//! Left to the kubelet: naming the image (short names become `docker.io/library/…`), and trying the credentials in
//! turn until a pull succeeds.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::image::ImageName;
use super::{expiry, go_url, lint, read, summary};
use crate::Invalid;

/// The index key under which credentials for Docker Hub stand when they are written in its own spelling.
pub(super) const HUB_KEY: &str = "index.docker.io";

/// The credentials of some payloads, ready for look-ups by image.
///
/// It has no `Debug`, and what it holds is wiped when dropped.
#[derive(Default)]
pub struct Keyring {
    /// By index key in reverse order, so that `quay.io/coreos` comes before `quay.io` and that before `*.io`; under
    /// one key in the order of the payloads and of their entries.
    entries: BTreeMap<Reverse<String>, Vec<Entry>>,
    /// How many payloads were added.
    payloads: usize,
}

/// One credential of a [`Keyring`].
pub struct Entry {
    /// The entry's key in `auths`. It is secret, because it may contain `user:password@`.
    registry_key: Zeroizing<String>,
    /// Which of the payloads it comes from, counted from 0.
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

    /// The password or token. Whoever asks answers for where it goes.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// When the password ends, as far as it tells, in milliseconds since the Unix epoch.
    pub fn expire_time_ms(&self) -> Option<i64> {
        expiry::of(&self.password)
    }

    fn is_same_credential(&self, other: &Self) -> bool {
        (self.username(), self.password()) == (other.username(), other.password())
    }
}

/// Several credentials fit an image equally well, and differ.
pub struct Ambiguous<'a> {
    /// All of them, in the order in which a kubelet tries them.
    pub entries: Vec<&'a Entry>,
}

impl Keyring {
    /// Reads payloads, the first one first. One malformed payload refuses all, as in a kubelet. Entries without an
    /// address or without a credential are passed over; a kubelet would pull with the latter anonymously.
    pub fn parse<'a>(payloads: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, Invalid> {
        let mut keyring = Self::default();
        payloads.into_iter().try_for_each(|payload| keyring.add(payload))?;
        Ok(keyring)
    }

    /// Adds a payload behind the others. Nothing of a malformed one is added; it is counted all the same.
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

    /// All credentials for `image`, the repository's name without tag and digest, in the order in which they are to
    /// be tried. None: pull anonymously.
    pub fn lookup(&self, image: &str) -> Vec<&Entry> {
        let found: Vec<&Entry> = self.under(|key| matches(key, image)).map(|(_, entry)| entry).collect();
        if found.is_empty() && is_hub(image) {
            return self.under(|key| key == HUB_KEY).map(|(_, entry)| entry).collect();
        }
        found
    }

    /// The one credential for `image`, for pullers that take no more than one: of those that a kubelet would try, the one
    /// for the longest path, and one that names the host rather than a pattern of hosts.
    ///
    /// Docker asks for a registry only, whatever it pulls. Where no credential is for all of the registry, one for a part of
    /// it is answered.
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

    /// The entries whose index key passes, each with its key, in order.
    fn under(&self, passes: impl Fn(&str) -> bool) -> impl Iterator<Item = (&str, &Entry)> {
        let keys = self.entries.iter().filter(move |(key, _)| passes(&key.0));
        keys.flat_map(|(key, entries)| entries.iter().map(|entry| (key.0.as_str(), entry)))
    }
}

fn host_of(index_key: &str) -> &str {
    index_key.split('/').next().unwrap_or_default()
}

/// How precisely an index key names the images it is for; more is greater.
fn precision(index_key: &str) -> (usize, bool) {
    let host = host_of(index_key);
    (index_key.len() - host.len(), !host.contains(['*', '?', '[']))
}

/// The form of an address that is matched with images: without scheme, user, query, and the `/v1` or `/v2` of a
/// registry's API, which is dropped only where a slash follows.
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

/// Ports textually equal, as many host labels on both sides, each matched as a glob, and the path of the key a raw
/// prefix of the image's: `team-a` is for `team-ab/image`, too.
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
