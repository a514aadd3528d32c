//! Options of `pi machine …`.

use clap::Subcommand;
use pi_auth::NodeName;

use super::{Format, formats};

/// `pi machine …`.
#[derive(Debug, Subcommand)]
pub(crate) enum MachineCommand {
    /// List machines with their status and number of pods
    #[command(visible_alias = "ls")]
    List {
        /// Output format: json, yaml, name or wide
        #[arg(short = 'o', long, value_name = "FORMAT",
              value_parser = formats([Format::Json, Format::Yaml, Format::Name, Format::Wide]))]
        output: Option<Format>,
        /// Do not print column headers
        #[arg(long)]
        no_headers: bool,
    },
    /// Delete machines and reschedule their pods
    ///
    /// Before you delete a machine, run `pi credential disable` for its pi-kubelet. Otherwise a
    /// running pi-kubelet registers the machine again. If the machine sent a heartbeat recently,
    /// you must add --force.
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of machines
        #[arg(value_name = "NAME", required = true)]
        names: Vec<NodeName>,
        /// Delete machines even if their pi-kubelets may be running. A pod may then run on two
        /// machines for a few seconds
        #[arg(long)]
        force: bool,
    },
}
