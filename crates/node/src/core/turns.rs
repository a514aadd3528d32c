//! Divides the node between callers, with fair queues (`queue`).
//!
//! - A *slot* bounds memory. A request keeps one until its reply, and a large change a second one.
//! - A *turn* divides the processor: for the signature of a new token, for each step of a request
//!   in a burst, and for a long computation.
//!
//! **Invariant:** a request that waits for a sync or a majority holds no turn.

use std::time::Instant;

use pi_proto::problem::Kind;
use pi_raft::Threads;
use pi_types::authorize::{Action, Caller};
use pi_types::shares::Holder;

use super::queue::{Busy, Queue, Turn};
use super::{Call, Core};
use crate::{Result, audit};

/// The most threads that compute for requests. A tenant gets one of them.
const COMPUTING_MAX: usize = 2;
/// The most large changes that run. A tenant gets half of them, so that its changes cannot fill the
/// 64 MiB that may wait for the log.
const LARGE_CHANGES_MAX: usize = 128;
/// The most signatures that are checked before the runtime polls its sockets and timers again.
const SIGNATURES_MAX: usize = 16;
/// The most steps of bursts that run before the runtime polls its sockets and timers again.
const BURST_STEPS_MAX: usize = 32;

pub(super) struct Turns {
    requests: Queue,
    signatures: Queue,
    bursts: Queue,
    large_changes: Queue,
    computations: Queue,
    threads: Threads,
}

impl Turns {
    pub(super) fn new(requests_max: usize, threads: Threads) -> Self {
        Self {
            requests: Queue::new(requests_max, requests_max),
            // These requests keep their permits of `server::bound`, and newcomers need some too.
            signatures: Queue::new(SIGNATURES_MAX, requests_max - requests_max / 16),
            bursts: Queue::new(BURST_STEPS_MAX, requests_max),
            large_changes: Queue::new(LARGE_CHANGES_MAX, requests_max),
            computations: Queue::new(COMPUTING_MAX, requests_max),
            threads,
        }
    }
}

impl Core {
    /// Waits until the signature of a new token may be checked, which costs as much as a read.
    ///
    /// `named` is the credential that the token names. A forged name delays only the new tokens of
    /// that credential's tenant, and only while the forger keeps the node busy.
    pub(super) async fn wait_to_verify(
        &self,
        named: Holder,
        action: Action,
        deadline: Instant,
    ) -> Result<()> {
        self.take_turn(&self.turns.signatures, named, action, deadline).await
    }

    /// Asks the majority to confirm this node before it refuses a credential. All unauthenticated
    /// clients are one caller, because the credential that a token names may be forged.
    pub(super) async fn wait_to_refuse(
        &self,
        caller: &Caller,
        action: Action,
        deadline: Instant,
    ) -> Result<()> {
        let slot = self.enter(&self.turns.requests, Holder::of(caller), action, deadline).await?;
        self.read(deadline).await?;
        if slot.is_in_burst {
            self.take_turn(&self.turns.bursts, Holder::of(caller), action, deadline).await?;
        }
        Ok(())
    }

    /// Waits until an admitted request may run. Keep the slot until the reply is built.
    pub(crate) async fn wait_for_slot(&self, call: &mut Call) -> Result<Turn> {
        let slot = self.enter(&self.turns.requests, holder_of(call), call.action, call.deadline).await?;
        call.is_in_burst = slot.is_in_burst;
        self.pace(call).await?;
        Ok(slot)
    }

    /// Lets a request in a burst wait for the turn of its next step. Otherwise the whole burst
    /// would run before any other tenant's request. Call it before any proposal.
    pub(crate) async fn pace(&self, call: &Call) -> Result<()> {
        if call.is_in_burst {
            // Boxed, because it is rare and would enlarge every request's future.
            Box::pin(self.take_turn(&self.turns.bursts, holder_of(call), call.action, call.deadline)).await?;
        }
        Ok(())
    }

    /// Waits until a large change may run. Keep the slot until it is applied.
    pub(crate) async fn wait_for_large_slot(&self, call: &Call) -> Result<Turn> {
        let holder = Holder::of(&call.identified.caller);
        self.enter(&self.turns.large_changes, holder, call.action, call.deadline).await
    }

    /// Runs a computation that can take milliseconds on another thread, so that it delays neither
    /// Raft's heartbeats nor other requests. Call it before any proposal.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        call: &Call,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let holder = Holder::of(&call.identified.caller);
        let turn = self.enter(&self.turns.computations, holder, call.action, call.deadline).await?;
        let computed = self.turns.threads.blocking(move || {
            // The thread keeps the turn, because it continues if the caller disconnects.
            let _turn = turn;
            Ok(work())
        });
        computed.await.map_err(|_| Kind::ShuttingDown(()).into())
    }

    /// Waits for a turn, and holds it while the runtime runs its other tasks once.
    async fn take_turn(
        &self,
        queue: &Queue,
        holder: Holder,
        action: Action,
        deadline: Instant,
    ) -> Result<()> {
        let _turn = self.enter(queue, holder, action, deadline).await?;
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn enter(&self, queue: &Queue, holder: Holder, action: Action, deadline: Instant) -> Result<Turn> {
        queue.enter(holder, deadline).await.map_err(|busy| {
            let kind = match busy {
                Busy::Full => Kind::TooManyRequests(self.limits.requests_max as u64),
                Busy::Late if audit::is_change(action) => Kind::TooManyProposals(()),
                Busy::Late => Kind::TooManyReads(()),
            };
            kind.into()
        })
    }
}

fn holder_of(call: &Call) -> Holder {
    let holder = Holder::of(&call.identified.caller);
    if audit::is_change(call.action) { holder.for_changes() } else { holder }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    async fn enter(queue: &Queue, tenant: &str, namespace: &str) -> Result<Turn, Busy> {
        let holder = Holder::for_namespace(tenant.parse().unwrap(), namespace.parse().unwrap());
        queue.enter(holder, Instant::now() + Duration::from_secs(3_600)).await
    }

    #[tokio::test]
    async fn a_flood_of_computations_leaves_a_thread_to_other_tenants_and_turns_to_other_namespaces() {
        let turns = Turns::new(16, Threads::Inline);
        let enter = |tenant, namespace| Box::pin(enter(&turns.computations, tenant, namespace));
        let running = enter("acme", "dev").await.unwrap();
        let mut flood: Vec<_> = (1..16).map(|_| enter("acme", "dev")).collect();
        assert!(flood.iter_mut().all(|it| it.now_or_never().is_none()));

        assert!(matches!(enter("zeta", "dev").now_or_never(), Some(Ok(_))));

        // zeta has displaced the flood's first request. Only the second runs before prod's.
        let mut prod = enter("acme", "prod");
        assert!((&mut prod).now_or_never().is_none());
        drop(running);
        assert!(matches!(flood.remove(1).now_or_never(), Some(Ok(_))));
        assert!(matches!(prod.now_or_never(), Some(Ok(_))));
    }

    #[tokio::test]
    async fn a_flood_of_new_tokens_leaves_permits_and_turns_to_other_callers() {
        const PERMITS: usize = 4_096;
        let turns = Turns::new(PERMITS, Threads::Inline);
        let enter = |tenant, namespace| Box::pin(enter(&turns.signatures, tenant, namespace));

        let mut flood: Vec<_> = (0..PERMITS).map(|_| enter("acme", "dev")).collect();
        let answers: Vec<_> = flood.iter_mut().map(|it| it.now_or_never()).collect();
        let refused = answers.iter().filter(|it| matches!(it, Some(Err(Busy::Full)))).count();
        assert_eq!(refused, 256, "each refusal returns a permit");

        for (tenant, namespace) in [("zeta", "dev"), ("acme", "prod")] {
            assert!(matches!(enter(tenant, namespace).now_or_never(), Some(Ok(_))), "{tenant}/{namespace}");
        }
    }
}
