//! What operators do with `pi`: credentials, status, leadership, keys and backups.

use pi_dev::Role;
use pi_e2e::command::output_of;
use pi_e2e::status::healthy;
use pi_e2e::{Exit, Pi, US, payload, tenant};
use serde_json::json;

use super::build::Build;
use super::site::{Site, refused};

/// Creates a credential, and checks each change of it with a request of its holder.
pub async fn manage_credentials(site: &Site, build: &Build) {
    let tenant = tenant("roles");
    let config = site.new_path();
    std::fs::copy(site.cluster.dir().join("config"), &config).unwrap();
    let pi = Pi::with_config(&config).with_programs(build.dir());

    let create = ["credential", "create", "carol", "--tenant", &tenant, "--role", "read"];
    pi.ok(&[&create[..], &["--set-credentials", "carol"]].concat()).await;
    let listed = &pi.json(&["credential", "list", "--tenant", &tenant]).await["credentials"][0];
    assert_eq!((&listed["principal"], &listed["roles"]), (&json!("carol"), &json!(["read"])));
    let key = listed["accessKey"].as_str().unwrap();

    let file = site.write(payload("carol"));
    let write = ["-u", "carol", "secret", "create", "one", "--from-file", &file];
    refused(&pi, &write, "create secrets").await;
    pi.ok(&["credential", "set-roles", key, "--role", "read,write"]).await;
    pi.ok(&write).await;
    refused(&pi, &["-u", "carol", "secret", "get", "one", "--reveal"], "carol").await;

    let list = ["-u", "carol", "secret", "list", "-o", "name"];
    pi.ok(&["credential", "disable", key]).await;
    refused(&pi, &list, "disabled").await;
    pi.ok(&["credential", "enable", key]).await;
    assert_eq!(pi.ok(&list).await.out, "secret/one\n");

    pi.ok(&["credential", "delete", key]).await;
    assert_eq!(pi.ends(&list, Exit::Error).await.out, "");
}

/// Inspects the region, moves its leader, restarts a node, rotates its key and takes a backup.
pub async fn manage_the_region(site: &mut Site, build: &Build) {
    let pi = site.operator(build);
    healthy(&pi, &[1, 2, 3]).await;
    assert!(pi.ok(&["version"]).await.out.starts_with("pi "));
    let region = &pi.json(&["region", "list"]).await["regions"][0];
    assert_eq!((&region["name"], &region["available"]), (&json!(US), &json!(true)));
    let machine = &pi.json(&["machine", "list", "-r", US]).await["machines"][0];
    assert_eq!((&machine["name"], &machine["ready"]), (&json!("us-central1-1"), &json!(true)));

    let node = site.cluster.await_leader(US).await.unwrap() % 3 + 1;
    let next = node.to_string();
    let moved = pi.ok(&["cluster", "transfer-leader", "--to", &next, "-r", US]).await;
    assert_eq!(moved.out, format!("node/{next} leads\n"));

    pi.ok(&["cluster", "drain", &next, "-r", US]).await;
    let status = pi.ends(&["cluster", "status", "-r", US], Exit::Alarmed).await;
    assert!(status.out.contains("DRAINED"), "{status:#?}");
    let same = site.build_of_node(node).clone();
    site.replace(Role::Region, node, &same).await;
    healthy(&pi, &[1, 2, 3]).await;

    let keys = ["cluster", "keys", "-r", US];
    let before = pi.json(&keys).await["regions"][0].take();
    pi.ok(&["cluster", "rotate-key", "-r", US]).await;
    let after = pi.json(&keys).await["regions"][0].take();
    assert_ne!(after["activeSeed"], before["activeSeed"]);
    assert_eq!(after["payloadsWaiting"], 0);

    let backup = site.new_path();
    pi.ok(&["cluster", "backup", "-r", US, "--output", &backup]).await;
    assert!(std::fs::metadata(&backup).unwrap().len() > 8 * 4_096, "the backup lacks the largest secrets");

    // The chart's CronJob succeeds with every image, also if the region cannot record its report.
    let mut verify = std::process::Command::new(build.program("pi-region"));
    verify.args(["backup", "verify", &backup]).env("CHART_REPORTS_WITH", site.cluster.dir().join("config"));
    output_of(verify).await.unwrap().succeeded();
}
