//! The part of a rehearsal that runs as the node's user: restores a backup with the code of a real
//! restore, and decrypts every payload of the written database. `setup/install/rehearse.rs`
//! provides the scratch directory and the configuration, or for a drill on the operator's computer
//! `setup/restore.rs`.
//!
//! It starts no node, so the region's nodes may be running.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use pi_cluster_file::restore::Rehearsal;
use pi_node::config::Checked;
use pi_runtime::process::User;

use super::contents::{Contents, Input};
use super::{key, payloads, restore};

/// What a new audit trail allocates for its first segment and its reserve.
const AUDIT_BYTES: usize = 8 << 20;

/// Restores into the data directory of `config`.
pub(crate) fn run(config: &Checked, input: &Input) -> Result<Rehearsal> {
    let contents = Contents::of(input)?;
    let keyring = match key::check(&config.seal, &contents.inventory.seeds) {
        Err(error @ key::Error::Wrong { .. }) => return Ok(Rehearsal::WrongKey(error.to_string())),
        checked => checked,
    };
    restore::write(config, input, &contents, BTreeMap::new())?;

    // A node that cannot write its audit trail returns no payload.
    if let Some(dir) = config.plain.audit.dir.as_ref().filter(|_| config.plain.audit.enabled) {
        try_writing(dir, AUDIT_BYTES)?;
    }

    match keyring {
        // The restored node would time out too. A failed rehearsal keeps a serving region, and
        // does not block the restore of one that is down.
        Err(error @ key::Error::TimedOut { .. }) => Err(error.into()),
        Ok(keyring) => payloads::open_all(config, &keyring).map(Rehearsal::Restored),
        Err(error) => Ok(Rehearsal::KeyUnavailable(error.to_string())),
    }
}

/// Writes a file without a name to `dir`, or to its nearest parent that exists.
pub(crate) fn try_writing(dir: &Path, bytes: usize) -> Result<()> {
    let existing = dir.ancestors().find(|it| it.exists()).unwrap_or(dir);
    tempfile::tempfile_in(existing)
        .and_then(|mut file| file.write_all(&vec![0; bytes]).and_then(|()| file.sync_all()))
        .with_context(|| format!("user {} cannot write to {}", User::current(), existing.display()))
}
