//! Measures how fast this node's parts are: its two disks, its links to the other members, and its
//! share of the processor. `pi-health` judges the values.
//!
//! Each part is probed, also while the region is idle. The values of different nodes are therefore
//! comparable, whatever their load. Reading them never waits for a disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use pi_health::leadership::PROBE_DISK_EVERY;
use pi_proto::admin::v1::{DiskSpeed, Speed};
use pi_raft::{Member, NodeId, Threads};
use pi_runtime::time::millis;
use pi_transport::PeerError;
use tokio::time::{Instant, sleep, sleep_until};

use super::Operations;
use crate::core::Ticks;

/// A write that is pending for this long counts as a sample of the disk's speed. A shorter wait may
/// just be two ordinary syncs, so only the probes count then.
const WRITE_OVERDUE: Duration = Duration::from_secs(2);
const PROBE_LINK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a probe without an answer. It is short, because a link that is down lowers the
/// number of failures that the region reports it can tolerate.
const RETRY_LINK_AFTER: Duration = Duration::from_millis(250);
/// The pause after a probe that was refused. A peer logs each request that it refuses.
const RETRY_REFUSED_AFTER: Duration = Duration::from_secs(10);
/// How long its peers may take to notice that a node has started.
pub(crate) const NOTICED_WITHIN: Duration = Duration::from_secs(1);
/// The period of a timer whose delays show a lack of CPU. Well below a CPU quota's 100 ms period.
const TICK: Duration = Duration::from_millis(25);
/// The delays of this period make one sample.
const WINDOW: Duration = Duration::from_secs(1);

/// The last five samples of a value, oldest first. Missing ones are 0.
#[derive(Clone, Copy, Debug, Default)]
struct Samples([u64; 5]);

impl Samples {
    fn push(&mut self, sample: u64) {
        self.0.rotate_left(1);
        self.0[4] = sample;
    }

    fn last(self) -> u64 {
        self.0[4]
    }

    /// The median, which two outliers do not change.
    fn usual(mut self) -> u64 {
        self.0.sort_unstable();
        self.0[2]
    }
}

#[derive(Debug, Default)]
struct DiskMeter {
    syncs_ms: Samples,
    probing_since: Option<Instant>,
}

impl DiskMeter {
    fn read(&self, pending_write: Duration) -> DiskSpeed {
        let probe = self.probing_since.map_or(Duration::ZERO, |since| since.elapsed());
        let pending = if pending_write >= WRITE_OVERDUE { probe.max(pending_write) } else { probe };
        DiskSpeed { usual_ms: self.syncs_ms.usual(), latest_ms: self.syncs_ms.last().max(millis(pending)) }
    }
}

#[derive(Debug, Default)]
struct LinkMeter {
    /// Kept when a probe fails. Otherwise a slow link that often fails would always seem fast.
    round_trips_ms: Samples,
    /// Whether the last probe has succeeded.
    is_measured: bool,
    /// Why the last probe got no answer.
    failure: Option<String>,
    is_probing: bool,
    /// `None` if the next probe is due.
    next_probe: Option<Instant>,
}

impl LinkMeter {
    /// Returns whether a probe is due, and counts it as begun.
    fn begin_probe(&mut self) -> bool {
        let is_due = !self.is_probing && self.next_probe.is_none_or(|at| at <= Instant::now());
        self.is_probing |= is_due;
        is_due
    }

    fn end_probe(&mut self, began: Instant, answer: Result<(), PeerError>) {
        *self = Self { round_trips_ms: self.round_trips_ms, is_measured: answer.is_ok(), ..Self::default() };
        match answer {
            Ok(()) => {
                self.round_trips_ms.push(millis(began.elapsed()));
                self.next_probe = Some(began + PROBE_LINK_EVERY);
            }
            // A refusal is an answer, so the link works.
            Err(PeerError { reason: Some(_), .. }) => self.next_probe = Some(began + RETRY_REFUSED_AFTER),
            Err(PeerError { reason: None, text }) => self.failure = Some(text),
        }
    }

    fn is_down(&self) -> bool {
        self.failure.is_some()
    }

    /// One fast answer shows that the link is not slow, whatever delayed the others.
    fn round_trip_ms(&self) -> Option<u64> {
        self.is_measured.then(|| self.round_trips_ms.usual().min(self.round_trips_ms.last()))
    }
}

#[derive(Debug, Default)]
struct ProcessorMeter {
    /// The share of each `WINDOW` by which the timer was late.
    starved_percent: Samples,
    /// The timer's longest delay in each `WINDOW`.
    delays_ms: Samples,
}

#[derive(Debug, Default)]
pub(crate) struct Meters {
    log_disk: Mutex<DiskMeter>,
    audit_disk: Mutex<DiskMeter>,
    links: Mutex<BTreeMap<NodeId, LinkMeter>>,
    processor: Mutex<ProcessorMeter>,
}

impl Meters {
    pub(crate) fn is_link_down(&self, peer: NodeId) -> bool {
        self.links.lock().get(&peer).is_some_and(LinkMeter::is_down)
    }

    /// The error of each link that is down.
    pub(crate) fn link_failures(&self) -> BTreeMap<NodeId, String> {
        self.links.lock().iter().filter_map(|(id, link)| Some((*id, link.failure.clone()?))).collect()
    }
}

impl Operations {
    pub(super) fn speed(&self) -> Speed {
        let meters = &self.meters;
        let log_write = self.core.replica().metrics().pending_write();
        let audit_write = self.local.audit.trail().pending_write();
        let links = meters.links.lock();
        let processor = meters.processor.lock();
        Speed {
            log_disk: Some(meters.log_disk.lock().read(log_write)),
            audit_disk: Some(meters.audit_disk.lock().read(audit_write)),
            round_trip_ms: links.iter().filter_map(|(id, link)| Some((*id, link.round_trip_ms()?))).collect(),
            unreachable: links.iter().filter(|(_, link)| link.is_down()).map(|(id, _)| *id).collect(),
            starved_percent: processor.starved_percent.usual(),
            delay_ms: processor.delays_ms.usual(),
        }
    }
}

/// Runs all probes, and never returns. `cpu_wait` is a delay that only the simulation adds.
pub(crate) async fn run(
    node: Arc<Operations>,
    threads: Threads,
    cpu_wait: fn(NodeId) -> Duration,
) -> anyhow::Result<()> {
    let store = Arc::clone(node.core.replica().store());
    let trail = node.local.audit.trail().clone();
    let ticks = node.core.ticks();
    tokio::join!(
        time_disk(&node.meters.log_disk, ticks, threads, move || store.probe()),
        time_disk(&node.meters.audit_disk, ticks, threads, move || trail.probe()),
        time_links(&node),
        time_processor(&node.meters.processor, || cpu_wait(node.core.node_id())),
    );
    Ok(())
}

/// Runs one probe at a time, so a disk that hangs blocks only one thread.
async fn time_disk(
    meter: &Mutex<DiskMeter>,
    ticks: Ticks,
    threads: Threads,
    probe: impl Fn() -> io::Result<()> + Clone + Send + 'static,
) {
    loop {
        let started = Instant::now();
        let next_probe = ticks.next(PROBE_DISK_EVERY);
        meter.lock().probing_since = Some(started);
        // Only the time matters. The store and the audit trail report errors when they write.
        _ = threads.blocking(probe.clone()).await;
        {
            let mut meter = meter.lock();
            meter.probing_since = None;
            meter.syncs_ms.push(millis(started.elapsed()));
        }
        sleep_until(next_probe).await;
    }
}

/// Probes each link by itself, so that one that hangs delays no other.
async fn time_links(node: &Operations) {
    let limit = node.core.replica().elections().timing().delay_max();
    let mut probes = FuturesUnordered::new();
    let mut next_round = Instant::now();

    loop {
        tokio::select! {
            biased;
            Some((id, began, answer)) = probes.next() => {
                if let Some(link) = node.meters.links.lock().get_mut(&id) {
                    link.end_probe(began, answer);
                }
            }
            () = sleep_until(next_round) => {
                next_round = node.core.ticks().next(RETRY_LINK_AFTER);
                let began = Instant::now();
                probes.extend(begin_probes(node).into_iter().map(|(id, member)| async move {
                    (id, began, node.network.probe_link(id, &member, limit).await)
                }));
            }
        }
    }
}

/// The peers whose links are due for a probe.
fn begin_probes(node: &Operations) -> BTreeMap<NodeId, Member> {
    let mut peers = node.core.replica().members().nodes;
    peers.remove(&node.core.node_id());

    let mut links = node.meters.links.lock();
    links.retain(|id, _| peers.contains_key(id));
    peers.retain(|id, _| links.entry(*id).or_default().begin_probe());
    peers
}

/// Measures how late a timer fires. Requests and heartbeats wait for the same threads.
async fn time_processor(meter: &Mutex<ProcessorMeter>, cpu_wait: impl Fn() -> Duration) {
    loop {
        let started = Instant::now();
        let mut overdue = Duration::ZERO;
        let mut longest = Duration::ZERO;
        while started.elapsed() < WINDOW {
            let due = Instant::now() + TICK;
            sleep_until(due).await;
            if !cpu_wait().is_zero() {
                sleep(cpu_wait()).await;
            }

            let delay = due.elapsed();
            overdue += delay;
            longest = longest.max(delay);
        }

        let mut meter = meter.lock();
        meter.starved_percent.push(100 * millis(overdue) / millis(started.elapsed()));
        meter.delays_ms.push(millis(longest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_value_needs_three_of_five_samples() {
        let mut samples = Samples::default();
        let usual = [900, 1, 900, 300, 1, 1, 1].map(|sample| {
            samples.push(sample);
            samples.usual()
        });
        assert_eq!(usual, [0, 0, 1, 300, 300, 1, 1]);
    }

    /// The round trips that a link reports after each probe. A probe of `None` gets no answer.
    async fn reported(probes_ms: &[Option<u64>]) -> Vec<u64> {
        let mut link = LinkMeter::default();
        let mut measured = Vec::new();
        for ms in probes_ms {
            let began = Instant::now();
            tokio::time::advance(Duration::from_millis(ms.unwrap_or(0))).await;
            link.end_probe(began, ms.map(drop).ok_or(PeerError { reason: None, text: String::new() }));
            measured.extend(link.round_trip_ms());
        }
        measured
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_is_slow_after_three_slow_probes_and_fast_after_one_fast_probe() {
        assert_eq!(reported(&[300, 300, 300, 300, 2].map(Some)).await, [0, 0, 300, 300, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_link_on_which_every_third_probe_fails_is_slow() {
        let probes_ms = [Some(2_000), Some(2_000), None].repeat(3);
        assert_eq!(reported(&probes_ms).await, [0, 0, 2_000, 2_000, 2_000, 2_000]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_link_to_a_restarted_node_is_fast_from_the_first_answer() {
        for (before_ms, first_ms) in [(250, 750), (2_000, 250)] {
            // The first answer on a new connection includes the handshake.
            let probes_ms = [[Some(before_ms); 5], [None; 5], [Some(first_ms), None, None, None, None]];
            assert_eq!(reported(probes_ms.as_flattened()).await.last(), Some(&250));
        }
    }

    #[test]
    fn a_link_is_down_only_if_no_answer_arrives() {
        let mut link = LinkMeter::default();
        let failure =
            |reason: Option<&str>| Err(PeerError { reason: reason.map(Into::into), text: String::new() });

        link.end_probe(Instant::now(), failure(None));
        assert!(link.is_down() && link.begin_probe() && !link.begin_probe());
        link.end_probe(Instant::now(), failure(Some("OTHER_STORE")));
        assert!(!link.is_down() && link.round_trip_ms().is_none());
    }

    #[test]
    fn a_pending_write_counts_once_it_is_overdue() {
        let mut meter = DiskMeter::default();
        meter.syncs_ms.push(500);
        assert_eq!(meter.read(Duration::from_millis(1_100)).latest_ms, 500);
        assert_eq!(meter.read(Duration::from_secs(7)).latest_ms, 7_000);
    }
}
