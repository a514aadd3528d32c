//! After a key rotation, the leader reseals all payloads with the active seed through the Raft log,
//! and then retires the unused seeds.
//!
//! The remaining work follows from each seed's payload count in the replicated state, so it starts
//! automatically and survives restarts and leader changes. Each step is a compare-and-set on (uid,
//! generation, seed): a concurrent update or deletion wins, and users see no change.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use pi_state::query::{SecretPlace, Seeds};
use pi_state::{CommandKind, Outcome, Reject, SealedPayload, query};
use pi_types::SeedId;
use tokio::time::timeout;

use super::Keys;
use crate::sealing::Error;
use crate::{Failure, Result};

/// How often the leader checks for work. A change of the seeds wakes the task immediately.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a pass without progress, unless the state changes. An operator must intervene.
const UNREADABLE_AFTER: Duration = Duration::from_secs(60);
/// Payloads scanned per view of the state.
const BATCH: usize = 256;
/// Concurrent reseals. The number is low, to leave capacity for users' writes.
const CONCURRENCY: usize = 8;
/// The timeout for resealing one payload or retiring one seed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The result of one pass over all payloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Pass {
    resealed: u64,
    unreadable: u64,
    /// Why a seed is not open on this node, if that made payloads unreadable.
    unopened: Option<String>,
}

/// The result for one payload.
enum Attempt {
    Resealed,
    DoesNotOpen,
    SeedNotOpen(String),
}

/// Reseals payloads and retires seeds whenever this node leads. Failures are retried.
pub async fn run(node: Arc<Keys>) -> anyhow::Result<()> {
    let mut seeds = node.core.replica().seeds_changed();
    let mut stuck = None;
    loop {
        seeds.mark_unchanged();
        let wait = node.core.stop_if_fatal(step(&node, &mut stuck).await).unwrap_or_else(|failure| {
            tracing::debug!(%failure, "sealing anew goes on later");
            CHECK_EVERY
        });
        _ = timeout(wait, seeds.changed()).await;
    }
}

/// The number of payloads that still need resealing.
pub fn waiting(seeds: &Seeds) -> u64 {
    let others = seeds.seeds.iter().filter(|seed| Some(seed.id) != seeds.active);
    seeds.unsealed + others.map(|seed| seed.payloads).sum::<u64>()
}

/// A pass without progress: its time, the active seed, and the number of payloads left.
struct Stuck {
    since: Instant,
    active: SeedId,
    left: u64,
}

/// Runs one pass, or retires seeds if no payload is left. Returns the pause until the next step.
async fn step(node: &Keys, stuck: &mut Option<Stuck>) -> Result<Duration> {
    if !node.core.leads() {
        return Ok(CHECK_EVERY);
    }
    let seeds = node.stored()?;
    let Some(active) = seeds.active.filter(|active| node.sealing.keyring().active() == Some(*active)) else {
        return Ok(CHECK_EVERY);
    };
    let left = waiting(&seeds);
    if let Some(before) = &stuck
        && (before.active, before.left) == (active, left)
        && before.since.elapsed() < UNREADABLE_AFTER
        && left > 0
    {
        return Ok(CHECK_EVERY);
    }
    *stuck = None;
    if left > 0 {
        // Resealing writes every payload again.
        if node.disk.full().is_some() {
            return Ok(CHECK_EVERY);
        }
        tracing::info!(payloads = left, seed = %active, "sealing payloads anew");
        let pass = pass(node, active).await?;
        tracing::info!(resealed = pass.resealed, unreadable = pass.unreadable, "payloads were sealed anew");
        if let Some(cause) = &pass.unopened {
            tracing::warn!(cause, "payloads wait for their seed before they can be sealed anew");
        }
        if pass.resealed == 0 && pass.unreadable > 0 {
            *stuck = Some(Stuck { since: Instant::now(), active, left });
            return Ok(CHECK_EVERY);
        }
        return Ok(Duration::ZERO);
    }
    for seed in seeds.seeds.iter().filter(|seed| seed.id != active) {
        let retire = CommandKind::RetireSeed { seed_id: seed.id };
        match node.core.propose_as_node(None, retire, Instant::now() + TIMEOUT).await? {
            Outcome::SeedRetired => {
                tracing::info!(seed = %seed.id, "no payload needs the seed: it is retired")
            }
            // A concurrent write used this seed. The next step reseals its payload.
            outcome => tracing::debug!(seed = %seed.id, ?outcome, "the seed is not retired yet"),
        }
    }
    Ok(CHECK_EVERY)
}

async fn pass(node: &Keys, active: SeedId) -> Result<Pass> {
    let mut pass = Pass::default();
    let mut after: Option<SecretPlace> = None;
    loop {
        let batch =
            query::payloads_to_reseal(&*node.core.replica().read_stale(), &active, after.as_ref(), BATCH)?;
        let mut done = futures::stream::iter(batch.found)
            .map(|(place, payload)| reseal(node, active, place, payload))
            .buffer_unordered(CONCURRENCY);
        while let Some(attempt) = done.next().await {
            match attempt? {
                Attempt::Resealed => pass.resealed += 1,
                Attempt::DoesNotOpen => pass.unreadable += 1,
                Attempt::SeedNotOpen(cause) => {
                    pass.unreadable += 1;
                    pass.unopened = Some(cause);
                }
            }
        }
        drop(done);
        // A batch without work never awaits, and would starve other tasks on this thread.
        tokio::task::yield_now().await;
        after = batch.next;
        if after.is_none() {
            return Ok(pass);
        }
    }
}

async fn reseal(node: &Keys, active: SeedId, place: SecretPlace, stored: SealedPayload) -> Result<Attempt> {
    let deadline = Instant::now() + TIMEOUT;
    let SecretPlace { tenant, namespace, name } = place;
    let context =
        node.core.identity().seal_context(&tenant, &namespace, &name, stored.uid, stored.generation);
    let plaintext = match node.sealing.open(&context, &stored, deadline).await {
        Ok(plaintext) => plaintext,
        Err(Error::DoesNotOpen(error)) => {
            tracing::error!(
                %tenant, %namespace, %name, %error,
                "a stored payload cannot be sealed anew; until it is written anew or deleted, its seed stays"
            );
            return Ok(Attempt::DoesNotOpen);
        }
        Err(Error::Unavailable(cause)) => return Ok(Attempt::SeedNotOpen(cause)),
    };
    let (seed_id, sealed) = node.sealing.seal(&context, &plaintext, deadline).await?;
    let payload = SealedPayload { sealed, seed_id, ..stored };
    if seed_id != active {
        // The key was rotated again. Restart the pass with the new seed.
        return Err(Failure::Contended);
    }
    let expect_seed = stored.seed_id;
    let kind = CommandKind::Reseal { namespace: namespace.clone(), name: name.clone(), expect_seed, payload };
    match node.core.propose_as_node(Some(tenant.clone()), kind, deadline).await? {
        // `ResealMissed` means that the secret was updated or deleted, so no work remains.
        Outcome::Resealed | Outcome::Rejected(Reject::ResealMissed) => Ok(Attempt::Resealed),
        Outcome::SealAgain { .. } => Err(Failure::Contended),
        outcome => {
            tracing::warn!(%tenant, %namespace, %name, ?outcome, "sealing anew was refused");
            Err(Failure::UnexpectedOutcome)
        }
    }
}
