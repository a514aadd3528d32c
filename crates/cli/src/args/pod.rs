//! Options of `pi pod …` and `pi create pod`.

use clap::{Args, Subcommand};

use super::format::{Format, formats, object_formats};
use super::options::{DeleteOptions, DryRun, ReadOptions, SelectArgs, TableOptions, WatchArgs};

/// `pi pod …`.
#[derive(Debug, Subcommand)]
pub(crate) enum PodCommand {
    /// Create a pod with one container
    ///
    /// For a pod with several containers, use `pi create -f FILE`.
    Create(PodCreateArgs),
    /// Show pods
    Get(PodGetArgs),
    /// List pods
    #[command(visible_alias = "ls")]
    List(PodGetArgs),
    /// Show pods in detail: containers, conditions, events
    Describe {
        /// Names of pods. Default: all pods in the namespace
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        select: SelectArgs,
    },
    /// Delete pods immediately
    #[command(visible_alias = "rm", mut_arg("purge", |secrets_only| secrets_only.hide(true)))]
    Delete {
        /// Names of pods
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        delete: DeleteOptions,
    },
    /// List pods, then print each change as it happens
    Watch(WatchArgs),
}

/// `pi pod create NAME`, `pi create pod NAME`.
#[derive(Debug, Args)]
pub(crate) struct PodCreateArgs {
    /// Name of the pod
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Image of the pod's container
    #[arg(long, value_name = "IMAGE", required = true)]
    pub image: String,
    /// Image pull secrets, separated by commas. They do not have to exist yet
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub image_pull_secrets: Vec<String>,
    /// Labels of the pod, separated by commas; can be repeated
    #[arg(short = 'l', long = "labels", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Environment variable of the container; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub env: Vec<String>,
    /// Labels that the pod's machine must have, separated by commas
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    pub node_selector: Vec<String>,
    /// Preview the change: "client" prints it, "server" also validates it. "none" is a real run
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// Command to run instead of the image's default
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// The subset of [`ReadOptions`] that applies to pods.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct PodReadOptions {
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json, yaml, name, wide, or jsonpath=TEMPLATE
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = object_formats())]
    pub output: Option<Format>,
    /// Allow out-of-date results. Works even if the region has no leader
    #[arg(long, conflicts_with = "watch")]
    pub stale: bool,
    #[command(flatten)]
    pub table: TableOptions,
    /// After listing the objects, watch for changes
    #[arg(short = 'w', long)]
    pub watch: bool,
    /// Do not fail if the object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
}

impl From<PodReadOptions> for ReadOptions {
    fn from(options: PodReadOptions) -> ReadOptions {
        let PodReadOptions { select, output, stale, table, watch, ignore_not_found } = options;
        ReadOptions { select, output, reveal: false, stale, table, watch, ignore_not_found }
    }
}

/// `pi pod get`, `pi pod list`.
#[derive(Debug, Args)]
pub(crate) struct PodGetArgs {
    /// Names of pods. Default: all pods in the namespace
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub read: PodReadOptions,
}
