//! A region that starts empty after the first operator has left.

use std::fs;

use pi_e2e::{CommandOutput, Exit, Generated, Pi, US, assert_has};

use super::{assert_fails, assert_refused, assert_succeeds};
use crate::machines::phrases::OPERATOR_UNCHECKED;

const ONE_REGION: &str = "nodes.1 = '@1'";
const TWO_REGIONS: &str = "nodes.1 = '@1'\n[regions.eu-west1]\nnodes.1 = '@2'";

async fn form(pi: &Pi, cluster: &Generated, options: &[&str]) -> CommandOutput {
    pi.run(&[&["cluster", "form", "-f", &cluster.file(), "--wait=2m"], options].concat()).await.unwrap()
}

/// A formed region whose `config` has Bob's credential, and `pi` with the first operator's.
async fn taken_over_by_bob() -> (Generated, Pi) {
    let cluster = Generated::started(ONE_REGION).await.unwrap();
    let pi = cluster.operator();
    assert_succeeds(&form(&pi, &cluster, &[]).await, "formed");
    fs::copy(cluster.path("config"), cluster.path("first")).unwrap();

    let bob = cluster.path("bob.yaml").display().to_string();
    pi.ok(&["credential", "create", "bob", "--operator", "--output", &bob]).await;
    pi.ok(&["config", "set-credentials", "root", "--from-file", &bob]).await;
    let first = Pi::with_config(cluster.path("first"));
    (cluster, first)
}

/// Asserts that `generate` succeeds, keeps the configured operator, and warns with `cause`.
async fn assert_kept_unchecked(cluster: &Generated, options: &[&str], cause: &str) {
    let configured = || fs::read_to_string(cluster.path("keys/operator.toml")).unwrap();
    let before = configured();

    let generated = cluster.generate(options).await.unwrap();
    assert_succeeds(&generated, "replace the configured operator");
    generated.reports(&format!("warning: {OPERATOR_UNCHECKED}")).reports(cause);
    assert_eq!(configured(), before);
}

async fn assert_unknown(pi: &Pi, region: &str) {
    assert_fails(&pi.run(&["credential", "list", "-r", region]).await.unwrap(), "credential");
}

#[tokio::test]
async fn a_new_region_does_not_trust_a_disabled_or_deleted_first_operator() {
    for verb in ["disable", "delete"] {
        let (mut cluster, first) = taken_over_by_bob().await;
        cluster.operator().ok(&["credential", verb, "operator"]).await;
        cluster.write_file(TWO_REGIONS).unwrap();

        // `config` still has the first operator.
        fs::rename(cluster.path("config"), cluster.path("bob")).unwrap();
        fs::copy(cluster.path("first"), cluster.path("config")).unwrap();
        assert_refused(&cluster, &["--new"], "config set-credentials root").await;
        fs::rename(cluster.path("bob"), cluster.path("config")).unwrap();

        assert_succeeds(&cluster.generate(&["--new"]).await.unwrap(), "Replaced the operator");
        cluster.roll_out(&[]).await.unwrap();
        assert_succeeds(&form(&cluster.operator(), &cluster, &[]).await, "region/eu-west1 formed");
        assert_unknown(&first, "eu-west1").await;
    }
}

#[tokio::test]
async fn an_enabled_first_operator_stays_configured_and_form_names_it() {
    let (mut cluster, first) = taken_over_by_bob().await;
    cluster.write_file(TWO_REGIONS).unwrap();
    let generated = cluster.generate(&["--new"]).await.unwrap();
    assert!(!generated.exits(Exit::Success).err.contains(OPERATOR_UNCHECKED), "{generated:#?}");
    cluster.roll_out(&["--new"]).await.unwrap();

    let new_region = ["-r", "eu-west1"];
    assert_fails(&form(&cluster.operator(), &cluster, &new_region).await, "keys/operator.toml");
    assert_succeeds(&form(&first, &cluster, &new_region).await, "region/eu-west1 formed");
}

#[tokio::test]
async fn if_no_region_answers_the_operator_stays_until_it_is_replaced_as_the_warning_advises() {
    let (mut cluster, first) = taken_over_by_bob().await;
    cluster.operator().ok(&["credential", "disable", "operator"]).await;
    cluster.wipe(1).unwrap();

    // No region can confirm that the credential of `config` is an enabled operator's.
    assert_kept_unchecked(&cluster, &["--format", "1"], "no region has answered").await;

    // The steps of the guide.
    fs::copy(cluster.path("bob.yaml"), cluster.path("keys/root.yaml")).unwrap();
    fs::remove_file(cluster.path("keys/operator.toml")).unwrap();
    cluster.roll_out(&["--format", "1"]).await.unwrap();
    assert_succeeds(&form(&cluster.operator(), &cluster, &["--again", "-r", US]).await, "formed");
    assert_unknown(&first, US).await;
}

#[tokio::test]
async fn a_refused_credential_of_another_operator_gets_a_warning() {
    let (cluster, first) = taken_over_by_bob().await;
    first.ok(&["credential", "disable", "bob"]).await;
    cluster.write_file(TWO_REGIONS).unwrap();

    assert_kept_unchecked(&cluster, &["--new"], "a region refuses the credential of `config`").await;
}

#[tokio::test]
async fn the_configured_operator_itself_gets_a_warning_if_no_region_can_confirm_it() {
    let (mut cluster, _) = taken_over_by_bob().await;
    fs::copy(cluster.path("first"), cluster.path("config")).unwrap();
    cluster.wipe(1).unwrap();
    assert_kept_unchecked(&cluster, &["--format", "1"], "there is no other region to ask").await;

    cluster.write_file(TWO_REGIONS).unwrap();
    assert_kept_unchecked(&cluster, &["--new"], "no region has answered").await;
}

#[tokio::test]
async fn a_config_without_a_key_gets_a_warning() {
    let (cluster, _) = taken_over_by_bob().await;
    fs::write(cluster.path("config"), "kind: Config\n").unwrap();
    cluster.write_file(TWO_REGIONS).unwrap();

    assert_kept_unchecked(&cluster, &["--new"], "no region has answered").await;
}

#[tokio::test]
async fn a_disabled_operator_in_config_does_not_stop_a_move_to_new_machines() {
    let (mut cluster, first) = taken_over_by_bob().await;
    cluster.write_file(TWO_REGIONS).unwrap();
    cluster.roll_out(&["--new"]).await.unwrap();
    assert_succeeds(&form(&first, &cluster, &["-r", "eu-west1"]).await, "formed");
    cluster.operator().ok(&["credential", "disable", "operator", "-r", US]).await;

    fs::copy(cluster.path("first"), cluster.path("config")).unwrap();
    cluster.write_file("nodes.1 = '@1'\n[regions.eu-west1]\nnodes.2 = '@3'\nremoved = [1]").unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "if region eu-west1 is formed again");
}

#[tokio::test]
async fn no_region_is_formed_by_an_operator_that_another_region_has_disabled() {
    let (mut cluster, first) = taken_over_by_bob().await;
    cluster.write_file(TWO_REGIONS).unwrap();
    cluster.roll_out(&["--new"]).await.unwrap();
    cluster.operator().ok(&["credential", "disable", "operator", "-r", US]).await;

    for options in [&["-r", "eu-west1"][..], &["-r", "eu-west1", "--again"]] {
        assert_fails(&form(&first, &cluster, options).await, "which us-central1 has disabled");
    }
    let by_hand = "cluster form -r eu-west1 --node=1=127.0.0.1:1,127.0.0.1:2";
    assert_has(&first.line(by_hand, Exit::Error).await, &["which us-central1 has disabled"]);

    // The steps of the guide.
    fs::copy(cluster.path("bob.yaml"), cluster.path("keys/root.yaml")).unwrap();
    fs::remove_file(cluster.path("keys/operator.toml")).unwrap();
    cluster.wipe(2).unwrap();
    cluster.roll_out(&["--new"]).await.unwrap();
    assert_succeeds(&form(&cluster.operator(), &cluster, &["-r", "eu-west1"]).await, "eu-west1 formed");
    assert_unknown(&first, "eu-west1").await;
}
