//! `pi cluster audit` in Kubernetes: asks each running node's pod for its trails, and a [`reader`]
//! for those on every other volume.

mod reader;

use std::process::Stdio;

use futures::future::join_all;
use pi_cluster_file::Region;
use pi_cluster_file::trails::Listing;
use serde_json::Value;

use self::reader::Readers;
use super::kubectl::NODE_CONFIG;
use super::objects::{CLAIM, POD};
use super::{interrupt, keys, place};
use crate::cluster::audit::survey::Survey;
use crate::cluster::audit::{self, AuditArgs};
use crate::cluster::file::ClusterFile;
use crate::cluster::options::KubernetesArgs;
use crate::cluster::pi_region::description;
use crate::cluster::workload::{is_held, is_ready, is_terminating, name_of, runs_node};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Where the chart's pods and the readers mount a node's volume.
const VOLUME: &str = "/var/lib";

/// Runs the command.
pub(crate) async fn run(file: &ClusterFile<'_>, args: &AuditArgs, cx: &Context) -> Result {
    let mut survey = args.survey_copies(file).await?;
    let options =
        KubernetesArgs { kube_context: args.kube_context.clone(), chart: None, helm_args: Vec::new() };
    let mut regions = Vec::new();
    for region in file.cluster.regions.values() {
        match place::connect(file, region, &options, cx).await {
            Ok(kubectl) => regions.push((region, Readers::new(kubectl, file.wait))),
            Err(failure) => survey.fail(region.name.as_str(), failure),
        }
    }

    let delete_readers = async || {
        join_all(regions.iter().map(|(_, readers)| readers.delete(cx))).await;
    };
    let work = async {
        for (region, readers) in &regions {
            if let Err(failure) = ask_region(file, region, readers, args, &mut survey, cx).await {
                survey.fail(region.name.as_str(), failure);
            }
        }
        let printed = audit::print(survey, args, cx).await;
        delete_readers().await;
        printed
    };
    let clean_up = async || {
        delete_readers().await;
        Failure::local("interrupted, so the output lacks records")
    };
    interrupt::until_interrupted_or(
        work,
        clean_up,
        "interrupted again. The Jobs pi-audit-… end by themselves",
    )
    .await
}

async fn ask_region(
    file: &ClusterFile<'_>,
    region: &Region,
    readers: &Readers,
    args: &AuditArgs,
    survey: &mut Survey<'_>,
    cx: &Context,
) -> Result {
    let kubectl = &readers.kubectl;
    let objects = &kubectl.objects().await?;
    // Another installation may have a region of this name. Only the directory `keys` can show that.
    if !file.known_cas().is_empty() {
        keys::check_same_installation(file, region, kubectl, objects, &keys::installed_cas(kubectl).await?)?;
    }

    let mut running = objects.of_nodes(POD);
    running
        .retain(|_, pod| !is_terminating(pod) && (runs_node(pod) || is_held(&pod["spec"]) && is_ready(pod)));

    // Mounting a claim that is not bound would create a volume.
    let mut others = objects.of_nodes(CLAIM);
    others.retain(|id, claim| {
        args.wants(*id)
            && !running.contains_key(id)
            && claim["status"]["phase"] == "Bound"
            && !is_terminating(claim)
    });
    for claim in others.values() {
        cx.note(&format!("note: starting a pod that mounts pvc/{} read-only", name_of(claim)));
    }

    let of_pods = running.values().map(async |&pod| {
        (format!("pod/{}", name_of(pod)), list(readers, pod.clone(), &["--config", NODE_CONFIG]).await)
    });
    let of_volumes = others.iter().map(async |(&id, &claim)| {
        let listed = async { list(readers, readers.start(id, claim, objects).await?, &[]).await };
        (format!("pvc/{}", name_of(claim)), listed.await)
    });
    let (of_pods, of_volumes) = tokio::join!(join_all(of_pods), join_all(of_volumes));

    for (name, answer) in of_pods.into_iter().chain(of_volumes) {
        // The regions' objects have the same names.
        let name = format!("{}/{name}", region.name);
        match answer {
            Ok(Answer { pod, listing }) => {
                let command = async |words: &[&str]| kubectl.pi_region_command(&pod, words, Stdio::null());
                survey.add(&name, listing, command).await;
            }
            Err(failure) => survey.fail(&name, failure),
        }
    }
    Ok(())
}

/// What a pod has listed.
struct Answer {
    pod: Value,
    listing: Listing,
}

async fn list(Readers { kubectl, wait, .. }: &Readers, pod: Value, options: &[&str]) -> Result<Answer> {
    let words = [&["describe", "trails"], options, &[VOLUME]].concat();
    let listed = kubectl.pi_region(&pod, &words, Stdio::null(), *wait).await?;
    Ok(Answer { listing: description(&listed)?, pod })
}
