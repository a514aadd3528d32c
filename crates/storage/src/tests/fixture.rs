//! Temporary data directories, and child processes that crash on them.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use rocksdb::DB;

use crate::error::{Error, Result};
use crate::failpoint::CRASH_AT;
use crate::marker::{Expect, Marker};
use crate::rocks::{Options, RocksStore};

/// The variable that gives a child process its directory.
pub(super) const CHILD_DIR: &str = "PI_STORAGE_CRASH_DIR";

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

/// Opens the directory's database without a store, with `options` for all column families.
pub(super) fn open_database(dir: &Path, mut options: rocksdb::Options) -> DB {
    let path = dir.join("db");
    options.set_compression_type(rocksdb::DBCompressionType::None);
    let families = DB::list_cf(&options, &path).unwrap().into_iter().map(|name| (name, options.clone()));
    DB::open_cf_with_opts(&options, &path, families).unwrap()
}

/// Runs the ignored test `name` on `dir` in a process of its own, which aborts at `step`.
pub(super) fn run_until(name: &str, dir: &Path, step: &str) -> Output {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name, "--ignored", "--nocapture", "--test-threads=1"])
        .env(CHILD_DIR, dir)
        .env(CRASH_AT, step)
        .output()
        .unwrap()
}
