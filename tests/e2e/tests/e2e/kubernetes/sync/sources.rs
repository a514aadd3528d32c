//! Several sources for one namespace, and rules with a typo.

use pi_dev::reserve_address;
use pi_e2e::{Pi, US};

use super::fixture::{Site, await_monitored, data, end};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_add_up_and_a_copy_changes_its_source_in_place_but_not_for_an_unreadable_one() {
    let Some((cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    let admin = Pi::of(&cluster, &site.name).await.unwrap();
    let delete = async |name: &str, namespace: &str| {
        admin.ok(&["secret", "delete", name, "-n", namespace, "-r", US]).await;
    };
    let web = site.plain_namespace("web", &[]).await;
    site.create_in("shared", "regcred", "shared").await;
    site.create_in(&web, "own", "own").await;

    let rules = format!("--namespaces={0}-*,shared:{0}-*", site.name);
    let options = [&rules, "--service-accounts=default", "--keep-names-for=0"];
    let sync = site.sync(&[], &options);
    sync.await_logged("in sync with us-central1 (2 secrets)").await;
    site.await_pull_secrets(&web, &["own", "regcred"]).await;
    let first = site.await_copy(&web, "regcred", "shared").await;
    site.create_in(&web, "regcred", "of-the-team").await;
    site.await_copy(&web, "regcred", "of-the-team").await;
    delete("own", &web).await;
    site.await_pull_secrets(&web, &["regcred"]).await;
    end(sync).await;

    // To this credential, the team's namespace looks empty.
    let output = format!("--output={}", site.file("narrow").display());
    let create = ["credential", "create", "narrow", "--tenant", &site.name, "--role=read,access", "-r", US];
    site.operator.ok(&[&create[..], &["--namespaces=shared", &output]].concat()).await;
    let sync = site.sync_with("narrow", &[], &options);
    sync.await_logged("its namespace in Pi cannot be read").await;
    end(sync).await;
    assert_eq!(site.secret(&web, "regcred").await.unwrap()["data"], data("of-the-team"));

    let sync = site.sync(&[], &options);
    delete("regcred", &web).await;
    let last = site.await_copy(&web, "regcred", "shared").await;
    assert_eq!(last["metadata"]["uid"], first["metadata"]["uid"]);

    // A source's last secret takes its copy along, and the name has followed the copy's moves.
    delete("regcred", "shared").await;
    site.await_gone(&web, "regcred").await;
    site.await_pull_secrets(&web, &[]).await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_typo_in_a_rule_holds_the_copies_until_their_secret_is_deleted() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    let team = site.plain_namespace("team-a", &[]).await;
    site.create("regcred", "first").await;
    site.create("leaked", "first").await;
    let teams = format!("{}-team-*", site.name);
    let sync = site.sync(&[&teams], &["--service-accounts=default"]);
    site.await_pull_secrets(&team, &["leaked", "regcred"]).await;
    end(sync).await;
    let copy = site.secret(&team, "regcred").await;

    let monitor = reserve_address().unwrap();
    let start = |rule: &str| {
        let options = ["--service-accounts=default", "--keep-former-for=0", "--monitor-listen", &monitor];
        site.sync(&[], &[&options[..], &["--namespaces", rule]].concat())
    };
    let sync = start(&format!("defualt:{teams}"));
    sync.await_logged(&format!("--namespaces: defualt:{teams}: this rule finds no secrets in Pi")).await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 2").await;
    await_monitored(&monitor, "/readyz?verbose", "\nready").await;
    end(sync).await;

    let sync = start(&format!("default:{}-teams-*", site.name));
    sync.await_logged_times("applies to no Kubernetes namespace, and may have a typo", 2).await;
    site.delete("leaked").await;
    site.await_gone(&team, "leaked").await;
    assert_eq!(site.secret(&team, "regcred").await, copy);
    site.await_pull_secrets(&team, &["leaked", "regcred"]).await;

    // The rule was no typo after all.
    site.plain_namespace("teams-a", &[]).await;
    site.await_gone(&team, "regcred").await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 0").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_typo_beside_a_named_namespace_counts_its_copies_as_out_of_date() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;
    let sync = site.sync(&[&prod], &[]);
    site.await_copy(&prod, "regcred", "first").await;
    end(sync).await;

    let monitor = reserve_address().unwrap();
    let sync = site.sync(&[], &["--monitor-listen", &monitor, "--namespaces", &format!("defualt:{prod}")]);
    sync.await_logged("finds no secrets in Pi, and may have a typo").await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 1").await;
    end(sync).await;
}
