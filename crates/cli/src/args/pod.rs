//! Options of `pi pod …` and `pi create pod`.

use clap::{Args, Subcommand};

use super::format::{Format, formats, object_formats};
use super::options::{DeleteOptions, DryRun, ReadOptions, SelectArgs, TableOptions, WatchArgs};

/// `pi pod …`.
#[derive(Debug, Subcommand)]
pub enum PodCommand {
    /// Create a pod of one container; for more, use 'pi create -f FILE'
    #[command(after_help = CREATE_EXAMPLES)]
    Create(PodCreateArgs),
    /// Show pods
    Get(PodGetArgs),
    /// List pods
    #[command(visible_alias = "ls")]
    List(PodGetArgs),
    /// Show pods in detail: containers, conditions, events
    Describe {
        /// Names of pods; none: all
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        select: SelectArgs,
    },
    /// Delete pods at once
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of pods
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        delete: DeleteOptions,
    },
    /// Print the present pods, then every change as it happens
    Watch(WatchArgs),
}

pub(super) const CREATE_EXAMPLES: &str = "\
Examples:
  pi pod create foo --image=registry.example.com/team/app:v1 \\
      --image-pull-secrets=my-secret

  pi pod create job --image=busybox -- sh -c 'echo hello'";

/// `pi pod create NAME`, `pi create pod NAME`.
#[derive(Debug, Args)]
pub struct PodCreateArgs {
    /// Name of the pod
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Image of its container
    #[arg(long, value_name = "IMAGE", required = true)]
    pub image: String,
    /// Secrets to pull the image with, separated by commas; they need not exist yet
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub image_pull_secrets: Vec<String>,
    /// Labels, KEY=VALUE separated by commas; can be repeated
    #[arg(short = 'l', long = "labels", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Environment of the container, KEY=VALUE; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub env: Vec<String>,
    /// Labels that its machine must have, KEY=VALUE separated by commas
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    pub node_selector: Vec<String>,
    /// Print or check only: none, client (print what would be sent) or server (have the region
    /// decide)
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// Command of the container, in place of the image's
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// The subset of [`ReadOptions`] that applies to pods.
#[derive(Debug, Default, Clone, Args)]
pub struct PodReadOptions {
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json, yaml, name, wide, or jsonpath=TEMPLATE
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = object_formats())]
    pub output: Option<Format>,
    /// Take the answer of any one node, possibly behind; works without a leader
    #[arg(long, conflicts_with = "watch")]
    pub stale: bool,
    #[command(flatten)]
    pub table: TableOptions,
    /// Then print every change as it happens
    #[arg(short = 'w', long)]
    pub watch: bool,
    /// A name that does not exist is no error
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
pub struct PodGetArgs {
    /// Names of pods; none: all
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub read: PodReadOptions,
}
