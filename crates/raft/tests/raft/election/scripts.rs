//! Runs the golden scripts in `tests/elections`. `UPDATE_GOLDENFILES=1` rewrites their output: each
//! action and each change of state, with the milliseconds since the start.
//!
//! A script sends events to one node's `ElectionMachine`, the state machine that times heartbeats
//! and elections; `src/election/event.rs` explains them. By default that is node 2 of three, with
//! entries up to 10, whose last leader was node 1 in term 1. `TERM NODE` names a leader or
//! candidate: `request 1 1` is a heartbeat of that leader. The commands, by subject:
//!
//! - The node: `start ID`, `close` (its listener), `hand_over`, `late MS` (its runtime).
//! - Time: `wait MS` with ticks, `freeze MS` without.
//! - openraft: `raft [role=R] [voters=1,2] [log=N] [committed=N] [replicated=N] [heard=true]`.
//! - The disk: `saving TERM NODE [won=true]`, `saved`, `heartbeat_waits`, `heartbeat_ended`.
//! - A leader: `request`, `resigned` and `dead`, each with `TERM NODE`; `open NODE` and
//!   `closed NODE` for its streams.
//! - A candidate: `pre_vote TERM NODE [log=N]`, `vote`.
//! - Queries: `majority_timeout`, `commit_wait`, `has_yielded`.

use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use goldenscript::{ArgumentConsumer, Command, Context};
use openraft::ServerState;
use pi_raft::election::{Action, Event};
use pi_raft::types::Vote;

use super::{Node, entry};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Script {
    node: Node,
    /// The state that was last printed.
    state: &'static str,
    output: String,
}

fn number(args: &mut ArgumentConsumer<'_>) -> Result<u64> {
    Ok(args.next_pos().ok_or("a number is missing")?.parse()?)
}

fn option(args: &mut ArgumentConsumer<'_>, key: &str) -> Result<Option<u64>> {
    Ok(args.take_key(key).map(str::parse).transpose()?)
}

fn leader(args: &mut ArgumentConsumer<'_>) -> Result<Vote> {
    Ok(Vote::new_committed(number(args)?, number(args)?))
}

fn describe(action: Action) -> String {
    match action {
        Action::SendHeartbeats => "send heartbeats".to_owned(),
        Action::SendStandbyHeartbeats(_) => "send standby heartbeats".to_owned(),
        Action::ProbeLeader(vote) => format!("probe node {}", vote.leader_id.voted_for),
        Action::Campaign { lost_leader: None } => "ask for pre-votes".to_owned(),
        Action::Campaign { lost_leader: Some(vote) } => {
            format!("ask for pre-votes to replace node {}", vote.leader_id.voted_for)
        }
        Action::ElectSelf => "elect self".to_owned(),
        Action::GrantPreVote => "grant the pre-vote".to_owned(),
        Action::IgnoreLease => "ignore the lease".to_owned(),
    }
}

impl Script {
    fn new(node: Node) -> Self {
        Self { state: node.election.state(), node, output: String::new() }
    }

    fn print(&mut self, text: &str) {
        let ms = (self.node.now - self.node.started).as_millis();
        writeln!(self.output, "{ms}: {text}").unwrap();
    }

    fn print_changes(&mut self, actions: Vec<Action>) {
        let state = self.node.election.state();
        if std::mem::replace(&mut self.state, state) != state {
            self.print(&format!("is {state}"));
        }
        actions.into_iter().for_each(|action| self.print(&describe(action)));
    }

    fn observe(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<Event> {
        let raft = &mut self.node.raft;
        raft.role = match args.take_key("role") {
            Some("leader") => ServerState::Leader,
            Some("follower") => ServerState::Follower,
            Some("candidate") => ServerState::Candidate,
            Some(other) => return Err(format!("unknown role {other}").into()),
            None => raft.role,
        };
        if let Some(voters) = args.take_key("voters") {
            raft.voters = voters.split(',').map(|id| id.parse().unwrap()).collect();
        }
        raft.last_log = option(args, "log")?.map_or(raft.last_log, entry);
        raft.committed = option(args, "committed")?.map_or(raft.committed, entry);
        raft.replicated = option(args, "replicated")?.map_or(raft.replicated, entry);
        if args.take_key("heard").is_some() {
            raft.majority_heard_at = Some(self.node.now);
        }
        Ok(Event::Observed(raft.clone()))
    }

    /// The event that a command stands for; `None` for other commands.
    fn event(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Result<Option<Event>> {
        Ok(Some(match name {
            "raft" => self.observe(args)?,
            "close" => Event::ListenerClosed,
            "hand_over" => Event::HandOver,
            "late" => Event::RuntimeLate(Duration::from_millis(number(args)?)),
            "saving" => {
                Event::SavingVote(Vote { committed: args.take_key("won").is_some(), ..leader(args)? })
            }
            "saved" => {
                self.node.raft.vote = self.node.election.vote();
                Event::SavedVote
            }
            "heartbeat_waits" => Event::HeartbeatWaits,
            "heartbeat_ended" => Event::HeartbeatEnded,
            "request" => Event::LeaderRequest(leader(args)?),
            "resigned" => Event::LeaderResigned(leader(args)?),
            "dead" => Event::LeaderDead(leader(args)?),
            "open" => Event::StreamOpened(number(args)?),
            "closed" => Event::StreamClosed(number(args)?),
            "pre_vote" => Event::PreVoteRequested {
                last_log: entry(option(args, "log")?.unwrap_or(10)),
                vote: Vote::new(number(args)?, number(args)?),
            },
            "vote" => Event::VoteRequested,
            _ => return Ok(None),
        }))
    }

    fn control(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Result<()> {
        let Node { election, now, .. } = &self.node;
        match name {
            "start" => *self = Self::new(Node::start(number(args)?)),
            "freeze" => self.node.now += Duration::from_millis(number(args)?),
            "wait" => {
                let end = *now + Duration::from_millis(number(args)?);
                while let Some(actions) = self.node.tick_until(end) {
                    self.print_changes(actions);
                }
            }
            "majority_timeout" => {
                self.print(&format!("the majority timeout is {:?}", election.majority_timeout(*now)))
            }
            "has_yielded" => self.print(&format!("has yielded: {}", election.has_yielded())),
            "commit_wait" => self.print(&format!("entries wait for {:?}", election.commit_wait(*now))),
            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String> {
        let mut args = command.consume_args();
        match self.event(&command.name, &mut args)? {
            Some(event) => {
                let actions = self.node.step(event);
                self.print_changes(actions);
            }
            None => self.control(&command.name, &mut args)?,
        }
        args.reject_next()?;
        Ok(std::mem::take(&mut self.output))
    }
}

#[test]
fn scripts_answer_as_recorded() {
    let dir = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/elections");
    let paths: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(paths.len() >= 10, "scripts are missing");

    for path in paths {
        let mut script = Script::new(Node::start(2));
        goldenscript::run(&mut script, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
