//! Decides when a node sends heartbeats, gives up on its leader, campaigns and supports others.
//!
//! openraft counts the votes and keeps them safe. Its timers replace a failed leader too slowly, so
//! the timing of elections is decided here (`docs/adr/0017`):
//!
//! - [`ElectionMachine`] makes every decision. It has no I/O and reads no clock.
//! - [`Elections`] feeds it with events and carries out its actions. It holds every workaround for
//!   openraft's elections, so an upgrade of openraft concerns only `adapter.rs`.
//!
//! A *pre-vote* is a trial vote: a candidate asks whether it would win, without raising any term.
//! A node *gives up* on its leader when its election timeout expires or the leader's process is
//! dead. A voter then *campaigns*: it asks for pre-votes, and for votes if a majority grants them.
//! A node *supports* a candidate by granting its pre-vote.
//!
//! **Invariant:** no safety property depends on this module. A wrong timeout or pre-vote can only
//! cause or delay an election.

mod adapter;
mod event;
mod machine;
mod timeouts;

pub use adapter::{Candidacy, Elections, OpenStream, PendingVote, PendingVotes};
pub(crate) use adapter::{SharedElectionMachine, configure};
pub use event::{Action, Event, Observation};
pub use machine::ElectionMachine;
pub use timeouts::Timing;
