//! Follows the guide to the audit trail. The test takes the place of the receiver of records.

use pi_e2e::{PATIENCE, US, assert_has};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixListener;

use super::block::Reader::{Anyone, User};
use super::block::{blocks, text_of};
use super::site::Site;

pub const PAGE: &str = "docs/operating/audit.md";

pub async fn follow(site: &mut Site) {
    reach_the_trails(site);
    find_a_reader(site);
    forward(site).await;
    verify(site);
}

fn reach_the_trails(site: &mut Site) {
    let [print] = blocks(PAGE, "Reach the nodes' trails");
    assert_eq!(site.follow(&print).matches(": whole, ").count(), 2);
    assert_has(&site.read("records.jsonl"), &["create_secret", "eu-west1", "us-central1"]);

    let [save, read_again] = blocks(PAGE, "Save a trail");
    let host = site.machines.cluster.host(1);
    site.follow(&save.with("--node 2", "--node 1").with("10.0.0.2", &host));
    assert_eq!(site.follow(&read_again).matches(": whole, ").count(), 3);
}

fn find_a_reader(site: &mut Site) {
    let puller = User(vec!["pull".to_owned()]);
    site.must_run(&puller, &format!("docker-credential-pi --region {US} get <<<registry.example.com"));

    let [create_auditor, search] = blocks(PAGE, "Find out who read a secret");
    site.follow(&create_auditor);
    site.must_fail(&Anyone, &format!("pi --config auditor.yaml secret get regcred --reveal -r {US}"));
    let search = search.with("2026-04-01", "2200-01-01").with("builds", "reader-pull");
    assert_has(&site.follow(&search), &["reader-pull", "default/regcred", "PERMISSION_DENIED"]);

    let [search_files] = blocks(PAGE, "Search as an operator");
    assert_has(&site.follow(&search_files), &[r#""principal":"tenant:acme/reader-pull""#]);
}

async fn forward(site: &mut Site) {
    let receiver = UnixListener::bind(site.machines.cluster.root(1).join("run/audit-receiver.sock")).unwrap();

    site.add_to_cluster_file(&text_of(PAGE, "Forward it", "toml"));
    let [deploy, _] = blocks(PAGE, "Forward it");
    site.follow(&deploy);

    let mut batch = String::new();
    let receive = async { receiver.accept().await?.0.read_to_string(&mut batch).await };
    tokio::time::timeout(PATIENCE, receive).await.unwrap().unwrap();
    assert_has(&batch, &[r#""seq":"#, r#""region":"us-central1""#]);
}

fn verify(site: &mut Site) {
    let [verify] = blocks(PAGE, "Verify it");
    assert_eq!(site.follow(&verify).matches(": whole, ").count(), 2);
}
