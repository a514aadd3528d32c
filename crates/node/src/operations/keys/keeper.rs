//! Seeds are stored wrapped (encrypted) by the KMS. This unwraps them into the in-memory *keyring*
//! of `sealing`. On the leader, it also creates the first seed, and rewraps all seeds when the
//! KMS's key changes.
//!
//! Each iteration derives its work from the replicated state, so a restart or a change of leader
//! loses nothing. If two nodes both propose a first seed, the state machine accepts only one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_seal::health::State;
use pi_seal::{Keyring, WrappedSeed, kms};
use pi_state::query::Seed;
use pi_state::{CommandKind, Outcome, Reject};
use pi_types::SeedId;
use tokio::sync::watch;

use super::Keys;
use crate::Failure;
use crate::core::duty::{Duty, Next};
use crate::sealing::retries::Retries;
use crate::sealing::wrapped;

/// The leader's interval while the region has no seed.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// The normal interval. A change of the seeds or of the KMS's key ends it.
const IDLE: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a retired (deleted) seed stays in memory. A request that read the state before the
/// retirement must still be able to open its payload.
const RETIRED_FOR: Duration = Duration::from_secs(60);

/// Why an iteration failed. The task retries after each of these.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Kms(#[from] kms::Error),
    #[error("this version of pi-region cannot read the stored encryption seed {0}")]
    Unreadable(SeedId),
    #[error("{0}")]
    Region(#[from] Failure),
    #[error(
        "cannot switch to a new KMS key: the KMS plugin reports {status} as its current key, but encrypts \
         with key {encrypt}. If this persists, check the KMS plugin's configuration"
    )]
    KeysDiffer { status: String, encrypt: String },
    /// An earlier attempt failed for this reason, and the next one is not due yet.
    #[error("{0}")]
    Paused(String),
}

/// The pause after a failed attempt to wrap the seeds again. The seeds stay usable meanwhile, and
/// a KMS may charge for each call.
struct Pause {
    until: tokio::time::Instant,
    cause: String,
}

/// Polls the KMS periodically and at SIGHUP, and logs changes of its state.
pub(crate) async fn poll(node: Arc<Keys>) -> anyhow::Result<()> {
    let report = |state: State, line: &str| match state {
        State::Healthy => tracing::info!(kms = %state.as_str(), "{line}"),
        State::Failing | State::ReadOnly | State::Stopped => tracing::warn!(kms = %state.as_str(), "{line}"),
    };
    let monitor = node.sealing.monitor();
    let at_reloads = async {
        loop {
            pi_runtime::reload::requested().await;
            // A failure is ignored here, because `monitor` records it.
            _ = monitor.poll().await;
        }
    };
    tokio::select! {
        () = monitor.run(report) => {}
        () = at_reloads => {}
    }
    Ok(())
}

/// Tests periodically that the KMS still unwraps the stored seeds.
pub(crate) async fn check(node: Arc<Keys>) -> anyhow::Result<()> {
    let stored = || node.stored().iter().flat_map(|it| &it.seeds).filter_map(wrapped::decode).collect();
    node.sealing.check_seeds(stored, node.core.replica().seeds_changed()).await;
    Ok(())
}

/// Announces changes of the stored seeds and of the KMS's key.
struct Changes {
    seeds: watch::Receiver<u64>,
    key_ids: watch::Receiver<Option<String>>,
}

impl Changes {
    fn of(node: &Keys) -> Self {
        Self { seeds: node.core.replica().seeds_changed(), key_ids: node.sealing.monitor().key_ids() }
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.seeds.changed() => {}
            _ = self.key_ids.changed() => {}
        }
    }
}

/// Keeps this node's keyring in sync with the stored seeds. Failures are retried.
pub(crate) async fn run(node: Arc<Keys>) -> anyhow::Result<()> {
    let mut changes = Changes::of(&node);
    let mut retired = BTreeMap::new();
    let mut retries = Retries::new();
    let mut logged = None;
    loop {
        let trouble = open(&node, &mut retired, &mut retries).await.err().map(|trouble| trouble.to_string());
        match &trouble {
            _ if trouble == logged => {}
            Some(trouble) => tracing::warn!(%trouble, "cannot decrypt some of the region's encryption seeds"),
            None => tracing::info!("decrypted all of the region's encryption seeds"),
        }
        logged = trouble;
        _ = tokio::time::timeout(IDLE, changes.next()).await;
    }
}

/// Unwraps the stored seeds that the keyring lacks, the active one first. Until the active seed is
/// unwrapped, the node encrypts nothing, because the state machine may refuse other seeds.
async fn open(
    node: &Keys,
    retired: &mut BTreeMap<SeedId, Instant>,
    retries: &mut Retries,
) -> Result<(), Error> {
    let mut stored = node.stored()?;
    stored.seeds.sort_by_key(|seed| Some(seed.id) != stored.active);
    let before = node.sealing.keyring();
    let mut keyring = Keyring::clone(&before);

    // Forget retired seeds once no running request can need them.
    retired.retain(|id, _| stored.seeds.iter().all(|seed| seed.id != *id));
    let gone: Vec<_> =
        before.seed_ids().filter(|id| stored.seeds.iter().all(|seed| seed.id != *id)).collect();
    for id in gone {
        let since = *retired.entry(id).or_insert_with(Instant::now);
        if since.elapsed() >= RETIRED_FOR {
            retired.remove(&id);
            keyring.remove(id);
            tracing::info!(seed = %id, "removed an old, unused encryption seed from memory");
        }
    }

    // Unwrap the missing seeds. One that fails does not block the others.
    let activate = |keyring: &mut Keyring| match stored.active.filter(|active| keyring.contains(*active)) {
        Some(active) => keyring.activate(active).expect("the keyring contains the seed"),
        None => keyring.deactivate(),
    };
    let missing = Vec::from_iter(stored.seeds.iter().filter(|seed| !before.contains(seed.id)));
    let first_failure = |keyring: &Keyring, retries: &Retries| {
        let mut still_missing = missing.iter().filter(|seed| !keyring.contains(seed.id));
        still_missing.find_map(|seed| retries.failure(seed)).map(str::to_owned)
    };
    let should_retry = retries.should_retry(&missing, node.sealing.monitor()).await;
    for seed in &missing {
        if retries.failure(seed).is_some() && !should_retry {
            continue;
        }
        match unwrap(node, seed).await {
            Ok(opened) => {
                tracing::info!(seed = %seed.id, "decrypted an encryption seed");
                keyring.insert(opened);
                activate(&mut keyring);
                // Publish immediately, because unwrapping the remaining seeds may be slow.
                node.sealing.publish(keyring.clone(), first_failure(&keyring, retries));
            }
            Err(error) => retries.record(seed, error.to_string()),
        }
    }

    // Publishing wakes the waiting requests, so skip it if nothing changed.
    activate(&mut keyring);
    let trouble = first_failure(&keyring, retries);
    let now = node.sealing.keyring();
    let same = keyring.active() == now.active() && keyring.seed_ids().eq(now.seed_ids());
    if !same || trouble.is_some() || node.sealing.has_unopened_seeds() {
        node.sealing.publish(keyring, trouble.clone());
    }
    node.sealing.finish_unwrapping();
    trouble.map_or(Ok(()), |cause| Err(Error::Paused(cause)))
}

/// Creates the first seed, and rewraps seeds.
pub(crate) struct Wrapper {
    node: Arc<Keys>,
    changes: Changes,
    pause: Option<Pause>,
}

impl Wrapper {
    pub(crate) fn new(node: Arc<Keys>) -> Self {
        Self { changes: Changes::of(&node), node, pause: None }
    }
}

impl Duty for Wrapper {
    const PURPOSE: &str = "create or update the region's encryption seed";

    fn period(&self) -> Duration {
        if self.node.stored().is_ok_and(|stored| stored.active.is_none()) { CHECK_EVERY } else { IDLE }
    }

    async fn changed(&mut self) {
        self.changes.next().await;
    }

    async fn lead(&mut self) -> Result<Next, Failure> {
        let cause = match wrap(&self.node, &mut self.pause).await {
            Err(Error::Region(failure)) => return Err(failure),
            wrapped => wrapped.err().map(|error| error.to_string()),
        };
        self.node.sealing.set_leader_error(cause.clone());
        cause.map_or(Ok(Next::Period), |cause| Err(Failure::SealUnavailable { cause }))
    }

    fn follow(&mut self) -> Result<Next, Failure> {
        self.node.sealing.set_leader_error(None);
        Ok(Next::Period)
    }
}

/// Creates the first seed, or rewraps the seeds. Does nothing while the KMS allows no writes.
async fn wrap(node: &Keys, pause: &mut Option<Pause>) -> Result<(), Error> {
    let stored = node.stored()?;
    let monitor = node.sealing.monitor();
    if monitor.may_write().is_err() {
        return Ok(());
    }
    if stored.active.is_none() {
        return propose(node, node.new_seed(SeedId::NONE).await?).await;
    }

    // Rewrap each seed that is not under the KMS's current key.
    let Some(polled) = monitor.key_ids().borrow().clone() else { return Ok(()) };
    let mut trouble = None;
    for seed in &stored.seeds {
        if decode(seed)?.key_id == polled {
            continue;
        }
        // The copy in memory works even if the old wrapping key is gone. `run` retries the others.
        let Some(opened) = node.sealing.keyring().get(seed.id) else { continue };
        if let Some(pause) = pause.as_ref().filter(|pause| tokio::time::Instant::now() < pause.until) {
            return Err(Error::Paused(pause.cause.clone()));
        }
        // A failure for one seed must not block the others.
        if let Err(error) = rewrap(node, seed, &opened).await {
            trouble.get_or_insert(error);
        }
    }

    let Some(trouble) = trouble else { return Ok(()) };
    let interval = match trouble {
        Error::Region(_) => return Err(trouble),
        Error::KeysDiffer { .. } => monitor.windows().poll,
        _ => monitor.windows().poll_failing,
    };
    *pause = Some(Pause { until: tokio::time::Instant::now() + interval, cause: trouble.to_string() });
    Err(trouble)
}

/// Wraps a seed with the KMS's current key, and stores the result.
///
/// Polls the KMS first, because a cached key id may name a key that is about to be removed. Fails
/// if the KMS wraps with a different key than it reports, which would cause endless rewrapping.
async fn rewrap(node: &Keys, seed: &Seed, opened: &pi_seal::Seed) -> Result<(), Error> {
    let wrapped = decode(seed)?;
    let monitor = node.sealing.monitor();
    let current_key = monitor.poll().await?.key_id;
    if wrapped.key_id == current_key {
        return Ok(());
    }

    let rewrapped = kms::wrap_seed(monitor.kms(), opened, wrapped.created_ms).await?;
    if rewrapped.key_id != current_key {
        return Err(Error::KeysDiffer { status: current_key, encrypt: rewrapped.key_id });
    }

    tracing::info!(
        seed = %seed.id,
        from = wrapped.key_id,
        to = rewrapped.key_id,
        "re-encrypted an encryption seed with the current KMS key"
    );
    // If the seed was retired meanwhile, `expect_active` makes the state machine refuse this.
    let wrapped = wrapped::encode(rewrapped);
    propose(node, CommandKind::PutSeed { seed_id: seed.id, wrapped, expect_active: seed.id }).await
}

fn decode(seed: &Seed) -> Result<WrappedSeed, Error> {
    wrapped::decode(seed).ok_or(Error::Unreadable(seed.id))
}

async fn unwrap(node: &Keys, seed: &Seed) -> Result<pi_seal::Seed, Error> {
    Ok(kms::unwrap_seed(node.sealing.monitor().kms(), &decode(seed)?).await?)
}

async fn propose(node: &Keys, put: CommandKind) -> Result<(), Error> {
    let proposed = node.core.propose_as_node(None, put, Instant::now() + PROPOSE_TIMEOUT).await;
    match proposed.map_err(Failure::from)? {
        Outcome::SeedPut { active } => tracing::info!(
            seed = %active,
            "stored an encryption seed (the log field \"seed\" is the ID of the active seed)"
        ),
        Outcome::Rejected(Reject::SeedMoved { active }) => tracing::info!(
            seed = %active,
            "skipped storing an encryption seed: another operation changed the region's seed first"
        ),
        outcome => {
            tracing::warn!(?outcome, "the region refused to store an encryption seed");
            return Err(Failure::UnexpectedOutcome.into());
        }
    }
    Ok(())
}
