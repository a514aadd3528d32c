//! Which Secrets and fields `pi sync` writes, repairs, adopts and leaves alone.

use pi_client::{CallOptions, secrets};
use pi_e2e::request::create;
use pi_e2e::{Exit, US, eventually, payload, tenant};
use serde_json::json;

use super::fixture::{Site, account_path, data, end, secret_path};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_follow_pi_and_keep_the_fields_of_other_controllers() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let (prod, team) = (site.namespace("prod").await, site.namespace("team").await);
    site.kube.patch(&account_path(&prod), &json!({"imagePullSecrets": [{"name": "manual"}]})).await.unwrap();
    site.create("regcred", "first").await;

    let sync = site.sync(&[&prod, &team], &["--service-accounts=default"]);
    let copy = site.await_copy(&team, "regcred", "first").await;
    assert_eq!(copy["metadata"]["labels"]["team"], "web");
    assert_eq!(copy["metadata"]["labels"]["secrets.pi/tenant"], *site.name);
    site.await_pull_secrets(&prod, &["manual", "regcred"]).await;

    let theirs = json!({"metadata": {"labels": {"backup": "yes"}, "annotations": {"other.test/note": "x"}}});
    site.kube.patch(&secret_path(&prod, "regcred"), &theirs).await.unwrap();
    site.update("regcred", "second").await;
    let metadata = &site.await_copy(&prod, "regcred", "second").await["metadata"];
    assert_eq!(metadata["labels"]["backup"], "yes");
    assert_eq!(metadata["annotations"]["other.test/note"], "x");
    assert_eq!(metadata["labels"].get("team"), None);

    let duplicate =
        json!({"name": "chart", "labels": metadata["labels"], "annotations": metadata["annotations"]});
    let duplicate = site.put_secret(&prod, duplicate, "second").await;
    site.delete("regcred").await;
    site.await_gone(&prod, "regcred").await;
    site.await_gone(&team, "regcred").await;
    site.await_pull_secrets(&prod, &["manual", "regcred"]).await;
    end(sync).await;
    assert_eq!(site.secret(&prod, "chart").await.unwrap(), duplicate);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_accepts_a_login_with_a_date() {
    let Some((cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;
    let pi = pi_e2e::Pi::of(&cluster, &site.name).await.unwrap();
    pi.line("secret update regcred --expires 5d", Exit::Success).await;
    let dated = pi.json(&["secret", "get", "regcred", "--reveal"]).await["data"].take();
    assert_ne!(dated, data("first"));

    let sync = site.sync(&[&prod], &[]);
    let copy = || async { site.secret(&prod, "regcred").await };
    assert_eq!(eventually("the copy exists", copy).await.unwrap()["data"], dated);
    end(sync).await;
}

/// Every wait is shorter than the interval of a sync that polls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edits_are_repaired_while_it_runs_and_after_a_restart() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    let path = secret_path(&prod, "one");
    for name in ["one", "two", "three"] {
        site.create(name, "right").await;
    }
    let sync = site.sync(&[&prod], &["--service-accounts=default"]);
    sync.await_logged("in sync with us-central1 (3 secrets)").await;

    for edit in [
        json!({"data": data("edited")}),
        json!({"data": data("edited"), "metadata": {"labels": null, "annotations": null}}),
        json!({"data": data("edited"), "immutable": true}),
    ] {
        site.kube.patch(&path, &edit).await.unwrap();
        site.await_copy(&prod, "one", "right").await;
    }
    site.kube.delete(&path).await.unwrap();
    site.await_copy(&prod, "one", "right").await;
    site.kube.patch(&account_path(&prod), &json!({"imagePullSecrets": null})).await.unwrap();
    site.await_pull_secrets(&prod, &["one", "three", "two"]).await;
    end(sync).await;

    // After a restart, only the edited copy is written.
    site.kube.patch(&path, &json!({"data": data("edited")})).await.unwrap();
    site.delete("three").await;
    let writes = site.writes();
    let sync = site.sync(&[&prod], &["--service-accounts=default", "--keep"]);
    sync.await_logged("in sync with us-central1 (2 secrets)").await;
    site.await_copy(&prod, "one", "right").await;
    assert!(site.secret(&prod, "three").await.is_some(), "--keep leaves it");
    end(sync).await;
    assert_eq!(site.writes(), writes + 1, "{:#?}", site.requests());

    let sync = site.sync(&[&prod], &[]);
    site.await_gone(&prod, "three").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_of_others_stay_unless_they_are_deleted_or_adopted() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    let opaque = json!({"metadata": {"name": "opaque"}, "data": {"key": "dmFsdWU="}});
    let opaque = site.kube.post(&format!("/api/v1/namespaces/{prod}/secrets"), &opaque).await.unwrap();
    let manual = json!({
        "name": "manual",
        "labels": {"by": "hand"},
        "annotations": {"tool.test/original": data("theirs").to_string()},
        "ownerReferences": [{"apiVersion": "v1", "kind": "Secret", "name": "opaque", "uid": opaque["metadata"]["uid"]}],
    });
    let manual = site.put_secret(&prod, manual, "theirs").await;
    site.put_secret(&prod, json!({"name": "deleted"}), "theirs").await;
    for name in ["opaque", "manual", "deleted"] {
        site.create(name, "ours").await;
    }

    let sync = site.sync(&[&prod], &["--service-accounts=default"]);
    sync.await_logged("in sync with us-central1 (0 secrets)").await;
    sync.await_logged("secret/opaque: this Secret is not an image pull secret").await;
    site.kube.delete(&secret_path(&prod, "deleted")).await.unwrap();
    site.await_copy(&prod, "deleted", "ours").await;
    site.await_pull_secrets(&prod, &["deleted"]).await;
    assert_eq!(site.secret(&prod, "manual").await.unwrap(), manual);
    assert_eq!(sync.output().matches("secret/manual: this Secret was not created by pi sync").count(), 1);
    end(sync).await;

    let sync = site.sync(&[&prod], &["--service-accounts=default", "--adopt"]);
    let adopted = site.await_copy(&prod, "manual", "ours").await;
    assert_eq!(adopted["metadata"]["uid"], manual["metadata"]["uid"], "it never ceased to exist");
    assert_eq!(adopted["metadata"]["labels"]["by"], "hand");
    assert_eq!(adopted["metadata"]["annotations"].get("tool.test/original"), None);
    assert_eq!(adopted["metadata"].get("ownerReferences"), None);
    sync.await_logged("in sync with us-central1 (2 secrets)").await;
    assert_eq!(site.secret(&prod, "opaque").await.unwrap(), opaque);
    end(sync).await;

    // Another tenant has no secrets, and must remove neither copies nor their names.
    site.create_credential("other", &tenant("other")).await;
    let writes = site.writes();
    let sync = site.sync_with("other", &[&prod], &["--service-accounts=default", "--adopt"]);
    sync.await_logged("in sync with us-central1 (0 secrets)").await;
    end(sync).await;
    assert_eq!(site.writes(), writes, "{:#?}", site.requests());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_keeps_the_name_of_a_deleted_secret_for_a_day_even_across_a_restart() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    let now = || i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap();
    let key = format!("expires.{}.{US}.pi-dev.secrets.pi/default", site.name);
    let expiry = || async {
        let account = site.kube.get(&account_path(&prod)).await.unwrap()?;
        account["metadata"]["annotations"][&key].as_str()?.strip_prefix("regcred=")?.parse::<i64>().ok()
    };
    site.create("regcred", "first").await;
    let sync = site.sync(&[&prod], &["--service-accounts=default"]);
    site.await_pull_secrets(&prod, &["regcred"]).await;

    let before = now();
    site.delete("regcred").await;
    let time = eventually("the name has an expiry", expiry).await.unwrap();
    assert!((before..=now()).contains(&(time - 24 * 60 * 60)), "{time}");
    end(sync).await;

    let sync = site.sync(&[&prod], &["--service-accounts=default"]);
    sync.await_logged("in sync with").await;
    site.await_pull_secrets(&prod, &["regcred"]).await;
    assert_eq!(expiry().await, Some(time));

    site.create("regcred", "second").await;
    eventually("the expiry is gone", || async { expiry().await.is_none().then_some(()) }).await.unwrap();
    site.delete("regcred").await;
    eventually("the name has an expiry again", expiry).await.unwrap();

    // No event marks the end of the day, so only the sync's timer can remove the name.
    let soon = json!({"metadata": {"annotations": {&key: format!("regcred={}", now() + 3)}}});
    site.kube.patch(&account_path(&prod), &soon).await.unwrap();
    site.await_pull_secrets(&prod, &[]).await;
    assert_eq!(expiry().await, None);
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_annotation_reaches_the_copy_with_characters_that_yaml_treats_specially() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    let note = "a\u{7f}b\u{85}c\u{9f}d \u{2028} e\u{feff}\u{ffff}\u{1}\\u0041 é😀\n";
    let annotations = [("note".to_owned(), note.to_owned())].into();
    let request = secrets::CreateRequest { annotations, ..create("regcred", payload("first")) };
    site.pi.create(request, CallOptions::default()).await.unwrap();

    let sync = site.sync(&[&prod], &[]);
    let copy = site.await_copy(&prod, "regcred", "first").await;
    assert_eq!(copy["metadata"]["annotations"]["note"], note);
    end(sync).await;
}
