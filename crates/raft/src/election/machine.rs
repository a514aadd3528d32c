//! The election state machine of one node: decides when it sends heartbeats, starts an election
//! and grants pre-votes. It does no I/O and reads no clock, so tests can script it. `adapter.rs`
//! connects it to openraft, and `event.rs` explains its input and its output.
//!
//! A *pre-vote* is a trial vote that raises no term, and a *campaign* is a series of requests for
//! pre-votes. A `Vote` is a term and the node voted for. It is `committed` once that node has won,
//! and then identifies the leader. Votes compare by term, and within a term a committed one is
//! greater. A *hand-over* is a planned transfer of leadership. A node *gives up* when it stops
//! waiting for its leader or candidate, and *supports* a candidate by granting its pre-vote.
//!
//! ```text
//!                     timeout, or the leader is dead
//!       Following ─────────────────────────────────────► Campaigning
//!        │  ▲  ▲                                           │     ▲
//!        │  │  │                 time is up, or the node   │     │ timeout
//!   has  │  │  │                 supports a rival          ▼     │
//!   won  │  │  └─── a leader's request, also in a campaign ─ GivenUp
//!        │  └─ saved ── Voting ◄── a new vote, in any state
//!        ▼
//!     Leading ────► HandingOver
//! ```
//!
//! A node grants pre-votes only after it has given up on its own leader or candidate. So a majority
//! must have given up before an election starts: one mistaken follower cannot depose a leader, and
//! a slow election is not overtaken by the next one.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::ServerState;
use tokio::time::Instant;

use super::event::{Action, Event, Observation};
use super::timeouts::{Timeouts, Timing};
use crate::types::{LogId, NodeId, Vote};

/// The delay between the campaigns of two followers, which start in the order of their ids. If
/// enough other voters are up, two simultaneous candidates could each win a majority of pre-votes
/// without the other's, and then split the vote.
const STAGGER: Duration = Duration::from_millis(20);
/// The first delay between a campaign's attempts; it doubles each time. Retries are needed because
/// the other followers refuse until they notice the loss too.
const RETRY_AFTER: Duration = Duration::from_millis(25);
/// How long a campaign makes attempts.
const CAMPAIGN_LENGTH: Duration = Duration::from_millis(750);

/// One node's part in elections.
#[derive(Debug)]
pub struct ElectionMachine {
    node_id: NodeId,
    state: State,
    timeouts: Timeouts,
    /// This node's newest vote, even if it is not durable yet. `raft.vote` lags until it is.
    vote: Vote,
    /// openraft's state at the last `Event::Observed`.
    raft: Observation,
    inbox: Inbox,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Waits for the leader or candidate of the newest vote. That candidate may be this node.
    Following(ElectionTimer),
    /// Saves a new vote. No timeout runs, so that a slow disk on this node causes no election.
    Voting { since: Instant },
    /// Has no leader, and grants pre-votes. A voter campaigns when the timer expires.
    GivenUp(ElectionTimer, Vacancy),
    /// Asks for pre-votes.
    Campaigning(Campaign, Vacancy),
    /// Sends heartbeats.
    Leading(Leadership),
    /// Still leads by Raft's rules, but sends no heartbeats and waits for a successor.
    HandingOver,
}

/// A stopwatch for the time without a request from a leader. `advance_timer` advances it.
#[derive(Clone, Copy, Debug)]
struct ElectionTimer {
    /// The time counted so far. The node gives up when this reaches the election timeout.
    elapsed: Duration,
    counted_until: Instant,
}

/// What a node has done since it gave up waiting for its leader or candidate.
#[derive(Clone, Copy, Debug, Default)]
struct Vacancy {
    /// The number of campaigns that it has started.
    campaigns: u32,
    /// The highest term for which it has granted a pre-vote.
    supported_term: u64,
    /// Whether it has postponed its campaign for a rival that ranks higher.
    has_yielded: bool,
}

/// The schedule of one campaign, which asks for pre-votes repeatedly.
#[derive(Clone, Copy, Debug)]
struct Campaign {
    next_attempt: Instant,
    /// The delay between the next attempt and the one after it.
    pause: Duration,
    ends: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Leadership {
    next_heartbeat: Instant,
    /// When a majority last advanced in the log, or no entry was pending.
    progressed_at: Instant,
}

/// What this node knows about its incoming connections and requests.
#[derive(Debug, Default)]
struct Inbox {
    /// Whether this node's listener accepts peers.
    is_open: bool,
    /// How many append streams each peer has open to this node.
    streams: BTreeMap<NodeId, usize>,
    /// The vote and the time of the leader's last request.
    last_request: Option<(Vote, Instant)>,
    /// The vote of the last leader that has *resigned*, that is, announced a hand-over.
    resigned: Option<Vote>,
    /// The number of received heartbeats that openraft has not answered yet.
    waiting_heartbeats: usize,
}

impl ElectionTimer {
    fn begin(now: Instant) -> Self {
        Self { elapsed: Duration::ZERO, counted_until: now }
    }
}

impl ElectionMachine {
    /// A node that has just started with the `stored` vote.
    pub fn new(node_id: NodeId, timing: Timing, stored: Option<Vote>, now: Instant) -> Self {
        // A node that has never voted starts with term 0 and node id 0, which names no node.
        let vote = stored.unwrap_or_else(|| Vote::new(0, 0));
        let raft = Observation {
            role: ServerState::Learner,
            vote,
            voters: Vec::new(),
            last_log: None,
            committed: None,
            replicated: None,
            majority_heard_at: None,
        };
        let state = State::Following(ElectionTimer::begin(now));
        Self { node_id, state, timeouts: Timeouts::new(timing, now), vote, raft, inbox: Inbox::default() }
    }

    /// Handles one event, and returns what to do.
    pub fn step(&mut self, event: Event, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Tick => actions.extend(self.tick(now)),
            Event::Observed(raft) => self.observe(raft, now),

            Event::SavingVote(vote) => (self.vote, self.state) = (vote, State::Voting { since: now }),
            Event::SavedVote => self.finish_voting(now),

            Event::ListenerOpened => self.open_inbox(now),
            Event::ListenerClosed => self.close_inbox(now),
            Event::StreamOpened(from) => *self.inbox.streams.entry(from).or_default() += 1,
            Event::StreamClosed(from) => actions.extend(self.close_stream(from)),

            Event::LeaderRequest(vote) => self.hear_leader(vote, now),
            Event::LeaderResigned(vote) => self.note_resignation(vote),
            Event::LeaderDead(vote) => self.lose_leader(vote, now),
            Event::HeartbeatWaits => self.inbox.waiting_heartbeats += 1,
            Event::HeartbeatEnded => self.end_heartbeat(now),

            Event::PreVoteRequested { vote, last_log } => actions.extend(self.pre_vote(vote, last_log, now)),
            Event::VoteRequested => actions.extend(self.wants_successor(now).then_some(Action::IgnoreLease)),

            Event::HandOver => self.hand_over(),
            Event::RuntimeLate(delay) => actions.extend(self.standby_heartbeats(delay)),
        }
        actions
    }

    /// When the next [`Event::Tick`] is due.
    pub fn deadline(&self, now: Instant) -> Instant {
        match self.state {
            State::Following(timer) | State::GivenUp(timer, _) => {
                let remaining = self.timeouts.election(now).saturating_sub(timer.elapsed);
                timer.counted_until + remaining.min(self.tick_interval())
            }
            State::Campaigning(campaign, _) => campaign.next_attempt.min(campaign.ends),
            State::Leading(leadership) => leadership.next_heartbeat,
            State::Voting { .. } | State::HandingOver => now + self.tick_interval(),
        }
    }

    /// The newest vote, even if it is not durable yet.
    pub fn vote(&self) -> Vote {
        self.vote
    }

    /// The vote for another node that this node is saving. openraft reports its former role until
    /// that vote is durable, which on a hanging disk is never.
    pub fn saving_vote_for_peer(&self) -> Option<Vote> {
        let is_saving = matches!(self.state, State::Voting { .. });
        (is_saving && self.vote.leader_id.voted_for != self.node_id).then_some(self.vote)
    }

    /// Whether this node has made way for a rival. Pre-votes that it has asked for earlier must not
    /// count then. With slow links, they would start several elections at once, and split the vote.
    pub fn has_yielded(&self) -> bool {
        matches!(self.state, State::GivenUp(_, vacancy) if vacancy.has_yielded)
    }

    /// How long a leader accepts writes and holds reads without an answer from a majority.
    pub fn majority_timeout(&self, now: Instant) -> Duration {
        self.timeouts.majority_timeout(now)
    }

    /// How long this leader has had pending entries while no majority advanced in the log. Zero for
    /// other nodes.
    pub fn commit_wait(&self, now: Instant) -> Duration {
        match self.state {
            State::Leading(leadership) if self.has_pending_entries() => now - leadership.progressed_at,
            _ => Duration::ZERO,
        }
    }

    /// The name of the current state.
    pub fn state(&self) -> &'static str {
        match self.state {
            State::Following(_) => "following",
            State::Voting { .. } => "voting",
            State::GivenUp(..) => "given up",
            State::Campaigning(..) => "campaigning",
            State::Leading(_) => "leading",
            State::HandingOver => "handing over",
        }
    }

    fn tick_interval(&self) -> Duration {
        (self.timeouts.timing.heartbeat() / 2).max(Duration::from_millis(1))
    }

    fn tick(&mut self, now: Instant) -> Option<Action> {
        let is_waiting = matches!(self.state, State::Following(_) | State::GivenUp(..));
        // The only voter has no other leader to wait for, so it needs no timeout.
        if is_waiting && self.raft.role == ServerState::Follower && self.is_only_voter() {
            self.state = State::Following(ElectionTimer::begin(now));
            return Some(Action::ElectSelf);
        }

        if self.advance_timer(now) >= self.timeouts.election(now) {
            self.give_up(now);
        }

        let lost_leader = self.other_leader().map(|_| self.vote);
        match &mut self.state {
            State::Campaigning(campaign, vacancy) if now >= campaign.ends => {
                self.state = State::GivenUp(ElectionTimer::begin(now), *vacancy);
                None
            }
            State::Campaigning(campaign, _) if now >= campaign.next_attempt => {
                campaign.next_attempt = now + campaign.pause;
                campaign.pause = CAMPAIGN_LENGTH.min(2 * campaign.pause);
                Some(Action::Campaign { lost_leader })
            }
            State::Leading(leadership) if now >= leadership.next_heartbeat => {
                leadership.next_heartbeat = now + self.timeouts.timing.heartbeat();
                Some(Action::SendHeartbeats)
            }
            _ => None,
        }
    }

    /// Advances the election timer, and returns its value. Zero if it does not run.
    fn advance_timer(&mut self, now: Instant) -> Duration {
        let interval = self.tick_interval();
        let (State::Following(timer) | State::GivenUp(timer, _)) = &mut self.state else {
            return Duration::ZERO;
        };

        // Count the time only while this node could have received the leader's requests. A closed
        // listener or a blocked heartbeat resets the timer. A late tick means that this node was
        // stalled itself, so each tick counts for at most one interval.
        if self.inbox.is_open && self.inbox.waiting_heartbeats == 0 {
            timer.elapsed += (now - timer.counted_until).min(interval);
            timer.counted_until = now;
        } else {
            *timer = ElectionTimer::begin(now);
        }
        timer.elapsed
    }

    fn restart_timer(&mut self, now: Instant) {
        if let State::Following(timer) | State::GivenUp(timer, _) = &mut self.state {
            *timer = ElectionTimer::begin(now);
        }
    }

    /// Stops waiting for the leader or candidate, and campaigns if this node is a voter.
    fn give_up(&mut self, now: Instant) {
        let vacancy = match self.state {
            State::GivenUp(_, vacancy) => vacancy,
            State::Following(_) if self.vote.committed => Vacancy::default(),
            State::Following(_) => {
                // No node has won the election of the newest vote, perhaps for lack of time.
                // Recording the expired timeout as a delay lengthens the next one.
                self.timeouts.delays.record(self.timeouts.election(now), now);
                Vacancy::default()
            }
            _ => return,
        };

        // This node's place among the remaining voters delays its campaign. A learner has none.
        let lost = self.other_leader();
        let mut survivors = self.raft.voters.iter().filter(|id| Some(**id) != lost);
        self.state = match survivors.position(|id| *id == self.node_id) {
            Some(place) => {
                let start = now + STAGGER * place as u32;
                let campaign =
                    Campaign { next_attempt: start, pause: RETRY_AFTER, ends: start + CAMPAIGN_LENGTH };
                let campaigns = vacancy.campaigns + 1;
                State::Campaigning(campaign, Vacancy { campaigns, has_yielded: false, ..vacancy })
            }
            None => State::GivenUp(ElectionTimer::begin(now), vacancy),
        };
    }

    /// Stores openraft's state, and starts or stops leading if the role has changed.
    fn observe(&mut self, raft: Observation, now: Instant) {
        let before = std::mem::replace(&mut self.raft, raft);
        // openraft still reports its old role and vote while a newer vote is being saved.
        let leads = self.raft.role == ServerState::Leader && self.raft.vote.leader_id == self.vote.leader_id;
        // Progress restarts the clock of `commit_wait`: an entry was committed, or a majority has
        // stored more entries. It also restarts if no entry was pending, or the first write after
        // an idle hour would seem to have waited for that hour.
        let has_progressed = before.committed != self.raft.committed
            || before.replicated < self.raft.replicated
            || before.last_log <= before.committed;

        match &mut self.state {
            State::Voting { .. } => {}
            State::Leading(_) | State::HandingOver if !leads => {
                self.state = State::Following(ElectionTimer::begin(now));
            }
            State::Leading(leadership) => {
                if has_progressed {
                    leadership.progressed_at = now;
                }
                // A majority has answered again. Until now, the leader had to rely on the answer to
                // its request of time `earlier`. Record that age, so that the majority timeout
                // grows to outlast such gaps, and a slow but healthy leader keeps accepting writes.
                if let (Some(earlier), Some(later)) = (before.majority_heard_at, self.raft.majority_heard_at)
                    && earlier != later
                {
                    self.timeouts.answer_ages.record(now - earlier, now);
                }
            }
            State::Following(_) | State::GivenUp(..) | State::Campaigning(..) if leads => {
                self.state = State::Leading(Leadership { next_heartbeat: now, progressed_at: now });
            }
            _ => {}
        }
    }

    fn finish_voting(&mut self, now: Instant) {
        let State::Voting { since } = self.state else { return };

        // The other nodes will now save a vote too, which probably takes as long as it did here. So
        // lengthen the timeouts.
        self.timeouts.delays.record(now - since, now);
        self.state = State::Following(ElectionTimer::begin(now));
    }

    /// A node that has just started has no contact with a leader yet. It counts as having given up,
    /// so that an election in progress gets its pre-vote without waiting for a timeout.
    fn open_inbox(&mut self, now: Instant) {
        self.inbox.is_open = true;
        if let State::Following(_) = self.state {
            self.state = State::GivenUp(ElectionTimer::begin(now), Vacancy::default());
        }
    }

    /// Ends a campaign, because without a listener this node cannot tell whether a leader exists.
    fn close_inbox(&mut self, now: Instant) {
        self.inbox.is_open = false;
        if let State::Campaigning(_, vacancy) = self.state {
            self.state = State::GivenUp(ElectionTimer::begin(now), vacancy);
        }
    }

    /// Probes the leader when its last stream has closed. The streams of a dead process close
    /// immediately, so this detects it sooner than the election timeout.
    fn close_stream(&mut self, from: NodeId) -> Option<Action> {
        let open = self.inbox.streams.get_mut(&from)?;
        *open -= 1;
        if *open > 0 {
            return None;
        }

        self.inbox.streams.remove(&from);
        (self.other_leader() == Some(from)).then_some(Action::ProbeLeader(self.vote))
    }

    /// Gives up without waiting for the timeout, because a probe has found the leader of `vote`
    /// dead. A probe takes time, so its result is ignored if this node has another vote by now.
    fn lose_leader(&mut self, vote: Vote, now: Instant) {
        // A leader that has opened a new stream is alive, even if its listener is closed.
        let has_stream = self.inbox.streams.contains_key(&vote.leader_id.voted_for);
        if vote == self.vote && !has_stream && self.inbox.is_open {
            self.give_up(now);
        }
    }

    fn hear_leader(&mut self, vote: Vote, now: Instant) {
        // A leader that has resigned may still retry its entries, which must not delay an election.
        let is_current = vote >= self.vote && self.inbox.resigned != Some(vote);
        if !is_current {
            return;
        }

        // Gaps between one leader's requests lengthen the election timeout, unless a gap is so long
        // that it was a failure.
        if let Some((previous, at)) = self.inbox.last_request.replace((vote, now))
            && previous == vote
            && now - at < self.timeouts.timing.delay_max()
        {
            self.timeouts.delays.record(now - at, now);
        }
        if let State::Following(_) | State::GivenUp(..) | State::Campaigning(..) = self.state {
            self.state = State::Following(ElectionTimer::begin(now));
        }
    }

    fn note_resignation(&mut self, vote: Vote) {
        if vote >= self.vote {
            self.inbox.resigned = Some(vote);
        }
    }

    fn end_heartbeat(&mut self, now: Instant) {
        self.inbox.waiting_heartbeats = self.inbox.waiting_heartbeats.saturating_sub(1);
        self.restart_timer(now);
    }

    /// Decides on a pre-vote. If two nodes campaign concurrently, only the one that ranks lower
    /// grants the other's, so they do not split the vote. The more recent log ranks higher, and
    /// with equal logs the lower node id.
    fn pre_vote(&mut self, vote: Vote, last_log: Option<LogId>, now: Instant) -> Option<Action> {
        let could_win = vote >= self.raft.vote && last_log >= self.raft.last_log;
        if !could_win || !self.wants_successor(now) {
            return None;
        }

        // Only the first campaign refuses a rival. Otherwise a node that cannot win, for example
        // behind a firewall, could refuse all others forever.
        let ranks_higher = last_log > self.raft.last_log || vote.leader_id.voted_for < self.node_id;
        if let State::Campaigning(campaign, vacancy) = &mut self.state
            && vacancy.campaigns == 1
            && !ranks_higher
        {
            // The rival has given up too and would grant this node's pre-vote, so ask immediately.
            campaign.next_attempt = now;
            return None;
        }

        // Postpone this node's own campaign, so that the candidate has time to win. Do so only once
        // per term, or a candidate that cannot win would postpone it forever.
        let term = vote.leader_id.term;
        if let State::GivenUp(_, vacancy) | State::Campaigning(_, vacancy) = self.state
            && term > vacancy.supported_term
        {
            let vacancy = Vacancy { supported_term: term, has_yielded: ranks_higher, ..vacancy };
            self.state = State::GivenUp(ElectionTimer::begin(now), vacancy);
        }
        Some(Action::GrantPreVote)
    }

    /// Whether this node would vote for a successor of its leader. If so, it overrides openraft,
    /// which refuses all candidates for several seconds after a leader's last request.
    fn wants_successor(&self, now: Instant) -> bool {
        match self.state {
            State::Following(_) | State::Voting { .. } => false,
            State::GivenUp(..) | State::Campaigning(..) => true,
            // A leader supports a successor only after twice the majority timeout. Twice, because
            // the target of a hand-over may need that long to ask for votes.
            State::Leading(_) | State::HandingOver => {
                let is_overdue = |heard_at| now - heard_at > 2 * self.majority_timeout(now);
                self.raft.majority_heard_at.is_some_and(is_overdue) && !self.is_only_voter()
            }
        }
    }

    fn hand_over(&mut self) {
        if let State::Leading(_) = self.state {
            self.state = State::HandingOver;
        }
    }

    /// Lets the transport's standby thread send heartbeats while this leader's runtime is late by
    /// `delay`. From `delay_max` on, the leader counts as stuck, and the followers must replace it.
    fn standby_heartbeats(&self, delay: Duration) -> Option<Action> {
        let leads = matches!(self.state, State::Leading(_)) && self.vote.committed;
        (leads && delay < self.timeouts.timing.delay_max())
            .then_some(Action::SendStandbyHeartbeats(self.vote))
    }

    /// The leader that the newest vote names, unless that is this node.
    fn other_leader(&self) -> Option<NodeId> {
        let leader = self.vote.leader_id.voted_for;
        (self.vote.committed && leader != self.node_id).then_some(leader)
    }

    fn is_only_voter(&self) -> bool {
        self.raft.voters == [self.node_id]
    }

    fn has_pending_entries(&self) -> bool {
        self.raft.last_log > self.raft.committed
    }
}
