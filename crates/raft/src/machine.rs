//! openraft's state machine over `pi_state` and any [`Store`].
//!
//! Apply: entries that are ready are taken together, run through one `pi_state::Txn`, committed to the store in one
//! atomic batch with the applied position and the membership, and only then published to verifiers of tokens, answered,
//! and published to watchers.
//!
//! Snapshots: the view is frozen inside `try_create_snapshot_builder`, which openraft calls between two applies, so
//! what it holds is exactly the state at the position it names; the slow part runs beside apply.
//!
//! A failure here stops the node. Deciding what a command does, and refusing what it may not, is left to `pi_state`.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Instant;

use futures::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use pi_state::Txn;
use pi_types::TenantId;
use pi_types::credential::NodeName;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{broadcast, watch};

use crate::codec;
use crate::counts::Counts;
use crate::credentials::Credentials;
use crate::fatal::{FatalSignal, chain};
use crate::hub::Hub;
use crate::store::{ReceivedSnapshot, StateView, Store};
use crate::threads::Threads;
use crate::types::{Entry, EntryPayload, LogId, Membership, SnapshotMeta, StoredMembership, TypeConfig};

/// Entries applied in one store transaction at most: bounds how long readers of the newest state and a snapshot wait.
pub const APPLY_ENTRIES_MAX: usize = 256;

/// Batches that a slow listener may be behind; then it is told that it missed some.
const TOUCHED_MAX: usize = 256;

/// What a batch of entries changed.
#[derive(Clone, Debug)]
pub enum Touched {
    /// Everything: the whole state was replaced.
    All,
    /// Secrets or pods of these tenants; pods of these machines.
    Some {
        /// Each once.
        tenants: Arc<[TenantId]>,
        /// Each once.
        machines: Arc<[NodeName]>,
    },
}

/// A snapshot on its way.
pub enum SnapshotSource {
    /// From this node: a frozen view, to be streamed to a peer.
    Sending(Arc<dyn StateView>),
    /// From a peer: complete and checked, to be installed here.
    Received(ReceivedSnapshot),
}

impl fmt::Debug for SnapshotSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sending(view) => f.debug_tuple("Sending").field(view.meta()).finish(),
            Self::Received(received) => f.debug_tuple("Received").field(&received.meta).finish(),
        }
    }
}

type OpenraftSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotSource>;

/// What the machine tells the rest of this crate; shared by its clones.
#[derive(Clone)]
pub(crate) struct Progress {
    /// The index after the last applied entry.
    pub(crate) applied_end: watch::Sender<u64>,
    /// The region's revision. It moves before `applied_end` does, and before anybody is answered.
    pub(crate) revision: Arc<AtomicU64>,
    /// Watchers of tenants.
    pub(crate) hub: Arc<Hub>,
    /// The credentials of the applied state.
    pub(crate) credentials: Arc<Credentials>,
    /// Told what each batch touched, for who watches more than one tenant.
    pub(crate) touched: broadcast::Sender<Touched>,
    /// Counts batches that changed pods or machines.
    pub(crate) pods: watch::Sender<u64>,
    /// Counts changes of the seeds.
    pub(crate) seeds: watch::Sender<u64>,
    /// What it counts.
    pub(crate) counts: Counts,
    /// The latest format of commands that the log may hold.
    pub(crate) log_format: Arc<AtomicU32>,
    /// Tripped by the first failure.
    pub(crate) fatal: FatalSignal,
}

impl Progress {
    pub(crate) fn new(fatal: FatalSignal, counts: Counts) -> Self {
        Self {
            applied_end: watch::Sender::new(0),
            revision: Arc::default(),
            hub: Arc::new(Hub::new()),
            credentials: Arc::default(),
            touched: broadcast::Sender::new(TOUCHED_MAX),
            pods: watch::Sender::new(0),
            seeds: watch::Sender::new(0),
            counts,
            log_format: Arc::default(),
            fatal,
        }
    }
}

/// See the module.
pub struct Machine<S: Store> {
    store: Arc<S>,
    threads: Threads,
    progress: Progress,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Of the present state; a new one when the state is replaced.
    cache: pi_state::Cache,
}

impl<S: Store> Machine<S> {
    /// A machine on what the store holds. Failures trip `fatal`.
    pub fn open(store: Arc<S>, fatal: FatalSignal, threads: Threads) -> io::Result<Self> {
        Self::with_progress(store, Progress::new(fatal, Counts::default()), threads)
    }

    pub(crate) fn with_progress(store: Arc<S>, progress: Progress, threads: Threads) -> io::Result<Self> {
        let (applied, membership) = store.applied()?;
        progress.credentials.load(&*store.reader()).map_err(fatal_error)?;
        let cache = pi_state::Cache::default();
        let machine = Self { store, threads, progress, applied, membership, cache };
        machine.report_applied(&pi_state::Header::read(&*machine.store.reader()).map_err(fatal_error)?)?;
        Ok(machine)
    }

    /// Tells how far the state is. Refuses one whose log may hold what this build does not read: it would stop in the midst
    /// of it.
    fn report_applied(&self, header: &pi_state::Header) -> io::Result<()> {
        let (found, read) = (header.log_format, codec::command_format());
        if found > read {
            return Err(codec::Error::Format { what: "the region's log", found, read }.into());
        }
        self.progress.log_format.store(found.max(codec::BASE_FORMAT), Ordering::Relaxed);
        self.progress.revision.store(header.revision, Ordering::Release);
        let end = self.applied.map_or(0, |log_id| log_id.index + 1);
        self.progress.applied_end.send_replace(end);
        Ok(())
    }

    /// Applies one batch, commits it, and answers it.
    fn apply_batch(&mut self, batch: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let Some((last, _)) = batch.last() else { return Ok(()) };
        let applied = last.log_id;
        assert!(
            self.applied < batch.first().map(|(first, _)| first.log_id),
            "entries are applied once, in order"
        );

        let begun = Instant::now();
        let reader = self.store.reader();
        let mut txn = Txn::begin_with(&*reader, std::mem::take(&mut self.cache)).map_err(fatal_error)?;
        let mut answers = Vec::with_capacity(batch.len());
        for (entry, responder) in batch {
            let index = entry.log_id.index;
            let response = match entry.payload {
                EntryPayload::Normal(command) => command
                    .with_decoded(|command| txn.apply(index, command))
                    .unwrap_or_else(|error| Err(pi_state::Fatal::Command { index, why: error.to_string() }))
                    .map_err(fatal_error)?,
                EntryPayload::Blank => txn.skip(index).map_err(fatal_error)?,
                EntryPayload::Membership(membership) => {
                    let ids: Vec<_> = membership.nodes().map(|(id, _)| *id).collect();
                    if self.applied.is_none() && self.membership == StoredMembership::default() {
                        let formats = membership.nodes().map(|(_, member)| member.log_format);
                        txn.begin_with_format(formats.min().unwrap_or_default());
                    }
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    txn.members(index, ids).map_err(fatal_error)?
                }
            };
            if let Some(responder) = responder {
                answers.push((responder, response));
            }
        }
        let done = txn.finish().map_err(fatal_error)?;
        if !done.credentials.is_empty() {
            self.progress.credentials.about_to_change();
        }
        self.store.commit(&done.ops, applied, &self.membership)?;
        self.progress.counts.applies.observe(begun.elapsed().as_secs_f64());

        // Before the batch can be read and before anybody is answered: see `Credentials`.
        if !done.credentials.is_empty() {
            self.progress.credentials.update(&*reader, &done.credentials).map_err(fatal_error)?;
        }
        if done.seeds_changed {
            self.progress.seeds.send_modify(|changes| *changes += 1);
        }
        self.cache = done.cache;
        self.applied = Some(applied);
        self.report_applied(&done.header)?;
        for (responder, response) in answers {
            responder.send(response);
        }
        self.progress.hub.publish(&done.touched, done.header.revision);
        if done.pods_changed {
            self.progress.pods.send_modify(|changes| *changes += 1);
        }
        // An error means that nobody listens.
        let is_news = !done.touched.is_empty() || !done.machines.is_empty();
        if is_news && self.progress.touched.receiver_count() > 0 {
            let (tenants, machines) = (done.touched.into(), done.machines.into());
            let _ = self.progress.touched.send(Touched::Some { tenants, machines });
        }
        Ok(())
    }

    /// Applies entries that nobody waits for.
    pub(crate) fn apply_unasked(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        self.apply_batch(entries.into_iter().map(|entry| (entry, None)).collect())
    }

    /// Applies the membership entry that begins a new group.
    pub(crate) fn found(&mut self, at: LogId, membership: Membership) -> io::Result<()> {
        let reader = self.store.reader();
        let mut txn = Txn::begin(&*reader).map_err(fatal_error)?;
        txn.found_group(at.index, membership.nodes().map(|(id, _)| *id)).map_err(fatal_error)?;
        let done = txn.finish().map_err(fatal_error)?;
        self.membership = StoredMembership::new(Some(at), membership);
        self.store.commit(&done.ops, at, &self.membership)?;
        self.applied = Some(at);
        Ok(())
    }

    async fn apply_stream<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(first) = entries.next().await {
            let mut batch = vec![first?];
            while batch.len() < APPLY_ENTRIES_MAX {
                match entries.next().now_or_never() {
                    Some(Some(item)) => batch.push(item?),
                    Some(None) | None => break,
                }
            }
            self.apply_batch(batch)?;
        }
        Ok(())
    }

    async fn install(&mut self, meta: &SnapshotMeta, snapshot: SnapshotSource) -> io::Result<()> {
        self.cache = pi_state::Cache::default();
        self.progress.credentials.about_to_change();
        let store = Arc::clone(&self.store);
        let expected = meta.clone();
        self.threads.blocking(move || install_blocking(&*store, &expected, snapshot)).await?;
        let (applied, membership) = self.store.applied()?;
        if applied != meta.last_log_id || membership != meta.last_membership {
            return Err(io::Error::other(format!("the store installed {applied:?} instead of {meta}")));
        }
        self.progress.credentials.load(&*self.store.reader()).map_err(fatal_error)?;
        self.progress.seeds.send_modify(|changes| *changes += 1);
        self.applied = applied;
        self.membership = membership;
        let header = pi_state::Header::read(&*self.store.reader()).map_err(fatal_error)?;
        self.report_applied(&header)?;
        self.progress.hub.publish_all(header.revision);
        self.progress.pods.send_modify(|changes| *changes += 1);
        let _ = self.progress.touched.send(Touched::All);
        self.progress.counts.snapshots_installed.inc();
        Ok(())
    }

    fn builder(&self) -> Builder<S> {
        // Between two applies: this is what makes the view's content and position agree.
        let view = self.store.freeze();
        Builder {
            store: Arc::clone(&self.store),
            threads: self.threads,
            taken: self.progress.counts.snapshots_taken.clone(),
            fatal: self.progress.fatal.clone(),
            view: Some(view),
        }
    }

    fn trip<T>(&self, what: &str, result: io::Result<T>) -> io::Result<T> {
        trip(&self.progress.fatal, what, result)
    }
}

fn trip<T>(fatal: &FatalSignal, what: &str, result: io::Result<T>) -> io::Result<T> {
    result.inspect_err(|error| fatal.trip(format!("could not {what}: {}", chain(error))))
}

fn fatal_error(error: pi_state::Fatal) -> io::Error {
    io::Error::other(error)
}

/// Receives what is not received yet, installs it, and makes it the current snapshot.
fn install_blocking<S: Store>(store: &S, meta: &SnapshotMeta, snapshot: SnapshotSource) -> io::Result<()> {
    let received = match snapshot {
        SnapshotSource::Received(received) => received,
        SnapshotSource::Sending(view) => copy(store, &*view)?,
    };
    if received.meta != *meta {
        return Err(io::Error::other(format!("snapshot {} came with the metadata of {meta}", received.meta)));
    }
    store.install(received)?;
    // openraft expects what was installed to be the current snapshot.
    let current = store.current()?;
    if current.is_none_or(|view| view.meta() != meta) {
        store.publish(store.freeze()?)?;
    }
    Ok(())
}

/// A view within this process, received as a peer's would be.
fn copy<S: Store>(store: &S, view: &dyn StateView) -> io::Result<ReceivedSnapshot> {
    let (keys, digest) = view.totals()?;
    let mut receiver = store.receive()?;
    view.visit(&mut |key, value| receiver.put(key, value))?;
    receiver.finish(view.meta().clone(), keys, digest)
}

impl<S: Store> RaftStateMachine<TypeConfig> for Machine<S> {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = Builder<S>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let result = self.apply_stream(entries).await;
        self.trip("apply committed entries", result)
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Self::SnapshotBuilder> {
        Some(self.builder())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.builder()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotSource,
    ) -> Result<(), io::Error> {
        let result = self.install(meta, snapshot).await;
        self.trip("install a snapshot", result)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<OpenraftSnapshot>, io::Error> {
        let current = self.trip("read the current snapshot", self.store.current())?;
        Ok(current
            .map(|view| Snapshot { meta: view.meta().clone(), snapshot: SnapshotSource::Sending(view) }))
    }
}

/// Turns one frozen view into this node's current snapshot.
pub struct Builder<S: Store> {
    store: Arc<S>,
    threads: Threads,
    taken: Counter,
    fatal: FatalSignal,
    /// `None` once built.
    view: Option<io::Result<Box<dyn StateView>>>,
}

impl<S: Store> Builder<S> {
    async fn build(&mut self) -> io::Result<OpenraftSnapshot> {
        let view = self.view.take().ok_or_else(|| io::Error::other("a builder builds one snapshot"))??;
        let meta = view.meta().clone();
        let store = Arc::clone(&self.store);
        let publish = move || {
            store.publish(view)?;
            store.current()
        };
        let current = self.threads.blocking(publish).await?;
        let current = current.ok_or_else(|| io::Error::other("a published snapshot is not there"))?;
        // A snapshot installed meanwhile may be newer; openraft asks for the current one when it sends.
        if current.meta().last_log_id < meta.last_log_id {
            return Err(io::Error::other(format!("published {meta}, but the current snapshot is older")));
        }
        self.taken.inc();
        Ok(Snapshot { meta, snapshot: SnapshotSource::Sending(current) })
    }
}

impl<S: Store> RaftSnapshotBuilder<TypeConfig> for Builder<S> {
    type SnapshotData = SnapshotSource;

    async fn build_snapshot(&mut self) -> Result<OpenraftSnapshot, io::Error> {
        let result = self.build().await;
        trip(&self.fatal, "build a snapshot", result)
    }
}
