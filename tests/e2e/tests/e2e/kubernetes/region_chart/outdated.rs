//! Outdated values and Secrets take no seal key or CA back.

mod stage_rule;

use std::fs;
use std::process::Command;

use pi_e2e::command::{program, succeed};
use pi_e2e::{Exit, eventually};

use super::Release;

const STEPS: [&str; 6] = ["add", "activate", "retire", "add", "activate", "retire"];

impl Release {
    /// Saves a generated file as `copy`, takes a step, and rolls it out. Returns the copy's path.
    async fn rotate(&self, kind: &str, step: &str, file: &str, copy: usize) -> String {
        let copy = self.path(&format!("{copy}-{file}"));
        fs::copy(self.path(&format!("us-central1/{file}")), &copy).unwrap();

        succeed(program("pi-region").args(["rotate", kind, step, &self.path("cluster.toml"), "--force"]));
        self.generate(&[]).await;
        self.helm("upgrade", &["--no-hooks", &format!("--set=protectCa={}", kind == "ca")]).await.succeeded();
        copy
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_values_take_a_seal_key_back_and_a_restore_gets_its_key() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    let seal_keys = release.path("keys/regions/us-central1/seal.keys");
    let old_key = fs::read_to_string(&seal_keys).unwrap().lines().last().unwrap().to_owned();

    let mut earlier = Vec::new();
    for step in STEPS {
        earlier.push(release.rotate("seal-key", step, "values.yaml", earlier.len()).await);
        for values in &earlier {
            // Overwrite the current values, which `Release::helm` always passes. With a second
            // `-f`, Helm would merge the key stages of the earlier and the current values.
            let current = release.path("us-central1/values.yaml");
            fs::copy(values, &current).unwrap();
            let ran = release.helm("upgrade", &["--no-hooks"]).await;
            assert!(
                ran.code != Exit::Success && ran.err.contains("the values are outdated"),
                "{values}: {ran:?}"
            );
        }
        release.generate(&[]).await;
    }

    fs::write(&seal_keys, fs::read_to_string(&seal_keys).unwrap() + &old_key).unwrap();
    release.generate(&[]).await;
    release.helm("upgrade", &["--no-hooks"]).await.succeeded();
    let keys = release.keys_of(&release.first_node().await).await;
    assert!(keys.iter().any(|(name, text)| name == "seal.keys" && text.ends_with(old_key.as_bytes())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_release_compares_seal_keys_only_with_the_nodes_that_stay() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    succeed(Command::new("cp").args(["-a", &release.path("keys"), &release.path("earlier")]));
    release.rotate("seal-key", "add", "values.yaml", 0).await;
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
        assert_eq!(ran.err.contains("the values are outdated"), !is_accepted, "{hold}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_secrets_take_a_ca_back() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    let apply = async |file: &str, dry_run| {
        release.kube.kubectl(&["apply", "--server-side", dry_run, "-f", file]).await.unwrap()
    };

    let mut earlier = Vec::new();
    for step in STEPS {
        earlier.push(release.rotate("ca", step, "secrets.yaml", earlier.len()).await);
        let is_refused =
            || async { (apply(&earlier[0], "--dry-run=server").await.code != Exit::Success).then_some(()) };
        eventually("the API server has loaded the policy", is_refused).await.unwrap();

        let before = release.get("api/v1", "secrets").await["items"].take();
        for secrets in &earlier {
            let ran = apply(secrets, "--dry-run=none").await;
            assert!(
                ran.code != Exit::Success && ran.err.contains("secrets.yaml is outdated"),
                "{secrets}: {ran:?}"
            );
        }
        assert!(release.get("api/v1", "secrets").await["items"] == before, "a Secret changed after {step}");
    }

    // A file of 0.5.0 has no annotations, and a rollback does not delete the policy.
    let rollback = ["rollback", "pi", "1", "-n", &release.namespace, "--no-hooks"];
    release.kube.helm(&rollback).await.unwrap().succeeded();
    let text = fs::read_to_string(&earlier[5]).unwrap();
    let lines: Vec<_> = text.lines().filter(|line| !line.contains("annotations")).collect();
    fs::write(&earlier[5], lines.join("\n")).unwrap();
    assert!(apply(&earlier[5], "--dry-run=none").await.err.contains("secrets.yaml is outdated"));

    assert!(release.generate(&["--renew"]).await.contains("Issued"));

    // The guide's way back.
    let kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy";
    let policy = format!("pi-ca.{}.pi", release.namespace);
    release.kube.kubectl(&["delete", kinds, &policy]).await.unwrap().succeeded();
    let is_applied =
        || async { (apply(&earlier[0], "--dry-run=none").await.code == Exit::Success).then_some(()) };
    eventually("the API server has dropped the policy", is_applied).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protect_ca_or_a_retired_ca_creates_the_admission_policy() {
    let Some(release) = Release::new().await else { return };
    let served = "--api-versions=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy";

    // 0.6.0 generated `hasRotatedCa`.
    for (options, expected) in
        [(&["--set=generated.hasRotatedCa=true", served][..], 0), (&["--set=protectCa=true"], 2)]
    {
        let rendered = release.helm("template", options).await.succeeded();
        assert_eq!(rendered.matches("kind: ValidatingAdmissionPolicy").count(), expected, "{options:?}");
        assert_eq!(rendered.matches("argocd.argoproj.io/sync-options: Prune=false").count(), expected);
    }

    let has_policy = async |option| {
        release.helm("template", &[option]).await.succeeded().contains("kind: ValidatingAdmissionPolicy")
    };
    for step in ["add", "activate", "retire"] {
        succeed(program("pi-region").args(["rotate", "ca", step, &release.path("cluster.toml"), "--force"]));
        assert_eq!(has_policy("--kube-version=v1.30.2-eks-1552ad0").await, step == "retire", "{step}");
    }
    assert!(!has_policy("--kube-version=1.29.9").await);
    assert!(!has_policy("--set=protectCa=false").await);
}
