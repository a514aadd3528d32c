//! Options of the commands about secrets, in both published spellings: `pi secret VERB …` and `pi VERB secrets …`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use pi_client::Hidden;

use super::{
    DryRun, Format, IgnoredInChanges, IgnoredInDeletions, IgnoredInReads, SecretVerifyArgs, formats,
    secret_formats,
};
use crate::complete;
use crate::jsonpath::Template;

/// `pi secret …`.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Create a Docker registry secret
    #[command(after_help = CREATE_EXAMPLES)]
    Create(SecretCreateArgs),
    /// Show secrets, or the payload of one (--reveal)
    Get(SecretGetArgs),
    /// List secrets
    #[command(visible_alias = "ls")]
    List(SecretGetArgs),
    /// Show secrets in detail
    Describe(SecretDescribeArgs),
    /// Replace payload, labels or annotations of a secret
    ///
    /// 'pi secret update NAME --docker-password-stdin' changes a password alone; where the secret has several registries, add
    /// --docker-server. With --docker-username, --from-file or --from-docker-config, the new credential replaces all
    /// registries, and --labels all labels; with --merge, those that you do not name stay.
    Update(SecretUpdateArgs),
    /// Delete secrets
    #[command(visible_alias = "rm")]
    Delete(SecretDeleteArgs),
    /// Ask the registries of a secret whether its credentials work, from this machine
    ///
    /// Prints a line for each registry. Exit code 0: all work; 3: some do; 1: none does.
    #[command(after_help = super::verify::EXAMPLES)]
    Verify(SecretVerifyArgs),
    /// Print the present secrets, then every change as it happens
    Watch(SecretWatchArgs),
}

const CREATE_EXAMPLES: &str = "\
Examples:
  pi secret create my-secret --docker-server=registry.example.com \\
      --docker-username=bob --docker-password-stdin < password

  aws ecr get-login-password | pi secret create ecr \\
      --docker-server=1234.dkr.ecr.eu-west-1.amazonaws.com \\
      --docker-username=AWS --docker-password-stdin

  pi secret create gcr --docker-server=https://gcr.io \\
      --docker-username=_json_key --docker-password-file=key.json

  pi secret create quay --from-docker-config --docker-server=quay.io";

/// `pi create …`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// What to create, when it does not come from files
    #[command(subcommand)]
    pub kind: Option<CreateKind>,
    /// File or directory with manifests (YAML or JSON, several documents), or - for standard input; several separated by commas; can
    /// be repeated
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Print or check only: none, client or server
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// What makes no difference.
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
}

/// `pi create KIND …`.
#[derive(Debug, Subcommand)]
pub enum CreateKind {
    /// Create a secret: create secret docker-registry NAME
    #[command(visible_alias = "secrets", subcommand)]
    Secret(CreateSecretKind),
    /// Create a pod of one container: create pod NAME --image=IMAGE
    #[command(visible_alias = "pods", after_help = super::pod::CREATE_EXAMPLES)]
    Pod(Box<super::pod::PodCreateArgs>),
}

/// `pi create secret …`.
#[derive(Debug, Subcommand)]
pub enum CreateSecretKind {
    /// Create a Docker registry secret
    #[command(after_help = CREATE_EXAMPLES)]
    DockerRegistry(Box<SecretCreateArgs>),
    /// Create a Docker registry secret from a file, in the words of Kubernetes' own page:
    /// --type=kubernetes.io/dockerconfigjson --from-file=.dockerconfigjson=PATH
    Generic(GenericArgs),
    /// Not supported
    #[command(hide = true)]
    Tls(RefusedArgs),
}

/// `pi create secret generic NAME`: one type and one key are accepted.
#[derive(Debug, Args)]
pub struct GenericArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Must be kubernetes.io/dockerconfigjson
    #[arg(long = "type", value_name = "TYPE")]
    pub secret_type: Option<String>,
    /// The payload's file: .dockerconfigjson=PATH
    #[arg(long, value_name = "KEY=PATH")]
    pub from_file: Vec<String>,
    /// Not supported
    #[arg(long, hide = true, value_name = "KEY=VALUE")]
    pub from_literal: Vec<Hidden>,
    /// Print or check only: none, client or server
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
}

/// Anything behind a command that is refused with an explanation.
#[derive(Debug, Args)]
pub struct RefusedArgs {
    /// Ignored
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    pub rest: Vec<std::ffi::OsString>,
}

/// `pi secret create NAME`, `pi create secret docker-registry NAME`.
#[derive(Debug, Args)]
pub struct SecretCreateArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Where the payload comes from.
    #[command(flatten)]
    pub credential: CredentialArgs,
    /// Labels and annotations.
    #[command(flatten)]
    pub metadata: MetadataArgs,
    /// Print or check only: none, client (print what would be sent) or server (have the region decide)
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// What makes no difference.
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
}

/// Where a payload comes from: options, a file, or Docker's own configuration.
#[derive(Debug, Default, Clone, Args)]
#[command(next_help_heading = "Credential")]
pub struct CredentialArgs {
    /// Server location for Docker registry (default https://index.docker.io/v1/)
    #[arg(long, value_name = "SERVER")]
    pub docker_server: Option<String>,
    /// Username for Docker registry authentication
    #[arg(long, value_name = "NAME")]
    pub docker_username: Option<String>,
    /// Password for Docker registry authentication (the process list shows it; prefer one of the next two, or the
    /// prompt on a terminal)
    #[arg(long, value_name = "PASSWORD", group = "password", allow_hyphen_values = true)]
    pub docker_password: Option<Hidden>,
    /// Read the password from standard input; one newline at the end is dropped. A terminal gets a prompt
    #[arg(long, group = "password")]
    pub docker_password_stdin: bool,
    /// Read the password from a file; one newline at the end is dropped
    #[arg(long, value_name = "FILE", group = "password")]
    pub docker_password_file: Option<PathBuf>,
    /// Email for Docker registry; optional
    #[arg(long, value_name = "EMAIL")]
    pub docker_email: Option<String>,
    /// Take a file as the payload: [.dockerconfigjson=]PATH, or - for standard input. It is stored as it is, if it fits
    #[arg(long, value_name = "[KEY=]PATH", conflicts_with_all = ["docker_username", "password", "docker_email",
          "from_docker_config"])]
    pub from_file: Option<String>,
    /// Take the credential from ~/.docker/config.json (or DOCKER_CONFIG) and its credential helpers; --docker-server
    /// (or, here, --server) chooses one registry, else all are taken
    #[arg(long, conflicts_with_all = ["docker_username", "password", "docker_email"])]
    pub from_docker_config: bool,
}

/// Labels and annotations of a secret.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = None)]
pub struct MetadataArgs {
    /// Labels, KEY=VALUE separated by commas; can be repeated. An update replaces all of them
    #[arg(short = 'l', long = "labels", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// An annotation, KEY=VALUE; can be repeated. An update replaces all of them
    #[arg(long = "annotation", value_name = "KEY=VALUE")]
    pub annotations: Vec<String>,
}

/// `pi apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// File or directory with manifests (YAML or JSON, several documents), or - for standard input; several separated by commas; can
    /// be repeated
    #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// Print or check only: none, client or server
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// What makes no difference.
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
}

/// Which secrets, when not by name.
#[derive(Debug, Default, Clone, Args)]
pub struct SelectArgs {
    /// Label selector, such as app=web,tier!=test or 'app in (a, b)'
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// In all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// How to show what was read.
#[derive(Debug, Default, Clone, Args)]
pub struct ReadOptions {
    /// Which.
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json, yaml, name, wide, jsonpath=TEMPLATE, or kubernetes: with --reveal, a manifest for 'kubectl apply'
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = secret_formats())]
    pub output: Option<Format>,
    /// Show payloads: of one name, the payload itself; with -o json or yaml, in `data`
    #[arg(long)]
    pub reveal: bool,
    /// Take the answer of any one node, possibly behind; works without a leader
    #[arg(long, conflicts_with = "reveal")]
    pub stale: bool,
    /// How tables look.
    #[command(flatten)]
    pub table: TableOptions,
    /// Then print every change as it happens
    #[arg(short = 'w', long, conflicts_with_all = ["reveal", "stale"])]
    pub watch: bool,
    /// A name that does not exist is no error
    #[arg(long)]
    pub ignore_not_found: bool,
}

/// How a table of objects looks.
#[derive(Debug, Default, Clone, Args)]
pub struct TableOptions {
    /// Leave out the table's header
    #[arg(long)]
    pub no_headers: bool,
    /// Show all labels in the last column
    #[arg(long)]
    pub show_labels: bool,
    /// Sort by a field, such as .metadata.name or .metadata.creationTimestamp
    #[arg(long, value_name = "JSONPATH", value_parser = Template::parse)]
    pub sort_by: Option<Template>,
    /// What makes no difference.
    #[command(flatten)]
    pub ignored: IgnoredInReads,
}

/// `pi secret get`, `pi secret list`.
#[derive(Debug, Args)]
pub struct SecretGetArgs {
    /// Names of secrets; none: all
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::secrets))]
    pub names: Vec<String>,
    /// How.
    #[command(flatten)]
    pub read: ReadOptions,
}

/// `pi get secrets`, `pi get pods`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// secrets or pods, secrets NAME..., or secrets/NAME pods/NAME...
    #[arg(value_name = "TYPE [NAME]", add = ArgValueCompleter::new(complete::resources))]
    pub resources: Vec<String>,
    /// How.
    #[command(flatten)]
    pub read: ReadOptions,
}

/// `pi secret describe`.
#[derive(Debug, Args)]
pub struct SecretDescribeArgs {
    /// Names of secrets; none: all
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::secrets))]
    pub names: Vec<String>,
    /// Which.
    #[command(flatten)]
    pub select: SelectArgs,
}

/// `pi describe secrets`, `pi describe pods`.
#[derive(Debug, Args)]
pub struct DescribeArgs {
    /// secrets or pods, secrets NAME..., or secrets/NAME pods/NAME...
    #[arg(value_name = "TYPE [NAME]", add = ArgValueCompleter::new(complete::resources))]
    pub resources: Vec<String>,
    /// Which.
    #[command(flatten)]
    pub select: SelectArgs,
}

/// `pi secret update`.
#[derive(Debug, Args)]
pub struct SecretUpdateArgs {
    /// Name of the secret
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::secrets))]
    pub names: Vec<String>,
    /// The new payload; without any of these options it stays.
    #[command(flatten)]
    pub credential: CredentialArgs,
    /// Labels and annotations.
    #[command(flatten)]
    pub metadata: MetadataArgs,
    /// Change only the registries, labels and annotations that you name, and keep the others
    #[arg(long, conflicts_with_all = ["clear_labels", "clear_annotations"])]
    pub merge: bool,
    /// Remove all labels
    #[arg(long, conflicts_with = "labels")]
    pub clear_labels: bool,
    /// Remove all annotations
    #[arg(long, conflicts_with = "annotations")]
    pub clear_annotations: bool,
    /// Update only while the secret has this uid
    #[arg(long, value_name = "UID")]
    pub expect_uid: Option<String>,
    /// Update only while the secret is at this revision
    #[arg(long, value_name = "REVISION")]
    pub expect_revision: Option<u64>,
    /// Check only: none or server (have the region decide)
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "server", value_parser = server_dry_run)]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
}

/// `--dry-run` of a command that only a region can check: `true` means what the bare option does.
fn server_dry_run(text: &str) -> Result<DryRun, String> {
    if text == "true" { Ok(DryRun::Server) } else { text.parse() }
}

/// `pi label`.
#[derive(Debug, Args)]
pub struct LabelArgs {
    /// secrets NAME..., then KEY=VALUE to set a label and KEY- to remove one
    #[arg(value_name = "TYPE NAME... KEY=VALUE", required = true, allow_hyphen_values = false,
          add = ArgValueCompleter::new(complete::resources))]
    pub words: Vec<String>,
    /// Change labels that have another value
    #[arg(long)]
    pub overwrite: bool,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
}

/// How to delete.
#[derive(Debug, Default, Clone, Args)]
pub struct DeleteOptions {
    /// Which.
    #[command(flatten)]
    pub select: SelectArgs,
    /// Delete all of the namespace
    #[arg(long)]
    pub all: bool,
    /// A name that does not exist is no error
    #[arg(long)]
    pub ignore_not_found: bool,
    /// Delete all of all namespaces or of several regions without asking; on a terminal, 'pi' asks
    #[arg(short = 'y', long)]
    pub yes: bool,
    /// Only show what would be deleted: none, client or server
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Name]))]
    pub output: Option<Format>,
    /// What makes no difference.
    #[command(flatten)]
    pub ignored: IgnoredInDeletions,
}

/// `pi secret delete`.
#[derive(Debug, Args)]
pub struct SecretDeleteArgs {
    /// Names of secrets
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::secrets))]
    pub names: Vec<String>,
    /// How.
    #[command(flatten)]
    pub delete: DeleteOptions,
}

/// `pi delete secrets`, `pi delete pods`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// secrets NAME..., or secrets/NAME...
    #[arg(value_name = "TYPE [NAME]", add = ArgValueCompleter::new(complete::resources))]
    pub resources: Vec<String>,
    /// Delete what these files, directories or - (standard input) name
    #[arg(short = 'f', long = "filename", value_name = "FILE", conflicts_with = "resources")]
    pub files: Vec<PathBuf>,
    /// How.
    #[command(flatten)]
    pub delete: DeleteOptions,
}

/// `pi secret watch`.
#[derive(Debug, Args)]
pub struct SecretWatchArgs {
    /// Watch this name only
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::secrets))]
    pub name: Option<String>,
    /// Which.
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json (a line each), name or wide
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Name, Format::Wide]))]
    pub output: Option<Format>,
    /// End when the present state is complete instead of waiting for changes
    #[arg(long)]
    pub once: bool,
}
