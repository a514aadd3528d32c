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

use std::time::Duration;

use http::Response;
use pi_runtime::backoff::Backoff;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use self::attempt::{Attempt, attempt};
pub(crate) use self::call::Call;
use crate::body::{Body, status_response};
use crate::frames::SendError;
use crate::refusal;

/// Returns a node's answer, or an error after looking for a leader for `retry_for`.
pub(crate) async fn forward(call: &mut Call<'_>, retry_for: Duration) -> Response<Body> {
    let Call { region, deadline, .. } = *call;
    // `retry_for` counts from the first failure, not from the start. Otherwise a first attempt at a
    // leader that hangs would leave no time to find the new one.
    let mut search_ends = None;
    let mut give_up_at = || *search_ends.get_or_insert_with(|| deadline.min(Instant::now() + retry_for));
    let mut failures = Failures::default();
    // The addresses that failed since the last pause.
    let mut avoid = Vec::new();
    let mut pause = false;
    let mut delays = None;

    while region.route().state.is_reachable() {
        // Back off when no node is left to try, or when the last answer calls for a pause.
        let picked = if std::mem::take(&mut pause) { None } else { region.pick(&avoid) };
        let Some(node) = picked else {
            let delays = delays.get_or_insert_with(|| Backoff::default().iter(SmallRng::from_os_rng()));
            let retry_at = Instant::now() + delays.next_delay();
            if retry_at >= give_up_at() {
                return failures.answer(call);
            }

            // End the pause early if a leader other than the known one appears, or if the region
            // becomes unreachable.
            let known = region.route().leader.id();
            // Boxed, because it is rare and would enlarge every request's future.
            _ = Box::pin(timeout_at(retry_at, region.until_should_leave(known))).await;
            avoid.clear();
            continue;
        };

        call.update_timeout();
        let outcome = attempt(call, &node).await;
        call.progress.end_attempt();
        match outcome {
            Ok(Attempt::Answered(answer)) => return answer,
            // `call.unanswered` builds the error for a request that a node may have executed. For a
            // change, that is OUTCOME_UNKNOWN.
            Ok(Attempt::Late) => {
                return call.unanswered(Code::DeadlineExceeded, "timed out waiting for a response");
            }
            // A bootstrap was refused because the node cannot reach all members. It is not retried.
            Ok(Attempt::MembersAbsent(answer)) => {
                return failures.broken.map_or(answer, |cause| call.unanswered(Code::Unavailable, &cause));
            }
            // A refusal that is not retried, such as that of a disabled credential. It is passed
            // on, unless an earlier attempt may have changed something.
            Ok(Attempt::NotAdmitted(code, answer)) => {
                if call.only_reads() {
                    return answer;
                }
                let Some(cause) = failures.broken else { return answer };
                let cause = format!("{cause}. The retry was refused with gRPC status {code:?}");
                return call.unanswered(Code::Unavailable, &cause);
            }
            // The node did not propose the request, usually because it is not the leader. Retry at
            // the `leader` that it names, or at another node.
            Ok(Attempt::NotProposed { leader, overloaded, answer }) => {
                failures.not_proposed = Some(Box::new(answer));
                failures.is_redirect = leader.is_some() && !overloaded;
                // Retrying at an overloaded leader would use up the region's request limit.
                if overloaded && leader.is_none_or(|leader| leader == node.id) {
                    return failures.answer(call);
                }

                // If this node seems to lead, the others would only send us back to it.
                pause = leader == Some(node.id);
                region.note_failure(node.id, leader);
            }
            Err(SendError::NotSent(cause)) => {
                region.note_failure(node.id, None);
                failures.not_sent = cause;
            }
            Err(SendError::Broken(cause)) => {
                region.note_failure(node.id, None);
                tracing::debug!(
                    region = region.name(),
                    node = node.address,
                    cause,
                    "request to a node was interrupted"
                );
                failures.broken = Some(cause);
            }
        }

        if call.progress.is_cancelled() || give_up_at() <= Instant::now() {
            return failures.answer(call);
        }
        avoid.push(node.address.clone());
    }
    failures.answer(call)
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
    /// The error for the client when the gateway stops retrying.
    fn answer(self, call: &Call<'_>) -> Response<Body> {
        // For a read, a node's answer explains more than a lost attempt.
        let is_answered_read = call.only_reads() && self.not_proposed.is_some();
        if !is_answered_read && let Some(cause) = self.broken {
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
