//! `pi cluster restore` in Kubernetes: replaces a region by a backup. The operator first gives the
//! region's nodes new ids in the cluster file, and lists the old ids in `removed`. The new node
//! with the lowest id, the *first node*, gets the backup. The steps are:
//!
//! 1. Run the checks of `deploy`, and look for `obstacles` to the later steps. Show the
//!    consequences, and ask to confirm.
//! 2. Generate, and save a backup of the old region if it answers. Make the later revocations in a
//!    copy of the backup (`revocations`).
//! 3. Hold the first node. The chart's hook stops the old nodes, and keeps their volumes.
//! 4. Restore that copy in the held pod.
//! 5. End the hold. The chart's Job starts the first node, and adds the others. Replace the
//!    backup's encryption seed.
//!
//! A repeated command starts over unless step 4 has finished, which [`restore::stage`] decides.
//! Nothing is rehearsed as on machines, because a new pod often has no machine while the old ones
//! run. Every failure of the steps 2 to 5 says whether the region is down (`outage`). A
//! `drill` has none of these steps, and runs on the operator's computer.

mod data;
mod drill;
mod obstacles;
mod outage;

use std::cell::Cell;
use std::collections::BTreeSet;

use pi_cluster_file::Kubernetes;
use pi_cluster_file::restore::{self, Answer, Backup, Edit, Evidence, InstalledNode, Stage};

use self::data::Reports;
use super::chart::Overrides;
use super::checks::{Checked, Command, Request};
use super::objects::{CLAIM, Objects};
use super::progress::Look;
use super::release::{Applier, Release, operator_context};
use super::{GUIDES, interrupt, place};
use crate::cluster::file::region::FileRegion;
use crate::cluster::file::{ClusterFile, record};
use crate::cluster::findings::Findings;
use crate::cluster::generator::{self, Generator};
use crate::cluster::options::RestoreArgs;
use crate::cluster::preview::Preview;
use crate::cluster::restore::advice::Advice;
use crate::cluster::restore::consequences::Consequences;
use crate::cluster::restore::damage::Damage;
use crate::cluster::restore::revocations::{OldRegion, Revocations, refuse_unsaved};
use crate::cluster::restore::{generate_options, goes_on, read_backup, seed, undo};
use crate::cluster::workload::pod_name;
use crate::context::Context;
use crate::failure::Result;

/// One run of the command.
struct Restore<'a> {
    args: &'a RestoreArgs,
    release: Release<'a>,
    backup: Backup,
    generator: Generator<'a>,
    advice: Advice<'a>,
    /// The id of the first node.
    first: u64,
    /// What step 4 has found, in this run or in an earlier one.
    damage: Cell<Damage>,
}

/// Runs the command.
pub(crate) async fn run(file: &ClusterFile<'_>, args: &RestoreArgs, cx: &Context) -> Result {
    // Loading keeps only the region that `-r` names, and fails if the file lacks it.
    let region = file.cluster.regions.values().next().expect("the file has the chosen region");
    if args.drill {
        return drill::run(file, region, args.backup(), cx).await;
    }

    let backup = read_backup(file, region, args.backup()).await?;
    let kubectl = place::connect(file, region, &args.kubernetes, cx).await?;
    let generator = Generator::new(file, args.ca_key.as_deref());
    let preview = generator.preview(&generate_options(region, args.backup())).await?;
    let operator = operator_context(file, &preview, cx);
    let release = Release::open(file, region, kubectl, &args.kubernetes, operator.as_ref(), cx).await?;
    let first = *region.nodes.keys().next().expect("a region has a node");
    let this = Restore {
        args,
        release,
        backup,
        generator,
        advice: Advice { file, region },
        first,
        damage: Cell::default(),
    };

    match this.find_stage(cx).await? {
        Stage::Start => this.start(preview, cx).await,
        Stage::Restored => {
            drop(preview);
            this.resume(cx).await
        }
        Stage::NeedsEdit(edit) => Err(this.advice.needs_edit(&edit)),
        // The hook has stopped the old nodes before any data was restored.
        stage => unreachable!("the evidence has no serving members and no unknown machine: {stage:?}"),
    }
}

impl Restore<'_> {
    /// Decides how far an earlier run has come.
    async fn find_stage(&self, cx: &Context) -> Result<Stage> {
        let Release { file, region, objects, .. } = &self.release;
        let Reports { mut nodes, silent } = self.ask_nodes(objects).await;
        for cause in silent {
            cx.warn(&cause);
        }

        let record = record::read(file, region);
        let recorded = BTreeSet::from_iter(record.voters.iter().chain(&record.planned).map(|it| it.id));
        let first_has_answered = nodes.iter().any(|node| node.id == self.first);
        if !first_has_answered && self.first_node_may_have_data(&recorded).await? {
            nodes = self.wait_for_first_node(cx).await?;
        }

        let is_other =
            |node: &&InstalledNode| node.restored_from.as_ref().is_some_and(|id| *id != self.backup.id);
        if let Some(node) = nodes.iter().find(is_other) {
            cx.note(&format!("note: node {} was restored from another backup", node.id));
        }

        self.note_damage(&nodes);
        let used_ids = self.used_ids(recorded);
        let evidence = Evidence { used_ids, installed: Answer::Known(nodes), serving: Vec::new() };
        Ok(restore::stage(region, &self.backup, &evidence))
    }

    /// The ids that the region has had: those in its record, in the namespace, and at its leader.
    fn used_ids(&self, recorded: BTreeSet<u64>) -> BTreeSet<u64> {
        let Release { region, objects, leader, .. } = &self.release;
        let deployed = objects.nodes();
        // An earlier run of this restore may have started the file's nodes, which are still empty.
        let is_of_earlier_run = |id: &u64| region.nodes.contains_key(id) && deployed.contains(id);
        let in_namespace = deployed.iter().copied().chain(objects.of_nodes(CLAIM).into_keys());

        let mut used = recorded;
        used.extend(in_namespace.filter(|id| !is_of_earlier_run(id)));
        if let Ok(seen) = leader {
            used.extend(seen.members.keys().copied().chain(seen.next_id.checked_sub(1)));
        }
        used
    }

    /// Whether the first node, which has not answered, may be restarting with the restored data.
    async fn first_node_may_have_data(&self, recorded: &BTreeSet<u64>) -> Result<bool> {
        let Release { region, objects, .. } = &self.release;
        // A held node is asked again before step 4.
        if !objects.nodes().contains(&self.first) || objects.held_nodes().contains(&self.first) {
            return Ok(false);
        }

        // No earlier run has accepted a file whose ids are not new.
        let mut earlier_ids = recorded.iter().chain(&region.removed).chain(self.backup.members.keys());
        if earlier_ids.any(|id| *id >= self.first) {
            return Ok(false);
        }

        // Without its Secret, the pod cannot start. That happens with GitOps if the operator pushes
        // the new ids before step 3.
        let found = self.release.kubectl.get(&["secret", &Kubernetes::node_name(self.first)]).await;
        let found = found.map_err(|failure| self.release.failed("read a Secret", &failure))?;
        Ok(!found.is_empty())
    }

    /// Like [`Self::ask_nodes`], once the first node is among them.
    async fn wait_for_first_node(&self, cx: &Context) -> Result<Vec<InstalledNode>> {
        let region = self.release.region;
        let cause = format!(
            "the pod {} does not answer, and may have restored data. To give up that data and start over, {}",
            pod_name(self.first),
            self.advice.write(&Edit::with_new_ids(region, &region.removed))
        );
        cx.note(&format!("waiting: {cause}"));

        let mut nodes = Vec::new();
        let look = async |objects: &Objects| {
            nodes = self.ask_nodes(objects).await.nodes;
            let has_answered = nodes.iter().any(|node| node.id == self.first);
            Ok(if has_answered { Look::Done } else { Look::Waiting(cause.clone()) })
        };
        self.release.wait(cx, look).await?;
        Ok(nodes)
    }

    /// Runs the checks of `deploy` for a release that holds these nodes.
    async fn check(
        &self,
        hold: BTreeSet<u64>,
        preview: &Preview,
        found: &Findings,
        cx: &Context,
    ) -> Result<Checked> {
        let overrides = Overrides { hold: Some(hold), gateway_image: None };
        self.release.check(&Request { preview, overrides, command: Command::Restore }, found, cx).await
    }

    /// Replaces the old region by the backup, in the five steps above.
    async fn start(&self, preview: Preview, cx: &Context) -> Result {
        let Release { file, region, .. } = self.release;
        let held = BTreeSet::from([self.first]);
        let found = Findings::default();
        let checked = self.check(held.clone(), &preview, &found, cx).await;
        if let Ok(checked) = &checked {
            found.keep_error(self.check_obstacles(&checked.rendered, &preview, &found).await);
        }
        drop(preview);
        let (old, revision) = self.check_old_region(&found, cx).await;
        let checked = found.settle(checked, &self.args.overrides(), cx)?;

        self.print_consequences(old, revision, cx);
        if !goes_on(region, self.args, cx)? {
            return Ok(());
        }

        self.change(cx, async {
            self.generator.generate(&generate_options(region, self.args.backup()), cx).await?;
            let members = &self.release.leader.iter().flat_map(|seen| seen.members.keys().copied()).collect();
            let (args, backup, operator) = (self.args, &self.backup, file.operator_context(cx));
            let revocations = Revocations { file, region, args, backup, old, members, cx: &operator };

            let hold = async {
                cx.changes.record_setup();
                self.release.create_namespace(&[]).await?;
                self.release.hold(&held, &checked.rendered, cx).await
            };
            let amended = revocations.keep_until(Box::pin(hold)).await?;
            self.restore_data(amended, cx).await?;
            self.finish("", cx).await
        })
        .await
    }

    /// Finishes an earlier run that has restored the data.
    async fn resume(&self, cx: &Context) -> Result {
        cx.note(&self.advice.earlier_run());
        let (found, options) = (Findings::default(), generator::repair_options());
        let checked = self.check(BTreeSet::new(), &self.generator.preview(&options).await?, &found, cx).await;
        found.settle(checked, &self.args.overrides(), cx)?;
        if cx.dry_run.is_set() {
            cx.line(format!("region/{} is already restored (dry run)", self.release.region.name));
            return Ok(());
        }

        self.change(cx, async {
            self.generator.generate(&options, cx).await?;
            self.release.apply_secrets(cx).await?;
            self.finish(" by an earlier run", cx).await
        })
        .await
    }

    /// Runs the `steps` that restore the region, replaces its seed, and prints the tasks.
    async fn change(&self, cx: &Context, steps: impl Future<Output = Result>) -> Result {
        let Release { file, region, .. } = self.release;
        let is_restored = Cell::new(false);
        let work = async {
            match steps.await {
                Ok(()) => is_restored.set(true),
                Err(failure) => return Err(self.with_outage(failure).await),
            }
            seed::replace(file, region, &self.backup, &file.operator_context(cx)).await
        };
        let clean_up = async || {
            let failure = self.release.stop_hook(interrupt::interrupted()).await;
            if is_restored.get() { failure } else { self.with_outage(failure).await }
        };
        let outcome = interrupt::until_interrupted(work, clean_up).await;

        // A repeated run finds the objects already changed, so a failed one must name these tasks
        // too.
        let mut tasks = Vec::from_iter(self.release.gateway_dns_task());
        tasks.extend(self.generator.tasks());
        if is_restored.get() {
            tasks.extend(self.tasks(cx));
        }
        if outcome.is_err() {
            tasks.extend(self.damage.get().check(region).err().map(|damage| damage.to_string()));
        }
        generator::print_tasks(&tasks, cx);
        outcome.and_then(|()| self.damage.get().check(region))
    }

    /// Refuses a region whose pods are ready, but that cannot be saved. Returns its state, and the
    /// highest revision that its nodes report.
    async fn check_old_region(&self, found: &Findings, cx: &Context) -> (OldRegion, Option<u64>) {
        let Release { file, region, leader, .. } = &self.release;

        // Without a leader, a single node may still answer.
        let operator = file.operator_context(cx);
        let mut revision = None;
        if !self.old_nodes().is_empty() && ClusterFile::is_configured(&operator) {
            let status = FileRegion::brief_status(file, region, &operator).await.flatten();
            revision =
                status.iter().flat_map(|it| &it.nodes).flat_map(|it| &it.status).map(|it| it.revision).max();
        }
        let answers = leader.is_ok() || revision.is_some();
        if let Err(cause) = leader
            && !answers
            && self.release.serves()
        {
            refuse_unsaved(region, cause, found);
        }

        let old = match answers {
            true if self.release.serves() => OldRegion::Serves,
            true => OldRegion::Answers,
            false => OldRegion::Silent,
        };
        (old, revision)
    }

    /// Prints where the restore acts, what is lost and what comes back.
    fn print_consequences(&self, old: OldRegion, revision: Option<u64>, cx: &Context) {
        let Release { region, kubectl, has_namespace, leader, .. } = &self.release;
        let (name, old_nodes) = (&region.name, self.old_nodes());
        let stopping = format!("The nodes {old_nodes:?} stop. Their volumes stay.");
        let ready = if self.release.serves() { ", although it has ready pods" } else { "" };
        let if_silent = &leader.as_ref().err().map(|cause| format!("{ready}: {cause}")).unwrap_or_default();

        cx.line(format!("The restore replaces region {name} in {kubectl}."));
        let (backup, stopping) = (&self.backup, (!old_nodes.is_empty()).then_some(stopping));
        Consequences { region, backup, old, revision, stopping, if_silent }.print(cx);
        if old != OldRegion::Silent
            && let Applier::GitOps = self.release.applier
        {
            cx.line(
                "Its changes between that backup and your commit stay only on the old volumes, except for the \
                 revocations made while this command waits."
                    .to_owned(),
            );
        }
        if !has_namespace {
            cx.warn(&format!(
                "that namespace does not exist, and will be created. If it is lost, first check whether its volumes \
                 have survived, and what else it had: {GUIDES}/kubernetes-backups.md#if-the-namespace-is-lost"
            ));
        }
    }

    /// Step 5. `when` ends the line that reports the success.
    async fn finish(&self, when: &str, cx: &Context) -> Result {
        let release = &self.release;
        let Release { file, region, .. } = *release;
        if let Some(task) = release.node_dns_task() {
            cx.note(&format!("note: the other regions' gateways must find the new nodes. {task}"));
        }

        let no_hold = Overrides { hold: Some(BTreeSet::new()), gateway_image: None };
        let job = match &release.applier {
            Applier::Helm(helm) => release.upgrade(helm, &no_hold, cx).await?,
            Applier::GitOps => {
                let rendered = release.chart.template(&file.beside(""), &no_hold).await?;
                release.wait_for_commit("remove the line `hold` from", &rendered, cx).await?;
                None
            }
        };
        release.follow_job(job.as_deref(), cx).await?;
        record::mark_matching(file, region, cx);
        release.wait_for_gateways(cx).await?;

        cx.line(format!("region/{} restored from {}{when}", region.name, self.args.backup().display()));
        Ok(())
    }

    /// The tasks after a restore that has finished.
    fn tasks(&self, cx: &Context) -> Vec<String> {
        let Release { file, region, kubectl, objects, .. } = &self.release;
        let (path, name) = (file.quoted_path(), &region.name);
        let mut tasks = Vec::new();
        if file.all_regions.len() > 1 {
            tasks.push(format!(
                "Give the other regions' gateways the new nodes: `pi cluster deploy -f {path}`"
            ));
        }
        tasks.extend(self.advice.tasks(&BTreeSet::new()));

        // If a rotation of the seal key is under way, its last step retires the backup's key too.
        if self.backup.needs_retired_key && !self.backup.is_rotating {
            tasks.push(format!(
                "Retire the seal key that only the backup needed: `pi-region rotate seal-key retire {path} -r \
                 {name}`, and then {}",
                self.release.deploy("")
            ));
        }
        tasks.extend(undo::task(region, cx));

        let old = objects.of_nodes(CLAIM).into_keys().filter(|id| region.removed.contains(id));
        let ids = Vec::from_iter(old.map(|id| id.to_string())).join(",");
        if !ids.is_empty() {
            tasks.push(format!(
                "Only the old nodes' volumes have their audit trails. Verify them against each other: `pi cluster \
                 audit -f {path} -r {name} >/dev/null`. Then save each one: `pi cluster audit -f {path} -r {name} \
                 --node ID >{name}-node-ID.jsonl`. When you have saved those, and do not need the old data, delete \
                 the volumes, which keep even purged payloads: {}",
                kubectl.advice(&format!("delete pvc,secret -l 'secrets.pi/node in ({ids})'"))
            ));
        }
        tasks
    }
}
