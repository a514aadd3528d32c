//! Edits the entries of a payload, for commands that change some registries and keep the others.
//!
//! Fields that Pi does not know are kept. A kubelet distinguishes some spellings of a registry,
//! such as with and without `:443`, so an edit never drops a spelling.

use zeroize::Zeroizing;

use super::address::{is_account_token, same_registry};
use super::keyring::same_for_kubelets;
use super::read::decode_auth;
use super::{FIELD, IDENTITY_TOKEN_USER, date_member, shorten, summary};
use crate::document::{Node, Text};
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::{DEFAULT_SERVER, Invalid};

const AUTHS: &str = "auths";

/// A payload that is being edited. The default has no entries. It has no `Debug`, and is wiped on
/// drop.
#[derive(Default)]
pub struct Logins {
    entries: Vec<(Text, Node)>,
    /// The top-level fields other than `auths`.
    other_fields: Vec<(Text, Node)>,
    /// How many of `other_fields` precede `auths`.
    position: usize,
}

/// An entry of a payload, without its password.
pub struct LoginInfo<'a> {
    /// The registry as the payload spells it. It may contain a password: show [`Self::shown`].
    pub address: &'a str,
    /// Empty if the entry has none. [`IDENTITY_TOKEN_USER`] if it has only an identity token.
    pub username: String,
    /// The email address, which registries ignore.
    pub email: Option<&'a str>,
}

impl<'a> LoginInfo<'a> {
    fn of((address, entry): &'a (Text, Node)) -> Self {
        let text = |field| match entry.get(field) {
            Some(Node::String(text)) if !text.is_empty() => Some(text.as_str()),
            _ => None,
        };
        let username = match text("auth") {
            Some(auth) => decode_auth(auth).ok().map(|(username, _)| username.to_string()),
            None => text("username").map(str::to_owned),
        };
        let username = username.or_else(|| text("identitytoken").map(|_| IDENTITY_TOKEN_USER.to_owned()));
        Self { address, username: username.unwrap_or_default(), email: text("email") }
    }

    /// The registry's address for messages.
    pub fn shown(&self) -> String {
        summary::printable(self.address)
    }
}

impl Logins {
    /// Parses a JSON object that has an object `auths`.
    pub fn parse(payload: &[u8]) -> Result<Self, Invalid> {
        let invalid = || Invalid::new(FIELD, "is not a Docker configuration");
        let Ok(Node::Map(mut other_fields)) = serde_json::from_slice(payload) else { return Err(invalid()) };
        let position = other_fields.iter().position(|(key, _)| key.as_str() == AUTHS).ok_or_else(invalid)?;
        let (_, Node::Map(entries)) = other_fields.remove(position) else { return Err(invalid()) };
        Ok(Self { entries, other_fields, position })
    }

    /// The entries in the payload's order, without account tokens.
    pub fn iter(&self) -> impl Iterator<Item = LoginInfo<'_>> {
        self.entries.iter().filter(|(key, _)| !is_account_token(key)).map(LoginInfo::of)
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entry for a registry. If it has several, the one whose spelling is closest to `address`.
    pub fn find(&self, address: &str) -> Option<LoginInfo<'_>> {
        self.position_of(address).map(|at| LoginInfo::of(&self.entries[at]))
    }

    fn position_of(&self, address: &str) -> Option<usize> {
        let comparisons: [fn(&str, &str) -> bool; 3] = [|a, b| a == b, same_for_kubelets, same_registry];
        comparisons.iter().find_map(|is_same| self.entries.iter().position(|(key, _)| is_same(key, address)))
    }

    /// The entries whose images lose their credential, at least in a kubelet, if `new` replaces
    /// the whole payload.
    pub fn dropped_by<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = LoginInfo<'a>> {
        self.iter().filter(|old| !new.entries.iter().any(|(key, _)| same_for_kubelets(key, old.address)))
    }

    /// Adds the entries of `new`. Every spelling of their registries stays, and gets the new login.
    /// The password of the user [`IDENTITY_TOKEN_USER`] is stored as `identitytoken`.
    pub fn merge(&mut self, new: &Self) {
        self.merge_where(new, |_, _| true);
    }

    /// Adds the entries of `new`. An entry with exactly the same address is replaced, whatever its
    /// user. Another spelling of the registry gets the new login only if it has the same user.
    pub fn merge_passwords(&mut self, new: &Self) {
        self.merge_where(new, |old, new| old.username == new.username);
    }

    fn merge_where(&mut self, new: &Self, replaces: impl Fn(&LoginInfo<'_>, &LoginInfo<'_>) -> bool) {
        let mut is_placed = vec![false; new.entries.len()];
        for old in &mut self.entries {
            let Some(at) = new.position_of(&old.0) else { continue };
            let entry = &new.entries[at];
            if old.0 == entry.0 || replaces(&LoginInfo::of(old), &LoginInfo::of(entry)) {
                old.1 = in_dockers_form(&entry.1);
                is_placed[at] |= same_for_kubelets(&old.0, &entry.0);
            }
        }

        let added = new.entries.iter().zip(is_placed).filter(|(_, is_placed)| !is_placed);
        self.entries.extend(added.map(|((key, entry), _)| (key.clone(), in_dockers_form(entry))));
    }

    /// Removes every spelling of a registry, and with Docker Hub also the account's tokens. Returns
    /// whether there was such an entry.
    pub fn remove(&mut self, address: &str) -> bool {
        let is_hub = same_registry(address, DEFAULT_SERVER);
        self.retain(|key| !(same_registry(key, address) || (is_hub && is_account_token(key))))
    }

    /// Keeps only the entries whose address passes the test. Returns whether it removed any.
    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) -> bool {
        let before = self.entries.len();
        self.entries.retain(|(key, _)| is_kept(key));
        self.entries.len() < before
    }

    /// The payload's bytes, which may exceed the limit.
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut fields = self.other_fields.clone();
        fields.insert(self.position, (AUTHS.to_owned().into(), Node::Map(self.entries.clone())));
        Node::Map(fields).to_bytes()
    }

    /// The payload's bytes, [shortened](shorten()) if they exceed the limit.
    pub fn to_payload(&self) -> Result<Zeroizing<Vec<u8>>, Invalid> {
        let bytes = self.to_bytes();
        if bytes.len() <= PAYLOAD_BYTES_MAX { Ok(bytes) } else { Ok(shorten(&bytes)?.bytes) }
    }
}

/// Credential helpers return an identity token as the password of the user `<token>`, which a
/// kubelet would send as a password. This moves it to `identitytoken`, which kubelets ignore.
fn in_dockers_form(entry: &Node) -> Node {
    match (entry.get("username"), entry.get("password")) {
        (Some(Node::String(username)), Some(token)) if username.as_str() == IDENTITY_TOKEN_USER => {
            let mut members = vec![("identitytoken".to_owned().into(), token.clone())];
            let date = entry.get(date_member::MEMBER).cloned();
            members.extend(date.map(|date| (date_member::MEMBER.to_owned().into(), date)));
            Node::Map(members)
        }
        _ => entry.clone(),
    }
}
