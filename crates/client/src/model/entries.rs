//! The clusters, contexts and users of a configuration.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_auth::AccessKeyId;
use serde::{Deserialize, Serialize};

use super::keyless::{Keyless, LoginCommand, credential_in};
use super::unknown::{Extensible, Known, Section, UnknownFields, with_unknown};
use super::{REDACTED, empty_is_unset, null_is_empty};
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
#[derive(Debug, Clone, Copy)]
pub(crate) enum EntryKind {
    Cluster,
    Context,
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

/// A cluster's connection settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Cluster {
    /// PEM file with the CA certificates used to verify the gateway. A relative path is relative to
    /// the configuration file.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<PathBuf>,
    /// Inline CA certificates: base64-encoded PEM, as in a kubeconfig. `certificate-authority`
    /// takes precedence.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub certificate_authority_data: Option<String>,
    /// The cluster name that tokens are signed for, as configured on its nodes. Default: this
    /// entry's name.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// Connects to the cluster without TLS. Allowed only on loopback.
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "std::ops::Not::not")]
    pub insecure_plaintext: bool,
    /// Gateway addresses, `host:port` or `https://host:port`, separated by commas.
    #[serde(deserialize_with = "null_is_empty")]
    pub server: String,
    /// The proxy for the gateways, which may contain a password. It is validated when it is used.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub proxy_url: Option<Hidden>,
    #[serde(flatten, skip_deserializing)]
    pub(crate) unknown: UnknownFields,
}

impl Cluster {
    /// The configured CA certificates for verifying the gateway.
    pub fn authority(&self) -> Result<Option<Authority>, Unusable> {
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
        self.unknown.redact(REDACTED);
    }
}

/// Which user works in which cluster, region and namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Context {
    /// Name of a cluster. If empty, the file's only cluster is used.
    #[serde(deserialize_with = "null_is_empty")]
    pub cluster: String,
    /// The secret in which `docker login` stores credentials and from which `docker logout` deletes
    /// them. If unset, both commands are refused.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub login_secret: Option<String>,
    /// The namespace that commands use. Default: `default`. The plugins search all namespaces of a
    /// comma-separated list, and commands use the first.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Comma-separated secrets that the Docker and Kubernetes plugins search for credentials.
    /// Default: all secrets in the namespace.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub pull_secrets: Option<String>,
    /// The region, or comma-separated regions, that commands use. Default: the user's region.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Name of a user.
    #[serde(deserialize_with = "null_is_empty")]
    pub user: String,
    #[serde(flatten, skip_deserializing)]
    pub(crate) unknown: UnknownFields,
}

/// A user's identity, in one of four forms, and default region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct User {
    /// Access key of an API credential.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub access_key: Option<Hidden>,
    /// Secret key that belongs to `access-key`.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Hidden>,
    /// Claims, without proof, to be an operator of this name; for development clusters on the same
    /// machine.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub insecure_operator: Option<String>,
    /// Claims, without proof, to be this tenant; for development clusters on the same machine.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub insecure_tenant: Option<String>,
    /// Default region of this user.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A bearer token, sent as it is. `oidc:ACCESS_KEY` stands for the tokens that a job or a pod
    /// gets from its platform.
    #[serde(deserialize_with = "empty_is_unset", skip_serializing_if = "Option::is_none")]
    pub token: Option<Hidden>,
    /// See [`Keyless`]. This field and the next are private, because `requires` must list them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) audience: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exec: Option<LoginCommand>,
    #[serde(flatten, skip_deserializing)]
    pub(crate) unknown: UnknownFields,
}

impl User {
    /// Whether the user has no key and no fixed token, so that it can have [`Keyless`] settings.
    pub fn is_keyless(&self) -> bool {
        let has_fixed_token = self.token.as_ref().is_some_and(|token| credential_in(token).is_none());
        let has_key = self.access_key.is_some() || self.secret_key.is_some();
        !has_fixed_token && !has_key && self.insecure_tenant.is_none() && self.insecure_operator.is_none()
    }

    /// Removes the user's credential, with its [`Keyless`] settings. The region stays.
    pub fn clear_credential(&mut self) {
        let User { region, unknown, .. } = std::mem::take(self);
        *self = User { region, unknown, ..User::default() };
        self.set_keyless(Keyless::default());
    }

    /// Replaces the user's credential with these keys.
    pub fn set_keys(&mut self, access_key: &str, secret_key: Hidden) {
        self.clear_credential();
        self.access_key = Some(Hidden::new(access_key));
        self.secret_key = Some(secret_key);
    }

    /// The audience and the login command.
    pub fn keyless(&self) -> Keyless {
        Keyless { audience: self.audience.clone(), command: self.exec.clone() }
    }

    /// Sets audience and login command, and lists them in `requires`, so no reader ignores them.
    /// The command will run, so one from another file needs the user's consent.
    pub fn set_keyless(&mut self, keyless: Keyless) {
        self.unknown.set_required(&Keyless::FIELDS, &keyless.present_fields());
        self.audience = keyless.audience;
        self.exec = keyless.command;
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
        self.unknown.redact(REDACTED);
    }
}

fn hide(secret: &mut Option<Hidden>) {
    *secret = secret.as_ref().map(|_| Hidden::new(REDACTED));
}

/// An item of `clusters`, `contexts` or `users`. A file may repeat a name, but only the first entry
/// of a name is ever used.
pub(crate) trait Entry {
    type Fields: Extensible + Clone + Default;
    const KIND: EntryKind;

    fn new(name: &str) -> Self;
    fn name(&self) -> &str;
    fn fields(&self) -> &Self::Fields;
    fn fields_mut(&mut self) -> &mut Self::Fields;

    /// Fails if the entry has a field that only a later version supports.
    fn check_supported(&self) -> Result<(), String> {
        self.fields().unknown().check_supported(Self::Fields::SECTION, &Self::KIND.place(self.name()))
    }
}

/// Defines an [`Entry`]. The three differ only in the key beside `name`.
macro_rules! entry {
    ($entry:ident { $key:ident: $fields:ident }, $section:ident) => {
        #[doc = concat!("A ", stringify!($key), " and its name.")]
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct $entry {
            /// The name by which options and other entries refer to it.
            pub name: String,
            #[doc = concat!("The ", stringify!($key), ".")]
            #[serde(deserialize_with = "with_unknown")]
            pub $key: $fields,
        }

        impl Known for $fields {
            const SECTION: &'static Section = &$section;
        }

        impl Extensible for $fields {
            fn unknown(&self) -> &UnknownFields {
                &self.unknown
            }

            fn with_unknown(self, unknown: UnknownFields) -> Self {
                Self { unknown, ..self }
            }
        }

        impl Entry for $entry {
            type Fields = $fields;
            const KIND: EntryKind = EntryKind::$fields;

            fn new(name: &str) -> Self {
                Self { name: name.to_owned(), $key: $fields::default() }
            }

            fn name(&self) -> &str {
                &self.name
            }

            fn fields(&self) -> &$fields {
                &self.$key
            }

            fn fields_mut(&mut self) -> &mut $fields {
                &mut self.$key
            }
        }
    };
}

entry!(NamedCluster { cluster: Cluster }, CLUSTER);
entry!(NamedContext { context: Context }, CONTEXT);
entry!(NamedUser { user: User }, USER);

pub(super) fn find<'a, E: Entry>(entries: &'a [E], name: &str) -> Option<&'a E::Fields> {
    entries.iter().find(|entry| entry.name() == name).map(Entry::fields)
}

pub(super) fn find_or_insert<'a, E: Entry>(entries: &'a mut Vec<E>, name: &str) -> &'a mut E::Fields {
    let at = entries.iter().position(|entry| entry.name() == name).unwrap_or_else(|| {
        entries.push(E::new(name));
        entries.len() - 1
    });
    entries[at].fields_mut()
}
