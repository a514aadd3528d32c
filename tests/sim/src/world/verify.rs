//! Applies [`crate::invariants`] to a world's nodes, during the run and at its end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use pi_chaos::check::{Rule, Violation};
use pi_raft::store::Store as _;

use super::{World, region_names};
use crate::hosts;
use crate::invariants::{Node, check_states, converged, long_log, sealed};

impl World<'_> {
    /// Reports what has not happened within `patience`.
    pub(super) fn give_up(&mut self, clients_done: bool, patience: Duration) {
        let known = self.found.len();
        for (region, invariants) in self.invariants.iter().enumerate().filter(|_| clients_done) {
            let broken = |rule| move |text| Violation::of_region(rule, region, text);
            self.found.extend(invariants.unaudited().map(broken(Rule::Unaudited)));
            self.found.extend(self.long_log(region).map(broken(Rule::LongLog)));
        }

        if self.found.len() == known {
            let what = if clients_done { "the nodes are not the same" } else { "clients are not served" };
            let text = format!("{what}, {patience:?} after the last fault: {}", self.describe());
            self.found.push(Violation::of_region(Rule::NotServing, 0, text));
        }
    }

    pub(super) fn nodes(&self, region: usize) -> Vec<Node> {
        let running = |at: &usize| {
            let machine = &self.sites[region][*at].machine;
            Some(Node { id: machine.id(), live: machine.disk.live()?, vote: machine.disk.vote() })
        };
        self.members(region).iter().filter_map(running).collect()
    }

    /// Checks every region's invariants. Returns false after a violation.
    pub(super) fn verify(&mut self) -> bool {
        for region in 0..self.sites.len() {
            let nodes = self.nodes(region);
            let disks: Vec<_> = self.sites[region]
                .iter()
                .map(|site| (site.machine.id(), Arc::clone(&site.machine.disk)))
                .collect();
            if let Err((rule, text)) = self.invariants[region].verify(&nodes, &disks) {
                self.found.push(Violation::of_region(rule, region, text));
                return false;
            }
        }
        true
    }

    /// Describes a node of the region whose log is too long. It uses the first machine's settings,
    /// because all machines of a world have the same.
    fn long_log(&self, region: usize) -> Option<String> {
        long_log(&self.nodes(region), &self.sites[region][0].machine.raft)
    }

    /// Whether all replicas have converged, all changes are audited and all logs are purged. Only
    /// then does it run the expensive full state check.
    pub(super) fn converged(&self) -> Result<bool, Violation> {
        let broken = |region| {
            move |error: anyhow::Error| Violation::of_region(Rule::State, region, format!("{error:#}"))
        };
        for region in 0..self.sites.len() {
            let nodes = self.nodes(region);
            let all = nodes.len() == self.members(region).len();
            let is_audited = self.invariants[region].unaudited().is_none();
            let is_purged = self.long_log(region).is_none();
            if !all || !is_audited || !is_purged || !converged(&nodes).map_err(broken(region))? {
                return Ok(false);
            }
        }
        for region in 0..self.sites.len() {
            self.check(region).map_err(broken(region))?;
        }
        Ok(true)
    }

    fn check(&self, region: usize) -> Result<()> {
        let nodes = self.nodes(region);
        check_states(&nodes)?;
        let state = nodes.first().context("a region has nodes")?.live.reader();
        let name = &self.sites[region][0].machine.region;
        sealed::check(&*state, &*hosts::kms(), &hosts::CLUSTER.parse()?, name)
    }

    /// Each node's vote and log position, for failure messages.
    fn describe(&self) -> String {
        let mut text = Vec::new();
        for (region, name) in region_names(self.theme).iter().enumerate() {
            for node in self.nodes(region) {
                let (vote, bounds) = (node.live.read_vote(), node.live.log_bounds());
                let applied = node.live.applied().ok().and_then(|(applied, _)| applied);
                text.push(format!(
                    "{name}/{}: vote {:?}, log {:?}, applied {:?}",
                    node.id,
                    vote.ok().flatten().map(|vote| vote.to_string()),
                    bounds.ok().map(|bounds| bounds.last.map(|last| last.index)),
                    applied.map(|applied| applied.index)
                ));
            }
        }
        if !self.orders.is_idle() {
            text.push(format!("an operator is at work; last error: {}", self.orders.last_error.lock()));
        }
        text.join("; ")
    }
}
