//! The faults that a run injects into the cluster, one at a time.
//!
//! A new fault needs a module and entries in [`Kind::ALL`] and [`Target::fire`].

mod bit_flip;
mod certificates;
mod clock;
mod full;
mod gateway;
mod kill;
mod lasting;
mod lost_pages;
mod misconfigure;
mod outage;
mod partition;
mod pause;
mod power;
mod relocate;
mod replace;
mod restart;
mod rotate;
mod slow;
mod stall;
mod sync;
mod transfer;
mod wipe;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pi_dev::{Process, Role};
use pi_e2e::{Exit, Pi, TestCluster};
use pi_test_support::disk::Disk;
use pi_test_support::kernel::{Kernels, SyscallFaults};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use crate::network::{Network, PeerPort};

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The leader is killed.
    KillLeader,
    /// A random node is killed.
    KillOne,
    /// A majority of the nodes is killed.
    KillMajority,
    /// All nodes are killed at the same moment.
    KillAll,
    /// All nodes lose power and their unsynced data.
    CutPower,
    /// Nodes lose power and a random subset of their unsynced pages.
    LosePages,
    /// The disk is full for a while.
    FillDisk,
    /// Disk writes block for a while.
    StallDisk,
    /// A bit on a node's disk is flipped.
    FlipBit,
    /// The leader is paused and resumed.
    PauseLeader,
    /// A random node is paused and resumed.
    PauseOne,
    /// Leadership is handed over.
    TransferLeader,
    /// Each node is drained, stopped and started.
    RollingRestart,
    /// A node is replaced by a new one with an empty disk.
    ReplaceNode,
    /// All nodes crash while a node is being replaced.
    InterruptReplacement,
    /// The leader is cut off from the other nodes, not from gateways.
    CutLeader,
    /// A node's outgoing or incoming peer traffic is blocked.
    CutOneWay,
    /// Two nodes cannot reach each other, but both reach the third.
    CutLink,
    /// Messages between nodes are late, and some lost.
    SlowNetwork,
    /// A gateway is killed.
    KillGateway,
    /// The key that seals payloads is rotated.
    RotateKey,
    /// All certificates and their authority are replaced.
    ReplaceCertificates,
    /// A node's clock is wrong.
    SetClock,
    /// The clocks of all nodes but one have the same skew.
    SetMostClocks,
    /// A node has the wrong key file and cannot open payloads.
    LoseKey,
    /// Gateways do not reach a node.
    HideNode,
    /// A node's syncs fail.
    FailSync,
    /// A node's syncs take long.
    SlowSync,
    /// A node's syncs of the log, of the audit trail or of both hang or take 3 s.
    HangDisk,
    /// All nodes' syncs take long, and the leader is killed.
    SlowDisks,
    /// The links between nodes are slow, with jitter.
    FarNodes,
    /// The links from gateways to the nodes are slow, with jitter.
    FarGateways,
    /// A node moves to another address and back.
    MoveNode,
    /// A node restarts with an empty disk, and is replaced.
    WipeNode,
    /// A node restarts with an empty disk right after a restore.
    WipeAfterRestore,
    /// A whole region is down while a key is revoked and a password is rotated.
    LoseRegion,
}

impl Kind {
    /// Every fault.
    pub const ALL: [Self; 36] = [
        Self::KillLeader,
        Self::KillOne,
        Self::KillMajority,
        Self::KillAll,
        Self::CutPower,
        Self::LosePages,
        Self::FillDisk,
        Self::StallDisk,
        Self::FlipBit,
        Self::PauseLeader,
        Self::PauseOne,
        Self::TransferLeader,
        Self::RollingRestart,
        Self::ReplaceNode,
        Self::InterruptReplacement,
        Self::CutLeader,
        Self::CutOneWay,
        Self::CutLink,
        Self::SlowNetwork,
        Self::KillGateway,
        Self::RotateKey,
        Self::ReplaceCertificates,
        Self::SetClock,
        Self::SetMostClocks,
        Self::LoseKey,
        Self::HideNode,
        Self::FailSync,
        Self::SlowSync,
        Self::HangDisk,
        Self::SlowDisks,
        Self::FarNodes,
        Self::FarGateways,
        Self::MoveNode,
        Self::WipeNode,
        Self::WipeAfterRestore,
        Self::LoseRegion,
    ];

    /// Whether the fault requires a [`Disk`].
    #[must_use]
    pub fn needs_disk(self) -> bool {
        matches!(self, Self::CutPower | Self::FillDisk | Self::StallDisk)
    }

    /// Whether the fault requires [`Kernels`].
    #[must_use]
    pub fn needs_kernels(self) -> bool {
        matches!(
            self,
            Self::LosePages
                | Self::SetClock
                | Self::SetMostClocks
                | Self::FailSync
                | Self::SlowSync
                | Self::HangDisk
                | Self::SlowDisks
        )
    }

    /// Whether nodes may exit because of the fault, without the fault restarting them.
    #[must_use]
    pub fn may_end_nodes(self) -> bool {
        matches!(self, Self::FillDisk | Self::StallDisk | Self::FlipBit)
    }

    /// The display name, such as `kill leader`.
    #[must_use]
    pub fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push(' ');
            }
            name.extend(letter.to_lowercase());
        }
        name
    }
}

/// The cluster and the means to inject faults into it.
pub struct Target {
    /// The processes. Declared before `disks`, so they are killed before the disks are unmounted.
    pub cluster: TestCluster,
    /// The proxy between the nodes.
    pub network: Network,
    /// System call fault injection, if the plan needs it.
    pub kernels: Option<Kernels>,
    /// Wrong reactions of nodes to faults. The caller of [`Self::fire`] drains this list.
    pub broken: Vec<String>,
    /// Each region's disk, if the plan needs disks.
    pub disks: BTreeMap<String, Disk>,
    /// `pi` with the operator's credential.
    pub pi: Pi,
    /// The source of all random choices.
    pub rng: SmallRng,
    /// Maximum duration of a fault.
    pub hold_max: Duration,
}

impl Target {
    /// Injects a fault into a region and returns a description. Call [`Self::heal`] afterwards.
    ///
    /// # Errors
    /// The fault could not be injected.
    pub async fn fire(&mut self, kind: Kind, region: &str) -> Result<String> {
        match kind {
            Kind::KillLeader => kill::leader(self, region).await,
            Kind::KillOne => kill::some(self, region, 1).await,
            Kind::KillMajority => {
                let majority = self.nodes(region).len() / 2 + 1;
                kill::some(self, region, majority).await
            }
            Kind::KillAll => {
                let all = self.nodes(region).len();
                kill::some(self, region, all).await
            }
            Kind::CutPower => power::cut(self, region).await,
            Kind::LosePages => lost_pages::pages(self, region).await,
            Kind::FillDisk => full::fire(self, region).await,
            Kind::StallDisk => stall::fire(self, region).await,
            Kind::FlipBit => bit_flip::fire(self, region).await,
            Kind::PauseLeader => pause::leader(self, region).await,
            Kind::PauseOne => pause::one(self, region).await,
            Kind::TransferLeader => transfer::fire(self, region).await,
            Kind::RollingRestart => restart::fire(self, region).await,
            Kind::ReplaceNode => replace::fire(self, region).await,
            Kind::InterruptReplacement => replace::interrupted(self, region).await,
            Kind::CutLeader => partition::leader(self, region).await,
            Kind::CutOneWay => partition::one_way(self, region).await,
            Kind::CutLink => partition::link(self, region).await,
            Kind::SlowNetwork => slow::fire(self, region).await,
            Kind::KillGateway => gateway::fire(self).await,
            Kind::RotateKey => rotate::fire(self, region).await,
            Kind::ReplaceCertificates => certificates::fire(self).await,
            Kind::SetClock => clock::one(self, region).await,
            Kind::SetMostClocks => clock::most(self, region).await,
            Kind::LoseKey => misconfigure::unsealed(self, region).await,
            Kind::HideNode => misconfigure::hidden(self, region).await,
            Kind::FailSync => sync::fail(self, region).await,
            Kind::SlowSync => sync::slow(self, region).await,
            Kind::HangDisk => lasting::hang_disk(self, region).await,
            Kind::SlowDisks => lasting::slow_disks(self, region).await,
            Kind::FarNodes => lasting::far_nodes(self, region).await,
            Kind::FarGateways => lasting::far_gateways(self, region).await,
            Kind::MoveNode => relocate::fire(self, region).await,
            Kind::WipeNode => wipe::one(self, region).await,
            Kind::WipeAfterRestore => wipe::after_restore(self).await,
            Kind::LoseRegion => outage::fire(self, region).await,
        }
    }

    /// Clears network and system call faults, resumes paused processes and calls
    /// [`Self::restart_exited`].
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn heal(&mut self) -> Result<Vec<String>> {
        self.network.heal();
        self.kernels.as_ref().map_or(Ok(()), Kernels::heal)?;
        for process in self.cluster.processes() {
            process.signal(rustix::process::Signal::CONT)?;
        }
        self.restart_exited()
    }

    /// Restarts exited processes like a service manager, since nodes exit on disk errors. Returns
    /// the last log line of each.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn restart_exited(&mut self) -> Result<Vec<String>> {
        let ended = self.cluster.processes().iter().filter(|process| !process.alive());
        let ended: Vec<Process> = ended.cloned().collect();
        let mut last_lines = Vec::new();
        for process in ended {
            let log = std::fs::read_to_string(process.log()).unwrap_or_default();
            last_lines.push(format!("{}: {}", process.name(), log.lines().last().unwrap_or_default()));
            self.cluster.start(process.role, &process.region, process.node)?;
        }
        Ok(last_lines)
    }

    /// Returns the status of a region's nodes and copies their logs to the directory `to`.
    pub async fn examine(&self, region: &str, to: &Path) -> String {
        let mut statuses = Vec::new();
        for node in self.nodes(region) {
            statuses.push(match self.cluster.node_status(region, node).await {
                Ok(it) => format!(
                    "node {node}: {}, term {}, leader {}, log {}, committed {}, applied {}",
                    it.role, it.term, it.leader_id, it.last_log_index, it.committed_index, it.applied_index
                ),
                Err(error) => format!("node {node}: {error:#}"),
            });
            let log = self.cluster.process(Role::Region, region, node).log();
            // Best effort: the logs are only for debugging.
            let _ = std::fs::copy(log, to.join(format!("{region}-{node}.log")));
        }
        statuses.join("; ")
    }

    /// Kills all processes and keeps their files.
    ///
    /// # Errors
    /// The files cannot be copied.
    pub fn keep(&self) -> Result<()> {
        self.cluster.keep()?;
        self.cluster.kill_all();
        self.disks.values().try_for_each(Disk::keep)
    }

    fn disk(&self, region: &str) -> Result<&Disk> {
        self.disks.get(region).context("the region has no disk of its own")
    }

    fn nodes(&self, region: &str) -> Vec<u64> {
        self.cluster.nodes(region)
    }

    fn any_node(&mut self, region: &str) -> Result<u64> {
        let nodes = self.nodes(region);
        nodes.choose(&mut self.rng).copied().context("a region has nodes")
    }

    /// Picks the leader at least half of the time, because faults matter most there.
    async fn leader_or_any(&mut self, region: &str) -> Result<u64> {
        match self.rng.random_bool(0.5) {
            true => self.cluster.await_leader(region).await,
            false => self.any_node(region),
        }
    }

    fn set_faults(&self, region: &str, node: u64, faults: SyscallFaults) -> Result<()> {
        let kernels = self.kernels.as_ref().context("the nodes do not preload kernel.c")?;
        kernels.set_faults(&self.cluster.process(Role::Region, region, node).dir, faults)
    }

    /// The node's identity in the network's links.
    fn end(&self, region: &str, node: u64) -> Result<PeerPort> {
        let address = &self.cluster.process(Role::Region, region, node).raft_address;
        let (_, port) = address.rsplit_once(':').context("an address has a port")?;
        Ok(port.parse()?)
    }

    /// All links between a region's nodes.
    fn peer_links(&self, region: &str) -> Result<Vec<(PeerPort, PeerPort)>> {
        let ends = self.nodes(region).into_iter().map(|node| self.end(region, node));
        let ends = ends.collect::<Result<Vec<_>>>()?;
        Ok(ends.iter().flat_map(|from| ends.iter().map(move |to| (*from, *to))).collect())
    }

    /// Sleeps for a random time between `least` and `hold_max`.
    async fn hold(&mut self, least: Duration) -> Duration {
        let most = self.hold_max.max(least);
        let time = least + (most - least).mul_f64(self.rng.random());
        tokio::time::sleep(time).await;
        time
    }

    /// Runs a `pi` command that must succeed in `region`.
    async fn pi(&self, region: &str, args: &[&str]) -> Result<String> {
        let args: Vec<&str> = args.iter().copied().chain(["-r", region]).collect();
        let ran = self.pi.run(&args).await?;
        ensure!(
            ran.code == Exit::Success,
            "pi {} ended with {}: {}",
            args.join(" "),
            ran.code,
            ran.err.trim()
        );
        Ok(ran.out.trim().to_owned())
    }
}
