//! What `pi cluster deploy` will change in one region. Every run prints that before it acts, with
//! the [`lines`].

mod lines;

use std::collections::BTreeSet;

use pi_cluster_file::Region;
use serde_json::Value;

use super::chart::Overrides;
use super::checks::{Checked, Command, Request};
use super::kubectl::Kubectl;
use super::objects::{Change, JOB, Objects, STATEFUL_SET};
use super::release::{self, Release};
use super::{GUIDES, admission, keys};
use crate::cluster::file::{ClusterFile, issuers, versions};
use crate::cluster::findings::Findings;
use crate::cluster::options::DeployArgs;
use crate::cluster::preview::Preview;
use crate::cluster::workload::{annotation, image, pod_spec, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The checked change of one region.
pub(super) struct Plan<'a> {
    pub release: Release<'a>,
    pub checked: Checked,
    /// The Secrets that change.
    secrets: Vec<Change>,
    /// The names of the workloads that get new pods, as far as Kubernetes' dry run shows.
    new_pods: BTreeSet<String>,
}

impl<'a> Plan<'a> {
    /// Runs all checks, for a dry run and a real one.
    pub(super) async fn check(
        file: &'a ClusterFile<'a>,
        region: &'a Region,
        kubectl: Kubectl,
        args: &DeployArgs,
        preview: &Preview,
        found: &Findings,
        cx: &Context,
    ) -> Result<Self> {
        let operator = release::operator_context(file, preview, cx);
        let release = Release::open(file, region, kubectl, &args.kubernetes, operator.as_ref(), cx).await?;
        if let (Err(cause), true) = (&release.leader, release.has_unknown_ca) {
            return Err(Failure::other_cluster(cause.clone()));
        }
        if release.is_formed() && !release.has_namespace {
            return Err(namespace_is_missing(&release));
        }

        let hold = (!args.hold.is_empty()).then(|| BTreeSet::from_iter(args.hold.iter().copied()));
        if hold.is_some() {
            release.check_may_hold()?;
        } else {
            release.check_members(found);
            release.check_may_end_hold(found).await;
        }

        // These come first, because they also work if the chart does not render.
        found.keep_error(release.check_losses(found, operator.as_ref().unwrap_or(cx)).await);
        if let (Ok(_), Some(cx)) = (&release.leader, &operator) {
            versions::check(file, region, found, cx).await;
            issuers::check(file, region, &issuers::of_region(region), found, cx).await;
        }

        let overrides = Overrides { hold, gateway_image: None };
        let checked =
            release.check(&Request { preview, overrides, command: Command::Deploy }, found, cx).await?;
        release.check_backups_continue(&checked.rendered, found).await;

        let secrets = keys::changed_secrets(&release.kubectl, region, preview.dir()).await?;
        let mut this = Self { release, checked, secrets, new_pods: BTreeSet::new() };
        this.check_obstacles(found).await;
        Ok(this)
    }

    /// The checks that need no preview, for a cluster file that `pi-region generate` has refused.
    pub(super) async fn check_without_preview(
        file: &'a ClusterFile<'a>,
        region: &'a Region,
        kubectl: Kubectl,
        args: &DeployArgs,
        found: &Findings,
        cx: &Context,
    ) -> Result {
        // Without the keys, the namespace would seem to be another installation's.
        if !file.keys().ca().certificate.exists() {
            return Ok(());
        }
        let operator = Some(file.operator_context(cx)).filter(ClusterFile::is_configured);
        let release = Release::open(file, region, kubectl, &args.kubernetes, operator.as_ref(), cx).await?;

        if args.hold.is_empty() {
            release.check_members(found);
        }
        release.check_values(found).await;
        Ok(())
    }

    /// Refuses a change that Kubernetes would not accept. It only warns if the run changes nothing,
    /// or only renews certificates: the servers load new Secrets even if the upgrade then fails.
    async fn check_obstacles(&mut self, found: &Findings) {
        let change = admission::Change { held: None, wanted: &self.checked.rendered, secrets: &self.secrets };
        let answers = self.release.ask_kubernetes(&change, found).await;
        self.new_pods = answers.new_pods;
        let Some(mut finding) = self.release.finding_of(&answers.obstacles) else { return };

        // With GitOps, an unchanged Secret and unchanged nodes do not show that nothing changes.
        let is_compared = !self.secrets.is_empty() || self.checked.by_helm.is_some();
        finding.blocks_repair |= is_compared && self.new_pods.is_empty() && self.changed_objects().is_empty();
        found.push(finding);
    }

    fn changed_objects(&self) -> Vec<Change> {
        let rendered = &self.checked.rendered;
        match &self.checked.by_helm {
            Some(helm) => lasting(&helm.previous).changes_to(&lasting(rendered), |object| object),
            // What the GitOps tool has rendered is unknown, so only the nodes are compared.
            None => {
                let sets = |of: &Objects| Objects(of.of_nodes(STATEFUL_SET).into_values().cloned().collect());
                sets(&self.release.objects).changes_to(&sets(rendered), |set| &set["kind"])
            }
        }
    }

    pub(super) fn changes_nodes(&self) -> bool {
        self.release.objects.nodes() != self.checked.rendered.nodes()
    }

    /// The members and the deployed nodes that the cluster file no longer has in `nodes`.
    pub(super) fn leaving(&self) -> BTreeSet<u64> {
        let mut nodes = self.release.objects.nodes();
        nodes.extend(self.release.leader.iter().flat_map(|seen| seen.members.keys()));
        &nodes - &self.checked.rendered.nodes()
    }

    /// The image that the values give to the nodes.
    fn nodes_image(&self) -> Option<&str> {
        node_image(&self.checked.rendered)
    }

    fn present_node_images(&self) -> BTreeSet<&str> {
        node_images(&self.release.objects).into_iter().map(|it| self.unpinned(it, node_image)).collect()
    }

    /// The image that Helm has last applied, if a webhook has replaced its tag by a digest.
    /// Otherwise the `present` one.
    fn unpinned<'s>(&'s self, present: &'s str, image_of: fn(&Objects) -> Option<&str>) -> &'s str {
        let applied = self.checked.by_helm.as_ref().and_then(|helm| image_of(&helm.previous));
        applied.filter(|applied| present.contains('@') && !applied.contains('@')).unwrap_or(present)
    }

    pub(super) fn changes_nodes_image(&self) -> bool {
        self.release.is_formed()
            && self.present_node_images().into_iter().any(|it| Some(it) != self.nodes_image())
    }

    /// The image that the gateways keep until all nodes have the new one. `None` if their image
    /// does not change, or if the operator has chosen it with the value `gateway.image`.
    pub(super) fn old_gateway_image(&self) -> Option<&str> {
        let wanted = gateway_image(&self.checked.rendered);
        let is_set =
            self.checked.by_helm.as_ref().is_some_and(|it| !text(&it.values["gateway"]["image"]).is_empty());
        if wanted != self.nodes_image() || is_set || !self.release.is_formed() {
            return None;
        }
        let running = self.unpinned(self.release.objects.running_gateway_image()?, gateway_image);
        (Some(running) != wanted).then_some(running)
    }
}

fn node_images(objects: &Objects) -> BTreeSet<&str> {
    objects.of_nodes(STATEFUL_SET).into_values().filter_map(|set| image(pod_spec(set))).collect()
}

fn node_image(objects: &Objects) -> Option<&str> {
    node_images(objects).first().copied()
}

fn gateway_image(objects: &Objects) -> Option<&str> {
    image(pod_spec(objects.gateways()?))
}

/// The objects without the hooks and Jobs, which are new in every revision.
fn lasting(objects: &Objects) -> Objects {
    let is_lasting = |object: &&Value| object["kind"] != JOB && annotation(object, "helm.sh/hook").is_none();
    Objects(objects.0.iter().filter(is_lasting).cloned().collect())
}

fn namespace_is_missing(release: &Release<'_>) -> Failure {
    Failure::local(format!(
        "region {name} was formed, but {} does not exist",
        release.kubectl,
        name = release.region.name
    ))
    .no_effect()
    .advise(format!(
        "\nIf that is the wrong Kubernetes cluster, set `kubernetes.context` below [regions.{name}], or add \
         --kube-context NAME.\n\
         If the namespace is lost, its volumes may have survived \
         ({GUIDES}/kubernetes-backups.md#if-the-namespace-is-lost). Otherwise: `pi cluster restore -f {} -r \
         {name} BACKUP`",
        release.file.quoted_path(),
        name = release.region.name
    ))
}

#[cfg(test)]
mod tests;
