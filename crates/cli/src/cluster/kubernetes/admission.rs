//! Asks Kubernetes, before a change begins, whether it will accept everything that the change
//! needs. Helm's dry run sends no object to the server, and no dry run of a workload creates its
//! pods or claims. So this module sends the objects, one pod of each kind and a claim as dry runs.
//! `needs` works those out, `quota` adds them up, and `volumes` looks for their volumes.
//!
//! **Invariant:** a question that the operator may not ask refuses nothing, and no answer holds up
//! a region that is down.

mod needs;
mod quota;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use serde_json::{Value, json};

use self::needs::{Needs, pod_of};
use super::objects::{self, Action, CLAIM, DEPLOYMENT, JOB, Objects, SECRET, STATEFUL_SET};
use super::release::{Applier, Release};
use crate::cluster::findings::{Finding, Findings, Level, Override};
use crate::cluster::workload::{annotation, is_held, items, label, name_of, pod_spec, text};
use crate::failure::Failure;

const ACCOUNT: &str = "ServiceAccount";
/// Helm deletes the oldest record of a release when it has this many.
const HELM_RECORDS_MAX: usize = 10;
/// How a refusal begins for the objects that `quota` counts.
const COUNTED: [&str; 5] =
    ["pods \"", "persistentvolumeclaims \"", "services \"pi-node-", "statefulsets.apps \"", "jobs.batch \""];

/// What a command is about to apply.
pub(super) struct Change<'a> {
    /// The objects of a restore's first release, which holds a node.
    pub held: Option<&'a Objects>,
    /// The objects that the release has in the end.
    pub wanted: &'a Objects,
    /// The Secrets that change.
    pub secrets: &'a [objects::Change],
}

/// Kubernetes' answers about a [`Change`].
#[derive(Default)]
pub(super) struct Answers {
    /// One text for each thing that would fail.
    pub obstacles: Vec<String>,
    /// The names of the nodes' and the gateways' workloads that get new pods.
    pub new_pods: BTreeSet<String>,
}

/// Who sends a kind of object to Kubernetes in the real change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    Operator,
    /// A controller or a GitOps tool, which has permissions of its own.
    Other,
}

/// The state of one [`Release::ask_kubernetes`].
struct Inquiry<'a> {
    release: &'a Release<'a>,
    /// The release's objects, and the namespace's Services, accounts, quotas and limit ranges.
    present: Objects,
    found: &'a Findings,
}

/// The result of a dry run.
#[derive(Default)]
struct Tried {
    /// The objects as Kubernetes would store them. Empty if it has refused any.
    admitted: Vec<Value>,
    refusals: Vec<String>,
}

impl Release<'_> {
    /// Finds everything that would keep Kubernetes from making the change. It changes nothing.
    pub(super) async fn ask_kubernetes(&self, change: &Change<'_>, found: &Findings) -> Answers {
        let mut inquiry = Inquiry { release: self, present: self.objects.clone(), found };
        if self.has_namespace {
            let kinds = "services,serviceaccounts,resourcequotas,limitranges";
            match self.kubectl.get(&[kinds]).await {
                Ok(listed) => inquiry.present.0.extend(listed),
                Err(failure) => found.warn(format!("cannot check the quotas of {}: {failure}", self.kubectl)),
            }
        }
        inquiry.run(change).await
    }

    /// The refusal of a change with these `obstacles`, if there are any.
    pub(super) fn finding_of(&self, obstacles: &[String]) -> Option<Finding> {
        let list = obstacles.join("\n- ");
        let failure = Failure::local(format!("the change cannot succeed in {}:\n- {list}", self.kubectl))
            .advise("\nRemove the cause, and repeat the command. To continue anyway, add --force")
            .guide("operating/kubernetes-failures.md#if-kubernetes-refuses-a-change");

        let level = Level::RefuseUnless(Override::Force, "admission");
        let blocks_repair = self.is_formed() && !self.serves();
        (!obstacles.is_empty()).then_some(Finding { level, failure, blocks_repair })
    }
}

impl Inquiry<'_> {
    async fn run(&self, change: &Change<'_>) -> Answers {
        let of_held = || change.held.into_iter().flat_map(|held| &held.0);
        let all = change.wanted.0.iter().chain(of_held().filter(|it| !change.wanted.0.contains(it)));
        let applied = all.filter(|object| annotation(object, "helm.sh/hook") != Some("post-delete"));
        let (workloads, others): (Vec<_>, Vec<_>) = applied.partition(|object| is_server(object));
        let (servers, rest) = tokio::join!(self.try_to_apply(&workloads), self.try_to_apply(&others));

        let is_restore = change.held.is_some();
        let is_changed = |it: &&Value| is_server(it) && (is_restore || self.gets_new_pods(it, &servers));
        let changed = Vec::from_iter(change.wanted.0.iter().filter(is_changed));
        let needs = Needs { present: &self.present, wanted: change.wanted, changed, is_restore };

        let jobs = others.iter().copied().filter(|object| object["kind"] == JOB);
        let starting = needs.changed.iter().copied().chain(of_held().filter(|it| is_server(it))).chain(jobs);
        let samples = BTreeMap::from_iter(starting.map(|workload| (kind_of_pod(workload), workload)));
        let pods = join_all(samples.values().map(|workload| self.try_pod(workload, change.wanted)));
        let (pods, (claims, of_claims)) = tokio::join!(pods, self.try_claims(needs.claims()));

        let admitted =
            BTreeMap::from_iter(samples.into_keys().zip(pods.iter().map(|it| it.admitted.first())));
        let pod = |workload: &Value| match admitted.get(&kind_of_pod(workload)) {
            Some(Some(pod)) => (*pod).clone(),
            _ => self.with_defaults(pod_of(workload)),
        };
        let shortages = self.shortages(change, &needs, pod, claims).await;

        let mut obstacles = [servers.refusals, rest.refusals, of_claims, shortages].concat();
        obstacles.extend(pods.into_iter().flat_map(|tried| tried.refusals));
        Answers { obstacles, new_pods: needs.changed.iter().map(|it| name_of(it).to_owned()).collect() }
    }

    /// Whether a workload is new, or its dry run has shown another template than the present one.
    fn gets_new_pods(&self, workload: &Value, tried: &Tried) -> bool {
        let name = name_of(workload);
        let Some(present) = self.present.named(text(&workload["kind"]), name) else { return true };
        let admitted = tried.admitted.iter().find(|it| name_of(it) == name);
        admitted.is_some_and(|it| it["spec"]["template"] != present["spec"]["template"])
    }

    async fn try_to_apply(&self, objects: &[&Value]) -> Tried {
        let sender = match self.release.applier {
            Applier::Helm(_) => Sender::Operator,
            Applier::GitOps => Sender::Other,
        };
        let apply = ["apply", "--server-side", "--force-conflicts", "--field-manager=helm"];
        let tried = self.try_objects(&apply, objects, sender).await;
        if !tried.refusals.iter().any(|it| may_be_of_kept_field(it)) {
            return tried;
        }

        // A new object keeps no field, and Kubernetes validates it before it finds the name taken.
        let as_new = self.try_objects(&["create"], objects, sender).await.refusals.into_iter();
        let invalid = as_new.filter(|it| it.contains("is invalid") && !it.contains("already allocated"));
        let others = tried.refusals.into_iter().filter(|it| !may_be_of_kept_field(it));

        // These lack the defaults of the present objects, so all of them count as changed.
        let admitted = objects.iter().copied().cloned().collect();
        Tried { admitted, refusals: Vec::from_iter(BTreeSet::from_iter(others.chain(invalid))) }
    }

    async fn try_pod(&self, workload: &Value, wanted: &Objects) -> Tried {
        // Kubernetes refuses a pod whose account the release has yet to create.
        let mut pod = pod_of(workload);
        let account = text(&pod["spec"]["serviceAccountName"]);
        let exists = |name: &&str| self.present.named(ACCOUNT, name).is_some();
        if wanted.named(ACCOUNT, account).is_some() && !exists(&account) {
            pod["spec"]["serviceAccountName"] = wanted.of_kind(ACCOUNT).map(name_of).find(exists).into();
        }
        self.try_objects(&["create"], &[&pod], Sender::Other).await
    }

    /// Returns the claims with the class that Kubernetes gives them, and their obstacles.
    async fn try_claims(&self, mut claims: Vec<Value>) -> (Vec<Value>, Vec<String>) {
        let Some(first) = claims.first() else { return (claims, Vec::new()) };
        let Tried { admitted, mut refusals } = self.try_objects(&["create"], &[first], Sender::Other).await;

        // Only an admitted claim shows the default class.
        let class = admitted.first().unwrap_or(first)["spec"]["storageClassName"].clone();
        for claim in &mut claims {
            claim["spec"]["storageClassName"] = class.clone();
        }

        // Without a class, an administrator may create the volumes later. Bound claims show that
        // the namespace already depends on prepared ones.
        let has_volumes = self.present.of_kind(CLAIM).any(|claim| claim["status"]["phase"] == "Bound");
        if !text(&class).is_empty() || (has_volumes && !admitted.is_empty()) {
            refusals.extend(self.lack_of_volumes(text(&class), &claims).await);
        }
        (claims, refusals)
    }

    async fn lack_of_volumes(&self, class: &str, claims: &[Value]) -> Option<String> {
        let kubectl = &self.release.kubectl;
        let cause = if class.is_empty() {
            "Kubernetes has no default storage class".to_owned()
        } else {
            match kubectl.get(&["storageclass", class]).await.ok()?.first() {
                Some(found) if volumes::creates_volumes(found) => return None,
                Some(_) => format!("the storage class {class} creates no volumes"),
                None => format!("the storage class {class} does not exist"),
            }
        };

        let Ok(prepared) = kubectl.get(&["persistentvolumes"]).await else {
            self.found
                .warn(format!("{cause}, so each new node needs a PersistentVolume that is prepared for it"));
            return None;
        };
        let missing = volumes::missing(claims, &prepared);
        (missing > 0)
            .then(|| format!("{cause}, and {missing} new node(s) would find no free PersistentVolume"))
    }

    async fn shortages(
        &self,
        change: &Change<'_>,
        needs: &Needs<'_>,
        pod: impl Fn(&Value) -> Value,
        mut kept: Vec<Value>,
    ) -> Vec<String> {
        let quotas = Vec::from_iter(self.present.of_kind("ResourceQuota"));
        if quotas.is_empty() {
            return Vec::new();
        }

        let created = change.secrets.iter().filter(|it| it.action == Action::Created).count();
        let secrets = created + self.new_records(if needs.is_restore { 2 } else { 1 }).await;
        kept.extend(vec![json!({"kind": SECRET}); secrets]);
        let moments = needs.moments(pod, &kept);
        quotas.into_iter().flat_map(|quota| quota::shortages(quota, &moments)).collect()
    }

    /// How many more Secrets Helm has after this number of upgrades.
    async fn new_records(&self, upgrades: usize) -> usize {
        let Applier::Helm(_) = self.release.applier else { return 0 };
        let selector = format!("--selector=owner=helm,name={}", self.release.chart.name);
        let records = self.release.kubectl.run(&["get", "secrets", &selector, "--output=name"]).await;
        records.map_or(0, |names| HELM_RECORDS_MAX.saturating_sub(names.lines().count()).min(upgrades))
    }

    fn with_defaults(&self, mut pod: Value) -> Value {
        quota::set_defaults(&mut pod, self.present.of_kind("LimitRange"));
        pod
    }

    /// Runs kubectl's `verb` as a dry run. A namespace that does not exist has no rules yet.
    async fn try_objects(&self, verb: &[&str], objects: &[&Value], sender: Sender) -> Tried {
        if !self.release.has_namespace || objects.is_empty() {
            return Tried::default();
        }

        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
        let words =
            [verb, &["--dry-run=server", "--validate=false", "--output=json", "--filename=-"]].concat();
        match self.release.kubectl.run_with_input(&words, list.as_bytes()).await {
            Ok(printed) => {
                let found: Value = serde_json::from_str(&printed).unwrap_or_default();
                let admitted = if found["kind"] == "List" {
                    items(&found["items"]).cloned().collect()
                } else {
                    Vec::from_iter(found.is_object().then_some(found))
                };
                Tried { admitted, refusals: Vec::new() }
            }
            Err(failure) => Tried { admitted: Vec::new(), refusals: refusals(&failure.to_string(), sender) },
        }
    }
}

/// Whether an object is the workload of a node or of the gateways.
fn is_server(object: &Value) -> bool {
    object["kind"] == STATEFUL_SET || object["kind"] == DEPLOYMENT
}

/// Workloads that agree in this have pods that differ only in their names and settings.
fn kind_of_pod(workload: &Value) -> (String, bool) {
    let app = label(&workload["spec"]["template"], "app").unwrap_or_default();
    (app.to_owned(), is_held(pod_spec(workload)))
}

/// Whether an error can be about a field that the real change removes. The dry run keeps that field
/// if Helm 3 or a GitOps tool owns it.
fn may_be_of_kept_field(error: &str) -> bool {
    ["Duplicate value", "may only be used when", "may not be specified when", "may not specify more than 1"]
        .iter()
        .any(|conflict| error.contains(conflict))
}

/// The errors of a dry run that the real change would meet too.
fn refusals(printed: &str, sender: Sender) -> Vec<String> {
    let is_false_alarm = |line: &str| {
        let lacks_permission = line.contains("forbidden: User \"") || line.contains("is attempting to grant");
        let is_counted = COUNTED.iter().any(|start| line.contains(&format!(" {start}")));
        (lacks_permission && sender == Sender::Other)
            || (line.contains("exceeded quota") && is_counted)
            // The dry run has not created the binding's Role.
            || (line.contains("rolebindings.rbac.authorization.k8s.io") && line.ends_with("not found"))
            || line.starts_with("Warning:")
    };

    // An error continues until the next line with one of kubectl's beginnings.
    let mut errors: Vec<String> = Vec::new();
    for line in printed.lines().filter(|line| !line.trim().is_empty()) {
        let beginnings = ["Error from server", "error: ", "The ", "Warning:", "resource mapping not found"];
        match errors.last_mut() {
            Some(last) if !beginnings.iter().any(|it| line.starts_with(it)) => last.extend(["\n  ", line]),
            _ => errors.push(line.to_owned()),
        }
    }

    errors.retain(|error| !is_false_alarm(error.lines().next().unwrap_or_default()));
    errors.iter().map(|error| error.replace("error when creating \"STDIN\": ", "")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::kubernetes::fixture::{cluster_file, pod, release, report};

    #[test]
    fn an_obstacle_refuses_a_change_unless_that_is_forced_or_the_region_is_down() {
        let cause = "the change cannot succeed in PLACE:\n- no quota\n- no volume";
        let refusal = format!(
            "error: {cause}\nNothing was changed\nRemove the cause, and repeat the command. To continue anyway, \
             add --force (GUIDES/kubernetes-failures.md#if-kubernetes-refuses-a-change)\n"
        );
        let overridden = format!("Warning: --force overrides the check \"admission\": {cause}\n");
        let (new, formed) = (cluster_file("nodes = [2]"), cluster_file("nodes = [2]\nremoved = [1]"));

        for (file, pods, option, expected) in [
            (&new, vec![], None, refusal.clone()),
            (&formed, vec![pod(1, "node")], None, refusal),
            (&formed, vec![pod(1, "node")], Some(Override::Force), overridden),
            (&formed, vec![], None, format!("Warning: {cause}\n")),
        ] {
            let (found, obstacles) = (Findings::default(), ["no quota", "no volume"].map(str::to_owned));
            found.push(release(file, pods).finding_of(&obstacles).unwrap());
            assert_eq!(report(found, option), expected);
        }
    }

    #[test]
    fn only_errors_that_the_real_change_would_meet_are_refusals() {
        let printed = r#"Warning: would violate PodSecurity "restricted:latest"
Error from server (NotFound): rolebindings.rbac.authorization.k8s.io "pi-check" not found
Error from server (Forbidden): services "pi-node-4" is forbidden: exceeded quota: team
Error from server (Forbidden): roles.rbac.authorization.k8s.io "pi-check" is forbidden: user "a" is attempting to grant
{APIGroups:["apps"], Resources:["statefulsets"], Verbs:["delete"]}
Error from server (Forbidden): cronjobs.batch "pi-backup" is forbidden: exceeded quota: team
Error from server: admission webhook "labels" denied the request:

require-team: the label team is missing"#;

        let found = refusals(printed, Sender::Other);
        assert_eq!(found.len(), 2, "{found:#?}");
        assert!(found[0].contains("pi-backup") && found[1].ends_with("team is missing"), "{found:#?}");
        assert!(refusals(printed, Sender::Operator)[0].contains("attempting to grant"));
    }
}
