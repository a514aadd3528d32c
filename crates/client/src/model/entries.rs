//! The clusters, contexts and users of the model. The fields are described in [`crate::config`],
//! and in [`super::keyless`].

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_auth::AccessKeyId;
use serde::{Deserialize, Serialize};

use super::REDACTED;
use super::keyless::{Keyless, LoginCommand, credential_in};
use super::unknown::{Known, Section, WithUnknown};
use crate::hidden::Hidden;
use crate::options::{Authority, Unusable};

pub(super) const CLUSTER: Section = Section {
    place: "in a cluster",
    fields: &[
        "certificate-authority",
        "certificate-authority-data",
        "cluster-name",
        "insecure-plaintext",
        "proxy-url",
        "server",
    ],
};
pub(super) const CONTEXT: Section = Section {
    place: "in a context",
    fields: &["cluster", "login-secret", "namespace", "pull-secrets", "region", "user"],
};
pub(super) const USER: Section = Section {
    place: "in a user",
    fields: &[
        "access-key",
        "secret-key",
        "insecure-operator",
        "insecure-tenant",
        "region",
        "token",
        "audience",
        "exec",
    ],
};

/// One of the three lists of a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum EntryKind {
    /// An entry of `clusters`.
    Cluster,
    /// An entry of `contexts`.
    Context,
    /// An entry of `users`.
    User,
}

impl EntryKind {
    pub(crate) fn section(self) -> &'static Section {
        match self {
            Self::Cluster => &CLUSTER,
            Self::Context => &CONTEXT,
            Self::User => &USER,
        }
    }

    /// For messages: `in user "ci"`.
    pub(crate) fn place(self, name: &str) -> String {
        match self {
            Self::Cluster => format!("in cluster {name:?}"),
            Self::Context => format!("in context {name:?}"),
            Self::User => format!("in user {name:?}"),
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Cluster {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority_data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub insecure_plaintext: bool,
    pub server: String,
    /// The proxy for the gateways, which may contain a password. It is validated when it is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_url: Option<Hidden>,
}

impl Cluster {
    /// The configured CA certificates for verifying the gateway.
    pub(crate) fn authority(&self) -> Result<Option<Authority>, Unusable> {
        if let Some(file) = &self.certificate_authority {
            return Ok(Some(Authority::File(file.clone())));
        }
        let Some(data) = &self.certificate_authority_data else { return Ok(None) };

        let compact: String = data.split_whitespace().collect();
        let bytes = STANDARD.decode(compact).map_err(|_| {
            Unusable::configured(
                "certificate-authority-data in the configuration must be a base64-encoded PEM file",
            )
        })?;
        let pem = pi_types::text::ascii_format(&bytes).map_err(|why| {
            Unusable::configured(format!("certificate-authority-data in the configuration: {why}"))
        })?;
        Ok(Some(Authority::Pem(pem.to_vec())))
    }

    pub(super) fn redact(&mut self) {
        hide(&mut self.proxy_url);
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Context {
    pub cluster: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_secret: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_secrets: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    pub user: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct User {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<Hidden>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Hidden>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub insecure_operator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub insecure_tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Hidden>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<LoginCommand>,
}

impl User {
    pub(crate) fn keyless(&self) -> Keyless {
        Keyless { audience: self.audience.clone(), command: self.exec.clone() }
    }

    /// The credential's name, if `token` is `oidc:NAME` with a valid name.
    pub(crate) fn keyless_name(&self) -> Option<&str> {
        credential_in(self.token.as_ref()?).filter(|name| pi_auth::declared::access_key(name).is_some())
    }

    /// Hides keys and tokens. A valid access key is public; an invalid one may be a secret key.
    pub(super) fn redact(&mut self) {
        hide(&mut self.secret_key);
        if self.keyless_name().is_none() {
            hide(&mut self.token);
        }
        if self.access_key.as_ref().is_some_and(|key| key.expose().parse::<AccessKeyId>().is_err()) {
            hide(&mut self.access_key);
        }
        self.exec.iter_mut().for_each(LoginCommand::redact);
    }
}

impl WithUnknown<User> {
    /// Sets audience and login command. Lists them in `requires`, so no reader ignores them.
    pub(crate) fn set_keyless(&mut self, keyless: Keyless) {
        self.unknown.set_required(&Keyless::FIELDS, &keyless.present_fields());
        self.known.audience = keyless.audience;
        self.known.exec = keyless.command;
    }
}

fn hide(secret: &mut Option<Hidden>) {
    *secret = secret.as_ref().map(|_| Hidden::new(REDACTED));
}

/// An item of `clusters`, `contexts` or `users`. A file may repeat a name, but only the first entry
/// of a name is ever used.
pub(crate) trait Entry: Clone {
    type Known: Clone + Default;
    const KIND: EntryKind;

    fn new(name: &str, fields: WithUnknown<Self::Known>) -> Self;
    fn name(&self) -> &str;
    fn fields(&self) -> &WithUnknown<Self::Known>;
    fn known_mut(&mut self) -> &mut Self::Known;
}

/// Defines an [`Entry`]. The three differ only in the key beside `name`.
macro_rules! entry {
    ($entry:ident { $key:ident: $known:ident }, $section:ident) => {
        #[derive(Debug, Clone, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(crate) struct $entry {
            pub name: String,
            pub $key: WithUnknown<$known>,
        }

        impl Known for $known {
            const SECTION: &'static Section = &$section;
        }

        impl Entry for $entry {
            type Known = $known;
            const KIND: EntryKind = EntryKind::$known;

            fn new(name: &str, fields: WithUnknown<$known>) -> Self {
                Self { name: name.to_owned(), $key: fields }
            }

            fn name(&self) -> &str {
                &self.name
            }

            fn fields(&self) -> &WithUnknown<$known> {
                &self.$key
            }

            fn known_mut(&mut self) -> &mut $known {
                &mut self.$key.known
            }
        }
    };
}

entry!(ClusterEntry { cluster: Cluster }, CLUSTER);
entry!(ContextEntry { context: Context }, CONTEXT);
entry!(UserEntry { user: User }, USER);

pub(crate) fn find<'a, E: Entry>(entries: &'a [E], name: &str) -> Option<&'a WithUnknown<E::Known>> {
    entries.iter().find(|entry| entry.name() == name).map(Entry::fields)
}

/// Replaces the fields of the entry `name`, or adds it.
pub(crate) fn put<E: Entry>(entries: &mut Vec<E>, name: &str, fields: WithUnknown<E::Known>) {
    let new = E::new(name, fields);
    match entries.iter_mut().find(|entry| entry.name() == name) {
        Some(entry) => *entry = new,
        None => entries.push(new),
    }
}
