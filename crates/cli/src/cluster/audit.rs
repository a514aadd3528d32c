//! `pi cluster audit`: prints and verifies the audit trails of a cluster's present and earlier
//! nodes. It needs no running region.
//!
//! 1. `machines::audit` or `kubernetes::audit` asks each place which trails and heads it has.
//! 2. `survey` collects the answers, and chooses the heads that each trail must contain.
//! 3. `read` streams one trail after the other through the local `pi-region`, which verifies it.
//! 4. This file names the nodes whose trails no place has, and chooses the exit code.
//!
//! **Invariant:** the exit code is 0 only if a trail of every wanted node was read to its end, and
//! every trail is whole.

mod read;
pub(super) mod survey;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pi_cluster_file::trails::Secret;
use pi_cluster_file::{Host, Region};

use self::read::Outcome;
use self::survey::Survey;
use super::file::ClusterFile;
use super::pi_region;
use crate::args;
use crate::context::{Context, unreadable};
use crate::failure::{Cause, EXIT_ALARMED, EXIT_WARNED, Failure, Result, Tally};

/// `pi cluster audit`.
#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// The cluster file. The trails of all its regions are read, unless -r names some
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// Print only the records of this secret. It needs the directory `keys` beside the file
    #[arg(long, value_name = "TENANT/NAMESPACE/NAME")]
    secret: Option<Secret>,
    /// Read only this node's trail. Can be repeated
    #[arg(long = "node", value_name = "ID")]
    nodes: Vec<u64>,
    /// Also read the trails on a machine that has left the cluster file. Can be repeated
    #[arg(long = "host", value_name = "HOST")]
    pub(super) hosts: Vec<Host>,
    /// Also read a copy on this machine: a directory with nodes' data or trails, or a file to which
    /// this command has printed one node's trail. Can be repeated
    #[arg(long = "copy", value_name = "PATH")]
    copies: Vec<PathBuf>,
    /// In Kubernetes, kubectl's context for one region, instead of `kubernetes.context`
    #[arg(long, value_name = "NAME")]
    pub(super) kube_context: Option<String>,
    /// How long to wait for a machine, for a pod, or for the next records of a trail
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = args::timeout)]
    wait: Duration,
}

impl AuditArgs {
    /// Reads the cluster file, and refuses the options that do not fit it.
    pub(super) fn load(&self, cx: &Context) -> Result<ClusterFile<'_>> {
        let file = ClusterFile::load(&self.file, self.wait, cx)?;
        let (path, is_in_kubernetes) = (self.file.display(), file.cluster.is_in_kubernetes());

        let refusal = if is_in_kubernetes && !self.hosts.is_empty() {
            format!("--host is only for machines, but {path} describes regions in Kubernetes. Leave it out")
        } else if !is_in_kubernetes && self.kube_context.is_some() {
            format!("--kube-context is only for Kubernetes, but {path} describes machines. Leave it out")
        } else if file.has_several_regions && !(self.nodes.is_empty() && self.kube_context.is_none()) {
            "--node and --kube-context are for one region. Specify that region with -r REGION".to_owned()
        } else {
            return Ok(file);
        };
        Err(Failure::usage(refusal))
    }

    pub(super) fn wants(&self, node: u64) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&node)
    }

    /// Starts a survey with the copies. A wrong path stops the command.
    pub(super) async fn survey_copies<'a>(&self, file: &'a ClusterFile<'a>) -> Result<Survey<'a>> {
        let mut survey = Survey::new(file);
        for path in &self.copies {
            path.metadata().map_err(unreadable(path.display()))?;
            let listed =
                pi_region::run(pi_region::command().args(["describe", "trails", "--"]).arg(path)).await?;
            let command = async |words: &[&str]| {
                let mut command = pi_region::command();
                command.args(words);
                command
            };

            if survey.add("copy", pi_region::description(&listed)?, command).await == 0 {
                let regions = Vec::from_iter(file.cluster.regions.keys().map(ToString::to_string)).join(", ");
                return Err(Failure::local(format!("{} has no audit trail of {regions}", path.display())));
            }
        }
        Ok(survey)
    }
}

/// Prints and verifies the trails that a survey has found.
pub(super) async fn print(mut survey: Survey<'_>, args: &AuditArgs, cx: &Context) -> Result {
    let file = survey.file;
    let mut tally = Tally::default();
    let (mut is_damaged, mut has_gap) = (false, false);

    // With --node, the other places may have had only heads, so their failures are warnings.
    let is_enough = !args.nodes.is_empty()
        && file.cluster.regions.values().all(|region| missing(&survey, region, args).is_empty());
    for failure in std::mem::take(&mut survey.failures) {
        if is_enough {
            cx.warn(&failure.to_string());
            has_gap = true;
        } else {
            tally.record::<()>(cx, None, Err(failure));
        }
    }

    for region in file.cluster.regions.values() {
        for node in missing(&survey, region, args) {
            let label = format!("node {node} of {}", region.name);
            let cause = if !region.removed.contains(&node) {
                "found no trail. Unless an error above explains that, it is turned off or was deleted".into()
            } else if args.nodes.contains(&node) {
                format!("found no trail of this removed node. {}", where_else(file))
            } else {
                cx.warn(&format!("found no trail of the removed {label}. {}", where_else(file)));
                has_gap = true;
                continue;
            };
            tally.record::<()>(cx, Some(&label), Err(Failure::local(cause)));
        }

        for node in survey.unlisted(region).into_iter().filter(|_| args.nodes.is_empty()) {
            cx.warn(&format!(
                "found no trail of node {node} of {}, which the other nodes know, but {} lacks. Get the latest \
                 version of that file. If the node has left, add it to `removed`",
                region.name,
                file.path.display()
            ));
            has_gap = true;
        }
    }

    for found in survey.take(|node| args.wants(node)) {
        let label = found.label();
        let outcome = read::trail(file, found, args.secret.clone(), cx).await;
        cx.check_output()?;

        is_damaged |= matches!(outcome, Ok(Outcome::Damaged));
        has_gap |= matches!(outcome, Ok(Outcome::Warned));
        tally.record(cx, Some(&label), outcome);
    }

    if is_damaged {
        return Err(Cause::Findings(EXIT_ALARMED).into());
    }
    tally.outcome()?;
    if has_gap { Err(Cause::Findings(EXIT_WARNED).into()) } else { Ok(()) }
}

/// The wanted nodes of a region that have no trail in the survey.
fn missing(survey: &Survey<'_>, region: &Region, args: &AuditArgs) -> Vec<u64> {
    let known = region.removed.iter().chain(region.nodes.keys());
    let wanted = if args.nodes.is_empty() { known.copied().collect() } else { args.nodes.clone() };
    wanted.into_iter().filter(|node| !survey.has(region, *node)).collect()
}

fn where_else(file: &ClusterFile<'_>) -> &'static str {
    if file.cluster.is_in_kubernetes() {
        "If you have saved it, add --copy PATH"
    } else {
        "If its machine has left the cluster file, add --host HOST. If you have saved it, add --copy PATH"
    }
}
