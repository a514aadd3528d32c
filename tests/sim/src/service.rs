//! Checks a region's service while its faults stay in place.
//!
//! - **Liveness:** if a majority is healthy and connected, every write and pull succeeds that
//!   starts [`RECOVERS_WITHIN`] or more after the last fault began.
//! - **Honesty:** if writes or pulls have failed for [`OUTAGE`], an alarm names a part that is at
//!   fault. No alarm blames a healthy part.
//! - **No harm:** what a region serves without automatic hand-overs, it also serves with them.
//!   Only writes may be given up for pulls.
//! - **The status is true:** see [`crate::promises`].

use std::time::Duration;

use anyhow::{Result, ensure};
use pi_chaos::check::Rule;
use pi_client::{CallOptions, Client, admin, secrets};
use tokio::time::{Instant, sleep};

use crate::damage::Damage;
use crate::issuer::Issuer;
use crate::{hosts, promises, streams};

/// The tenant of the checks' requests.
pub const TENANT: &str = "probe";
const SECRET: &str = "probe";
const REGISTRY: &str = "probe.example.com";

/// The time for noticing the faults and electing a leader, with all parts as slow as they may be.
const RECOVERS_WITHIN: Duration = Duration::from_secs(15);
/// The deadline of each request.
const DEADLINE: Duration = Duration::from_secs(5);
/// An outage of this length must be explained by an alarm.
const OUTAGE: Duration = Duration::from_secs(30);
/// A region that serves every request for this long has recovered.
const STEADY: Duration = Duration::from_secs(6);
/// A region that serves only some requests is watched for this long.
const WATCH_MAX: Duration = Duration::from_secs(35);
/// The time until the faults have their whole effect: elections, and then the end of the 10 s in
/// which a leader assumes that a silent node has disk space.
const SETTLES_WITHIN: Duration = Duration::from_secs(20);
/// Without hand-overs, a region serves if this many requests succeed, each with time to spare.
const CONTROL_REQUESTS: usize = 5;
const CONTROL_DEADLINE: Duration = Duration::from_secs(4);
/// The pause between two requests of a kind.
const PAUSE: Duration = Duration::from_millis(400);

/// A kind of request that users make.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    Write,
    Pull,
}

impl Request {
    /// Sends the request for the secret that [`prepare`] created.
    ///
    /// # Errors
    /// The request failed.
    pub async fn send(self, tenant: &Client, deadline: Duration) -> Result<()> {
        let options = CallOptions { deadline: Some(deadline), ..CallOptions::default() };
        match self {
            Self::Write => {
                let (name, payload) = (SECRET.to_owned(), Some(payload()));
                tenant
                    .update(secrets::UpdateRequest { name, payload, ..Default::default() }, options)
                    .await?;
            }
            Self::Pull => {
                let image = format!("{REGISTRY}/app");
                let request = secrets::AccessImageRequest { image, ..Default::default() };
                let login = tenant.access_image(request, options).await?;
                ensure!(login.username == "bob", "the pull got the login of {:?}", login.username);
            }
        }
        Ok(())
    }
}

/// Creates the secret that [`Request`]s use.
///
/// # Errors
/// The region does not serve.
pub async fn prepare(tenant: &Client) -> Result<()> {
    let request =
        secrets::CreateRequest { name: SECRET.to_owned(), payload: payload(), ..Default::default() };
    tenant.create(request, CallOptions::default()).await?;
    Ok(())
}

/// A payload with a new password, so that each write changes the secret. It needs a large packet.
fn payload() -> Vec<u8> {
    let password = format!("{:01$}", rand::random::<u64>(), streams::PACKET_BYTES_MAX);
    let login = serde_json::json!({ "username": "bob", "password": password });
    serde_json::json!({ "auths": { REGISTRY: login } }).to_string().into_bytes()
}

/// What became of the requests of one kind.
#[derive(Default)]
struct Service {
    /// The first failure after [`RECOVERS_WITHIN`].
    late_failure: Option<String>,
    /// Set if no request has succeeded for [`OUTAGE`].
    outage: Option<String>,
    /// Whether the last [`STEADY`] had no failure.
    has_recovered: bool,
}

/// Runs all checks. Call it when the last fault has begun. `stop` kills the nodes with these ids.
pub async fn check(
    tenant: &Client,
    operator: &Client,
    damage: &Damage,
    stop: impl Fn(&[u64]),
) -> Vec<(Rule, String)> {
    let began = Instant::now();
    let mut found = Vec::new();

    let mut puller = tenant.clone();
    let mut wrote_before = false;
    let mut pulled_before = false;
    if !hosts::hands_over() {
        sleep(SETTLES_WITHIN).await;
        if let Some(issuer) = Issuer::get() {
            match issuer.rotate_and_fail(tenant, operator).await {
                Ok(job) => puller = job,
                Err(error) => return vec![(Rule::Liveness, format!("{error:#}"))],
            }
        }
        (wrote_before, pulled_before) =
            tokio::join!(serves(Request::Write, tenant), serves(Request::Pull, &puller));
        hosts::set_hands_over(true);
    }

    let (writes, pulls) = tokio::join!(watch(Request::Write, tenant), watch(Request::Pull, &puller));
    let any_failure = pulls.late_failure.as_ref().or(writes.late_failure.as_ref());
    if let Some(failure) = any_failure
        && damage.is_tolerable()
    {
        found.push((Rule::Liveness, format!("a majority is healthy and connected, but {failure}")));
    }

    // Beyond the tolerated faults, a region may serve only at times. So a failure is blamed on
    // hand-overs only if one has begun.
    let lost_pulls = pulled_before && pulls.late_failure.is_some();
    let gained_pulls = !pulled_before && pulls.late_failure.is_none();
    let lost_writes = wrote_before && writes.late_failure.is_some() && !gained_pulls;
    if let Some(failure) = any_failure
        && (lost_pulls || lost_writes)
        && hosts::has_begun_hand_over()
    {
        found.push((Rule::Harm, format!("the region served without hand-overs, but with them {failure}")));
    }

    let lies = check_alarms(operator, damage, pulls.outage.or(writes.outage)).await;
    found.extend(lies.into_iter().map(|lie| (Rule::Honesty, lie)));

    if writes.has_recovered && pulls.has_recovered {
        found
            .extend(promises::check(tenant, operator, began, stop).await.map(|it| (Rule::BrokenPromise, it)));
    }
    found
}

/// Whether the region serves a request without failures.
async fn serves(request: Request, tenant: &Client) -> bool {
    for _ in 0..CONTROL_REQUESTS {
        if request.send(tenant, CONTROL_DEADLINE).await.is_err() {
            return false;
        }
        sleep(PAUSE).await;
    }
    true
}

/// Whether the region serves writes and pulls steadily, now or soon.
pub async fn recovers(tenant: &Client) -> bool {
    let (writes, pulls) = tokio::join!(watch(Request::Write, tenant), watch(Request::Pull, tenant));
    writes.has_recovered && pulls.has_recovered
}

/// Repeats a request until the region has recovered, or clearly does not.
async fn watch(request: Request, tenant: &Client) -> Service {
    let began = Instant::now();
    let (mut served_at, mut failed_at) = (began, began);
    let mut service = Service::default();

    while failed_at.elapsed() < STEADY || served_at <= failed_at {
        let sent_after = began.elapsed();
        match request.send(tenant, DEADLINE).await {
            Ok(()) => served_at = Instant::now(),
            Err(error) => {
                failed_at = Instant::now();
                if sent_after >= RECOVERS_WITHIN && service.late_failure.is_none() {
                    let text =
                        format!("a {request:?} failed {sent_after:.0?} after the last fault: {error:#}");
                    service.late_failure = Some(text);
                }
            }
        }
        if served_at.elapsed() >= OUTAGE {
            service.outage = Some(format!("no {request:?} has succeeded for {OUTAGE:?}"));
        }
        if service.outage.is_some() || began.elapsed() >= WATCH_MAX {
            return service;
        }
        sleep(PAUSE).await;
    }
    Service { has_recovered: true, ..service }
}

/// Reads the status as `pi cluster status` does. Returns what is wrong with its alarms.
async fn check_alarms(operator: &Client, damage: &Damage, outage: Option<String>) -> Vec<String> {
    let request = admin::InspectRegionRequest::default();
    let status = match operator.inspect_region(request, CallOptions::default()).await {
        Ok(status) => status,
        Err(error) => {
            let outage = if damage.allows_status() { outage } else { None };
            return outage.map(|it| format!("{it}, and the status fails: {error}")).into_iter().collect();
        }
    };

    let confirmed = |alarm| damage.confirms(alarm, status.answered_by);
    let untrue = status.alarms.iter().filter(|alarm| confirmed(alarm) == Some(false));
    let mut lies: Vec<_> =
        untrue.map(|it| format!("{} blames a healthy part: {}", it.name, it.text)).collect();

    if let Some(outage) = outage
        && !status.alarms.iter().any(|alarm| confirmed(alarm) == Some(true))
    {
        let names: Vec<_> = status.alarms.iter().map(|alarm| &alarm.name).collect();
        lies.push(format!("{outage}, and no alarm names a part that is at fault; alarms: {names:?}"));
    }
    lies
}
