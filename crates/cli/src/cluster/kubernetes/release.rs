//! One region's Helm release: finds what its namespace has, and applies its Secrets.

use pi_cluster_file::layout::CONFIG;
use pi_cluster_file::plan::Observed;
use pi_cluster_file::{Gateway, Kubernetes, Region};

use super::chart::Chart;
use super::helm::Helm;
use super::keys;
use super::kubectl::Kubectl;
use super::objects::{Action, Objects, POD, STATEFUL_SET};
use super::place::cannot_read;
use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::options::KubernetesArgs;
use crate::cluster::preview::Preview;
use crate::cluster::wait::cause_of;
use crate::cluster::workload::annotation;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::labelled;

/// The name of a new release.
const RELEASE: &str = "pi";
/// The annotation in which Helm names the release that owns an object.
pub(super) const RELEASE_ANNOTATION: &str = "meta.helm.sh/release-name";

/// Who applies the chart.
pub(super) enum Applier {
    /// The command, with `helm upgrade`.
    Helm(Helm),
    /// A tool such as Argo CD or Flux, once the operator has pushed a commit.
    GitOps,
}

/// A region in Kubernetes, as it was when the command began.
pub(super) struct Release<'a> {
    pub file: &'a ClusterFile<'a>,
    pub region: &'a Region,
    pub kubectl: Kubectl,
    pub chart: Chart,
    pub applier: Applier,
    pub has_namespace: bool,
    pub objects: Objects,
    /// The members as the leader reports them, or why it does not answer.
    pub leader: Result<Observed, String>,
    /// Whether nodes have answered that trust no CA of `keys`. `leader` then has that message.
    pub has_unknown_ca: bool,
}

impl<'a> Release<'a> {
    /// Reads the namespace, refuses that of another installation, and asks the region with the
    /// context of the `operator`.
    pub(super) async fn open(
        file: &'a ClusterFile<'a>,
        region: &'a Region,
        kubectl: Kubectl,
        args: &KubernetesArgs,
        operator: Option<&Context>,
        cx: &Context,
    ) -> Result<Self> {
        let kubernetes = region.kubernetes.as_ref().expect("all regions are in Kubernetes");
        let unreadable = |failure| cannot_read(file, region, &kubectl, &failure);
        let has_namespace =
            !kubectl.get(&["namespace", &kubectl.namespace]).await.map_err(unreadable)?.is_empty();
        let mut objects = Objects::default();
        if has_namespace {
            objects = kubectl.objects().await.map_err(unreadable)?;
            let cas = keys::installed_cas(&kubectl).await.map_err(unreadable)?;
            keys::check_same_installation(file, region, &kubectl, &objects, &cas)?;
        }

        let chart = Chart::find(
            file,
            (region, kubernetes),
            &kubectl,
            release_name(&objects),
            args.chart.as_deref(),
            cx,
        )?;

        // A restore must work with an outdated `keys`, which looks like another cluster's to the
        // nodes.
        let (leader, has_unknown_ca) = match ask_leader(file, region, operator).await {
            Err(failure) if failure.is_other_cluster() && objects.gateways().is_some() => {
                (Err(failure.to_string()), true)
            }
            answer => (answer?, false),
        };
        if leader.is_err() && !objects.serving_nodes().is_empty() {
            // A pod stays ready for some seconds after its region has stopped.
            objects = kubectl.objects().await.map_err(unreadable)?;
        }

        let applier =
            if kubernetes.gitops { Applier::GitOps } else { Applier::Helm(Helm::new(&args.helm_args)) };
        let this =
            Self { file, region, kubectl, chart, applier, has_namespace, objects, leader, has_unknown_ca };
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
            "region {name} answers with the nodes {:?}, but they do not run in {}",
            Vec::from_iter(seen.members.keys()),
            self.kubectl,
            name = self.region.name
        ))
        .no_effect()
        .advise(format!(
            "\nIf that is the wrong Kubernetes cluster, set `kubernetes.context` below [regions.{name}], or \
             add --kube-context NAME. To move the region there, take a backup, uninstall the region, and \
             restore it",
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

/// The context with which `pi` asks the regions. `None` for a new cluster, whose keys exist only in
/// the preview.
pub(super) fn operator_context(file: &ClusterFile<'_>, preview: &Preview, cx: &Context) -> Option<Context> {
    let has_keys = file.keys().ca().certificate.exists();
    preview
        .operator_context(file, cx)
        .filter(|_| has_keys || ClusterFile::is_configured(&file.operator_context(cx)))
}

/// Asks the region for its members.
async fn ask_leader(
    file: &ClusterFile<'_>,
    region: &Region,
    operator: Option<&Context>,
) -> Result<Result<Observed, String>> {
    let Some(cx) = operator else {
        return Ok(Err(format!("{} does not exist", file.beside(CONFIG).display())));
    };
    Ok(FileRegion::members(file, region, cx).await?.map_err(|failure| cause_of(&failure)))
}
