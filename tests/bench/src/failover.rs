//! Measures how long one client's writes stall when the leader is killed or frozen.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use pi_client::{CallOptions, Client, secrets};
use pi_dev::{Cluster, Role, eventually};
use pi_types::docker_config::{self, Login};
use rustix::process::Signal;
use tokio::task::JoinHandle;
use zeroize::Zeroizing;

use crate::peers;
use crate::report::Timed;
use crate::target::{self, Name, REGION, Target};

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
/// A peer's writer starts another attempt after this time without an acknowledgement.
const RETRY_AFTER: Duration = Duration::from_millis(25);
/// A write to a peer fails if none of its attempts succeeds within this time.
const RETRY_FOR: Duration = Duration::from_secs(30);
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
}

impl Group for Cluster {
    type Node = u64;

    fn name(&self) -> &'static str {
        "pi"
    }

    async fn writer(&self, serial: usize) -> Result<Writer> {
        // Use a new tenant each time: a region limits the requests it remembers per tenant.
        Writer::of_pi(self.client(&target::tenant(serial), REGION).await?).await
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
    group: &mut impl Group,
    writer: &Writer,
    fault: Fault,
    number: usize,
) -> Result<[Duration; 2]> {
    writer.await_writes().await?;
    let leader = group.leader().await?;
    tokio::time::sleep(Duration::from_millis(number as u64 * 37 % SPREAD_MS)).await;

    let begin = Instant::now();
    group.inject(fault, leader).await?;
    writer.await_writes().await.with_context(|| format!("{} (node {leader})", fault.steps()[0]))?;

    let recovered = Instant::now();
    group.recover(fault, leader).await?;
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
pub struct Writer {
    writes: Arc<Mutex<Writes>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Writes {
    acknowledged: Vec<Instant>,
    failures: Vec<String>,
}

impl Writer {
    /// Updates one secret. The gateway and the client find the new leader.
    async fn of_pi(client: Client) -> Result<Self> {
        create(&client).await?;
        let writes = Arc::<Mutex<Writes>>::default();
        let task = tokio::spawn(write(client, Arc::clone(&writes)));
        Ok(Self { writes, task })
    }

    /// Creates secrets through a client that has one connection to each of `servers` servers.
    pub fn of_peer(client: peers::Client, servers: usize, serial: usize) -> Self {
        let writes = Arc::<Mutex<Writes>>::default();
        let shared = Arc::clone(&writes);
        let task = tokio::spawn(async move {
            // Each attempt has its own name, because an abandoned attempt may still succeed.
            let mut names = (0..).map(|number| Name { tenant: 0, ..Name::new(0, serial, number) });
            let mut server = 0;
            loop {
                let result = create_anywhere(&client, &mut names, server, servers).await;
                server = result.as_ref().copied().unwrap_or(server);
                record(&shared, result.map(drop)).await;
            }
        });
        Self { writes, task }
    }

    fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock()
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
        record(&writes, update(&client, number).await).await;
    }
}

async fn create(client: &Client) -> Result<()> {
    let request =
        secrets::CreateRequest { name: SECRET.to_owned(), payload: payload(0), ..Default::default() };
    client.create(request, CallOptions::default()).await.context("creating the writer's secret")?;
    Ok(())
}

async fn update(client: &Client, number: u64) -> Result<()> {
    let payload = Some(payload(number));
    let request = secrets::UpdateRequest { name: SECRET.to_owned(), payload, ..Default::default() };
    client.update(request, CallOptions::default()).await?;
    Ok(())
}

/// Records the result of a write, and pauses before the next one.
async fn record(writes: &Mutex<Writes>, result: Result<()>) {
    {
        let mut writes = writes.lock();
        match result {
            Ok(()) => writes.acknowledged.push(Instant::now()),
            Err(error) => writes.failures.push(format!("{error:#}")),
        }
    }
    tokio::time::sleep(PAUSE).await;
}

/// Creates a secret, and returns the server that acknowledged it.
///
/// A request that reaches a dead leader waits for seconds. To measure the peer and not that
/// timeout, this starts another attempt on the next server every [`RETRY_AFTER`], and keeps waiting
/// for the earlier ones.
async fn create_anywhere(
    client: &impl Target,
    names: &mut impl Iterator<Item = Name>,
    first: usize,
    servers: usize,
) -> Result<usize> {
    let began = tokio::time::Instant::now();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = "none".to_owned();
    for (server, name) in (0..servers).cycle().skip(first).zip(names) {
        if began.elapsed() >= RETRY_FOR {
            break;
        }
        attempts.push(async move { client.create(server, name).await.map(|()| server) });

        let mut retry = std::pin::pin!(tokio::time::sleep(RETRY_AFTER));
        loop {
            tokio::select! {
                () = &mut retry => break,
                Some(result) = attempts.next() => match result {
                    Ok(server) => return Ok(server),
                    Err(error) => last_error = format!("{error:#}"),
                },
            }
        }
    }
    bail!("no server acknowledged a write within {RETRY_FOR:?}. The last error: {last_error}")
}

/// A distinct payload for each number, because an update that changes nothing is not written.
fn payload(number: u64) -> Vec<u8> {
    let credential = Login {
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

    /// Server 0 never answers, server 1 refuses, and server 2 is slower than the retries.
    struct Degraded;

    impl Target for Degraded {
        async fn create(&self, server: usize, _: Name) -> Result<()> {
            match server {
                0 => std::future::pending().await,
                1 => bail!("connection refused"),
                _ => tokio::time::sleep(4 * RETRY_AFTER).await,
            }
            Ok(())
        }

        async fn access(&self, _: usize, _: Name) -> Result<()> {
            bail!("a writer does not read")
        }
    }

    #[tokio::test]
    async fn a_write_to_a_peer_passes_dead_servers_and_waits_for_a_slow_one() {
        let mut names = (0..).map(Name::prepared);
        assert_eq!(create_anywhere(&Degraded, &mut names, 0, 3).await.expect("an acknowledgement"), 2);
    }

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
