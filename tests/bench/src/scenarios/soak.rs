//! The case `soak`: a long, steady load on a fixed set of names. It shows whether memory, disk
//! usage and latency level off.

mod disk;
mod traffic;
mod watches;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use pi_dev::{Cluster, Role};
use tokio::time::Instant;

use self::traffic::{Traffic, WRITE_SHARE};
use super::generate::{Window, open_loop};
use super::meter::{self, Cpu};
use super::table::{Round, Table, rounded};
use super::{Options, Subject};
use crate::args::Run;
use crate::target::REGION;

const SNAPSHOT_EVERY: &str = "raft.snapshot_every";
const KEEP_LOGS: &str = "raft.keep_logs";
/// The default of [`SNAPSHOT_EVERY`]. That of [`KEEP_LOGS`] is a tenth of it.
const SNAPSHOT_EVERY_DEFAULT: u64 = 200_000;
/// A run has at least this many snapshots, two for each third.
const SNAPSHOTS: u64 = 6;
/// A figure counts as growing if the last third exceeds the middle third by this factor.
const GROWING: f64 = 1.1;
/// How often the nodes are inspected for one sample.
const POLLS: u32 = 12;

/// `run`, with more frequent snapshots if the default would yield too few.
pub fn with_snapshots(run: &Run) -> Result<Run> {
    let Options { minutes, rate, .. } = run.scenarios;
    ensure!((0.05..=1_440.0).contains(&minutes), "--minutes is {minutes}, expected 0.05 to 1440");

    let mut run = run.clone();
    let every = (minutes * 60.0 * f64::from(rate) * WRITE_SHARE) as u64 / SNAPSHOTS;
    let is_set = |run: &Run, setting: &str| run.region_settings.iter().any(|(key, _)| key == setting);
    if every < SNAPSHOT_EVERY_DEFAULT && !is_set(&run, SNAPSHOT_EVERY) {
        run.region_settings.push((SNAPSHOT_EVERY.to_owned(), every.to_string()));
        if !is_set(&run, KEEP_LOGS) {
            run.region_settings.push((KEEP_LOGS.to_owned(), (every / 10).to_string()));
        }
    }
    Ok(run)
}

/// Runs all subjects concurrently.
pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let mut table = Table::new("soak", subjects.iter().map(|subject| subject.name));
    let rounds = try_join_all(subjects.iter().map(|subject| soak(subject, run))).await?;
    for (index, mut round) in rounds.into_iter().enumerate() {
        for (key, value) in run.region_settings.iter().filter(|(key, _)| key.starts_with("raft.")) {
            round.remark(format!("the nodes ran with {key}={value} instead of the default"));
        }
        table.add(index, round);
    }
    Ok(vec![table])
}

async fn soak(subject: &Subject, run: &Run) -> Result<Round> {
    let Options { minutes, rate, .. } = run.scenarios;
    let cluster = &subject.cluster;
    let traffic = Traffic::start(subject, &run.scenarios).await?;
    let term_before = meter::term(cluster).await?;
    let mut snapshots = Snapshots::default();

    // A sample each minute. A run of less than three minutes has three samples.
    let count = (minutes.round() as u32).max(3);
    let interval = Duration::from_secs_f64(minutes * 60.0) / count;
    let mut round = Round::default();
    let mut samples = Vec::new();
    let mut failures = 0;
    for number in 1..=count {
        let window = Window::new(Duration::ZERO, interval);
        let (tally, cpu, (), disks) = tokio::try_join!(
            open_loop(window, rate.into(), |_| Arc::clone(&traffic).next()),
            Cpu::during(cluster, window),
            snapshots.count(cluster, window),
            async { Ok(disk::measure(cluster, window).await) },
        )?;
        let minute = rounded(minutes * f64::from(number) / f64::from(count));
        round.require_success(&format!("minute {minute}"), &tally);
        if let Some(shortfall) = tally.shortfall(rate.into()) {
            round.remark(format!("minute {minute}: {shortfall}"));
        }
        failures += tally.failed();

        let mut sample = memory(cluster)?;
        sample.extend(disks);
        sample.push(Figure::new("p50 ms", tally.latency_ms(0.5)));
        sample.push(Figure::new("p99 ms", tally.latency_ms(0.99)));
        sample.push(Figure::new("servers' cores", cpu.servers()));
        let figures: Vec<_> = sample.iter().map(|it| format!("{} {}", it.name, rounded(it.value))).collect();
        println!(
            "{}, minute {minute}: {}; so far {failures} failures, {} snapshots, {} watched changes",
            subject.name,
            figures.join(", "),
            snapshots.taken,
            traffic.watches.delivered(),
        );
        samples.push(sample);
    }

    for problem in traffic.watches.finish().await {
        round.invalidate(problem);
    }
    round.add("operations/s", rate.into());
    round.add("failures", failures as f64);
    round.add("snapshots", snapshots.taken as f64);
    round.add("elections (increase of the term)", (meter::term(cluster).await? - term_before) as f64);
    round.add("changes that watches received", traffic.watches.delivered() as f64);
    compare_thirds(&samples, &mut round);
    Ok(round)
}

/// One figure of one sample.
struct Figure {
    name: String,
    value: f64,
    trend: Trend,
}

impl Figure {
    fn new(name: impl Into<String>, value: f64) -> Self {
        Self { name: name.into(), value, trend: Trend::Mean }
    }
}

/// What must level off in a figure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trend {
    Mean,
    Peak,
    /// Nothing: the audit trail grows until it reaches `audit.keep_bytes`.
    Grows,
}

impl Trend {
    /// Combines the values of a span of time.
    fn summarize(self, values: impl ExactSizeIterator<Item = f64>) -> f64 {
        let count = values.len() as f64;
        match self {
            Self::Mean => values.sum::<f64>() / count,
            Self::Peak | Self::Grows => values.fold(0.0, f64::max),
        }
    }
}

/// The memory of each server.
fn memory(cluster: &Cluster) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for process in cluster.processes() {
        let is_node = process.role == Role::Region;
        let server = if is_node { format!("node {}", process.node) } else { "gateway".to_owned() };
        figures.push(Figure::new(format!("{server} memory MB"), meter::megabytes(process)?));
    }
    Ok(figures)
}

/// The times at which the nodes are inspected during `window`. The last one is its end.
fn polls(window: Window) -> impl Iterator<Item = Instant> {
    (1..=POLLS).map(move |poll| window.begin + (window.end - window.begin) * poll / POLLS)
}

/// Counts the snapshots of the first node.
#[derive(Default)]
struct Snapshots {
    index: u64,
    taken: u64,
}

impl Snapshots {
    /// Polls the node several times during `window`. A missed poll is harmless, because a run has
    /// few snapshots.
    async fn count(&mut self, cluster: &Cluster, window: Window) -> Result<()> {
        for at in polls(window) {
            tokio::time::sleep_until(at).await;
            if let Ok(status) = cluster.node_status(REGION, 1).await {
                self.taken += u64::from(status.snapshot_index > self.index);
                self.index = status.snapshot_index;
            }
        }
        Ok(())
    }
}

/// Adds each figure's value in the middle and the last third. The first third is the warmup: a
/// region remembers requests for ten minutes.
fn compare_thirds(samples: &[Vec<Figure>], round: &mut Round) {
    let third = samples.len() / 3;
    let last_begins = samples.len() - third;
    for (index, Figure { name, trend, .. }) in samples[0].iter().enumerate() {
        let during =
            |range: Range<usize>| trend.summarize(samples[range].iter().map(|sample| sample[index].value));
        let middle = during(last_begins - third..last_begins);
        let last = during(last_begins..samples.len());

        round.add(format!("{name}, middle third"), middle);
        round.add(format!("{name}, last third"), last);
        if *trend != Trend::Grows && last > middle * GROWING {
            round.remark(format!("GROWING: {name} rose by {:.0} %", (last / middle - 1.0) * 100.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Arguments;

    #[test]
    fn only_growth_after_the_first_third_is_reported() {
        let sample = |minute: u8| {
            let minute = f64::from(minute);
            let audit = Figure { trend: Trend::Grows, ..Figure::new("audit", minute) };
            let cycle =
                Figure { trend: Trend::Peak, ..Figure::new("cycle", if minute == 4.0 { 1.0 } else { 9.0 }) };
            let peak = Figure { trend: Trend::Peak, ..Figure::new("peak", minute) };
            vec![Figure::new("cache", minute.min(2.0)), Figure::new("leak", minute), audit, cycle, peak]
        };
        let mut round = Round::default();
        compare_thirds(&(1..=7).map(sample).collect::<Vec<_>>(), &mut round);

        let mut table = Table::new("soak", ["pi"]);
        table.add(0, round);
        let text = table.to_string();
        assert!(text.contains("| leak, middle third | 4.50 |\n| leak, last third | 6.50 |"), "{text}");
        assert!(
            text.ends_with("|\n\npi: GROWING: leak rose by 44 %\npi: GROWING: peak rose by 40 %"),
            "{text}"
        );
    }

    #[test]
    fn snapshots_are_made_more_frequent_only_if_needed() {
        let settings = |arguments: &str| {
            let run = Arguments::parse_from(arguments.split(' ')).run;
            let settings = with_snapshots(&run).map(|run| run.region_settings).ok()?;
            Some(settings.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(settings("pi-bench").unwrap(), "raft.snapshot_every=22500 raft.keep_logs=2250");
        assert_eq!(settings("pi-bench --rate 1000").unwrap(), "");
        assert_eq!(settings("pi-bench --region-set raft.snapshot_every=7").unwrap(), "raft.snapshot_every=7");
        assert_eq!(settings("pi-bench --minutes 0"), None);
    }
}
