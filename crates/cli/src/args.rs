//! The clap definition of the command line. This module checks only syntax. [`crate::config`]
//! merges the global options with the environment and the configuration file, and
//! [`crate::commands`] runs the command.
//!
//! Doc comments on commands and options become `--help` and `docs/reference/cli.md`. [`examples`]
//! has the examples of both, and [`help`] lays out the help pages.

mod api_credential;
mod cluster;
mod config;
mod create;
pub(crate) mod examples;
mod format;
pub(crate) mod help;
mod history;
mod ignored;
mod integrate;
mod machine;
mod meant;
mod options;
mod parse;
mod pod;
mod readers;
mod secret;
mod sync;
mod verify;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use pi_client::Hidden;
use pi_types::duration::{self, NotADuration};

pub(crate) use api_credential::{
    ApiCredentialCommand, ApiCredentialCreateArgs, ApiCredentialListArgs, AuthCommand, CredentialName,
    RestrictionArgs,
};
pub(crate) use cluster::{ClusterCommand, SetQuotaArgs, UpgradeCommand};
pub(crate) use config::{ConfigCommand, KeylessArgs, SetCredentialsArgs};
pub(crate) use create::{CreateArgs, CreateKind, CreateSecretKind, GenericArgs};
pub(crate) use format::Format;
use format::{formats, output_file};
pub(crate) use history::{ClusterHistoryArgs, HistorySetting, SecretHistoryArgs, SecretRollbackArgs};
use ignored::IgnoredInChanges;
pub(crate) use integrate::{IntegrateArgs, KUBELET_FILE, KUBELET_PLUGINS, Puller};
pub(crate) use machine::MachineCommand;
pub(crate) use meant::{meant_argument, meant_command};
pub(crate) use options::{
    ChangeOptions, DeleteOptions, DryRun, InvalidDryRun, ReadOptions, SelectArgs, WatchArgs,
};
pub(crate) use parse::{better_message, parse, rewrite_legacy_server};
pub(crate) use pod::{PodCommand, PodCreateArgs};
pub(crate) use readers::SecretReadersArgs;
pub(crate) use secret::{
    CredentialArgs, LabelArgs, SecretCommand, SecretCreateArgs, SecretImportArgs, SecretUpdateArgs,
};
pub(crate) use sync::SyncArgs;
pub(crate) use verify::{RegistryArgs, SecretVerifyArgs, VerifyArgs};

/// The end of `pi options`, and of the man page of `pi`.
const ENVIRONMENT_AND_EXIT_CODES: &str = "\
Options override environment variables, which override the configuration file (~/.pi/config, or the \
file in --config or PI_CONFIG). The variables are PI_SERVER, PI_REGION, PI_NAMESPACE, PI_USER, \
PI_CONTEXT, PI_TOKEN, PI_ACCESS_KEY, PI_SECRET_KEY, PI_CLUSTER_NAME, PI_CERTIFICATE_AUTHORITY, \
PI_INSECURE_PLAINTEXT and PI_PROXY.

Exit codes:
  0  success
  1  error; nothing was changed
  2  invalid usage
  3  partial success: the command failed for some regions or objects
  4  `pi cluster status` found a failure alarm
  5  outcome unknown; the error message shows how to complete the change
  6  `pi cluster status` found only warnings
  7  `pi diff` found differences";

/// Manage registry pull secrets and pods in the regions of a Pi cluster
#[derive(Debug, Parser)]
#[command(
    name = "pi",
    version,
    max_term_width = 110,
    after_help = ENVIRONMENT_AND_EXIT_CODES
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
}

/// Options that every command takes.
#[derive(Debug, Default, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Configuration file, or a credential file from `pi credential create`
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Access key of an API credential
    #[arg(short = 'e', long, global = true, value_name = "KEY")]
    pub access_key: Option<String>,
    /// Secret key of an API credential. It is visible in the process list, so prefer the
    /// configuration file or PI_SECRET_KEY
    #[arg(short = 'k', long, global = true, value_name = "KEY")]
    pub secret_key: Option<Hidden>,
    /// Region to use, or several separated by commas. Each region is handled independently and in
    /// parallel
    #[arg(short = 'r', long, global = true, value_name = "REGION", value_delimiter = ',')]
    pub region: Vec<String>,
    /// Use all regions of the cluster
    #[arg(long, global = true, conflicts_with = "region")]
    pub all_regions: bool,
    /// Gateway address (host:port). If you list several, separated by commas, pi uses the first
    /// that responds
    #[arg(short = 's', long, global = true, value_name = "ADDRESS")]
    pub server: Option<String>,
    /// Cluster name to put in authentication tokens. Default: the name that the gateway reports
    #[arg(long, global = true, value_name = "NAME")]
    pub cluster_name: Option<String>,
    /// CA certificates (PEM) for verifying the gateway's certificate
    #[arg(long, global = true, value_name = "FILE")]
    pub certificate_authority: Option<PathBuf>,
    /// Connect without TLS; allowed only for a gateway on this machine
    #[arg(long, global = true, conflicts_with = "certificate_authority")]
    pub insecure_plaintext: bool,
    /// Name of the user entry to use from the configuration file
    #[arg(short = 'u', long, global = true, value_name = "NAME")]
    pub user: Option<String>,
    /// Namespace to use
    #[arg(short = 'n', long, global = true, value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// Name of the context to use from the configuration file
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Request timeout, such as 500ms or 1m30s. Default: 5s for reads, 15s for writes. Pass 0 for
    /// the maximum (1h)
    #[arg(long, global = true, value_name = "TIME", value_parser = timeout)]
    pub request_timeout: Option<Duration>,
    /// Retry a change whose outcome is unknown, using the request id from the error message
    #[arg(long, global = true, value_name = "ID")]
    pub request_id: Option<pi_types::RequestId>,
    /// The command line without secrets, for retry hints. `None` if it is not safe to show.
    #[arg(skip)]
    pub typed: Option<String>,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, show, update and delete secrets
    #[command(visible_alias = "secrets", subcommand)]
    Secret(SecretCommand),
    /// Create, show and delete pods
    #[command(visible_alias = "pods", subcommand)]
    Pod(PodCommand),
    /// Create secrets and pods from manifests or command-line options
    Create(CreateArgs),
    /// Create or update the objects in manifests
    ///
    /// Credentials and quotas need files of their own, and use the operator's context by default. A
    /// disabled credential stays disabled.
    Apply {
        /// YAML or JSON file, directory, or "-" for standard input. To pass several, repeat -f or
        /// use commas
        #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        change: ChangeOptions,
        /// Allow changing the issuer, claims, namespaces or expiry of a credential
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        ignored: IgnoredInChanges,
        #[command(flatten)]
        verify: VerifyArgs,
    },
    /// Show what a manifest of credentials and quotas would change
    ///
    /// The exit code is 0 without differences, and 7 with differences.
    Diff {
        /// YAML or JSON file, directory, or "-" for standard input. To pass several, repeat -f or
        /// use commas
        #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Show secrets, pods, credentials, quotas, tenants or issuers
    ///
    /// The last four use the operator's context by default. For credentials and quotas, -o yaml
    /// prints manifests for `pi apply`.
    Get {
        /// "secrets", "pods", "credentials", "quotas", "tenants" or "issuers", optionally followed
        /// by names. TYPE/NAME also works
        #[arg(value_name = "TYPE [NAME]")]
        resources: Vec<String>,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Show secrets or pods in detail
    Describe {
        /// "secrets" or "pods", optionally followed by names. TYPE/NAME also works
        #[arg(value_name = "TYPE [NAME]")]
        resources: Vec<String>,
        #[command(flatten)]
        select: SelectArgs,
    },
    /// Delete secrets or pods
    Delete {
        /// "secrets" or "pods", followed by the names. TYPE/NAME also works
        #[arg(value_name = "TYPE [NAME]")]
        resources: Vec<String>,
        /// Delete the objects defined in this file or directory ("-" for standard input)
        #[arg(short = 'f', long = "filename", value_name = "FILE", conflicts_with = "resources")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        delete: DeleteOptions,
    },
    /// Set or remove labels of secrets
    Label(LabelArgs),
    /// Show the regions of the cluster
    #[command(visible_alias = "regions", subcommand)]
    Region(RegionCommand),
    /// Show your region, tenant and quota usage
    Info {
        /// Output format: json or yaml
        #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
        output: Option<Format>,
        /// Allow out-of-date results. Works even if the region has no leader
        #[arg(long)]
        stale: bool,
    },
    /// Manage the API credentials of users, machines and operators
    ///
    /// These commands apply to all regions unless you pass -r. If you have run `pi config
    /// use-context --operator`, they use that context by default.
    #[command(visible_alias = "credentials", subcommand)]
    Credential(ApiCredentialCommand),
    /// Show your own API credential, or print a token for it
    #[command(subcommand)]
    Auth(AuthCommand),
    /// List and delete the machines that run pods
    ///
    /// If you have run `pi config use-context --operator`, these commands use that context by
    /// default.
    #[command(visible_alias = "machines", subcommand)]
    Machine(MachineCommand),
    /// Manage regions: status, nodes, quotas, backups and keys
    ///
    /// If you have run `pi config use-context --operator`, these commands use that context by
    /// default.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show and edit the configuration file
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print or check the setup for Docker, Podman or Kubernetes
    ///
    /// The generated configuration goes to standard output. The installation steps go to standard
    /// error.
    Integrate(IntegrateArgs),
    /// Keep a Kubernetes cluster's pull secrets in sync with Pi
    ///
    /// Runs until stopped, and copies each change to Kubernetes within a second. Unrelated
    /// Kubernetes secrets are not modified. To run it in the cluster, use the Helm chart
    /// /usr/share/doc/pi-secrets/deploy/helm/pi-sync.
    Sync(SyncArgs),
    /// Print a shell completion script
    ///
    /// The script also completes the names of secrets, pods, regions and contexts.
    Completion {
        /// Shell to print the script for: bash, zsh, fish, elvish or powershell
        shell: clap_complete::Shell,
    },
    /// Show client and server versions, and check their compatibility
    ///
    /// A region must not run an older version than the gateway (patch numbers are ignored). The
    /// client can be any version. The exit code is 0 even if a server is unreachable or
    /// incompatible. Scripts can use -o json, where the field "fit" is true if the versions are
    /// compatible.
    Version {
        /// Show only the client version, without contacting a server
        #[arg(long)]
        client: bool,
        /// Output format: json or yaml
        #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
        output: Option<Format>,
    },
    /// Show global options, environment variables and exit codes
    Options,
    /// Print the reference of all commands, in Markdown
    #[command(hide = true)]
    InternalDocs,
    /// Write the man pages
    #[command(hide = true)]
    InternalMan {
        /// Existing directory to write the man pages to
        dir: PathBuf,
    },
}

/// `pi region …`.
#[derive(Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// List the regions and whether they are available
    #[command(visible_alias = "get")]
    List {
        /// Output format: json, yaml, name or wide
        #[arg(short = 'o', long, value_name = "FORMAT",
              value_parser = formats([Format::Json, Format::Yaml, Format::Name, Format::Wide]))]
        output: Option<Format>,
    },
}

/// Parses `--request-timeout` as kubectl does: a duration, or a number of seconds. Every request
/// has a deadline, so kubectl's 0 for "none" gives the longest.
fn timeout(text: &str) -> Result<Duration, NotADuration> {
    const SHORTEST: Duration = Duration::from_millis(1);
    const LONGEST: Duration = Duration::from_secs(3_600);

    let timeout = text.parse().map(Duration::from_secs).or_else(|_| duration::parse(text))?;
    Ok(if timeout.is_zero() { LONGEST } else { timeout.clamp(SHORTEST, LONGEST) })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_tree_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn secret_options_do_not_show_in_debug() {
        let cli =
            Cli::parse_from(["pi", "-k", "canary", "secret", "create", "x", "--docker-password=canary"]);
        assert!(!format!("{cli:?}").contains("canary"));
    }

    #[test]
    fn timeouts_are_parsed_and_bounded() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("1m30s", 90_000),
            ("7", 7_000),
            ("1ns", 1),
            ("0", 3_600_000),
            ("2h", 3_600_000),
        ] {
            assert_eq!(timeout(text).unwrap().as_millis(), ms);
        }
        for text in ["", "1.5", "x", "-1s", "99999999999999999999s"] {
            assert!(timeout(text).is_err(), "{text}");
        }
    }
}
