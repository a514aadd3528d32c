//! Options of `pi create …`, the kubectl-style commands that create secrets and pods.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pi_client::Hidden;

use super::ignored::IgnoredInChanges;
use super::options::ChangeOptions;
use super::secret::SecretCreateArgs;
use super::verify::VerifyArgs;

/// `pi create …`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Type of object to create, if -f is not used
    #[command(subcommand)]
    pub kind: Option<CreateKind>,
    /// YAML or JSON file, directory, or "-" for standard input. To pass several, repeat -f or use
    /// commas
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub change: ChangeOptions,
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
    #[command(flatten)]
    pub verify: VerifyArgs,
}

/// `pi create KIND …`.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process parses one command line")]
pub(crate) enum CreateKind {
    /// Create a secret, using the same syntax as `kubectl create secret`
    #[command(visible_alias = "secrets", subcommand)]
    Secret(CreateSecretKind),
    /// Create a pod with one container
    #[command(visible_alias = "pods")]
    Pod(Box<super::pod::PodCreateArgs>),
}

/// `pi create secret …`.
#[derive(Debug, Subcommand)]
pub(crate) enum CreateSecretKind {
    /// Create a Docker registry secret
    DockerRegistry(Box<SecretCreateArgs>),
    /// Create a Docker registry secret from a config.json file
    Generic(GenericArgs),
    /// Not supported
    #[command(hide = true)]
    Tls {
        /// Ignored
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        rest: Vec<std::ffi::OsString>,
    },
}

/// `pi create secret generic NAME`: one type and one key are accepted.
#[derive(Debug, Args)]
pub(crate) struct GenericArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Type of the secret; must be kubernetes.io/dockerconfigjson
    #[arg(long = "type", value_name = "TYPE")]
    pub secret_type: Option<String>,
    /// Docker config.json file, in the form .dockerconfigjson=PATH
    #[arg(long, value_name = "KEY=PATH")]
    pub from_file: Vec<String>,
    /// Not supported
    #[arg(long, hide = true, value_name = "KEY=VALUE")]
    pub from_literal: Vec<Hidden>,
    #[command(flatten)]
    pub change: ChangeOptions,
    #[command(flatten)]
    pub verify: VerifyArgs,
}
