//! Measures how fast this node's parts are: its two disks, its links to the other members, and its
//! share of the processor. `members::slow` judges the values.
//!
//! Each part is probed, also while the region is idle. The values of different nodes are therefore
//! comparable, whatever their load. Reading them never waits for a disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use pi_proto::admin::v1::{DiskSpeed, Speed};
use pi_raft::{NodeId, Threads};
use pi_runtime::time::millis;
use tokio::time::{Instant, sleep, sleep_until};

use super::Operations;

/// All nodes notice a common stall at most this far apart. `members::slow` relies on that.
pub const PROBE_DISK_EVERY: Duration = Duration::from_millis(500);
/// A pending write counts from this age on. It may consist of two syncs, so a younger one says
/// less than a probe does.
const WRITE_OVERDUE: Duration = Duration::from_secs(2);
const PROBE_LINK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failed probe of a link. A peer logs each request that it refuses.
const RETRY_LINK_AFTER: Duration = Duration::from_secs(10);
/// The timer whose delays show starvation. It must be well below a CPU quota's period of 100 ms.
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
    round_trips_ms: Samples,
    failed_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct ProcessorMeter {
    starved_percent: Samples,
    delays_ms: Samples,
}

/// The recent measurements.
#[derive(Debug, Default)]
pub struct Meters {
    log_disk: Mutex<DiskMeter>,
    audit_disk: Mutex<DiskMeter>,
    links: Mutex<BTreeMap<NodeId, LinkMeter>>,
    processor: Mutex<ProcessorMeter>,
}

impl Operations {
    pub(super) fn speed(&self) -> Speed {
        let meters = &self.meters;
        let log_write = self.core.replica().metrics().pending_write();
        let audit_write = self.local.audit.trail().pending_write();
        let links = meters.links.lock();
        let answering = links.iter().filter(|(_, link)| link.failed_at.is_none());
        let processor = meters.processor.lock();
        Speed {
            log_disk: Some(meters.log_disk.lock().read(log_write)),
            audit_disk: Some(meters.audit_disk.lock().read(audit_write)),
            round_trip_ms: answering.map(|(id, link)| (*id, link.round_trips_ms.usual())).collect(),
            starved_percent: processor.starved_percent.usual(),
            delay_ms: processor.delays_ms.usual(),
        }
    }
}

/// Never returns.
pub async fn run(
    node: Arc<Operations>,
    threads: Threads,
    cpu_wait: fn(NodeId) -> Duration,
) -> anyhow::Result<()> {
    let store = Arc::clone(node.core.replica().store());
    let trail = node.local.audit.trail().clone();
    tokio::join!(
        time_disk(&node.meters.log_disk, threads, move || store.probe()),
        time_disk(&node.meters.audit_disk, threads, move || trail.probe()),
        time_links(&node),
        time_processor(&node.meters.processor, || cpu_wait(node.core.node_id())),
    );
    Ok(())
}

/// Runs one probe at a time, so a disk that hangs blocks only one thread.
async fn time_disk(
    meter: &Mutex<DiskMeter>,
    threads: Threads,
    probe: impl Fn() -> io::Result<()> + Clone + Send + 'static,
) {
    loop {
        let started = Instant::now();
        meter.lock().probing_since = Some(started);
        // The store and the trail report a disk's errors when they write.
        _ = threads.blocking(probe.clone()).await;
        {
            let mut meter = meter.lock();
            meter.probing_since = None;
            meter.syncs_ms.push(millis(started.elapsed()));
        }
        sleep_until(started + PROBE_DISK_EVERY).await;
    }
}

/// Times a request that a peer answers from memory.
async fn time_links(node: &Operations) {
    let links = &node.meters.links;
    loop {
        let mut peers = node.core.replica().members().nodes;
        peers.remove(&node.core.node_id());
        links.lock().retain(|id, _| peers.contains_key(id));

        let failed_at = |id: &NodeId| links.lock().get(id)?.failed_at;
        peers.retain(|id, _| failed_at(id).is_none_or(|at| at.elapsed() >= RETRY_LINK_AFTER));

        let probes = peers.iter().map(|(id, member)| async move {
            let started = Instant::now();
            let answered = node.network.identify(*id, member).await.is_ok();
            let mut links = links.lock();
            let link = links.entry(*id).or_default();
            if answered {
                link.round_trips_ms.push(millis(started.elapsed()));
                link.failed_at = None;
            } else {
                *link = LinkMeter { failed_at: Some(Instant::now()), ..LinkMeter::default() };
            }
        });
        join_all(probes).await;
        sleep(PROBE_LINK_EVERY).await;
    }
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

    #[test]
    fn a_pending_write_counts_once_it_is_overdue() {
        let mut meter = DiskMeter::default();
        meter.syncs_ms.push(500);
        assert_eq!(meter.read(Duration::from_millis(1_100)).latest_ms, 500);
        assert_eq!(meter.read(Duration::from_secs(7)).latest_ms, 7_000);
    }
}
