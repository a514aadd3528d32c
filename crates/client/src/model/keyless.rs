//! The settings of a user who logs in with an issuer's token instead of a secret key.

use std::path::Path;

use serde::{Deserialize, Deserializer, Serialize};

use super::{REDACTED, null_is_empty};
use crate::hidden::Hidden;

/// Marks a user's `token` as the name of a credential without a key: `oidc:TENANT:NAME`, or
/// `oidc:ACCESS_KEY`.
const TOKEN_PREFIX: &str = "oidc:";
/// Maximum length of an audience. Fits Microsoft Entra's application ID URIs, and Pi's own.
const AUDIENCE_BYTES_MAX: usize = 512;
/// The versions of the protocol that kubectl supports. Pi uses nothing in which they differ.
const API_VERSIONS: [&str; 2] = ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];

/// The value of `token` that names a credential by its access key or as `TENANT:NAME`.
pub(crate) fn token_naming(credential: &str) -> Hidden {
    Hidden::new(format!("{TOKEN_PREFIX}{credential}"))
}

/// The unvalidated name, if the value of `token` names a credential instead of being a token.
pub(crate) fn credential_in(token: &Hidden) -> Option<&str> {
    token.expose().strip_prefix(TOKEN_PREFIX)
}

/// How a user without a secret key gets its tokens. By default they come from the CI system or
/// Kubernetes, for the audience that names the credential.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Keyless {
    /// The audience to request, in every region. The field `audience`.
    pub audience: Option<String>,
    /// The command that prints a token. The field `exec`.
    pub command: Option<LoginCommand>,
}

impl Keyless {
    /// The names of the fields in a file.
    pub(crate) const FIELDS: [&str; 2] = ["audience", "exec"];

    /// Those of [`Self::FIELDS`] that are set.
    pub(crate) fn present_fields(&self) -> Vec<&'static str> {
        let is_set = [self.audience.is_some(), self.command.is_some()];
        Self::FIELDS.into_iter().zip(is_set).filter_map(|(name, is_set)| is_set.then_some(name)).collect()
    }

    /// Validates the settings. The error names the field, and quotes no value.
    pub fn check(&self) -> Result<(), String> {
        let is_valid = |audience: &str| {
            (1..=AUDIENCE_BYTES_MAX).contains(&audience.len()) && !audience.contains(char::is_control)
        };
        if !self.audience.as_deref().is_none_or(is_valid) {
            return Err(format!(
                "audience: must be 1 to {AUDIENCE_BYTES_MAX} bytes without control characters"
            ));
        }
        self.command.as_ref().map_or(Ok(()), LoginCommand::check)
    }
}

/// A command that prints a token. It has the fields of `exec` in a kubeconfig, and speaks the
/// protocol of kubectl's credential plugins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct LoginCommand {
    /// `client.authentication.k8s.io/v1`, or `v1beta1` of that group.
    pub api_version: String,
    /// A name to find in `PATH`, or a path. A relative path is relative to the configuration file.
    pub command: String,
    /// The arguments, which may contain a client secret. No shell reads them.
    #[serde(deserialize_with = "arguments", skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<Hidden>,
    /// Variables in addition to those of this process.
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<LoginVariable>,
    /// Shown if the command is not installed.
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "String::is_empty")]
    pub install_hint: String,
    /// Whether the command gets standard input.
    #[serde(deserialize_with = "null_is_empty")]
    pub interactive_mode: InteractiveMode,
    /// Whether `KUBERNETES_EXEC_INFO` includes the gateway's address and CA.
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "std::ops::Not::not")]
    pub provide_cluster_info: bool,
}

/// Reads a list in which an item without a value is an empty argument, as in kubectl.
fn arguments<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<Hidden>, D::Error> {
    let items: Vec<Option<Hidden>> = null_is_empty(field)?;
    Ok(items.into_iter().map(Option::unwrap_or_default).collect())
}

/// An environment variable of a [`LoginCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LoginVariable {
    /// Its name.
    pub name: String,
    /// Its value.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub value: Hidden,
}

impl LoginVariable {
    /// A variable with this value.
    pub fn new(name: impl Into<String>, value: Hidden) -> Self {
        Self { name: name.into(), value }
    }
}

/// Whether a [`LoginCommand`] gets standard input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum InteractiveMode {
    /// It never does.
    Never,
    /// It does if standard input is a terminal.
    #[default]
    #[serde(alias = "")]
    IfAvailable,
    /// It runs only if standard input is a terminal.
    Always,
}

impl LoginCommand {
    /// A command without arguments that speaks the current version of the protocol.
    pub fn new(command: impl Into<String>) -> Self {
        Self { api_version: API_VERSIONS[0].to_owned(), command: command.into(), ..Self::default() }
    }

    /// Resolves a relative path against the directory of `file`. A name without a slash stays.
    #[must_use]
    pub fn resolved(mut self, file: &Path) -> Self {
        if self.command.contains('/') {
            let path = pi_runtime::files::parent_dir(file).join(&self.command);
            self.command = std::path::absolute(&path).unwrap_or(path).to_string_lossy().into_owned();
        }
        self
    }

    fn check(&self) -> Result<(), String> {
        if self.command.is_empty() || self.command.contains(char::is_control) {
            return Err("exec.command: must be the name or path of a program".to_owned());
        }
        if !API_VERSIONS.contains(&self.api_version.as_str()) {
            return Err(format!("exec.apiVersion: must be {}", API_VERSIONS.join(" or ")));
        }
        if self.env.iter().any(|variable| variable.name.is_empty() || variable.name.contains(['=', '\0'])) {
            return Err("exec.env: a variable's name must not be empty or contain \"=\"".to_owned());
        }
        Ok(())
    }

    pub(super) fn redact(&mut self) {
        let values = self.env.iter_mut().map(|variable| &mut variable.value);
        self.args.iter_mut().chain(values).for_each(|secret| *secret = Hidden::new(REDACTED));
    }
}
