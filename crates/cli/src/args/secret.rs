//! Options of `pi secret …` and `pi label`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pi_client::Hidden;

use super::format::{Format, formats};
use super::history::{SecretHistoryArgs, SecretRollbackArgs};
use super::ignored::IgnoredInChanges;
use super::options::{DeleteOptions, DryRun, InvalidDryRun, ReadOptions, SelectArgs, WatchArgs};
use super::readers::SecretReadersArgs;
use super::verify::{SecretVerifyArgs, VerifyArgs};

/// `pi secret …`.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Create a Docker registry secret
    Create(SecretCreateArgs),
    /// Store the pull secrets of a Kubernetes cluster, as kubectl prints them
    ///
    /// Each secret keeps its namespace, without the labels and annotations of the tool that managed
    /// it. Secrets that Pi cannot store are named and skipped. No secret in Pi is overwritten, and
    /// nothing is stored unless the quota is large enough for all.
    Import(SecretImportArgs),
    /// Show secrets; add --reveal to print a secret's payload
    Get(SecretGetArgs),
    /// List secrets
    #[command(visible_alias = "ls")]
    List(SecretGetArgs),
    /// Show secrets in detail
    Describe {
        /// Names of secrets. Default: all secrets in the namespace
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        select: SelectArgs,
    },
    /// Update the password, payload, labels or annotations of a secret
    ///
    /// To change a password, pass --docker-server and the new password. Without --docker-server,
    /// the secret's registry is used, unless there are several or another API credential changed
    /// it. With --docker-username, --from-file or --from-docker-config, all stored logins are
    /// replaced. With --labels, all labels are replaced. To keep the existing ones, add --merge.
    Update(SecretUpdateArgs),
    /// Delete secrets
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of secrets
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        delete: DeleteOptions,
    },
    /// List a secret's current and earlier payloads
    ///
    /// This also works for a deleted secret. A region keeps up to 3 earlier payloads of a
    /// secret for 7 days.
    History(SecretHistoryArgs),
    /// Undo a change to a secret's payload, or restore a deleted secret
    ///
    /// Requires the "write" role, and works on one region at a time. The restored payload is saved
    /// as a new revision, so a second rollback undoes the first.
    Rollback(SecretRollbackArgs),
    /// Test a secret's logins against their registries
    ///
    /// The test runs from this machine. The exit code is 0 if all logins work, 3 if some work,
    /// and 1 if none work.
    Verify(SecretVerifyArgs),
    /// Show which clients fetched a secret, when, and which payload they got
    ///
    /// Requires the "admin" role. Nodes keep this list only in memory, so older reads may be
    /// missing. A client may still be using an old password that it fetched earlier.
    Readers(SecretReadersArgs),
    /// List secrets, then print each change as it happens
    Watch(WatchArgs),
}

/// `pi secret create NAME`, `pi create secret docker-registry NAME`.
#[derive(Debug, Default, Args)]
pub(crate) struct SecretCreateArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub credential: CredentialArgs,
    #[command(flatten)]
    pub metadata: MetadataArgs,
    /// Preview the change: "client" prints it, "server" also validates it. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
    #[command(flatten)]
    pub verify: VerifyArgs,
}

/// `pi secret import`.
#[derive(Debug, Args)]
pub(crate) struct SecretImportArgs {
    /// YAML or JSON file, directory, or "-" for standard input. To pass several, repeat -f or use
    /// commas
    #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// With "server", only validate the change. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "server", value_parser = server_dry_run)]
    pub dry_run: DryRun,
}

/// Where a payload comes from: options, a file, or Docker's own configuration.
#[derive(Debug, Default, Clone, Args)]
#[command(next_help_heading = "Credential")]
pub(crate) struct CredentialArgs {
    /// Registry address. Default: https://index.docker.io/v1/ (an update uses the secret's
    /// registry)
    #[arg(long, value_name = "SERVER")]
    pub docker_server: Option<String>,
    /// Registry username
    #[arg(long, value_name = "NAME")]
    pub docker_username: Option<String>,
    /// Registry password. It is visible in the process list, so prefer --docker-password-stdin or
    /// the prompt
    #[arg(long, value_name = "PASSWORD", group = "password", allow_hyphen_values = true)]
    pub docker_password: Option<Hidden>,
    /// Read the password from standard input, ignoring a trailing newline
    #[arg(long, group = "password")]
    pub docker_password_stdin: bool,
    /// Read the password from a file, ignoring a trailing newline
    #[arg(long, value_name = "FILE", group = "password")]
    pub docker_password_file: Option<PathBuf>,
    /// Email address to store with the registry login (optional)
    #[arg(long, value_name = "EMAIL")]
    pub docker_email: Option<String>,
    /// Read a Docker config.json from PATH ("-" for standard input). The only valid KEY is
    /// .dockerconfigjson
    #[arg(long, value_name = "[KEY=]PATH", conflicts_with_all = ["docker_username", "password", "docker_email",
          "from_docker_config"])]
    pub from_file: Option<String>,
    /// Copy the logins saved by `docker login`. Add --docker-server to select one registry
    #[arg(long, conflicts_with_all = ["docker_username", "password", "docker_email"])]
    pub from_docker_config: bool,
}

/// Labels and annotations of a secret.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = None)]
pub(crate) struct MetadataArgs {
    /// Labels, separated by commas; can be repeated. Replaces any existing labels
    #[arg(short = 'l', long = "labels", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Annotation to set; can be repeated. Replaces any existing ones
    #[arg(long = "annotation", value_name = "KEY=VALUE")]
    pub annotations: Vec<String>,
}

/// `pi secret get`, `pi secret list`.
#[derive(Debug, Args)]
pub(crate) struct SecretGetArgs {
    /// Names of secrets. Default: all secrets in the namespace
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub read: ReadOptions,
}

/// `pi secret update`.
#[derive(Debug, Args)]
pub(crate) struct SecretUpdateArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub credential: CredentialArgs,
    #[command(flatten)]
    pub metadata: MetadataArgs,
    /// Keep any logins, labels and annotations you do not specify
    #[arg(long, conflicts_with_all = ["clear_labels", "clear_annotations"])]
    pub merge: bool,
    /// Keep a stored token with at least half the new one's time left
    #[arg(long, requires = "from_docker_config")]
    pub renew: bool,
    /// Remove all labels
    #[arg(long, conflicts_with = "labels")]
    pub clear_labels: bool,
    /// Remove all annotations
    #[arg(long, conflicts_with = "annotations")]
    pub clear_annotations: bool,
    /// Permanently erase earlier payloads; the current one stays
    #[arg(long)]
    pub purge: bool,
    /// Fail unless the secret currently has this uid
    #[arg(long, value_name = "UID")]
    pub expect_uid: Option<String>,
    /// Fail unless the secret is currently at this revision
    #[arg(long, value_name = "REVISION")]
    pub expect_revision: Option<u64>,
    /// With "server", only validate the change. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "server", value_parser = server_dry_run)]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    #[command(flatten)]
    pub verify: VerifyArgs,
}

/// Parses `--dry-run` for a command without a client dry run, where `true` means `server`.
fn server_dry_run(text: &str) -> Result<DryRun, InvalidDryRun> {
    if text == "true" { Ok(DryRun::Server) } else { text.parse() }
}

/// `pi label`.
#[derive(Debug, Args)]
pub(crate) struct LabelArgs {
    /// "secrets", the secret names, then the labels. KEY=VALUE sets a label; "KEY-" removes it
    #[arg(value_name = "TYPE NAME... KEY=VALUE", required = true, allow_hyphen_values = false)]
    pub words: Vec<String>,
    /// Allow changing the value of an existing label
    #[arg(long)]
    pub overwrite: bool,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
}
