//! Tests restored data by decrypting every payload in it.

use anyhow::Result;
use pi_cluster_file::restore::Opened;
use pi_node::config::Checked;
use pi_seal::Keyring;
use pi_state::query::{self, ResealBatch, SecretPath};
use pi_state::{Fatal, Read};
use pi_storage::rocks::RocksStore;
use pi_types::SeedId;

/// How many secrets are in memory at a time.
const BATCH: usize = 256;

/// Reads the next payloads that use another encryption seed than the given one.
type Scan = fn(&dyn Read, &SeedId, Option<&SecretPath>, usize) -> Result<ResealBatch, Fatal>;

/// Decrypts every payload in the data directory of `config`.
pub(super) fn open_all(config: &Checked, keyring: &Keyring) -> Result<Opened> {
    let state = RocksStore::read_only(&config.plain.data_dir, &config.expected_marker())?;
    let mut unreadable = 0;

    let mut open = |scan: Scan| -> Result<u64> {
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

    let secrets = open(query::payloads_to_reseal)?;
    let earlier = open(query::versions_to_reseal)?;
    Ok(Opened { secrets, earlier, unreadable })
}
