//! What tenants do with `pi`: secrets, limits, watches and pulls. Each check has its own tenant.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::request::secret_manifest;
use pi_e2e::{Exit, US, payload, payload_of, tenant};
use serde_json::json;

use super::build::Build;
use super::site::{Site, Watch, await_pod, await_pulled, refused};

/// Creates, reads, updates, applies and deletes secrets.
pub async fn manage_secrets(site: &Site, build: &Build) {
    let pi = site.admin(&tenant("secrets"), build).await;
    let first = site.write(payload("first"));
    let create = ["secret", "create", "one", "--from-file", &first, "-l", "team=web"];
    assert_eq!(pi.ok(&create).await.out, "secret/one created\n");
    refused(&pi, &create, "already exists").await;

    let secret = pi.json(&["secret", "get", "one", "--reveal"]).await;
    assert_eq!(secret["type"], "kubernetes.io/dockerconfigjson");
    assert_eq!(secret["data"][".dockerconfigjson"], STANDARD.encode(payload("first")));
    assert_eq!(secret["metadata"]["labels"], json!({"team": "web"}));
    assert!(pi.ok(&["secret", "describe", "one"]).await.out.contains("team=web"));

    let revision = secret["metadata"]["resourceVersion"].as_str().unwrap();
    let second = site.write(payload("second"));
    let update = ["secret", "update", "one", "--from-file", &second, "--expect-revision", revision];
    assert_eq!(pi.ok(&update).await.out, "secret/one updated\n");
    let stale = ["secret", "update", "one", "--from-file", &first, "--expect-revision", revision];
    refused(&pi, &stale, "revision").await;
    let revealed = pi.ok(&["secret", "get", "one", "--reveal"]).await.out;
    assert_eq!(revealed.trim_end().as_bytes(), payload("second"));

    let manifest = site.write(secret_manifest("two", &payload("two")).to_string());
    assert_eq!(pi.ok(&["apply", "-f", &manifest]).await.out, "secret/two created\n");
    assert_eq!(pi.ok(&["apply", "-f", &manifest]).await.out, "secret/two unchanged\n");

    let table = pi.ok(&["secret", "list"]).await.out;
    let names: Vec<_> = table.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(names, ["NAME", "one", "two"]);
    assert_eq!(pi.ok(&["secret", "list", "-l", "team=web", "-o", "name"]).await.out, "secret/one\n");

    assert_eq!(pi.ok(&["delete", "-f", &manifest]).await.out, "secret \"two\" deleted\n");
    assert_eq!(
        pi.ends(&["secret", "delete", "one", "two"], Exit::Partial).await.out,
        "secret \"one\" deleted\n"
    );
    refused(&pi, &["secret", "get", "one"], "not found").await;
    assert_eq!(pi.ok(&["secret", "delete", "one", "--ignore-not-found"]).await.out, "");
    pi.ends(&["secret", "delete", "one", "--ignore-not-found", "--namespace="], Exit::Usage).await;
}

/// Reaches the size limit and the quota, until an operator raises the quota.
pub async fn meet_limits(site: &Site, build: &Build) {
    let tenant = tenant("limits");
    let pi = site.admin(&tenant, build).await;
    let too_large = site.write(payload_of(4_097));
    refused(&pi, &["secret", "create", "large", "--from-file", &too_large], "4096").await;

    let largest = site.write(payload_of(4_096));
    for number in 1..=8 {
        pi.ok(&["secret", "create", &format!("s-{number}"), "--from-file", &largest]).await;
    }
    let ninth = ["secret", "create", "s-9", "--from-file", &largest];
    refused(&pi, &ninth, "8 of 8").await;

    site.operator(build).ok(&["cluster", "set-quota", &tenant, "--secrets", "10", "-r", US]).await;
    pi.ok(&ninth).await;
    let info = pi.json(&["info"]).await;
    assert_eq!(info["tenant"], tenant);
    assert_eq!(info["resources"]["secret"], json!({"used": 9, "quota": 10}));
}

/// Watches a secret that is changed and deleted.
pub async fn watch_changes(site: &Site, build: &Build) {
    let pi = site.admin(&tenant("watch"), build).await;
    site.create_login(&pi, "watched").await;
    let mut watch = Watch::start(&pi, "watched");
    assert_eq!(watch.next("ADDED").await["name"], "watched");

    pi.ok(&["secret", "update", "watched", "-l", "seen=yes"]).await;
    assert_eq!(watch.next("MODIFIED").await["labels"], json!({"seen": "yes"}));

    pi.ok(&["secret", "delete", "watched"]).await;
    assert_eq!(watch.next("DELETED").await["name"], "watched");
}

/// Creates a pod that waits for its secret. The site's kubelet then pulls the private image.
pub async fn pull_an_image(site: &Site, build: &Build) {
    let pi = site.admin(&tenant("pull"), build).await;
    let digest = site.create_pod(&pi, "app", "regcred").await;
    await_pod(&pi, "app", "SecretNotFound").await;

    site.create_login(&pi, "regcred").await;
    await_pulled(&pi, "app", &digest).await;
    assert!(pi.ok(&["pod", "describe", "app"]).await.out.contains("Successfully pulled image"));

    assert_eq!(pi.ok(&["pod", "delete", "app"]).await.out, "pod \"app\" deleted\n");
    refused(&pi, &["pod", "get", "app"], "not found").await;
}
