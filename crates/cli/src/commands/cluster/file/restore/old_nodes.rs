//! Finds the nodes of the region that a restore replaces. An old node that keeps running could
//! serve as a second region of the same name.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use pi_cluster_file::restore::Backup;
use pi_cluster_file::{Host, Region};
use tokio::net::TcpStream;

use super::super::apply::FileRegion;
use super::super::{ClusterFile, installer, record};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The timeout for probing whether an old node is still running.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The nodes that the backup, the directory `formed` and the running region name.
pub(super) struct OldNodes {
    /// The id and the Raft address of each.
    nodes: BTreeSet<(u64, String)>,
    /// The ids of those that the region reports as running.
    running: BTreeSet<u64>,
    /// The region's revision, if a node has answered.
    pub revision: Option<u64>,
}

impl OldNodes {
    pub(super) async fn find(
        file: &ClusterFile<'_>,
        region: &Region,
        backup: &Backup,
        cx: &Context,
    ) -> Result<Self> {
        let inspect = async |target: &FileRegion<'_>| target.target().inspect().await;
        let status = if ClusterFile::is_configured(cx) {
            FileRegion::ask_briefly(file, region, cx, inspect).await?
        } else {
            None
        };
        let reports = status.unwrap_or_default().nodes;
        let statuses = || reports.iter().filter_map(|report| report.status.as_ref());

        let record = record::read(file, region);
        let recorded = record.voters.into_iter().chain(record.planned).map(|it| (it.id, it.raft_address));
        let members =
            reports.iter().filter_map(|report| report.member.clone()).map(|it| (it.id, it.raft_address));
        Ok(Self {
            nodes: backup.members.clone().into_iter().chain(recorded).chain(members).collect(),
            running: statuses().map(|status| status.node_id).collect(),
            revision: statuses().map(|status| status.revision).max(),
        })
    }

    pub(super) fn ids(&self) -> BTreeSet<u64> {
        self.nodes.iter().map(|(id, _)| *id).collect()
    }

    /// The machines that have an old node, but no new one. Fails if an old node runs that the
    /// restore cannot stop.
    pub(super) async fn on_other_machines(
        &self,
        file: &ClusterFile<'_>,
        region: &Region,
        backup: &Backup,
        cx: &Context,
    ) -> Result<Vec<Host>> {
        let look = async |(id, address): &(u64, String)| {
            let host: Host = address.rsplit_once(':')?.0.parse().ok()?;
            if region.nodes.values().any(|node| node.host == host) {
                return None;
            }

            let answer = installer::installed_node(file.machine(&host)).await;
            let node = answer.as_ref().ok().and_then(Option::as_ref);
            if node.is_some_and(|node| node.belongs_to(backup) && region.removed.contains(&node.id)) {
                return Some(Ok(host));
            }

            if self.running.contains(id) || accepts_connections(address).await {
                let cause =
                    answer.map_or_else(|it| it.to_string(), |_| "it is not that node any more".to_owned());
                return Some(Err(Failure::local(format!(
                    "a server answers at {address}, the address of the old node {id}, and this command cannot \
                     stop it: {cause}\nNothing was changed. If it is the old node, run `systemctl disable --now \
                     pi-region` on {host}, and repeat the command"
                ))));
            }
            if answer.is_err() {
                cx.warn(&format!(
                    "cannot reach the old node {id} on {host}. Make sure that it never starts again"
                ));
            }
            None
        };

        let hosts = join_all(self.nodes.iter().map(&look)).await.into_iter().flatten();
        Ok(hosts.collect::<Result<BTreeSet<_>>>()?.into_iter().collect())
    }
}

async fn accepts_connections(address: &str) -> bool {
    tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.is_ok_and(|it| it.is_ok())
}
