//! The steps of `pi cluster restore` that change the machines, after the operator has confirmed it.
//! They replace the region's old nodes by new ones with the backup's data, and run in this order:
//! `prepare`, `replace_data`, `install_all`.
//!
//! **Invariant:** if the old region still serves, the node that gets the backup must first show
//! that it can start, still empty. Only then are the old nodes on other machines stopped.

use std::collections::BTreeSet;

use pi_cluster_file::Host;

use super::super::dial;
use super::super::ssh::{self, Machine, NODE};
use super::source::Replaced;
use super::{Nodes, Restore, start_node};
use crate::commands::cluster::file::record;
use crate::context::Context;
use crate::failure::{Failure, Result};

impl Restore<'_> {
    /// If the old region still serves, installs the machines that have none of its nodes, and
    /// starts their empty nodes. That finds what a rehearsal cannot, such as a broken unit or a
    /// closed port.
    pub(super) async fn prepare(&self, old: &Replaced, cx: &Context) -> Result {
        if !old.is_serving {
            return Ok(());
        }
        let waits = |host: &Host| old.hosts.contains(host) && self.file.units(host).contains(&NODE);
        let unused = self.file.machines().into_iter().filter(|machine| !waits(machine.host));
        let done = ssh::on_each(unused, cx, async |machine| self.try_out(machine, cx).await).await;
        done.map(drop).map_err(|failure| Failure::local(format!("{failure}. The old region still serves")))
    }

    /// Installs a machine, and checks that its node starts and that a gateway's machine reaches it.
    async fn try_out(&self, machine: Machine<'_>, cx: &Context) -> Result {
        self.installer.install(machine, &self.install_options(), cx).await?;
        let Some((id, node)) = self.region.nodes.iter().find(|(_, node)| node.host == *machine.host) else {
            return Ok(());
        };
        start_node(machine).await?;

        let address = node.client_address();
        let gateways = self.file.cluster.gateways.iter().map(|gateway| self.file.machine(&gateway.host));
        dial::check_any(gateways.map(|gateway| (gateway, &address))).await.map_err(|cause| {
            Failure::local(format!(
                "no gateway's machine reaches node {id} at {address}: {cause}. Open that port in the firewall"
            ))
        })
    }

    /// Stops the old nodes, and restores the backup on the first new one.
    pub(super) async fn replace_data(&self, old: &Replaced, cx: &Context) -> Result {
        let machines = self.source.machines();
        let first = machines[0];
        cx.changes.record_setup();

        // Install the machine that gets the backup, unless `prepare` has done that. If this fails,
        // the other old nodes keep running.
        let replace_first = async |machine| {
            stop_node(machine).await?;
            if old.is_serving {
                self.try_out(machine, cx).await
            } else {
                self.installer.install(machine, &self.install_options(), cx).await.map(drop)
            }
        };
        if !old.is_serving || old.hosts.contains(first.host) {
            ssh::on_each([first], cx, replace_first).await?;
        }

        // Stop the new nodes, too. `pi-region restore` would take a running node at one of the
        // backup's addresses for an old node.
        let hosts = BTreeSet::from_iter(machines.iter().map(|machine| machine.host).chain(&old.hosts));
        ssh::on_each(hosts.into_iter().map(|host| self.file.machine(host)), cx, stop_node).await?;
        cx.line("the old nodes are stopped".to_owned());

        let restore = async |machine| self.source.restore_on(machine, &[]).await;
        for (host, printed) in ssh::on_each([first], cx, restore).await? {
            printed.err.lines().for_each(|line| cx.note(&format!("{host}: {line}")));
        }
        let id = self.region.nodes.keys().next().expect("a region has a node");
        cx.line(format!("node/{id} has the backup's data"));
        Ok(())
    }

    /// Whether the run that has restored the data may have ended before [`Self::install_all`] did.
    /// That is so if only the restored node has joined, and the region's record lists no new voter.
    pub(super) fn may_lack_files(&self, installed: &Nodes<'_>) -> bool {
        let is_new = |id: &u64| self.region.nodes.contains_key(id);
        let joined = installed.iter().filter(|(_, node)| node.has_joined && is_new(&node.id));
        joined.count() == 1 && !record::read(self.file, self.region).voters.iter().any(|it| is_new(&it.id))
    }

    /// Installs every machine. The restored node starts even if another machine fails.
    pub(super) async fn install_all(&self, cx: &Context) -> Result {
        let work = async |machine: Machine<'_>| {
            let installed = self.installer.install(machine, &self.install_options(), cx).await;
            if self.file.units(machine.host).contains(&NODE) {
                installed?;
                return start_node(machine).await;
            }

            // The nodes can join without this gateway, and the last step installs it again.
            if let Err(failure) = installed {
                cx.warn(&format!("{}: {failure}", machine.host));
            }
            Ok(())
        };
        ssh::on_each(self.file.machines(), cx, work).await.map(drop)
    }
}

async fn stop_node(machine: Machine<'_>) -> Result {
    machine.systemctl(&["disable", "--now"], NODE).await
}
