//! Reads and formats the configuration file (`~/.pi/config` or `PI_CONFIG`), which has clusters,
//! users and contexts like a kubeconfig. A credential file counts as a configuration with one of
//! each.
//!
//! [`crate::settings`] decides which values apply, and `pi config` edits the file.
//!
//! Compatibility with 0.2.0: other programs build these structs with literals, so a new field would
//! break them. They keep the fields of that release. [`crate::ConfigFile`] has the whole
//! configuration.

mod views;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use self::views::View as _;
use crate::hidden::Hidden;
use crate::key_file::KeyFile;
use crate::model::keyless::credential_in;
use crate::model::{Model, entries, null_is_empty, to_yaml};
use crate::options::{Authority, Unusable, Var};

pub use crate::key_file::is_key_file;
pub use crate::model::REDACTED;
pub use crate::model::keyless::{InteractiveMode, Keyless, LoginCommand, LoginVariable};

/// The known fields of the whole file. Deserializing it with serde refuses every other field.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Config {
    /// Always `v1`.
    #[serde(rename = "apiVersion")]
    pub api_version: String,
    /// Connection settings for each cluster.
    #[serde(deserialize_with = "null_is_empty")]
    pub clusters: Vec<NamedCluster>,
    /// Which user works in which cluster, region and namespace.
    #[serde(deserialize_with = "null_is_empty")]
    pub contexts: Vec<NamedContext>,
    /// The default context; empty for none.
    pub current_context: String,
    /// Always `Config`.
    pub kind: String,
    /// The default context for operator commands. If empty, they use the current context.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub operator_context: String,
    /// Written by kubectl; accepted and ignored.
    #[serde(skip_serializing)]
    pub preferences: serde::de::IgnoredAny,
    /// Credentials.
    #[serde(deserialize_with = "null_is_empty")]
    pub users: Vec<NamedUser>,
}

/// A cluster and its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedCluster {
    /// The name contexts refer to.
    pub name: String,
    /// The cluster.
    pub cluster: Cluster,
}

/// A cluster's connection settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Cluster {
    /// PEM file with the CA certificates used to verify the gateway. A relative path is relative to
    /// the configuration file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<PathBuf>,
    /// Inline CA certificates: base64-encoded PEM, as in a kubeconfig. `certificate-authority`
    /// takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority_data: Option<String>,
    /// The cluster name that tokens are signed for, as configured on its nodes. Default: this
    /// entry's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// Connects to the cluster without TLS. Allowed only on loopback.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub insecure_plaintext: bool,
    /// Gateway addresses, `host:port` or `https://host:port`, separated by commas.
    pub server: String,
}

impl Cluster {
    /// The configured CA certificates for verifying the gateway.
    pub fn authority(&self) -> Result<Option<Authority>, Unusable> {
        let mut cluster = entries::Cluster::default();
        self.apply(&mut cluster);
        cluster.authority()
    }
}

/// A context and its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedContext {
    /// The name `current-context` and `--context` refer to.
    pub name: String,
    /// The context.
    pub context: Context,
}

/// Which user works in which cluster, region and namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Context {
    /// Name of a cluster. If empty, the file's only cluster is used.
    pub cluster: String,
    /// The secret in which `docker login` stores credentials and from which `docker logout` deletes
    /// them. If unset, both commands are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_secret: Option<String>,
    /// The namespace that commands use. Default: `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Comma-separated secrets that the Docker and Kubernetes plugins search for credentials.
    /// Default: all secrets in the namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_secrets: Option<String>,
    /// The region, or comma-separated regions, that commands use. Default: the user's region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Name of a user.
    pub user: String,
}

/// A user and its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedUser {
    /// The name contexts and `--user` refer to.
    pub name: String,
    /// The user.
    pub user: User,
}

/// A user's identity, in one of four forms, and default region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct User {
    /// Access key of an API credential.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<Hidden>,
    /// Secret key that belongs to `access-key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Hidden>,
    /// Claims, without proof, to be an operator of this name; for development clusters on the same
    /// machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub insecure_operator: Option<String>,
    /// Claims, without proof, to be this tenant; for development clusters on the same machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub insecure_tenant: Option<String>,
    /// Default region of this user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A bearer token, sent as it is. `oidc:ACCESS_KEY` stands for the tokens that a job or a pod
    /// gets from its platform.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Hidden>,
}

impl User {
    /// Whether the user has no key and no fixed token, so that it can have [`Keyless`] settings.
    pub fn is_keyless(&self) -> bool {
        let has_fixed_token = self.token.as_ref().is_some_and(|token| credential_in(token).is_none());
        let has_key = self.access_key.is_some() || self.secret_key.is_some();
        !has_fixed_token && !has_key && self.insecure_tenant.is_none() && self.insecure_operator.is_none()
    }

    /// Replaces the user's credential with these keys.
    pub fn set_keys(&mut self, access_key: &str, secret_key: Hidden) {
        let region = self.region.take();
        let access_key = Some(Hidden::new(access_key));
        let secret_key = Some(secret_key);
        *self = User { access_key, secret_key, region, ..User::default() };
    }
}

impl KeyFile {
    /// Makes this the credential of a user of the configuration, which keeps its region. A [`User`]
    /// cannot hold the file's audience: [`crate::ConfigFile::set_user`] also writes that.
    pub fn write_user(&self, user: &mut User) {
        *user = User { region: user.region.take(), ..User::of(&crate::load::user(self)) };
    }
}

impl Default for Config {
    fn default() -> Config {
        Config::of(&Model::default())
    }
}

impl Config {
    /// Reads a configuration from its text. Errors quote no value, because it may be a key.
    ///
    /// Drops harmless unknown fields, and refuses the whole text if any entry has a field that may
    /// restrict access, or that this struct lacks. [`crate::ConfigFile::parse`] keeps them all.
    pub fn parse(text: &str) -> Result<Config, String> {
        let model = crate::load::text(text)?;
        views::check_complete(&model)?;
        Ok(Config::of(&model))
    }

    /// Serializes the configuration, including its secrets.
    pub fn to_yaml(&self) -> Result<Zeroizing<String>, Unusable> {
        to_yaml(self)
    }

    /// A copy with secret keys and tokens replaced by [`REDACTED`]. A valid access key is public.
    /// An invalid one is hidden too, because it may be a misplaced secret key.
    #[must_use]
    pub fn redacted(&self) -> Config {
        let mut model = self.applied_to(&Model::default());
        model.redact();
        Config::of(&model)
    }

    /// Resolves relative paths against the directory of `file`.
    #[must_use]
    pub fn resolved(self, file: &Path) -> Config {
        let mut model = self.applied_to(&Model::default());
        model.resolve(file);
        Config::of(&model)
    }

    /// Writes the only cluster's name into contexts that omit it. Call it before adding a cluster.
    pub fn name_only_cluster(&mut self) {
        if let [only] = self.clusters.as_slice() {
            for named in self.contexts.iter_mut().filter(|named| named.context.cluster.is_empty()) {
                named.context.cluster.clone_from(&only.name);
            }
        }
    }

    /// Looks up a cluster.
    pub fn cluster(&self, name: &str) -> Option<&Cluster> {
        self.clusters.iter().find(|entry| entry.name == name).map(|entry| &entry.cluster)
    }

    /// Looks up a context.
    pub fn context(&self, name: &str) -> Option<&Context> {
        self.contexts.iter().find(|entry| entry.name == name).map(|entry| &entry.context)
    }

    /// Looks up a user.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.iter().find(|entry| entry.name == name).map(|entry| &entry.user)
    }

    /// Looks up a cluster, and inserts it if it is missing.
    pub fn cluster_entry(&mut self, name: &str) -> &mut Cluster {
        let at = self.clusters.iter().position(|entry| entry.name == name).unwrap_or_else(|| {
            self.clusters.push(NamedCluster { name: name.to_owned(), cluster: Cluster::default() });
            self.clusters.len() - 1
        });
        &mut self.clusters[at].cluster
    }

    /// Looks up a context, and inserts it if it is missing.
    pub fn context_entry(&mut self, name: &str) -> &mut Context {
        let at = self.contexts.iter().position(|entry| entry.name == name).unwrap_or_else(|| {
            self.contexts.push(NamedContext { name: name.to_owned(), context: Context::default() });
            self.contexts.len() - 1
        });
        &mut self.contexts[at].context
    }

    /// Looks up a user, and inserts it if it is missing.
    pub fn user_entry(&mut self, name: &str) -> &mut User {
        let at = self.users.iter().position(|entry| entry.name == name).unwrap_or_else(|| {
            self.users.push(NamedUser { name: name.to_owned(), user: User::default() });
            self.users.len() - 1
        });
        &mut self.users[at].user
    }
}

/// The configuration's path: `PI_CONFIG`, or else `~/.pi/config`.
pub fn path(var: Var<'_>) -> Result<PathBuf, Unusable> {
    if let Some(path) = var("PI_CONFIG") {
        let path = PathBuf::from(path);
        pi_runtime::misplaced::check_path(&path)
            .map_err(|why| Unusable::configured(format!("PI_CONFIG: {why}")))?;
        return Ok(path);
    }
    let home = var("HOME").ok_or_else(|| {
        Unusable::configured("cannot locate the configuration file: set HOME, or set PI_CONFIG to its path")
    })?;
    Ok(Path::new(&home).join(".pi").join("config"))
}

/// Reads the configuration, and refuses a file that other users can access. A missing file counts
/// as empty. If parsing fails, `explain` gets the text and may return a better error message.
/// Treats unknown fields as [`Config::parse`] does.
pub fn load(path: &Path, explain: impl Fn(&str) -> Option<String>) -> Result<Config, Unusable> {
    Ok(Config::of(&crate::load::file(path, views::check_complete, explain)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "apiVersion: v1
clusters:
- name: dev
  cluster:
    server: http://127.0.0.1:7400
contexts:
- name: tenant
  context:
    cluster: dev
    namespace: prod
    region: us-central1
    user: acme
current-context: tenant
kind: Config
users:
- name: acme
  user:
    access-key: AK
    secret-key: SK-canary
    token: insecure:acme
";

    #[test]
    fn reads_and_writes_the_same_text() {
        let config = Config::parse(SAMPLE).unwrap();
        assert_eq!(config.context("tenant").unwrap().user, "acme");
        assert_eq!(config.to_yaml().unwrap().as_str(), SAMPLE);
    }

    #[test]
    fn an_empty_or_null_file_is_an_empty_configuration() {
        assert_eq!(Config::parse("\n").unwrap(), Config::default());
        let nulls = "apiVersion: v1\nclusters: null\ncontexts: null\ncurrent-context: \"\"\nkind: Config\npreferences: {}\nusers: null\n";
        assert_eq!(Config::parse(nulls).unwrap(), Config::default());
    }

    #[test]
    fn view_and_debug_hide_secrets_and_invalid_access_keys() {
        let config = Config::parse(SAMPLE).unwrap();
        let shown = config.redacted().to_yaml().unwrap();
        for secret in ["SK-canary", "AK", "insecure:acme"] {
            assert!(!shown.contains(&format!(": {secret}")), "{}", *shown);
        }
        let named = SAMPLE.replace("access-key: AK", "access-key: PIAKAAAAAAAAAAAAAAAAAAAA");
        let shown = Config::parse(&named).unwrap().redacted().to_yaml().unwrap();
        assert!(
            shown.contains("access-key: PIAKAAAAAAAAAAAAAAAAAAAA\n    secret-key: REDACTED"),
            "{}",
            *shown
        );
        assert!(!format!("{config:?}").contains("canary"));
    }

    #[test]
    fn parse_errors_show_the_position_but_no_value() {
        let broken = SAMPLE.replace("secret-key: SK-canary", "secret-kee: SK-canary");
        let reason = Config::parse(&broken).unwrap_err();
        assert!(!reason.contains("canary"), "{reason}");
        assert!(reason.contains("line"), "{reason}");
    }
}
