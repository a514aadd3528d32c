//! `pi cluster audit` on machines: asks the nodes' machines and those of `--host` for their trails.

use std::collections::BTreeSet;

use pi_cluster_file::trails::Listing;

use super::pi_region::{NODE_CONFIG, installed_node};
use super::ssh::{self, AS_NODE, Machine, NODE};
use crate::cluster::audit::survey::{Place, old_listing};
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
        let (place, listing) = match answer {
            Ok(answer) => answer,
            Err(failure) => {
                survey.fail(host.as_str(), failure);
                continue;
            }
        };

        let program = if place.old_config.is_some() { AS_NODE } else { &[NODE] };
        let command =
            async |words: &[&str]| file.machine(host).root_command(&[program, words].concat()).await;
        if survey.add(place, listing, command).await == 0 && args.hosts.contains(host) {
            survey
                .fail(host.as_str(), Failure::local("the machine has no audit trail of the chosen regions"));
        }
    }
    audit::print(survey, args, cx).await
}

async fn list(machine: Machine<'_>) -> Result<(Place, Listing)> {
    let place = Place::new(machine.host.as_str());
    let describe = [NODE, "describe", "trails", "--config", NODE_CONFIG, DATA_DIR];
    if let Some(printed) = machine.run_if_known(&describe, "", None).await? {
        return Ok((place, description(&printed)?));
    }

    // Rolling upgrade from 0.15.0: its `pi-region` shows only the installed node's trail.
    let node = installed_node(machine).await?.ok_or_else(ssh::too_old)?;
    let heads = machine.run(&[AS_NODE, &["audit", "heads", "--config", NODE_CONFIG]].concat(), None).await;
    Ok((Place { old_config: Some(NODE_CONFIG), ..place }, old_listing(node, heads.ok())))
}
