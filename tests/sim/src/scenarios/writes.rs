//! Measures how long writes through the gateway wait while nodes fail, restart, join and leave.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use pi_client::{CallOptions, admin};
use tokio::time::{Instant, sleep};

use super::Times;
use super::stage::Stage;
use crate::operator;

const SECRET: &str = "written";
/// The pause between two writes. A measured wait is at most this much shorter than the outage.
const PAUSE: Duration = Duration::from_millis(5);
/// The number of writes that must succeed before and after a step.
const MARGIN: u32 = 3;

/// A client that updates one secret during each step of a scenario.
pub struct Writer<'s> {
    stage: &'s Stage,
    pause: Duration,
    acknowledged: Cell<u32>,
}

impl<'s> Writer<'s> {
    /// Creates the secret. The writer waits for `pause` after each write.
    pub async fn new(stage: &'s Stage, pause: Duration) -> Result<Self> {
        stage.create_secret(SECRET, "first").await?;
        Ok(Self { stage, pause, acknowledged: Cell::new(0) })
    }

    /// Writes before, during and after `step`. Returns `name` and the duration of the slowest
    /// write, or an error if a write fails.
    pub async fn during(
        &self,
        name: &str,
        step: impl Future<Output = Result<()>>,
    ) -> Result<(String, Duration)> {
        let is_done = Cell::new(false);
        let act = async {
            self.progress().await;
            step.await?;
            self.progress().await;
            is_done.set(true);
            anyhow::Ok(())
        };

        let write = async {
            let mut slowest = Duration::ZERO;
            while !is_done.get() {
                let started = Instant::now();
                self.stage.update_secret(SECRET, &self.acknowledged.get().to_string()).await?;
                slowest = slowest.max(started.elapsed());
                self.acknowledged.update(|count| count + 1);
                sleep(self.pause).await;
            }
            anyhow::Ok(slowest)
        };

        let ((), slowest) = tokio::try_join!(act, write).with_context(|| name.to_owned())?;
        Ok((name.to_owned(), slowest))
    }

    /// Waits until [`MARGIN`] further writes are acknowledged.
    async fn progress(&self) {
        let target = self.acknowledged.get() + MARGIN;
        while self.acknowledged.get() < target {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Kills the leader three times, each time at another point of a write.
pub async fn kill_leaders(stage: &Stage) -> Result<Times> {
    let writer = Writer::new(stage, PAUSE).await?;
    let mut times = Times::new();
    for offset_ms in [0, 6, 9] {
        let leader = stage.healthy_leader().await?;
        let step = async {
            sleep(Duration::from_millis(offset_ms)).await;
            leader.kill();
            writer.progress().await;
            leader.start();
            stage.healthy_leader().await.map(drop)
        };
        times.push(writer.during("kill and restart the leader", step).await?);
    }
    Ok(times)
}

/// Freezes the leader until writes succeed without it: between two writes, then during one.
pub async fn freeze_leaders(stage: &Stage) -> Result<Times> {
    let writer = Writer::new(stage, PAUSE).await?;
    let mut times = Times::new();
    for offset_ms in [0, 7] {
        let leader = stage.healthy_leader().await?;
        let step = async {
            sleep(Duration::from_millis(offset_ms)).await;
            stage.freeze(leader);
            writer.progress().await;
            stage.resume(leader);
            stage.healthy_leader().await.map(drop)
        };
        times.push(writer.during("freeze and resume the leader", step).await?);
    }
    Ok(times)
}

/// Transfers leadership, stops the leader without draining it, then drains and restarts each node.
pub async fn restart_nodes(stage: &Stage) -> Result<Times> {
    let writer = Writer::new(stage, PAUSE).await?;
    let mut times = Times::new();

    let transfer = async {
        let before = stage.healthy_leader().await?.id();
        stage
            .operator
            .transfer_leader(admin::TransferLeaderRequest::default(), CallOptions::default())
            .await?;
        ensure!(stage.healthy_leader().await?.id() != before, "node {before} still leads");
        Ok(())
    };
    times.push(writer.during("transfer leadership", transfer).await?);
    times.push(writer.during("restart the leader", restart_leader(stage)).await?);

    for host in &stage.hosts {
        let step = async {
            let request = admin::DrainNodeRequest { node_id: host.id(), ..Default::default() };
            stage.operator.drain_node(request, CallOptions::default()).await?;
            host.stop().await;
            host.start();
            stage.healthy_leader().await.map(drop)
        };
        times.push(writer.during(&format!("drain and restart node {}", host.id()), step).await?);
    }
    Ok(times)
}

/// Stops the leader as SIGTERM does, starts it, and waits until the region is healthy.
pub async fn restart_leader(stage: &Stage) -> Result<()> {
    let leader = stage.healthy_leader().await?;
    leader.stop().await;
    leader.start();
    stage.healthy_leader().await.map(drop)
}

/// Adds a fourth node, removes the leader, and replaces a dead follower.
pub async fn change_members(stage: &Stage) -> Result<Times> {
    let writer = Writer::new(stage, PAUSE).await?;
    let [.., added, replacement] = &stage.hosts[..] else { unreachable!("there are two spare machines") };
    let mut times = Times::new();

    operator::reserve_node(&stage.operator, &added.machine).await?;
    operator::reserve_node(&stage.operator, &replacement.machine).await?;
    // Time for both nodes to start.
    sleep(Duration::from_millis(50)).await;

    let add = operator::add_node(&stage.operator, &added.machine, 0);
    times.push(writer.during("add a node", add).await?);

    let removed = stage.healthy_leader().await?.id();
    times.push(writer.during("remove the leader", operator::remove_node(&stage.operator, removed)).await?);

    let leader = stage.healthy_leader().await?.id();
    let dead = stage.hosts.iter().find(|host| ![removed, leader].contains(&host.id()));
    let dead = dead.context("the region has no follower")?;
    let replace = async {
        dead.kill();
        operator::add_node(&stage.operator, &replacement.machine, dead.id()).await?;
        stage.healthy_leader().await.map(drop)
    };
    times.push(writer.during("replace a dead follower", replace).await?);
    Ok(times)
}

/// Kills the leader while only a new node has the entry that adds it. Then adds that node again.
pub async fn lose_join(stage: &Stage) -> Result<Times> {
    const STEP: Duration = Duration::from_millis(150);
    let leader = stage.healthy_leader().await?;
    let [members @ .., new, _] = &stage.hosts[..] else { unreachable!("there are two spare machines") };
    operator::reserve_node(&stage.operator, &new.machine).await?;
    sleep(STEP).await;

    // The leader's last check waits for the new node, while the followers are cut off.
    turmoil::hold(leader.ip(), new.ip());
    let interrupt = async {
        sleep(STEP).await;
        for follower in members.iter().filter(|host| host.id() != leader.id()) {
            turmoil::hold(leader.ip(), follower.ip());
        }
        turmoil::release(leader.ip(), new.ip());
        sleep(2 * STEP).await;
    };
    tokio::select! {
        biased;
        ended = operator::add_node(&stage.operator, &new.machine, 0) => bail!("the change has ended: {ended:?}"),
        () = interrupt => leader.kill(),
    }

    let status = stage.direct(&new.machine, None)?.status(Default::default(), Default::default()).await?;
    ensure!(!status.learners.is_empty(), "the new node has not received its entry");

    let began = Instant::now();
    operator::add_node(&stage.operator, &new.machine, leader.id()).await?;
    Ok(vec![("the new node replaces the dead leader".to_owned(), began.elapsed())])
}
