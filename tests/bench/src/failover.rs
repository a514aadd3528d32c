//! Measures how long one client's writes stall when the leader is killed or frozen.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pi_client::{CallOptions, Client, secrets};
use pi_dev::{Cluster, Role, eventually};
use pi_types::docker_config::{self, Credential};
use rustix::process::Signal;
use tokio::task::JoinHandle;
use zeroize::Zeroizing;

use crate::report::Timed;
use crate::target::{self, REGION};

/// The secret that the writer updates.
const SECRET: &str = "failover";
/// Pause after each write, which leaves CPU time to the servers.
const PAUSE: Duration = Duration::from_millis(1);
/// Writes that must succeed after each step before the next one.
const WRITES_BETWEEN: usize = 200;
/// Timeout for [`WRITES_BETWEEN`] writes.
const WRITES_WITHIN: Duration = Duration::from_secs(60);
/// Faults are spread over this time, so that they hit every moment between two heartbeats.
const SPREAD_MS: u64 = 100;

/// What happens to the leader.
#[derive(Clone, Copy)]
enum Fault {
    /// SIGKILL; later a new process is started.
    Kill,
    /// SIGSTOP; later SIGCONT.
    Freeze,
}

impl Fault {
    /// The table's names for the fault and for the recovery.
    const fn steps(self) -> [&'static str; 2] {
        match self {
            Self::Kill => ["leader killed", "node restarted"],
            Self::Freeze => ["leader frozen", "node resumed"],
        }
    }
}

/// Kills and freezes leaders, one after the other. Returns, for each step, the longest time between
/// two acknowledged writes that it caused.
pub async fn measure(cluster: &mut Cluster, kills: usize, freezes: usize) -> Result<Vec<Timed>> {
    let mut all = Vec::new();
    let mut tenants = 0..;
    for (fault, times) in [(Fault::Kill, kills), (Fault::Freeze, freezes)] {
        let mut steps = fault.steps().map(Timed::new);
        for number in 0..times {
            // Use a new tenant each time: a region limits the requests it remembers per tenant.
            let tenant = target::tenant(tenants.next().unwrap_or_default());
            let writer = Writer::start(cluster.client(&tenant, REGION).await?).await?;
            let gaps = inject_and_recover(cluster, &writer, fault, number).await?;
            let failed = writer.stop().failures;
            ensure!(failed.is_empty(), "{} writes failed; the first: {}", failed.len(), failed[0]);
            let mut line = format!("{} of {times}:", number + 1);
            for (step, gap) in steps.iter_mut().zip(gaps) {
                let ms = gap.as_secs_f64() * 1_000.0;
                line += &format!(" {}, no write for {ms:.0} ms;", step.what);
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
    cluster: &mut Cluster,
    writer: &Writer,
    fault: Fault,
    number: usize,
) -> Result<[Duration; 2]> {
    writer.await_writes().await?;
    let leader = cluster.await_leader(REGION).await?;
    tokio::time::sleep(Duration::from_millis(number as u64 * 37 % SPREAD_MS)).await;

    let begin = Instant::now();
    match fault {
        Fault::Kill => cluster.kill(Role::Region, REGION, leader).await?,
        Fault::Freeze => cluster.process(Role::Region, REGION, leader).signal(Signal::STOP)?,
    }
    writer.await_writes().await.with_context(|| format!("{} (node {leader})", fault.steps()[0]))?;

    let recovered = Instant::now();
    match fault {
        Fault::Kill => cluster.start(Role::Region, REGION, leader)?,
        Fault::Freeze => cluster.process(Role::Region, REGION, leader).signal(Signal::CONT)?,
    }
    caught_up(cluster, leader).await?;
    writer.await_writes().await.with_context(|| format!("{} (node {leader})", fault.steps()[1]))?;

    let writes = writer.writes();
    let gap = |from, to| longest_gap(&writes.acknowledged, from, to);
    Ok([gap(begin, recovered), gap(recovered, Instant::now())])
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

/// A client that writes continuously.
struct Writer {
    writes: Arc<Mutex<Writes>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Writes {
    acknowledged: Vec<Instant>,
    failures: Vec<String>,
}

impl Writer {
    async fn start(client: Client) -> Result<Self> {
        let create = secrets::CreateRequest {
            name: SECRET.to_owned(),
            payload: payload(0),
            ..secrets::CreateRequest::default()
        };
        client.create(create, CallOptions::default()).await.context("creating the writer's secret")?;
        let writes = Arc::<Mutex<Writes>>::default();
        let task = tokio::spawn(write(client, Arc::clone(&writes)));
        Ok(Self { writes, task })
    }

    fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for [`WRITES_BETWEEN`] more writes.
    async fn await_writes(&self) -> Result<()> {
        let enough = self.writes().acknowledged.len() + WRITES_BETWEEN;
        let until = Instant::now() + WRITES_WITHIN;
        while self.writes().acknowledged.len() < enough {
            if Instant::now() >= until {
                let failures = self.writes().failures.join("; ");
                bail!("fewer than {WRITES_BETWEEN} writes in {WRITES_WITHIN:?}. Failures: {failures}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    fn stop(self) -> Writes {
        self.task.abort();
        std::mem::take(&mut *self.writes())
    }
}

async fn write(client: Client, writes: Arc<Mutex<Writes>>) {
    for number in 1.. {
        let update = secrets::UpdateRequest {
            name: SECRET.to_owned(),
            payload: Some(payload(number)),
            ..secrets::UpdateRequest::default()
        };
        let result = client.update(update, CallOptions::default()).await;
        {
            let mut writes = writes.lock().unwrap_or_else(PoisonError::into_inner);
            match result {
                Ok(_) => writes.acknowledged.push(Instant::now()),
                Err(error) => writes.failures.push(error.to_string()),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A distinct payload for each number, because an update that changes nothing is not written.
fn payload(number: u64) -> Vec<u8> {
    let credential = Credential {
        server: "127.0.0.1:5000".to_owned(),
        username: "benchmark".to_owned(),
        password: Zeroizing::new(number.to_string()),
        email: None,
    };
    docker_config::write(&credential).to_vec()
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
