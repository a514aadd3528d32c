//! Adds delay and packet loss between a region's nodes.

use std::time::Duration;

use anyhow::Result;
use pi_test_support::proxy::State;
use rand::RngExt;

use super::Target;

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    let delay = Duration::from_millis(target.rng.random_range(5..150));
    let loss = target.rng.random_range(0.0..0.2);
    target.network.set(target.peer_links(region)?, State::Slow { delay, jitter: Duration::ZERO, loss });

    let held = target.hold(Duration::from_secs(2)).await;
    target.network.heal();
    Ok(format!("{delay:?} each way, {:.0} % lost, for {held:.1?}", loss * 100.0))
}
