//! One region's Helm release: finds what its namespace has, and takes the steps that change it.

use std::path::Path;
use std::time::Duration;

use pi_cluster_file::layout::CONFIG;
use pi_cluster_file::plan::Observed;
use pi_cluster_file::{Gateway, Kubernetes, Region};
use serde_json::Value;

use super::helm::{Helm, Overrides};
use super::keys;
use super::kubectl::Kubectl;
use super::objects::{Action, HOOK, JOB, Objects, POD, ROLLOUT, STATEFUL_SET, trouble};
use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::generator::Preview;
use crate::cluster::options::KubernetesArgs;
use crate::cluster::wait::{RetryDeadline, cause_of};
use crate::cluster::workload::{annotation, name_of};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::labelled;

/// The name of a new release.
const RELEASE: &str = "pi";
/// The annotation in which Helm names the release that owns an object.
pub(super) const RELEASE_ANNOTATION: &str = "meta.helm.sh/release-name";
/// How often the hook's pod is looked at. A hook that starts normally has ended by then.
const HOOK_POLL: Duration = Duration::from_secs(10);

/// A region in Kubernetes, as it was when the command began.
pub(super) struct Release<'a> {
    pub file: &'a ClusterFile<'a>,
    pub region: &'a Region,
    pub kubectl: Kubectl,
    pub helm: Helm,
    /// Whether a tool applies the chart, so that the command runs no `helm upgrade`.
    pub is_gitops: bool,
    pub has_namespace: bool,
    pub objects: Objects,
    /// The members as the leader reports them, or why it does not answer.
    pub leader: Result<Observed, String>,
    /// Whether nodes have answered that trust no CA of `keys`. `leader` then has that message.
    pub has_unknown_ca: bool,
}

impl<'a> Release<'a> {
    /// Reads the namespace, refuses that of another installation, and asks the region.
    pub(super) async fn open(
        file: &'a ClusterFile<'a>,
        region: &'a Region,
        args: &KubernetesArgs,
        preview: &Preview,
        cx: &Context,
    ) -> Result<Self> {
        let kubernetes = region.kubernetes.as_ref().expect("all regions are in Kubernetes");
        let context = choose_context(file, (region, kubernetes), args)?;
        let kubectl = Kubectl::new(context, kubernetes).await.map_err(|failure| {
            Failure::local(format!("cannot find the Kubernetes cluster of region {}: {failure}", region.name))
        })?;

        let unreadable = |failure| cannot_read(file, region, &kubectl, &failure);
        let has_namespace =
            !kubectl.get(&["namespace", &kubectl.namespace]).await.map_err(unreadable)?.is_empty();
        let mut objects = Objects::default();
        if has_namespace {
            objects = kubectl.objects().await.map_err(unreadable)?;
            let cas = keys::installed_cas(&kubectl).await.map_err(unreadable)?;
            keys::check_same_installation(file, region, &kubectl, &objects, &cas)?;
        }

        let helm = Helm::new(file, (region, kubernetes), &kubectl, release_name(&objects), args)?;

        // A restore must work with an outdated `keys`, which looks like another cluster's to the
        // nodes.
        let (leader, has_unknown_ca) = match ask_leader(file, region, preview, cx).await {
            Err(failure) if failure.is_other_cluster() && objects.gateways().is_some() => {
                (Err(failure.to_string()), true)
            }
            answer => (answer?, false),
        };
        if leader.is_err() && !objects.serving_nodes().is_empty() {
            // A pod stays ready for some seconds after its region has stopped.
            objects = kubectl.objects().await.map_err(unreadable)?;
        }

        let is_gitops = kubernetes.gitops;
        let this =
            Self { file, region, kubectl, helm, is_gitops, has_namespace, objects, leader, has_unknown_ca };
        this.check_runs_here()?;
        Ok(this)
    }

    /// Refuses a namespace that has none of the answering members. It would get a second region of
    /// this name, while the first one keeps serving.
    fn check_runs_here(&self) -> Result {
        let Ok(seen) = &self.leader else { return Ok(()) };
        let is_here =
            |id| [STATEFUL_SET, POD].iter().any(|kind| self.objects.of_nodes(kind).contains_key(id));
        if seen.members.keys().any(is_here) {
            return Ok(());
        }
        Err(Failure::local(format!(
            "region {name} answers with the nodes {:?}, but they do not run in {}. Nothing was changed.\n\
             If that is the wrong Kubernetes cluster, set `kubernetes.context` below [regions.{name}], or add \
             --kube-context NAME. To move the region there, take a backup, uninstall the region, and restore it",
            Vec::from_iter(seen.members.keys()),
            self.kubectl,
            name = self.region.name
        )))
    }

    /// Whether the region works, as far as its leader or Kubernetes shows.
    pub(super) fn serves(&self) -> bool {
        self.leader.is_ok() || !self.objects.serving_nodes().is_empty()
    }

    /// Whether the region's Raft group has been created.
    pub(super) fn is_formed(&self) -> bool {
        self.file.is_formed(self.region) || self.serves()
    }

    /// `pi cluster deploy` for this region, with `options`, in backticks.
    pub(super) fn deploy(&self, options: &str) -> String {
        format!("`pi cluster deploy -f {} -r {}{options}`", self.file.quoted_path(), self.region.name)
    }

    /// Adds the place to the error of kubectl or Helm.
    pub(super) fn failed(&self, action: &str, failure: &Failure) -> Failure {
        Failure::local(format!("cannot {action} in {}: {failure}", self.kubectl))
    }

    /// Creates the namespace if it is missing. `options` are kubectl's.
    pub(super) async fn create_namespace(&self, options: &[&str]) -> Result {
        if self.has_namespace {
            return Ok(());
        }
        let create = [&["create", "namespace", &self.kubectl.namespace], options].concat();
        let created = self.kubectl.run(&create).await;
        created
            .map(drop)
            .map_err(|failure| Failure::local(format!("cannot create {}: {failure}", self.kubectl)))
    }

    /// Applies the generated Secrets, and returns whether that has changed an existing one.
    pub(super) async fn apply_secrets(&self, cx: &Context) -> Result<bool> {
        let dir = self.file.beside("");
        let changes = keys::changed_secrets(&self.kubectl, self.region, &dir).await?;

        cx.changes.record_setup();
        let applied = self.kubectl.apply(&keys::secrets_file(self.region, &dir), &[]).await;
        applied.map_err(|failure| self.failed("apply the Secrets", &failure))?;
        cx.lines(
            changes
                .iter()
                .map(|change| self.labelled(&format!("{} {}", change.object, change.action.word()))),
        );
        Ok(changes.iter().any(|change| change.action == Action::Changed))
    }

    /// Runs `helm upgrade`. Returns the name of the new rollout Job, unless a node is held.
    pub(super) async fn upgrade(&self, overrides: &Overrides, cx: &Context) -> Result<Option<String>> {
        let earlier =
            self.kubectl.objects().await.map_err(|failure| self.failed("list the pods", &failure))?;
        cx.changes.record_setup();
        let dir: &Path = &self.file.beside("");
        let upgraded = tokio::select! {
            upgraded = self.helm.upgrade(dir, overrides, cx) => upgraded,
            () = self.watch_hook(&earlier, cx) => unreachable!("it never ends"),
        };

        match upgraded {
            Ok(revision) => {
                let jobs = revision.objects.of_app(JOB, ROLLOUT);
                Ok(jobs.first().map(|job| name_of(job).to_owned()))
            }
            Err(failure) => Err(match self.refusal_of_hook(&earlier).await {
                Some(log) => Failure::local(format!("the chart's hook has refused the change:\n{log}")),
                None => self.failed("upgrade the Helm release", &failure),
            }),
        }
    }

    /// Shows why the hook's pod does not run. Helm would wait for it without a message.
    async fn watch_hook(&self, earlier: &Objects, cx: &Context) {
        let mut notes = RetryDeadline::new(Duration::MAX);
        loop {
            tokio::time::sleep(HOOK_POLL).await;
            let pod = self.hook_pod(earlier).await;
            let Some(pod) = pod.filter(|pod| pod["status"]["phase"] == "Pending") else { continue };
            if let Some(cause) = trouble(&pod) {
                notes.note(format!("waiting: the hook's pod {} {cause}", name_of(&pod)), cx);
            }
        }
    }

    /// The log of this upgrade's hook, if that has failed.
    async fn refusal_of_hook(&self, earlier: &Objects) -> Option<String> {
        let pod = self.hook_pod(earlier).await.filter(|pod| pod["status"]["phase"] == "Failed")?;
        let log = self.kubectl.run(&["logs", name_of(&pod), "-c", "rollout"]).await.ok()?;
        Some(log.trim().to_owned()).filter(|log| !log.is_empty())
    }

    /// The hook's pod, unless it is among the `earlier` objects.
    async fn hook_pod(&self, earlier: &Objects) -> Option<Value> {
        let pods = self.kubectl.get(&["pods", "--selector", &format!("app={HOOK}")]).await.ok()?;
        pods.into_iter().find(|pod| earlier.named(POD, name_of(pod)).is_none())
    }

    /// The entry of the cluster file's `gateways` that this release runs.
    pub(super) fn gateway(&self) -> &'a Gateway {
        let gateway = self.file.cluster.gateways.iter().find(|gateway| gateway.runs_in(self.region));
        gateway.expect("each region in Kubernetes has its gateways")
    }

    /// The task of publishing the gateways' address, if their Service is new.
    pub(super) fn gateway_dns_task(&self) -> Option<String> {
        let service = self.kubectl.advice("get service pi-gateway");
        let task = format!("Point the name {} to the address that {service} shows", self.gateway().host);
        self.objects.gateways().is_none().then_some(task)
    }

    /// The task of publishing the nodes' addresses, if other regions dial them by a domain.
    pub(super) fn node_dns_task(&self) -> Option<String> {
        let domain = self.region.kubernetes.as_ref()?.domain.as_ref()?;
        Some(format!(
            "Without ExternalDNS, point each name pi-node-ID.{domain} to the Service pi-node-ID-external: {}",
            self.kubectl.advice(&format!("get services -l {}", Kubernetes::NODE_LABEL))
        ))
    }

    /// Prefixes a line of output with the region, if the command acts in several.
    pub(super) fn labelled(&self, line: &str) -> String {
        labelled(self.file.label(self.region), line)
    }
}

/// The name under which Helm has installed the chart. The gateways count too, because the hook of a
/// restore deletes the StatefulSets.
fn release_name(objects: &Objects) -> String {
    let mut owned = objects.of_nodes(STATEFUL_SET).into_values().chain(objects.gateways());
    owned.find_map(|object| annotation(object, RELEASE_ANNOTATION)).unwrap_or(RELEASE).to_owned()
}

/// The context of `--kube-context` or of the cluster file. `None` for kubectl's current one.
fn choose_context<'c>(
    file: &ClusterFile<'_>,
    (region, kubernetes): (&Region, &'c Kubernetes),
    args: &'c KubernetesArgs,
) -> Result<Option<&'c str>> {
    if args.kube_context.is_some() && file.has_several_regions {
        return Err(Failure::usage("--kube-context is for one region. Specify that region with -r REGION"));
    }

    let context = args.kube_context.as_deref().or(kubernetes.context.as_deref());
    if context.is_none() && kubernetes.domain.is_some() {
        return Err(Failure::local(format!(
            "region {name} has a `kubernetes.domain`, so it may run in another Kubernetes cluster than kubectl's \
             current one. Add `kubernetes.context = \"NAME\"` below [regions.{name}] in {}. To list the names: \
             `kubectl config get-contexts`",
            file.path.display(),
            name = region.name
        )));
    }
    Ok(context)
}

fn cannot_read(file: &ClusterFile<'_>, region: &Region, kubectl: &Kubectl, failure: &Failure) -> Failure {
    // kubectl prints each of its attempts before the cause.
    let cause = failure.to_string();
    let cause = cause.lines().last().unwrap_or_default();
    let others = if file.has_several_regions { ". To change only another region, add -r REGION" } else { "" };
    Failure::local(format!(
        "cannot read region {} in {kubectl}: {cause}\nNothing was changed. The command needs the permissions of \
         that namespace's administrator. To try them: {}{others}",
        region.name,
        kubectl.advice("get pods,secrets")
    ))
}

/// The context with which `pi` asks the regions. A new clone of the cluster file's directory has a
/// configuration of `pi` only in the preview, and a new cluster has none.
pub(super) fn operator_context(file: &ClusterFile<'_>, preview: &Preview, cx: &Context) -> Option<Context> {
    let (cx, previewed) = (file.operator_context(cx), preview.dir.join(CONFIG));
    if ClusterFile::is_configured(&cx) {
        return Some(cx);
    }
    (previewed.exists() && file.keys().ca().certificate.exists()).then(|| cx.with_config(previewed))
}

/// Asks the region for its members.
async fn ask_leader(
    file: &ClusterFile<'_>,
    region: &Region,
    preview: &Preview,
    cx: &Context,
) -> Result<Result<Observed, String>> {
    let Some(cx) = operator_context(file, preview, cx) else {
        return Ok(Err(format!("{} does not exist", file.beside(CONFIG).display())));
    };

    // A region that is formed may be electing a leader. `ask_briefly` ends this wait.
    let patience = if file.is_formed(region) { file.wait } else { Duration::ZERO };
    let observe =
        async |target: &FileRegion<'_>| target.observe(&mut RetryDeadline::new(patience), &cx).await;
    let answer = FileRegion::ask_briefly(file, region, &cx, observe).await?;
    Ok(answer.map_err(|failure| cause_of(&failure)))
}
