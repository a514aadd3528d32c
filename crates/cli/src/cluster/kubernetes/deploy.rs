//! `pi cluster deploy` in Kubernetes: makes each region's Helm release match the cluster file and
//! the operator's values. It takes these steps:
//!
//! 1. Check every region against a preview of the generated files. `--dry-run` ends here.
//! 2. Run `pi-region generate`, and apply each region's Secrets.
//! 3. Run `helm upgrade`, and follow the rollout. With GitOps, say what to commit instead.
//! 4. If the gateways get a new image, they have kept their old one in step 3, because they must
//!    not be newer than any node. Repeat step 3 for them.
//!
//! **Invariant:** if step 1 refuses any region, nothing is changed, not even the directory `keys`.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use pi_cluster_file::Region;
use serde_json::Value;

use super::checks::{Checked, EarlierKeys, Request};
use super::helm::Overrides;
use super::keys;
use super::kubectl::NODE_CONFIG;
use super::objects::{Change, JOB, Objects, STATEFUL_SET};
use super::release::{Release, operator_context};
use super::{GUIDES, program};
use crate::cluster::file::{ClusterFile, issuers, record};
use crate::cluster::generator::{self, Generator, Preview};
use crate::cluster::options::DeployArgs;
use crate::cluster::workload::{SEAL_SECRET, SEAL_STAGES, annotation, image, pod_name, pod_spec, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The checked change of one region.
struct Plan<'a> {
    release: Release<'a>,
    checked: Checked,
}

/// Runs the command.
pub(crate) async fn run(file: &ClusterFile<'_>, args: &DeployArgs, cx: &Context) -> Result {
    if !args.hold.is_empty() && file.has_several_regions {
        return Err(Failure::usage("--hold is for one region. Specify that region with -r REGION"));
    }

    let generator = Generator::new(file, args.ca_key.as_deref());
    let preview = generator.preview(&args.generate_options()).await?;
    let regions = file.cluster.regions.values();
    let mut plans = try_join_all(regions.map(|region| Plan::check(file, region, args, &preview, cx))).await?;
    if cx.dry_run.is_set() {
        preview.show_warnings(cx);
        for plan in &plans {
            plan.show(&preview, cx).await?;
        }
        return Ok(());
    }
    drop(preview);

    // New nodes come first, because the other regions' gateways dial them.
    plans.sort_by_key(|plan| !plan.changes_nodes());
    let outcome = program::until_interrupted(async {
        generator.generate(&args.generate_options(), cx).await?;
        if args.hold.is_empty() {
            change(file, &plans, cx).await
        } else {
            hold(&plans[0], &BTreeSet::from_iter(args.hold.iter().copied()), cx).await
        }
    })
    .await;

    // A repeated run finds the objects already changed, so a failed one must name these tasks too.
    let mut tasks = Vec::from_iter(plans.iter().flat_map(Plan::dns_tasks));
    tasks.extend(outcome.iter().flatten().cloned());
    if plans.iter().any(|plan| plan.changes_nodes_image() || plan.old_gateway_image().is_some()) {
        tasks.push(format!("When all servers have the new image: {GUIDES}/upgrading.md#finalize-an-upgrade"));
    }
    tasks.extend(generator.tasks());
    generator::print_tasks(&tasks, cx);
    outcome.map(drop)
}

/// Steps 2 to 4. Returns the operator's tasks.
async fn change(file: &ClusterFile<'_>, plans: &[Plan<'_>], cx: &Context) -> Result<Vec<String>> {
    let mut has_changed_secrets = false;
    for plan in plans {
        plan.prepare(cx).await?;
        has_changed_secrets |= plan.release.apply_secrets(cx).await?;
        if !plan.release.is_gitops {
            plan.roll_out(plan.old_gateway_image(), cx).await?;
        }
    }

    let has_all_regions = file.cluster.regions.len() == file.all_regions.len();
    let kept_gateways = Vec::from_iter(plans.iter().filter(|plan| plan.old_gateway_image().is_some()));
    if has_all_regions {
        for plan in kept_gateways.iter().filter(|plan| !plan.release.is_gitops) {
            plan.roll_out(None, cx).await?;
        }
    }

    if has_changed_secrets {
        cx.note("note: running servers load the changed Secrets within two minutes");
    }
    if plans.iter().any(Plan::changes_nodes_image) {
        kept_gateways.iter().filter(|plan| plan.release.is_gitops).for_each(|plan| plan.warn_of_order(cx));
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

    let pod = pod_name(*ids.first().expect("a node is held"));
    let recover = format!("exec {pod} -- pi-region recover --config {NODE_CONFIG}");
    let edit = if release.is_gitops { "Remove the line `hold`, and start" } else { "Start" };
    Ok(vec![
        format!("For a recovery, see what it would lose: {}", release.kubectl.advice(&recover)),
        format!("{edit} the region: {}", release.deploy("")),
    ])
}

impl<'a> Plan<'a> {
    /// Step 1 for one region.
    async fn check(
        file: &'a ClusterFile<'a>,
        region: &'a Region,
        args: &DeployArgs,
        preview: &Preview,
        cx: &Context,
    ) -> Result<Self> {
        let release = Release::open(file, region, &args.kubernetes, preview, cx).await?;
        if let (Err(cause), true) = (&release.leader, release.has_unknown_ca) {
            return Err(Failure::other_cluster(cause.clone()));
        }
        if release.is_formed() && !release.has_namespace {
            return Err(namespace_is_missing(&release));
        }

        let hold = (!args.hold.is_empty()).then(|| BTreeSet::from_iter(args.hold.iter().copied()));
        if hold.is_some() {
            release.check_may_hold()?;
        }
        let request = Request {
            dir: &preview.dir,
            overrides: Overrides { hold, gateway_image: None },
            earlier_keys: if args.step_back { EarlierKeys::StepBack } else { EarlierKeys::Refuse },
            takes_over: args.take_over,
        };
        let checked = release.check(&request, cx).await?;
        if let (Ok(_), Some(cx)) = (&release.leader, operator_context(file, preview, cx)) {
            issuers::check(file, region, &issuers::of_region(region), &cx).await?;
        }

        if let (Err(cause), true) = (&release.leader, release.is_formed() && args.hold.is_empty()) {
            cx.warn(&format!("the file was not compared with region {}: {cause}", region.name));
        }
        Ok(Self { release, checked })
    }

    /// `--dry-run`: prints what would change.
    async fn show(&self, preview: &Preview, cx: &Context) -> Result {
        let Self { release, checked } = self;
        let mut changes = keys::changed_secrets(&release.kubectl, release.region, &preview.dir).await?;
        if !release.is_gitops {
            changes
                .extend(lasting(&checked.previous).changes_to(&lasting(&checked.rendered), |object| object));
        }

        let line = |change: &Change| {
            release.labelled(&format!("{} would be {} (dry run)", change.object, change.action.word()))
        };
        cx.lines(changes.iter().map(line));
        cx.line(format!("region/{} passes the checks in {} (dry run)", release.region.name, release.kubectl));
        Ok(())
    }

    /// Names the place, creates a missing namespace, and removes the records that a step back
    /// undoes.
    async fn prepare(&self, cx: &Context) -> Result {
        let release = &self.release;
        cx.note(&format!("region {} is in {}", release.region.name, release.kubectl));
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
            if release.is_gitops {
                cx.warn(
                    "the GitOps tool must be paused until you have pushed the commit, or it undoes this step",
                );
            }
        }
        Ok(())
    }

    /// Step 3 with Helm. With `old_image`, the gateways keep that image, and are not waited for.
    async fn roll_out(&self, old_image: Option<&str>, cx: &Context) -> Result {
        let release = &self.release;
        let overrides = Overrides { hold: None, gateway_image: old_image.map(str::to_owned) };
        let job = release.upgrade(&overrides, cx).await?;

        // The Job of a new region waits until that is formed.
        let name = &release.region.name;
        if !release.is_formed() {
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

    fn changes_nodes(&self) -> bool {
        self.release.objects.nodes() != self.checked.rendered.nodes()
    }

    /// The image that the values give to the nodes.
    fn nodes_image(&self) -> Option<&str> {
        self.checked.rendered.of_nodes(STATEFUL_SET).into_values().find_map(|set| image(pod_spec(set)))
    }

    fn changes_nodes_image(&self) -> bool {
        let present = self.release.objects.of_nodes(STATEFUL_SET);
        self.release.is_formed() && present.values().any(|set| image(pod_spec(set)) != self.nodes_image())
    }

    /// The image that the gateways keep until all nodes have the new one. `None` if their image
    /// does not change, or if the operator has chosen it with the value `gateway.image`.
    fn old_gateway_image(&self) -> Option<&str> {
        let wanted = self.checked.rendered.gateways().and_then(|deployment| image(pod_spec(deployment)));
        let is_chosen =
            wanted != self.nodes_image() || !text(&self.checked.values["gateway"]["image"]).is_empty();
        if is_chosen || !self.release.is_formed() {
            return None;
        }
        self.release.objects.running_gateway_image().filter(|running| Some(*running) != wanted)
    }

    fn warn_of_order(&self, cx: &Context) {
        cx.warn(&format!(
            "the gateways of region {} would get their new image before all nodes have it. If that is a later \
             release, set `gateway.image: {}` in {} for this commit. Remove it in a second one, when all regions \
             are rolled out",
            self.release.region.name,
            self.old_gateway_image().unwrap_or_default(),
            self.release.helm.values_files()
        ));
    }

    fn commit_task(&self) -> Option<String> {
        let Release { file, helm, is_gitops, .. } = &self.release;
        is_gitops.then(|| {
            format!(
                "Commit and push {}, {} and {}, so that the GitOps tool applies them",
                file.path.display(),
                helm.generated_values(&file.beside("")).display(),
                helm.values_files()
            )
        })
    }

    fn dns_tasks(&self) -> impl Iterator<Item = String> {
        let of_nodes = self.release.node_dns_task().filter(|_| self.changes_nodes());
        self.release.gateway_dns_task().into_iter().chain(of_nodes)
    }

    fn backup_task(&self) -> Option<String> {
        let region = self.release.region;
        let mut settings = region.nodes.values().map(|node| &node.settings).chain([&region.settings]);
        let has_directory =
            settings.any(|it| it.get("backup").is_some_and(|backup| backup.get("dir").is_some()));
        let has_job = self.checked.rendered.of_kind("CronJob").count() > 0;

        (!has_directory && !has_job).then(|| {
            format!(
                "Schedule backups of {}, or the loss of its namespace destroys its data: \
                 {GUIDES}/kubernetes-backups.md#schedule-backups",
                region.name
            )
        })
    }
}

/// The objects without the hooks and Jobs, which are new in every revision.
fn lasting(objects: &Objects) -> Objects {
    let is_lasting = |object: &&Value| object["kind"] != JOB && annotation(object, "helm.sh/hook").is_none();
    Objects(objects.0.iter().filter(is_lasting).cloned().collect())
}

fn namespace_is_missing(release: &Release<'_>) -> Failure {
    Failure::local(format!(
        "region {name} was formed, but {} does not exist. Nothing was changed.\n\
         If that is the wrong Kubernetes cluster, set `kubernetes.context` below [regions.{name}], or add \
         --kube-context NAME.\n\
         If the namespace is lost, its volumes may have survived ({GUIDES}/kubernetes-backups.md#if-the-namespace-is-lost). \
         Otherwise: `pi cluster restore -f {} -r {name} BACKUP`",
        release.kubectl,
        release.file.quoted_path(),
        name = release.region.name
    ))
}
