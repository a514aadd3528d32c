//! Measures how long one client's writes stall when the leader is killed or frozen.

mod syncs;
mod writer;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use pi_dev::{Cluster, Role, eventually};
use rustix::process::Signal;

use self::syncs::Syncs;
pub use self::writer::Writer;
use self::writer::{create, update};
use crate::report::Timed;
use crate::target::{self, REGION};

/// Faults are spread over this time, so that they hit every moment between two heartbeats.
const SPREAD_MS: u64 = 100;
/// The clients that fill the log. Each has a tenant of its own.
const FILLERS: u64 = 64;

/// What happens to the leader.
#[derive(Clone, Copy)]
pub enum Fault {
    /// SIGKILL; later a new process is started.
    Kill,
    /// SIGSTOP; later SIGCONT.
    Freeze,
}

impl Fault {
    /// The table's names for the fault and for the recovery.
    pub const fn steps(self) -> [&'static str; 2] {
        match self {
            Self::Kill => ["leader killed", "node restarted"],
            Self::Freeze => ["leader frozen", "node resumed"],
        }
    }
}

/// A Raft group whose leader can be killed and frozen.
pub trait Group {
    type Node: Copy + std::fmt::Display;

    /// The system's name in the table.
    fn name(&self) -> &'static str;
    /// Starts a client that writes continuously. `serial` differs with each call.
    async fn writer(&self, serial: usize) -> Result<Writer>;
    /// Waits until the group has a leader.
    async fn leader(&self) -> Result<Self::Node>;
    async fn inject(&mut self, fault: Fault, node: Self::Node) -> Result<()>;
    /// Restarts or resumes the node, and waits until it has applied what was committed meanwhile.
    async fn recover(&mut self, fault: Fault, node: Self::Node) -> Result<()>;

    /// The syncs of all nodes but one. Empty for a peer.
    async fn syncs_without(&self, _: Self::Node) -> Result<Syncs> {
        Ok(Syncs::default())
    }
}

/// The longest time without a write during a fault or a recovery.
struct Gap {
    length: Duration,
    /// The slowest sync of the other nodes during that step.
    slowest_sync: Option<String>,
}

impl Group for Cluster {
    type Node = u64;

    fn name(&self) -> &'static str {
        "pi"
    }

    async fn writer(&self, serial: usize) -> Result<Writer> {
        // Use a new tenant each time: a region limits the requests it remembers per tenant.
        Writer::of_pi(self.client(&target::tenant(serial), REGION).await?)
    }

    async fn leader(&self) -> Result<u64> {
        self.await_leader(REGION).await
    }

    async fn inject(&mut self, fault: Fault, node: u64) -> Result<()> {
        match fault {
            Fault::Kill => self.kill(Role::Region, REGION, node).await,
            Fault::Freeze => self.process(Role::Region, REGION, node).signal(Signal::STOP),
        }
    }

    async fn recover(&mut self, fault: Fault, node: u64) -> Result<()> {
        match fault {
            Fault::Kill => self.start(Role::Region, REGION, node)?,
            Fault::Freeze => self.process(Role::Region, REGION, node).signal(Signal::CONT)?,
        }
        caught_up(self, node).await
    }

    async fn syncs_without(&self, node: u64) -> Result<Syncs> {
        Syncs::of(self.processes().iter().filter(|it| it.role == Role::Region && it.node != node)).await
    }
}

/// Writes at least `entries` entries to the log, and reports its length.
pub async fn fill_log(cluster: &Cluster, entries: u64) -> Result<()> {
    let fill = async |filler| {
        let client = cluster.client(&format!("filler-{filler}"), REGION).await?;
        create(&client).await?;
        for number in 1..entries.div_ceil(FILLERS) {
            update(&client, number).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..FILLERS.min(entries)).map(fill)).await.context("filling the log")?;

    let status = cluster.node_status(REGION, cluster.await_leader(REGION).await?).await?;
    eprintln!("  the log has {} entries", status.last_log_index - status.purged_index);
    Ok(())
}

/// Kills and freezes leaders, one after the other. Returns, for each step, the longest time between
/// two acknowledged writes that it caused.
pub async fn measure(group: &mut impl Group, kills: usize, freezes: usize) -> Result<Vec<Timed>> {
    let system = group.name();
    let mut all = Vec::new();
    let mut serials = 0..;
    for (fault, times) in [(Fault::Kill, kills), (Fault::Freeze, freezes)] {
        let mut steps = fault.steps().map(|what| Timed { system, ..Timed::new(what) });
        for number in 0..times {
            let writer = group.writer(serials.next().unwrap_or_default()).await?;
            let gaps = inject_and_recover(group, &writer, fault, number).await?;
            let failed = writer.stop().failures;
            ensure!(failed.is_empty(), "{} writes failed; the first: {}", failed.len(), failed[0]);
            let mut line = format!("{system}, {} of {times}:", number + 1);
            for (step, gap) in steps.iter_mut().zip(gaps) {
                let ms = gap.length.as_secs_f64() * 1_000.0;
                let sync = gap.slowest_sync.map(|it| format!(" (survivors' slowest sync: {it})"));
                line += &format!(" {}, no write for {ms:.0} ms{};", step.what, sync.unwrap_or_default());
                step.milliseconds.push(ms);
            }
            eprintln!("  {}", line.trim_end_matches(';'));
        }
        all.extend(steps);
    }
    all.retain(|step| !step.milliseconds.is_empty());
    Ok(all)
}

/// Injects one fault and recovers from it. Returns the longest write gap of each step.
async fn inject_and_recover(
    group: &mut impl Group,
    writer: &Writer,
    fault: Fault,
    number: usize,
) -> Result<[Gap; 2]> {
    writer.await_writes().await?;
    let leader = group.leader().await?;
    let before = group.syncs_without(leader).await?;
    tokio::time::sleep(Duration::from_millis(number as u64 * 37 % SPREAD_MS)).await;

    let begin = Instant::now();
    group.inject(fault, leader).await?;
    writer.await_writes().await.with_context(|| format!("{} (node {leader})", fault.steps()[0]))?;

    let recovered = Instant::now();
    let between = group.syncs_without(leader).await?;
    group.recover(fault, leader).await?;
    writer.await_writes().await.with_context(|| format!("{} (node {leader})", fault.steps()[1]))?;

    let end = Instant::now();
    let after = group.syncs_without(leader).await?;
    let writes = writer.writes();
    let gap =
        |from, to, slowest_sync| Gap { length: longest_gap(&writes.acknowledged, from, to), slowest_sync };
    Ok([
        gap(begin, recovered, between.slowest_after(&before)),
        gap(recovered, end, after.slowest_after(&between)),
    ])
}

/// Waits until a node that was down has applied what was committed meanwhile.
async fn caught_up(cluster: &Cluster, node: u64) -> Result<()> {
    let leader = cluster.await_leader(REGION).await?;
    let committed = cluster.node_status(REGION, leader).await?.committed_index;
    eventually(&format!("node {node} has not caught up"), || async {
        let status = cluster.node_status(REGION, node).await.ok()?;
        (status.applied_index >= committed).then_some(())
    })
    .await
}

/// The longest time between two successive acknowledgements, the later of which came after `from`
/// and by `to`.
fn longest_gap(acknowledged: &[Instant], from: Instant, to: Instant) -> Duration {
    let ended = acknowledged.windows(2).filter(|pair| pair[1] > from && pair[1] <= to);
    ended.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_where_it_ends() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let acknowledged = [0, 40, 45, 65, 66, 96].map(at);
        let gap = |from, to| longest_gap(&acknowledged, at(from), at(to)).as_millis();
        // The fault at 50 ms stopped writes from 45 on.
        assert_eq!(gap(50, 70), 20);
        assert_eq!(gap(70, 100), 30);
        assert_eq!(gap(97, 100), 0, "no write ended");
    }
}
