//! Linearizable reads: leadership is confirmed once for all readers that wait for it.
//!
//! A reader must be covered by a confirmation (ReadIndex: a quorum acknowledges a heartbeat sent after the reader
//! arrived) that *started* after it arrived. Rounds take whoever waits when they start. openraft batches the heartbeats
//! themselves, but each of its requests is a message to its core; here a burst of readers costs one.
//!
//! A few rounds may be under way at once, so that a reader does not wait for the end of a round that began just before
//! it: with few readers each has its own, with many the rounds grow.
//!
//! Never by lease: openraft forgets its lease at a restart, so a restarted follower could vote inside it, and a
//! suspended clock breaks it too.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::ReadPolicy;
use openraft::errors::LinearizableReadError::{ForwardToLeader, QuorumNotEnough};
use openraft::errors::RaftError;
use pi_state::Read;
use pi_types::planted::Bug;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::Group;
use crate::store::Store;
use crate::types::NodeId;

/// Rounds under way at once at most. More than one hides the wait for the next round; many would be many messages.
const ROUNDS_MAX: usize = 4;

/// Why a linearizable read was not possible. Nothing was changed by it; it may be repeated anywhere.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node does not lead, or cannot confirm that it still does.
    #[error("this node cannot confirm that it leads")]
    NotLeader {
        /// Who may lead.
        leader: Option<NodeId>,
    },
    /// Leadership was not confirmed, or the state not caught up, by the deadline.
    #[error("leadership was not confirmed by the deadline")]
    Timeout,
    /// As many readers wait as may. Says nothing about who leads.
    #[error("as many reads wait as may")]
    Overloaded,
    /// The group has stopped on this node.
    #[error("the group has stopped on this node")]
    Stopped,
}

/// The end up to which entries must be applied before the reader may read.
type Answer = Result<u64, ReadError>;
type Reader = oneshot::Sender<Answer>;

/// Where readers queue.
pub(crate) struct Reads {
    waiting: mpsc::Sender<Reader>,
    applied_end: watch::Receiver<u64>,
    /// Counts the rounds that have started.
    pub(crate) rounds: Arc<AtomicU64>,
}

impl Reads {
    /// Serves up to `limit` waiting readers, until the result is dropped.
    pub(crate) fn start<S: Store>(group: Group<S>, applied_end: watch::Receiver<u64>, limit: usize) -> Self {
        let (waiting, arrivals) = mpsc::channel(limit);
        let rounds = Arc::default();
        tokio::spawn(serve(group, arrivals, Arc::clone(&rounds)));
        Self { waiting, applied_end, rounds }
    }

    /// Waits until what this node has applied covers every write acknowledged before the call.
    pub(crate) async fn confirm(&self, deadline: Instant) -> Result<(), ReadError> {
        let confirmed = async {
            let wanted_end = self.join_round()?.await?;
            // Each reader waits for apply by itself, within its own deadline: were it part of the round, a leader that
            // is deposed before its first entry commits would keep the round, and all behind it, waiting.
            if self.applied_end() >= wanted_end {
                return Ok(());
            }
            let mut applied_end = self.applied_end.clone();
            applied_end.wait_for(|end| *end >= wanted_end).await.map(|_| ()).map_err(|_| ReadError::Stopped)
        };
        tokio::time::timeout_at(deadline, confirmed).await.unwrap_or(Err(ReadError::Timeout))
    }

    /// The index after the last applied entry. A view that is taken after this was read holds all before it.
    pub(crate) fn applied_end(&self) -> u64 {
        *self.applied_end.borrow()
    }

    /// Joins the next round at once; what is returned waits for its end.
    pub(crate) fn join_round(&self) -> Result<impl Future<Output = Answer> + Send + use<>, ReadError> {
        let (answer, answered) = oneshot::channel();
        self.waiting.try_send(answer).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;
        Ok(async move { answered.await.map_err(|_| ReadError::Stopped)? })
    }
}

/// A view that was taken before it is known whether it is current: see [`crate::Replica::read_ahead`].
pub struct ReadAhead {
    /// The view.
    pub view: Arc<dyn Read + Send + Sync>,
    /// The region's revision when it was taken, or a moment before; known without reading it.
    pub revision: u64,
    /// It holds all entries before this one.
    pub(crate) end: u64,
    pub(crate) answer: BoxFuture<'static, Answer>,
    pub(crate) deadline: Instant,
}

impl ReadAhead {
    /// Whether the view covers every write acknowledged before it was asked for. Nothing of it may be told before.
    pub async fn is_current(self) -> Result<bool, ReadError> {
        let answer = tokio::time::timeout_at(self.deadline, self.answer).await;
        answer.unwrap_or(Err(ReadError::Timeout)).map(|wanted_end| self.end >= wanted_end)
    }
}

async fn serve<S: Store>(group: Group<S>, mut arrivals: mpsc::Receiver<Reader>, started: Arc<AtomicU64>) {
    let mut rounds = FuturesUnordered::new();
    loop {
        tokio::select! {
            first = arrivals.recv(), if rounds.len() < ROUNDS_MAX => {
                let Some(first) = first else { break };
                let mut readers = vec![first];
                readers.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
                // The round must start after its last reader arrived.
                started.fetch_add(1, Ordering::Relaxed);
                rounds.push(round(&group, readers));
            }
            Some(()) = rounds.next(), if !rounds.is_empty() => {}
        }
    }
    while rounds.next().await.is_some() {}
}

async fn round<S: Store>(group: &Group<S>, readers: Vec<Reader>) {
    // Bounded by openraft: it answers at the latest when the leader's lease would have run out.
    let answer = match group.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index() + 1),
        Err(_) if Bug::ReadsAlone.is_planted() => Ok(0),
        Err(RaftError::APIError(ForwardToLeader(to))) => Err(ReadError::NotLeader { leader: to.leader_id }),
        // This node may be cut off while another leads, so the reader should try elsewhere.
        Err(RaftError::APIError(QuorumNotEnough(_))) => Err(ReadError::NotLeader { leader: None }),
        Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
    };
    for reader in readers {
        // A reader that gave up is gone.
        let _ = reader.send(answer.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use pi_state::memory::MemoryState;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_view_is_current_only_when_it_holds_all_that_was_committed_when_leadership_was_confirmed() {
        let ahead = |answer: BoxFuture<'static, Answer>| {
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
