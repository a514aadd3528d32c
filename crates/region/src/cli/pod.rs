//! `pi-region pod`: the commands of the Helm chart's containers, whose image has no shell.

use std::path::PathBuf;

use clap::Subcommand;
use pi_runtime::server;

use crate::setup::pod;

#[derive(Debug, Subcommand)]
pub(crate) enum Pod {
    /// Formats the empty volume of a new node. Fails if a node has lost its data.
    Prepare {
        /// The node's configuration file, in the directory of its Secret.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Waits for SIGTERM, so that `kubectl exec` can run `restore` or `recover` on the volume.
    Hold,
}

impl Pod {
    /// Returns the command's output.
    pub(crate) fn run(&self) -> anyhow::Result<String> {
        match self {
            Self::Prepare { config } => pod::prepare(config),
            Self::Hold => {
                server::run(Some(1), async |shutdown| {
                    shutdown.requested().await;
                    Ok(())
                })?;
                Ok(String::new())
            }
        }
    }
}
