//! Finds the nodes of the region that `pi cluster restore` replaces, also on machines that the
//! cluster file no longer lists. An old node that keeps running could serve as a second region of
//! the same name, so the restore must stop it.
//!
//! The *cluster file* ("the file") is the operator's list of gateways and nodes. For a restore, the
//! operator lists new node ids in it, and moves the old ids to `removed`. Suppose nodes 1 to 3 ran
//! on the machines A, B and C, and the file now has nodes 4 to 6 on A, B and D. The restore visits
//! A and B anyway, and `on_other_machines` finds out whether it must stop a node on C. This module
//! itself stops nothing.
//!
//! **Invariant:** a working region on other machines is stopped only if the cluster file lists a
//! gateway that serves it. An operator may try a real restore on spare machines, with a copy of the
//! cluster file and its keys. The backup still has production's addresses, and such a *trial
//! restore* must not stop production.

use std::collections::BTreeSet;

use futures::future::join_all;
use pi_auth::pki::MONITOR_NAME;
use pi_cluster_file::restore::Backup;
use pi_cluster_file::{Host, Region};
use pi_net::{Security, ServerAuth};
use tokio::time::timeout;

use super::super::dial::{self, Connection};
use super::super::pi_region;
use super::readiness::{self, ANSWER_TIMEOUT};
use super::running::{Running, members};
use crate::cluster::file::{ClusterFile, record};
use crate::cluster::findings::Findings;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The old region's nodes, from three sources: the members in the backup, the members that earlier
/// commands have recorded in the directory `formed` beside the cluster file, and the status of the
/// running region.
pub(super) struct OldNodes<'a> {
    file: &'a ClusterFile<'a>,
    region: &'a Region,
    /// The id and the Raft address of each.
    nodes: BTreeSet<(u64, String)>,
    pub running: &'a Running<'a>,
}

/// What is at the address of an old node.
enum AtAddress {
    Nothing,
    /// A server of another cluster or region. It keeps running.
    Foreign,
    /// The old node, which `ssh` can stop.
    Own {
        is_running: bool,
    },
    /// A server that may be the old node. Has the reason why `ssh` cannot stop it.
    Unstoppable(String),
}

impl<'a> OldNodes<'a> {
    pub(super) fn new(
        file: &'a ClusterFile<'a>,
        region: &'a Region,
        backup: &Backup,
        running: &'a Running<'a>,
    ) -> Self {
        let record = record::read(file, region);
        let recorded = record.voters.into_iter().chain(record.planned).map(|it| (it.id, it.raft_address));
        let reported = running.all().flat_map(members);
        let nodes = backup.members.clone().into_iter().chain(recorded).chain(reported).collect();
        Self { file, region, nodes, running }
    }

    pub(super) fn ids(&self) -> BTreeSet<u64> {
        self.nodes.iter().map(|(id, _)| *id).collect()
    }

    /// The machines that had an old node, and get no new one.
    fn other_hosts(&self) -> BTreeSet<Host> {
        let hosts = self.nodes.iter().filter_map(|(_, address)| Host::of_address(address));
        hosts.filter(|host| self.region.nodes.values().all(|node| node.host != *host)).collect()
    }

    /// Those machines, except the ones that the file has given to another region.
    pub(super) fn dropped_hosts(&self) -> BTreeSet<Host> {
        self.other_hosts().into_iter().filter(|host| !self.file.all_node_hosts.contains(host)).collect()
    }

    /// Whether a node on a dropped machine reports that it is ready to serve.
    pub(super) async fn any_is_ready(&self) -> bool {
        self.any_is_ready_on(&self.dropped_hosts()).await
    }

    /// Whether a node on one of `hosts` reports that it is ready to serve, which needs a leader.
    pub(super) async fn any_is_ready_on(&self, hosts: impl IntoIterator<Item = &Host>) -> bool {
        join_all(hosts.into_iter().map(|host| readiness::ask(self.file, host))).await.contains(&Some(true))
    }

    /// Looks at the machines that had an old node, but get no new one. Refuses a node there that
    /// the restore cannot stop, and fails if it must not stop one.
    pub(super) async fn on_other_machines(
        &self,
        backup: &Backup,
        found: &Findings,
        cx: &Context,
    ) -> Result<BTreeSet<Host>> {
        let other_hosts = self.other_hosts();
        let look = async |(id, address): &(u64, String)| {
            let host = Host::of_address(address).filter(|host| other_hosts.contains(host))?;
            let seen = self.look_at(*id, address, &host, backup, found).await;
            Some((*id, address.clone(), host, seen))
        };
        let all = Vec::from_iter(join_all(self.nodes.iter().map(&look)).await.into_iter().flatten());

        // Check for a trial restore first. The error for `Unstoppable` below advises stopping the
        // node by hand, which in a trial would stop production.
        let running = all
            .iter()
            .filter(|(.., it)| matches!(it, AtAddress::Own { is_running: true } | AtAddress::Unstoppable(_)));
        self.check_not_a_trial(running.map(|(_, address, host, _)| (address, host)).collect(), cx).await?;

        let mut elsewhere = BTreeSet::new();
        for (id, address, host, seen) in all {
            match seen {
                AtAddress::Nothing => {}
                AtAddress::Own { .. } => _ = elsewhere.insert(host),
                AtAddress::Foreign => {
                    found.warn(format!(
                        "the server at {address} has another CA or region than node {id}, and keeps running"
                    ));
                }
                AtAddress::Unstoppable(cause) => {
                    let refusal = Failure::local(format!(
                        "a server answers at {address}, the address of the old node {id}, and this command \
                         cannot stop it: {cause}"
                    ))
                    .advise(format!(
                        "If it is the old node, run `systemctl disable --now pi-region` on {host}, and \
                         repeat the command"
                    ));
                    found.refuse(refusal);
                }
            }
        }
        Ok(elsewhere)
    }

    /// Finds out what runs at an old node's Raft address. There are three sources: the machine over
    /// `ssh`, the region's own report, and a connection to the address.
    async fn look_at(
        &self,
        id: u64,
        address: &str,
        host: &Host,
        backup: &Backup,
        found: &Findings,
    ) -> AtAddress {
        let installed = pi_region::installed_node(self.file.machine(host)).await;
        // A node that the region reports as running never counts as stopped, absent or foreign.
        let is_reported = self.running.has_node(id);

        if let Ok(Some(node)) = &installed
            && node.belongs_to(backup)
            && self.region.removed.contains(&node.id)
        {
            return AtAddress::Own { is_running: is_reported || self.may_listen(address, host).await };
        }

        // `ssh` has failed, or has not found the old node. So it can stop no server there.
        let unstoppable = AtAddress::Unstoppable(match &installed {
            Ok(_) => "it is not that node any more".to_owned(),
            Err(failure) => failure.to_string(),
        });
        if is_reported {
            return unstoppable;
        }

        let Some(connection) = self.connect_as_first_node(address).await else {
            if installed.is_err() {
                found.warn(format!(
                    "cannot reach the old node {id} on {host}. Make sure that it never starts again"
                ));
            }
            return AtAddress::Nothing;
        };
        if self.is_foreign(connection).await { AtAddress::Foreign } else { unstoppable }
    }

    /// Only a refused connection shows that a server is stopped: a timeout may be a firewall's.
    async fn may_listen(&self, address: &str, host: &Host) -> bool {
        !matches!(dial::connect(address, self.file.machine(host)).await, Err(dial::Error::Refused))
    }

    /// Connects from here, or else from the machine that gets the backup: `pi-region restore`
    /// refuses to run if that machine reaches an old node.
    async fn connect_as_first_node(&self, address: &str) -> Option<Connection> {
        let first = self.region.nodes.values().next().expect("a region has a node");
        dial::connect(address, self.file.machine(&first.host)).await.ok()
    }

    /// Whether the server shows a certificate of another CA, or of a node of another region. Every
    /// node's certificate has the name `MONITOR_NAME`.
    async fn is_foreign(&self, connection: Connection) -> bool {
        let security = Security::from_authorities(self.file.cas().as_bytes());
        let Ok(connector) = security.and_then(|it| it.connector(ServerAuth::Name)) else { return false };
        let ask = connector.is_foreign(connection, MONITOR_NAME, self.region.name.as_str());
        timeout(ANSWER_TIMEOUT, ask).await == Ok(true)
    }

    /// Enforces the module's invariant: refuses to stop a node that may be ready to serve, unless
    /// the region behind the file's gateways has it as a member. `running` has the Raft address and
    /// the machine of each running node outside the file.
    async fn check_not_a_trial(&self, mut running: Vec<(&String, &Host)>, cx: &Context) -> Result {
        let Self { file, region, running: Running { gateways, .. }, .. } = *self;
        if running.is_empty() {
            return Ok(());
        }

        // A spare gateway may serve a region of the same name from an earlier trial, and the
        // operator's `pi` may be configured for production. So a name proves nothing: compare the
        // addresses of the members that the file's own gateways serve.
        let status = gateways.status(region, cx).await;
        let statuses = status.iter().chain(self.running.through_gateways());
        let served = Vec::from_iter(statuses.flat_map(members).map(|(_, address)| address));
        running.retain(|(address, _)| !served.contains(address));

        // The remaining nodes are not known to be behind the file's gateways. If each reports that
        // it is not ready, they are no working region, and the restore may stop them.
        let hosts = BTreeSet::from_iter(running.into_iter().map(|(_, host)| host));
        if !join_all(hosts.iter().map(|host| readiness::may_be_ready(file, host))).await.contains(&true) {
            return Ok(());
        }

        gateways.warn_of_gaps(cx);
        let hosts = Vec::from_iter(hosts.iter().map(|host| host.as_str())).join(", ");
        let (path, name) = (file.path.display(), &region.name);
        // The restore is refused either way. If the gateways serve the region but its members could
        // not be read, this may be no trial, so the advice is how to make them readable.
        if let Err(cause) = status
            && gateways.any_has_served(name.as_str())
        {
            return Err(Failure::local(format!(
                "region {name} still runs on {hosts}. The gateways of {path} serve a region of that name, \
                 but its members cannot be read, so it may be left from a trial restore: {cause}"
            ))
            .no_effect()
            .advise(format!(
                "Add --config with the configuration of an operator whom those gateways accept. In a new \
                 clone, run `pi-region generate {}` instead, with the file as it was before your edit. Then \
                 repeat the edit and the restore, but do not deploy. Without a route to the gateways, also \
                 open a tunnel, and name it with --server. Or, to really replace the region on those \
                 machines, take a backup, run `systemctl disable --now pi-region` there, and repeat the \
                 command",
                file.quoted_path()
            )));
        }

        // The released message says "drill" for a trial restore.
        Err(Failure::local(format!(
            "region {name} still runs on {hosts}, but no gateway of {path} serves it. This looks like a \
             drill in a copy of the cluster's directory, and it would stop that region"
        ))
        .no_effect()
        .advise(format!(
            "\nTo practise, use the unchanged file: `pi cluster restore -f FILE -r {name} BACKUP --drill`\n\
             To really replace that region, keep one of its working gateways in the file. Or take a backup, \
             run `systemctl disable --now pi-region` on those machines, and repeat the command"
        )))
    }
}
