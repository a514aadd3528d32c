//! Linearizable reads by ReadIndex, with one confirmation of leadership shared by many readers.
//!
//! A confirmation (a *round*) covers a reader only if it started after the reader arrived. Each
//! round takes all waiting readers, so a burst costs one message to openraft's core. A few rounds
//! may overlap, so that a reader need not wait for the end of one that it just missed.
//!
//! Reads never rely on the leader's *lease*, the time after a heartbeat in which followers would
//! elect no other leader. Our followers vote during the lease once they consider the leader dead,
//! and the clock of a suspended machine stops, so its leader would miss the lease's expiry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::LinearizableReadError::{ForwardToLeader, QuorumNotEnough};
use openraft::errors::RaftError;
use pi_state::Read;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::Group;
use crate::election::Elections;
use crate::types::NodeId;

/// Maximum concurrent rounds. More rounds shorten the wait but cost more messages.
const ROUNDS_MAX: usize = 4;

/// Why a linearizable read failed. It is safe to retry on any node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node does not lead, or cannot confirm that it still does.
    #[error("this node cannot confirm that it is the Raft leader")]
    NotLeader {
        /// The presumed leader.
        leader: Option<NodeId>,
    },
    /// The deadline passed before leadership was confirmed and the state had caught up.
    #[error("timed out confirming that this node is the Raft leader")]
    Timeout,
    /// Too many reads are pending. This node may or may not be the leader.
    #[error("too many pending reads")]
    Overloaded,
    /// The group has stopped on this node.
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// A round's result: all entries below this index must be applied before reading.
type RoundResult = Result<u64, ReadError>;
type Reader = oneshot::Sender<RoundResult>;

/// The queue of readers that wait for a round.
pub(crate) struct Reads {
    waiting: mpsc::Sender<Reader>,
    applied_end: watch::Receiver<u64>,
    /// Counts the rounds that have started.
    pub(crate) rounds: Arc<AtomicU64>,
}

impl Reads {
    /// Serves up to `limit` waiting readers, until the result is dropped.
    pub(crate) fn start(
        group: Group,
        elections: Elections,
        applied_end: watch::Receiver<u64>,
        limit: usize,
    ) -> Self {
        let (waiting, arrivals) = mpsc::channel(limit);
        let rounds = Arc::default();
        tokio::spawn(serve(group, elections, arrivals, Arc::clone(&rounds)));
        Self { waiting, applied_end, rounds }
    }

    /// Waits until this node has applied every write that was acknowledged before the call.
    pub(crate) async fn confirm(&self, deadline: Instant) -> Result<(), ReadError> {
        let confirmed = async {
            let required_end = self.join_round()?.await?;
            // Each reader waits for apply outside the round. Otherwise a leader that is deposed
            // before its first entry commits would block this round and the following ones.
            if self.applied_end() >= required_end {
                return Ok(());
            }
            let mut applied_end = self.applied_end.clone();
            applied_end.wait_for(|end| *end >= required_end).await.map(|_| ()).map_err(|_| ReadError::Stopped)
        };
        tokio::time::timeout_at(deadline, confirmed).await.unwrap_or(Err(ReadError::Timeout))
    }

    /// The index after the last applied entry. Any later view contains all entries below it.
    pub(crate) fn applied_end(&self) -> u64 {
        *self.applied_end.borrow()
    }

    /// Joins the next round immediately. The returned future waits for the round's result.
    pub(crate) fn join_round(&self) -> Result<impl Future<Output = RoundResult> + Send + use<>, ReadError> {
        let (answer, answered) = oneshot::channel();
        self.waiting.try_send(answer).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;
        Ok(async move { answered.await.map_err(|_| ReadError::Stopped)? })
    }
}

/// A view of the state that `Replica::read_ahead` took without waiting for a round. The caller
/// prepares its response while the round runs, and then checks `is_current`.
pub struct ReadAhead {
    /// The state at the time of the call.
    pub view: Arc<dyn Read + Send + Sync>,
    /// The view's revision or a slightly older one, available without reading the view.
    pub revision: u64,
    /// The view contains all entries below this index.
    pub(crate) end: u64,
    pub(crate) answer: BoxFuture<'static, RoundResult>,
    pub(crate) deadline: Instant,
}

impl ReadAhead {
    /// Whether the view has every write that was acknowledged before it was requested. No data from
    /// the view may be returned to a client until this is true.
    pub async fn is_current(self) -> Result<bool, ReadError> {
        let answer = tokio::time::timeout_at(self.deadline, self.answer).await;
        answer.unwrap_or(Err(ReadError::Timeout)).map(|required_end| self.end >= required_end)
    }
}

/// Starts a round for all queued readers whenever fewer than `ROUNDS_MAX` are running.
async fn serve(
    group: Group,
    elections: Elections,
    mut arrivals: mpsc::Receiver<Reader>,
    started: Arc<AtomicU64>,
) {
    let mut rounds = FuturesUnordered::new();
    loop {
        tokio::select! {
            first = arrivals.recv(), if rounds.len() < ROUNDS_MAX => {
                let Some(first) = first else { break };
                let mut readers = vec![first];
                readers.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
                // The round must start after its last reader arrived.
                started.fetch_add(1, Ordering::Relaxed);
                rounds.push(round(&group, &elections, readers));
            }
            Some(()) = rounds.next(), if !rounds.is_empty() => {}
        }
    }
    while rounds.next().await.is_some() {}
}

async fn round(group: &Group, elections: &Elections, readers: Vec<Reader>) {
    let answer = read_index(group, elections).await;
    for reader in readers {
        // Fails if the reader has already timed out.
        let _ = reader.send(answer.clone());
    }
}

async fn read_index(group: &Group, elections: &Elections) -> RoundResult {
    // This node may be cut off while another leads, so the reader should try elsewhere.
    let unconfirmed = ReadError::NotLeader { leader: None };
    // While this node saves a vote for another, openraft is blocked and still reports its old role.
    if elections.saving_vote_for_peer().is_some() {
        return Err(ReadError::NotLeader { leader: elections.leader(&group.metrics().borrow_watched()) });
    }
    // A leader that gets no answers from a majority pauses its heartbeats, so that the followers
    // can elect another. A round sends heartbeats, so none may start during that pause.
    if elections.pauses_heartbeats() {
        return Err(unconfirmed);
    }

    // A majority confirms every round.
    let confirmed =
        tokio::time::timeout(elections.majority_timeout(), group.get_read_linearizer(ReadPolicy::ReadIndex));
    match confirmed.await {
        Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index() + 1),
        Ok(Err(RaftError::APIError(ForwardToLeader(to)))) => {
            Err(ReadError::NotLeader { leader: to.leader_id })
        }
        Ok(Err(RaftError::APIError(QuorumNotEnough(_)))) | Err(_) => Err(unconfirmed),
        Ok(Err(RaftError::Fatal(_))) => Err(ReadError::Stopped),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use pi_state::memory::MemoryState;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_view_is_current_only_if_it_covers_the_read_index() {
        let ahead = |answer: BoxFuture<'static, RoundResult>| {
            let deadline = Instant::now() + std::time::Duration::from_secs(1);
            ReadAhead { view: Arc::new(MemoryState::new()), revision: 5, end: 7, answer, deadline }
                .is_current()
        };
        assert_eq!(ahead(Box::pin(ready(Ok(7)))).await, Ok(true));
        assert_eq!(ahead(Box::pin(ready(Ok(8)))).await, Ok(false));
        let deposed = ReadError::NotLeader { leader: Some(2) };
        assert_eq!(ahead(Box::pin(ready(Err(deposed.clone())))).await, Err(deposed));
        assert_eq!(ahead(Box::pin(pending())).await, Err(ReadError::Timeout));
    }
}
