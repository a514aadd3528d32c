//! Checks how calls end in a region that is down, whatever time their last retry has left.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use pi_client::{CallOptions, Client, Error, secrets};
use tokio::time::{Instant, sleep};

use super::stage::{GATEWAY, OTHER_GATEWAYS, SCRIPT, Stage, TENANT, builder};
use super::{Times, payload};
use crate::hosts::gateway_address;
use crate::network::machine;

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The time from a call's start to its first retry: a round trip, and the gateway's retry delay.
const FIRST_RETRY_MS: u64 = 600;

/// Kills all nodes. Returns the most time that a change has left unused, for one gateway and three.
pub async fn change_until_deadline(stage: &Stage) -> Result<Times> {
    let gateways = [GATEWAY, OTHER_GATEWAYS[0], OTHER_GATEWAYS[1]];
    for gateway in gateways {
        stage.set_round_trip(machine(SCRIPT), machine(gateway), ROUND_TRIP);
    }
    stage.hosts.iter().for_each(|host| host.kill());
    // The gateways notice that no node answers.
    sleep(Duration::from_secs(10)).await;

    let (one, three) = (client(&gateways[..1])?, client(&gateways)?);
    let times = vec![
        ("one gateway".to_owned(), try_deadlines(&one, (1_000..1_600).step_by(15)).await?),
        ("three gateways".to_owned(), try_deadlines(&three, (1_500..2_400).step_by(45)).await?),
    ];

    // A change omits only a retry that may get no answer. A read omits none.
    ensure!(attempts(create(&one, FIRST_RETRY_MS + 50).await)? == 1);
    ensure!(attempts(create(&one, FIRST_RETRY_MS + 250).await)? == 2);
    let read = one.get(secrets::GetRequest::default(), within(FIRST_RETRY_MS + 50)).await;
    ensure!(attempts(read.map(drop))? == 2);

    let cut_off = create(&one, 50).await;
    ensure!(matches!(cut_off, Err(Error::Unknown { .. })), "an attempt without an answer: {cut_off:?}");

    let restart = async {
        sleep(Duration::from_secs(2)).await;
        stage.hosts.iter().for_each(|host| host.start());
    };
    let (created, ()) = tokio::join!(create(&one, 10_000), restart);
    created?;
    Ok(times)
}

/// Makes one change for each deadline. Returns the most time that was left when a call ended.
async fn try_deadlines(client: &Client, deadlines_ms: impl Iterator<Item = u64>) -> Result<Duration> {
    let mut unused = Duration::ZERO;
    for deadline_ms in deadlines_ms {
        let deadline = Instant::now() + Duration::from_millis(deadline_ms);
        attempts(create(client, deadline_ms).await)?;
        unused = unused.max(deadline - Instant::now());
    }
    Ok(unused)
}

/// The attempts of a call, which must have ended with "nothing changed".
fn attempts(result: Result<(), Error>) -> Result<u32> {
    match result {
        Err(Error::Unavailable(unavailable)) => Ok(unavailable.attempts),
        other => bail!("expected that nothing changed, but got {other:?}"),
    }
}

async fn create(client: &Client, deadline_ms: u64) -> Result<(), Error> {
    let request = secrets::CreateRequest {
        name: "regcred".to_owned(),
        payload: payload("password"),
        ..Default::default()
    };
    client.create(request, within(deadline_ms)).await.map(drop)
}

fn within(deadline_ms: u64) -> CallOptions {
    CallOptions { deadline: Some(Duration::from_millis(deadline_ms)), ..CallOptions::default() }
}

fn client(gateways: &[Ipv4Addr]) -> Result<Client> {
    let addresses = Vec::from_iter(gateways.iter().copied().map(gateway_address));
    Ok(builder(&addresses[0], &format!("insecure:{TENANT}"), None)?.endpoints(addresses).connect_lazy()?)
}
