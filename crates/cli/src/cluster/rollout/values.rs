//! The chart's values as its Jobs get them, in the environment variables `CHART_*`, and the rules
//! for those values. A rule passes if its variable is missing, because an earlier chart or earlier
//! values lack it. [`super::rules`] calls them.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use pi_cluster_file::Region;
use pi_cluster_file::stages::Stages;
use serde::de::DeserializeOwned;

use super::deployed::{Deployed, StatefulSet, split_ids};
use super::restore_steps;
use crate::failure::{Failure, Result};

const KEYS_GUIDE: &str = "/usr/share/doc/pi-secrets/operating/kubernetes-keys.md";
/// How long a new pod may need to get a machine, a volume and its image.
const POD_STARTS_WITHIN: SignedDuration = SignedDuration::from_hours(1);

/// The values of a release that is about to be applied.
pub(in crate::cluster) struct Values {
    /// Whether the value `hold` lists a node.
    pub(super) is_held: bool,
    /// The ids of the present and the retired CAs.
    /// Stored data: values that 0.14.0 generated have none.
    pub(super) ca_ids: BTreeSet<String>,
    storage: Option<String>,
    storage_class: String,
    /// The name of the Secret with the *seal keys*, which protect the region's encryption keys.
    /// `None` with a KMS.
    pub(super) seal_secret: Option<String>,
    /// How far each seal key has come in a rotation, such as new, active or retired.
    /// Stored data: values that 0.5.0 generated do not record this.
    pub(super) seal_stages: Option<Stages>,
    /// Until when each new node may format its volume.
    /// Stored data: values that 0.12.0 generated do not have these times.
    format_until: BTreeMap<u64, Timestamp>,
}

impl Values {
    /// `var` returns a variable of the hook's container by its name.
    pub(in crate::cluster) fn from_variables(var: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let var = |name| var(name).filter(|value| !value.is_empty());
        Ok(Self {
            is_held: var("CHART_HOLD").is_some(),
            ca_ids: split_ids(var("CHART_CA_IDS").as_deref()),
            storage: var("CHART_STORAGE"),
            storage_class: var("CHART_STORAGE_CLASS").unwrap_or_default(),
            seal_secret: var("CHART_SEAL_SECRET"),
            seal_stages: parse_json("sealStages", var("CHART_SEAL_STAGES"))?,
            format_until: format_until(var("CHART_FORMAT_UNTIL"))?,
        })
    }

    /// Whether a StatefulSet has the same seal keys. Their Secret is named by their hash.
    pub(super) fn has_seal_keys_of(&self, set: &StatefulSet) -> bool {
        self.seal_secret.is_some() && set.seal_secret == self.seal_secret
    }
}

/// Reads a value below `generated`, which the chart passes as JSON.
fn parse_json<T: DeserializeOwned>(name: &str, json: Option<String>) -> Result<Option<T>> {
    serde_json::from_str(json.as_deref().unwrap_or("null")).map_err(|cause| malformed(name, &cause))
}

fn format_until(json: Option<String>) -> Result<BTreeMap<u64, Timestamp>> {
    const NAME: &str = "formatUntil";
    let times: BTreeMap<u64, String> = parse_json(NAME, json)?.unwrap_or_default();
    times
        .into_iter()
        .map(|(id, time)| Ok((id, time.parse().map_err(|cause| malformed(NAME, &cause))?)))
        .collect()
}

/// A malformed value is refused, because a rule would pass without it.
fn malformed(name: &str, cause: &dyn std::error::Error) -> Failure {
    Failure::local(format!("cannot read the value `generated.{name}`: {cause}"))
        .no_effect()
        .advise("Do not edit the generated values. To write them again: `pi cluster deploy -f cluster.toml`")
}

/// Refuses another size or class of the volumes, because a StatefulSet's claim template cannot
/// change. The chart's templates check that too, with Helm's `lookup`, but that function returns
/// nothing when Argo CD renders them.
pub(super) fn check_volumes(region: &Region, release: &Values, deployed: &Deployed) -> Result {
    let Some(wanted_size) = &release.storage else { return Ok(()) };
    let wanted_class = &release.storage_class;

    for (id, set) in &deployed.stateful_sets {
        let StatefulSet { storage: size, storage_class: class, .. } = set;
        if region.nodes.contains_key(id) && (size != wanted_size || class != wanted_class) {
            return Err(Failure::local(format!(
                "`node.storage` and `node.storageClassName` cannot change: node {id} has {size:?} and \
                 {class:?}, not {wanted_size:?} and {wanted_class:?}"
            ))
            .advise("Set them back. To grow a volume, edit its claim"));
        }
    }
    Ok(())
}

/// Refuses values that undo a step in the rotation of a seal key. Older values could take a key
/// from the nodes that they now need. The chart's templates check that too, but not in a rollback
/// or under Argo CD.
pub(super) fn check_seal_keys(region: &Region, release: &Values, deployed: &Deployed) -> Result {
    if release.seal_secret.is_none() {
        return Ok(());
    }

    for (id, set) in &deployed.stateful_sets {
        // A restore gives up the old nodes' data, so it does not need their keys.
        let is_given_up = release.is_held && !region.nodes.contains_key(id);
        if is_given_up || release.has_seal_keys_of(set) {
            continue;
        }

        let Some(present) = &set.seal_stages else { continue };
        let undone = match &release.seal_stages {
            Some(wanted) => present.undone_by(wanted, "seal key"),
            None => Some("has other seal keys, in values of an earlier version".to_owned()),
        };
        if let Some(undone) = undone {
            return Err(Failure::local(format!("the release {undone}")).no_effect().advise(format!(
                "First check that this is the right Kubernetes context. Get the latest cluster file and \
                 `keys`, and run `pi cluster deploy -f cluster.toml`. If there is no later copy, or the \
                 release was installed with the wrong keys, see {KEYS_GUIDE}.\n\
                 {}",
                restore_steps(region)
            )));
        }
    }
    Ok(())
}

/// Refuses to give up a running voter for a new node that could not start. A new node may format
/// its volume only for 24 hours after `pi-region generate`, and a commit can wait longer than that
/// for its review.
pub(super) fn check_new_nodes_can_start(
    region: &Region,
    release: &Values,
    deployed: &Deployed,
    now: Timestamp,
) -> Result {
    let (mut causes, mut options) = (Vec::new(), Vec::new());
    for id in region.nodes.keys() {
        let Some(&until) = release.format_until.get(id) else { continue };
        let is_member = deployed.leader.as_ref().is_ok_and(|seen| seen.members.contains_key(id));
        let is_formatted = is_member || deployed.pods.get(id).is_some_and(|pod| pod.runs_node);
        if !is_formatted && until < now + POD_STARTS_WITHIN {
            causes.push(format!("the new node {id} may format its volume only until {until}"));
            options.push(format!("--format {}/{id}", region.name));
        }
    }
    if causes.is_empty() {
        return Ok(());
    }

    let (name, options) = (&region.name, options.join(" "));
    let command = if release.is_held {
        format!(
            "If you still want to restore the region: `pi cluster restore -f cluster.toml -r {name} BACKUP`"
        )
    } else {
        format!("Run `pi cluster deploy -f cluster.toml {options}`")
    };
    Err(Failure::local(format!(
        "the release removes a running voter, but {}. That is 24 hours after its files were generated, and \
         at least one hour must be left",
        causes.join(", and ")
    ))
    .no_effect()
    .advise(format!(
        "\n{command}. If you run Helm yourself, run `pi-region generate cluster.toml {options}`, apply \
         {name}/secrets.yaml, and use the new {name}/values.yaml"
    )))
}
