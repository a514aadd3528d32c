//! Gives each request its turn in the node's fair queues (`queue`): one for all requests, one for
//! large changes, and one for the threads that do long computations.

use pi_proto::problem::Kind;
use pi_raft::Threads;
use pi_types::shares::Holder;

use super::queue::{Busy, Queue, Turn};
use super::{Call, Core};
use crate::{Result, audit};

/// The most threads that compute for requests. A tenant gets one of them.
const COMPUTING_MAX: usize = 2;
/// The most large changes that run. A tenant gets half of them, so that its changes cannot fill the
/// 64 MiB that may wait for the log.
const LARGE_CHANGES_MAX: usize = 128;

pub struct Turns {
    requests: Queue,
    large_changes: Queue,
    computations: Queue,
    threads: Threads,
}

impl Turns {
    pub fn new(requests_max: usize, threads: Threads) -> Self {
        Self {
            requests: Queue::new(requests_max, requests_max),
            large_changes: Queue::new(LARGE_CHANGES_MAX, requests_max),
            computations: Queue::new(COMPUTING_MAX, requests_max),
            threads,
        }
    }
}

impl Core {
    /// Waits until an admitted request may run. Keep the turn until the reply is built.
    pub async fn wait_for_turn(&self, call: &Call) -> Result<Turn> {
        self.enter(&self.turns.requests, call).await
    }

    /// Waits until a large change may run. Keep the turn until it is applied.
    pub async fn wait_for_large_turn(&self, call: &Call) -> Result<Turn> {
        self.enter(&self.turns.large_changes, call).await
    }

    /// Runs a computation that can take milliseconds on another thread, so that it delays neither
    /// Raft's heartbeats nor other requests. Call it before any proposal.
    pub async fn compute<T: Send + 'static>(
        &self,
        call: &Call,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let turn = self.enter(&self.turns.computations, call).await?;
        let computed = self.turns.threads.blocking(move || {
            // The thread keeps the turn, because it continues if the caller disconnects.
            let _turn = turn;
            Ok(work())
        });
        computed.await.map_err(|_| Kind::ShuttingDown(()).into())
    }

    async fn enter(&self, queue: &Queue, call: &Call) -> Result<Turn> {
        let entered = queue.enter(Holder::of(&call.identified.caller), call.deadline).await;
        entered.map_err(|busy| {
            let kind = match busy {
                Busy::Full => Kind::TooManyRequests(self.limits.requests_max as u64),
                Busy::Late if audit::is_change(call.action) => Kind::TooManyProposals(()),
                Busy::Late => Kind::TooManyReads(()),
            };
            kind.into()
        })
    }
}
