//! Readiness, alarms and metrics report problems before requests fail, and clear after a repair.

use std::fs;
use std::time::{Duration, SystemTime};

use pi_auth::pki::{Ca, Validity, issue};
use pi_dev::Role;
use pi_e2e::monitoring::answers;
use pi_e2e::process::reload;
use pi_e2e::status::{alarm, healthy};
use pi_e2e::{Exit, Load, Pi, TestCluster, US, one_node, one_region, pi_region};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_removed_and_isolated_nodes_are_not_ready() {
    let mut cluster = TestCluster::start("ready-nodes", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let [one, two, three] = [1, 2, 3].map(|node| cluster.process(Role::Region, US, node).clone());
    let load = Load::light(&cluster, US).await.unwrap();
    pi.ok(&["cluster", "drain", "1", "-r", US]).await;
    answers(&one, "/readyz", 503, "[-] in service").await;
    answers(&two, "/metrics", 200, "alarm=\"DRAINED\"} 1\n").await;
    pi.ends(&["cluster", "undrain", "9", "-r", US], Exit::Error).await;
    assert_eq!(pi.ok(&["cluster", "undrain", "1", "-r", US]).await.out, "node/1 undrained\n");
    answers(&one, "/readyz", 200, "ready").await;
    pi.transfer_leader(1).await;
    load.finish("drain and undrain").await;

    pi.ok(&["cluster", "remove-node", "3", "-r", US]).await;
    answers(&three, "/readyz", 503, "[-] member: the node was removed").await;
    cluster.kill(Role::Region, US, 1).await.unwrap();
    answers(&two, "/readyz", 503, "[-] leader: most of the region's voters do not answer").await;
    for node in [2, 3] {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    answers(cluster.process(Role::Gateway, "", 1), "/readyz", 503, "[-] regions: no region is reachable")
        .await;
}

#[tokio::test]
async fn backup_and_certificate_failures_are_reported_until_repaired() {
    let shape = |spec: &mut pi_dev::Spec| {
        one_region(spec);
        // A file is in the way, so that no backup ever succeeds.
        let backups = spec.dir.join("backups");
        fs::write(&backups, "").unwrap();
        spec.region_settings.push(("backup".into(), format!("{{ dir = {backups:?}, every_s = 2 }}")));
    };
    let cluster = TestCluster::start("files", shape).await.unwrap();
    let (pi, node) = (Pi::configured(cluster.dir()), cluster.process(Role::Region, US, 2));
    assert_eq!(alarm(&pi, "BACKUP_FAILS", 2).await["warning"], true);
    let (key, away) = (cluster.dir().join(format!("pki/{US}-2.key")), cluster.dir().join("away.key"));
    fs::rename(&key, &away).unwrap();
    assert_eq!(alarm(&pi, "CERTIFICATE_UNREADABLE", 2).await["warning"], false);
    pi.ends(&["cluster", "status", "-r", US, "--ignore-warnings"], Exit::Alarmed).await;
    for metric in ["backup_failing", "certificate_files_failing"] {
        answers(node, "/metrics", 200, &format!("pi_region_{metric}{{region=\"{US}\",node=\"2\"}} 1\n"))
            .await;
    }
    fs::rename(away, key).unwrap();
    fs::remove_file(cluster.dir().join("backups")).unwrap();
    healthy(&pi, &[1, 2, 3]).await;

    let data = cluster.dir().join("other");
    let refused =
        pi_region(node, &["init", "--set=cluster=prod", &format!("--set=data_dir={}", data.display())]);
    refused.exits(Exit::Error);
    assert!(
        refused.err.contains("needs a certificate issued to pi://prod/") && !data.exists(),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_gateway_is_not_ready_while_its_certificate_is_expired() {
    let cluster = TestCluster::start("expired", one_node).await.unwrap();
    let (gateway, pki) = (cluster.process(Role::Gateway, "", 1), cluster.dir().join("pki"));
    for (valid_s, status, words) in
        [(5, 503, "[-] certificate: the certificate has expired"), (3_600, 200, "ready")]
    {
        let now = SystemTime::now();
        let validity = Validity { not_after: now + Duration::from_secs(valid_s), ..Validity::days(now, 1) };
        let identity = "pi://pi-dev/gateway/gateway-1".parse().unwrap();
        let issued = issue(&Ca::open(&pki).unwrap(), &identity, &["127.0.0.1".to_owned()], validity).unwrap();
        let pair = issued.write(&pki, "next").unwrap();
        fs::rename(pair.key, pki.join("gateway-1.key")).unwrap();
        fs::rename(pair.certificate, pki.join("gateway-1.crt")).unwrap();
        reload(gateway, "configuration reloaded").await;
        answers(gateway, "/readyz", status, words).await;
    }
}
