//! Property tests of `ElectionMachine`, which decides when a node starts an election (*campaigns*)
//! and when it grants a rival's trial vote (*pre-vote*).
//!
//! Each test runs a node through random events, and then makes it a follower of node 1 in term 100.
//! No state left over from those events may break the rule under test.

use std::time::Duration;

use openraft::ServerState;
use pi_raft::election::{Action, Event};
use pi_raft::types::Vote;
use proptest::prelude::*;

use super::{Node, entry};

/// The shortest and the longest election timeout with default timing.
const TIMEOUT_MIN: Duration = Duration::from_millis(450);
const TIMEOUT_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
enum Step {
    Event(Event),
    /// Begin to save a vote in the next term for the given node. With `true`, that node has won.
    Vote(u64, bool),
    Saved,
    Role(ServerState),
    Wait(Duration),
    /// Time passes without ticks.
    Freeze(Duration),
}

fn leaders() -> impl Strategy<Value = Vote> {
    (1..6_u64, 1..=3_u64).prop_map(|(term, node)| Vote::new_committed(term, node))
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let time = || (0..2_000_u64).prop_map(Duration::from_millis);
    let pre_vote = |(vote, log): (Vote, u64)| Event::PreVoteRequested {
        vote: Vote { committed: false, ..vote },
        last_log: entry(log),
    };
    let event = prop_oneof![
        leaders().prop_map(Event::LeaderRequest),
        leaders().prop_map(Event::LeaderResigned),
        leaders().prop_map(Event::LeaderDead),
        (leaders(), 9..12_u64).prop_map(pre_vote),
        (1..=3_u64).prop_map(Event::StreamOpened),
        (1..=3_u64).prop_map(Event::StreamClosed),
        Just(Event::HeartbeatEnded),
        Just(Event::HandOver),
    ];
    let roles = vec![ServerState::Follower, ServerState::Candidate, ServerState::Leader];
    let step = prop_oneof![
        4 => event.prop_map(Step::Event),
        1 => (1..=3_u64, any::<bool>()).prop_map(|(node, has_won)| Step::Vote(node, has_won)),
        2 => Just(Step::Saved),
        1 => prop::sample::select(roles).prop_map(Step::Role),
        2 => time().prop_map(Step::Wait),
        1 => time().prop_map(Step::Freeze),
    ];
    prop::collection::vec(step, 0..40)
}

impl Node {
    fn take(&mut self, step: Step) {
        match step {
            Step::Event(event) => _ = self.step(event),
            Step::Vote(node, committed) => {
                let term = self.election.vote().leader_id.term + 1;
                self.step(Event::SavingVote(Vote { committed, ..Vote::new(term, node) }));
            }
            Step::Saved => {
                self.step(Event::SavedVote);
                self.raft.vote = self.election.vote();
            }
            Step::Role(role) => self.raft.role = role,
            Step::Wait(time) => _ = self.wait(time),
            Step::Freeze(time) => self.now += time,
        }
    }

    /// Runs `steps`, and then makes the node follow node 1. Returns the leader's vote too.
    fn follower(id: u64, steps: Vec<Step>) -> (Self, Vote) {
        let mut node = Self::start(id);
        steps.into_iter().for_each(|step| node.take(step));

        let leader = Vote::new_committed(100, 1);
        node.raft.role = ServerState::Follower;
        node.step(Event::SavingVote(leader));
        node.take(Step::Saved);
        node.step(Event::LeaderRequest(leader));
        (node, leader)
    }

    /// Whether the node grants a pre-vote to `candidate`, whose log ends at index `log`.
    fn grants(&mut self, candidate: u64, log: u64) -> bool {
        let event = Event::PreVoteRequested { vote: Vote::new(101, candidate), last_log: entry(log) };
        self.step(event).contains(&Action::GrantPreVote)
    }

    /// Waits until the node campaigns. Returns false if it does not within `limit`.
    fn await_campaign(&mut self, limit: Duration) -> bool {
        let end = self.now + limit;
        while self.election.state() != "campaigning" && self.tick_until(end).is_some() {}
        self.election.state() == "campaigning"
    }
}

proptest! {
    #[test]
    fn a_follower_that_hears_its_leader_neither_campaigns_nor_supports_others(
        steps in steps(),
        gaps_ms in prop::collection::vec(0..TIMEOUT_MIN.as_millis() as u64, 1..20),
    ) {
        let (mut node, leader) = Node::follower(2, steps);
        for gap_ms in gaps_ms {
            prop_assert_eq!(node.wait(Duration::from_millis(gap_ms)), []);
            prop_assert!(!node.grants(3, 99));
            prop_assert_eq!(node.step(Event::VoteRequested), []);
            node.step(Event::LeaderRequest(leader));
        }
    }

    #[test]
    fn a_follower_campaigns_within_the_longest_timeout_after_the_last_request(steps in steps()) {
        let (mut node, _) = Node::follower(2, steps);
        prop_assert!(node.await_campaign(TIMEOUT_MAX));
    }

    #[test]
    fn of_two_rivals_exactly_one_grants_the_others_pre_vote(
        pasts in [steps(), steps()],
        logs in [10..12_u64, 10..12_u64],
    ) {
        let [past_2, past_3] = pasts;
        let mut rivals = [Node::follower(2, past_2).0, Node::follower(3, past_3).0];
        for (rival, log) in rivals.iter_mut().zip(logs) {
            rival.raft.last_log = entry(log);
            prop_assert!(rival.await_campaign(TIMEOUT_MAX));
        }
        prop_assert_ne!(rivals[0].grants(3, logs[1]), rivals[1].grants(2, logs[0]));
    }
}
