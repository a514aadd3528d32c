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

/// Temporary data directories.
#[cfg(feature = "rocksdb")]
mod fixture {
    use std::path::{Path, PathBuf};

    use crate::error::{Error, Result};
    use crate::marker::{Expect, Marker};
    use crate::rocks::{Options, RocksStore};

    pub(super) struct Dir {
        dir: tempfile::TempDir,
    }

    pub(super) fn expect() -> Expect {
        Expect { cluster: "c1".parse().unwrap(), region: "eu-west1".parse().unwrap(), node_id: 3 }
    }

    pub(super) fn marker() -> Marker {
        let Expect { cluster, region, node_id } = expect();
        Marker::new(&cluster, &region, node_id)
    }

    pub(super) fn try_open(path: &Path) -> Result<RocksStore> {
        try_open_with(path, &Options::default())
    }

    /// Retries while the directory is locked: a child that another test has forked holds copies of
    /// our file descriptors until it calls exec.
    fn try_open_with(path: &Path, options: &Options) -> Result<RocksStore> {
        let until = std::time::Instant::now() + std::time::Duration::from_secs(5);
        loop {
            match RocksStore::open(path, &expect(), options.clone()) {
                Err(Error::Locked { .. }) if std::time::Instant::now() < until => {
                    std::thread::sleep(std::time::Duration::from_millis(5));
                }
                opened => return opened,
            }
        }
    }

    impl Dir {
        pub(super) fn formatted() -> Self {
            let dir = tempfile::tempdir().unwrap();
            RocksStore::format(dir.path(), &marker()).unwrap();
            Dir { dir }
        }

        pub(super) fn open(&self) -> RocksStore {
            self.open_with(&Options::default())
        }

        pub(super) fn open_with(&self, options: &Options) -> RocksStore {
            try_open_with(self.path(), options).unwrap()
        }

        pub(super) fn path(&self) -> &Path {
            self.dir.path()
        }

        /// Copies the directory in the state that a process crash would leave.
        pub(super) fn copy(&self) -> Dir {
            Dir::copy_of(self.path())
        }

        pub(super) fn copy_of(path: &Path) -> Dir {
            // Retry if RocksDB replaced files during the copy: no crash leaves such a mixture.
            loop {
                let (dir, before) = (tempfile::tempdir().unwrap(), sizes(&path.join("db")));
                copy_tree(path, dir.path());
                if before == sizes(&path.join("db")) {
                    return Dir { dir };
                }
            }
        }

        /// The database's files with this extension, sorted by number.
        pub(super) fn files(&self, extension: &str) -> Vec<PathBuf> {
            let entries = std::fs::read_dir(self.path().join("db")).unwrap();
            let mut files: Vec<PathBuf> = entries
                .map(|entry| entry.unwrap().path())
                .filter(|path| path.extension().is_some_and(|found| found == extension))
                .collect();
            files.sort();
            files
        }
    }

    fn sizes(dir: &Path) -> Vec<(PathBuf, Option<u64>)> {
        let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
        files.map(|file| (file.path(), file.metadata().ok().map(|it| it.len()))).collect()
    }

    fn copy_tree(from: &Path, to: &Path) {
        std::fs::create_dir_all(to).unwrap();
        for entry in std::fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            let target = to.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() {
                copy_tree(&entry.path(), &target);
            } else if let Err(error) = std::fs::copy(entry.path(), target) {
                // A running RocksDB may delete obsolete files.
                assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
            }
        }
    }
}
