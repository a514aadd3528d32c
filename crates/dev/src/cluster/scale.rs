//! Adds and removes the files and processes of nodes in a running cluster.
//!
//! Raft membership is changed separately with `pi cluster`, as in production.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pi_client::{CallOptions, admin};

use super::{Cluster, READY_WITHIN, format_data};
use crate::process::{Lock, Role};
use crate::wait::pause;

impl Cluster {
    /// The ids of a region's nodes, running or not.
    pub fn nodes(&self, region: &str) -> Vec<u64> {
        self.state.nodes(region).iter().map(|process| process.node).collect()
    }

    /// Reserves an id and starts an empty node. `pi cluster add-node` then makes it a member.
    pub async fn new_node(&mut self, region: &str) -> Result<u64> {
        let request = admin::ReserveNodeRequest { region: region.to_owned(), validate_only: false };
        let node = self.operator(region)?.reserve_node(request, CallOptions::default()).await?.node_id;
        {
            let _lock = Lock::take(&self.state.spec.dir)?;
            let process = self.state.new_node(region, node)?;
            format_data(&process)?;
            self.state.processes.push(process);
            self.state.save()?;
        }

        self.start(Role::Region, region, node)?;
        let until = Instant::now() + READY_WITHIN;
        while let Err(error) = self.node_status(region, node).await {
            let process = self.process(Role::Region, region, node);
            ensure!(process.alive(), process.failure("exited"));
            ensure!(pause(until).await, "{} does not respond: {error:#}", process.name());
        }
        Ok(node)
    }

    /// Sets the binary for a process's next starts. `None` selects the default.
    pub fn use_program(
        &mut self,
        role: Role,
        region: &str,
        node: u64,
        program: Option<PathBuf>,
    ) -> Result<()> {
        let at = self.find(role, region, node);
        self.state.processes[at].program = program;
        self.state.save()
    }

    /// Kills a node and deletes its files, after its removal or to simulate a lost machine.
    pub async fn drop_node(&mut self, region: &str, node: u64) -> Result<()> {
        ensure!(self.nodes(region).contains(&node), "the cluster has no node {region}/{node}");
        self.kill(Role::Region, region, node).await?;
        let _lock = Lock::take(&self.state.spec.dir)?;
        let dir = self.state.processes.remove(self.find(Role::Region, region, node)).dir;
        self.state.save()?;
        // Remove the node from the gateways' `seeds`, and make them reload their configuration.
        for gateway in self.state.with_role(Role::Gateway) {
            self.state.write_config(gateway)?;
            gateway.signal(rustix::process::Signal::HUP)?;
        }
        std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))
    }
}
