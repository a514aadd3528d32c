//! Follows the guide to renewals. The local registry stands in for ECR, and a script for its
//! credential helper. A run of the CronJob is a process with the pod's arguments and files.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::sync_pod::Pod;
use pi_e2e::{EU, US, assert_has};
use serde_json::json;

use super::block::Reader::{self, Anyone, Operator};
use super::block::{blocks, text_of};
use super::site::{Site, write_executable};

pub const PAGE: &str = "docs/renewing.md";

const HELPER: &str = "docker-credential-ecr-login";
const HOUR: Duration = Duration::from_secs(3_600);

/// Leaves the jobs installed.
pub async fn follow(site: &mut Site) {
    site.must_run(&Reader::admin(), "pi secret delete regcred --purge --all-regions");
    let [create_secret, create_credential] = blocks(PAGE, "Prepare");
    let token = issue_token(site, HOUR);
    site.follow(&create_secret);
    site.follow(&create_credential);
    assert_stored(site, &token);

    // A job replaces a token that has less than half the time of the new one.
    let values = text_of(PAGE, "In Kubernetes", "yaml");
    site.must_run(&Anyone, &format!("cat >values.yaml <<'END'\n{values}END"));
    install_without_a_key(site);
    let token = issue_token(site, 3 * HOUR);
    run_job(site).await;
    assert_stored(site, &token);

    // The same release changes to a key. Each credential's name is unique, so it can be deleted.
    let [install] = blocks(PAGE, "In Kubernetes");
    site.follow(&install);
    site.must_run(&Operator, "pi credential delete acme:renew-keyless --force");
    let token = issue_token(site, 11 * HOUR);
    run_job(site).await;
    assert_stored(site, &token);

    // The job keeps a revoked token, until the reader replaces it.
    let next_token = issue_token(site, 12 * HOUR);
    run_job(site).await;
    assert_stored(site, &token);
    let [replace] = blocks(PAGE, "When the job keeps the stored token");
    site.follow(&replace);
    assert_stored(site, &next_token);
}

pub fn install_without_a_key(site: &mut Site) {
    let [install] = blocks(PAGE, "Without a stored key");
    site.follow(&install);
}

/// Returns a new token in the format of ECR. The helper prints it, and the registry accepts no
/// earlier one.
fn issue_token(site: &Site, lifetime: Duration) -> String {
    let expiry = (SystemTime::now() + lifetime).duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let token = STANDARD.encode(json!({"expiration": expiry.as_secs()}).to_string());
    site.registry.set_password("AWS", &token).unwrap();

    let answer = json!({"Username": "AWS", "Secret": token});
    site.write(&format!("bin/{HELPER}"), &format!("#!/bin/sh\nread -r _\necho '{answer}'\n"));
    token
}

/// Runs the release's CronJob once.
async fn run_job(site: &Site) {
    let jobs = site.kube.get("/apis/batch/v1/namespaces/pi-sync/cronjobs").await.unwrap().unwrap();
    let template = &jobs["items"][0]["spec"]["jobTemplate"]["spec"]["template"];
    let pod = Pod::new(&site.kube, "pi-sync", template).await;

    // The image has the helper, and trusts the registry's CA, as it trusts that of a cloud.
    write_executable(&pod.path(&format!("/usr/bin/{HELPER}")), &site.read(&format!("bin/{HELPER}")));
    let mut words = pod.command();
    words.insert(1, format!("SSL_CERT_FILE={}", site.registry.ca().display()));

    let ran = tokio::process::Command::new("env").args(words).output().await.unwrap();
    assert!(ran.status.success(), "{ran:?}");
}

fn assert_stored(site: &mut Site, token: &str) {
    for region in [US, EU] {
        let get = format!("docker-credential-pi --region {region} get <<<registry.example.com");
        assert_has(&site.must_run(&Reader::admin(), &get), &[token]);
    }
}
