//! Starts an early election when a follower loses its leader.
//!
//! openraft waits for the leader's lease and then for the election timeout, about one second
//! without writes. This module ends the lease and campaigns sooner:
//! - immediately if the leader's process is dead: its streams end and its port refuses connections;
//! - after half that time if the leader sends nothing, because it is frozen, down or partitioned.
//!
//! **Invariant:** one mistaken follower cannot depose a leader. It uses Pre-Vote, which the others
//! refuse while the leader is active ([`LeaderContact::is_active`]), and it stops at the leader's
//! next request. Ending the lease is safe, because reads never rely on it.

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
use pi_raft::types::{NodeId, TypeConfig, Vote};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout, timeout_at};

/// A process that keeps a new connection open this long is alive. A dying one resets it.
const ALIVE_AFTER: Duration = Duration::from_millis(30);
/// The timeout for a probe's connection. A machine that is down does not even refuse it.
const CONNECT_WITHIN: Duration = Duration::from_millis(200);
/// Maximum probes, 1 ms apart, of a port that accepts connections and closes them. Then the leader
/// counts as dead: either it is still exiting, or only a proxy in front of it is left.
const PROBES_MAX: u32 = 20;
/// The delay between the campaigns of two followers, so that they do not split the vote.
const STAGGER: Duration = Duration::from_millis(20);
/// The first delay between a follower's attempts; it doubles each time. Retries are needed because
/// the other followers refuse until they notice the loss too.
const RETRY_AFTER: Duration = Duration::from_millis(25);
const ATTEMPTS_MAX: u32 = 5;
/// Missed heartbeats after which a leader is not active. Fewer than make a follower campaign.
const MISSED_MAX: u32 = 3;

type Metrics = WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>;

/// Tracks contact with the leader, the only peer that sends append requests.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    /// The time of the last append request.
    last: Mutex<Option<Instant>>,
    /// How many append streams each peer has open to this node.
    streams: Mutex<BTreeMap<NodeId, usize>>,
    /// Notified when a peer's last stream ends.
    disconnected: Notify,
}

/// Counts as an open append stream of `from` until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenStream {
    contact: Arc<LeaderContact>,
    pub(crate) from: NodeId,
}

impl LeaderContact {
    /// Records an append request.
    pub(crate) fn record_request(&self) {
        *self.last.lock() = Some(Instant::now());
    }

    /// Whether `leader` has an open stream and sent a request recently. If so, pre-votes must be
    /// refused. openraft's own check is not enough, because it does not renew an ended lease.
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

    /// Resolves after `ticks` ticks without a request. It counts ticks instead of elapsed time, so
    /// that a pause of this process is not blamed on the leader.
    async fn timed_out(&self, tick: Duration, ticks: u64) {
        let mut clock = interval(tick);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut idle, mut before) = (0, self.last());
        while idle < ticks {
            clock.tick().await;
            let last = self.last();
            idle = if last == before { idle + 1 } else { 0 };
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

/// Campaigns whenever the leader dies or stops sending. Runs as long as the node does.
pub(crate) async fn replace_lost_leaders(raft: &Group, contact: &LeaderContact) -> Infallible {
    let config = raft.config();
    let tick_ms = (config.heartbeat_interval / 2).max(1);
    let timeout_ms = (config.election_timeout_min + config.election_timeout_max) / 2;
    let (tick, ticks) = (Duration::from_millis(tick_ms), timeout_ms.div_ceil(tick_ms));
    let mut logged = None;
    loop {
        let lost = tokio::select! {
            () = contact.disconnected.notified() => LostLeader::after_death(&raft.metrics(), contact).await,
            () = contact.timed_out(tick, ticks) => LostLeader::of_leader(&raft.metrics(), contact),
        };
        let Some(lost) = lost else { continue };
        // Log once per lost leader, not for every campaign.
        if logged.replace(lost.vote) != Some(lost.vote) {
            tracing::info!(leader = lost.leader, "the leader is lost; standing for election");
        }
        if let Err(fatal) = lost.campaign(raft, contact).await {
            tracing::debug!(%fatal, "this node has ended, too");
        }
    }
}

/// A leader that seems lost, and this node's state when it noticed.
struct LostLeader {
    leader: NodeId,
    address: String,
    /// This node's vote. A change means that an election has started.
    vote: Vote,
    /// The time of the leader's last request. A change means that the leader is alive.
    last: Option<Instant>,
    /// This node's rank by id among the remaining voters.
    rank: u32,
}

impl LostLeader {
    /// `None` unless this node is a voter and follows a known leader.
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
        let is_dead =
            !contact.streams.lock().contains_key(&lost.leader) && is_process_dead(&lost.address).await;
        is_dead.then_some(lost)
    }

    /// Campaigns until an election starts, the leader sends a request or the attempts run out.
    async fn campaign(&self, raft: &Group, contact: &LeaderContact) -> Result<(), Fatal<TypeConfig>> {
        let mut metrics = raft.metrics();
        self.end_lease(raft).await?;
        let mut pause = STAGGER * self.rank;
        for attempt in 0..=ATTEMPTS_MAX {
            if self.vote_changes(&mut metrics, pause).await || contact.last() != self.last {
                break;
            }
            if attempt < ATTEMPTS_MAX {
                self.end_lease(raft).await?;
                raft.trigger().elect(true).await?;
            }
            pause = RETRY_AFTER * 2_u32.pow(attempt);
        }
        Ok(())
    }

    /// openraft has no call to end the lease. But that is the only effect of a leader transfer on a
    /// node that is not its target, so this fakes one.
    async fn end_lease(&self, raft: &Group) -> Result<(), Fatal<TypeConfig>> {
        let handed_over = TransferLeaderRequest::new(self.vote, self.leader, None);
        // Only the target of a transfer can refuse it.
        raft.handle_transfer_leader(handed_over).await.map(drop)
    }

    /// Waits up to `within` for this node's vote to change.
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

/// Whether the process at `address` is dead. `false` if that cannot be determined.
async fn is_process_dead(address: &str) -> bool {
    for _ in 0..PROBES_MAX {
        let was_closed = match timeout(CONNECT_WITHIN, Socket::connect(address)).await {
            Ok(Ok(mut socket)) => timeout(ALIVE_AFTER, socket.wait_for_data()).await.is_ok(),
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
    async fn each_request_restarts_the_leader_timeout() {
        let contact = Arc::new(LeaderContact::default());
        let leader = Arc::clone(&contact);
        let sending = async move {
            for _ in 0..20 {
                sleep(4 * TICK).await;
                leader.record_request();
            }
        };
        let began = Instant::now();
        tokio::join!(contact.timed_out(TICK, 9), sending);
        // The last request came after 80 ticks.
        let ticks = began.elapsed().as_millis() / TICK.as_millis();
        assert!((88..=90).contains(&ticks), "{ticks} ticks");
    }

    #[test]
    fn a_peer_is_disconnected_when_its_last_stream_ends() {
        let contact = Arc::new(LeaderContact::default());
        let (first, second) = (contact.stream(3), contact.stream(3));
        drop(first);
        assert!(contact.streams.lock().contains_key(&3));
        drop(second);
        assert!(contact.streams.lock().is_empty());
    }
}
