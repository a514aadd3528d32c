//! The state of a region's namespace, as the hook's rules see it. The hook reads it with its own
//! client, and `pi cluster deploy` with kubectl.

use std::collections::{BTreeMap, BTreeSet};

use pi_cluster_file::Region;
use pi_cluster_file::plan::Observed;
use pi_cluster_file::stages::Stages;
use serde_json::Value;

use crate::cluster::workload::{self, CONFIG_ANNOTATION, SEAL_SECRET, annotation, label, text};

/// The nodes' objects as Kubernetes lists them, by the node's id.
#[derive(Default)]
pub(in crate::cluster) struct Listed {
    pub stateful_sets: BTreeMap<u64, Value>,
    pub pods: BTreeMap<u64, Value>,
    pub claims: BTreeMap<u64, Value>,
}

/// What a region's namespace has before the release is applied. The keys are node ids.
pub(in crate::cluster) struct Deployed {
    pub stateful_sets: BTreeMap<u64, StatefulSet>,
    pub pods: BTreeMap<u64, Pod>,
    /// The nodes that have a volume.
    pub claims: BTreeSet<u64>,
    /// The cluster that the Jobs' credential names, in the Secret `pi-rollout`.
    pub cluster_name: Option<String>,
    /// The members as the leader reports them, or why it does not answer.
    pub leader: Result<Observed, String>,
}

/// A node's StatefulSet.
pub(in crate::cluster) struct StatefulSet {
    pub region: Option<String>,
    /// The ids of the present and the retired CAs.
    /// Stored data: a StatefulSet of the chart 0.14.0 or earlier has none.
    pub ca_ids: BTreeSet<String>,
    /// The node's configuration, in TOML.
    pub config: Option<String>,
    /// The size of the node's volume.
    pub storage: String,
    /// The class of that volume. Empty for the default one.
    pub storage_class: String,
    /// The name of the Secret with the seal keys. `None` with a KMS.
    pub seal_secret: Option<String>,
    pub seal_stages: Option<Stages>,
}

/// A node's pod.
pub(in crate::cluster) struct Pod {
    /// Whether it is ready, and not held.
    pub serves: bool,
    /// Whether its server has started, and does not wait after a crash.
    pub runs_node: bool,
    /// The configuration with which it has started, in TOML.
    pub config: Option<String>,
}

impl Deployed {
    /// Reads the objects. The result has no cluster's name, and no answer of the leader.
    pub(in crate::cluster) fn new(listed: &Listed) -> Self {
        Self {
            stateful_sets: listed.stateful_sets.iter().map(|(id, set)| (*id, set.into())).collect(),
            pods: listed.pods.iter().map(|(id, pod)| (*id, pod.into())).collect(),
            claims: listed.claims.keys().copied().collect(),
            cluster_name: None,
            leader: Err("the leader was not asked".to_owned()),
        }
    }

    /// The nodes that have a StatefulSet.
    pub(super) fn nodes(&self) -> BTreeSet<u64> {
        self.stateful_sets.keys().copied().collect()
    }

    /// The deployed nodes whose StatefulSets the release deletes.
    pub(super) fn leaving(&self, region: &Region) -> Vec<u64> {
        self.stateful_sets.keys().copied().filter(|id| !region.nodes.contains_key(id)).collect()
    }

    pub(super) fn serves(&self, id: u64) -> bool {
        self.pods.get(&id).is_some_and(|pod| pod.serves)
    }

    /// Whether the release adds a StatefulSet to the deployed ones, or deletes one.
    pub(super) fn changes_nodes(&self, region: &Region) -> bool {
        !self.stateful_sets.is_empty() && !self.stateful_sets.keys().eq(region.nodes.keys())
    }
}

impl From<&Value> for StatefulSet {
    fn from(set: &Value) -> Self {
        let claim = &set["spec"]["volumeClaimTemplates"][0]["spec"];
        Self {
            region: label(set, "region").map(str::to_owned),
            ca_ids: split_ids(annotation(set, "secrets.pi/ca-ids")),
            config: annotation(&set["spec"]["template"], CONFIG_ANNOTATION).map(str::to_owned),
            storage: text(&claim["resources"]["requests"]["storage"]).to_owned(),
            storage_class: text(&claim["storageClassName"]).to_owned(),
            seal_secret: annotation(set, SEAL_SECRET).map(str::to_owned),
            seal_stages: workload::seal_stages_of(set),
        }
    }
}

impl From<&Value> for Pod {
    fn from(pod: &Value) -> Self {
        Self {
            serves: workload::serves(pod),
            runs_node: workload::runs_node(pod),
            config: annotation(pod, CONFIG_ANNOTATION).map(str::to_owned),
        }
    }
}

/// Reads a list with commas, as the chart writes it.
pub(super) fn split_ids(list: Option<&str>) -> BTreeSet<String> {
    list.unwrap_or_default().split_terminator(',').map(str::to_owned).collect()
}

/// Those of `ids` that the cluster file has in neither `nodes` nor `removed`.
pub(super) fn unlisted<'a>(region: &Region, ids: impl Iterator<Item = &'a u64>) -> Vec<u64> {
    ids.copied().filter(|id| !region.nodes.contains_key(id) && !region.removed.contains(id)).collect()
}
