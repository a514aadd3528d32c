//! Loads a configuration or a credential file, and decides whether its login commands (programs
//! that print a token) may run.
//!
//! **Invariant:** a command runs only from a configuration that the user owns and that no other
//! user can access. A credential file comes from someone else, so its command never runs.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_types::Namespace;

use crate::key_file::{KeyFile, is_key_file};
use crate::model::Config;
use crate::model::entries::{Cluster, Context, User};
use crate::model::keyless::{Keyless, token_naming};
use crate::model::unknown;
use crate::options::Unusable;
use crate::private_file::PrivateFile;

/// A configuration, and what is known about the file that it came from.
#[derive(Debug, Clone, Default)]
pub struct ConfigFile {
    /// The content. A credential file counts as one cluster, one context and one user.
    pub config: Config,
    ignored: Vec<String>,
    /// Whether the parsed text was a credential file, which `pi config` cannot edit.
    pub(crate) is_key_file: bool,
    /// The namespace for plugins, if the parsed text was a credential file that excludes `default`.
    pub(crate) pull_namespace: Option<Namespace>,
    /// Whether login commands may run. They may not, unless the user has written or accepted them.
    pub(crate) allows_commands: bool,
}

impl ConfigFile {
    /// Reads the file at `path`, and refuses one that other users can access. A missing file counts
    /// as empty. If parsing fails, `explain` gets the text and may return a better message.
    ///
    /// Its login commands may run if it belongs to this user or to root, and is not a credential
    /// file.
    pub fn load(path: &Path, explain: impl Fn(&str) -> Option<String>) -> Result<Self, Unusable> {
        let file = PrivateFile::read(path, "configuration").map_err(Unusable::Configured)?;
        let Some(file) = file else { return Ok(Self::default().allowing_commands()) };

        let parsed = file.parse(|text| Self::parse(text).map_err(|reason| explain(text).unwrap_or(reason)));
        let parsed = parsed.map_err(Unusable::Configured)?;

        let users = || parsed.config.users.iter().map(|entry| &entry.user);
        let mode = match parsed.is_key_file {
            true if users().all(|user| user.secret_key.is_none()) => Ok(()),
            false if users().any(|user| user.exec.is_some()) => file.check_mode_for_commands(),
            _ => file.check_mode(),
        };
        mode.map_err(Unusable::Configured)?;

        Ok(Self { allows_commands: file.is_own && !parsed.is_key_file, ..parsed })
    }

    /// Reads a configuration or a credential file. Refuses mistakes anywhere, and unsupported
    /// fields at the top level. An unsupported entry is refused only when it is used. Errors quote
    /// no value, because it may be a key.
    ///
    /// The text's login commands run only after [`ConfigFile::allowing_commands`].
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            Ok(Self::default())
        } else if is_key_file(text) {
            Self::from_key_file(KeyFile::parse(text)?)
        } else {
            let config = Config::from_yaml(text)?;
            Ok(Self { ignored: config.ignored(), config, ..Self::default() })
        }
    }

    /// Lets the login commands of this file run. Call it only if the user has accepted them.
    #[must_use]
    pub fn allowing_commands(self) -> Self {
        Self { allows_commands: true, ..self }
    }

    /// Fails if any cluster, context or user has a field that only a later version supports.
    pub fn check_all_supported(&self) -> Result<(), String> {
        self.config.check_all_supported()
    }

    /// The names and places of the harmless unknown fields that the parsed text had.
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// The warning about harmless unknown fields, which the program prints to standard error.
    pub fn warning(&self, path: &Path) -> Option<String> {
        unknown::warning(path, &self.ignored)
    }

    /// Resolves relative paths against the directory of `file`.
    #[must_use]
    pub fn resolved(self, file: &Path) -> Self {
        Self { config: self.config.resolved(file), ..self }
    }

    fn from_key_file(file: KeyFile) -> Result<Self, String> {
        let connection = file.connection.as_ref().ok_or(
            "this credential file does not contain the cluster's address. To add the credential to your \
         configuration: `pi config set-credentials NAME --from-file FILE`",
        )?;
        let name = file.principal.as_str();
        let authority = connection.certificate_authority_data.as_ref();

        let mut config = Config { current_context: name.to_owned(), ..Config::default() };
        *config.cluster_entry(&connection.cluster_name) = Cluster {
            certificate_authority_data: authority.map(|pem| STANDARD.encode(pem)),
            cluster_name: Some(connection.cluster_name.clone()),
            insecure_plaintext: authority.is_none(),
            server: connection.server.clone(),
            ..Cluster::default()
        };
        *config.context_entry(name) = Context {
            cluster: connection.cluster_name.clone(),
            namespace: file.default_namespace().map(|it| it.to_string()),
            region: connection.region.clone(),
            user: name.to_owned(),
            ..Context::default()
        };
        let user = config.user_entry(name);
        file.write_user(user);
        user.set_keyless(file.keyless().clone());

        let pull_namespace = file.pull_namespace();
        Ok(Self { config, ignored: file.ignored, is_key_file: true, pull_namespace, allows_commands: false })
    }
}

impl KeyFile {
    /// Gives a user of the configuration this credential and its audience, but not its login
    /// command. The user keeps its region.
    pub fn write_user(&self, user: &mut User) {
        if self.has_secret() {
            let (access_key, secret_key) = self.keys();
            user.set_keys(&access_key, secret_key);
        } else {
            user.clear_credential();
            user.token = Some(token_naming(&self.audience_name()));
        }
        user.set_keyless(Keyless { command: None, ..self.keyless().clone() });
    }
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
        let config = ConfigFile::parse(SAMPLE).unwrap().config;
        assert_eq!(config.context("tenant").unwrap().user, "acme");
        assert_eq!(config.to_yaml().unwrap().as_str(), SAMPLE);
    }

    #[test]
    fn an_empty_or_null_file_is_an_empty_configuration() {
        assert_eq!(ConfigFile::parse("\n").unwrap().config, Config::default());
        let nulls = "apiVersion: v1\nclusters: null\ncontexts: null\ncurrent-context: \"\"\nkind: Config\npreferences: {}\nusers: null\n";
        assert_eq!(ConfigFile::parse(nulls).unwrap().config, Config::default());
    }

    #[test]
    fn empty_strings_of_a_template_are_unset_fields() {
        let file = |cluster: &str, context: &str, user: &str| {
            let text = format!(
                "clusters: [{{name: c, cluster: {{server: s, {cluster}}}}}]\n\
                 contexts: [{{name: x, context: {{user: u, {context}}}}}]\n\
                 users: [{{name: u, user: {{token: t, {user}}}}}]\nkind:\n"
            );
            ConfigFile::parse(&text).unwrap().config
        };
        let empty = file("certificate-authority: ''", "namespace: '', region: ''", "access-key: ''");
        assert_eq!(empty, file("", "", ""));
        assert_eq!(empty.kind, "Config");

        let command = |fields: &str| file("", "", &format!("exec: {{command: c, {fields}}}"));
        assert_eq!(
            command("args: [a, ~], env: [{name: N}], interactiveMode: ''"),
            command("args: [a, ''], env: [{name: N, value: ''}]")
        );
    }

    #[test]
    fn yaml_that_only_kubectl_accepts_gets_its_cause() {
        for (text, cause) in [
            ("current-context: 'canary'# note\n", "put a space before the comment"),
            ("users: [{name: canary, user: {exec: {args: [a, -]}}}]\n", "put a single - in quotes"),
        ] {
            let reason = ConfigFile::parse(text).unwrap_err();
            assert!(reason.contains(cause) && !reason.contains("canary"), "{reason}");
        }
    }

    #[test]
    fn view_and_debug_hide_secrets_and_invalid_access_keys() {
        let config = ConfigFile::parse(SAMPLE).unwrap().config;
        let shown = config.redacted().to_yaml().unwrap();
        for secret in ["SK-canary", "AK", "insecure:acme"] {
            assert!(!shown.contains(&format!(": {secret}")), "{}", *shown);
        }
        let named = SAMPLE.replace("access-key: AK", "access-key: PIAKAAAAAAAAAAAAAAAAAAAA");
        let shown = ConfigFile::parse(&named).unwrap().config.redacted().to_yaml().unwrap();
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
        let reason = ConfigFile::parse(&broken).unwrap_err();
        assert!(!reason.contains("canary"), "{reason}");
        assert!(reason.contains("line"), "{reason}");
    }
}
