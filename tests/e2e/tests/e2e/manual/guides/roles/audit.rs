//! Follows the guide to the audit trail. The test takes the place of the receiver of records.

use pi_e2e::{PATIENCE, US, assert_has};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixListener;

use super::block::Reader::{Anyone, User};
use super::block::{blocks, text_of};
use super::site::{Site, write_executable};

pub const PAGE: &str = "docs/operating/audit.md";

pub async fn follow(site: &mut Site) {
    reach_the_trails(site);
    find_a_reader(site);
    forward(site).await;
    verify(site);
}

/// Defines `audit_on` in the readers' shell, where the guide to credentials uses it too.
fn reach_the_trails(site: &mut Site) {
    // The test logs in as root, on machines that have no rules for the real `sudo`.
    write_executable(&site.machines.cluster.root(0).join("bin/sudo"), "#!/bin/sh\nexec \"$@\"\n");

    let [over_ssh, _] = blocks(PAGE, "Reach the nodes' trails");
    let hosts = [1, 2].map(|machine| site.machines.cluster.host(machine)).join(" ");
    let over_ssh = over_ssh.with("10.0.0.1 10.0.0.2 10.0.0.3", &hosts);
    site.must_run(&Anyone, &over_ssh.step.commands);
    site.count_as_followed(&over_ssh);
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
    assert_eq!(site.follow(&verify_chain).matches(": whole: ").count(), 2);

    let host = site.machines.cluster.host(1);
    let anchors_a_later_record = format!("audit_on {host} heads | jq -e '.seq > 1'");
    site.await_output(&Anyone, &anchors_a_later_record, |printed| printed.contains("true"));
    let verify_copy = verify_copy.with("10.0.0.1 other=10.0.0.2", &format!("{host} other={host}"));
    assert_has(&site.follow(&verify_copy), &["match the checkpoint hash"]);

    // The start of a trail is a valid chain, so only the heads show that its end is missing.
    site.must_run(&Anyone, "sed -i '2,$d' copy/*; pi-region audit verify --dir copy");
    site.must_fail(&Anyone, verify_copy.step.commands.lines().last().unwrap());
}
