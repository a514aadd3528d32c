//! One login of a Docker configuration, for the commands that compare and replace logins.
//!
//! Each entry is read on its own, because a Secret in Kubernetes has passed none of Pi's checks.

use pi_types::docker_config::{
    self, Address, Fingerprint, IDENTITY_TOKEN_USER, ImageName, Keyring, Logins, registry,
};
use pi_types::document::{Node, Text};
use pi_types::text;

/// The field of a Docker configuration that has the logins.
pub(crate) const AUTHS: &str = "auths";

/// A user with a password or a token. It has no `Debug`, and its password is wiped on drop.
#[derive(Clone)]
pub(crate) struct Login {
    /// The address as the configuration spells it. It may contain a password, so print `shown`.
    pub key: Text,
    /// The address for messages.
    pub shown: String,
    pub username: String,
    /// The password, or else the first token.
    password: Text,
    /// The identity token and the registry token, which Docker prefers to the password.
    tokens: Vec<Text>,
}

impl Login {
    /// The logins of a Docker configuration, also of one in the older format of `.dockercfg`.
    /// Other data has none.
    pub(crate) fn all_in(data: &[u8]) -> Vec<Login> {
        let document = text::read(data).ok().and_then(|text| serde_json::from_str(&text).ok());
        let Some(Node::Map(fields)) = document else { return Vec::new() };

        match fields.iter().find(|(name, _)| name.eq_ignore_ascii_case(AUTHS)) {
            Some((_, Node::Map(entries))) => {
                entries.iter().filter_map(|(key, entry)| Login::read(key, entry)).collect()
            }
            _ => {
                // Other programs' settings also have objects with a username and a password.
                let for_registries = fields
                    .iter()
                    .filter(|(key, entry)| key.contains(['.', ':']) || entry.get("auth").is_some());
                for_registries.filter_map(|(key, entry)| Login::read(key, entry)).collect()
            }
        }
    }

    /// Reads one entry. Returns `None` if it has neither a password nor a token.
    pub(crate) fn read(key: &Text, entry: &Node) -> Option<Login> {
        // Kubernetes ignores the case of field names.
        let Node::Map(fields) = entry else { return None };
        let fields = fields.iter().map(|(name, value)| (name.to_ascii_lowercase().into(), value.clone()));
        let entry = Node::Map(fields.collect());

        let tokens =
            ["identitytoken", "registrytoken"].into_iter().filter_map(|name| match entry.get(name) {
                Some(Node::String(token)) if !token.is_empty() => Some(token.clone()),
                _ => None,
            });
        let tokens: Vec<_> = tokens.collect();

        let auths = Node::Map(vec![(key.clone(), entry)]);
        let payload = Node::Map(vec![(AUTHS.to_owned().into(), auths)]).to_bytes();
        let keyring = Keyring::parse([payload.as_slice()]).ok()?;
        let password = keyring.entries().find(|it| !it.password().is_empty());
        let password =
            password.map(|it| Text::new(it.password().to_owned())).or_else(|| tokens.first().cloned())?;

        let logins = Logins::parse(&payload).ok()?;
        let info = logins.iter().next()?;
        Some(Login { key: key.clone(), shown: info.shown(), username: info.username, password, tokens })
    }

    /// The user and the password, in the form that a registry's test takes.
    pub(crate) fn to_keyring(&self) -> Keyring {
        let login = docker_config::Login {
            server: self.key.to_string(),
            username: self.username.clone(),
            password: self.password.clone(),
            email: None,
        };
        Keyring::parse([docker_config::Login::write_all(&[login]).as_slice()]).unwrap_or_default()
    }

    /// The fingerprint by which a region remembers this login, if it has the address `key`.
    pub(crate) fn fingerprint_at(&self, key: &str) -> Fingerprint {
        let is_token = self.tokens.contains(&self.password);
        docker_config::fingerprint(
            key,
            if is_token { IDENTITY_TOKEN_USER } else { &self.username },
            &self.password,
        )
    }

    /// The logins that `current` may have replaced, if this login still has their password in one
    /// of the places that [`Self::has_password_of`] knows. Each has the address of `current`, and
    /// the user of one of the two logins.
    pub(crate) fn possible_predecessors_of(&self, current: &Login) -> Vec<Login> {
        let with = |username: &str, password: &Text| Login {
            username: username.to_owned(),
            password: password.clone(),
            tokens: Vec::new(),
            ..current.clone()
        };

        let as_password = self.serves_registry_of(current).then(|| Text::new(self.username.clone()));
        let passwords = [&self.password].into_iter().chain(&self.tokens).chain(&as_password);
        let pairs = passwords.flat_map(|it| [with(&self.username, it), with(&current.username, it)]);
        let tokens =
            self.tokens.iter().map(|it| Login { tokens: vec![it.clone()], ..with(&self.username, it) });
        pairs.chain(tokens).collect()
    }

    /// Whether both have the same user and password, at any address.
    pub(crate) fn equals(&self, other: &Login) -> bool {
        self.username == other.username && self.password == other.password
    }

    /// Whether the login has the password of `other`: as its password, as a token or as its user.
    pub(crate) fn has_password_of(&self, other: &Login) -> bool {
        self.password == other.password
            || self.tokens.contains(&other.password)
            || self.is_named_by_password_of(other)
    }

    /// Whether the username is the password of `other`, as some registries take a token. At another
    /// registry, or in a login such as `admin:admin`, it is more likely a user whose name equals a
    /// weak password.
    pub(crate) fn is_named_by_password_of(&self, other: &Login) -> bool {
        self.username == *other.password && self.username != other.username && self.serves_registry_of(other)
    }

    /// Whether the login has the host and port of `server`, under any path or spelling. A pattern
    /// such as `*.example.com` equals only itself, because it also stands for other hosts.
    pub(crate) fn has_host_of(&self, server: &str) -> bool {
        host(server).is_some_and(|wanted| host(&self.key) == Some(wanted))
    }

    /// The registry's host and port, for messages. A pattern has none.
    pub(crate) fn exact_host(&self) -> Option<String> {
        Some(ImageName::from_registry(&host(&self.shown)?).ok()?.host().to_owned())
    }

    /// Whether the login is for the registry of `other`, also by a pattern.
    pub(crate) fn serves_registry_of(&self, other: &Login) -> bool {
        let registry = host(&other.key).and_then(|host| ImageName::from_server(&host).ok());
        let covers = |(address, registry): (Address, ImageName)| address.covers(&registry);
        self.has_host_of(&other.key) || Address::parse(&self.key).zip(registry).is_some_and(covers)
    }
}

fn host(address: &str) -> Option<String> {
    registry(address)?.split('/').next().map(str::to_owned)
}
