//! Groups of options that the commands for secrets and for pods share.

use clap::Args;

use super::format::{Format, formats, secret_formats};
use super::ignored::{IgnoredInDeletions, IgnoredInReads};
use crate::jsonpath::Template;

/// Options that select objects by label or across namespaces.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct SelectArgs {
    /// Label selector, such as app=web,tier!=test or 'app in (a, b)'
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Include objects from all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// Options of `get` and `list`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct ReadOptions {
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json, yaml, name, wide or jsonpath=TEMPLATE. With --reveal, "kubernetes"
    /// prints a manifest for kubectl
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = secret_formats())]
    pub output: Option<Format>,
    /// Print the secret's payload, including passwords. For several secrets, add -o json or -o yaml
    #[arg(long)]
    pub reveal: bool,
    /// Allow out-of-date results. Works even if the region has no leader
    #[arg(long, conflicts_with = "reveal")]
    pub stale: bool,
    #[command(flatten)]
    pub table: TableOptions,
    /// After listing the objects, watch for changes
    #[arg(short = 'w', long, conflicts_with_all = ["reveal", "stale"])]
    pub watch: bool,
    /// Do not fail if the object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
}

/// Options for table output.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct TableOptions {
    /// Do not print column headers
    #[arg(long)]
    pub no_headers: bool,
    /// Show all labels in the last column
    #[arg(long)]
    pub show_labels: bool,
    /// Sort by a field, such as .metadata.name or .metadata.creationTimestamp
    #[arg(long, value_name = "JSONPATH", value_parser = Template::parse)]
    pub sort_by: Option<Template>,
    #[command(flatten)]
    pub ignored: IgnoredInReads,
}

/// Options of `delete`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct DeleteOptions {
    #[command(flatten)]
    pub select: SelectArgs,
    /// Delete all objects of this type in the namespace
    #[arg(long)]
    pub all: bool,
    /// Do not fail if the object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
    /// Also erase the secret's history, so it cannot be restored. Works on already deleted secrets
    /// too
    #[arg(long)]
    pub purge: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub yes: bool,
    /// Preview the deletion: "client", "server" or "none"
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Pass "name" to print only the names
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Name]))]
    pub output: Option<Format>,
    #[command(flatten)]
    pub ignored: IgnoredInDeletions,
}

/// `pi secret watch`, `pi pod watch`.
#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Watch only the object with this name
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json (one line per event), name or wide
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Name, Format::Wide]))]
    pub output: Option<Format>,
    /// Exit after listing the existing objects
    #[arg(long)]
    pub once: bool,
}

/// `--dry-run` and `-o` of `create` and `apply`.
#[derive(Debug, Args)]
pub(crate) struct ChangeOptions {
    /// Preview the change: "client" prints it, "server" also validates it. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
}

/// The value of `--dry-run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum DryRun {
    #[default]
    None,
    /// Only print what would be sent.
    Client,
    /// The region validates the request and changes nothing.
    Server,
}

/// kubectl's error for an unknown value of `--dry-run`.
#[derive(Debug, thiserror::Error)]
#[error("Invalid dry-run value ({0}). Must be \"none\", \"server\", or \"client\".")]
pub(crate) struct InvalidDryRun(String);

impl DryRun {
    /// The suffix for a result line such as `secret/x created`.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            DryRun::None => "",
            DryRun::Client => " (dry run)",
            DryRun::Server => " (server dry run)",
        }
    }
}

impl std::str::FromStr for DryRun {
    type Err = InvalidDryRun;

    fn from_str(text: &str) -> Result<DryRun, InvalidDryRun> {
        match text {
            // Old versions of kubectl took a boolean, and scripts still pass one.
            "none" | "false" => Ok(DryRun::None),
            "client" | "true" => Ok(DryRun::Client),
            "server" => Ok(DryRun::Server),
            other => Err(InvalidDryRun(other.to_owned())),
        }
    }
}
