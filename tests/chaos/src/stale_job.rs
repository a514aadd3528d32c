//! Load for replaced logins: a team replaces a password again and again, also with purges, while an
//! outdated job stores earlier ones. The faults add new leaders, snapshots and resealing.
//!
//! The team never returns to a password, and uses no more than a secret remembers. So no update of
//! the job may change the secret, however late it arrives.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use pi_client::{CallOptions, Client, Error, new_request_id, reason, secrets as wire};
use pi_types::limits::REPLACED_LOGINS_MAX;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::history::OpId;
use crate::secrets::{payload, payload_of};
use crate::undo::{DEADLINE, is_untimely, persist};

const SECRET: &str = "rotated";

/// One tenant's secret. Its passwords are numbered from 0.
struct Round<'a> {
    client: &'a Client,
    pause: Duration,
    /// The last password that the region has acknowledged.
    current: AtomicU64,
    has_ended: AtomicBool,
}

/// Runs and checks the load of one new tenant. It ends early if `stops` returns true.
///
/// # Errors
/// A replaced login has returned, or the region did not answer in time.
pub async fn run(
    client: &Client,
    seed: u64,
    pause: Duration,
    stops: &(dyn Fn() -> bool + Sync),
) -> Result<()> {
    let create =
        wire::CreateRequest { name: SECRET.to_owned(), payload: payload(OpId(0)), ..Default::default() };
    let options = once();
    if persist(|| client.create(create.clone(), options.clone()), is_untimely).await?.is_err() {
        tokio::time::sleep(DEADLINE).await;
        return Ok(());
    }

    let round = Round { client, pause, current: AtomicU64::new(0), has_ended: AtomicBool::new(false) };
    let team = async {
        let is_known = round.replace_passwords(seed, stops).await;
        round.has_ended.store(true, Ordering::Relaxed);
        is_known
    };
    let (is_known, ()) = futures::future::try_join(team, round.store_old_passwords(seed)).await?;
    if is_known { round.check_result().await } else { Ok(()) }
}

impl Round<'_> {
    /// Returns false if the region has forgotten whether the last update was applied.
    async fn replace_passwords(&self, seed: u64, stops: &(dyn Fn() -> bool + Sync)) -> Result<bool> {
        let mut rng = SmallRng::seed_from_u64(seed);
        for password in (1..=REPLACED_LOGINS_MAX as u64).take_while(|_| !stops()) {
            let (options, purges) = (once(), rng.random_bool(0.3));
            let send = || async {
                if purges {
                    self.client.update_and_purge(update(password), options.clone()).await
                } else {
                    self.client.update(update(password), options.clone()).await
                }
            };

            match persist(send, |error| is_untimely(error) || is_replaced(error)).await? {
                Ok(_) => self.current.store(password, Ordering::Relaxed),
                Err(error) if is_replaced(&error) => bail!("the new password {password} is refused: {error}"),
                Err(_) => return Ok(false),
            }
            tokio::time::sleep(self.pause.mul_f64(rng.random())).await;
        }
        Ok(true)
    }

    /// The job may also send the current password, and so race with its replacement.
    async fn store_old_passwords(&self, seed: u64) -> Result<()> {
        let mut rng = SmallRng::seed_from_u64(!seed);
        while !self.has_ended.load(Ordering::Relaxed) {
            let current = self.current.load(Ordering::Relaxed);
            let password = if rng.random() { current } else { rng.random_range(0..=current) };

            let answer = self.client.update(update(password), once()).await;
            ensure!(!answer.is_ok_and(|it| it.changed), "the replaced password {password} has returned");
            tokio::time::sleep(self.pause.mul_f64(rng.random())).await;
        }
        Ok(())
    }

    /// The secret has the last password, and still refuses the first.
    async fn check_result(&self) -> Result<()> {
        let current = self.current.load(Ordering::Relaxed);
        if current > 0 {
            let first = persist(|| self.client.update(update(0), once()), is_replaced).await?;
            ensure!(first.is_err(), "the first password has returned after password {current}");
        }

        let request = wire::AccessRequest { name: SECRET.to_owned(), ..Default::default() };
        let stored = persist(|| self.client.access(request.clone(), once()), |_| false).await??;
        let found = payload_of(&stored.payload);
        ensure!(found == Some(OpId(current)), "the region has {found:?} instead of password {current}");
        Ok(())
    }
}

fn update(password: u64) -> wire::UpdateRequest {
    wire::UpdateRequest {
        name: SECRET.to_owned(),
        payload: Some(payload(OpId(password))),
        ..Default::default()
    }
}

/// The options of one request. Calls that share them are retries.
fn once() -> CallOptions {
    CallOptions { request_id: Some(new_request_id()), deadline: Some(DEADLINE), ..CallOptions::default() }
}

fn is_replaced(error: &Error) -> bool {
    error.reason() == Some(reason::LOGIN_REPLACED)
}
