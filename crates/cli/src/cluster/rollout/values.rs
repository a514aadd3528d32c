//! The checks of the chart's values, which the chart passes to its Jobs in the environment
//! variables `CHART_*`. A check passes if its variable is missing, because an earlier chart or
//! earlier values lack it. The checks of the nodes' ids are in the parent module and in `held`.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use pi_cluster_file::Region;
use pi_cluster_file::plan::{self, Observed};
use pi_cluster_file::stages::Stages;

use super::RESTORE_STEPS;
use super::pods::{Namespace, STATEFUL_SETS};
use crate::context::Context;
use crate::failure::{Failure, Result};

const KEYS_GUIDE: &str = "/usr/share/doc/pi-secrets/operating/kubernetes-keys.md";
/// How long a new pod may need to get a machine, a volume and its image.
const POD_STARTS_WITHIN: SignedDuration = SignedDuration::from_hours(1);

/// Whether the value `hold` lists a node.
pub(super) fn holds_a_node(cx: &Context) -> bool {
    cx.var("CHART_HOLD").is_some()
}

/// Refuses another size or class of the volumes, because a StatefulSet's claim template cannot
/// change. The chart's templates check that too, with Helm's `lookup`, but that function returns
/// nothing when Argo CD renders them.
pub(super) async fn check_volumes(namespace: &Namespace, region: &Region, cx: &Context) -> Result {
    let Some(wanted_size) = cx.var("CHART_STORAGE") else { return Ok(()) };
    let wanted_class = cx.var("CHART_STORAGE_CLASS").unwrap_or_default();

    for (id, set) in namespace.list(STATEFUL_SETS).await? {
        let claim = &set["spec"]["volumeClaimTemplates"][0]["spec"];
        let size = claim["resources"]["requests"]["storage"].as_str().unwrap_or_default();
        let class = claim["storageClassName"].as_str().unwrap_or_default();
        if region.nodes.contains_key(&id) && (size != wanted_size || class != wanted_class) {
            return Err(Failure::local(format!(
                "`node.storage` and `node.storageClassName` cannot change: node {id} has {size:?} and \
                 {class:?}, not {wanted_size:?} and {wanted_class:?}. Set them back. To grow a volume, edit \
                 its claim"
            )));
        }
    }
    Ok(())
}

/// Refuses Helm values that undo a step in the rotation of a *seal key*, which protects the
/// region's encryption keys. Older values could take a key from the nodes that they now need. The
/// chart's templates check that too, but not in a rollback or under Argo CD.
pub(super) async fn check_seal_keys(namespace: &Namespace, region: &Region, cx: &Context) -> Result {
    let Some(secret) = cx.var("CHART_SEAL_SECRET") else { return Ok(()) };
    // A key's *stage* is how far it has come in a rotation, such as new, active or retired.
    // Compatibility with 0.5.0: its chart values do not record stages, so `wanted` is `None` for
    // them.
    let wanted = parse_stages(cx.var("CHART_SEAL_STAGES"));

    for (id, set) in namespace.list(STATEFUL_SETS).await? {
        // A restore gives up the old nodes' data, so it does not need their keys.
        if holds_a_node(cx) && !region.nodes.contains_key(&id) {
            continue;
        }

        // The Secret is named by the hash of its seal keys, so the same name means the same keys.
        let annotations = &set["metadata"]["annotations"];
        if annotations["secrets.pi/seal-secret"] == secret {
            continue;
        }

        let Some(present) = parse_stages(annotations["secrets.pi/seal-stages"].as_str()) else { continue };
        let undone = match &wanted {
            Some(wanted) => present.undone_by(wanted, "seal key"),
            None => Some("has other seal keys, in values of an earlier version".to_owned()),
        };
        if let Some(undone) = undone {
            return Err(Failure::local(format!(
                "the release {undone}, so nothing was changed. Get the latest cluster file and `keys`, run \
                 `pi-region generate FILE`, and upgrade with its values. If the release was installed with \
                 the wrong keys, uninstall it first. For that, or if there is no later copy, see {KEYS_GUIDE}. \
                 {RESTORE_STEPS}"
            )));
        }
    }
    Ok(())
}

fn parse_stages(json: Option<&str>) -> Option<Stages> {
    serde_json::from_str(json?).ok()
}

/// Refuses to give up a running voter for a new node that could not start. A new node may format
/// its volume only for 24 hours after `pi-region generate`, and a commit can wait longer than that
/// for its review.
pub(super) async fn check_new_nodes_can_start(
    namespace: &Namespace,
    region: &Region,
    seen: &Observed,
    cx: &Context,
) -> Result {
    let loses_a_voter = plan::leaving(region, seen).iter().any(|(_, member)| member.is_voter && member.is_up);
    if !loses_a_voter || holds_a_node(cx) {
        return Ok(());
    }

    // Compatibility with 0.12.0: its values do not have these times.
    let json = cx.var("CHART_FORMAT_UNTIL").unwrap_or_default();
    let format_until: BTreeMap<u64, String> = serde_json::from_str(json).unwrap_or_default();
    let pods_start_by = Timestamp::now() + POD_STARTS_WITHIN;

    let (mut causes, mut late_nodes) = (Vec::new(), Vec::new());
    for (id, pod) in namespace.pods(region).await? {
        let Some(until) = format_until.get(&id).and_then(|time| time.parse::<Timestamp>().ok()) else {
            continue;
        };
        let is_formatted = seen.members.contains_key(&id) || pod.runs_node;
        if !is_formatted && until < pods_start_by {
            causes.push(format!("the new node {id} may format its volume only until {until}"));
            late_nodes.push(format!("{}/{id}", region.name));
        }
    }

    if causes.is_empty() {
        return Ok(());
    }
    Err(Failure::local(format!(
        "the release removes a running voter, but {}. That is 24 hours after `pi-region generate`, and at \
         least one hour must be left. Nothing was changed. Run `pi-region generate cluster.toml --format {}`, \
         apply {name}/secrets.yaml, and roll out or commit the new {name}/values.yaml",
        causes.join(", and "),
        late_nodes.join(" --format "),
        name = region.name
    )))
}
