//! The logins of a payload, for commands that change some registries and keep the others.
//! Entries keep all their fields, including those that `pi` does not know.

use pi_types::Payload;
use pi_types::docker_config::registry;
use pi_types::document::{Node, Text};

use crate::credential::{accept, refusal};
use crate::docker_login::split_auth;
use crate::failure::{Failure, Result};

/// A parsed payload. One that cannot be parsed has no logins.
pub struct Logins(Node);

/// An entry of `auths`, without its password.
pub struct Login<'a> {
    /// The registry, as the payload spells it.
    pub address: &'a str,
    /// Empty if the entry has no valid username.
    pub username: String,
    pub email: Option<&'a str>,
}

impl Logins {
    pub fn parse(payload: &[u8]) -> Logins {
        Logins(serde_json::from_slice(payload).unwrap_or(Node::Null))
    }

    fn entries(&self) -> Option<&[(Text, Node)]> {
        if let Node::Map(entries) = self.0.get("auths")? { Some(entries) } else { None }
    }

    pub fn iter(&self) -> impl Iterator<Item = Login<'_>> {
        self.entries().into_iter().flatten().map(|(address, entry)| {
            let text =
                |key| if let Node::String(text) = entry.get(key)? { Some(text.as_str()) } else { None };
            let username = match text("auth") {
                Some(auth) => split_auth(auth).map(|(username, _)| username.to_string()),
                None => text("username").map(str::to_owned),
            };
            Login { address, username: username.unwrap_or_default(), email: text("email") }
        })
    }

    /// The login for a registry, however its address is spelled.
    pub fn find(&self, address: &str) -> Option<Login<'_>> {
        self.iter().find(|it| same(it.address, address))
    }

    /// The registries that `new` has no login for.
    pub fn dropped_by(&self, new: &Logins) -> Vec<&str> {
        self.iter().map(|it| it.address).filter(|address| new.find(address).is_none()).collect()
    }

    /// Whether `self` has each registry of `new`, with the same username.
    pub fn has_users_of(&self, new: &Logins) -> bool {
        new.iter()
            .all(|new| self.iter().any(|it| same(it.address, new.address) && it.username == new.username))
    }

    /// Builds a payload with the logins of `new` added. They replace logins for the same
    /// registries.
    pub fn merge(self, new: &Logins) -> Result<Payload> {
        let unreadable = "the secret's payload is no Docker configuration: replace it without --merge";
        let Node::Map(mut fields) = self.0 else { return Err(Failure::local(unreadable)) };
        let auths = fields.iter_mut().find(|(key, _)| key.as_str() == "auths");
        let (Some((_, Node::Map(auths))), Some(new)) = (auths, new.entries()) else {
            return Err(Failure::local(unreadable));
        };
        // Remove every spelling of a registry, or its old password would remain in use.
        let is_replaced = |old: &Text| new.iter().any(|(new, _)| same(old, new));
        let at = auths.iter().position(|(old, _)| is_replaced(old)).unwrap_or(auths.len());
        auths.retain(|(old, _)| !is_replaced(old));
        auths.splice(at..at, new.iter().cloned());
        let accepted = accept(&Node::Map(fields).to_bytes(), "");
        Ok(accepted.map_err(|invalid| Failure::local(refusal("the payload with both", &invalid)))?.payload)
    }
}

/// Whether two addresses name the same registry, or the same path in it.
pub fn same(a: &str, b: &str) -> bool {
    registry(a).zip(registry(b)).map_or(a == b, |(a, b)| a == b)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &[u8] =
        br#"{"auths":{"https://index.docker.io/v1/":{"auth":"Ym9iOnB3"},"quay.io":{"username":"al","password":"x"}}}"#;

    #[test]
    fn a_login_replaces_the_one_for_its_registry_and_no_other() {
        let merged = |new: &str| {
            let payload = Logins::parse(OLD)
                .merge(&Logins::parse(new.as_bytes()))
                .unwrap_or_else(|why| panic!("{why}"));
            String::from_utf8(payload.expose().to_vec()).unwrap()
        };
        assert_eq!(
            merged(r#"{"auths":{"https://quay.io":{"auth":"ejp4"}}}"#),
            r#"{"auths":{"https://index.docker.io/v1/":{"auth":"Ym9iOnB3"},"https://quay.io":{"auth":"ejp4"}}}"#
        );
        assert!(
            merged(r#"{"auths":{"docker.io":{"auth":"ejp4"}}}"#).starts_with(r#"{"auths":{"docker.io":"#)
        );
        assert!(
            merged(r#"{"auths":{"gcr.io":{"auth":"ejp4"}}}"#).ends_with(r#","gcr.io":{"auth":"ejp4"}}}"#)
        );
        let both = r#""quay.io":{"auth":"ejp4"},"https://quay.io":{"auth":"ejp5"}}}"#;
        assert!(merged(&format!(r#"{{"auths":{{{both}"#)).ends_with(both), "both are kept");
    }

    #[test]
    fn logins_report_usernames_and_dropped_registries() {
        let old = Logins::parse(OLD);
        let found: Vec<_> = old.iter().map(|it| (it.address.to_owned(), it.username)).collect();
        let expected = [("https://index.docker.io/v1/", "bob"), ("quay.io", "al")];
        assert_eq!(found, expected.map(|(address, name)| (address.to_owned(), name.to_owned())));
        assert_eq!(
            old.dropped_by(&Logins::parse(br#"{"auths":{"quay.io/":{}}}"#)),
            ["https://index.docker.io/v1/"]
        );
        assert!(Logins::parse(b"canary").iter().next().is_none());
    }
}
