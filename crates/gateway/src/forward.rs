//! Forwards a request to its region's leader, and retries within the deadline.
//!
//! Retrying is safe because the region recognises a mutation by its request id. A stream is retried
//! only before its first message.
//!
//! **Invariant:** the answer is "nothing changed" only if no attempt was [`SendError::Broken`],
//! which means sent but not answered. A node may have executed such an attempt, so a later refusal
//! ([`Attempt::NotAdmitted`]) becomes OUTCOME_UNKNOWN. The exceptions are the refusals that also
//! hold for the earlier attempts ([`pi_proto::reason::settles_earlier_attempts`]).

mod answer;
mod attempt;
mod call;
mod leader_change;
mod search;

use std::time::Duration;

use http::Response;
use tokio::time::Instant;
use tonic::Code;

use self::attempt::{Attempt, attempt};
pub(crate) use self::call::Call;
use self::search::Search;
use crate::body::{Body, status_response};
use crate::frames::SendError;
use crate::node::Node;
use crate::refusal;

/// Returns a node's answer, or an error after looking for a leader for `retry_for`.
pub(crate) async fn forward(call: &mut Call<'_>, retry_for: Duration) -> Response<Body> {
    let mut search = Search::new(call.region, call.deadline, retry_for);
    let mut failures = Failures::default();

    while let Some(node) = search.next_node().await {
        call.update_timeout();
        call.update_hold();
        let begun = Instant::now();
        let outcome = attempt(call, &node).await;
        call.progress.end_attempt();

        // A retry that the deadline cuts off would turn a refused change into an unknown outcome.
        // After a broken attempt, the outcome is already unknown, and every retry can only help.
        match &outcome {
            Ok(Attempt::NotProposed { .. }) if !call.only_reads() && failures.broken.is_none() => {
                search.reserve_time(begun.elapsed());
            }
            Err(SendError::Broken(_)) => search.reserve_no_time(),
            _ => {}
        }

        match failures.decide(call, &node, outcome) {
            Next::Answer(answer) => return answer,
            Next::GiveUp => break,
            Next::Retry { leader } => search.note_failure(&node, leader),
        }
        if call.progress.is_cancelled() || search.ends_at() <= Instant::now() {
            break;
        }
    }
    failures.answer(call)
}

/// What follows an attempt.
enum Next {
    /// The client gets this response.
    Answer(Response<Body>),
    /// The client gets [`Failures::answer`].
    GiveUp,
    /// Another attempt: at the `leader` that the node has named, or at another node.
    Retry { leader: Option<u64> },
}

/// The last failed attempt of each kind.
#[derive(Default)]
struct Failures {
    /// The cause of an attempt that was sent but not answered. A node may have executed it.
    broken: Option<String>,
    /// The refusal of a node that did not propose the request to Raft. Boxed, because it is rare
    /// and would enlarge every request's future.
    not_proposed: Option<Box<Response<Body>>>,
    /// Whether `not_proposed` is a redirect to a leader that then failed. Clients cannot use a
    /// redirect, so they get NO_LEADER.
    is_redirect: bool,
    /// The cause of an attempt that reached no node. Empty if there was none.
    not_sent: String,
}

impl Failures {
    /// Decides what follows an attempt at `node`, and remembers its failure.
    fn decide(&mut self, call: &Call<'_>, node: &Node, outcome: Result<Attempt, SendError>) -> Next {
        // For a request that a node may have executed. A change gets OUTCOME_UNKNOWN.
        let unanswered = |code, cause: &str| Next::Answer(call.unanswered(code, cause));

        match outcome {
            Ok(Attempt::Answered(answer)) => Next::Answer(answer),
            Ok(Attempt::Late) if self.is_answered_read(call) && !self.is_redirect => Next::GiveUp,
            Ok(Attempt::Late) => unanswered(Code::DeadlineExceeded, "timed out waiting for a response"),
            Ok(Attempt::MembersAbsent(answer)) => match &self.broken {
                Some(cause) => unanswered(Code::Unavailable, cause),
                None => Next::Answer(answer),
            },
            Ok(Attempt::NotAdmitted(code, answer)) => match &self.broken {
                Some(cause) if !call.only_reads() => {
                    let cause = format!("{cause}. The retry was refused with gRPC status {code:?}");
                    unanswered(Code::Unavailable, &cause)
                }
                _ => Next::Answer(answer),
            },
            Ok(Attempt::NotProposed { leader, overloaded, answer }) => {
                self.not_proposed = Some(Box::new(answer));
                self.is_redirect = leader.is_some() && !overloaded;
                // Retrying at an overloaded leader would use up the region's request limit.
                let may_lead = leader.is_none_or(|leader| leader == node.id);
                if overloaded && may_lead { Next::GiveUp } else { Next::Retry { leader } }
            }
            Err(SendError::NotSent(cause)) => {
                self.not_sent = cause;
                Next::Retry { leader: None }
            }
            Err(SendError::Broken(cause)) => {
                let region = call.region.name();
                tracing::debug!(region, node = node.address, cause, "request to a node was interrupted");
                self.broken = Some(cause);
                Next::Retry { leader: None }
            }
        }
    }

    /// Whether the call is a read that a node has refused, which explains more than a lost attempt.
    fn is_answered_read(&self, call: &Call<'_>) -> bool {
        call.only_reads() && self.not_proposed.is_some()
    }

    /// The error for the client when the gateway stops retrying.
    fn answer(self, call: &Call<'_>) -> Response<Body> {
        if !self.is_answered_read(call)
            && let Some(cause) = self.broken
        {
            return call.unanswered(Code::Unavailable, &cause);
        }
        let region = call.region;
        status_response(&match self.not_proposed {
            _ if !region.route().state.is_reachable() => {
                call.unavailable(&region.route().unreachable_cause())
            }
            Some(_) if self.is_redirect => refusal::no_leader(region.name()),
            Some(answer) => return *answer,
            None if Instant::now() >= call.deadline => call.timed_out(&self.not_sent),
            None => call.unavailable(&self.not_sent),
        })
    }
}
