//! `pi_raft::store::Store` in memory, for tests and simulation.
//!
//! One lock guards all data, so each call is atomic. The state is copy-on-write, so freezing it is
//! cheap.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use pi_raft::store::{LogBounds, LogRecord, ReceivedSnapshot, StateReceiver, StateView, Store};
use pi_raft::types::{GroupId, JoinedGroup, LogId, SnapshotMeta, StoreId, StoredMembership, Vote};
use pi_state::memory::MemoryState;
use pi_state::{Fatal, Ops, Read, Visit};

use crate::digest::{self, StreamCheck};
use crate::position::{self, PurgeLimit, log_id, term};

/// A store in memory.
#[derive(Default)]
pub struct MemoryStore {
    image: Arc<RwLock<Image>>,
    purge_limit: PurgeLimit,
    id: StoreId,
    group: JoinedGroup,
    /// Simulated disk usage, out of `u64::MAX` bytes.
    taken: AtomicU64,
    records_read: Arc<AtomicU64>,
}

impl MemoryStore {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how far the log may be purged.
    #[must_use]
    pub fn with_purge_limit(self, purge_limit: PurgeLimit) -> Self {
        MemoryStore { purge_limit, ..self }
    }

    /// An empty store with an id, like a formatted one on disk.
    pub fn with_id(id: StoreId) -> Self {
        MemoryStore { id, ..Self::default() }
    }

    /// An independent copy of this store.
    #[must_use]
    pub fn fork(&self) -> Self {
        MemoryStore {
            image: Arc::new(RwLock::new(self.image.read().clone())),
            purge_limit: self.purge_limit,
            id: self.id,
            group: self.group.get().into(),
            taken: AtomicU64::new(self.taken.load(Ordering::Relaxed)),
            records_read: Arc::default(),
        }
    }

    /// Sets the free space that the store reports, to simulate a filling disk.
    pub fn fill(&self, free_bytes: u64) {
        self.taken.store(u64::MAX - free_bytes, Ordering::Relaxed);
    }

    /// How many records were read through `Store::snapshot_reader`. Tests compare costs by this
    /// count, which does not depend on the machine's speed.
    pub fn records_read(&self) -> u64 {
        self.records_read.load(Ordering::Relaxed)
    }
}

/// The store's data. `log` has no gap and starts right after `purged`, if that is set. `snapshot`
/// covers at least `purged`.
#[derive(Clone, Default)]
struct Image {
    log: BTreeMap<u64, LogRecord>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    applied: View,
    snapshot: Option<Arc<dyn StateView>>,
}

impl Image {
    fn last(&self) -> Option<LogId> {
        self.log.last_key_value().map(|(_, record)| log_id(record.term, record.index)).or(self.purged)
    }

    fn first(&self) -> u64 {
        self.purged.map(|purged| purged.index + 1).or(self.log.keys().next().copied()).unwrap_or(0)
    }

    fn holds(&self, id: LogId) -> bool {
        self.log.get(&id.index).is_some_and(|record| record.term == term(id))
    }
}

/// The state at one applied position. Later commits do not change a clone.
#[derive(Clone, Default)]
struct View {
    meta: SnapshotMeta,
    state: Arc<MemoryState>,
}

impl StateView for View {
    fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    fn totals(&self) -> io::Result<(u64, [u8; 16])> {
        digest::totals(self)
    }

    fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()> {
        self.state.pairs().try_for_each(|(key, value)| visit(key, value))
    }
}

impl Read for View {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.state.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        self.state.scan(from, to, visit)
    }
}

/// A view that counts the records that are read from it.
struct Counted {
    view: View,
    records_read: Arc<AtomicU64>,
}

impl Read for Counted {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.records_read.fetch_add(1, Ordering::Relaxed);
        self.view.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        self.view.scan(from, to, &mut |key, value| {
            self.records_read.fetch_add(1, Ordering::Relaxed);
            visit(key, value)
        })
    }
}

/// Reads the newest state.
struct Live(Arc<RwLock<Image>>);

impl Read for Live {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.0.read().applied.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        // Release the lock first, because the visitor may read again.
        let state = Arc::clone(&self.0.read().applied.state);
        state.scan(from, to, visit)
    }
}

#[derive(Default)]
struct Receiver {
    check: StreamCheck,
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl StateReceiver for Receiver {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.check.add(key, value)?;
        self.pairs.push((key.to_owned(), value.to_owned()));
        Ok(())
    }

    fn finish(
        self: Box<Self>,
        meta: SnapshotMeta,
        keys: u64,
        digest: [u8; 16],
    ) -> io::Result<ReceivedSnapshot> {
        self.check.finish(keys, digest)?;
        Ok(ReceivedSnapshot { meta, dir: None, pairs: self.pairs })
    }
}

impl Store for MemoryStore {
    fn id(&self) -> StoreId {
        self.id
    }

    fn group(&self) -> JoinedGroup {
        self.group.clone()
    }

    fn join_group(&self, group: GroupId) -> io::Result<bool> {
        Ok(self.group.set(group))
    }

    fn log_bounds(&self) -> io::Result<LogBounds> {
        let image = self.image.read();
        Ok(LogBounds { purged: image.purged, last: image.last() })
    }

    fn append(&self, records: &[LogRecord]) -> io::Result<()> {
        let mut image = self.image.write();
        position::check_follows(image.last(), records)?;
        image.log.extend(records.iter().map(|record| (record.index, record.clone())));
        Ok(())
    }

    fn truncate_after(&self, last: Option<LogId>) -> io::Result<()> {
        let mut image = self.image.write();
        let is_reached = |id: &LogId| image.last().is_some_and(|end| id.index <= end.index);
        if let Some(id) = last.filter(|id| is_reached(id) && !image.holds(*id) && last != image.purged) {
            return Err(position::not_in_log(id, image.last()).into());
        }
        image.log.retain(|index, _| last.is_some_and(|last| *index <= last.index));
        Ok(())
    }

    fn purge(&self, upto: LogId) -> io::Result<()> {
        let mut image = self.image.write();
        if image.purged.is_none_or(|purged| purged.index < upto.index) {
            self.purge_limit.check(image.applied.meta.last_log_id, upto)?;
            // A log with another entry at that index has diverged, so all of it is removed.
            let same_history = image.holds(upto);
            image.log.retain(|index, _| same_history && *index > upto.index);
            image.purged = Some(upto);
        }
        Ok(())
    }

    fn read_log(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<LogRecord>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let image = self.image.read();
        position::check_range(image.first(), image.last(), from, to)?;
        let records = (from..to).map(|index| image.log.get(&index).expect("the log has no gaps"));
        let mut bytes = 0;
        let fitting = records.take_while(|record| {
            bytes += record.bytes.len();
            record.index == from || bytes <= bytes_max
        });
        Ok(fitting.cloned().collect())
    }

    fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        let mut image = self.image.write();
        position::check_vote(image.vote, vote)?;
        image.vote = Some(*vote);
        Ok(())
    }

    fn read_vote(&self) -> io::Result<Option<Vote>> {
        Ok(self.image.read().vote)
    }

    fn applied(&self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = self.image.read().applied.meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    fn commit(&self, ops: &Ops, applied: LogId, membership: &StoredMembership) -> io::Result<()> {
        let View { meta, state } = &mut self.image.write().applied;
        position::check_advances(meta.last_log_id, applied)?;
        Arc::make_mut(state).apply_ops(ops);
        *meta = SnapshotMeta { last_log_id: Some(applied), last_membership: membership.clone() };
        Ok(())
    }

    fn reader(&self) -> Arc<dyn Read + Send + Sync> {
        Arc::new(Live(Arc::clone(&self.image)))
    }

    fn snapshot_reader(&self) -> io::Result<Box<dyn Read + Send + Sync>> {
        let view = self.image.read().applied.clone();
        Ok(Box::new(Counted { view, records_read: Arc::clone(&self.records_read) }))
    }

    fn freeze(&self) -> io::Result<Box<dyn StateView>> {
        Ok(Box::new(self.image.read().applied.clone()))
    }

    fn publish(&self, view: Box<dyn StateView>) -> io::Result<()> {
        let mut image = self.image.write();
        if position::supersedes(image.snapshot.as_deref(), &*view) {
            image.snapshot = Some(Arc::from(view));
        }
        Ok(())
    }

    fn current(&self) -> io::Result<Option<Arc<dyn StateView>>> {
        Ok(self.image.read().snapshot.clone())
    }

    fn receive(&self) -> io::Result<Box<dyn StateReceiver>> {
        Ok(Box::new(Receiver::default()))
    }

    fn install(&self, mut snapshot: ReceivedSnapshot) -> io::Result<()> {
        let mut image = self.image.write();
        position::check_install(image.applied.meta.last_log_id, &snapshot.meta)?;
        let state = Arc::new(snapshot.pairs.drain(..).collect());
        image.applied = View { meta: snapshot.meta.clone(), state };
        image.snapshot = Some(Arc::new(image.applied.clone()));
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX - self.taken.load(Ordering::Relaxed))
    }
}
