//! Tests the election state machine without I/O.

mod properties;
mod scripts;

use std::time::Duration;

use openraft::ServerState;
use pi_raft::election::{Action, ElectionMachine, Event, Observation};
use pi_raft::types::{LogId, Vote};
use pi_raft::{NodeId, Timing};
use tokio::time::Instant;

/// A state machine with default timing, its clock, and what openraft would report to it.
struct Node {
    election: ElectionMachine,
    raft: Observation,
    started: Instant,
    now: Instant,
}

/// The log entry with this index. All entries have one term.
fn entry(index: u64) -> Option<LogId> {
    Some(LogId::new(1.into(), index))
}

impl Node {
    /// Starts a voter of nodes 1 to 3 that followed node 1 in term 1, and has entries up to 10.
    fn start(id: NodeId) -> Self {
        let now = Instant::now();
        let vote = Vote::new_committed(1, 1);
        let raft = Observation {
            role: ServerState::Follower,
            vote,
            voters: vec![1, 2, 3],
            last_log: entry(10),
            committed: entry(10),
            replicated: None,
            majority_heard_at: None,
        };

        let election = ElectionMachine::new(id, Timing::default(), Some(vote), now);
        let mut node = Self { election, raft, started: now, now };
        node.step(Event::ListenerOpened);
        node
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        self.election.step(Event::Observed(self.raft.clone()), self.now);
        self.election.step(event, self.now)
    }

    /// Advances the clock to the next deadline and ticks, unless that is after `end`.
    fn tick_until(&mut self, end: Instant) -> Option<Vec<Action>> {
        let deadline = self.election.deadline(self.now).max(self.now);
        self.now = deadline.min(end);
        if deadline > end {
            return None;
        }

        let actions = self.step(Event::Tick);
        assert!(self.election.deadline(self.now) > self.now, "a tick must not be due again immediately");
        Some(actions)
    }

    /// Lets `time` pass, with punctual ticks.
    fn wait(&mut self, time: Duration) -> Vec<Action> {
        let end = self.now + time;
        std::iter::from_fn(|| self.tick_until(end)).flatten().collect()
    }
}
