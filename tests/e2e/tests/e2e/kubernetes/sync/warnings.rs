//! Copies that the sync does not update, and secrets with personal logins.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_client::{CallOptions, secrets};
use pi_e2e::{Pi, request};
use serde_json::json;

use super::fixture::{Site, end, secret_path};

/// The annotation that lists a secret's personal logins.
const PERSONAL_LOGINS: &str = "secrets.pi/personal-logins";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_copy_that_is_left_behind_gets_one_warning_and_stays() {
    const WARNING: &str = "this sync does not update this copy";
    let Some((_cluster, site)) = Site::shared().await else { return };
    site.grant("pi-sync", None).await;
    site.create("regcred", "first").await;

    let mut namespaces = Vec::new();
    for suffix in ["team-moved", "team-unlabelled", "dropped", "team-kept"] {
        namespaces.push(site.plain_namespace(suffix, &[("pull", "yes")]).await);
    }
    let sync = site.sync(&[&format!("{}-*", site.name)], &["--namespace-selector=pull=yes"]);
    for namespace in &namespaces {
        site.await_copy(namespace, "regcred", "first").await;
    }
    assert!(!sync.output().contains(WARNING), "{}", sync.output());
    end(sync).await;

    let [moved, unlabelled, dropped, kept] = &namespaces[..] else { unreachable!() };
    site.kube.kubectl(&["label", "namespace", unlabelled, "pull-"]).await.unwrap().succeeded();
    site.put_secret(kept, json!({"name": "no-copy"}), "first").await;
    let options = ["--namespace-selector=pull=yes", "--keep", &format!("--namespaces=other:{moved}")];
    let sync = site.sync(&[&format!("{}-team-*", site.name)], &options);

    site.update("regcred", "second").await;
    site.await_copy(kept, "regcred", "second").await;
    site.delete("regcred").await;
    for (namespace, cause) in [
        (moved, "it was synced from tenant"),
        (unlabelled, "its namespace does not match --namespace-selector"),
        (dropped, "its namespace does not match --namespaces"),
        (kept, "its secret is not in Pi"),
    ] {
        let warning = format!("{namespace}: secret/regcred: {WARNING}, because {cause}");
        sync.await_logged(&warning).await;
        site.kube
            .patch(&secret_path(namespace, "regcred"), &json!({"metadata": {"labels": {"a": "b"}}}))
            .await
            .unwrap();
    }

    site.create("later", "first").await;
    site.await_copy(kept, "later", "first").await;
    let log = sync.output();
    let warnings = log.lines().filter(|line| line.contains(&site.name) && line.contains(WARNING));
    assert_eq!(warnings.count(), 4, "{log}");
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_personal_login_gets_no_copy_and_leaves_an_existing_one() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let [old, kept, new] =
        [site.namespace("old").await, site.namespace("kept").await, site.namespace("new").await];
    site.create("regcred", "team").await;
    site.create("alice", "hers").await;

    let sync = site.sync(&[&old, &kept], &["--service-accounts=default"]);
    site.await_pull_secrets(&old, &["alice", "regcred"]).await;
    site.await_pull_secrets(&kept, &["alice", "regcred"]).await;
    end(sync).await;
    mark_as_personal(&site, "alice").await;

    let sync = site.sync(&[&old, &new], &["--service-accounts=default"]);
    site.await_gone(&old, "alice").await;
    for namespace in [&old, &new] {
        site.await_pull_secrets(namespace, &["regcred"]).await;
        assert_eq!(site.secret(namespace, "alice").await, None);
    }
    end(sync).await;

    // With --keep, the copy stays without the login.
    let sync = site.sync(&[&kept], &["--keep"]);
    sync.await_logged("secret/alice updated").await;
    let copy = site.secret(&kept, "alice").await.unwrap();
    assert_eq!(copy["data"][".dockerconfigjson"], STANDARD.encode(r#"{"auths":{}}"#));
    end(sync).await;

    let account = Pi::with_config(site.file("credential")).ok(&["integrate", "kubernetes"]).await.out;
    assert!(account.contains("regcred") && !account.contains("alice"), "{account}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_with_other_logins_is_copied_without_the_personal_one() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    let hers = json!({"username": "alice", "password": "her-own"});
    let other = json!({"username": "alice", "password": "for-all"});
    let store_logins = async |auths: serde_json::Value| {
        let update = request::update("alice", json!({"auths": auths}).to_string().into_bytes());
        site.pi.update(update, CallOptions::default()).await.unwrap();
    };
    site.create("alice", "her-own").await;
    mark_as_personal(&site, "alice").await;

    let sync = site.sync(&[&prod], &["--service-accounts=default"]);
    sync.await_logged("secret/alice: the personal login for registry.example.com is not copied").await;
    store_logins(json!({"registry.example.com": hers, "other.test": other})).await;
    site.await_pull_secrets(&prod, &["alice"]).await;
    let copy = site.secret(&prod, "alice").await.unwrap();
    let expected = STANDARD.encode(json!({"auths": {"other.test": other}}).to_string());
    assert_eq!(copy["data"][".dockerconfigjson"], expected);

    let export = ["secret", "get", "alice", "--reveal", "-o", "kubernetes"];
    let exported = Pi::with_config(site.file("credential")).ok(&export).await;
    assert!(exported.out.contains(&expected) && !exported.out.contains(PERSONAL_LOGINS), "{exported:#?}");

    // After a logout from the other registry, the copy must not get the remaining login.
    store_logins(json!({"registry.example.com": hers})).await;
    site.await_gone(&prod, "alice").await;
    site.await_pull_secrets(&prod, &[]).await;
    end(sync).await;
}

async fn mark_as_personal(site: &Site, name: &str) {
    let entries = [(PERSONAL_LOGINS.to_owned(), "registry.example.com".to_owned())].into();
    let annotations = Some(secrets::StringMap { entries });
    let request = secrets::UpdateRequest { name: name.to_owned(), annotations, ..Default::default() };
    site.pi.update(request, CallOptions::default()).await.unwrap();
}
