//! Looks for a valid token in the later regions, after a region has answered with an expired one.
//!
//! A region that returns from an outage has missed the renewals. Its token would fail the pull, so
//! a valid one can only help. No other answer of a later region counts: a password without a known
//! expiry may be outdated, and an error must not replace the answer that the plugin already has.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use pi_types::docker_config::ImageName;
use tokio::time::{Instant, timeout_at};

use crate::Fault;
use crate::region::{ImageLogin, Region};

/// The time for all later regions together.
const WAIT: Duration = Duration::from_secs(1);

/// How far the search may exceed the lookup's deadline, which a silent region may have used up. It
/// is shorter than the gap between `IO_TIMEOUT` and `RUN_TIMEOUT`.
const OVERTIME: Duration = Duration::from_millis(250);

/// Asks the `later` regions concurrently. Returns the valid token of the first one that has any.
pub(crate) async fn find_valid_token(later: &[Region], image: &ImageName) -> Option<ImageLogin> {
    let deadline = search_deadline(later.first()?.deadline.into());
    let ask = async |region: &Region| {
        let client = region.client.without_waiting_for_regions();
        Region { client, deadline: deadline.into_std(), ..region.clone() }.find(image).await
    };
    first_valid(later.iter().map(ask), deadline).await
}

fn search_deadline(lookup_deadline: Instant) -> Instant {
    (Instant::now() + WAIT).min(lookup_deadline + OVERTIME)
}

/// The first valid token in the order of `lookups`, among those that arrive by `deadline`.
async fn first_valid(
    lookups: impl Iterator<Item = impl Future<Output = Result<ImageLogin, Fault>>>,
    deadline: Instant,
) -> Option<ImageLogin> {
    let mut answers = FuturesOrdered::from_iter(lookups.map(|lookup| timeout_at(deadline, lookup)));
    while let Some(answer) = answers.next().await {
        if let Ok(Ok(login)) = answer
            && login.is_valid_token()
        {
            return Some(login);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use pi_client::Hidden;

    use super::*;

    /// The answer of a region that is written as `OUTCOME MILLISECONDS`.
    async fn answer(script: &str) -> Result<ImageLogin, Fault> {
        let (outcome, delay) = script.split_once(' ').unwrap();
        tokio::time::sleep(Duration::from_millis(delay.parse().unwrap())).await;

        let expire_time_ms = match outcome {
            "valid" => Some(i64::MAX),
            "expired" => Some(1),
            "password" => None,
            _ => return Err(Fault::other(outcome)),
        };
        Ok(ImageLogin {
            username: String::new(),
            password: Hidden::default(),
            expire_time_ms,
            region: script.to_owned(),
            namespace: String::new(),
            secret: String::new(),
            entries: Vec::new(),
            entry: String::new(),
            reason: String::new(),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_valid_token_within_a_second_replaces_an_expired_one() {
        // The later regions, the milliseconds that the lookup has left, the result and its time.
        let cases: &[(&[&str], u64, Option<&str>, u128)] = &[
            (&["valid 10", "valid 9000"], 4_000, Some("valid 10"), 10),
            (&["valid 500", "valid 10"], 4_000, Some("valid 500"), 500),
            (&["expired 10", "password 10", "denied 10"], 4_000, None, 10),
            (&["expired 10", "password 10", "denied 10", "valid 20"], 4_000, Some("valid 20"), 20),
            (&["valid 9000", "valid 9000"], 4_000, None, 1_000),
            (&["valid 9000", "valid 10"], 4_000, Some("valid 10"), 1_000),
            // An earlier region has used up the lookup's time.
            (&["valid 200"], 0, Some("valid 200"), 200),
            (&["valid 900"], 0, None, 250),
        ];
        for &(regions, left_ms, expected, elapsed_ms) in cases {
            let started = Instant::now();
            let deadline = search_deadline(started + Duration::from_millis(left_ms));
            let found = first_valid(regions.iter().copied().map(answer), deadline).await;

            assert_eq!(found.map(|it| it.region).as_deref(), expected, "{regions:?}");
            assert_eq!(started.elapsed().as_millis(), elapsed_ms, "{regions:?}");
        }
    }
}
