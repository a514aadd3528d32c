//! The case `flood`: the latency of a quiet tenant while another one sends a multiple of the
//! capacity, relative to its latency at half the capacity. The quiet tenant and the usual load send
//! creates in a flood of creates, and otherwise accesses.

use std::ops::Range;
use std::sync::Arc;

use anyhow::Result;

use super::generate::{Tally, open_loop};
use super::overload::{Operation, TENANTS, Workload, add_failures};
use super::table::{Round, Table};
use super::{Subject, in_rounds, meter, window};
use crate::args::Run;

/// The quiet tenant is the first. The others generate the rest of the load.
const QUIET: Range<usize> = 0..1;
const OTHERS: Range<usize> = 1..TENANTS;
/// The quiet tenant's requests per second, unless that exceeds [`QUIET_SHARE_MAX`] of the capacity.
const QUIET_RATE: f64 = 200.0;
const QUIET_SHARE_MAX: f64 = 0.05;

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let workloads = Workload::prepare_all(subjects, run).await?;
    let mut tables = Vec::new();
    for &operation in &run.scenarios.floods {
        let name = operation.name();
        let round = async |index: usize, number: usize| {
            // A new tenant floods in each round, because a region limits the requests that it
            // remembers for one tenant.
            let flooder = OTHERS.start + number % OTHERS.len();
            round(&subjects[index], &workloads[index], operation, flooder, run).await
        };
        tables.push(in_rounds(&format!("flood of {name}"), subjects, run, round).await?);
    }
    Ok(tables)
}

async fn round(
    subject: &Subject,
    workload: &Arc<Workload>,
    operation: Operation,
    flooder: usize,
    run: &Run,
) -> Result<Round> {
    let mut round = Round::default();
    let ordinary = if operation == Operation::Creates { operation } else { Operation::Accesses };
    let (capacity, _) = workload.capacity(subject, ordinary, run, &mut round).await?;
    let flood_capacity = match operation {
        Operation::Expensive => workload.expensive_capacity(run, &mut round).await?,
        _ => capacity,
    };
    let flood_rate = flood_capacity * f64::from(run.scenarios.factor);
    if operation == Operation::NewTokens {
        workload.sign_tokens(flooder, (flood_rate * (run.warmup + run.seconds)) as usize + 2)?;
    }
    let quiet_rate = QUIET_RATE.min(capacity * QUIET_SHARE_MAX);

    // The quiet tenant has this thread and one connection to itself.
    let client = workload.gateway.connect(1).await?;
    let beside = async |operation, tenants: Range<usize>, rate: f64| -> Result<(Tally, Tally)> {
        let window = window(run);
        let quiet =
            open_loop(window, quiet_rate, |number| workload.request(&client, ordinary, &QUIET, number));
        tokio::try_join!(quiet, workload.offer(operation, tenants, rate, window))
    };

    let usual_rate = capacity / 2.0 - quiet_rate;
    let (usual, others) = beside(ordinary, OTHERS, usual_rate).await?;
    let term_before = meter::term(&subject.cluster).await?;
    let (flooded, flood) = beside(operation, flooder..flooder + 1, flood_rate).await?;
    let term_after = meter::term(&subject.cluster).await?;

    round.add("quiet tenant's requests/s", quiet_rate);
    for (load, tally) in [("at half the capacity", &usual), ("in the flood", &flooded)] {
        round.add(format!("quiet p50 ms {load}"), tally.latency_ms(0.5));
        round.add(format!("quiet p99 ms {load}"), tally.latency_ms(0.99));
        round.add(format!("quiet failures {load}"), tally.failed() as f64);
    }
    round.add("quiet p99 in the flood, relative", flooded.latency_ms(0.99) / usual.latency_ms(0.99));
    round.add("flood requests sent, relative to the capacity", flood.sent_per_second() / flood_capacity);
    round.add("flood successes/s", flood.per_second());
    round.add("elections (increase of the term)", (term_after - term_before) as f64);
    add_failures(&mut round, "requests at half the capacity", &others, usual_rate);
    add_failures(&mut round, "quiet requests in the flood", &flooded, quiet_rate);
    add_failures(&mut round, "flood requests", &flood, flood_rate);
    Ok(round)
}
