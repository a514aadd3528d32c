//! Connects the election state machine to openraft, the clock and the transport.
//!
//! [`ElectionMachine`] decides when this node sends heartbeats, starts an election and grants a
//! *pre-vote*, a trial vote that raises no term. [`SharedElectionMachine`] puts it behind a lock.
//! [`Elections`] sends it events and carries out its actions: `Replica` spawns [`Elections::run`]
//! to drive the timers, and `pi-transport` reports the requests of peers.
//!
//! A `Vote` is a term and the node voted for. It is `committed` once that node has won, and then
//! identifies the leader. A *hand-over* is a planned transfer of leadership.
//!
//! Every workaround for openraft's elections is here. `crates/raft/PITFALLS.md` has the
//! details, under the numbers in parentheses.
//!
//! - openraft's timers are also its deadlines for requests, which a slow disk would miss (P15).
//!   `configure` makes them long, and `run` has short timers of its own.
//! - A follower refuses votes during a *lease*, the time after it has last heard its leader. With
//!   long timers, that delays each failover (P22). `campaign`, `pre_vote` and `vote` bypass it.
//! - openraft reports its old role while it saves a vote (P23). `leader` and `leads` correct that.
//! - A leader without a majority must pause its heartbeats, but openraft's own pause also stops its
//!   entries (P27). `pauses_heartbeats` is used instead.
//! - openraft starts an election whenever pre-votes succeed, even if it then abandons an earlier
//!   one, or this node supports a rival by then. `PendingVotes` prevents both.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::InstantOf;
use openraft::{Config, Instant as _, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::event::{Action, Event, Observation};
use super::machine::ElectionMachine;
use super::timeouts::Timing;
use crate::Group;
use crate::types::{LogId, Member, NodeId, TypeConfig, Vote};

type Append = AppendEntriesRequest<TypeConfig>;
type Metrics = RaftMetrics<TypeConfig>;
type OpenraftInstant = InstantOf<TypeConfig>;
type OpenraftResult<T> = Result<T, Fatal<TypeConfig>>;

/// openraft's settings for elections. Its timers serve only as deadlines for requests, and to start
/// an election if ours do not.
pub(crate) fn configure(timing: &Timing) -> Config {
    // An append's deadline is openraft's heartbeat interval, and a vote's its minimum election
    // timeout. The transport waits for only three quarters of each (openraft's `soft_ttl`). The
    // factor 4 / 3 makes up for that, so a candidate waits for a vote for the whole `patience_ms`.
    // The `+ 1` makes up for the rounding. openraft's lease is its maximum election timeout. With
    // the default settings, the three values are 3,000, 4,001 and 4,301 ms.
    let append_deadline_ms = timing.heartbeat_ms.max(timing.patience_ms);
    let vote_deadline_ms = timing.election_min_ms.max(append_deadline_ms * 4 / 3 + 1);
    let lease_ms = vote_deadline_ms + (timing.election_max_ms - timing.election_min_ms);

    Config {
        enable_heartbeat: false,
        heartbeat_interval: append_deadline_ms,
        election_timeout_min: vote_deadline_ms,
        election_timeout_max: lease_ms,
        // A partitioned node must not force an election when it reconnects.
        enable_pre_vote: Some(true),
        // A restarted leader must win an election again.
        enable_leader_restore: Some(false),
        ..Config::default()
    }
}

/// The last entry that a majority of each set of voters has; see [`Observation::replicated`].
fn replicated(metrics: &Metrics) -> Option<LogId> {
    let known = metrics.replication.as_ref()?;
    let voter_sets = metrics.membership_config.membership().get_joint_config();
    voter_sets.iter().map(|voters| last_at_majority(voters, known)).min()?
}

/// The last entry that a majority of `voters` has. `known` has the last entry of each node. If
/// three voters have the entries up to 5, 7 and 9, a majority has entry 7.
fn last_at_majority(voters: &BTreeSet<NodeId>, known: &BTreeMap<NodeId, Option<LogId>>) -> Option<LogId> {
    let mut positions: Vec<_> = voters.iter().map(|id| known.get(id).copied().flatten()).collect();
    positions.sort_unstable();
    positions.into_iter().nth_back(voters.len() / 2)?
}

/// The state machine behind a lock. The log store needs it before openraft has started.
#[derive(Debug)]
pub(crate) struct SharedElectionMachine {
    machine: Mutex<ElectionMachine>,
    timing: Timing,
    /// The same moment as openraft's instant and as tokio's, for converting between them.
    started: (OpenraftInstant, Instant),
    /// Wakes [`Elections::run`] when an event has brought the deadline forward.
    is_due_sooner: Notify,
    /// The vote of the leader that is suspected to be dead. `Elections::listen` probes its process.
    suspect: watch::Sender<Option<Vote>>,
}

impl SharedElectionMachine {
    pub(crate) fn new(node_id: NodeId, timing: Timing, stored: Option<Vote>) -> Arc<Self> {
        let machine = Mutex::new(ElectionMachine::new(node_id, timing.clone(), stored, Instant::now()));
        Arc::new(Self {
            machine,
            timing,
            started: (OpenraftInstant::now(), Instant::now()),
            is_due_sooner: Notify::new(),
            suspect: watch::Sender::new(None),
        })
    }

    /// Passes `event` to the state machine. The caller must carry out the returned actions, except
    /// `ProbeLeader`, which is passed to `Elections::listen` here.
    pub(crate) fn step(&self, event: Event) -> Vec<Action> {
        let mut machine = self.machine.lock();
        let now = Instant::now();
        let deadline = machine.deadline(now);
        let actions = machine.step(event, now);

        if machine.deadline(now) < deadline {
            self.is_due_sooner.notify_one();
        }
        for action in &actions {
            if let Action::ProbeLeader(vote) = action {
                self.suspect.send_replace(Some(*vote));
            }
        }
        actions
    }

    /// Sends the state machine the event `begin` now, and `end` when the result is dropped.
    fn during(self: &Arc<Self>, begin: Event, end: Event) -> StepOnDrop {
        self.step(begin);
        StepOnDrop(Arc::clone(self), end)
    }
}

/// Sends its event to the state machine when it is dropped.
#[derive(Debug)]
struct StepOnDrop(Arc<SharedElectionMachine>, Event);

impl Drop for StepOnDrop {
    fn drop(&mut self) {
        self.0.step(self.1.clone());
    }
}

/// Counts as an open append stream until it is dropped.
#[derive(Debug)]
pub struct OpenStream {
    /// The peer that opened the stream.
    pub from: NodeId,
    _open: StepOnDrop,
}

/// Why a candidate asks for votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidacy {
    /// The candidate has no leader, or has given up on it.
    Campaign,
    /// The leader has chosen the candidate as its successor.
    HandOver,
}

/// A replica's elections; cheap to clone. The transport passes peers' requests through it.
#[derive(Clone)]
pub struct Elections {
    group: Group,
    shared: Arc<SharedElectionMachine>,
}

/// Timers and leadership.
impl Elections {
    pub(crate) fn new(group: Group, shared: Arc<SharedElectionMachine>) -> Self {
        Self { group, shared }
    }

    /// Sends the state machine its ticks, and carries out their actions. Ends when openraft does.
    pub(crate) async fn run(self) -> OpenraftResult<()> {
        let mut last_logged_leader = None;
        loop {
            self.group.metrics().borrow_watched().running_state.clone()?;

            for action in self.observe_and_step(Event::Tick) {
                match action {
                    Action::SendHeartbeats if self.pauses_heartbeats() => {}
                    Action::SendHeartbeats => self.group.trigger().heartbeat().await?,
                    // The argument of `elect` says whether to ask for pre-votes first.
                    Action::ElectSelf => self.group.trigger().elect(false).await?,
                    Action::Campaign { lost_leader } => {
                        // Log once per lost leader, not for every attempt.
                        if let Some(lost) = lost_leader
                            && last_logged_leader.replace(lost) != Some(lost)
                        {
                            let leader = lost.leader_id.voted_for;
                            tracing::info!(leader, "lost contact with the leader; starting an election");
                        }
                        self.campaign(lost_leader).await?;
                    }
                    // A tick never yields these actions.
                    Action::SendStandbyHeartbeats(_)
                    | Action::ProbeLeader(_)
                    | Action::GrantPreVote
                    | Action::IgnoreLease => {}
                }
            }

            let deadline = self.shared.machine.lock().deadline(Instant::now());
            _ = timeout_at(deadline, self.shared.is_due_sooner.notified()).await;
        }
    }

    async fn campaign(&self, lost_leader: Option<Vote>) -> OpenraftResult<()> {
        // openraft asks for no pre-votes during the old leader's lease, and has no call to end it.
        // But a node ends the lease when it learns of a hand-over to another node. So pretend that
        // the old leader has announced a hand-over to itself.
        if let Some(vote) = lost_leader {
            let transfer = TransferLeaderRequest::new(vote, vote.leader_id.voted_for, None);
            _ = self.group.handle_transfer_leader(transfer).await?;
        }
        self.group.trigger().elect(true).await
    }

    fn observe_and_step(&self, event: Event) -> Vec<Action> {
        self.shared.step(Event::Observed(self.observe()));
        self.shared.step(event)
    }

    fn observe(&self) -> Observation {
        let last_log = self.group.data_metrics().borrow_watched().last_log;
        let metrics = self.group.metrics();
        let metrics = metrics.borrow_watched();

        Observation {
            role: metrics.state,
            vote: metrics.vote,
            voters: metrics.membership_config.voter_ids().collect(),
            last_log,
            committed: metrics.local_committed,
            replicated: replicated(&metrics),
            majority_heard_at: metrics.last_quorum_acked.map(|at| self.to_tokio(*at)),
        }
    }

    /// Converts openraft's opaque instant. It reads no clock, so equal instants stay equal.
    fn to_tokio(&self, at: OpenraftInstant) -> Instant {
        let (theirs, ours) = self.shared.started;
        ours + (at - theirs)
    }

    /// Starts to hand over to `to`. It cannot be cancelled: this node serves no further request in
    /// its term, even if `to` is never elected.
    pub(crate) async fn hand_over(&self, to: NodeId) -> OpenraftResult<()> {
        self.group.trigger().transfer_leader(to).await?;
        self.observe_and_step(Event::HandOver);
        Ok(())
    }

    /// The settings.
    pub fn timing(&self) -> &Timing {
        &self.shared.timing
    }

    /// This node's newest vote, even if it is not durable yet.
    pub fn newest_vote(&self) -> Vote {
        self.shared.machine.lock().vote()
    }

    /// How long this leader has had pending entries while no majority advanced in the log. Zero for
    /// other nodes. The node's status reports it, so that a stuck leader is noticed.
    pub fn commit_wait(&self) -> Duration {
        // The last tick may be a whole heartbeat interval ago.
        self.shared.step(Event::Observed(self.observe()));
        self.shared.machine.lock().commit_wait(Instant::now())
    }

    /// How long this leader accepts writes without an answer from a majority: 600 ms to 3 s by
    /// default.
    pub(crate) fn majority_timeout(&self) -> Duration {
        self.shared.machine.lock().majority_timeout(Instant::now())
    }

    /// The vote for another node that this node is still saving, if any.
    pub(crate) fn saving_vote_for_peer(&self) -> Option<Vote> {
        self.shared.machine.lock().saving_vote_for_peer()
    }

    /// The leader as far as this node knows.
    pub(crate) fn leader(&self, metrics: &Metrics) -> Option<NodeId> {
        match self.saving_vote_for_peer() {
            Some(vote) => vote.committed.then_some(vote.leader_id.voted_for),
            None => metrics.current_leader,
        }
    }

    /// Whether this node leads and has not voted for a successor.
    pub fn leads(&self, metrics: &Metrics) -> bool {
        metrics.state == ServerState::Leader && self.saving_vote_for_peer().is_none()
    }

    /// Whether this leader had answers from a majority, but none within [`Self::majority_timeout`].
    /// Never true for the only voter, which is a majority by itself.
    pub(crate) fn has_lost_majority(&self, metrics: &Metrics) -> bool {
        let Some(answered_at) = metrics.last_quorum_acked else { return false };
        let is_only_voter = metrics.membership_config.voter_ids().eq([metrics.id]);
        !is_only_voter && answered_at.elapsed() > self.majority_timeout()
    }

    /// Whether this leader must send no heartbeats now.
    ///
    /// The heartbeats of a leader that can send but not receive would keep the followers from ever
    /// electing another. So while no majority answers, it repeats a cycle of three of openraft's
    /// leases: it sends heartbeats during the first, and none during the other two. By default it
    /// sends for 4.3 s, in case the links have recovered, and then pauses for 8.6 s.
    pub(crate) fn pauses_heartbeats(&self) -> bool {
        let metrics = self.group.metrics();
        let metrics = metrics.borrow_watched();
        let unanswered = metrics.last_quorum_acked.map_or(Duration::ZERO, |acked| acked.elapsed());
        let leases = unanswered.as_millis() / u128::from(self.group.config().election_timeout_max);

        !leases.is_multiple_of(3) && self.has_lost_majority(&metrics)
    }

    /// Called by the transport's *standby thread*, which sends heartbeats while the node's tokio
    /// runtime is too busy to do so. `delay` is how late the runtime is. Returns the vote to put in
    /// those heartbeats, or `None` to send none. They pause with the regular heartbeats, or a busy
    /// leader without a majority would keep its followers from electing another.
    pub fn standby_vote(&self, delay: Duration) -> Option<Vote> {
        match self.observe_and_step(Event::RuntimeLate(delay))[..] {
            [Action::SendStandbyHeartbeats(vote)] if !self.pauses_heartbeats() => Some(vote),
            _ => None,
        }
    }
}

/// The requests of peers.
impl Elections {
    /// Lets this node campaign until the future is dropped. The transport runs it while it serves
    /// peers. `is_dead` probes a member's process.
    pub async fn listen<F: Future<Output = bool>>(&self, is_dead: impl Fn(Member) -> F) -> Infallible {
        let mut suspects = self.shared.suspect.subscribe();
        let _listening = self.shared.during(Event::ListenerOpened, Event::ListenerClosed);

        loop {
            // The sender lives as long as `self`.
            _ = suspects.changed().await;
            let Some(vote) = *suspects.borrow_and_update() else { continue };

            let membership = Arc::clone(&self.group.metrics().borrow_watched().membership_config);
            if let Some(leader) = membership.membership().get_node(&vote.leader_id.voted_for)
                && is_dead(leader.clone()).await
            {
                self.observe_and_step(Event::LeaderDead(vote));
            }
        }
    }

    /// Notes that `from` has opened an *append stream*, the long-lived RPC for a leader's entries
    /// or heartbeats. When the leader's last stream closes, `listen` probes its process.
    pub fn open_stream(&self, from: NodeId) -> OpenStream {
        OpenStream { from, _open: self.shared.during(Event::StreamOpened(from), Event::StreamClosed(from)) }
    }

    /// Notes an append request, with or without entries. One from the current leader restarts the
    /// election timer.
    pub fn note_request(&self, leader: Vote) {
        self.shared.step(Event::LeaderRequest(leader));
    }

    /// Lets openraft answer a request without entries. It does not wait for later entries to be
    /// synced, but does wait for a vote, a truncation or the installation of a snapshot. That delay
    /// is not the leader's fault, so the election timer does not run meanwhile.
    pub async fn heartbeat(&self, request: Append) -> OpenraftResult<AppendResult<TypeConfig>> {
        let _waiting = self.shared.during(Event::HeartbeatWaits, Event::HeartbeatEnded);
        self.group.append_entries(request).await.map_err(|RaftError::Fatal(fatal)| fatal)
    }

    /// Answers a pre-vote without openraft, which would refuse it for the length of its long lease.
    pub fn pre_vote(&self, request: &VoteRequest<TypeConfig>) -> VoteResponse<TypeConfig> {
        let observed = self.observe();
        let (vote, last_log) = (observed.vote, observed.last_log);
        self.shared.step(Event::Observed(observed));

        let event = Event::PreVoteRequested { vote: request.vote, last_log: request.last_log_id };
        VoteResponse::new(vote, last_log, self.shared.step(event).contains(&Action::GrantPreVote))
    }

    /// Lets openraft decide on a vote. The current leader's lease is ignored if the candidate is
    /// the target of a hand-over, or if this node has stopped waiting for that leader.
    pub async fn vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
        candidacy: Candidacy,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let has_given_up = self.observe_and_step(Event::VoteRequested).contains(&Action::IgnoreLease);
        if candidacy == Candidacy::HandOver || has_given_up {
            // Present the request as part of a hand-over by this node's current leader. The only
            // effect is that openraft ignores that leader's lease.
            request.leadership_transfer_from = Some(self.newest_vote());
        }
        self.group.vote(request).await
    }

    /// Handles the leader's announcement of a hand-over.
    pub async fn accept_hand_over(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> OpenraftResult<TransferLeaderResponse<TypeConfig>> {
        self.shared.step(Event::LeaderResigned(*request.from_leader()));
        self.group.handle_transfer_leader(request).await
    }
}

/// A candidate's requests for votes that have no answer yet.
///
/// A peer syncs a vote to its disk before it answers, but not a pre-vote. So its pre-vote for the
/// next term can arrive before its vote for the current one. openraft would then start a new
/// election, and abandon one that it is about to win. The transport therefore treats a peer's
/// pre-vote as refused while that peer's vote is pending, and also while this node
/// [has yielded](ElectionMachine::has_yielded).
#[derive(Debug, Default)]
pub struct PendingVotes {
    requests: Mutex<HashMap<NodeId, Weak<()>>>,
    elections: OnceLock<Arc<SharedElectionMachine>>,
}

/// Marks a request for a vote as pending until it is dropped.
#[derive(Debug)]
pub struct PendingVote {
    _alive: Arc<()>,
}

impl PendingVotes {
    /// Names this node's elections, which start after the transport.
    pub fn follow(&self, elections: &Elections) {
        _ = self.elections.set(Arc::clone(&elections.shared));
    }

    /// Notes a request for the vote of `peer`.
    pub fn begin(&self, peer: NodeId) -> PendingVote {
        let alive = Arc::default();
        self.requests.lock().insert(peer, Arc::downgrade(&alive));
        PendingVote { _alive: alive }
    }

    /// Whether a pre-vote that `peer` has granted may count.
    pub fn allow_pre_vote(&self, peer: NodeId) -> bool {
        let has_yielded = self.elections.get().is_some_and(|shared| shared.machine.lock().has_yielded());
        !has_yielded && self.requests.lock().get(&peer).is_none_or(|request| request.strong_count() == 0)
    }
}
