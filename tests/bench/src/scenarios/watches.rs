//! The case `watches`: updates per second while every tenant has an open watch, relative to the
//! same load without watches. Each update is then delivered to one watch.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use h2::RecvStream;
use pi_dev::eventually;
use pi_proto::frame;
use pi_proto::secrets::v1::watch_response::Kind;
use pi_proto::secrets::v1::{WatchRequest, WatchResponse};
use prost::Message as _;
use tokio::task::JoinSet;

use super::client::Gateway;
use super::crowd::{self, Crowd, Request};
use super::table::{Round, Table};
use super::tenants::concurrently;
use super::{Subject, in_rounds};
use crate::args::Run;
use crate::target::{DEADLINE, REGION};

/// A gateway allows 1,024 streams on a connection.
const WATCHES_PER_CONNECTION: usize = 1_000;

/// Raises the limits on watches. Those of the previous round may not have ended yet.
pub(super) fn with_room(run: &Run) -> Run {
    let mut run = crowd::with_high_rate(run);
    let limit = (2 * u32::from(run.scenarios.watches)).to_string();
    run.region_settings.insert(0, ("limits.watches_max".to_owned(), limit.clone()));
    run.gateway_settings.insert(0, ("limits.streams_per_region_max".to_owned(), limit));
    run
}

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let mut crowds = Vec::new();
    for Subject { cluster, .. } in subjects {
        crowds.push(
            Crowd::create(cluster, "crowd", &cluster.spec().regions, run.scenarios.watches.into()).await?,
        );
    }
    let round = async |index: usize, number| round(&subjects[index], &crowds[index], number, run).await;
    Ok(vec![in_rounds("watches", subjects, run, round).await?])
}

/// Each round begins with the other load, because updates get slower as the history grows.
async fn round(subject: &Subject, crowd: &Arc<Crowd>, number: usize, run: &Run) -> Result<Round> {
    let mut round = Round::default();
    let (without, with);
    if number.is_multiple_of(2) {
        without = updates(subject, crowd, "without watches", run, &mut round).await?.0;
        with = watched_updates(subject, crowd, run, &mut round).await?;
    } else {
        with = watched_updates(subject, crowd, run, &mut round).await?;
        without = updates(subject, crowd, "without watches", run, &mut round).await?.0;
    }
    round.add("updates/s, relative", with / without);
    Ok(round)
}

/// Returns the updates per second, and the number of all updates.
async fn updates(
    subject: &Subject,
    crowd: &Arc<Crowd>,
    name: &str,
    run: &Run,
    round: &mut Round,
) -> Result<(f64, u64)> {
    let (tally, _) = crowd.load(&subject.cluster, Request::Update, 1, run).await?;
    round.require_success(name, &tally);
    round.add(format!("updates/s {name}"), tally.per_second());
    Ok((tally.per_second(), tally.operations - tally.failed()))
}

/// Returns the updates per second. Fails unless the watches receive every update.
async fn watched_updates(subject: &Subject, crowd: &Arc<Crowd>, run: &Run, round: &mut Round) -> Result<f64> {
    let count = crowd.tenants.len();
    let client =
        Gateway::of(&subject.cluster, DEADLINE)?.connect(count.div_ceil(WATCHES_PER_CONNECTION)).await?;
    let open = async |tenant: usize| {
        let request = WatchRequest { region: REGION.to_owned(), ..WatchRequest::default() };
        let stream = crowd.caller(&client, tenant).stream("/pi.secrets.v1.Secrets/Watch", &request).await?;
        let mut watch = Watch { stream, received: BytesMut::new() };
        while watch.next().await? != Kind::Synced {}
        Ok(watch)
    };
    let delivered = Arc::new(AtomicU64::new(0));
    let mut watching = JoinSet::new();
    for watch in concurrently(count, open).await.context("cannot open the watches")? {
        watching.spawn(watch.count_updates(Arc::clone(&delivered)));
    }

    let (per_second, sent) = updates(subject, crowd, "with watches", run, round).await?;
    if let Some(ended) = watching.try_join_next() {
        ended?.context("a watch failed")?;
    }
    let all_arrived = || async { (delivered.load(Ordering::Relaxed) >= sent).then_some(()) };
    eventually("the watches receive every update", all_arrived).await?;

    let delivered = delivered.load(Ordering::Relaxed);
    ensure!(delivered == sent, "the watches received {delivered} updates, expected {sent}");
    round.add("updates that watches received", delivered as f64);
    Ok(per_second)
}

struct Watch {
    stream: RecvStream,
    received: BytesMut,
}

impl Watch {
    async fn next(&mut self) -> Result<Kind> {
        loop {
            if let Some(end) =
                frame::first_message_end(&self.received).filter(|end| *end <= self.received.len())
            {
                return Ok(WatchResponse::decode(&self.received.split_to(end)[frame::PREFIX_BYTES..])?.kind());
            }
            let data = self.stream.data().await.context("the watch ended")??;
            self.stream.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        }
    }

    /// Returns only if the watch fails.
    async fn count_updates(mut self, delivered: Arc<AtomicU64>) -> Result<()> {
        loop {
            let is_update = self.next().await? == Kind::Updated;
            delivered.fetch_add(is_update.into(), Ordering::Relaxed);
        }
    }
}
