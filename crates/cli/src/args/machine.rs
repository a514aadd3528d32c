//! Options of `pi machine …`.

use clap::Subcommand;
use pi_auth::NodeName;

use super::{Format, formats};

/// `pi machine …`.
#[derive(Debug, Subcommand)]
pub enum MachineCommand {
    /// List machines: pods and room, and whether their kubelets are heard of
    #[command(visible_alias = "ls")]
    List {
        /// Output format: json, yaml, name or wide
        #[arg(short = 'o', long, value_name = "FORMAT",
              value_parser = formats([Format::Json, Format::Yaml, Format::Name, Format::Wide]))]
        output: Option<Format>,
        /// Leave out the table's header
        #[arg(long)]
        no_headers: bool,
    },
    /// Delete machines that are gone for good; their pods wait for other machines
    ///
    /// A machine with a recent heartbeat is deleted only with --force. A running kubelet
    /// registers its machine again: disable its credential first ('pi credential disable').
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of machines
        #[arg(value_name = "NAME", required = true)]
        names: Vec<NodeName>,
        /// Delete them although their kubelets may live; one that is cut off may go on for some
        /// seconds beside its successor
        #[arg(long)]
        force: bool,
    },
}
