//! Groups of options that several commands share.

use std::path::PathBuf;

use clap::Args;

use super::format::{Format, formats};
use super::ignored::IgnoredInDeletions;

/// `-f` of a command that needs manifests.
#[derive(Debug, Args)]
pub(crate) struct ManifestFiles {
    /// YAML or JSON file, directory, or "-" for standard input. To pass several, repeat -f or use
    /// commas
    #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
    pub paths: Vec<PathBuf>,
}

/// `--prune` of `pi apply` and `pi diff`.
#[derive(Debug, Default, Clone, Copy, Args)]
pub(crate) struct Prune {
    /// Treat the input as complete: a credential from a manifest that it lacks is to be disabled.
    /// Covers only the tenants that have a credential in the input
    #[arg(id = "prune", long = "prune")]
    pub is_set: bool,
}

/// `-o` of a command that shows a report.
#[derive(Debug, Args)]
pub(crate) struct DataOutput {
    /// Output format: json or yaml
    #[arg(short = 'o', long = "output", value_parser = formats([Format::Json, Format::Yaml]))]
    pub format: Option<Format>,
}

/// `-o` of a command that changes objects.
#[derive(Debug, Default, Args)]
pub(crate) struct ChangeOutput {
    /// Output format: json, yaml or name
    #[arg(short = 'o', long = "output", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub format: Option<Format>,
}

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

/// `--dry-run` and `-o` of `create` and `apply`.
#[derive(Debug, Default, Args)]
pub(crate) struct ChangeOptions {
    /// Preview the change: "client" prints it, "server" also validates it. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    dry_run: DryRun,
    #[command(flatten)]
    pub output: ChangeOutput,
}

/// `--dry-run` of a command whose result depends on what a region stores.
#[derive(Debug, Args)]
pub(crate) struct ServerDryRun {
    /// With "server", only validate the change. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "server", value_parser = server_dry_run)]
    dry_run: DryRun,
}

/// Parses `--dry-run` for a command without a client dry run, where `true` means `server`.
fn server_dry_run(text: &str) -> Result<DryRun, InvalidDryRun> {
    if text == "true" { Ok(DryRun::Server) } else { text.parse() }
}

/// The value of `--dry-run`, from the least to the most cautious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum DryRun {
    #[default]
    None,
    /// The region validates the request and changes nothing.
    Server,
    /// Asks a region only if the command cannot know its result otherwise. A `--dry-run` that takes
    /// no value means this too.
    Client,
}

/// kubectl's error for an unknown value of `--dry-run`.
#[derive(Debug, thiserror::Error)]
#[error("Invalid dry-run value ({0}). Must be \"none\", \"server\", or \"client\".")]
pub(crate) struct InvalidDryRun(String);

impl DryRun {
    pub(crate) fn is_set(self) -> bool {
        self != DryRun::None
    }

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
    /// Ignored; accepted for kubectl compatibility. Deletion is immediate
    #[arg(long, hide = true)]
    pub force: bool,
    #[command(flatten)]
    pub ignored: IgnoredInDeletions,
}
