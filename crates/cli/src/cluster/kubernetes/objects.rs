//! Reads Kubernetes objects, as kubectl lists them or as Helm renders them. The names and labels
//! are those of the chart `deploy/helm/pi-secrets`.

use std::collections::{BTreeMap, BTreeSet};

use pi_cluster_file::Kubernetes;
use serde_json::Value;

use crate::cluster::workload::{
    image, is_held, is_observed, is_ready, label, name_of, pod_spec, serves, text,
};
use crate::failure::{Failure, Result};
use crate::manifest;

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
pub(super) const DEPLOYMENT: &str = "Deployment";
pub(super) const JOB: &str = "Job";
pub(super) const POD: &str = "Pod";
pub(super) const SECRET: &str = "Secret";
pub(super) const SERVICE: &str = "Service";
pub(super) const STATEFUL_SET: &str = "StatefulSet";

/// The values of the label `app`.
pub(super) const GATEWAY: &str = "pi-gateway";
pub(super) const HOOK: &str = "pi-check";
pub(super) const NODE: &str = "pi-region";
pub(super) const ROLLOUT: &str = "pi-rollout";

/// Objects of any kinds.
#[derive(Clone, Default)]
pub(super) struct Objects(pub Vec<Value>);

/// What happens to an object, which is named like `secret/pi-node-1`.
pub(super) struct Change {
    pub object: String,
    pub action: Action,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Created,
    Changed,
    Deleted,
}

impl Action {
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Changed => "changed",
            Self::Deleted => "deleted",
        }
    }
}

impl Objects {
    /// Reads YAML documents. `source` names them in the error, which leaves out their text, because
    /// they may be Secrets.
    pub(super) fn parse(yaml: &str, source: &str) -> Result<Self> {
        let documents = manifest::yaml::to_json(yaml)
            .map_err(|why| Failure::local(format!("cannot read {source}: {why}")))?;
        Ok(Self(documents.into_iter().filter(Value::is_object).collect()))
    }

    pub(super) fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    pub(super) fn named(&self, kind: &str, name: &str) -> Option<&Value> {
        self.of_kind(kind).find(|object| name_of(object) == name)
    }

    /// The objects with this label `app`, the oldest first.
    pub(super) fn of_app(&self, kind: &str, app: &str) -> Vec<&Value> {
        let mut found = Vec::from_iter(self.of_kind(kind).filter(|object| label(object, "app") == Some(app)));
        found.sort_by_key(|object| text(&object["metadata"]["creationTimestamp"]));
        found
    }

    /// The objects of a kind of which each node has one, by the node's id.
    pub(super) fn of_nodes(&self, kind: &str) -> BTreeMap<u64, &Value> {
        let with_id = |object| Some((node_of(object)?, object));
        self.of_kind(kind).filter_map(with_id).collect()
    }

    /// The nodes that have a StatefulSet.
    pub(super) fn nodes(&self) -> BTreeSet<u64> {
        self.of_nodes(STATEFUL_SET).into_keys().collect()
    }

    /// The nodes whose StatefulSets start no server.
    pub(super) fn held_nodes(&self) -> BTreeSet<u64> {
        let sets = self.of_nodes(STATEFUL_SET).into_iter();
        sets.filter(|(_, set)| is_held(pod_spec(set))).map(|(id, _)| id).collect()
    }

    /// The nodes whose servers run in ready pods.
    pub(super) fn serving_nodes(&self) -> BTreeSet<u64> {
        self.of_nodes(POD).into_iter().filter(|(_, pod)| serves(pod)).map(|(id, _)| id).collect()
    }

    /// The gateways' Deployment.
    pub(super) fn gateways(&self) -> Option<&Value> {
        self.named(DEPLOYMENT, GATEWAY)
    }

    /// Whether all gateways run their latest template, and are available.
    pub(super) fn are_gateways_done(&self) -> bool {
        self.gateways().is_some_and(|deployment| {
            let count = |field: &str| deployment["status"][field].as_u64().unwrap_or_default();
            let counts = ["replicas", "updatedReplicas", "availableReplicas"].map(count);
            is_observed(deployment) && counts.iter().all(|count| deployment["spec"]["replicas"] == *count)
        })
    }

    /// The image of the oldest ready gateway. A finished Deployment is asked instead of its pods,
    /// because a webhook may give those a mirror's name for the same image.
    pub(super) fn running_gateway_image(&self) -> Option<&str> {
        if self.are_gateways_done() {
            return self.gateways().and_then(|deployment| image(pod_spec(deployment)));
        }
        let oldest = self.of_app(POD, GATEWAY).into_iter().find(|pod| is_ready(pod))?;
        image(&oldest["spec"])
    }

    /// The changes that turn these objects into `wanted`. Only each object's `content` is compared.
    pub(super) fn changes_to(&self, wanted: &Self, content: fn(&Value) -> &Value) -> Vec<Change> {
        let change = |object: &Value, action| Change {
            object: format!("{}/{}", text(&object["kind"]).to_lowercase(), name_of(object)),
            action,
        };

        let mut changes = Vec::new();
        for new in &wanted.0 {
            match self.named(text(&new["kind"]), name_of(new)) {
                None => changes.push(change(new, Action::Created)),
                Some(old) if content(old) != content(new) => changes.push(change(new, Action::Changed)),
                Some(_) => {}
            }
        }
        let deleted = self.0.iter().filter(|old| wanted.named(text(&old["kind"]), name_of(old)).is_none());
        changes.extend(deleted.map(|old| change(old, Action::Deleted)));
        changes
    }
}

/// The id of the node that an object belongs to.
pub(super) fn node_of(object: &Value) -> Option<u64> {
    label(object, Kubernetes::NODE_LABEL)?.parse().ok()
}
