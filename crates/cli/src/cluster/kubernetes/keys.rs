//! Compares the operator's directory `keys` with the keys in a region's namespace. Servers load a
//! changed Secret by themselves, so no hook can refuse one: these checks must come first.
//!
//! A key's *stage* is how far it has come in a rotation, such as new, active or retired. The
//! Secrets' annotations have the stages of the CAs, and those of the StatefulSets the seal keys'.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_auth::pki::Description;
use pi_cluster_file::stages::Stages;
use pi_cluster_file::{Kubernetes, Region};
use serde_json::Value;

use super::GUIDES;
use super::kubectl::Kubectl;
use super::objects::{Change, Objects, STATEFUL_SET};
use crate::cluster::file::ClusterFile;
use crate::cluster::pi_region;
use crate::cluster::workload::{SEAL_SECRET, annotation, label, name_of, seal_stages_of, text};
use crate::context::unreadable;
use crate::failure::{Failure, Result};

/// The Secret that shows the namespace's CAs. Those of removed nodes keep earlier annotations.
pub(super) const GATEWAY_SECRET: &str = "pi-gateway-keys";

/// The keys that are rotated.
#[derive(Clone, Copy)]
enum Kind {
    Ca,
    SealKey,
}

/// How the directory `keys` relates to the namespace. The texts say what it would undo.
pub(super) enum Direction {
    /// It undoes nothing.
    Forward,
    /// It undoes only what `pi-region rotate KEY abandon` has undone.
    Back(String),
    Outdated(String),
}

/// The stages of the CAs in the namespace. Empty if it has no Secrets yet.
pub(super) async fn installed_cas(kubectl: &Kubectl) -> Result<Stages> {
    Ok(kubectl.get(&["secret", GATEWAY_SECRET]).await?.first().map(cas_of).unwrap_or_default())
}

fn cas_of(secret: &Value) -> Stages {
    let annotations = secret["metadata"]["annotations"].as_object().into_iter().flatten();
    let stage = |(name, stage): (&String, &Value)| {
        let id = name.strip_prefix(Kubernetes::CA_ANNOTATION)?;
        Some((id.to_owned(), serde_json::from_value(stage.clone()).ok()?))
    };
    let recorded = Stages(annotations.filter_map(stage).collect());
    if !recorded.0.is_empty() {
        return recorded;
    }

    // Stored data: the Secrets of 0.5.0 have no annotations.
    let pem = BASE64.decode(text(&secret["data"]["ca.crt"])).unwrap_or_default();
    let ids = Vec::from_iter(Description::all(&String::from_utf8_lossy(&pem)).map(|ca| ca_name(ca.ca_id())));
    Stages::default().holding(&ids)
}

/// A CA's id as the annotations have it.
fn ca_name(id: u64) -> String {
    format!("{id:016x}")
}

/// Refuses a namespace that runs another region, or whose CAs are all unknown to `keys`.
pub(super) fn check_same_installation(
    file: &ClusterFile<'_>,
    region: &Region,
    kubectl: &Kubectl,
    objects: &Objects,
    cas: &Stages,
) -> Result {
    let sets = objects.of_nodes(STATEFUL_SET);
    let other_region =
        sets.values().filter_map(|set| label(set, "region")).find(|it| *it != region.name.as_str());
    let knows_a_ca =
        cas.0.is_empty() || file.known_cas().into_iter().any(|id| cas.get(&ca_name(id)).is_some());

    let found = match other_region {
        Some(other) => format!("runs region {other}, and not {}", region.name),
        None if knows_a_ca => return Ok(()),
        None => format!("belongs to another installation: it trusts no CA of {}", file.keys().dir.display()),
    };
    Err(Failure::local(format!("{kubectl} {found}")).no_effect().advise(format!(
        "\nIf that is the wrong Kubernetes cluster, set `kubernetes.context` below [regions.{}], or add \
         --kube-context NAME. If it is the right one, run the command in the directory with that \
         installation's `keys`.\n\
         If the namespace has got the wrong keys: {GUIDES}/kubernetes-keys.md#repair-a-wrong-installation",
        region.name
    )))
}

/// Compares the CAs of the namespace with those of the Secrets that were generated below `dir`.
pub(super) async fn ca_direction(
    file: &ClusterFile<'_>,
    region: &Region,
    kubectl: &Kubectl,
    dir: &Path,
) -> Result<Direction> {
    let wanted =
        generated_secrets(region, dir)?.named("Secret", GATEWAY_SECRET).map(cas_of).unwrap_or_default();
    direction(file, region, Kind::Ca, &installed_cas(kubectl).await?, &wanted).await
}

/// Compares the seal keys of these StatefulSets with the values that were generated below `dir`.
pub(super) async fn seal_direction(
    file: &ClusterFile<'_>,
    region: &Region,
    sets: impl Iterator<Item = &Value>,
    dir: &Path,
) -> Result<Direction> {
    let values = read_yaml(&dir.join(region.name.as_str()).join("values.yaml"))?;
    let generated = &values.0[0]["generated"];
    // A region with a KMS has no seal keys.
    let Ok(wanted) = serde_json::from_value(generated["sealStages"].clone()) else {
        return Ok(Direction::Forward);
    };

    // The Secret is named by the hash of its seal keys, so the same name means the same keys.
    for set in sets.filter(|set| annotation(set, SEAL_SECRET) != generated["sealSecret"].as_str()) {
        let Some(present) = seal_stages_of(set) else { continue };
        match direction(file, region, Kind::SealKey, &present, &wanted).await? {
            Direction::Forward => {}
            backward => return Ok(backward),
        }
    }
    Ok(Direction::Forward)
}

async fn direction(
    file: &ClusterFile<'_>,
    region: &Region,
    kind: Kind,
    present: &Stages,
    wanted: &Stages,
) -> Result<Direction> {
    let (word, noun) = match kind {
        Kind::Ca => ("ca", "CA"),
        Kind::SealKey => ("seal-key", "seal key"),
    };
    let Some(undone) = present.undone_by(wanted, noun) else { return Ok(Direction::Forward) };

    let present = serde_json::to_string(present).expect("stages are strings");
    let mut describe = pi_region::command();
    describe.args(["describe", "steps-back", word, region.name.as_str(), &present, "--"]).arg(file.path);
    let printed = pi_region::run(&mut describe).await?;
    let after_steps_back: Stages = pi_region::description(&printed)?;

    let is_abandoned = after_steps_back.undone_by(wanted, noun).is_none();
    Ok(if is_abandoned { Direction::Back(undone) } else { Direction::Outdated(undone) })
}

/// The file with a region's Secrets. `dir` is the cluster file's directory, or a preview's.
pub(super) fn secrets_file(region: &Region, dir: &Path) -> PathBuf {
    dir.join(region.name.as_str()).join("secrets.yaml")
}

fn generated_secrets(region: &Region, dir: &Path) -> Result<Objects> {
    read_yaml(&secrets_file(region, dir))
}

fn read_yaml(path: &Path) -> Result<Objects> {
    let yaml = pi_runtime::files::read_text(path).map_err(unreadable(path.display()))?;
    Objects::parse(&yaml, &path.display().to_string())
}

/// How the Secrets that were generated below `dir` differ from the namespace's.
pub(super) async fn changed_secrets(kubectl: &Kubectl, region: &Region, dir: &Path) -> Result<Vec<Change>> {
    let wanted = generated_secrets(region, dir)?;
    let names = ["secrets"].into_iter().chain(wanted.0.iter().map(name_of));
    let present = Objects(kubectl.get(&Vec::from_iter(names)).await?);
    Ok(present.changes_to(&wanted, |secret| &secret["data"]))
}
