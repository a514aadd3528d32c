//! What a follower does when its leader ends or falls silent.
//!
//! openraft waits until the lease is over that the follower granted, and then for the election timeout: a second without
//! writes. This node does not wait so long. It ends the lease and stands for election
//! - at once when the leader's process is dead: the kernel ends its connections and refuses new ones;
//! - after half of that time when the leader says nothing more: it is frozen, its machine lost, or the network cut.
//!
//! **Invariant:** one node's mistake deposes nobody. It stands by pre-vote, which the others refuse while they hear the
//! leader ([`LeaderContact::is_active`]), and it gives up as soon as the leader speaks to it again. Nothing but availability rests on the
//! lease: a read asks a quorum each time.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use pi_net::Socket;
use pi_raft::Group;
use pi_raft::store::Store;
use pi_raft::types::{NodeId, TypeConfig, Vote};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout, timeout_at};

/// Who accepts a connection and says nothing for so long is alive: a dying process resets it.
const ALIVE_AFTER: Duration = Duration::from_millis(30);
/// Longest wait for a connection. A machine that is gone refuses none.
const CONNECT_WITHIN: Duration = Duration::from_millis(200);
/// How often a port is tried that accepts connections and closes them, a millisecond apart. Either its process is just dying, or
/// a proxy in front of it is left.
const PROBES_MAX: u32 = 20;
/// Between the candidacies of two survivors, so that they do not split the votes.
const STAGGER: Duration = Duration::from_millis(20);
/// Between the first two candidacies of one survivor, and twice as long each time: its peer may notice a little later, and
/// refuses until then.
const RETRY_AFTER: Duration = Duration::from_millis(25);
const CANDIDACIES_MAX: u32 = 5;
/// So many heartbeats may be missing from a leader that speaks: fewer than make another node stand for election.
const MISSED_MAX: u32 = 3;

type Metrics = WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>;

/// What is heard of the leader, the only peer that sends append requests.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    /// When the last request came.
    last: Mutex<Option<Instant>>,
    /// How many append streams each peer has open to this node.
    streams: Mutex<BTreeMap<NodeId, usize>>,
    /// A peer's last stream ended.
    disconnected: Notify,
}

/// One of a peer's streams; it counts until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenStream {
    contact: Arc<LeaderContact>,
    pub(crate) from: NodeId,
}

impl LeaderContact {
    /// A request to append has come.
    pub(crate) fn request(&self) {
        *self.last.lock() = Some(Instant::now());
    }

    /// Whether `leader` speaks to this node.
    ///
    /// A node that hears its leader grants no pre-vote. openraft goes by the lease, and does not renew one that was ended.
    pub(crate) fn is_active(&self, leader: NodeId, heartbeat: Duration) -> bool {
        self.streams.lock().contains_key(&leader)
            && self.last().is_some_and(|last| last.elapsed() < MISSED_MAX * heartbeat)
    }

    pub(crate) fn stream(self: &Arc<Self>, from: NodeId) -> OpenStream {
        *self.streams.lock().entry(from).or_default() += 1;
        OpenStream { contact: Arc::clone(self), from }
    }

    fn last(&self) -> Option<Instant> {
        *self.last.lock()
    }

    /// Resolves when nothing has come for so many ticks.
    ///
    /// Ticks are counted, not time: while this process itself stands still, it hears nobody.
    async fn silence(&self, tick: Duration, ticks: u64) {
        let mut clock = interval(tick);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut silent, mut before) = (0, self.last());
        while silent < ticks {
            clock.tick().await;
            let last = self.last();
            silent = if last == before { silent + 1 } else { 0 };
            before = last;
        }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut streams = self.contact.streams.lock();
        let Some(open) = streams.get_mut(&self.from) else { return };
        *open -= 1;
        if *open == 0 {
            streams.remove(&self.from);
            self.contact.disconnected.notify_one();
        }
    }
}

/// Has a leader replaced that has ended or fallen silent, for as long as this node runs.
pub(crate) async fn replace_lost_leaders<S: Store>(raft: &Group<S>, contact: &LeaderContact) -> Infallible {
    let config = raft.config();
    let tick_ms = (config.heartbeat_interval / 2).max(1);
    let patience_ms = (config.election_timeout_min + config.election_timeout_max) / 2;
    let (tick, ticks) = (Duration::from_millis(tick_ms), patience_ms.div_ceil(tick_ms));
    let mut logged = None;
    loop {
        let lost = tokio::select! {
            () = contact.disconnected.notified() => LostLeader::after_death(&raft.metrics(), contact).await,
            () = contact.silence(tick, ticks) => LostLeader::of_leader(&raft.metrics(), contact),
        };
        let Some(lost) = lost else { continue };
        // Once, however often it stands in vain.
        if logged.replace(lost.vote) != Some(lost.vote) {
            tracing::info!(leader = lost.leader, "the leader is lost; standing for election");
        }
        if let Err(fatal) = lost.campaign(raft, contact).await {
            tracing::debug!(%fatal, "this node has ended, too");
        }
    }
}

/// The place of a leader that seems lost.
struct LostLeader {
    leader: NodeId,
    address: String,
    /// What this node had voted when it noticed; another vote means that somebody stands.
    vote: Vote,
    /// When it had last been heard; a later request means that it is there.
    last: Option<Instant>,
    /// This node's place among the survivors.
    rank: u32,
}

impl LostLeader {
    /// `None` without another node that leads, or without a vote of this one.
    fn of_leader(metrics: &Metrics, contact: &LeaderContact) -> Option<Self> {
        let now = metrics.borrow_watched();
        let leader = now.current_leader.filter(|leader| *leader != now.id)?;
        let membership = now.membership_config.membership();
        let address = membership.get_node(&leader)?.raft_address.clone();
        let survivors: BTreeSet<_> = membership.voter_ids().filter(|id| *id != leader).collect();
        let rank = u32::try_from(survivors.iter().position(|id| *id == now.id)?).ok()?;
        Some(Self { leader, address, vote: now.vote, last: contact.last(), rank })
    }

    /// `None` if the leader has a stream to this node, or its process still runs.
    async fn after_death(metrics: &Metrics, contact: &LeaderContact) -> Option<Self> {
        let lost = Self::of_leader(metrics, contact)?;
        let is_dead = !contact.streams.lock().contains_key(&lost.leader) && is_gone(&lost.address).await;
        is_dead.then_some(lost)
    }

    /// Stands for election until somebody does, or the leader is heard again.
    async fn campaign<S: Store>(
        &self,
        raft: &Group<S>,
        contact: &LeaderContact,
    ) -> Result<(), Fatal<TypeConfig>> {
        let mut metrics = raft.metrics();
        self.end_lease(raft).await?;
        let mut pause = STAGGER * self.rank;
        for candidacy in 0..=CANDIDACIES_MAX {
            if self.vote_changes(&mut metrics, pause).await || contact.last() != self.last {
                break;
            }
            if candidacy < CANDIDACIES_MAX {
                self.end_lease(raft).await?;
                raft.trigger().elect(true).await?;
            }
            pause = RETRY_AFTER * 2_u32.pow(candidacy);
        }
        Ok(())
    }

    /// openraft has no call for this. But a node that learns that its leader hands over to another one ends the lease, and does
    /// no more.
    async fn end_lease<S: Store>(&self, raft: &Group<S>) -> Result<(), Fatal<TypeConfig>> {
        let handed_over = TransferLeaderRequest::new(self.vote, self.leader, None);
        // The refusals that it may answer are for the node that is to lead.
        raft.handle_transfer_leader(handed_over).await.map(drop)
    }

    /// Whether somebody stands for election `within` that time.
    async fn vote_changes(&self, metrics: &mut Metrics, within: Duration) -> bool {
        let until = Instant::now() + within;
        while metrics.borrow_watched().vote == self.vote {
            if !matches!(timeout_at(until, metrics.changed()).await, Ok(Ok(()))) {
                return false;
            }
        }
        true
    }
}

/// Whether nobody answers at an address any more.
async fn is_gone(address: &str) -> bool {
    for _ in 0..PROBES_MAX {
        let was_closed = match timeout(CONNECT_WITHIN, Socket::connect(address)).await {
            Ok(Ok(mut socket)) => timeout(ALIVE_AFTER, socket.has_begun()).await.is_ok(),
            Ok(Err(error)) if error.kind() == ConnectionRefused => return true,
            Ok(Err(error)) => matches!(error.kind(), ConnectionReset | ConnectionAborted),
            Err(_) => false,
        };
        if !was_closed {
            return false;
        }
        // A dying process closes its sockets one after the other.
        sleep(Duration::from_millis(1)).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_speaks_now_and_then_is_not_silent() {
        let contact = Arc::new(LeaderContact::default());
        let speaker = Arc::clone(&contact);
        let speaking = async move {
            for _ in 0..20 {
                sleep(4 * TICK).await;
                speaker.request();
            }
        };
        let began = Instant::now();
        tokio::join!(contact.silence(TICK, 9), speaking);
        // It spoke last after 80 ticks.
        let ticks = began.elapsed().as_millis() / TICK.as_millis();
        assert!((88..=90).contains(&ticks), "{ticks} ticks");
    }

    #[test]
    fn a_peer_is_cut_off_with_its_last_stream() {
        let contact = Arc::new(LeaderContact::default());
        let (first, second) = (contact.stream(3), contact.stream(3));
        drop(first);
        assert!(contact.streams.lock().contains_key(&3));
        drop(second);
        assert!(contact.streams.lock().is_empty());
    }
}
