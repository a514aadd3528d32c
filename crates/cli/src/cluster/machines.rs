//! The commands that manage a cluster's machines over `ssh`. The Helm chart uses none of this.
//!
//! `pi` runs on the operator's computer, and reads the cluster file there. Each machine in that
//! file runs a node (the systemd unit `pi-region`), a gateway (`pi-gateway`), or both. A *server*
//! is either of them. `docs/reference/machines.md` describes the same steps by hand.
//!
//! | module | job |
//! |---|---|
//! | `deploy`, `restart`, `restore`, `audit` | the commands of those names |
//! | `plan` | what `deploy` will change |
//! | `installer`, `accepted` | install the files, and check that the servers have loaded them |
//! | `gateways` | change gateways one at a time, and check each as a client would |
//! | `losses` | find what an old clone would take from the cluster |
//! | `ssh`, `dial`, `pi_region` | run a command, reach a port, and ask a machine about its node |

mod accepted;
pub(crate) mod audit;
pub(crate) mod deploy;
mod dial;
mod gateways;
mod installer;
mod losses;
mod pi_region;
mod plan;
pub(crate) mod restart;
pub(crate) mod restore;
mod ssh;

use std::collections::BTreeSet;

use pi_cluster_file::Host;

use self::ssh::{GATEWAY, Machine, NODE};
use super::file::ClusterFile;

impl<'a> ClusterFile<'a> {
    fn machine<'h>(&self, host: &'h Host) -> Machine<'h>
    where
        'a: 'h,
    {
        Machine { host, file: self.path, wait: self.wait }
    }

    /// Every server, as its machine and its systemd unit.
    fn servers(&self) -> impl Iterator<Item = (&Host, &'static str)> {
        let nodes = self.cluster.regions.values().flat_map(|region| region.nodes.values());
        let gateways = self.cluster.gateways.iter().map(|gateway| (&gateway.host, GATEWAY));
        nodes.map(|node| (&node.host, NODE)).chain(gateways)
    }

    /// The machines of all servers, each once.
    fn machines(&self) -> Vec<Machine<'_>> {
        let hosts: BTreeSet<_> = self.servers().map(|(host, _)| host).collect();
        hosts.into_iter().map(|host| self.machine(host)).collect()
    }

    /// The systemd units of one machine's servers.
    fn units(&self, host: &Host) -> Vec<&'static str> {
        self.servers().filter(|(of, _)| *of == host).map(|(_, unit)| unit).collect()
    }
}
