//! `deploy` with the files of an old or a new clone, and the jobs that it leaves unfinished.

use std::fs;

use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::ssh::Machines;
use pi_e2e::{Exit, assert_has};

use super::public_certificate::{PUBLIC, create_public_certificate};
use super::{assert_changes_nothing, formed, run, write_with_gateways};

/// Expects that the file is refused for `loss`, until one run with `--force` has installed it.
async fn assert_needs_force(machines: &Machines, loss: &str) {
    for command in ["deploy --dry-run", "deploy"] {
        assert_has(&assert_changes_nothing(machines, command, Exit::Error).await, &[loss, "--force"]);
    }
    assert_has(&run(machines, "deploy --force", Exit::Success).await, &[loss]);
    run(machines, "deploy", Exit::Success).await;
}

#[tokio::test]
async fn an_old_file_takes_no_name_no_region_and_no_backups() {
    let Some((machines, _)) = formed("").await else { return };
    let cluster = &machines.cluster;
    let edit = |old: &str, new: &str| {
        fs::write(cluster.file(), fs::read_to_string(cluster.file()).unwrap().replace(old, new)).unwrap();
    };

    let name = "gateway_names = ['pi.invalid']\n";
    edit("gateways = ", &format!("{name}gateways = "));
    run(&machines, "deploy", Exit::Success).await;
    edit(name, "");
    assert_needs_force(&machines, "would lose pi.invalid from its own certificate").await;

    cluster.write_file(&format!("{THREE_NODES}\n[regions.eu-west1]\nnodes = {{ 1 = '@4' }}")).unwrap();
    run(&machines, "deploy --new", Exit::Success).await;
    run(&machines, "form --config config", Exit::Success).await;
    cluster.write_file(THREE_NODES).unwrap();
    assert_needs_force(&machines, "the gateways would lose region eu-west1").await;

    cluster.write_file(&format!("{THREE_NODES}\nsettings.backup.dir = ''")).unwrap();
    assert_needs_force(&machines, "region us-central1 would no longer take scheduled backups").await;
}

#[tokio::test]
async fn a_new_clone_deploys_no_public_certificate_unchecked() {
    let Some((machines, _)) = formed("").await else { return };
    let cluster = &machines.cluster;
    create_public_certificate(&machines).await;
    let choose = |name: &str| fs::copy(cluster.path(name), cluster.path("user.crt")).unwrap();

    choose("leaf.crt");
    cluster.write_file(&format!("{THREE_NODES}\n{PUBLIC}")).unwrap();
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
    let Some((machines, _)) = formed("").await else { return };
    let cluster = &machines.cluster;
    write_with_gateways(&machines, &[GATEWAY + 1], THREE_NODES);
    let task = format!("Stop the gateway {}", cluster.host(GATEWAY));
    assert_has(&run(&machines, "deploy", Exit::Success).await, &[&task]);

    // The nodes miss the first steps of a rotation, and the copy of the retired key is damaged.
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
    assert_has(&printed, &["matches cluster.toml", "still have a seal key", &cluster.host(3)]);
    fs::remove_file(retired).unwrap();
    run(&machines, "deploy", Exit::Success).await;
}
