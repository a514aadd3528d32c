//! `pi cluster deploy`: makes the machines and the regions' members match a cluster file. It
//! generates, installs on every machine, and then changes the members as [`apply`] does.
//!
//! The command keeps no state, so a second run finishes an interrupted one.
//!
//! **Invariants:**
//! - It never forms a region, and touches no machine if the file conflicts with a running region.
//! - It stops a removed node only for a new node on the same machine, and only if a majority of the
//!   voters keeps running.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use pi_cluster_file::plan::{self, Observed};
use pi_cluster_file::{Host, Region};
use pi_types::RegionName;

use super::ClusterFile;
use super::apply::{self, FileRegion};
use super::installer::{self, Install, Installer};
use crate::args;
use crate::commands::cluster::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// `pi cluster deploy`.
#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// The cluster file. With -r, only the machines of those regions and the gateways are changed
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// Create the keys of a new cluster or a new region
    #[arg(long)]
    new: bool,
    /// Renew all certificates, even those that are not due
    #[arg(long)]
    renew: bool,
    /// The CA's key, if it is not keys/ca/ca.key
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// Allow formatting the empty disk of a node that has never joined its region. Can be repeated
    #[arg(long, value_name = "[REGION/]ID")]
    format: Vec<String>,
    /// Replace configurations that were written or changed by hand. The machines keep a copy
    #[arg(long)]
    take_over: bool,
    /// Let the machines undo the step of a rotation, after `pi-region rotate KEY abandon`
    #[arg(long)]
    step_back: bool,
    /// Only show what would change on the machines and in the regions
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for a machine, or for a region without progress
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = args::timeout)]
    wait: Duration,
}

/// The members of the regions that have answered.
type Running = BTreeMap<RegionName, Observed>;

impl DeployArgs {
    fn generate_options(&self) -> Vec<OsString> {
        let flags = [self.new.then_some("--new"), self.renew.then_some("--renew")];
        let formats = self.format.iter().map(|node| format!("--format={node}"));
        flags.into_iter().flatten().map(str::to_owned).chain(formats).map(OsString::from).collect()
    }

    fn install<'a>(&self, set_aside: BTreeMap<&'a Host, Vec<u64>>) -> Install<'a> {
        let flags = [self.take_over.then_some("--take-over"), self.step_back.then_some("--step-back")];
        Install { flags: flags.into_iter().flatten().collect(), set_aside, ..Install::default() }
    }
}

/// Runs the command.
pub(crate) async fn run(args: &DeployArgs, cx: &Context) -> Result {
    let file = &ClusterFile::load_for_machines(&args.file, args.wait, cx)?;
    let installer = Installer::new(file, args.ca_key.as_deref());
    if cx.dry_run.is_set() {
        return preview(&installer, args, &file.operator_context(cx)).await;
    }

    // In a new clone, `generate` must first write the configuration with which `pi` asks the
    // regions. Otherwise it runs after the checks, so that a refused file changes nothing.
    let generates_first = !file.beside("config").exists();
    if generates_first {
        installer.generate(&["generate"], &args.generate_options(), cx).await?;
    }
    let cx = &file.operator_context(cx);
    let running = check_regions(file, cx).await?;
    let install = args.install(displaced_nodes(file, &running).await?);
    if !generates_first {
        installer.generate(&["generate"], &args.generate_options(), cx).await?;
    }

    let formed = file.only(|region| running.contains_key(&region.name) || file.is_formed(region));
    let outcome = change(&installer, &install, &formed, cx).await;

    let mut tasks = installer.tasks();
    if outcome.is_ok() && formed.cluster.regions.len() < file.cluster.regions.len() {
        tasks.insert(0, format!("Form the new regions: `pi cluster form -f {}`", file.word()));
    }
    installer::print_tasks(&tasks, cx);
    outcome
}

async fn change(
    installer: &Installer<'_>,
    install: &Install<'_>,
    formed: &ClusterFile<'_>,
    cx: &Context,
) -> Result {
    installer.install_and_check(install, cx).await?;
    apply::run(formed, cx).await?;

    // The gateways no longer need the addresses of the nodes that have left.
    if installer.generate_again(cx).await? {
        installer.install_and_check(&Install::default(), cx).await?;
    }
    Ok(())
}

async fn preview(installer: &Installer<'_>, args: &DeployArgs, cx: &Context) -> Result {
    let file = installer.file;
    let running =
        if ClusterFile::is_configured(cx) { check_regions(file, cx).await? } else { Running::new() };
    let install = args.install(displaced_nodes(file, &running).await?);

    for (host, printed) in installer.preview(&args.generate_options(), &install, cx).await? {
        installer::show(host, &printed, cx);
    }
    apply::run(&file.only(|region| running.contains_key(&region.name)), cx).await
}

/// Refuses a file that conflicts with a region. If a region does not answer, the command continues,
/// because the installation may repair that region.
async fn check_regions(file: &ClusterFile<'_>, cx: &Context) -> Result<Running> {
    let check = async |region: &Region| {
        let observe = async |target: &FileRegion<'_>| {
            let patience = if file.is_formed(region) { file.wait } else { Duration::ZERO };
            let seen = target.observe(&mut RetryDeadline::new(patience), cx).await?;
            Ok((plan::check(region, &seen).map_err(|refusal| target.refused(&refusal)), seen))
        };

        match FileRegion::ask_briefly(file, region, cx, observe).await? {
            Some((Err(conflict), _)) => Err(Failure::local(conflict + "\nNo machine was changed")),
            Some((Ok(()), seen)) => Ok(Some((region.name.clone(), seen))),
            None if file.is_formed(region) => {
                cx.warn(&format!(
                    "region {} does not answer, so the file was not compared with it",
                    region.name
                ));
                Ok(None)
            }
            None => Ok(None),
        }
    };
    let checked = join_all(file.cluster.regions.values().map(&check)).await;
    checked.into_iter().filter_map(Result::transpose).collect()
}

/// Finds the removed nodes on the machines of new nodes. Refuses to stop them if their region needs
/// them for its majority.
async fn displaced_nodes<'a>(
    file: &'a ClusterFile<'_>,
    running: &Running,
) -> Result<BTreeMap<&'a Host, Vec<u64>>> {
    let mut displaced = BTreeMap::new();
    for region in file.cluster.regions.values().filter(|region| !region.removed.is_empty()) {
        let Some(seen) = running.get(&region.name) else { continue };
        let new = region.nodes.iter().filter(|(id, _)| !seen.members.contains_key(id));

        // A machine that cannot answer sets nothing aside, and its installation reports the cause.
        let ask =
            async |host: &'a Host| Some((host, installer::installed_node(file.machine(host)).await.ok()??));
        let found = join_all(new.map(|(_, node)| ask(&node.host))).await.into_iter().flatten();
        let found: Vec<_> = found.filter(|(_, old)| region.removed.contains(&old.id)).collect();

        let ids: Vec<_> = found.iter().map(|(_, old)| old.id).collect();
        if !seen.has_majority_without(&ids) {
            return Err(Failure::local(format!(
                "new nodes take the machines of the nodes {ids:?}, but region {name} needs those for its \
                 majority. No machine was changed. Use other machines, or replace one node at a time while \
                 all others run. To see the nodes: `pi cluster status -r {name}`",
                name = region.name
            )));
        }
        displaced.extend(found.into_iter().map(|(host, old)| (host, vec![old.id])));
    }
    Ok(displaced)
}
