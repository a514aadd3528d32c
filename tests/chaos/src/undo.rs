//! Load for rollbacks, which race with updates, deletes, purges and the quota. The faults add key
//! rotations, so they also race with resealing.
//!
//! A rollback leaves no operation id in a secret's metadata, so the main checkers cannot follow it.
//! These tenants retry each change until it is answered, and replay the answers in revision order.
//! Wrong clocks may expire versions at any time, so the replay proves that no rollback returns what
//! it must not. The state machine's model test proves which versions are kept.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use pi_client::{CallOptions, Client, Error, new_request_id, reason, secrets as wire};
use pi_types::limits::{SECRETS_QUOTA_DEFAULT, VERSIONS_PER_NAME_MAX};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::history::{Name, OpId};
use crate::secrets::{payload, payload_of, place};

/// More names than the quota.
const NAMES: Name = 10;
const CLIENTS: u64 = 2;
/// Changes of each client before its tenant is checked.
const CHANGES: u64 = 60;
/// Time limit for retries; longer than any fault.
const PATIENCE: Duration = Duration::from_secs(120);
pub(crate) const DEADLINE: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// What a change does to a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Create,
    Update {
        purge: bool,
    },
    Delete {
        purge: bool,
    },
    /// In a request, `source` is `to_revision`.
    Rollback {
        source: u64,
    },
}

/// An acknowledged change.
#[derive(Clone, Debug)]
struct Change {
    revision: u64,
    name: Name,
    kind: Kind,
    /// Identifies the payload of a create or an update.
    id: OpId,
    generation: u64,
}

/// A payload, with the revision that stored it.
#[derive(Clone, Copy, Debug)]
struct Stored {
    revision: u64,
    id: OpId,
    generation: u64,
}

/// The payloads of one name.
#[derive(Debug, Default)]
struct Payloads {
    current: Option<Stored>,
    /// Those that were neither purged nor used by a rollback.
    earlier: Vec<Stored>,
}

/// Runs and checks the load of one new tenant. It ends early if `stops` returns true.
///
/// # Errors
/// The answers violate a guarantee, or the region did not answer in time.
pub async fn run(
    client: &Client,
    seed: u64,
    pause: Duration,
    stops: &(dyn Fn() -> bool + Sync),
) -> Result<()> {
    let clients = (0..CLIENTS).map(|number| work(client, seed, number, pause, stops));
    let mut changes = Vec::new();
    for answered in futures::future::try_join_all(clients).await? {
        // Without the outcome of one change, the state is unknown.
        let Some(answered) = answered else { return Ok(()) };
        changes.extend(answered);
    }

    for (name, expected) in replay(changes)? {
        compare(client, name, &expected).await.with_context(|| format!("secret {name}, {expected:?}"))?;
    }
    Ok(())
}

/// Makes random changes. Returns `None` if the region has forgotten whether one was applied.
async fn work(
    client: &Client,
    seed: u64,
    number: u64,
    pause: Duration,
    stops: &(dyn Fn() -> bool + Sync),
) -> Result<Option<Vec<Change>>> {
    let mut rng = SmallRng::seed_from_u64(seed.wrapping_mul(CLIENTS).wrapping_add(number));
    let mut changes: Vec<Change> = Vec::new();
    for id in (0..CHANGES).map(|step| OpId(step * CLIENTS + number)).take_while(|_| !stops()) {
        let name = rng.random_range(0..NAMES);
        let own = changes.iter().rfind(|it| it.name == name).map_or(0, |it| it.revision);
        let kind = match rng.random_range(0..100) {
            0..30 => Kind::Create,
            30..55 => Kind::Update { purge: rng.random_bool(0.2) },
            55..67 => Kind::Delete { purge: rng.random_bool(0.2) },
            67..90 => Kind::Rollback { source: 0 },
            _ => Kind::Rollback { source: own },
        };

        let request_id = Some(new_request_id());
        let options = CallOptions { request_id, deadline: Some(DEADLINE), ..CallOptions::default() };
        let is_settled = |error: &Error| is_refusal(error) || is_untimely(error);
        match persist(|| send(client, name, kind, id, options.clone()), is_settled).await? {
            Ok(change) => changes.extend(change),
            Err(error) if is_untimely(&error) => {
                tokio::time::sleep(RETRY_AFTER).await;
                return Ok(None);
            }
            Err(_) => {}
        }
        tokio::time::sleep(pause.mul_f64(rng.random())).await;
    }
    Ok(Some(changes))
}

/// Whether the state machine refused the change, and remembers that.
fn is_refusal(error: &Error) -> bool {
    let refusals =
        [reason::SECRET_EXISTS, reason::SECRET_NOT_FOUND, reason::VERSION_NOT_FOUND, reason::QUOTA_EXCEEDED];
    error.reason().is_some_and(|it| refusals.contains(&it)) && !matches!(error, Error::Unknown { .. })
}

/// Whether a wrong clock keeps the request id from being accepted.
pub(crate) fn is_untimely(error: &Error) -> bool {
    matches!(error.reason(), Some(reason::REQUEST_TOO_OLD | reason::REQUEST_FROM_FUTURE))
}

/// Repeats a call until it succeeds or its error `is_settled`.
pub(crate) async fn persist<T, F: Future<Output = Result<T, Error>>>(
    call: impl Fn() -> F,
    is_settled: impl Fn(&Error) -> bool,
) -> Result<Result<T, Error>> {
    let until = Instant::now() + PATIENCE;
    loop {
        match call().await {
            Err(error) if error.reason() == Some(reason::PAYLOAD_UNREADABLE) => bail!("{error}"),
            Err(error) if !is_settled(&error) => {
                ensure!(Instant::now() < until, "no answer in time: {error}")
            }
            answer => return Ok(answer),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Sends one change. Returns `None` for a rollback to the current payload.
async fn send(
    client: &Client,
    number: Name,
    kind: Kind,
    id: OpId,
    options: CallOptions,
) -> Result<Option<Change>, Error> {
    let (namespace, name) = place(number);
    let change = |kind, secret: Option<wire::Secret>| {
        let wire::Secret { revision, generation, .. } = secret.unwrap_or_default();
        Change { revision, name: number, kind, id, generation }
    };
    Ok(Some(match kind {
        Kind::Create => {
            let request = wire::CreateRequest { namespace, name, payload: payload(id), ..Default::default() };
            change(kind, client.create(request, options).await?.secret)
        }
        Kind::Update { purge } => {
            let request =
                wire::UpdateRequest { namespace, name, payload: Some(payload(id)), ..Default::default() };
            let answer = if purge {
                client.update_and_purge(request, options).await
            } else {
                client.update(request, options).await
            };
            change(kind, answer?.secret)
        }
        Kind::Delete { purge } => {
            let request = wire::DeleteRequest { namespace, name, ..Default::default() };
            let answer = if purge {
                client.delete_and_purge(request, options).await?
            } else {
                client.delete(request, options).await?
            };
            Change { revision: answer.revision, ..change(kind, answer.secret) }
        }
        Kind::Rollback { source: to_revision } => {
            let request = wire::RollbackRequest { namespace, name, to_revision, ..Default::default() };
            let answer = client.rollback(request, options).await?;
            if !answer.changed {
                return Ok(None);
            }
            change(Kind::Rollback { source: answer.source_revision }, answer.secret)
        }
    }))
}

/// Applies the changes in revision order, and checks that each was possible.
fn replay(mut changes: Vec<Change>) -> Result<BTreeMap<Name, Payloads>> {
    changes.sort_by_key(|it| it.revision);
    ensure!(
        changes.is_sorted_by(|a, b| a.revision < b.revision),
        "two changes share a revision: {changes:?}"
    );

    let mut names: BTreeMap<Name, Payloads> = BTreeMap::new();
    for change in changes {
        names.entry(change.name).or_default().apply(&change).with_context(|| format!("{change:?}"))?;
        let used = names.values().filter(|it| it.current.is_some()).count();
        ensure!(used <= SECRETS_QUOTA_DEFAULT as usize, "{change:?} exceeds the quota");
    }
    Ok(names)
}

impl Payloads {
    fn apply(&mut self, change: &Change) -> Result<()> {
        let old = self.current.take();
        let id = match (change.kind, old) {
            (Kind::Create, None) | (Kind::Update { .. }, Some(_)) => Some(change.id),
            (Kind::Delete { .. }, Some(_)) => None,
            (Kind::Delete { purge: true }, None) if !self.earlier.is_empty() => None,
            (Kind::Rollback { source }, _) => {
                let at = self.earlier.iter().position(|it| it.revision == source);
                Some(self.earlier.remove(at.context("its source was purged, used up or never stored")?).id)
            }
            _ => bail!("it should have been refused; the secret was {old:?}"),
        };

        self.earlier.extend(old);
        if let Kind::Update { purge: true } | Kind::Delete { purge: true } = change.kind {
            self.earlier.clear();
        }
        let generation = old.map_or(1, |it| it.generation + 1);
        ensure!(id.is_none() || change.generation == generation, "the generation should be {generation}");
        self.current = id.map(|id| Stored { revision: change.revision, id, generation });
        Ok(())
    }
}

/// Compares a secret's final payload and versions with the replay.
async fn compare(client: &Client, number: Name, expected: &Payloads) -> Result<()> {
    let (namespace, name) = place(number);
    let options = || CallOptions { deadline: Some(DEADLINE), ..CallOptions::default() };

    let request =
        wire::AccessRequest { namespace: namespace.clone(), name: name.clone(), ..Default::default() };
    let found = persist(|| client.access(request.clone(), options()), is_refusal).await?.ok();
    let found = found.map(|it| (payload_of(&it.payload), it.secret.unwrap_or_default().revision));
    ensure!(found == expected.current.map(|it| (Some(it.id), it.revision)), "the region has {found:?}");

    let request = wire::ListVersionsRequest { namespace, name, ..Default::default() };
    let listed = persist(|| client.list_versions(request.clone(), options()), is_refusal).await?;
    let mut earlier = listed.unwrap_or_default().versions;
    earlier.retain(|it| it.state() != wire::version::State::Current);
    ensure!(earlier.len() <= VERSIONS_PER_NAME_MAX, "the region keeps {} versions", earlier.len());
    for wire::Version { revision, .. } in earlier {
        ensure!(expected.earlier.iter().any(|it| it.revision == revision), "the region keeps {revision}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays (name, kind, generation) at revisions 1, 2, ….
    fn verdict(steps: &[(Name, Kind, u64)]) -> String {
        let change = |(revision, &(name, kind, generation))| Change {
            revision,
            name,
            kind,
            id: OpId(revision),
            generation,
        };
        replay((1..).zip(steps).map(change).collect())
            .map_or_else(|error| format!("{error:#}"), |_| "ok".to_owned())
    }

    #[test]
    fn a_rollback_after_a_purge_or_beyond_the_quota_is_found() {
        let roll_back = Kind::Rollback { source: 1 };
        let after =
            |purge| verdict(&[(0, Kind::Create, 1), (0, Kind::Update { purge }, 2), (0, roll_back, 3)]);
        assert_eq!(after(false), "ok");
        assert!(after(true).contains("its source was purged"));

        let mut steps = vec![(0, Kind::Create, 1), (0, Kind::Delete { purge: false }, 1)];
        steps.extend((1..=8).map(|name| (name, Kind::Create, 1)));
        steps.push((0, roll_back, 1));
        assert!(verdict(&steps).contains("exceeds the quota"));
    }
}
