//! Reads the CPU time, memory and Raft term of a cluster's servers.

use std::time::Duration;

use anyhow::{Context, Result};
use pi_dev::{Cluster, Process, Role, eventually};
use tokio::time::{Instant, sleep, sleep_until};

use super::generate::Window;
use crate::proc;
use crate::target::REGION;

/// The interval between two samples of memory.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// The time for deferred work to end before idle CPU time is measured.
const REST: Duration = Duration::from_millis(300);

/// CPU time, in seconds or in seconds per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cpu {
    pub gateway: f64,
    /// All nodes together.
    pub nodes: f64,
    /// This process, which generates the load.
    pub load: f64,
    /// The child processes that have exited: the plugins.
    pub children: f64,
}

impl Cpu {
    /// The time that was used since each process started.
    pub fn read(cluster: &Cluster) -> Result<Self> {
        let load = proc::cpu_seconds(std::process::id())?;
        let mut cpu = Self { load, children: proc::children_cpu_seconds()?, ..Self::default() };
        for process in cluster.processes() {
            let part = if process.role == Role::Gateway { &mut cpu.gateway } else { &mut cpu.nodes };
            *part += proc::cpu_seconds(pid(process)?)?;
        }
        Ok(cpu)
    }

    /// The cores that are in use during the measured time.
    pub async fn during(cluster: &Cluster, window: Window) -> Result<Self> {
        sleep_until(window.begin).await;
        let (began, before) = (Instant::now(), Self::read(cluster)?);
        sleep_until(window.end).await;
        let used = Self::read(cluster)?.minus(before);
        Ok(used.scaled(began.elapsed().as_secs_f64().recip()))
    }

    /// The cores that are in use without load, mostly for heartbeats.
    pub async fn idle(cluster: &Cluster, seconds: f64) -> Result<Self> {
        Self::during(cluster, Window::new(REST, Duration::from_secs_f64(seconds))).await
    }

    /// Milliseconds per operation beyond `idle`, if these cores serve `per_second` operations.
    pub fn ms_per_operation(self, idle: Self, per_second: f64) -> Self {
        self.minus(idle).scaled(1_000.0 / per_second)
    }

    pub fn servers(self) -> f64 {
        self.gateway + self.nodes
    }

    fn minus(self, other: Self) -> Self {
        Self {
            gateway: self.gateway - other.gateway,
            nodes: self.nodes - other.nodes,
            load: self.load - other.load,
            children: self.children - other.children,
        }
    }

    fn scaled(self, factor: f64) -> Self {
        let [gateway, nodes, load, children] =
            [self.gateway, self.nodes, self.load, self.children].map(|seconds| seconds * factor);
        Self { gateway, nodes, load, children }
    }
}

/// The CPU time that the leader takes during `step`, in milliseconds.
pub async fn leader_ms(cluster: &Cluster, step: impl Future<Output = Result<()>>) -> Result<f64> {
    let leader = pid(cluster.process(Role::Region, REGION, cluster.await_leader(REGION).await?))?;
    sleep(REST).await;

    let before = proc::thread_seconds(leader)?;
    step.await?;
    Ok((proc::thread_seconds(leader)? - before) * 1_000.0)
}

/// Resident memory in units of 10^6 bytes.
#[derive(Clone, Copy, Default)]
pub struct Memory {
    pub gateway: f64,
    /// The node that has the most.
    pub node: f64,
}

impl Memory {
    /// The largest samples until `end`.
    pub async fn peak(cluster: &Cluster, end: Instant) -> Result<Self> {
        let mut peak = Self::default();
        loop {
            for process in cluster.processes() {
                let part = if process.role == Role::Gateway { &mut peak.gateway } else { &mut peak.node };
                *part = part.max(megabytes(process)?);
            }
            if Instant::now() >= end {
                return Ok(peak);
            }
            sleep(SAMPLE_EVERY).await;
        }
    }
}

/// A server's resident memory in units of 10^6 bytes.
pub fn megabytes(process: &Process) -> Result<f64> {
    Ok(proc::resident_bytes(pid(process)?)? as f64 / 1e6)
}

/// The leader's term. Each election increases it.
pub async fn term(cluster: &Cluster) -> Result<u64> {
    // A node may need some time to recover from an overload.
    let read = || async { cluster.node_status(REGION, cluster.leader(REGION).await?).await.ok() };
    Ok(eventually("the leader reports its term", read).await?.term)
}

/// The leader's last log index, once it has stopped writing.
pub async fn settled_log_index(cluster: &Cluster) -> Result<u64> {
    let leader = cluster.await_leader(REGION).await?;
    let mut previous = None;
    loop {
        let index = cluster.node_status(REGION, leader).await?.last_log_index;
        if previous.replace(index) == Some(index) {
            return Ok(index);
        }
        sleep(REST).await;
    }
}

fn pid(process: &Process) -> Result<u32> {
    process.pid.with_context(|| format!("{} is not running", process.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_is_subtracted_before_the_division() {
        let busy = Cpu { gateway: 0.25, nodes: 0.75, load: 0.0, children: 0.5 };
        let idle = Cpu { gateway: 0.125, nodes: 0.25, ..Cpu::default() };
        let ms = busy.ms_per_operation(idle, 250.0);
        assert_eq!(ms, Cpu { gateway: 0.5, nodes: 2.0, load: 0.0, children: 2.0 });
        assert_eq!(ms.servers(), 2.5);
    }
}
