//! `deploy` with the files of an old or a new clone, and the jobs that it leaves unfinished.

use std::fs;

use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, ONE_NODE};
use pi_e2e::ssh::Machines;
use pi_e2e::{Exit, assert_has};

use super::public_certificate::{PUBLIC, create_public_certificate};
use super::{MATCHES, assert_changes_nothing, form, formed, prepend, run, write_with_gateways};

#[tokio::test]
async fn an_old_file_takes_no_name_no_region_and_no_backups() {
    const LOSSES: [&str; 3] = [
        "would lose pi.invalid from its own certificate",
        "the gateways would lose region eu-west1",
        "region us-central1 would no longer take scheduled backups",
    ];

    let Some(machines) = Machines::start().await else { return };
    let cluster = &machines.cluster;
    cluster.write_file(&format!("{ONE_NODE}\n[regions.eu-west1]\nnodes = {{ 1 = '@2' }}")).unwrap();
    prepend(&machines, "gateway_names = ['pi.invalid']");
    form(&machines).await;

    cluster.write_file(&format!("{ONE_NODE}\nsettings.backup.dir = ''")).unwrap();
    for command in ["deploy --dry-run", "deploy"] {
        let refusal = assert_changes_nothing(&machines, command, Exit::Error).await;
        assert_has(&refusal, &LOSSES);
        assert_has(&refusal, &["--force", "the checks have found the 3 problems above"]);
    }

    // Once the file is installed, it needs no --force.
    assert_has(&run(&machines, "deploy --force", Exit::Success).await, &LOSSES);
    run(&machines, "deploy", Exit::Success).await;
}

#[tokio::test]
async fn a_new_clone_deploys_no_public_certificate_unchecked() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    create_public_certificate(&machines).await;
    let choose = |name: &str| fs::copy(cluster.path(name), cluster.path("user.crt")).unwrap();

    choose("leaf.crt");
    cluster.write_file(&format!("{ONE_NODE}\n{PUBLIC}")).unwrap();
    fs::remove_file(cluster.path("config")).unwrap();
    assert_has(&run(&machines, "deploy --dry-run", Exit::Error).await, &["clients would refuse user.crt"]);

    choose("chain.crt");
    fs::rename(cluster.path("trusted.crt"), cluster.path("aside.crt")).unwrap();
    assert_has(
        &assert_changes_nothing(&machines, "deploy", Exit::Error).await,
        &["cannot check", "trusted.crt"],
    );
    cluster.generate(&[]).await.unwrap().succeeded();
    let refusal = assert_changes_nothing(&machines, "deploy", Exit::Error).await;
    run(&machines, "deploy --dry-run --force", Exit::Success).await;

    fs::rename(cluster.path("aside.crt"), cluster.path("trusted.crt")).unwrap();
    assert_has(&refusal, &["`pi --config config config set-cluster pi --certificate-authority trusted.crt`"]);
    let trusted = cluster.path("trusted.crt").display().to_string();
    cluster.operator().ok(&["config", "set-cluster", "pi", "--certificate-authority", &trusted]).await;
    run(&machines, "deploy", Exit::Success).await;
    run(&machines, "restart --gateways", Exit::Success).await;

    choose("other.crt");
    let refusal = assert_changes_nothing(&machines, "deploy", Exit::Error).await;
    assert_has(&refusal, &[&cluster.host(GATEWAY + 1), "from its public certificate"]);

    // A renewal needs no --force to drop a name that the cluster file lacks.
    choose("renewed.crt");
    assert_has(
        &run(&machines, "deploy", Exit::Success).await,
        &["would lose unrelated.invalid from its public"],
    );
}

#[tokio::test]
async fn deploy_names_a_removed_gateway_and_a_kept_seal_key() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    write_with_gateways(&machines, &[GATEWAY + 1], ONE_NODE);
    let task = format!("Stop the gateway {}", cluster.host(GATEWAY));
    assert_has(&run(&machines, "deploy", Exit::Success).await, &[&task]);

    // The node misses the first steps of a rotation, and the copy of the retired key is damaged.
    let rotate = async |step| {
        cluster.pi_region(&["rotate", "seal-key", step, "cluster.toml", "--force"]).await.unwrap().succeeded()
    };
    rotate("add").await;
    rotate("activate").await;
    run(&machines, "deploy", Exit::Success).await;
    rotate("retire").await;
    let mut keys = files_below(&cluster.path("keys")).into_keys();
    let retired = keys.find(|path| path.to_string_lossy().contains("/retired-")).unwrap();
    fs::write(&retired, "").unwrap();

    let printed = run(&machines, "deploy", Exit::Partial).await;
    assert_has(&printed, &[MATCHES, &format!("the nodes on {} still have a seal key", cluster.host(1))]);
    fs::remove_file(retired).unwrap();
    run(&machines, "deploy", Exit::Success).await;
}
