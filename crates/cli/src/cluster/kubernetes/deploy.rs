//! `pi cluster deploy` in Kubernetes: makes each region's Helm release match the cluster file and
//! the operator's values. It takes these steps:
//!
//! 1. Check every region against a preview of the generated files, and print its [`Plan`].
//!    `--dry-run` ends here.
//! 2. Run `pi-region generate`, and apply each region's Secrets.
//! 3. Run `helm upgrade`, and follow the rollout. With GitOps, say what to commit instead.
//! 4. If the gateways get a new image, they have kept their old one in step 3, because they must
//!    not be newer than any node. Repeat step 3 for them.
//!
//! **Invariant:** if step 1 refuses any region, nothing is changed, not even the directory `keys`.

use std::collections::BTreeSet;

use futures::future::join_all;

use super::chart::Overrides;
use super::helm::Helm;
use super::kubectl::Kubectl;
use super::objects::Objects;
use super::plan::Plan;
use super::release::{Applier, Release};
use super::{GUIDES, interrupt, place};
use crate::cluster::file::{ClusterFile, record};
use crate::cluster::findings::Findings;
use crate::cluster::generator::{self, Generator};
use crate::cluster::options::DeployArgs;
use crate::cluster::workload::{SEAL_SECRET, SEAL_STAGES};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Runs the command.
pub(crate) async fn run(file: &ClusterFile<'_>, args: &DeployArgs, cx: &Context) -> Result {
    if !args.hold.is_empty() && file.has_several_regions {
        return Err(Failure::usage("--hold is for one region").advise("Specify that region with -r REGION"));
    }

    let mut places = Vec::new();
    for region in file.cluster.regions.values() {
        places.push((region, place::connect(file, region, &args.kubernetes, cx).await?));
    }

    let mut options = args.generate_options();
    if !args.hold.is_empty() || join_all(places.iter().map(|(_, it)| has_hold(it))).await.contains(&true) {
        options.extend(generator::repair_options());
    }

    let generator = Generator::new(file, args.ca_key.as_deref());
    let found = Findings::default();
    let Some(preview) = found.keep_error(generator.preview(&options).await) else {
        for (region, kubectl) in places {
            found.keep_error(Plan::check_without_preview(file, region, kubectl, args, &found, cx).await);
        }
        return found.settle(Ok(()), &args.overrides(), cx);
    };
    let check = |(region, kubectl)| Plan::check(file, region, kubectl, args, &preview, &found, cx);
    let plans = join_all(places.into_iter().map(check)).await.into_iter();
    let plans = Vec::from_iter(plans.filter_map(|plan| found.keep_error(plan)));
    let mut plans = found.settle(Ok(plans), &args.overrides(), cx)?;
    if cx.dry_run.is_set() {
        preview.show_warnings(cx);
        plans.iter().for_each(|plan| plan.print(cx));
        return Ok(());
    }
    drop(preview);

    // A held region comes first, because it is down. New nodes follow, because the other regions'
    // gateways dial them.
    plans.sort_by_key(|plan| (plan.release.objects.held_nodes().is_empty(), !plan.changes_nodes()));
    plans.iter().for_each(|plan| plan.print(cx));
    let steps = async {
        generator.generate(&options, cx).await?;
        if args.hold.is_empty() {
            change(file, &plans, cx).await
        } else {
            hold(&plans[0], &BTreeSet::from_iter(args.hold.iter().copied()), cx).await
        }
    };
    let stop_hooks = async || {
        let mut failure = interrupt::interrupted();
        for plan in &plans {
            failure = plan.release.stop_hook(failure).await;
        }
        failure
    };
    let outcome = interrupt::until_interrupted(steps, stop_hooks).await;

    // A repeated run finds the objects already changed, so a failed one must name these tasks too.
    let mut tasks = Vec::from_iter(plans.iter().flat_map(Plan::dns_tasks));
    tasks.extend(plans.iter().flat_map(Plan::trail_tasks));
    tasks.extend(outcome.iter().flatten().cloned());
    if plans.iter().any(|plan| plan.changes_nodes_image() || plan.old_gateway_image().is_some()) {
        tasks.push(format!("When all servers have the new image: {GUIDES}/upgrading.md#finalize-an-upgrade"));
    }
    tasks.extend(generator.tasks());
    generator::print_tasks(&tasks, cx);
    outcome.map(drop)
}

/// Whether a node is held, so that this run ends a recovery or a restore. Step 1 reports an error.
async fn has_hold(kubectl: &Kubectl) -> bool {
    kubectl.get(&["statefulsets"]).await.is_ok_and(|sets| !Objects(sets).held_nodes().is_empty())
}

/// Steps 2 to 4. Returns the operator's tasks.
async fn change(file: &ClusterFile<'_>, plans: &[Plan<'_>], cx: &Context) -> Result<Vec<String>> {
    let mut has_changed_secrets = false;
    for plan in plans {
        plan.prepare(cx).await?;
        has_changed_secrets |= plan.release.apply_secrets(cx).await?;
        if let Applier::Helm(helm) = &plan.release.applier {
            plan.roll_out(helm, plan.old_gateway_image(), cx).await?;
            // The hook has removed them, and Helm deletes its log.
            let left = plan.leaving().into_iter().map(|id| format!("node/{id} has left the region"));
            cx.lines(left.map(|line| plan.release.labelled(&line)));
        }
    }

    let has_all_regions = file.cluster.regions.len() == file.all_regions.len();
    let kept_gateways = Vec::from_iter(plans.iter().filter(|plan| plan.old_gateway_image().is_some()));
    for plan in &kept_gateways {
        match &plan.release.applier {
            Applier::Helm(helm) if has_all_regions => plan.roll_out(helm, None, cx).await?,
            Applier::GitOps if plans.iter().any(Plan::changes_nodes_image) => plan.warn_of_order(cx),
            Applier::Helm(_) | Applier::GitOps => {}
        }
    }

    if has_changed_secrets {
        cx.note("note: running servers load the changed Secrets within two minutes");
    }

    let mut tasks = Vec::from_iter(plans.iter().filter_map(Plan::commit_task));
    let deploy = format!("`pi cluster deploy -f {}`", file.quoted_path());
    if !has_all_regions {
        tasks.push(format!("Deploy the other regions: {deploy}"));
    }
    if !has_all_regions && !kept_gateways.is_empty() {
        tasks.push(
            "That also gives the gateways their new image. To change it earlier, set `gateway.image`"
                .to_owned(),
        );
    }
    if plans.iter().any(|plan| !plan.release.is_formed()) {
        tasks.push(format!("Form the new regions: `pi cluster form -f {} --wait 10m`", file.quoted_path()));
    }
    tasks.extend(plans.iter().filter_map(Plan::backup_task));
    for name in BTreeSet::from_iter(plans.iter().flat_map(|plan| plan.release.dropped_regions())) {
        tasks.push(format!(
            "Uninstall region {name}, whose gateways keep serving until then: {GUIDES}/kubernetes.md#uninstall"
        ));
    }
    if plans.iter().any(|plan| !plan.release.objects.held_nodes().is_empty()) {
        tasks.push(format!(
            "If this has finished a restore or a recovery, repeat the revocations and the other changes that it \
             has lost: {GUIDES}/backups.md#what-a-restore-undoes"
        ));
    }
    Ok(tasks)
}

/// `--hold`. Returns the operator's tasks.
async fn hold(plan: &Plan<'_>, ids: &BTreeSet<u64>, cx: &Context) -> Result<Vec<String>> {
    let release = &plan.release;
    plan.prepare(cx).await?;
    release.hold(ids, &plan.checked.rendered, cx).await?;
    Ok(release.steps_after_hold(ids))
}

impl Plan<'_> {
    /// Creates a missing namespace, and removes the records that a step back undoes.
    async fn prepare(&self, cx: &Context) -> Result {
        let release = &self.release;
        cx.changes.record_setup();
        release.create_namespace(&[]).await?;

        if self.checked.forgets_seal_keys {
            let [secret, stages] = [SEAL_SECRET, SEAL_STAGES].map(|name| format!("{name}-"));
            let annotate = ["annotate", "statefulsets", "--selector=app=pi-region", &secret, &stages];
            release
                .kubectl
                .run(&annotate)
                .await
                .map_err(|it| release.failed("change the StatefulSets", &it))?;
            if let Applier::GitOps = release.applier {
                cx.warn(
                    "the GitOps tool must be paused until you have pushed the commit, or it undoes this step",
                );
            }
        }
        Ok(())
    }

    /// Step 3 with Helm. With `old_image`, the gateways keep that image, and are not waited for.
    async fn roll_out(&self, helm: &Helm, old_image: Option<&str>, cx: &Context) -> Result {
        let release = &self.release;
        let overrides = Overrides { hold: None, gateway_image: old_image.map(str::to_owned) };
        let job = release.upgrade(helm, &overrides, cx).await?;

        // The Job of a new region waits until that is formed.
        let name = &release.region.name;
        if !release.is_formed() {
            release.watch_installation(cx).await?;
            cx.line(format!("region/{name} installed"));
            return Ok(());
        }

        release.follow_job(job.as_deref(), cx).await?;
        record::mark_matching(release.file, release.region, cx);
        if old_image.is_none() {
            release.wait_for_gateways(cx).await?;
            let ids = Vec::from_iter(release.region.nodes.keys().map(u64::to_string));
            cx.line(format!(
                "region/{name} matches {}: nodes {}",
                release.file.path.display(),
                ids.join(", ")
            ));
        }
        Ok(())
    }

    fn warn_of_order(&self, cx: &Context) {
        cx.warn(&format!(
            "the gateways of region {} would get their new image before all nodes have it. If that is a later \
             release, set `gateway.image: {}` in {} for this commit. Remove it in a second one, when all regions \
             are rolled out",
            self.release.region.name,
            self.old_gateway_image().unwrap_or_default(),
            self.release.chart.values_files()
        ));
    }

    fn commit_task(&self) -> Option<String> {
        let Release { file, chart, applier, .. } = &self.release;
        matches!(applier, Applier::GitOps).then(|| {
            format!(
                "Commit and push {}, {} and {}, so that the GitOps tool applies them",
                file.path.display(),
                chart.generated_values(&file.beside("")).display(),
                chart.values_files()
            )
        })
    }

    fn dns_tasks(&self) -> impl Iterator<Item = String> {
        let of_nodes = self.release.node_dns_task().filter(|_| self.changes_nodes());
        self.release.gateway_dns_task().into_iter().chain(of_nodes)
    }

    /// A task for each node that this run removes.
    fn trail_tasks(&self) -> Vec<String> {
        let Release { file, region, objects, .. } = &self.release;
        let task = |id| {
            format!(
                "Only the volume of node {id} has its audit trail. Before you delete that volume, save the trail: \
                 `pi cluster audit -f {} -r {name} --node {id} >{name}-node-{id}.jsonl`",
                file.quoted_path(),
                name = region.name
            )
        };
        objects.nodes().intersection(&region.removed).map(task).collect()
    }

    fn backup_task(&self) -> Option<String> {
        let region = self.release.region;
        (!self.release.will_take_backups(&self.checked.rendered)).then(|| {
            format!(
                "Schedule backups of {}, or the loss of its namespace destroys its data: \
                 {GUIDES}/kubernetes-backups.md#schedule-backups",
                region.name
            )
        })
    }
}
