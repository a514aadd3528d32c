//! The state of a region's namespace, as the hook's rules see it. The hook reads it with its own
//! client, and `pi cluster deploy` with kubectl.

use std::collections::{BTreeMap, BTreeSet};

use pi_cluster_file::Region;
use pi_cluster_file::plan::Observed;
use serde_json::Value;

use crate::cluster::workload::serves;

/// What a region's namespace has before the release is applied. The keys are node ids.
pub(in crate::cluster) struct Deployed {
    pub stateful_sets: BTreeMap<u64, Value>,
    pub pods: BTreeMap<u64, Value>,
    /// The nodes that have a volume.
    pub claims: BTreeSet<u64>,
    /// The cluster that the Jobs' credential names, in the Secret `pi-rollout`.
    pub cluster_name: Option<String>,
    /// The members as the leader reports them, or why it does not answer.
    pub leader: Result<Observed, String>,
}

impl Deployed {
    /// The nodes that have a StatefulSet.
    pub(super) fn nodes(&self) -> BTreeSet<u64> {
        self.stateful_sets.keys().copied().collect()
    }

    /// The deployed nodes whose StatefulSets the release deletes.
    pub(super) fn leaving(&self, region: &Region) -> Vec<u64> {
        self.stateful_sets.keys().copied().filter(|id| !region.nodes.contains_key(id)).collect()
    }

    pub(super) fn serves(&self, id: u64) -> bool {
        self.pods.get(&id).is_some_and(serves)
    }

    /// Whether the release adds a StatefulSet to the deployed ones, or deletes one.
    pub(super) fn changes_nodes(&self, region: &Region) -> bool {
        !self.stateful_sets.is_empty() && !self.stateful_sets.keys().eq(region.nodes.keys())
    }
}

/// Those of `ids` that the cluster file has in neither `nodes` nor `removed`.
pub(super) fn unlisted<'a>(region: &Region, ids: impl Iterator<Item = &'a u64>) -> Vec<u64> {
    ids.copied().filter(|id| !region.nodes.contains_key(id) && !region.removed.contains(id)).collect()
}
