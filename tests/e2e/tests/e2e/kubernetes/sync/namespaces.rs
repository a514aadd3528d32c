//! One secret for many namespaces: patterns, labels, new namespaces, and the benchmark.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use pi_e2e::{Pi, Supervised, US};
use serde_json::json;

use super::fixture::{Site, account_path, data, end, secret_path};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_has_copies_while_its_name_and_its_labels_match() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let wanted = [("registry", "private")];
    let first = site.plain_namespace("team-a", &wanted).await;
    let unlabelled = site.plain_namespace("team-b", &[]).await;
    let other_name = site.plain_namespace("ops", &wanted).await;
    site.create("regcred", "first").await;

    let pattern = format!("{}-team-*", site.name);
    let options = ["--namespace-selector=registry=private", "--service-accounts=default"];
    let sync = site.sync(&[&pattern], &options);
    sync.await_logged("kubectl create clusterrolebinding pi-sync").await;
    site.grant("pi-sync", None).await;
    site.await_pull_secrets(&first, &["regcred"]).await;

    let new = site.plain_namespace("team-c", &wanted).await;
    site.await_pull_secrets(&new, &["regcred"]).await;
    for namespace in [&unlabelled, &other_name] {
        assert_eq!(site.secret(namespace, "regcred").await, None);
    }

    let label = async |namespace: &str, value: Option<&str>| {
        let patch = json!({"metadata": {"labels": {"registry": value}}});
        site.kube.patch(&format!("/api/v1/namespaces/{namespace}"), &patch).await.unwrap();
    };
    label(&unlabelled, Some("private")).await;
    label(&first, None).await;
    site.await_copy(&unlabelled, "regcred", "first").await;
    site.await_gone(&first, "regcred").await;
    site.await_pull_secrets(&first, &[]).await;
    end(sync).await;

    // A label that was removed while no sync ran counts too, but not for another selector's sync.
    label(&new, None).await;
    let other = site.sync(&[&pattern], &["--namespace-selector=registry=other"]);
    label(&first, Some("other")).await;
    site.await_copy(&first, "regcred", "first").await;
    end(other).await;
    assert!(site.secret(&new, "regcred").await.is_some());
    let sync = site.sync(&[&pattern], &options);
    site.await_gone(&new, "regcred").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_alone_copies_namespaces_of_the_same_name_and_keeps_those_it_cannot_see() {
    let Some((cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    let (shop, web) = (site.plain_namespace("shop", &[]).await, site.plain_namespace("web", &[]).await);
    let rule = format!("--namespaces={}-*", site.name);
    let sync = site.sync(&[], &[&rule]);
    sync.await_logged("has no secrets to copy").await;

    let admin = Pi::of(&cluster, &site.name).await.unwrap();
    let late = format!("{}-late", site.name);
    for (namespace, password) in [(&shop, "first"), (&web, "second"), (&late, "third")] {
        site.create_in(namespace, "regcred", password).await;
    }
    site.plain_namespace("late", &[]).await;
    for (namespace, password) in [(&shop, "first"), (&web, "second"), (&late, "third")] {
        site.await_copy(namespace, "regcred", password).await;
    }

    admin.ok(&["secret", "delete", "regcred", "-n", &late, "-r", US]).await;
    site.await_gone(&late, "regcred").await;
    end(sync).await;

    // To this credential, the namespace `web` looks empty.
    let output = format!("--output={}", site.file("narrow").display());
    let create = ["credential", "create", "narrow", "--tenant", &site.name, "--role=read,access", "-r", US];
    site.operator.ok(&[&create[..], &["--namespaces", &shop, &output]].concat()).await;
    let sync = site.sync_with("narrow", &[], &[&rule]);
    sync.await_logged("this copy was kept, because its namespace in Pi cannot be read").await;
    admin.ok(&["secret", "delete", "regcred", "-n", &shop, "-r", US]).await;
    site.await_gone(&shop, "regcred").await;
    end(sync).await;
    assert!(site.secret(&web, "regcred").await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_that_loses_its_rule_loses_the_copies_of_this_sync_only() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    site.create_credential("other", &site.name).await;
    site.create("regcred", "first").await;
    site.create_in("shared", "regcred", "shared").await;
    site.create_in("tests", "testcred", "tests").await;

    let mut namespaces = Vec::new();
    for suffix in ["team-kept", "team-moved", "dropped", "foreign"] {
        namespaces.push(site.plain_namespace(suffix, &[]).await);
    }
    let [kept, moved, dropped, foreign] = &namespaces[..] else { unreachable!() };
    let (teams, accounts) = (format!("{}-team-*", site.name), "--service-accounts=default");
    let other = site.sync_with("other", &[&format!("{foreign}*")], &[]);
    let sync = site.sync(&[&teams], &[accounts, &format!("--namespaces=tests:{dropped}")]);
    site.await_pull_secrets(dropped, &["testcred"]).await;
    for namespace in [kept, moved, foreign] {
        site.await_copy(namespace, "regcred", "first").await;
    }
    end(sync).await;
    end(other).await;

    // The copy in `dropped` waits for its deletion, and the one in `moved` changes in place.
    let rule = format!("--namespaces=shared:{moved}");
    let before = site.secret(moved, "regcred").await.unwrap();
    let sync = site.sync(&[&teams], &[accounts, &rule]);
    sync.await_logged("the copy is deleted after 300 s").await;
    let after = site.await_copy(moved, "regcred", "shared").await;
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    end(sync).await;
    assert!(site.secret(dropped, "testcred").await.is_some());

    let sync = site.sync(&[&teams], &[accounts, &rule, "--keep-former-for=1s"]);
    site.await_gone(dropped, "testcred").await;
    sync.await_logged(&format!("{dropped}: serviceaccount/default updated")).await;
    site.await_pull_secrets(dropped, &["testcred"]).await;
    end(sync).await;

    // The name expires in a namespace that has neither a rule nor a Secret, also after a restart.
    let key = format!("expires.{}.{US}.pi-dev.secrets.pi/tests", site.name);
    let expired = json!({"metadata": {"annotations": {key: "testcred=1"}}});
    site.kube.patch(&account_path(dropped), &expired).await.unwrap();
    let sync = site.sync(&[&teams], &[accounts, &rule]);
    site.await_pull_secrets(dropped, &[]).await;
    site.await_pull_secrets(moved, &["regcred"]).await;
    sync.await_logged(&format!("{foreign}: secret/regcred: this sync does not update this copy")).await;
    let log = sync.output();
    let warnings = log.lines().filter(|line| line.contains(&site.name) && line.contains("does not update"));
    assert_eq!(warnings.count(), 1, "{log}");
    end(sync).await;

    for namespace in [kept, foreign] {
        assert_eq!(site.secret(namespace, "regcred").await.unwrap()["data"], data("first"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_marks_its_copies_again_when_its_key_is_replaced() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    site.create("regcred", "first").await;
    let dropped = site.plain_namespace("dropped", &[]).await;
    let sync = site.sync(&[&format!("{}-*", site.name)], &[]);
    site.await_copy(&dropped, "regcred", "first").await;

    site.create_credential("successor", &site.name).await;
    std::fs::rename(site.file("successor"), site.file("credential")).unwrap();
    site.operator.ok(&["credential", "disable", &format!("{}:credential", site.name)]).await;
    sync.await_logged("secret/regcred updated").await;
    end(sync).await;

    site.plain_namespace("team-a", &[]).await;
    let sync = site.sync(&[&format!("{}-team-*", site.name)], &["--keep-former-for=0"]);
    site.await_gone(&dropped, "regcred").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_awaits_its_deletion_is_not_forgotten_when_the_key_is_replaced() {
    let Some((cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    site.create("regcred", "first").await;
    let (kept, dropped) =
        (site.plain_namespace("team-a", &[]).await, site.plain_namespace("dropped", &[]).await);
    let sync = site.sync(&[&format!("{}-*", site.name)], &[]);
    for namespace in [&kept, &dropped] {
        site.await_copy(namespace, "regcred", "first").await;
    }
    end(sync).await;

    let sync = site.sync(&[&format!("{}-team-*", site.name)], &[]);
    sync.await_logged("the copy is deleted after 300 s").await;
    site.create_credential("successor", &site.name).await;
    std::fs::rename(site.file("successor"), site.file("credential")).unwrap();
    site.operator.ok(&["credential", "disable", &format!("{}:credential", site.name)]).await;
    sync.await_logged(&format!("{kept}: secret/regcred updated")).await;

    // A deletion in Pi ends the wait.
    let admin = Pi::of(&cluster, &site.name).await.unwrap();
    admin.ok(&["secret", "delete", "regcred", "-r", US]).await;
    site.await_gone(&dropped, "regcred").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_namespace_gets_its_copies_when_it_appears() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    site.create("regcred", "first").await;
    let sync = site.sync(&[&format!("{}-late", site.name)], &["--service-accounts=default"]);
    sync.await_logged("this rule applies to no Kubernetes namespace").await;

    let late = site.namespace("late").await;
    site.await_pull_secrets(&late, &["regcred"]).await;
    end(sync).await;
}

/// The benchmark of `docs/benchmarks.md`, with `PI_SYNC_NAMESPACES` namespaces. It prints the
/// times, and asserts only the counts and the memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_costs_one_write_for_each_namespace() {
    let count: usize = std::env::var("PI_SYNC_NAMESPACES").map_or(40, |it| it.parse().unwrap());
    let Some((_cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    let create = async |number: usize| drop(site.plain_namespace(&number.to_string(), &[]).await);
    futures::stream::iter(0..count).for_each_concurrent(8, create).await;
    site.create("regcred", "0").await;

    let started = Instant::now();
    let sync = site.sync(&[&format!("{}-*", site.name)], &["--service-accounts=default"]);
    await_lines(&sync, "serviceaccount/default updated", count).await;
    println!("{count} namespaces: first copies and accounts after {:.2?}", started.elapsed());

    for round in 1..=3 {
        let (writes, started) = (site.writes(), Instant::now());
        site.update("regcred", &round.to_string()).await;
        await_lines(&sync, "secret/regcred updated", round * count).await;
        println!("update {round} reached all after {:.2?}", started.elapsed());
        // The audit log may lag behind the previous step's last answers.
        assert!(site.writes() - writes <= count + 16, "{}", site.writes() - writes);
    }
    let all = site.kube.get("/api/v1/secrets?fieldSelector=metadata.name=regcred").await.unwrap().unwrap();
    let own = all["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["metadata"]["labels"]["secrets.pi/tenant"] == *site.name);
    assert_eq!(own.filter(|it| it["data"] == data("3")).count(), count);

    print_repair_times(&site).await;
    let peak_mb = peak_memory_kb(&site) / 1000;
    println!("peak memory: {peak_mb} MB");
    assert!(peak_mb < 100);
    end(sync).await;

    // A restart checks every copy, as an idle sync does, and writes nothing.
    let (writes, started) = (site.writes(), Instant::now());
    let sync = site.sync(&[&format!("{}-*", site.name)], &["--service-accounts=default"]);
    sync.await_logged_times("in sync with us-central1 (1 secret)", count).await;
    println!("a restart checked all after {:.2?}", started.elapsed());
    end(sync).await;
    assert_eq!(site.writes(), writes);
}

/// Prints how long a new namespace, an edited copy and a deleted copy wait.
async fn print_repair_times(site: &Site) {
    for round in 0..5 {
        let started = Instant::now();
        let new = site.plain_namespace(&format!("new-{round}"), &[]).await;
        site.await_pull_secrets(&new, &["regcred"]).await;
        let created = started.elapsed();

        let started = Instant::now();
        site.kube.patch(&secret_path(&new, "regcred"), &json!({"data": data("edited")})).await.unwrap();
        site.await_copy(&new, "regcred", "3").await;
        let edited = started.elapsed();

        let started = Instant::now();
        site.kube.delete(&secret_path(&new, "regcred")).await.unwrap();
        site.await_copy(&new, "regcred", "3").await;
        println!(
            "new namespace {created:.0?}, edited copy {edited:.0?}, deleted copy {:.0?}",
            started.elapsed()
        );
    }
}

/// Waits until the log has `text` in `count` lines, for as long as their number grows.
async fn await_lines(sync: &Supervised, text: &str, count: usize) {
    let logged = || sync.output().matches(text).count();
    while logged() < count {
        sync.await_logged_times(text, logged().min(count - 1) + 1).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The highest resident memory of the site's sync so far.
fn peak_memory_kb(site: &Site) -> u64 {
    let kubeconfig = site.file("kubeconfig").display().to_string();
    let of_process = |dir: std::path::PathBuf| {
        let read = |file| std::fs::read_to_string(dir.join(file)).unwrap_or_default();
        let is_sync = read("comm") == "pi\n" && read("cmdline").contains(&kubeconfig);
        let pid = dir.file_name()?.to_str()?.parse().ok().filter(|_| is_sync)?;
        Some(pi_test_report::memory::of(pid)?.peak_kib)
    };
    std::fs::read_dir("/proc").unwrap().flatten().find_map(|entry| of_process(entry.path())).unwrap()
}
