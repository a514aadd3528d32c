//! `pi-region seal`: creates a region's key file.
//!
//! This file has the arguments and the output. `pi_seal::kms::key_file` defines the format and
//! protects the file. For rotation, see `docs/operating/sealing.md`.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Subcommand;
use pi_seal::kms::key_file;

/// What to make.
#[derive(Debug, Subcommand)]
pub(crate) enum Seal {
    /// Makes a key file with one new key, for `provider = "key-file"` in `[seal]`. Every node of
    /// the region gets a copy of it (mode 0600, owned by the user that the node runs as). Without
    /// it the region's payloads cannot be opened: keep one copy apart from the nodes and their
    /// backups.
    KeyFile {
        /// Where it is written. An existing file is never overwritten.
        #[arg(value_name = "PATH")]
        path: PathBuf,
    },
}

impl Seal {
    /// Returns the command's output.
    pub(crate) fn run(&self) -> anyhow::Result<String> {
        let Self::KeyFile { path } = self;
        let key_id = key_file::create_key_file(path)?;
        let path = std::path::absolute(path).context("naming the key file")?;
        let path = path.display();
        Ok(format!(
            "key {key_id} is in {path}; copy the file to every node of the region, make the node's user \
             its owner, and name it in their configuration:\n\n\
             [seal]\nprovider = \"key-file\"\npath = \"{path}\"\n"
        ))
    }
}
