//! Extracts a payload's registries and expiry time for the secret's metadata.
//!
//! Users who may not read the payload can read the summary. So it must never contain a credential,
//! even one that was written into a registry's address.

use std::collections::BTreeSet;

use minicbor::{Decode, Decoder, Encode, decode};

use super::address::{Address, is_account_token, registry};
use super::expiry;
use super::go_url::without_scheme;
use super::image::ImageName;
use super::read::{self, RawEntry, is_address};
use crate::Invalid;
use crate::limits::{NAME_BYTES_MAX, SECRET_REGISTRIES_MAX};

/// The non-secret metadata of a payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode)]
pub struct Summary {
    #[n(0)]
    registries: Vec<String>,
    #[n(1)]
    expire_time_ms: Option<i64>,
}

impl<C> Decode<'_, C> for Summary {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        #[derive(Decode)]
        struct Unchecked(#[n(0)] Vec<String>, #[n(1)] Option<i64>);

        let Unchecked(registries, expire_time_ms) = decoder.decode()?;
        Self::new(registries, expire_time_ms).map_err(decode::Error::message)
    }
}

impl Summary {
    /// Rebuilds a summary from its parts, and refuses parts that no payload can produce.
    pub fn new(registries: Vec<String>, expire_time_ms: Option<i64>) -> Result<Self, Invalid> {
        let are_names = registries.iter().all(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        if registries.len() > SECRET_REGISTRIES_MAX || !are_names {
            let reason = format!(
                "must list at most {SECRET_REGISTRIES_MAX} registries, and each address must be 1 to \
                 {NAME_BYTES_MAX} bytes long"
            );
            return Err(Invalid::new("registries", reason));
        }
        if expire_time_ms.is_some_and(|time| time <= 0) {
            return Err(Invalid::new("expire_time_ms", "must be positive"));
        }
        Ok(Self { registries, expire_time_ms })
    }

    /// Summarizes a validated payload. A malformed one gives an empty summary.
    pub fn of(payload: &[u8]) -> Self {
        Self::from_entries(&read::registry_entries(payload).unwrap_or_default())
    }

    pub(super) fn from_entries(entries: &[RawEntry]) -> Self {
        let entries = || entries.iter().filter_map(|entry| Some((entry, entry.login()?.1)));
        let mut registries = Vec::new();
        for name in entries().filter_map(|(entry, _)| shown(&entry.key)) {
            if registries.len() < SECRET_REGISTRIES_MAX && !registries.contains(&name) {
                registries.push(name);
            }
        }
        let times = entries().flat_map(|(entry, secret)| [entry.date_ms, expiry::of(secret)]);
        Self { registries, expire_time_ms: times.flatten().min() }
    }

    /// Corrects a stored summary for its readers.
    /// Stored data: summaries up to 0.6.0 count a Docker account's tokens as logins. The expiry of
    /// such a summary may be a token's, so it becomes unknown.
    ///
    /// Never store or replicate the result: replicas of all versions must keep the same bytes.
    #[must_use]
    pub fn without_account_tokens(mut self) -> Self {
        let listed = self.registries.len();
        self.registries.retain(|key| !is_account_token(key));
        if self.registries.len() < listed {
            self.expire_time_ms = None;
        }
        self
    }

    /// The registries that have credentials, in the payload's order and spelling. Keys that do not
    /// look like addresses are omitted.
    pub fn registries(&self) -> &[String] {
        &self.registries
    }

    /// Whether the payload may have a login for `image`. A full list may lack some registries.
    pub fn may_cover(&self, image: &ImageName) -> bool {
        let covers = |key: &String| Address::parse(key).is_some_and(|address| address.covers(image));
        self.registries.len() == SECRET_REGISTRIES_MAX || self.registries.iter().any(covers)
    }

    /// The registries that `old` does not have in any spelling.
    pub fn registries_not_in(&self, old: &Self) -> Vec<String> {
        let mut added = self.registries.clone();
        // Usually only the password has changed. Comparing the text first then avoids all parsing.
        added.retain(|key| !old.registries.contains(key));
        if !added.is_empty() {
            let known: BTreeSet<_> = old.registries.iter().filter_map(|key| Address::parse(key)).collect();
            added.retain(|key| Address::parse(key).is_none_or(|address| !known.contains(&address)));
        }
        added
    }

    /// The earliest time that a token contains or that a login has as its date, in milliseconds
    /// since the Unix epoch.
    pub const fn expire_time_ms(&self) -> Option<i64> {
        self.expire_time_ms
    }
}

/// The address without user, query and fragment, which may contain a password. Returns `None` if no
/// part is safe to show.
pub(super) fn shown(key: &str) -> Option<String> {
    if is_address(key) {
        return Some(key.to_owned());
    }
    // A password with an unescaped `/`, `?` or `#` ends the authority early. The user and the
    // start of the password would then be shown as host, port and path.
    let (user_info, _) = without_scheme(key).unwrap_or(key).rsplit_once('@').unwrap_or_default();
    if user_info.contains(['/', '?', '#']) {
        return None;
    }
    let name = registry(key)?;
    let is_ipv6 = name.starts_with('[') && ImageName::from_server(&name).is_ok();
    // A pattern may have classes, such as `r[12].example.com`.
    let is_safe = is_ipv6 || is_address(&name.replace(['[', ']'], ""));
    (is_safe && name.len() <= NAME_BYTES_MAX).then_some(name)
}

/// The result of [`shown`], or a placeholder.
pub(super) fn printable(key: &str) -> String {
    shown(key).unwrap_or_else(|| "(unprintable address)".to_owned())
}
