//! `--prune` disables what the input lacks and nothing else, and a tenant can be removed whole.

use std::fs;

use pi_dev::Role;
use pi_e2e::{EU, Exit, US, assert_has};
use serde_json::Value;

use super::{ACCESS, Site};

/// The manifests of these credentials, each given as `TENANT:NAME`.
fn manifests(names: &[&str]) -> String {
    let (template, _) = ACCESS.split_once("---\n").unwrap();
    let manifest = |name: &&str| {
        let (tenant, name) = name.split_once(':').unwrap();
        template.replace("name: ci, tenant: zeta", &format!("name: {name}, tenant: {tenant}"))
    };
    Vec::from_iter(names.iter().map(manifest)).join("---\n")
}

/// The names of a region's disabled credentials.
async fn disabled(site: &Site, region: &str) -> Vec<String> {
    let table = site.stdout(&format!("get credentials -r {region}")).await;
    let rows = table.lines().filter(|row| row.contains(" disabled "));
    rows.map(|row| row.split(' ').next().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prune_disables_nothing_after_an_incomplete_or_refused_input() {
    let Some(site) = Site::start("prune-input").await else { return };
    site.with("apply", &manifests(&["zeta:ci", "zeta:old"]), Exit::Success).await;

    let dir = site.cluster.dir().join("git");
    fs::create_dir_all(dir.join("team")).unwrap();
    fs::write(dir.join("ci.yaml"), manifests(&["zeta:ci"])).unwrap();
    let prune = format!("apply --prune -f {}", dir.display());

    let successor = manifests(&["zeta:new"]).replace("github", "absent");
    for (name, text, code, printed) in [
        ("old.yaml", "", Exit::Error, "old.yaml is empty"),
        ("old.yaml", "kind: [", Exit::Error, "old.yaml: document 1"),
        ("team/old.yaml", &manifests(&["zeta:old"]), Exit::Error, "team/old.yaml was not read"),
        ("new.yaml", &successor, Exit::Partial, "has not disabled zeta:old"),
    ] {
        fs::write(dir.join(name), text).unwrap();
        assert_has(&site.run(&prune, code).await, &[printed]);
        fs::remove_file(dir.join(name)).unwrap();
    }

    let previewed = site.run(&format!("{prune} --dry-run=server"), Exit::Success).await;
    assert_has(&previewed, &["credential/zeta:old disabled (server dry run)"]);
    site.run(&format!("{prune} --dry-run=client"), Exit::Usage).await;

    std::os::unix::fs::symlink("missing", dir.join("old.yaml")).unwrap();
    assert_has(&site.run(&prune, Exit::Error).await, &["old.yaml was not read"]);

    let (_, quota) = ACCESS.split_once("---\n").unwrap();
    assert_has(&site.with("apply --prune", quota, Exit::Success).await, &["disables nothing"]);
    assert_eq!(disabled(&site, US).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prune_disables_only_what_its_tenants_manifests_lack_and_reaches_a_region_that_is_down() {
    let Some(mut site) = Site::start("prune-regions").await else { return };
    let all = manifests(&["zeta:ci", "zeta:old", "zeta:older", "other:job"]);
    site.with("apply --all-regions", &all, Exit::Success).await;
    for options in ["key", "token --issuer github --claim repository_id=1"] {
        site.run(&format!("credential create {options} --tenant zeta --role read"), Exit::Success).await;
    }

    let fewer = manifests(&["zeta:ci", "zeta:old"]);
    site.with("diff", &fewer, Exit::Success).await;
    assert_has(
        &site.with("diff --prune", &fewer, Exit::Differs).await,
        &["us-central1/credential/zeta:older"],
    );

    // A job that covers only its context's region keeps failing.
    site.with(&format!("apply -r {EU}"), &manifests(&["zeta:stray"]), Exit::Success).await;
    assert_has(&site.with("apply --prune", &all, Exit::Partial).await, &["zeta:stray still works"]);
    site.run(&format!("credential delete zeta:stray --force -r {EU}"), Exit::Success).await;

    let undo = format!("credential enable zeta:older -r {US}");
    assert_has(&site.with("apply --prune", &fewer, Exit::Partial).await, &["zeta:older disabled", &undo]);
    assert_has(&site.with("apply --prune", &fewer, Exit::Partial).await, &["zeta:older still works"]);
    site.with("diff --prune", &fewer, Exit::Success).await;

    // The manifest's return does not enable the credential, but the printed command does.
    assert_has(&site.with("apply --prune", &all, Exit::Success).await, &["zeta:older stays disabled"]);
    site.run(&undo, Exit::Success).await;
    assert_eq!(site.log_in(US, "pi-dev/zeta:older", "1").await, "older");

    let json =
        site.stdout(&format!("apply --prune -o json -r {US} -f {}", site.file("a.yaml", &fewer))).await;
    serde_json::from_str::<Value>(&json).unwrap();

    site.cluster.kill(Role::Region, EU, 1).await.unwrap();
    assert_has(
        &site.with("apply --prune --all-regions", &manifests(&["zeta:ci"]), Exit::Partial).await,
        &["a region that is down disables zeta:old, zeta:older when it returns"],
    );

    // A new gateway delivers the revocations before the region serves.
    site.cluster.kill(Role::Gateway, "", 1).await.unwrap();
    site.cluster.start(Role::Region, EU, 1).unwrap();
    site.cluster.start(Role::Gateway, "", 1).unwrap();
    site.operator.eventually_ok(&["get", "tenants", "--all-regions"]).await;
    for region in [US, EU] {
        assert_eq!(disabled(&site, region).await, ["zeta:old", "zeta:older"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dissolved_tenant_leaves_the_list_of_tenants() {
    let Some(site) = Site::start("prune-tenant").await else { return };
    site.with("apply --all-regions", ACCESS, Exit::Success).await;
    assert_has(&site.run("cluster set-quota zeta --pods 3", Exit::Success).await, &["only us-central1", EU]);

    let file = site.cluster.dir().join("boss.yaml");
    site.run(
        &format!("credential create boss --tenant zeta --role admin -o {}", file.display()),
        Exit::Success,
    )
    .await;
    assert_has(&pi_e2e::Pi::with_config(file).line("auth whoami", Exit::Success).await, &[US, EU]);
    assert_has(&site.with("delete --all-regions", ACCESS, Exit::Success).await, &["quota/zeta kept"]);

    let names = site.stdout("credential list --tenant zeta -o name").await;
    site.run(&format!("credential delete {}", names.trim()), Exit::Success).await;
    assert_has(&site.run("get quota zeta", Exit::Success).await, &["50"]);

    site.run("cluster set-quota zeta --reset --all-regions", Exit::Success).await;
    site.run("get tenants zeta --all-regions", Exit::Error).await;

    // A manifest with the default changes nothing, although no region lists the tenant.
    let (_, quota) = ACCESS.split_once("---\n").unwrap();
    site.with("diff", &quota.replace("50", "8"), Exit::Success).await;
}
