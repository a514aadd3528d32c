//! Tests of whole stores: conformance, differential runs, restarts, crashes and corruption.

#[cfg(feature = "rocksdb")]
mod cleaning;
#[cfg(feature = "rocksdb")]
mod corruption;
#[cfg(feature = "rocksdb")]
mod crash;
#[cfg(feature = "rocksdb")]
mod differential;
#[cfg(feature = "rocksdb")]
mod fixture;
#[cfg(feature = "rocksdb")]
mod full;
#[cfg(feature = "rocksdb")]
mod holes;
#[cfg(feature = "rocksdb")]
mod power_cut;
#[cfg(feature = "rocksdb")]
mod read_only;
#[cfg(feature = "rocksdb")]
mod reopen;

use crate::conformance;
use crate::memory::MemoryStore;

#[test]
fn the_memory_store_keeps_the_contract() {
    conformance::run(&MemoryStore::new);
}

#[cfg(feature = "rocksdb")]
#[test]
fn the_rocksdb_store_keeps_the_contract() {
    let directories = std::cell::RefCell::new(Vec::new());
    conformance::run(&|| {
        let dir = fixture::Dir::formatted();
        let store = dir.open();
        directories.borrow_mut().push(dir);
        store
    });
}

/// An install drops the old state's column family. A failed read of the statistics stops the node.
#[cfg(feature = "rocksdb")]
#[test]
fn statistics_and_views_can_be_read_during_installs() {
    use std::sync::Arc;

    use pi_raft::store::Store as _;

    let dir = fixture::Dir::formatted();
    let store = dir.open();
    let install_repeatedly = || {
        for index in 1..=20 {
            conformance::commit(&store, index, &conformance::puts(&["a"], "1"));
            store.install(conformance::send(&*store.freeze().unwrap(), &store).unwrap()).unwrap();
        }
    };

    std::thread::scope(|scope| {
        let installer = Arc::new(scope.spawn(install_repeatedly));
        // More readers than cores, so that some are interrupted for a whole install.
        for _ in 0..8 {
            let (store, installer) = (&store, Arc::clone(&installer));
            scope.spawn(move || {
                while !installer.is_finished() {
                    store.stats().unwrap();
                    store.reader().get(b"a").unwrap();
                    store.snapshot_reader().unwrap();
                }
            });
        }
    });
}
