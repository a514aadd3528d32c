//! The *date* of a login: the time at which its owner says that it expires.
//!
//! The date is a member of the login's entry, so it follows the password through rollbacks, copies
//! and exports. [`super::date_member`] defines that member.
//!
//! **Invariant:** a wrong date takes no login from a pull. It shows in the [`super::Summary`], and
//! decides between logins that match an image equally well. The time that a token contains is in
//! [`super::expiry`].

use zeroize::Zeroizing;

use super::address::same_registry;
use super::date_member::{MEMBER, parse};
use super::read::{self, RawEntry};
use super::{shorten, summary};
use crate::document::Node;

/// Why [`with_date`] found no single login. Each case lists the addresses, which are safe to show.
#[derive(Debug, PartialEq, Eq)]
pub enum NoSingleLogin {
    /// No registry was named, and the payload has several logins.
    Several(Vec<String>),
    /// The payload has no login for the named registry.
    Missing(Vec<String>),
}

/// Sets or removes the date of the login for `server`, or else of the only login. Other spellings
/// of its registry get the date too if they have the same user and password.
///
/// If that changes no date, the bytes stay the same. The result may exceed the size limit.
pub fn with_date(
    payload: &[u8],
    server: Option<&str>,
    date: Option<&str>,
) -> Result<Zeroizing<Vec<u8>>, NoSingleLogin> {
    let logins = logins_of(payload);
    let addresses = || Vec::from_iter(logins.iter().map(|login| summary::printable(&login.key)));
    let chosen = server.map_or(logins.first(), |server| find(&logins, server));
    let chosen = chosen.ok_or_else(|| NoSingleLogin::Missing(addresses()))?;

    let is_chosen = |login: &&RawEntry| {
        login.key == chosen.key || (same_registry(&login.key, &chosen.key) && login.login() == chosen.login())
    };
    let dated = Vec::from_iter(logins.iter().filter(is_chosen));
    if server.is_none() && dated.len() < logins.len() {
        return Err(NoSingleLogin::Several(addresses()));
    }
    if dated.iter().all(|login| login.date_ms == date.and_then(parse)) {
        return Ok(Zeroizing::new(payload.to_vec()));
    }

    let mut document = serde_json::from_slice(payload).unwrap_or(Node::Null);
    for (key, entry) in shorten::auths(&mut document) {
        if let Node::Map(members) = entry
            && dated.iter().any(|login| login.key == *key)
        {
            members.retain(|(name, _)| name.as_str() != MEMBER);
            members.extend(date.map(|date| (MEMBER.to_owned().into(), Node::String(date.to_owned().into()))));
        }
    }
    Ok(document.to_bytes())
}

/// Gives each undated login of `new` the date that the same login has in `old`. The result may
/// exceed the size limit.
pub fn with_dates_of(old: &[u8], new: &[u8]) -> Zeroizing<Vec<u8>> {
    let document = serde_json::from_slice(old).unwrap_or(Node::Null);
    let stored = logins_of(old);

    let mut dated = Zeroizing::new(new.to_vec());
    for login in logins_of(new).iter().filter(|login| login.date_ms.is_none()) {
        let same = find(&stored, &login.key).filter(|it| it.login() == login.login() && it.date_ms.is_some());
        let date = same.and_then(|same| document.get("auths")?.get(&same.key)?.get(MEMBER));
        if let Some(Node::String(date)) = date
            && let Ok(payload) = with_date(&dated, Some(&login.key), Some(date))
        {
            dated = payload;
        }
    }
    dated
}

/// The addresses whose login has a date in `old`, and none in `new`. An address is `None` if it is
/// not safe to show. The result does not depend on any password.
pub fn removed_dates(old: &[u8], new: &[u8]) -> Vec<Option<String>> {
    let mut dated = logins_of(old);
    dated.retain(|login| login.date_ms.is_some());
    if dated.is_empty() {
        return Vec::new();
    }

    let new = logins_of(new);
    dated.retain(|login| find(&new, &login.key).is_some_and(|successor| successor.date_ms.is_none()));
    dated.iter().map(|login| summary::shown(&login.key)).collect()
}

/// Whether two payloads have the same addresses, users, passwords and tokens, but other dates.
/// Their spelling may differ too, because adding a date rewrites the JSON, and may shorten it.
pub fn differ_only_in_dates(old: &[u8], new: &[u8]) -> bool {
    let (Some(old), Some(new)) = (sorted_entries(old), sorted_entries(new)) else { return false };
    let pairs = || old.iter().zip(&new);

    old.len() == new.len()
        && pairs().all(|(old, new)| old.key == new.key && old.has_credentials_of(new))
        && pairs().any(|(old, new)| old.date_ms != new.date_ms)
}

fn sorted_entries(payload: &[u8]) -> Option<Vec<RawEntry>> {
    let mut entries = read::read(payload).ok()?.entries?;
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    Some(entries)
}

fn logins_of(payload: &[u8]) -> Vec<RawEntry> {
    let mut entries = read::registry_entries(payload).unwrap_or_default();
    entries.retain(|entry| entry.login().is_some());
    entries
}

/// The login with exactly this address, or else with another spelling of it.
fn find<'a>(logins: &'a [RawEntry], address: &str) -> Option<&'a RawEntry> {
    let exact = logins.iter().find(|login| login.key.as_str() == address);
    exact.or_else(|| logins.iter().find(|login| same_registry(&login.key, address)))
}
