//! Follows the guide to the audit trail. The test takes the place of the receiver of records.

use pi_e2e::{PATIENCE, US, assert_has};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixListener;

use super::block::Reader::{RootOnOneHost, User};
use super::block::{blocks, text_of};
use super::site::Site;

pub const PAGE: &str = "docs/operating/audit.md";

pub async fn follow(site: &mut Site) {
    find_a_reader(site);
    forward(site).await;
    verify(site);
}

fn find_a_reader(site: &mut Site) {
    let puller = User(vec!["pull".to_owned()]);
    site.must_run(&puller, &format!("docker-credential-pi --region {US} get <<<registry.example.com"));

    let [search, search_files] = blocks(PAGE, "Find out who read a secret");
    assert_has(&site.follow(&search), &["reader-pull"]);
    assert_has(&site.follow(&search_files), &[r#""principal":"tenant:acme/reader-pull""#]);
}

async fn forward(site: &mut Site) {
    let receiver = UnixListener::bind(site.machines.cluster.root(1).join("run/audit-receiver.sock")).unwrap();

    // The second setting saves `verify` a minute of waiting for a head.
    site.add_to_cluster_file(&format!("{}anchor_every_s = 1\n", text_of(PAGE, "Forward it", "toml")));
    let [deploy, _] = blocks(PAGE, "Forward it");
    site.follow(&deploy);

    let mut batch = String::new();
    let receive = async { receiver.accept().await?.0.read_to_string(&mut batch).await };
    tokio::time::timeout(PATIENCE, receive).await.unwrap().unwrap();
    assert_has(&batch, &[r#""seq":"#, r#""region":"us-central1""#]);
}

/// The region has only one node, which therefore also supplies the heads.
fn verify(site: &mut Site) {
    let [verify_chain, verify_copy] = blocks(PAGE, "Verify it");
    site.follow(&verify_chain);

    let heads = "pi-region audit heads --config /etc/pi-region.toml";
    site.await_output(&RootOnOneHost, heads, |printed| !printed.is_empty());
    site.must_run(&RootOnOneHost, "cp -r /var/lib/pi-region/audit /var/copy");
    let verify_copy = verify_copy.with("/mnt/copy", "/var/copy");
    site.follow(&verify_copy);

    // The start of a trail is a valid chain, so only the heads show that its end is missing.
    site.must_run(&RootOnOneHost, "cd /var/copy; set -- audit-*.jsonl; sed -i '2,$d' $1; rm -f ${@:2}");
    site.must_fail(&RootOnOneHost, &verify_copy.step.commands);
}
