//! Reads a data directory's state without changing any file: next to a running node, or on a disk
//! that is evidence in an audit.
//!
//! It takes no lock, removes no leftovers, and replays the write-ahead log only in memory. If a
//! power cut left a hole in that log, a truncated copy is replayed ([`super::wal`]). Unlike a
//! normal open, it accepts a database that has lost acknowledged data.

use std::fs;
use std::path::{Path, PathBuf};

use pi_state::Read;
use uuid::Uuid;

use super::RocksStore;
use super::database::{Database, Db, failed_to};
use super::options::{Options, Setup};
use super::wal::{check_manifest, manifest_path, repaired_copies};
use crate::error::{Error, Result};
use crate::files::{Layout, at, is_absent};
use crate::marker::{Expect, Marker};
use crate::position::Refused;

/// Maximum attempts to open a database whose files a running node keeps replacing.
const ATTEMPTS_MAX: u32 = 20;

impl RocksStore {
    /// The newest state of a running node, a stopped node or a copy, without locking or changing
    /// the directory. Refuses another node's directory.
    pub fn read_only(data_dir: &Path, expect: &Expect) -> Result<impl Read + Send + Sync + use<>> {
        let store = Marker::check(data_dir, expect)?.store_uuid;
        let layout = Layout::of(data_dir);
        let mut last_error = None;
        for _ in 0..ATTEMPTS_MAX {
            let before = version(&layout.db)?;
            let opened = open(&layout, store);
            // RocksDB reads the manifest, then the write-ahead logs. It would miss data that a
            // running node flushed in between. The node may also remove a flushed log meanwhile.
            let removed = matches!(&opened, Err(Error::File { source, .. }) if is_absent(source));
            if version(&layout.db)? == before && !removed {
                return opened;
            }
            last_error = opened.err();
        }
        let busy = format!("{} kept changing while it was being read; try again", layout.db.display());
        Err(last_error.unwrap_or(Refused(busy).into()))
    }
}

/// The manifest's path and length, which change whenever the database gains or loses a file.
fn version(db: &Path) -> Result<(PathBuf, u64)> {
    let manifest = manifest_path(db)?;
    match fs::metadata(&manifest) {
        Ok(metadata) => Ok((manifest, metadata.len())),
        // A new manifest has just replaced it.
        Err(error) if is_absent(&error) => Ok((manifest, 0)),
        Err(error) => Err(at("read file metadata", &manifest)(error)),
    }
}

fn open(layout: &Layout, store: Uuid) -> Result<Database> {
    let failed = failed_to("read the database", &layout.db);
    let mut setup = Setup::new(Options::default()).map_err(failed)?;
    // Open all files now, so that they stay readable if a running node deletes them.
    setup.db.set_max_open_files(-1);
    check_manifest(&layout.db)?;
    let names = Db::list_cf(&setup.db, &layout.db).map_err(failed)?;
    // RocksDB needs the copies only while it opens.
    let copies = repaired_copies(&layout.db)?;
    if let Some(dir) = &copies {
        setup.db.set_wal_dir(dir.path());
    }
    let families = setup.families(names).map_err(failed)?;
    let db = Db::open_cf_descriptors_read_only(&setup.db, &layout.db, families, false).map_err(failed)?;
    Database::new(db, setup, layout, None).load(store)
}
