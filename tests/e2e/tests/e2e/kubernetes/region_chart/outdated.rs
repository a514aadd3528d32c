//! Outdated values and Secrets take no seal key or CA back.

mod stage_rule;

use std::fs;
use std::process::Command;

use pi_e2e::command::{program, succeed};
use pi_e2e::{Exit, eventually};
use serde_json::{Value, json};

use super::fixture::{Region, Release};
use super::templates::{OUTDATED_VALUES, SealKeyChange, refuses_seal_keys};

const STEPS: [&str; 6] = ["add", "activate", "retire", "add", "activate", "retire"];
/// In the refusal of the chart's admission policy.
const OUTDATED_SECRETS: &str = "secrets.yaml is outdated";

impl Region {
    /// Takes a step in the rotation of a `seal-key` or a `ca`, and generates the files.
    fn rotate(&self, kind: &str, step: &str) {
        succeed(program("pi-region").args(["rotate", kind, step, &self.path("cluster.toml"), "--force"]));
        self.generate_files(&[]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_values_take_a_seal_key_back_and_a_restore_gets_its_key() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    let seal_keys = release.path("keys/regions/us-central1/seal.keys");
    let old_key = fs::read_to_string(&seal_keys).unwrap().lines().last().unwrap().to_owned();

    let mut history = vec![release.generated()];
    for step in STEPS {
        release.rotate("seal-key", step);
        history.push(release.generated());
    }
    each_step_is_accepted_and_all_earlier_values_are_refused(&history).await;

    // Helm finds the stages in the StatefulSets. With a second `-f`, it would merge the stages of
    // the earlier and the current values, so the earlier ones overwrite the file.
    release.helm("upgrade", &["--no-hooks"]).await.succeeded();
    let earlier = json!({"generated": history[STEPS.len() - 1]});
    fs::write(release.path("us-central1/values.yaml"), earlier.to_string()).unwrap();
    release.helm("upgrade", &["--no-hooks"]).await.fails(Exit::Error, OUTDATED_VALUES);
    release.generate(&[]).await;

    fs::write(&seal_keys, fs::read_to_string(&seal_keys).unwrap() + &old_key).unwrap();
    release.generate(&[]).await;
    release.helm("upgrade", &["--no-hooks"]).await.succeeded();
    let keys = release.keys_of(&release.first_node().await).await;
    assert!(keys.iter().any(|(name, text)| name == "seal.keys" && text.ends_with(old_key.as_bytes())));
}

/// `history` has the generated values before the first step, and after each.
async fn each_step_is_accepted_and_all_earlier_values_are_refused(history: &[Value]) {
    let forward = (1..history.len()).map(|to| (to - 1, to));
    let back = (1..history.len()).flat_map(|from| (0..from).map(move |to| (from, to)));
    let moves = Vec::from_iter(forward.chain(back));

    let change = |&(from, to): &(usize, usize)| SealKeyChange {
        deployed: history[from].clone(),
        wanted: history[to].clone(),
    };
    let verdicts = refuses_seal_keys(moves.iter().map(change)).await;
    for ((from, to), is_refused) in moves.into_iter().zip(verdicts) {
        assert_eq!(is_refused, to < from, "from the values of step {from} to those of step {to}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_release_compares_seal_keys_only_with_the_nodes_that_stay() {
    let Some(release) = Release::new().await else { return };
    succeed(Command::new("cp").args(["-a", &release.path("keys"), &release.path("earlier")]));
    release.rotate("seal-key", "add");
    release.helm("install", &[]).await.succeeded();
    fs::remove_dir_all(release.path("keys")).unwrap();
    fs::rename(release.path("earlier"), release.path("keys")).unwrap();

    let file = fs::read_to_string(release.path("cluster.toml")).unwrap();
    for (ids, hold, is_accepted) in [
        ("[11, 12, 13]\nremoved = [1, 2, 10]", "--set-json=hold=[]", false),
        ("[1, 12, 13]\nremoved = [2, 10]", "--set-json=hold=[1]", false),
        ("[11, 12, 13]\nremoved = [1, 2, 10]", "--set-json=hold=[11]", true),
    ] {
        fs::write(release.path("cluster.toml"), file.replace("[1, 2, 10]", ids)).unwrap();
        release.generate(&[]).await;
        let ran = release.helm("upgrade", &["--no-hooks", hold]).await;
        assert_eq!(ran.code == Exit::Success, is_accepted, "{hold}: {ran:?}");
        assert_eq!(ran.err.contains(OUTDATED_VALUES), !is_accepted, "{hold}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_secrets_take_a_ca_back() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    release.helm("upgrade", &["--no-hooks", "--set=protectCa=true"]).await.succeeded();
    let (kube, file) = (&release.kube, release.path("us-central1/secrets.yaml"));

    let mut earlier = Vec::new();
    for step in STEPS {
        earlier.push(fs::read_to_string(&file).unwrap());
        release.rotate("ca", step);
        release.apply_secrets().await;
        let is_refused = || async { kube.apply_as_dry_run(&earlier[0]).await.err() };
        eventually("the API server has loaded the policy", is_refused).await.unwrap();

        let before = release.get("api/v1", "secrets").await["items"].take();
        for secrets in &earlier {
            let refusal = kube.apply(secrets).await.expect_err("earlier Secrets are refused").to_string();
            assert!(refusal.contains(OUTDATED_SECRETS), "after {step}: {refusal}");
        }
        assert!(release.get("api/v1", "secrets").await["items"] == before, "a Secret changed after {step}");
    }
    release.helm("upgrade", &["--no-hooks", "--set=protectCa=true"]).await.succeeded();

    // A file of 0.5.0 has no annotations, and a rollback does not delete the policy.
    kube.helm(&["rollback", "pi", "1", "-n", &release.namespace, "--no-hooks"]).await.unwrap().succeeded();
    let lines: Vec<_> = earlier[5].lines().filter(|line| !line.contains("annotations")).collect();
    let of_0_5_0 = release.path("earlier.yaml");
    fs::write(&of_0_5_0, lines.join("\n")).unwrap();
    kube.kubectl(&["apply", "--server-side", "-f", &of_0_5_0]).await.unwrap().reports(OUTDATED_SECRETS);

    assert!(release.generate(&["--renew"]).await.contains("Issued"));

    // The guide's way back.
    let kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy";
    let policy = format!("pi-ca.{}.pi", release.namespace);
    kube.kubectl(&["delete", kinds, &policy]).await.unwrap().succeeded();
    let is_applied = || async { kube.apply(&earlier[0]).await.ok() };
    eventually("the API server has dropped the policy", is_applied).await.unwrap();
}

#[tokio::test]
async fn protect_ca_or_a_retired_ca_creates_the_admission_policy() {
    let Some(region) = Region::new() else { return };
    let served = "--api-versions=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy";

    // 0.6.0 generated `hasRotatedCa`.
    for (options, expected) in
        [(&["--set=generated.hasRotatedCa=true", served][..], 0), (&["--set=protectCa=true"], 2)]
    {
        let rendered = region.template(options).await.succeeded();
        assert_eq!(rendered.matches("kind: ValidatingAdmissionPolicy").count(), expected, "{options:?}");
        assert_eq!(rendered.matches("argocd.argoproj.io/sync-options: Prune=false").count(), expected);
    }

    let has_policy = async |option| {
        region.template(&[option]).await.succeeded().contains("kind: ValidatingAdmissionPolicy")
    };
    for step in ["add", "activate", "retire"] {
        succeed(program("pi-region").args(["rotate", "ca", step, &region.path("cluster.toml"), "--force"]));
        assert_eq!(has_policy("--kube-version=v1.30.2-eks-1552ad0").await, step == "retire", "{step}");
    }
    assert!(!has_policy("--kube-version=1.29.9").await);
    assert!(!has_policy("--set=protectCa=false").await);
}
