//! `pi secret copy`, and how `pi secret compare` shows what it leaves.

use pi_e2e::{EU, Exit, Pi, TestCluster, US, assert_has};
use serde_json::{Value, json};

use super::team::{Team, payload};

const TO_EU: &str = "secret copy --from us-central1 -r eu-west1";
const TO_US: &str = "secret copy --from eu-west1 -r us-central1";
const LOGIN: &str = "--docker-server=a.test --docker-username=bob --docker-password";

async fn export(pi: &Pi, region: &str) -> String {
    pi.line(&format!("secret get -A --reveal -o yaml -r {region}"), Exit::Success).await
}

/// The command in backticks that begins with `start`, without `pi`.
fn advice<'a>(output: &'a str, start: &str) -> &'a str {
    let mut commands = output.split('`').filter_map(|part| part.strip_prefix("pi "));
    commands.find(|command| command.starts_with(start)).unwrap_or_else(|| panic!("{output}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_region_gets_the_shared_logins_in_order_of_age_after_a_confirmation() {
    let team = Team::start("copy-fill").await;
    let admin = &team.admin;
    for name in ["zulu", "mike", "alpha"] {
        admin
            .line(&format!("secret create {name} {LOGIN}={name}-password -l team=shop"), Exit::Success)
            .await;
    }
    let mark = "--annotation=secrets.pi/personal-logins=a.test";
    admin.line(&format!("secret create mine -n people {LOGIN}=own {mark}"), Exit::Success).await;
    let mixed = team.save("mixed.json", payload(&[("a.test", "own"), ("b.test", "shared")]));
    admin.line(&format!("secret create db --from-file={mixed} {mark}"), Exit::Success).await;

    let plan = admin.line(&format!("{TO_EU} -A --dry-run"), Exit::Success).await;
    assert_has(&plan, &["eu-west1: 4 to change, 1 up to date (dry run)"]);
    assert_has(&admin.line(&format!("{TO_EU} -A"), Exit::Usage).await, &["add --yes"]);
    assert_eq!(admin.json(&["secret", "list", "-A", "-r", EU]).await["items"], json!([]));

    let printed = admin.line(&format!("{TO_EU} -A --yes"), Exit::Success).await;
    assert!(!printed.contains("-password"), "{printed}");
    let by_age = ["secret", "list", "-A", "-r", EU, "--sort-by=.metadata.resourceVersion", "-o=name"];
    assert_eq!(admin.ok(&by_age).await.out, "secret/zulu\nsecret/mike\nsecret/alpha\nsecret/db\n");
    assert_eq!(admin.json(&["secret", "get", "mike", "-r", EU]).await["metadata"]["labels"]["team"], "shop");
    assert_eq!(Vec::from_iter(team.passwords_in(EU).await), [("b.test".into(), "shared".into())]);

    assert_has(&admin.line(&format!("{TO_EU} -A"), Exit::Success).await, &["0 to change, 5 up to date"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_login_that_the_source_has_replaced_is_overwritten() {
    let team = Team::start("copy-logins").await;
    let admin = &team.admin;
    team.create(&payload(&[("a.test", "a1"), ("b.test", "b1"), ("c.test", "c1"), ("d.test", "d1")]), "")
        .await;
    for change in [
        "rotate db -r eu-west1 --docker-server=a.test --docker-username=carol --docker-password=a2",
        "update db -r us-central1 --docker-server=b.test --docker-password=b2",
        "update db -r eu-west1 --docker-server=c.test --docker-username=eu-bot --docker-password=c2",
        "update db -r eu-west1 --docker-server=d.test --docker-password=d-eu",
        "update db -r us-central1 --docker-server=d.test --docker-password=d-us",
    ] {
        admin.line(&format!("secret {change}"), Exit::Success).await;
    }
    let in_us = async || Vec::from_iter(team.passwords_in(US).await.into_values()).join(" ");

    let before = export(admin, EU).await;
    let printed = admin.line(&format!("{TO_US} -A --yes"), Exit::Differs).await;
    let left = ["b.test is newer in us-central1", "c.test has another user in eu-west1", "d.test differs"];
    assert_has(&printed, &left);
    assert_eq!((in_us().await.as_str(), export(admin, EU).await), ("a2 b2 c1 d-us", before));

    // A named secret also gets the other user's login.
    let named = advice(&printed, "secret copy db -n default --from eu-west1");
    admin.line(&format!("{named} --yes"), Exit::Differs).await;
    assert_eq!(in_us().await, "a2 b2 c2 d-us");

    // The target now keeps the replaced logins out too.
    let old = format!("secret update db -r {US} {LOGIN}=a1");
    assert_has(&admin.line(&old, Exit::Error).await, &["replaced this login for a.test"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_later_replacement_decides_between_accounts_that_take_turns() {
    let team = Team::start("copy-turns").await;
    team.create(&payload(&[("a.test", "blue")]), "").await;
    team.admin.line(&format!("secret rotate db {LOGIN}=green"), Exit::Success).await;
    team.admin.line(&format!("secret rotate db {LOGIN}=blue --force -r {EU}"), Exit::Success).await;

    assert_has(
        &team.admin.line(&format!("{TO_EU} db --yes"), Exit::Differs).await,
        &["is newer in eu-west1"],
    );
    team.admin.line(&format!("{TO_US} db --yes"), Exit::Success).await;
    team.assert_passwords(&[("a.test", "blue")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_is_shown_and_neither_followed_nor_undone_unasked() {
    let team = Team::start("copy-deleted").await;
    let admin = &team.admin;
    team.create(&payload(&[("a.test", "first")]), "").await;
    admin.line(&format!("secret delete db -r {EU}"), Exit::Success).await;
    admin.line(&format!("secret create fresh -r {US} {LOGIN}=other"), Exit::Success).await;

    let compared = admin.ends(&["secret", "compare", "--all", "-o=json"], Exit::Differs).await.out;
    let rows: Value = serde_json::from_str(&compared).unwrap();
    let deleted = rows["logins"].as_array().unwrap().iter().filter(|row| row["deleteTime"].is_string());
    assert_eq!(
        Vec::from_iter(deleted.map(|row| (&row["name"], &row["region"]))),
        [(&json!("db"), &json!(EU))]
    );
    let accessor = team.user("accessor", "access").await;
    assert_has(&accessor.line("secret compare db -n default", Exit::Differs).await, &["<deleted>"]);
    assert_has(&accessor.line("secret compare fresh -n default", Exit::Differs).await, &["<missing>"]);

    let before = export(admin, US).await;
    let followed = admin.line(&format!("{TO_US} -A --yes"), Exit::Differs).await;
    assert_has(&followed, &["deleted in eu-west1 at", "only in us-central1"]);
    assert_eq!(export(admin, US).await, before);

    let undone = admin.line(&format!("{TO_EU} -A --yes"), Exit::Differs).await;
    admin.line(&format!("secret get db -r {EU}"), Exit::Error).await;
    admin.line(&format!("{} --yes", advice(&undone, "secret copy db")), Exit::Success).await;
    admin.line("secret compare --all", Exit::Success).await;
    admin.line(advice(&followed, "secret delete db"), Exit::Success).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_name_stops_no_other_secret_and_a_guessed_target_is_refused() {
    let team = Team::start("copy-mistakes").await;
    let admin = &team.admin;
    admin.line(&format!("secret create db {LOGIN}=first"), Exit::Success).await;

    for options in
        ["--from eu-west1 -A", "--from eu-west1 -r eu-west1 -A", "--from us-central1 -r eu-west1 -A -n dev"]
    {
        admin.line(&format!("secret copy --yes {options}"), Exit::Usage).await;
    }
    admin.line("secret copy --yes -A --from nowhere -r eu-west1", Exit::Error).await;
    assert_has(&admin.line(&format!("{TO_EU} typo db --yes"), Exit::Partial).await, &["\"typo\" not found"]);
    team.assert_passwords(&[("a.test", "first")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_copies_the_quotas_with_the_credentials_on_request() {
    let cluster = TestCluster::start("copy-quotas", |spec| spec.nodes = 1).await.unwrap();
    let operator = Pi::configured(cluster.dir()).patient();
    for tenant in ["acme", "shop"] {
        operator.line(&format!("cluster set-quota {tenant} --secrets 30 -r {US}"), Exit::Success).await;
    }
    let copy = "credential copy --from us-central1 -r eu-west1 --yes";
    let raised =
        async || operator.line(&format!("get quotas -r {EU}"), Exit::Success).await.matches(" 30 ").count();

    operator.line(&format!("{copy} --all-tenants"), Exit::Success).await;
    assert_has(
        &operator.line(&format!("{copy} --all-tenants --quotas --dry-run"), Exit::Success).await,
        &["8 -> 30"],
    );
    assert_eq!(raised().await, 0);

    operator.line(&format!("{copy} --tenant acme --quotas"), Exit::Success).await;
    assert_eq!(raised().await, 1);
    assert_has(
        &operator.line(&format!("{copy} --all-tenants --quotas"), Exit::Success).await,
        &["quota/shop copied"],
    );
    assert_eq!(raised().await, 2);
}
