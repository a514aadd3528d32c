//! Immutable views of the state, backed by RocksDB snapshots, for reads and for Raft snapshots.

#![expect(clippy::disallowed_methods, reason = "self_cell forgets a guard on success, which holds no secret")]

use std::io;
use std::sync::Arc;

use pi_raft::codec;
use pi_raft::store::StateView;
use pi_raft::types::SnapshotMeta;
use pi_state::{Fatal, Read, Visit};
use rocksdb::{ReadOptions, SnapshotWithThreadMode};

use super::database::{Database, Db, Family, fatal, key, scan};
use super::options::state_name;
use crate::digest;
use crate::error::Result;

/// A RocksDB snapshot, and the column family that held the state when it was taken.
pub(super) struct Pins<'a> {
    snapshot: SnapshotWithThreadMode<'a, Db>,
    state: Family<'a>,
}

self_cell::self_cell!(
    /// The state at one moment. Keeps its database open.
    pub(super) struct PinnedState {
        owner: Arc<Database>,
        #[covariant]
        dependent: Pins,
    }
);

pub(super) fn pin(database: &Arc<Database>) -> Result<PinnedState> {
    let number = database.state_number();
    PinnedState::try_new(Arc::clone(database), |database| {
        Ok(Pins { snapshot: database.db.snapshot(), state: database.family(&state_name(*number))? })
    })
}

impl Read for PinnedState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        let Pins { snapshot, state } = self.borrow_dependent();
        Ok(snapshot.get_pinned_cf(state, key).map_err(fatal)?.map(|value| value.to_vec()))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        let Pins { snapshot, state } = self.borrow_dependent();
        scan(|options| snapshot.raw_iterator_cf_opt(state, options), from, to, visit)
    }
}

/// A pinned state with the applied position and membership of the same moment.
pub(super) struct View {
    meta: SnapshotMeta,
    pinned: PinnedState,
}

impl View {
    pub(super) fn pin(database: &Arc<Database>) -> Result<Self> {
        let pinned = pin(database)?;
        let mut then = ReadOptions::default();
        then.set_snapshot(&pinned.borrow_dependent().snapshot);
        let last_log_id = database.meta_at(&then, key::APPLIED, codec::decode_log_id)?;
        let membership = database.meta_at(&then, key::MEMBERSHIP, codec::decode_stored_membership)?;
        let meta = SnapshotMeta { last_log_id, last_membership: membership.unwrap_or_default() };
        Ok(View { meta, pinned })
    }
}

impl StateView for View {
    fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    fn totals(&self) -> io::Result<(u64, [u8; 16])> {
        digest::totals(self)
    }

    fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()> {
        let Pins { snapshot, state } = self.pinned.borrow_dependent();
        let mut options = ReadOptions::default();
        // A full scan would evict the blocks that other readers need.
        options.fill_cache(false);
        let mut pairs = snapshot.raw_iterator_cf_opt(state, options);
        pairs.seek_to_first();
        while let Some((key, value)) = pairs.item() {
            visit(key, value)?;
            pairs.next();
        }
        // An iterator also ends at a read error.
        Ok(pairs.status().map_err(self.pinned.borrow_owner().failed_to("read the state"))?)
    }
}
