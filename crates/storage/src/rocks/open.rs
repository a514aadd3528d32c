//! Formats and opens a data directory. The order of the steps makes both crash-safe.
//!
//! Format writes `FORMATTING`, the database, the high-water file (what the node has acknowledged)
//! and the marker (which node owns the directory), and then removes `FORMATTING`. Open locks the
//! directory, checks the marker, frees the reserved disk space, reads the high-water file and
//! repairs the write-ahead logs ([`super::wal`]). Then it opens the database, checks its store id,
//! removes a crash's leftovers, verifies the log and starts its compactions.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use pi_raft::{GroupId, StoreId};
use rocksdb::{WriteBatch, WriteOptions};
use uuid::Uuid;

use super::database::{Database, Db, FIRST_STATE, failed_to, key};
use super::file_check::FileCheck;
use super::options::{DEFAULT, LOG, META, Options, Setup, state_name};
use super::{Log, RocksStore, State, wal};
use crate::error::{Error, Result};
use crate::failpoint;
use crate::files::{Layout, at, list, lock, remove_dir, remove_file, sync_dir, write_atomically};
use crate::high_water::HighWater;
use crate::marker::{Expect, Marker, Rebootstrap};

impl RocksStore {
    /// Creates a new node's store in an empty or absent directory. The marker is written last, so a
    /// directory with a marker is complete. An interrupted `format` may be repeated.
    ///
    /// A node never calls this by itself: see [`crate::marker`].
    pub fn format(data_dir: &Path, marker: &Marker) -> Result<()> {
        fs::create_dir_all(data_dir).map_err(at("create", data_dir))?;
        let layout = Layout::of(data_dir);
        // Check before locking too, so that no lock file is created in a foreign directory.
        check_empty(&layout)?;
        let _lock = lock(&layout.lock)?;
        check_empty(&layout)?;

        write_atomically(&layout.formatting, b"`pi-region init` did not finish. Run it again\n")?;
        failpoint::reach("format.begun");
        // An interrupted format wrote no marker, so its files never held a node's data.
        replace_with_empty_store(&layout, marker.store_uuid)?;
        failpoint::reach("format.filled");
        marker.write(&layout)?;
        failpoint::reach("format.marked");
        remove_file(&layout.formatting)?;
        sync_dir(&layout.root)
    }

    /// Checks that [`Self::format`] would accept an existing directory. Changes nothing.
    pub fn check_empty(data_dir: &Path) -> Result<()> {
        check_empty(&Layout::of(data_dir))
    }

    /// Opens the store of the node that `expect` names, and cleans up after a crash. Refuses a
    /// store that is another node's, is locked or damaged, or has lost acknowledged data.
    pub fn open(data_dir: &Path, expect: &Expect, options: Options) -> Result<Self> {
        let (layout, lock, marker) = claim(data_dir, expect)?;
        marker.check_finished(&layout)?;
        Self::open_locked(&layout, lock, marker, options)
    }

    /// Opens a store offline, to start a new group on its data. No node can open it until
    /// [`RocksStore::finish_rebootstrap`] is called. If interrupted, it may be repeated.
    pub fn begin_rebootstrap(
        data_dir: &Path,
        expect: &Expect,
        group: GroupId,
        rebootstrap: Rebootstrap,
    ) -> Result<Self> {
        let (layout, lock, marker) = claim(data_dir, expect)?;
        // Before any other change: from now on this node and the former group refuse each other.
        let marker = Marker { group, rebootstrap: Some(rebootstrap), ..marker };
        marker.write(&layout)?;
        Self::open_locked(&layout, lock, marker, Options::default())
    }

    /// Like [`RocksStore::begin_rebootstrap`], with an empty store to fill from a backup. Takes a
    /// node that never joined a group, or an interrupted restore. Refuses a member's data.
    pub fn begin_restore(data_dir: &Path, expect: &Expect, group: GroupId) -> Result<Self> {
        let (layout, lock, marker) = claim(data_dir, expect)?;
        marker.check_not_joined(data_dir)?;

        // Stored data: a marker of 0.1.0 has no group, so also look for Raft data in the store.
        if marker.rebootstrap.is_none() {
            let lock = lock.try_clone().map_err(at("lock", &layout.lock))?;
            let store = Self::open_locked(&layout, lock, marker.clone(), Options::default())?;
            if store.log.bounds().last.is_some() || store.state.applied().0.is_some() {
                return Err(Error::HoldsNode { path: layout.root });
            }
        }

        let marker = Marker { group, rebootstrap: Some(Rebootstrap::Restore), ..marker };
        marker.write(&layout)?;
        replace_with_empty_store(&layout, marker.store_uuid)?;
        Self::open_locked(&layout, lock, marker, Options::default())
    }

    /// Durably finishes [`RocksStore::begin_rebootstrap`], so that a node may run on the store.
    pub fn finish_rebootstrap(&self) -> Result<()> {
        self.database.sync()?;
        let mut marker = self.marker.lock();
        marker.rebootstrap = None;
        marker.write(&self.database.layout)
    }

    fn open_locked(layout: &Layout, lock: File, marker: Marker, options: Options) -> Result<Self> {
        remove_file(&layout.formatting)?;
        // RocksDB flushes its logs to files when it opens. On a full disk it needs this space.
        remove_file(&layout.reserve)?;
        let high_water = HighWater::open(layout, marker.store_uuid)?;
        let database = Arc::new(open_database(layout, options, lock)?.load(marker.store_uuid)?);
        remove_leftovers(&database)?;
        let log = Log::open(Arc::clone(&database), high_water)?;
        let state = State::open(Arc::clone(&database))?;
        let limit = database.setup.options.purge_limit;
        if log.bounds().purged.is_some_and(|purged| limit.check(state.position(), purged).is_err()) {
            let why = "Raft log entries were deleted before this node had applied them";
            return Err(Error::corrupt(layout.root.display(), why));
        }
        let id = StoreId::from_bytes(marker.store_uuid.into_bytes());
        let group = marker.group.into();
        let file_check = FileCheck::new(&layout.db)?.into();
        Ok(RocksStore {
            state,
            log,
            database,
            file_check,
            id,
            group,
            marker: marker.into(),
            receivers: 0.into(),
        })
    }
}

/// Locks the expected node's directory and reads its marker.
fn claim(data_dir: &Path, expect: &Expect) -> Result<(Layout, File, Marker)> {
    let layout = Layout::of(data_dir);
    // Check before locking too, so that no lock file is created in a foreign directory.
    Marker::check(data_dir, expect)?;
    let lock = lock(&layout.lock)?;
    Ok((layout, lock, Marker::check(data_dir, expect)?))
}

/// Allows only the files that an interrupted format or a new file system leaves, and the data that
/// was set aside for a restore or a replacement.
fn check_empty(layout: &Layout) -> Result<()> {
    if layout.marker.exists() {
        return Err(Error::HoldsNode { path: layout.root.clone() });
    }

    let interrupted = layout.formatting.exists();
    for path in list(&layout.root)? {
        let entry = path.file_name().unwrap_or_default().to_string_lossy();
        match &*entry {
            "LOCK" | "FORMATTING.tmp" | "lost+found" | ".before-restore" | ".set-aside" => {}
            "FORMATTING" | "db" | "high-water" | "marker.tmp" if interrupted => {}
            _ => return Err(Error::NotEmpty { path: layout.root.clone(), entry: entry.into_owned() }),
        }
    }
    Ok(())
}

fn replace_with_empty_store(layout: &Layout, store: Uuid) -> Result<()> {
    remove_dir(&layout.db)?;
    remove_file(&layout.high_water)?;
    create_database(layout, store)?;
    HighWater::create(layout, store)
}

fn create_database(layout: &Layout, store: Uuid) -> Result<()> {
    let failed = failed_to("create the database", &layout.db);
    let mut setup = Setup::new(Options::default()).map_err(failed)?;
    setup.db.create_if_missing(true);
    setup.db.create_missing_column_families(true);
    setup.db.set_error_if_exists(true);
    let families = setup.families(vec![LOG.into(), META.into(), state_name(FIRST_STATE)]).map_err(failed)?;
    let db = Db::open_cf_descriptors(&setup.db, &layout.db, families).map_err(failed)?;
    let database = Database::new(db, setup, layout, None);

    let mut batch = WriteBatch::default();
    database.put_meta(&mut batch, key::STORE, Some(store.as_bytes()))?;
    database.put_meta(&mut batch, key::STATE, Some(&FIRST_STATE.to_be_bytes()))?;
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    database.db.write_opt(batch, &synced).map_err(failed)
}

fn open_database(layout: &Layout, options: Options, lock: File) -> Result<Database> {
    let failed = failed_to("open the database", &layout.db);
    let setup = Setup::new(options).map_err(failed)?;
    wal::check_manifest(&layout.db)?;
    let names = Db::list_cf(&setup.db, &layout.db).map_err(failed)?;
    let families = setup.families(names).map_err(failed)?;
    wal::repair(&layout.db)?;
    let db = Db::open_cf_descriptors(&setup.db, &layout.db, families).map_err(failed)?;
    Ok(Database::new(db, setup, layout, Some(lock)))
}

/// Drops the column families of replaced states, and received snapshots that were never installed.
fn remove_leftovers(database: &Database) -> Result<()> {
    let failed = database.failed_to("delete leftover state data");
    let current = state_name(*database.state_number());
    for name in Db::list_cf(&rocksdb::Options::default(), &database.layout.db).map_err(failed)? {
        if ![LOG, META, DEFAULT, &current].contains(&name.as_str()) {
            tracing::info!(state = name, "deleting unused data left over from a crash");
            database.db.drop_cf(&name).map_err(failed)?;
        }
    }
    remove_dir(&database.layout.incoming)
}
