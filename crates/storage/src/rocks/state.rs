//! The replicated state on RocksDB: commits, and taking and installing snapshots.
//!
//! A Raft snapshot is a *pinned view*, a RocksDB snapshot, so taking one costs microseconds. A view
//! exposes only the state's column family, so vote and log never leave the node. Pins do not
//! survive a restart; the state itself, which covers all purged entries, then becomes the current
//! snapshot. See `docs/adr/0003-snapshots-are-pinned-views.md`.

use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use pi_raft::codec;
use pi_raft::store::{ReceivedSnapshot, StateView};
use pi_raft::types::{LogId, SnapshotMeta, StoredMembership};
use pi_state::Ops;
use rocksdb::{IngestExternalFileOptions, WriteBatch};

use super::database::{Database, Durability, key};
use super::options::state_name;
use super::pinned::View;
use crate::error::Result;
use crate::position::{Refused, check_advances, check_install, supersedes};
use crate::{failpoint, files};

pub(super) struct State {
    /// Locked during a commit, an install and a freeze, so a view lies between two commits.
    membership: Mutex<StoredMembership>,
    /// Changes only while `membership` is locked. Its own lock lets a purge read it meanwhile.
    position: RwLock<Option<LogId>>,
    current: Mutex<Option<Arc<dyn StateView>>>,
    database: Arc<Database>,
}

impl State {
    /// Reads the applied position, and makes the stored state the current snapshot.
    pub(super) fn open(database: Arc<Database>) -> Result<Self> {
        let view: Arc<dyn StateView> = Arc::new(View::pin(&database)?);
        let SnapshotMeta { last_log_id, last_membership } = view.meta().clone();
        let current = Mutex::new(last_log_id.map(|_| view));
        Ok(State { membership: last_membership.into(), position: last_log_id.into(), current, database })
    }

    /// The applied position, without waiting for a running commit.
    pub(super) fn position(&self) -> Option<LogId> {
        *self.position.read()
    }

    /// Waits for a running commit, because readers see its batch before its position is set here.
    pub(super) fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let membership = self.membership.lock();
        (self.position(), membership.clone())
    }

    pub(super) fn commit(&self, ops: &Ops, applied: LogId, membership: &StoredMembership) -> Result<()> {
        let mut stored = self.membership.lock();
        check_advances(self.position(), applied)?;

        // One batch holds the changes and their position, so a crash keeps both or neither.
        let family = self.database.state_family()?;
        let mut batch = WriteBatch::default();
        for (key, value) in ops {
            match value {
                Some(value) => batch.put_cf(&family, key, value),
                None => batch.delete_cf(&family, key),
            }
        }
        self.put_applied(&mut batch, Some(applied), (*stored != *membership).then_some(membership))?;

        failpoint::reach("commit.before");
        self.database.write("commit to the state", batch, Durability::Buffered)?;
        failpoint::reach("commit.written");

        *self.position.write() = Some(applied);
        stored.clone_from(membership);
        Ok(())
    }

    /// Adds the applied position to a batch, and the membership if it changed.
    fn put_applied(
        &self,
        batch: &mut WriteBatch,
        position: Option<LogId>,
        changed: Option<&StoredMembership>,
    ) -> Result<()> {
        let position = position.as_ref().map(codec::encode_log_id);
        self.database.put_meta(batch, key::APPLIED, position.as_deref())?;
        let Some(membership) = changed else { return Ok(()) };
        // A node without a membership stores no value.
        let known = *membership != StoredMembership::default();
        let membership = known.then(|| codec::encode_stored_membership(membership));
        self.database.put_meta(batch, key::MEMBERSHIP, membership.as_deref())
    }

    pub(super) fn freeze(&self) -> Result<View> {
        let _no_commit = self.membership.lock();
        let view = View::pin(&self.database)?;
        assert_eq!(view.meta().last_log_id, self.position(), "a state view never sees a partial commit");
        Ok(view)
    }

    /// Makes the state that `view` shows durable, then makes `view` the current snapshot.
    pub(super) fn publish(&self, view: Box<dyn StateView>) -> Result<()> {
        failpoint::reach("publish.before");
        self.database.sync()?;
        failpoint::reach("publish.synced");
        let mut current = self.current.lock();
        if supersedes(current.as_deref(), &*view) {
            *current = Some(Arc::from(view));
        }
        Ok(())
    }

    pub(super) fn current(&self) -> Option<Arc<dyn StateView>> {
        self.current.lock().clone()
    }

    /// Ingests the received files into a new column family, switches to it in one synced batch, and
    /// drops the old family. After a crash, the next open drops the family that is not current.
    pub(super) fn install(&self, snapshot: ReceivedSnapshot) -> Result<()> {
        let database = &self.database;
        let mut stored = self.membership.lock();
        check_install(self.position(), &snapshot.meta)?;
        let Some(dir) = &snapshot.dir else {
            return Err(Refused(
                "cannot install the snapshot: its files are not in this node's data directory".into(),
            )
            .into());
        };
        let old = *database.state_number();
        let new = old + 1;
        database.poison_on_error(ingest(database, dir, new))?;

        let SnapshotMeta { last_log_id, last_membership } = &snapshot.meta;
        let mut batch = WriteBatch::default();
        database.put_meta(&mut batch, key::STATE, Some(&new.to_be_bytes()))?;
        self.put_applied(&mut batch, *last_log_id, (*stored != *last_membership).then_some(last_membership))?;
        failpoint::reach("install.ingested");
        database.switch_state(new, batch)?;
        failpoint::reach("install.switched");

        *self.position.write() = *last_log_id;
        stored.clone_from(last_membership);
        *self.current.lock() = Some(Arc::new(View::pin(database)?));
        let dropped = database.db.drop_cf(&state_name(old));
        database.poison_on_error(dropped.map_err(database.failed_to("delete the replaced state")))?;
        failpoint::reach("install.dropped");
        Ok(())
    }
}

/// Creates state `number` from the files in `dir`.
fn ingest(database: &Database, dir: &Path, number: u64) -> Result<()> {
    let name = state_name(number);
    let family = database
        .setup
        .family(&name)
        .map_err(database.failed_to("configure a column family for the received snapshot"))?;
    failpoint::reach("install.before");
    database
        .db
        .create_cf(&name, &family)
        .map_err(database.failed_to("create a column family for the received snapshot"))?;
    failpoint::reach("install.created");
    let mut files = files::list(dir)?;
    if files.is_empty() {
        return Ok(());
    }
    // The names sort in the order of the keys.
    files.sort();
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    // Safe, because no older view reads the new family. With the default, RocksDB would give the
    // files a sequence number that is in no write-ahead log, which `wal` would take for a hole.
    options.set_snapshot_consistency(false);
    let ingested = database.db.ingest_external_file_cf_opts(&database.family(&name)?, &options, files);
    ingested.map_err(database.failed_to("ingest a received snapshot"))
}
