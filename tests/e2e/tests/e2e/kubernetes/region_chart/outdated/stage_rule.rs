//! The rule that no key goes back exists three times: in `crates/cluster-file/src/stages.rs`, as a
//! template in the chart's `validate.yaml`, and in CEL in its `protect-ca.yaml`. This file compares
//! their verdicts. The parent module tests real rotations.

use pi_cluster_file::stages::Stage::{Active, New, Replaced, Restored, Retired, Spare};
use pi_cluster_file::stages::{Stage, Stages};
use pi_e2e::eventually;
use serde_json::{Map, Value, json};

use super::OUTDATED_SECRETS;
use crate::kubernetes::region_chart::fixture::Release;
use crate::kubernetes::region_chart::templates::{SealKeyChange, refuses_seal_keys};

/// The ids of the two keys. The first is the active one before each change.
const KEYS: [&str; 2] = ["first", "second"];
/// What the key beside the active one can be. `None` is a key that is not listed.
const INACTIVE: [Option<Stage>; 6] =
    [None, Some(Spare), Some(New), Some(Replaced), Some(Retired), Some(Restored)];

fn stages(of_keys: [Option<Stage>; 2]) -> Stages {
    let listed = KEYS.iter().zip(of_keys).filter_map(|(id, stage)| Some(((*id).to_owned(), stage?)));
    Stages(listed.collect())
}

/// The annotations that `pi-region generate` gives a Secret. A null deletes one in a patch.
fn ca_annotations(stages: &Stages) -> Map<String, Value> {
    KEYS.iter().map(|id| (format!("ca.secrets.pi/{id}"), json!(stages.get(id)))).collect()
}

/// The `generated` values with the stages `wanted`, for nodes that have other seal keys.
fn seal_key_change(generated: &Value, present: &Stages, wanted: &Stages) -> SealKeyChange {
    let mut values = generated.clone();
    values["sealStages"] = json!(wanted);
    SealKeyChange { deployed: json!({"sealSecret": "pi-seal-other", "sealStages": present}), wanted: values }
}

impl Release {
    /// Records `present` as the stages of the CAs in the Secret `cas`.
    async fn record(&self, present: &Stages) {
        // The policy accepts any annotations while the content stays the same.
        let patch = json!({"metadata": {"annotations": ca_annotations(present)}});
        self.kube.patch(&format!("{}/cas", self.secrets_path()), &patch).await.unwrap();
    }

    fn secrets_path(&self) -> String {
        format!("/api/v1/namespaces/{}/secrets", self.namespace)
    }

    async fn policy_refuses(&self, wanted: &Stages) -> bool {
        let patch =
            json!({"metadata": {"annotations": ca_annotations(wanted)}, "stringData": {"ca": "other"}});
        let path = format!("{}/cas?dryRun=All", self.secrets_path());
        let Err(error) = self.kube.patch(&path, &patch).await else { return false };

        assert!(error.to_string().contains(OUTDATED_SECRETS), "{error}");
        true
    }
}

/// A record has exactly one active key, so two keys are the fewest that take each of the 49 steps
/// between the six stages and no stage. They also show which steps excuse those of another key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_programs_the_template_and_the_policy_refuse_the_same_steps() {
    let Some(release) = Release::new().await else { return };
    release.kube.post(&release.secrets_path(), &json!({"metadata": {"name": "cas"}})).await.unwrap();
    release.helm("install", &["--set=protectCa=true"]).await.succeeded();

    let first_is_active = INACTIVE.map(|second| stages([Some(Active), second]));
    let second_is_active = INACTIVE.map(|first| stages([first, Some(Active)]));
    let all_wanted = [&first_is_active[..], &second_is_active].concat();

    release.record(&stages([Some(Active), None])).await;
    let unknown_ca = stages([None, Some(Active)]);
    let is_loaded = || async { release.policy_refuses(&unknown_ca).await.then_some(()) };
    eventually("the API server has loaded the policy", is_loaded).await.unwrap();

    let steps = first_is_active.iter().flat_map(|present| all_wanted.iter().map(move |it| (present, it)));
    let generated = release.generated();
    let changes = steps.clone().map(|(present, wanted)| seal_key_change(&generated, present, wanted));
    let of_template = refuses_seal_keys(changes).await;

    let mut disagreements = Vec::new();
    for ((present, wanted), template) in steps.zip(of_template) {
        let programs = present.undone_by(wanted, "key").is_some();
        release.record(present).await;
        let policy = release.policy_refuses(wanted).await;
        if (template, policy) != (programs, programs) {
            disagreements.push(format!(
                "{present:?} to {wanted:?}: programs {programs}, template {template}, policy {policy}"
            ));
        }
    }
    assert!(disagreements.is_empty(), "the copies do not refuse alike:\n{}", disagreements.join("\n"));
}
