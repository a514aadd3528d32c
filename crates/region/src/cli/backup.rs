//! The arguments of `pi-region backup`, `restore` and `recover`. `operations::backup` does the
//! work.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};

use crate::config::Checked;
use crate::operations::backup::file::verify;
use crate::operations::backup::recover::{Mode, Survivor};
use crate::operations::backup::restore::Members;
use crate::operations::backup::{recover, restore};

/// What can be done with a backup.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Proves that a backup is whole, every bit as it was written; exits with 1 when not. Who wrote
    /// it, it does not tell.
    Verify {
        /// The backup.
        #[arg(value_name = "BACKUP")]
        path: PathBuf,
    },
}

impl Command {
    /// Returns the command's output.
    pub fn run(&self) -> anyhow::Result<String> {
        let Self::Verify { path } = self;
        let about = verify(path).with_context(|| path.display().to_string())?;
        Ok(format!("{}: good: {about}\n", path.display()))
    }
}

/// `pi-region restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// This node's configuration. Its data directory must be empty.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Found the region with this node alone, and add others later. Default: with the voters that
    /// it had, at their addresses; the others start with empty disks.
    #[arg(long)]
    alone: bool,
    /// The backup.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
}

impl Restore {
    /// Returns the command's output. After a failure, the data directory is unchanged or must be
    /// emptied.
    pub fn run(&self) -> anyhow::Result<String> {
        let members = if self.alone { Members::Alone } else { Members::AsBefore };
        restore::restore(&Checked::load(&self.config)?, &self.backup, members)
    }
}

/// `pi-region recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// This node's configuration. The node must not run.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// What this command printed on another node that is left, as text or in a file; repeat it for
    /// each.
    #[arg(long = "survivor", value_name = "LINE", value_parser = Survivor::read)]
    survivors: Vec<Survivor>,
    /// Go on with this node alone. What the region acknowledged and this node does not have is
    /// lost.
    #[arg(long)]
    accept_loss: bool,
}

impl Recover {
    /// Returns the command's output.
    pub fn run(&self) -> anyhow::Result<String> {
        let mode = if self.accept_loss { Mode::AcceptLoss } else { Mode::DryRun };
        recover::recover(&Checked::load(&self.config)?, &self.survivors, mode)
    }
}
