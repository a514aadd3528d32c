//! The part of a rehearsal that runs as the node's user: restores a backup with the code of a real
//! restore, and decrypts every payload of the written database. `setup/install/rehearse.rs`
//! provides the scratch directory and the configuration.
//!
//! It starts no node, so the region's nodes may be running.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use pi_cluster_file::restore::{Opened, Rehearsal};
use pi_node::config::Checked;
use pi_runtime::process::User;
use pi_seal::Keyring;
use pi_state::query::{self, ResealBatch, SecretPath};
use pi_state::{Fatal, Read};
use pi_storage::rocks::RocksStore;
use pi_types::SeedId;

use super::contents::{Contents, Input};
use super::{key, restore};

/// How many secrets are in memory at a time.
const BATCH: usize = 256;
/// What a new audit trail allocates for its first segment and its reserve.
const AUDIT_BYTES: usize = 8 << 20;

/// Reads the next payloads that use another encryption seed than the given one.
type Scan = fn(&dyn Read, &SeedId, Option<&SecretPath>, usize) -> Result<ResealBatch, Fatal>;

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
        Ok(keyring) => open_payloads(config, &keyring).map(Rehearsal::Restored),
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

/// Decrypts every payload in the data directory of `config`.
pub(super) fn open_payloads(config: &Checked, keyring: &Keyring) -> Result<Opened> {
    let state = RocksStore::read_only(&config.plain.data_dir, &config.expected_marker())?;
    let mut unreadable = 0;

    let mut open_all = |scan: Scan| -> Result<u64> {
        let (mut opened, mut after) = (0, None);
        loop {
            // No encrypted payload has the seed `NONE`, so the scan finds them all.
            let batch = scan(&state, &SeedId::NONE, after.as_ref(), BATCH)?;
            for (SecretPath { tenant, namespace, name }, payload) in &batch.found {
                let context =
                    config.identity.seal_context(tenant, namespace, name, payload.uid, payload.generation);
                match keyring.open(&context, &payload.sealed) {
                    Ok(_) => opened += 1,
                    Err(_) => unreadable += 1,
                }
            }

            after = batch.next;
            if after.is_none() {
                return Ok(opened);
            }
        }
    };

    let secrets = open_all(query::payloads_to_reseal)?;
    let earlier = open_all(query::versions_to_reseal)?;
    Ok(Opened { secrets, earlier, unreadable })
}
