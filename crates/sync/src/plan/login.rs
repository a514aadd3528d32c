//! The logins of a payload, as a kubelet reads them. `follow` compares and exchanges them.

use pi_types::docker_config::{Address, Fingerprint, ImageName, Keyring, fingerprint, same_registry};
use pi_types::document::{Node, Text};
use zeroize::Zeroizing;

const AUTHS: &str = "auths";

/// The start of Google's access tokens, which do not contain their expiry time.
const GOOGLE_TOKEN: &str = "ya29.";
const GOOGLE_TOKEN_LIFETIME_MS: i64 = 60 * 60 * 1_000;

/// One entry of a payload. It has no `Debug`, and its password is wiped on drop.
pub(crate) struct Login {
    /// The registry's address. Unlike `key`, it is safe to show.
    pub(super) address: String,
    pub(super) username: String,
    /// A hash of address, user and password. Only Pi's regions may see it.
    pub fingerprint: Fingerprint,
    /// The time that a token contains.
    pub(super) expire_time_ms: Option<i64>,
    is_google_token: bool,
    /// The entry's key in `auths`.
    key: Text,
    entry: Node,
}

impl Login {
    /// Empty if the payload is malformed.
    pub(super) fn all_of(payload: &[u8]) -> Vec<Login> {
        let (Ok(keyring), Ok(document)) =
            (Keyring::parse([payload]), serde_json::from_slice::<Node>(payload))
        else {
            return Vec::new();
        };

        let logins = keyring.entries().filter(|it| !it.has_only_a_token).filter_map(|it| {
            let key = it.expose_registry_key();
            Some(Login {
                address: it.shown_registry()?,
                username: it.username().to_owned(),
                fingerprint: fingerprint(key, it.username(), it.password()),
                expire_time_ms: it.expire_time_ms(),
                is_google_token: it.password().starts_with(GOOGLE_TOKEN),
                key: key.to_owned().into(),
                entry: document.get(AUTHS)?.get(key)?.clone(),
            })
        });
        logins.collect()
    }

    /// Whether registry, user and password are equal.
    pub(super) fn is_same(&self, other: &Login) -> bool {
        self.fingerprint == other.fingerprint
    }

    /// The login of `others` for this address, or else for another spelling of it.
    pub(super) fn counterpart<'o>(&self, others: &'o [Login]) -> Option<&'o Login> {
        let exact = others.iter().find(|other| other.key == self.key);
        exact.or_else(|| others.iter().find(|other| same_registry(&other.key, &self.key)))
    }

    /// When a token that was stored at `stored_ms` expires. `None` for a password.
    pub(super) fn end_ms(&self, stored_ms: i64) -> Option<i64> {
        let estimate = stored_ms.saturating_add(GOOGLE_TOKEN_LIFETIME_MS);
        self.expire_time_ms.or(self.is_google_token.then_some(estimate))
    }

    /// An invented image that this login covers.
    pub(crate) fn image(&self) -> Option<ImageName> {
        Address::parse(&self.address)?.sample_image()
    }
}

/// `payload` with the second login of each pair in place of the first, under the first one's key.
pub(super) fn exchange(payload: &[u8], pairs: &[(&Login, &Login)]) -> Zeroizing<Vec<u8>> {
    if !pairs.is_empty()
        && let Ok(Node::Map(mut fields)) = serde_json::from_slice(payload)
        && let Some((_, Node::Map(entries))) = fields.iter_mut().find(|(name, _)| name.as_str() == AUTHS)
    {
        for (key, entry) in entries {
            if let Some((_, new)) = pairs.iter().find(|(old, _)| old.key == *key) {
                entry.clone_from(&new.entry);
            }
        }
        return Node::Map(fields).to_bytes();
    }
    Zeroizing::new(payload.to_vec())
}
