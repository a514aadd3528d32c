//! Tests that need more than one file: the suite on both stores, both side by side, restarts, crashes, corruption.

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

/// A formatted directory and how to open it.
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
        RocksStore::open(path, &expect(), Options::default())
    }

    impl Dir {
        pub(super) fn formatted() -> Self {
            let dir = tempfile::tempdir().unwrap();
            RocksStore::format(dir.path(), &marker()).unwrap();
            Dir { dir }
        }

        /// Waits a little for the lock: a child that another test is starting holds copies of all our files, locked ones
        /// too, until it becomes another program.
        pub(super) fn open(&self) -> RocksStore {
            let until = std::time::Instant::now() + std::time::Duration::from_secs(5);
            loop {
                match try_open(self.path()) {
                    Err(Error::Locked { .. }) if std::time::Instant::now() < until => {
                        std::thread::sleep(std::time::Duration::from_millis(5));
                    }
                    opened => return opened.unwrap(),
                }
            }
        }

        pub(super) fn path(&self) -> &Path {
            self.dir.path()
        }

        /// A copy of the directory as a crash of the process now would leave it.
        pub(super) fn copy(&self) -> Dir {
            Dir::copy_of(self.path())
        }

        pub(super) fn copy_of(path: &Path) -> Dir {
            // A running RocksDB replaces files in the background. No crash leaves half of that.
            loop {
                let (dir, before) = (tempfile::tempdir().unwrap(), sizes(&path.join("db")));
                copy_tree(path, dir.path());
                if before == sizes(&path.join("db")) {
                    return Dir { dir };
                }
            }
        }

        /// The write-ahead logs and data files of the database, in order of their numbers.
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
                // A running RocksDB removes what it needs no more.
                assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
            }
        }
    }
}
