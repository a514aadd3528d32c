//! Shares one immutable view of the state between concurrent readers, because creating and
//! releasing a view each take the database's global lock. A *view* is a RocksDB snapshot, which
//! `Replica` hands to each read.
//!
//! **Invariant:** after each change of the state, the state machine calls [`SharedView::expire`]
//! before it announces that change in any way. So a shared view is as current as a new one.

use std::io;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pi_state::Read;

use crate::store::Store;

/// The latest view. The reference is weak, because an unused view would keep deleted data on disk.
#[derive(Default)]
pub(crate) struct SharedView(Mutex<Option<Weak<dyn Read + Send + Sync>>>);

impl SharedView {
    pub(crate) fn get(&self, store: &dyn Store) -> io::Result<Arc<dyn Read + Send + Sync>> {
        // Locked throughout, so that a view from before a change cannot be stored after `expire`.
        let mut shared = self.0.lock();
        if let Some(view) = shared.as_ref().and_then(Weak::upgrade) {
            return Ok(view);
        }

        let view: Arc<dyn Read + Send + Sync> = store.snapshot_reader()?.into();
        *shared = Some(Arc::downgrade(&view));
        Ok(view)
    }

    pub(crate) fn expire(&self) {
        *self.0.lock() = None;
    }
}
