//! `pi cluster audit` on machines: asks the nodes' machines and those of `--host` for their trails.

use std::collections::BTreeSet;

use pi_cluster_file::trails::Listing;

use super::pi_region::NODE_CONFIG;
use super::ssh::{self, Machine, NODE};
use crate::cluster::audit::{self, AuditArgs};
use crate::cluster::file::ClusterFile;
use crate::cluster::pi_region::description;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The default of `data_dir`, which is searched even if the node's configuration is gone.
const DATA_DIR: &str = "/var/lib/pi-region";

/// Runs the command.
pub(crate) async fn run(file: &ClusterFile<'_>, args: &AuditArgs, cx: &Context) -> Result {
    let mut survey = args.survey_copies(file).await?;
    let nodes = file.cluster.regions.values().flat_map(|region| region.nodes.values());
    let hosts: BTreeSet<_> = nodes.map(|node| &node.host).chain(&args.hosts).collect();

    for (host, answer) in ssh::ask_each(hosts.into_iter().map(|host| file.machine(host)), list).await {
        let listing = match answer {
            Ok(listing) => listing,
            Err(failure) => {
                survey.fail(host.as_str(), failure);
                continue;
            }
        };

        let command =
            async |words: &[&str]| file.machine(host).root_command(&[&[NODE], words].concat()).await;
        if survey.add(host.as_str(), listing, command).await == 0 && args.hosts.contains(host) {
            survey
                .fail(host.as_str(), Failure::local("the machine has no audit trail of the chosen regions"));
        }
    }
    audit::print(survey, args, cx).await
}

async fn list(machine: Machine<'_>) -> Result<Listing> {
    description(&machine.run(&[NODE, "describe", "trails", "--config", NODE_CONFIG, DATA_DIR], None).await?)
}
