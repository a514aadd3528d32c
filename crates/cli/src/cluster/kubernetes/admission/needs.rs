//! Works out which pods and claims Kubernetes will create for a release, and which of them must fit
//! into the quotas at the same time.

use serde_json::{Value, json};

use super::quota::Moment;
use crate::cluster::kubernetes::objects::{
    CLAIM, GATEWAY, HOOK, JOB, Objects, POD, ROLLOUT, SERVICE, STATEFUL_SET, node_of,
};
use crate::cluster::workload::{items, label, name_of, text};

/// The change from the present objects to those of a release.
pub(super) struct Needs<'a> {
    pub present: &'a Objects,
    pub wanted: &'a Objects,
    /// The StatefulSets and the Deployment of `wanted` whose pods are created or replaced.
    pub changed: Vec<&'a Value>,
    /// In a restore, the Job cannot end before a new gateway runs.
    pub is_restore: bool,
}

impl Needs<'_> {
    /// The claims that do not exist yet.
    pub(super) fn claims(&self) -> Vec<Value> {
        let claims = self.wanted.of_kind(STATEFUL_SET).flat_map(claims_of);
        claims.filter(|claim| self.present.named(CLAIM, name_of(claim)).is_none()).collect()
    }

    /// The moments at which the namespace is fullest. `pod` returns a workload's pod, and `kept`
    /// has the new claims and Secrets.
    pub(super) fn moments(&self, pod: impl Fn(&Value) -> Value, kept: &[Value]) -> Vec<Moment> {
        let job = |app| {
            let jobs = self.wanted.of_app(JOB, app).into_iter();
            Vec::from_iter(jobs.flat_map(|job| [job.clone(), pod(job)]))
        };
        let hook = Moment { created: job(HOOK), deleted: Vec::new() };

        let mut nodes = self.change_of_nodes(&pod);
        nodes.created.extend_from_slice(kept);
        let mut with_job = nodes.clone();
        with_job.created.extend(job(ROLLOUT));

        let mut moments = self.changes_of_gateways(&pod);
        let beside = if self.is_restore { &with_job } else { &nodes };
        for moment in &mut moments {
            moment.created.extend_from_slice(&beside.created);
            moment.deleted.extend_from_slice(&beside.deleted);
        }
        moments.extend([hook, with_job]);
        moments
    }

    /// The nodes after the change. The hook has deleted the earlier Jobs by then.
    fn change_of_nodes(&self, pod: impl Fn(&Value) -> Value) -> Moment {
        let is_new = |object: &&Value| self.present.named(text(&object["kind"]), name_of(object)).is_none();
        let of_nodes = |object: &&Value| node_of(object).is_some();
        let owned = self.wanted.of_kind(STATEFUL_SET).chain(self.wanted.of_kind(SERVICE));
        let restarting = Vec::from_iter(self.changed.iter().copied().filter(of_nodes));

        let mut created = Vec::from_iter(owned.filter(of_nodes).filter(is_new).cloned());
        created.extend(restarting.iter().map(|set| pod(set)));

        let staying = self.wanted.nodes();
        let is_deleted = |object: &&Value| match node_of(object) {
            Some(id) if !staying.contains(&id) => object["kind"] != CLAIM,
            Some(id) => object["kind"] == POD && restarting.iter().any(|set| node_of(set) == Some(id)),
            None => [Some(HOOK), Some(ROLLOUT)].contains(&label(object, "app")),
        };
        Moment { created, deleted: self.present.0.iter().filter(is_deleted).cloned().collect() }
    }

    /// A new gateway starts before an old one stops. So there is one pod too many, from the first
    /// replacement to the last.
    fn changes_of_gateways(&self, pod: impl Fn(&Value) -> Value) -> Vec<Moment> {
        let Some(deployment) = self.wanted.gateways() else { return Vec::new() };
        let replicas = deployment["spec"]["replicas"].as_u64().and_then(|it| it.try_into().ok()).unwrap_or(1);
        let old = self.present.of_app(POD, GATEWAY);
        let moment = |new: usize, still_old: usize| Moment {
            created: vec![pod(deployment); new],
            deleted: old.iter().skip(still_old).map(|pod| (*pod).clone()).collect(),
        };

        if self.changed.contains(&deployment) {
            vec![moment(1, replicas), moment(replicas, 1)]
        } else {
            vec![moment(usize::saturating_sub(replicas, old.len()), replicas)]
        }
    }
}

/// The pod that a StatefulSet, a Deployment or a Job would get, under a name that no pod has.
pub(super) fn pod_of(workload: &Value) -> Value {
    let name = name_of(workload);
    let mut pod = workload["spec"]["template"].clone();
    (pod["apiVersion"], pod["kind"]) = ("v1".into(), POD.into());
    pod["metadata"]["name"] = format!("{name}-dry-run").into();

    // Policies often refuse pods that no controller owns.
    let (version, kind) = (&workload["apiVersion"], &workload["kind"]);
    pod["metadata"]["ownerReferences"] =
        json!([{"apiVersion": version, "kind": kind, "name": name, "uid": "dry-run", "controller": true}]);

    let templates = items(&workload["spec"]["volumeClaimTemplates"]);
    let mounted = templates.zip(claims_of(workload)).map(|(template, claim)| {
        json!({"name": name_of(template), "persistentVolumeClaim": {"claimName": name_of(&claim)}})
    });
    pod["spec"]["volumes"] = items(&pod["spec"]["volumes"]).cloned().chain(mounted).collect();
    pod
}

/// The claims of a StatefulSet with one pod.
fn claims_of(set: &Value) -> impl Iterator<Item = Value> {
    items(&set["spec"]["volumeClaimTemplates"]).map(|template| {
        let name = format!("{}-{}-0", name_of(template), name_of(set));
        let metadata = json!({"name": name, "labels": set["spec"]["selector"]["matchLabels"]});
        json!({"apiVersion": "v1", "kind": CLAIM, "metadata": metadata, "spec": template["spec"]})
    })
}
