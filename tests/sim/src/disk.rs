//! A simulated disk. After a power cut it keeps only what the storage contract guarantees
//! (`crates/raft/src/store.rs`): a prefix of the writes that includes every synced one. Its syncs
//! can be slow or hang.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use pi_raft::store::{LogBounds, LogRecord, ReceivedSnapshot, StateReceiver, StateView, Store};
use pi_raft::types::{GroupId, JoinedGroup, LogId, SnapshotMeta, StoreId, StoredMembership, Vote};
use pi_state::{Ops, Read};
use pi_storage::PurgeLimit;
use pi_storage::memory::MemoryStore;
use rand::{Rng, RngExt as _};

use crate::blocking::SyncTime;
use crate::coverage::Situation;
use crate::planted::{Bug, Forgetful, Misdated};

/// One machine's disk, which outlives the node's process.
pub struct Disk {
    state: Mutex<State>,
    pub sync_time: SyncTime,
}

struct State {
    /// The data that survives a power cut.
    synced: MemoryStore,
    /// What the disk held before it was exchanged.
    former: Option<MemoryStore>,
    /// Writes since the last sync, in order.
    unsynced: Vec<Write>,
    /// The running node's view, including unsynced writes.
    live: Option<Arc<MemoryStore>>,
    /// The number of syncs that have begun and not ended.
    pending_syncs: usize,
    fails: bool,
    free_bytes: u64,
    installed: usize,
    /// The last vote whose save was acknowledged.
    vote: Option<Vote>,
    trap: Trap,
}

/// A trigger that cuts a machine's power right after it votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trap {
    None,
    /// Waiting for a vote.
    Set,
    /// A vote was just saved.
    Sprung,
}

/// How a node stopped.
pub enum End<'r, R> {
    /// The process exited. The operating system still writes all unsynced data.
    Process,
    /// The machine lost power, and with it a random suffix of the unsynced writes.
    Power(&'r mut R),
}

impl Disk {
    #[must_use]
    pub fn new(id: StoreId) -> Self {
        let state = Mutex::new(State {
            synced: MemoryStore::with_id(id).with_purge_limit(purge_limit()),
            former: None,
            unsynced: Vec::new(),
            live: None,
            pending_syncs: 0,
            fails: false,
            free_bytes: u64::MAX,
            installed: 0,
            vote: None,
            trap: Trap::None,
        });
        Self { state, sync_time: SyncTime::default() }
    }

    /// Replaces all data of a disk that is not mounted.
    pub fn exchange(&self, store: MemoryStore) {
        let mut state = self.state.lock();
        assert!(state.live.is_none(), "the node must be down");
        state.former = Some(std::mem::replace(&mut state.synced, store.with_purge_limit(purge_limit())));
        state.vote = None;
    }

    /// Makes [`Disk::has_synced`] ignore the data from before an exchange.
    pub fn forget_former(&self) {
        self.state.lock().former = None;
    }

    /// The number of voters besides `lost` whose stores the applied membership records, so that
    /// they can be asked for votes; 0 while it changes.
    #[must_use]
    pub fn electors_without(&self, lost: u64) -> usize {
        let state = self.state.lock();
        let (_, applied) = state.live.as_deref().unwrap_or(&state.synced).applied().unwrap_or_default();
        let membership = applied.membership();
        let is_recorded = |id| membership.get_node(id).is_some_and(|it| it.store != StoreId::UNKNOWN);
        match &membership.get_joint_config()[..] {
            [voters] => voters.iter().filter(|id| **id != lost && is_recorded(*id)).count(),
            _ => 0,
        }
    }

    /// Opens the disk for a starting node. It must not be mounted already.
    pub fn mount(self: &Arc<Self>) -> io::Result<Mounted> {
        let mut state = self.state.lock();
        assert!(state.live.is_none(), "one node at a time");
        // As with RocksDB, the state becomes the current snapshot (docs/adr/0003).
        if state.synced.applied()?.0.is_some() {
            state.synced.publish(state.synced.freeze()?)?;
        }
        let live = Arc::new(state.synced.fork());
        state.live = Some(Arc::clone(&live));
        state.fails = false;
        Ok(Mounted { live, disk: Arc::clone(self) })
    }

    /// Closes the disk after its node stopped.
    ///
    /// # Errors
    /// A write that succeeded in the node's view cannot be replayed.
    pub fn unmount<R: Rng>(&self, end: End<'_, R>) -> io::Result<()> {
        let mut state = self.state.lock();
        state.live = None;
        if std::mem::take(&mut state.pending_syncs) > 0 && matches!(end, End::Power(_)) {
            Situation::PowerCutInSync.note();
        }

        let kept = match end {
            End::Process => state.unsynced.len(),
            End::Power(rng) => rng.random_range(0..=state.unsynced.len()),
        };
        state.unsynced.truncate(kept);
        state.flush()
    }

    /// The running node's view; `None` if the node is down.
    #[must_use]
    pub fn live(&self) -> Option<Arc<MemoryStore>> {
        self.state.lock().live.clone()
    }

    /// Whether an entry would survive a power cut, or would have before the disk was exchanged.
    pub fn has_synced(&self, index: u64, term: u64) -> io::Result<bool> {
        let state = self.state.lock();
        let held = state.former.as_ref().map_or(Ok(false), |former| holds(former, index, term))?;
        Ok(held || holds(&state.synced, index, term)?)
    }

    /// Makes all writes fail until the node restarts.
    pub fn fail(&self) {
        self.state.lock().fails = true;
    }

    #[must_use]
    pub fn free(&self) -> u64 {
        self.state.lock().free_bytes
    }

    /// Sets the free space that the disk reports.
    pub fn set_free(&self, bytes: u64) {
        self.state.lock().free_bytes = bytes;
    }

    /// The last vote whose save was acknowledged.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.state.lock().vote
    }

    pub fn set_trap(&self, trap: Trap) {
        self.state.lock().trap = trap;
    }

    #[must_use]
    pub fn trap(&self) -> Trap {
        self.state.lock().trap
    }

    /// The number of snapshots installed from other nodes.
    #[must_use]
    pub fn installed(&self) -> usize {
        self.state.lock().installed
    }
}

fn purge_limit() -> PurgeLimit {
    if Bug::PurgesEarly.is_planted() { PurgeLimit::Unchecked } else { PurgeLimit::Applied }
}

/// Whether a store has an entry, in the log or in the state.
fn holds(store: &MemoryStore, index: u64, term: u64) -> io::Result<bool> {
    let bounds = store.log_bounds()?;
    if bounds.purged.is_some_and(|purged| purged.index >= index) {
        return Ok(true);
    }
    if bounds.last.is_none_or(|last| last.index < index) {
        return Ok(false);
    }
    let found = store.read_log(index, index + 1, usize::MAX)?;
    Ok(found.first().is_some_and(|record| record.term == term))
}

impl State {
    /// Makes all pending writes durable.
    fn flush(&mut self) -> io::Result<()> {
        let Self { synced, unsynced, .. } = self;
        unsynced.drain(..).try_for_each(|write| write.perform(synced))
    }

    fn sync(&mut self) -> io::Result<()> {
        if !Bug::PurgesEarly.is_planted() {
            return self.flush();
        }
        // Planted bug: state writes stay unsynced while a log purge becomes durable.
        let is_state = |write: &Write| matches!(write, Write::State(..) | Write::Publish);
        let replaced = self.unsynced.iter().any(|write| matches!(write, Write::Install(..)));
        let (state, log): (Vec<_>, Vec<_>) = self.unsynced.drain(..).partition(is_state);
        self.unsynced = if replaced { Vec::new() } else { state };
        log.into_iter().try_for_each(|write| write.perform(&self.synced))
    }
}

enum Write {
    Append(Vec<LogRecord>),
    Truncate(Option<LogId>),
    Purge(LogId),
    Vote(Vote),
    State(Ops, LogId, StoredMembership),
    /// Makes the state the current snapshot.
    Publish,
    Install(SnapshotMeta, Vec<(Vec<u8>, Vec<u8>)>),
}

impl Write {
    fn perform(self, store: &MemoryStore) -> io::Result<()> {
        match self {
            Self::Append(records) => store.append(&records),
            Self::Truncate(last) => store.truncate_after(last),
            Self::Purge(upto) => store.purge(upto),
            Self::Vote(vote) => store.save_vote(&vote),
            Self::State(ops, applied, membership) => store.commit(&ops, applied, &membership),
            Self::Publish => store.publish(store.freeze()?),
            Self::Install(meta, pairs) => store.install(ReceivedSnapshot { meta, dir: None, pairs }),
        }
    }
}

/// The [`Store`] of a running node.
pub struct Mounted {
    live: Arc<MemoryStore>,
    disk: Arc<Disk>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    Synced,
    Written,
}

impl Mounted {
    /// Records a write that was applied to `live`.
    fn wrote(&self, done: io::Result<()>, write: Write, durability: Durability) -> io::Result<()> {
        done?;
        let mut state = self.disk.state.lock();
        if state.fails {
            return Err(io::Error::other("the simulated disk fails"));
        }
        // RocksDB's store also syncs its high-water file for these writes.
        let syncs = if matches!(write, Write::Vote(_) | Write::Truncate(_)) { 2 } else { 1 };
        state.unsynced.push(write);
        if durability == Durability::Written {
            return Ok(());
        }

        state.pending_syncs += 1;
        MutexGuard::unlocked(&mut state, || (0..syncs).try_for_each(|_| self.disk.sync_time.wait()))?;
        state.pending_syncs -= 1;
        state.sync()
    }

    fn durability(bug: Bug) -> Durability {
        if bug.is_planted() { Durability::Written } else { Durability::Synced }
    }
}

impl Store for Mounted {
    fn id(&self) -> StoreId {
        self.live.id()
    }

    fn group(&self) -> JoinedGroup {
        self.live.group()
    }

    fn join_group(&self, group: GroupId) -> io::Result<bool> {
        let joined = self.live.join_group(group)?;
        self.disk.state.lock().synced.join_group(group)?;
        Ok(joined)
    }

    fn log_bounds(&self) -> io::Result<LogBounds> {
        self.live.log_bounds()
    }

    fn append(&self, records: &[LogRecord]) -> io::Result<()> {
        let done = self.live.append(records);
        self.wrote(done, Write::Append(records.to_vec()), Self::durability(Bug::AppendsUnsynced))
    }

    fn truncate_after(&self, last: Option<LogId>) -> io::Result<()> {
        self.wrote(self.live.truncate_after(last), Write::Truncate(last), Durability::Synced)
    }

    fn purge(&self, upto: LogId) -> io::Result<()> {
        self.wrote(self.live.purge(upto), Write::Purge(upto), Durability::Written)
    }

    fn read_log(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<LogRecord>> {
        self.live.read_log(from, to, bytes_max)
    }

    fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        self.wrote(self.live.save_vote(vote), Write::Vote(*vote), Self::durability(Bug::VotesUnsynced))?;
        let mut state = self.disk.state.lock();
        state.vote = Some(*vote);
        if state.trap == Trap::Set {
            state.trap = Trap::Sprung;
        }
        Ok(())
    }

    fn read_vote(&self) -> io::Result<Option<Vote>> {
        self.live.read_vote()
    }

    fn applied(&self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.live.applied()
    }

    fn commit(&self, ops: &Ops, applied: LogId, membership: &StoredMembership) -> io::Result<()> {
        let done = self.live.commit(ops, applied, membership);
        self.wrote(done, Write::State(ops.clone(), applied, membership.clone()), Durability::Written)
    }

    fn reader(&self) -> Arc<dyn Read + Send + Sync> {
        Arc::new(Forgetful(self.live.reader()))
    }

    fn snapshot_reader(&self) -> io::Result<Box<dyn Read + Send + Sync>> {
        self.live.snapshot_reader()
    }

    fn freeze(&self) -> io::Result<Box<dyn StateView>> {
        let view = self.live.freeze()?;
        Ok(if Bug::SnapshotsMisdated.is_planted() { Box::new(Misdated::new(view)) } else { view })
    }

    fn publish(&self, view: Box<dyn StateView>) -> io::Result<()> {
        self.wrote(self.live.publish(view), Write::Publish, Durability::Synced)
    }

    fn current(&self) -> io::Result<Option<Arc<dyn StateView>>> {
        self.live.current()
    }

    fn receive(&self) -> io::Result<Box<dyn StateReceiver>> {
        self.live.receive()
    }

    fn install(&self, snapshot: ReceivedSnapshot) -> io::Result<()> {
        let (meta, pairs) = (snapshot.meta.clone(), snapshot.pairs.clone());
        self.wrote(self.live.install(snapshot), Write::Install(meta, pairs), Durability::Synced)?;
        self.disk.state.lock().installed += 1;
        Ok(())
    }

    fn probe(&self) -> io::Result<()> {
        self.disk.sync_time.wait()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.state.lock().free_bytes)
    }
}
