//! Replaces a dead or healthy node by an empty one, which receives a snapshot. In `interrupted`,
//! all nodes crash during the replacement and the operator repeats the command.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pi_dev::Role;
use pi_e2e::{Exit, Pi};
use rand::RngExt;

use super::{Target, kill, power};

/// Time limit for a replacement, including retries.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    let old = target.any_node(region)?;
    let lost = target.rng.random_bool(0.5);
    if lost {
        target.cluster.kill(Role::Region, region, old).await?;
    }
    let new = with_new_node(target, region, old).await?;
    Ok(format!("node {new} took the place of {old}, which {}", if lost { "was dead" } else { "was healthy" }))
}

pub(super) async fn interrupted(target: &mut Target, region: &str) -> Result<String> {
    let old = target.any_node(region)?;
    let new = target.cluster.new_node(region).await?;
    let command = Command::new(target, region, old, new);
    let after = Duration::from_millis(target.rng.random_range(0..1_500));
    let interrupt = async {
        tokio::time::sleep(after).await;
        if target.disks.is_empty() {
            kill::some(target, region, usize::MAX).await
        } else {
            power::cut(target, region).await
        }
    };
    // The interrupted attempt may succeed or fail.
    let (_, interrupted) = tokio::join!(command.once(), interrupt);
    let interrupted = interrupted?;
    command.until_done(target).await?;
    target.cluster.drop_node(region, old).await?;
    Ok(format!("node {new} took the place of {old}; after {after:.1?} {interrupted}"))
}

/// Replaces node `old` through `pi` and returns the new node's id.
pub(super) async fn with_new_node(target: &mut Target, region: &str, old: u64) -> Result<u64> {
    let new = target.cluster.new_node(region).await?;
    Command::new(target, region, old, new).until_done(target).await?;
    target.cluster.drop_node(region, old).await?;
    Ok(new)
}

/// `pi cluster replace-node`, which is safe to repeat.
struct Command {
    pi: Pi,
    arguments: Vec<String>,
}

impl Command {
    fn new(target: &Target, region: &str, old: u64, new: u64) -> Self {
        let address = &target.cluster.process(Role::Region, region, new).raft_address;
        let line = format!("cluster replace-node {old} --with {new} --address {address} -r {region}");
        Self {
            pi: Pi::configured(target.cluster.dir()),
            arguments: line.split(' ').map(str::to_owned).collect(),
        }
    }

    async fn once(&self) -> Result<()> {
        let arguments: Vec<&str> = self.arguments.iter().map(String::as_str).collect();
        let ran = self.pi.run(&arguments).await?;
        ensure!(
            ran.code == Exit::Success,
            "pi {} ended with {}: {}",
            arguments.join(" "),
            ran.code,
            ran.err.trim()
        );
        Ok(())
    }

    /// Retries the command. It must eventually succeed while a majority is running.
    async fn until_done(&self, target: &mut Target) -> Result<()> {
        let until = Instant::now() + PATIENCE;
        while let Err(error) = self.once().await {
            if Instant::now() >= until {
                target.broken.push(format!("not within {PATIENCE:?}: {error:#}"));
                return Err(error);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }
}
