//! The lines of a region's [`Plan`]: images, members, settings, restarts, and then the objects.
//!
//! The servers' settings are compared with those in the namespace, so the plan is also true with
//! GitOps, and after an edit with kubectl. The chart's values and its other objects are compared
//! with Helm's last revision.
//!
//! **Invariant:** of a Secret, only the name is shown. Of the chart's values, a text is shown only
//! if [`PUBLIC_VALUES`] lists it, because a variable, a command or an annotation may be a password.

use std::collections::BTreeSet;

use pi_cluster_file::plan::Change::{Add, Remove};
use pi_cluster_file::settings;
use serde_json::Value;

use super::{Plan, gateway_image};
use crate::cluster::kubernetes::objects::{Action, Change, Objects, POD, STATEFUL_SET};
use crate::cluster::outline::Outline;
use crate::cluster::workload::{
    CONFIG_ANNOTATION, SEAL_SECRET, annotation, config_of, image, is_outdated, name_of, pod_spec, text,
};
use crate::context::Context;

/// The chart's values that have lines of their own, or that the chart does not read.
const UNLISTED_VALUES: [&str; 6] =
    ["generated", "hold", "image", "gateway.image", "gateway.replicas", "global"];
/// The chart's values whose texts cannot be secret, without their section, such as `node`.
const PUBLIC_VALUES: [&str; 19] = [
    "affinity",
    "egressPorts",
    "externalService.loadBalancerSourceRanges",
    "externalService.type",
    "imagePullPolicy",
    "imagePullSecrets",
    "nodeSelector",
    "priorityClassName",
    "resources",
    "schedule",
    "service.loadBalancerClass",
    "service.loadBalancerSourceRanges",
    "service.type",
    "serviceAccount.name",
    "storage",
    "storageClassName",
    "tolerations",
    "topologySpreadConstraints",
    "upload.image",
];
/// If more objects than this have the same change, as in an installation, they are only counted.
const NAMES_MAX: usize = 8;

impl Plan<'_> {
    /// Prints where the command acts, and what it changes there.
    pub(in crate::cluster::kubernetes) fn print(&self, cx: &Context) {
        let mut outline = Outline::new(cx);
        self.add_images(&mut outline);
        self.add_members(&mut outline);
        self.add_settings(&mut outline);
        self.add_values(&mut outline);
        self.add_restarts(&mut outline);
        self.add_objects(&mut outline);

        let (region, kubectl) = (self.release.region, &self.release.kubectl);
        outline.print(&format!("region {} in {kubectl}", region.name), self.release.file.label(region), cx);
        if cx.dry_run.is_set() {
            cx.line(format!("region/{} passes the checks in {kubectl} (dry run)", region.name));
        }
    }

    fn add_images(&self, outline: &mut Outline) {
        let (present, wanted, will) = (&self.release.objects, &self.checked.rendered, outline.will);
        let images = |servers, old: BTreeSet<&str>, new: Option<&str>| {
            let (old, new) = (Vec::from_iter(old).join(" and "), new.unwrap_or_default());
            match old.as_str() {
                "" => format!("the {servers} {will} get the image {new}"),
                old if old == new => format!("the {servers} keep the image {new}"),
                old => format!("the {servers} {will} change from the image {old} to {new}"),
            }
        };
        outline.add(images("nodes", self.present_node_images(), self.nodes_image()));
        let old = gateway_image(present).map(|it| self.unpinned(it, gateway_image));
        let gateways = images("gateways", old.into_iter().collect(), gateway_image(wanted));
        let later = if self.postpones_gateway_image() { ", but only in a run for all regions" } else { "" };
        outline.add(gateways + later);
    }

    /// The gateways get a new image last, so a run that leaves out a region keeps the old one.
    fn postpones_gateway_image(&self) -> bool {
        let file = self.release.file;
        let lacks_regions = file.cluster.regions.len() < file.all_regions.len();
        lacks_regions && self.checked.by_helm.is_some() && self.old_gateway_image().is_some()
    }

    fn add_members(&self, outline: &mut Outline) {
        let (present, wanted) = (&self.release.objects, &self.checked.rendered);
        let held = wanted.held_nodes();
        if held.is_empty() {
            let members = self.release.leader.as_ref().map_or(present.nodes(), |seen| seen.voters());
            let joining = (&wanted.nodes() - &members).into_iter().map(|id| Add { id, replaces: None });
            outline.add_members(&Vec::from_iter(joining.chain(self.leaving().into_iter().map(Remove))));

            let deleted = &(&wanted.nodes() & &members) - &present.nodes();
            outline.add_steps("node", deleted.iter().map(|id| (id, "get a StatefulSet again".to_owned())));
        } else {
            // No Job changes the members during a hold.
            outline.add_steps("node", held.iter().map(|id| (id, "be held, and run no server".to_owned())));
            outline.add_steps("node", self.leaving().iter().map(|id| (id, "be stopped".to_owned())));
        }

        // This also shows that the upgrade undoes a `kubectl scale`.
        let replicas = |objects: &Objects| objects.gateways()?["spec"]["replicas"].as_u64();
        if let Some((old, new)) = replicas(present).zip(replicas(wanted)).filter(|(old, new)| old != new) {
            outline.add(format!("the number of gateways {} change from {old} to {new}", outline.will));
        }
    }

    fn add_settings(&self, outline: &mut Outline) {
        let (present, wanted) = (&self.release.objects, &self.checked.rendered);
        let changes = |old: Option<toml::Table>, new: &Value| {
            old.zip(config_of(new)).map(|(old, new)| settings::changes(&old, &new)).unwrap_or_default()
        };

        // After an unfinished rollout, only a node's pod shows the settings that it runs with.
        let (sets, pods) = (present.of_nodes(STATEFUL_SET), present.of_nodes(POD));
        let of_nodes = wanted.of_nodes(STATEFUL_SET).into_iter().flat_map(|(id, new)| {
            let running = pods.get(&id).and_then(|pod| annotation(pod, CONFIG_ANNOTATION)?.parse().ok());
            let old = running.or_else(|| config_of(sets.get(&id)?));
            changes(old, new).into_iter().map(move |change| (id, format!("change {change}")))
        });
        outline.add_steps("node", of_nodes);

        let old = present.gateways().and_then(config_of);
        for change in wanted.gateways().map(|new| changes(old, new)).unwrap_or_default() {
            outline.add(format!("the gateways {} change {change}", outline.will));
        }
    }

    fn add_values(&self, outline: &mut Outline) {
        let Some(helm) = &self.checked.by_helm else { return };
        let Some(previous) = &helm.previous_values else { return };

        for change in settings::changes_in_json(previous, &helm.values) {
            if UNLISTED_VALUES.iter().any(|name| change.is_in(name)) {
                continue;
            }
            let section = change.key.split_once('.').map(|(name, _)| format!("{name}.")).unwrap_or_default();
            let is_public = PUBLIC_VALUES.iter().any(|name| change.is_in(&format!("{section}{name}")));
            let change =
                if is_public || change.has_no_text() { change.to_string() } else { change.without_values() };
            outline.add(format!("the chart's values {} change {change}", outline.will));
        }
    }

    fn add_restarts(&self, outline: &mut Outline) {
        let (present, wanted) = (&self.release.objects, &self.checked.rendered);
        let (sets, pods) = (present.of_nodes(STATEFUL_SET), present.of_nodes(POD));
        let is_behind =
            |id: &u64| pods.get(id).zip(sets.get(id)).is_some_and(|(pod, set)| is_outdated(pod, set));

        // During a hold, no Job restarts the nodes.
        let has_job = wanted.held_nodes().is_empty();
        let mut nodes = wanted.of_nodes(STATEFUL_SET);
        nodes.retain(|id, set| has_job && (self.gets_new_template(set) || is_behind(id)));
        let restart = if nodes.len() == 1 { "restart" } else { "restart, one at a time" };
        outline.add_steps("node", nodes.keys().map(|id| (id, restart.to_owned())));

        if wanted.gateways().is_some_and(|it| self.gets_new_template(it)) {
            let condition =
                if self.postpones_gateway_image() { ", if more than their image changes" } else { "" };
            outline.add(format!("the gateways {} restart, one at a time{condition}", outline.will));
        } else if nodes.is_empty() && has_job && !sets.is_empty() && self.checked.by_helm.is_some() {
            outline.add("no server restarts");
        }
    }

    /// Whether an existing StatefulSet or Deployment gets another template for its pods.
    /// Kubernetes' dry run alone is not enough: the operator may lack the permission for it, and it
    /// keeps a field that another manager has set.
    fn gets_new_template(&self, wanted: &Value) -> bool {
        let (kind, name) = (text(&wanted["kind"]), name_of(wanted));
        let Some(present) = self.release.objects.named(kind, name) else { return false };
        if self.new_pods.contains(name) || config_of(present) != config_of(wanted) {
            return true;
        }

        match self.checked.by_helm.as_ref().and_then(|helm| helm.previous.named(kind, name)) {
            Some(previous) => previous["spec"]["template"] != wanted["spec"]["template"],
            None => {
                image(pod_spec(present)) != image(pod_spec(wanted))
                    || annotation(present, SEAL_SECRET) != annotation(wanted, SEAL_SECRET)
            }
        }
    }

    fn add_objects(&self, outline: &mut Outline) {
        // That Secret is named by the hash of its keys, and new keys are drawn again after the
        // preview. So its name is left out.
        let sets = self.checked.rendered.of_kind(STATEFUL_SET);
        let of_seal =
            sets.filter_map(|set| annotation(set, SEAL_SECRET)).next().map(|it| format!("secret/{it}"));
        let (seal, secrets): (Vec<_>, Vec<_>) =
            self.secrets.iter().partition(|it| Some(&it.object) == of_seal.as_ref());
        if !seal.is_empty() {
            outline.add(format!("the nodes {} get a new Secret with their seal keys", outline.will));
        }
        add_together(outline, "keys and certificates", &secrets);

        if self.checked.by_helm.is_none() {
            return outline.add(
                "the GitOps tool makes these changes after your commit, except those of Secrets. The chart's \
                 values and its other objects were not compared, so read the commit's diff too",
            );
        }
        let changed = self.changed_objects();
        let is_server =
            |it: &&Change| ["statefulset/", "deployment/"].iter().any(|kind| it.object.starts_with(kind));
        add_together(outline, "other objects", &Vec::from_iter(changed.iter().filter(|it| !is_server(it))));
    }
}

/// Adds one line for all `changes`, if there are any.
fn add_together(outline: &mut Outline, title: &str, changes: &[&Change]) {
    let will = outline.will;
    let part = |action: Action| {
        let names =
            Vec::from_iter(changes.iter().filter(|it| it.action == action).map(|it| it.object.as_str()));
        let objects = if names.len() > NAMES_MAX { names.len().to_string() } else { names.join(", ") };
        (!names.is_empty()).then(|| format!("{objects} {will} be {}", action.word()))
    };

    let parts =
        Vec::from_iter([Action::Created, Action::Changed, Action::Deleted].into_iter().filter_map(part));
    if !parts.is_empty() {
        outline.add(format!("{title}: {}", parts.join("; ")));
    }
}
