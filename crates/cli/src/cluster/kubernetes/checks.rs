//! What `pi cluster deploy` and `restore` refuse in Kubernetes, before they change anything.
//! [`Release::open`] has already refused another installation's namespace.
//!
//! **Invariant:** no check blocks a repair. One that needs the region's answer passes without it.

use std::collections::BTreeMap;
use std::path::Path;

use pi_cluster_file::plan;
use serde_json::Value;

use super::GUIDES;
use super::chart::Overrides;
use super::helm::{self, DESCRIPTION, Helm, Lookup, Revision};
use super::keys::{self, Direction};
use super::objects::{CLAIM, HOOK, JOB, Objects, POD, STATEFUL_SET};
use super::release::{Applier, RELEASE_ANNOTATION, Release};
use crate::cluster::findings::{Findings, Override};
use crate::cluster::preview::Preview;
use crate::cluster::rollout::rules::{self, Deployed, Listed, Values};
use crate::cluster::workload::{annotation, items, label, pod_spec, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The label that Flux gives to the objects of its releases.
const FLUX_LABEL: &str = "helm.toolkit.fluxcd.io/name";
/// The annotation with which Argo CD marks its objects, and the label that it can use instead.
const ARGO_ANNOTATION: &str = "argocd.argoproj.io/tracking-id";
const ARGO_LABEL: &str = "argocd.argoproj.io/instance";
const POLICY: &str = "ValidatingAdmissionPolicy";

/// The command that runs the checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Deploy,
    /// It can accept an earlier CA, because no later copy of `keys` may have survived.
    Restore,
}

/// The change that is checked.
pub(super) struct Request<'a> {
    /// Has the generated files.
    pub preview: &'a Preview,
    pub overrides: Overrides,
    pub command: Command,
}

/// What the checks have learnt about a change.
pub(super) struct Checked {
    /// The objects that the release will have.
    pub rendered: Objects,
    /// `None` with GitOps.
    pub by_helm: Option<HelmChange>,
    /// Whether the StatefulSets must forget their seal keys, for a step back.
    pub forgets_seal_keys: bool,
}

/// What Helm reports about a change.
pub(super) struct HelmChange {
    /// The objects of the last deployed revision. Empty in an installation.
    pub previous: Objects,
    /// The values of that revision.
    pub previous_values: Option<Value>,
    /// The values that Helm will get.
    pub values: Value,
    /// Whether the templates' own checks of the namespace, which repeat the hook's, have passed.
    pub is_accepted: bool,
}

impl Release<'_> {
    /// Runs the checks that `deploy` and `restore` share.
    pub(super) async fn check(
        &self,
        request: &Request<'_>,
        found: &Findings,
        cx: &Context,
    ) -> Result<Checked> {
        let cas = keys::ca_direction(self.file, self.region, &self.kubectl, request.preview.dir()).await?;
        self.check_cas(&cas, request.command, found);
        let forgets_seal_keys = self.check_seal_keys(request, found).await?;
        found.keep_error(self.check_certificate(found, cx).await);

        let (rendered, by_helm) = match &self.applier {
            Applier::Helm(helm) => {
                let lookup = if forgets_seal_keys { Lookup::Off } else { Lookup::On };
                let (rendered, change) = self.check_helm(helm, request, lookup, found).await?;
                (rendered, Some(change))
            }
            Applier::GitOps => (self.render(request.preview, &request.overrides, Lookup::Off).await?, None),
        };
        let checked = Checked { rendered, by_helm, forgets_seal_keys };

        self.check_nodes(&checked, &request.overrides, found);
        self.warn_of_missing_upload_key(&checked.rendered, found).await;

        let has_policy = checked.rendered.of_kind(POLICY).count() > 0;
        match (cas, request.command) {
            (Direction::Forward, _) => self.check_secrets(request.preview, "", found).await,
            // The policy rightly refuses those Secrets, so its deletion must not be advised.
            (Direction::Outdated(_), Command::Deploy) => {}
            (_, Command::Restore) if has_policy => found.refuse(
                Failure::local("the value `protectCa` would refuse the earlier CA").advise(format!(
                    "Get the latest `keys`. If no copy is left, set `protectCa: false`. {}",
                    self.how_to_delete_policy()
                )),
            ),
            _ => {
                self.check_secrets(request.preview, &format!("\n{}", self.how_to_delete_policy()), found)
                    .await
            }
        }
        Ok(checked)
    }

    /// Refuses a file that conflicts with the region's members. The hook's rules repeat this, but
    /// need the rendered chart.
    pub(super) fn check_members(&self, found: &Findings) {
        match &self.leader {
            Ok(seen) => {
                if let Err(refusal) = plan::check(self.region, seen) {
                    found.refuse(
                        Failure::local(self.file.conflict(&refusal)).at(format!("in {}", self.kubectl)),
                    );
                }
            }
            Err(cause) if self.is_formed() => {
                found.warn(format!("the file was not compared with region {}: {cause}", self.region.name));
            }
            Err(_) => {}
        }
    }

    /// Renders the operator's values with those that an earlier run has generated, if any.
    pub(super) async fn check_values(&self, found: &Findings) {
        let dir = self.file.beside("");
        if self.chart.generated_values(&dir).exists()
            && let Err(failure) = self.render_with(&dir, &Overrides::default(), Lookup::Off).await
        {
            found.refuse(self.cannot_render(&failure.to_string()));
        }
    }

    /// Tries to create the namespace, or else to apply the Secrets. `advice` follows their refusal.
    async fn check_secrets(&self, preview: &Preview, advice: &str, found: &Findings) {
        found.keep_error(self.create_namespace(&["--dry-run=server"]).await);
        let secrets = keys::secrets_file(self.region, preview.dir());
        if self.has_namespace
            && let Err(failure) = self.kubectl.apply(&secrets, &["--dry-run=server"]).await
        {
            let cause = preview.of_originals(&self.failed("apply the Secrets", &failure).to_string());
            found.refuse(Failure::local(cause).advise(advice));
        }
    }

    /// Refuses a change that takes the CAs to an earlier stage.
    fn check_cas(&self, direction: &Direction, command: Command, found: &Findings) {
        let clients = "Clients will need its file ca/ca.crt, and gateways of other regions may refuse the \
                       nodes. If that CA has leaked, replace it again after the restore";
        match (direction, command) {
            (Direction::Outdated(undone), Command::Restore) => {
                let refusal = Failure::local(format!("{}. {clients}", self.outdated_keys(undone)))
                    .advise("Get the latest copy of that directory. If none is left, add --force");
                found.refuse_unless(Override::Force, "earlier CA", refusal);
            }
            (Direction::Back(undone), Command::Restore) => {
                found.warn(format!("`keys` is outdated: it {undone}. {clients}"));
            }
            _ => self.check_direction(direction, found),
        }
    }

    /// Returns whether the change takes the seal keys to an earlier stage.
    async fn check_seal_keys(&self, request: &Request<'_>, found: &Findings) -> Result<bool> {
        // A held release gives up the data of the nodes that leave, so it does not need their keys.
        let is_held = request.overrides.hold.as_ref().is_some_and(|ids| !ids.is_empty());
        let mut sets = self.objects.of_nodes(STATEFUL_SET);
        sets.retain(|id, _| !is_held || self.region.nodes.contains_key(id));

        let direction =
            keys::seal_direction(self.file, self.region, sets.into_values(), request.preview.dir()).await?;
        self.check_direction(&direction, found);
        Ok(!matches!(direction, Direction::Forward))
    }

    fn check_direction(&self, direction: &Direction, found: &Findings) {
        match direction {
            Direction::Forward => {}
            Direction::Back(undone) => {
                let keys = self.file.keys().dir;
                let pause = match self.applier {
                    Applier::Helm(_) => "",
                    Applier::GitOps => ". First pause the GitOps tool, until you have pushed the commit",
                };
                let refusal = Failure::local(format!(
                    "{} {undone}, because the rotation was abandoned",
                    keys.display()
                ))
                .advise(format!("To take this step back: {}{pause}", self.deploy(" --step-back")));
                found.refuse_unless(Override::StepBack, "rotation", refusal);
            }
            Direction::Outdated(undone) => {
                found.refuse(Failure::local(self.outdated_keys(undone)).advise(format!(
                    "Get the latest copy of that directory. If none is left: \
                 {GUIDES}/kubernetes-keys.md#get-the-keys-from-the-secrets"
                )))
            }
        }
    }

    fn outdated_keys(&self, undone: &str) -> String {
        format!("{} is outdated: in {}, it {undone}", self.file.keys().dir.display(), self.kubectl)
    }

    fn how_to_delete_policy(&self) -> String {
        let name = format!("pi-ca.{}.{}", self.kubectl.namespace, self.chart.name);
        let delete = format!("delete validatingadmissionpolicybinding,validatingadmissionpolicy {name}");
        format!(
            "To delete the policy of `protectCa`: {}. Then repeat the command",
            self.kubectl.advice(&delete)
        )
    }

    /// The objects that the release would have with these values.
    pub(super) async fn render(
        &self,
        preview: &Preview,
        overrides: &Overrides,
        lookup: Lookup,
    ) -> Result<Objects> {
        let rendered = self.render_with(preview.dir(), overrides, lookup).await;
        rendered.map_err(|failure| self.does_not_render(&failure, preview).no_effect())
    }

    /// `dir` has the generated values.
    async fn render_with(&self, dir: &Path, overrides: &Overrides, lookup: Lookup) -> Result<Objects> {
        let chart = &self.chart;
        match &self.applier {
            Applier::Helm(helm) => helm.try_upgrade(chart, dir, overrides, lookup).await.map(|it| it.objects),
            Applier::GitOps => chart.template(dir, overrides).await,
        }
    }

    /// Checks that Helm manages the release, and that the upgrade loses none of its values. Returns
    /// the objects that Helm would apply. Fails if Helm cannot work those out.
    async fn check_helm(
        &self,
        helm: &Helm,
        request: &Request<'_>,
        lookup: Lookup,
        found: &Findings,
    ) -> Result<(Objects, HelmChange)> {
        self.check_no_tool_applies()?;
        let unreadable = |failure| self.failed("read the Helm release", &failure);
        let history = helm::history(&self.chart).await.map_err(unreadable)?;
        self.check_none_is_pending(&history)?;
        self.check_has_records(&history, found);

        let Request { preview, overrides, .. } = request;
        let render = async |lookup| {
            let rendered = helm.try_upgrade(&self.chart, preview.dir(), overrides, lookup).await;
            rendered.map_err(|failure| self.does_not_render(&failure, preview))
        };
        let (rendered, is_accepted) = match render(lookup).await {
            Ok(rendered) => (rendered, true),
            // The templates may only object to what the namespace has. The other checks can then
            // still look at the objects.
            Err(refusal) => {
                let Ok(rendered) = render(Lookup::Off).await else { return Err(refusal.no_effect()) };
                found.refuse(refusal);
                (rendered, false)
            }
        };

        let mut change = HelmChange {
            previous: Objects::default(),
            previous_values: None,
            values: rendered.values,
            is_accepted,
        };
        if let Some(deployed) = history.iter().rfind(|entry| entry["status"] == "deployed") {
            let previous = Revision::read(&self.chart, deployed).await.map_err(unreadable)?;
            self.check_values_stay(deployed, &previous.values, &change.values, found);
            (change.previous, change.previous_values) = (previous.objects, Some(previous.values));
        }
        Ok((rendered.objects, change))
    }

    /// Refuses deployed nodes of which Helm has no `history`.
    fn check_has_records(&self, history: &[Value], found: &Findings) {
        if history.is_empty() && !self.objects.nodes().is_empty() {
            let refusal = Failure::local(format!(
                "Helm has installed the nodes in {}, but finds no record of that release, so it would drop \
                 the release's values and skip the chart's hook",
                self.kubectl
            ))
            .advise("Set HELM_DRIVER as in the installation. If the records were deleted, add --take-over");
            found.refuse_unless(Override::TakeOver, "Helm's records", refusal);
        }
    }

    /// Refuses to drop `present` values of the `deployed` revision, unless the files have supplied
    /// all of them.
    fn check_values_stay(&self, deployed: &Value, present: &Value, wanted: &Value, found: &Findings) {
        let lost = lost_values(present, wanted, "");
        if deployed["description"] == DESCRIPTION || lost.is_empty() {
            return;
        }
        let refusal = Failure::local(format!(
            "the Helm release in {} has values that your files lack: {}",
            self.kubectl,
            lost.join(", ")
        ))
        .advise(format!(
            "Add those that you need to {}. To see them: {}. To drop them, add --take-over",
            self.chart.values_files(),
            self.chart.advice("get values", &format!("--revision {}", deployed["revision"]))
        ));
        found.refuse_unless(Override::TakeOver, "values", refusal);
    }

    /// Refuses a release that a GitOps tool applies, which would undo Helm's changes. Helm's
    /// annotation alone proves nothing: Flux sets it too, and it stays when Argo CD adopts a
    /// release.
    fn check_no_tool_applies(&self) -> Result {
        let mut workloads = self.objects.of_nodes(STATEFUL_SET).into_values().chain(self.objects.gateways());
        let Some(tool) = workloads.find_map(other_applier) else { return Ok(()) };
        Err(Failure::local(format!(
            "{tool} has applied the chart in {}, so Helm must not change it",
            self.kubectl
        ))
        .no_effect()
        .advise(format!(
            "Add `kubernetes.gitops = true` below [regions.{}] in {}, or get the latest version of that \
             file. To return to Helm: {GUIDES}/kubernetes-gitops.md#return-to-helm",
            self.region.name,
            self.file.path.display()
        )))
    }

    /// The repair is left to the operator, because a colleague's running upgrade looks the same.
    fn check_none_is_pending(&self, history: &[Value]) -> Result {
        let Some(pending) = history.last().filter(|entry| text(&entry["status"]).starts_with("pending-"))
        else {
            return Ok(());
        };
        let (revision, status) = (&pending["revision"], text(&pending["status"]));
        Err(Failure::local(format!(
            "revision {revision} of the Helm release in {} is {status}, so another Helm command is running, \
             or was killed",
            self.kubectl
        ))
        .no_effect()
        .advise(format!(
            "If none is running, also on a colleague's machine, delete that revision's record, and repeat \
             the command: {}",
            self.kubectl.advice(&format!("delete secret sh.helm.release.v1.{}.v{revision}", self.chart.name))
        )))
    }

    fn does_not_render(&self, failure: &Failure, preview: &Preview) -> Failure {
        self.cannot_render(&preview.of_originals(&failure.to_string()))
    }

    fn cannot_render(&self, cause: &str) -> Failure {
        let (name, files) = (&self.region.name, self.chart.values_files());
        Failure::local(format!("cannot render the chart for region {name} with {files}: {cause}"))
    }

    /// Refuses a hold that the command has not asked for, or else what the chart's hook would.
    fn check_nodes(&self, checked: &Checked, overrides: &Overrides, found: &Findings) {
        if overrides.hold.is_none() && !checked.rendered.held_nodes().is_empty() {
            found.refuse(self.values_set_hold());
        } else {
            found.keep_error(self.check_rules_of_hook(checked, found));
        }
    }

    /// Applies the rules of the chart's hook now. The hook itself would refuse only after the
    /// Secrets were applied, and does not run in an installation.
    fn check_rules_of_hook(&self, checked: &Checked, found: &Findings) -> Result {
        let hooks = checked.rendered.of_app(JOB, HOOK);
        let variables = hooks.iter().flat_map(|job| items(&pod_spec(job)["containers"][0]["env"]));
        let mut variables = BTreeMap::from_iter(variables.map(|it| (text(&it["name"]), text(&it["value"]))));
        // The templates have the rule on volumes too, and have reported it.
        if checked.by_helm.as_ref().is_some_and(|helm| !helm.is_accepted) {
            variables.remove("CHART_STORAGE");
        }
        let values = Values::from_variables(|name| variables.get(name).map(|value| (*value).to_owned()))?;

        let listed =
            |kind| self.objects.of_nodes(kind).into_iter().map(|(id, it)| (id, it.clone())).collect();
        let listed = Listed { stateful_sets: listed(STATEFUL_SET), pods: listed(POD), claims: listed(CLAIM) };
        // The CAs have already shown that the namespace is this cluster's, so its name is left out.
        let mut deployed = Deployed { leader: self.leader.clone(), ..Deployed::new(&listed) };

        if checked.forgets_seal_keys {
            for set in deployed.stateful_sets.values_mut() {
                (set.seal_secret, set.seal_stages) = (None, None);
            }
        }
        // The region may serve without a route from here. Only the hook can then ask whether a node
        // may leave.
        let stays = |id: &u64| self.region.nodes.contains_key(id);
        if self.leader.is_err() && self.objects.serving_nodes().iter().any(stays) {
            deployed.stateful_sets.retain(|id, _| stays(id));
        }

        let judged = rules::judge(self.file, self.region, &values, &deployed, jiff::Timestamp::now());
        for refusal in judged.err().unwrap_or_default() {
            found.refuse(refusal.at(format!("in {}", self.kubectl)));
        }
        Ok(())
    }
}

/// Who has applied a workload of the chart, unless `helm upgrade` has.
fn other_applier(workload: &Value) -> Option<&'static str> {
    if annotation(workload, ARGO_ANNOTATION).or(label(workload, ARGO_LABEL)).is_some() {
        Some("Argo CD")
    } else if label(workload, FLUX_LABEL).is_some() {
        Some("Flux")
    } else {
        annotation(workload, RELEASE_ANNOTATION).is_none().then_some("a GitOps tool or kubectl")
    }
}

/// The paths of the `present` values that `wanted` lacks, each after `prefix`. `generated` and
/// `hold` do not count, because the commands set those.
fn lost_values(present: &Value, wanted: &Value, prefix: &str) -> Vec<String> {
    let mut lost = Vec::new();
    for (key, value) in present.as_object().into_iter().flatten() {
        let path = format!("{prefix}{key}");
        if path == "generated" || path == "hold" || wanted.get(key) == Some(&Value::Null) {
            continue;
        }
        if value.is_object() {
            lost.extend(lost_values(value, &wanted[key], &format!("{path}.")));
        } else if wanted.get(key).is_none() {
            lost.push(path);
        }
    }
    lost
}

#[cfg(test)]
mod tests;
