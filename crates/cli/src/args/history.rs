//! Options of `pi secret history`, `pi secret rollback` and `pi cluster history`.

use clap::{Args, ValueEnum};

use super::format::{Format, formats};

/// `pi secret history`.
#[derive(Debug, Args)]
pub(crate) struct SecretHistoryArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Output format: json or yaml
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
    pub output: Option<Format>,
}

/// `pi secret rollback`.
#[derive(Debug, Args)]
pub(crate) struct SecretRollbackArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Revision to restore (see `pi secret history`). Pass 0 to undo the last change to the
    /// secret's payload
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    pub to_revision: u64,
    /// Fail unless the secret is currently at this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub expect_revision: Option<u64>,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
}

/// `pi cluster history`.
#[derive(Debug, Args)]
pub(crate) struct ClusterHistoryArgs {
    /// Whether to keep secret history: "on" or "off". Omit to show the current setting
    #[arg(value_name = "SETTING")]
    pub setting: Option<HistorySetting>,
    /// Only show what would change, and how many payloads would be erased
    #[arg(long, requires = "setting")]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub yes: bool,
}

/// The argument of `pi cluster history`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HistorySetting {
    /// Keep the earlier payloads of updated and deleted secrets
    On,
    /// Stop keeping secret history, and erase the existing history
    Off,
}
