//! `pi sync` with several regions, while one of them is down, outdated or refuses it.

use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use pi_client::secrets::UpdateRequest;
use pi_client::{Client, KeyFile};
use pi_dev::{Role, reserve_address};
use pi_e2e::request::{self, patient, store};
use pi_e2e::{ControlPlane, EU, Pi, TestCluster, US, eventually, payload};
use serde_json::{Value, json};

use super::fixture::{Site, await_monitored, data, end, secret_path};

const BOTH: &str = "--region=us-central1,eu-west1";
const ORIGINS: &str = "secrets.pi/origins";

/// Lets the later region accept the site's credential.
async fn copy_credential(site: &Site) {
    let key = KeyFile::read(&site.file("credential")).unwrap().access_key.to_string();
    site.operator.ok(&["credential", "copy", "--from", US, "-r", EU, &key]).await;
}

/// Two regions of one node that both have the secret `regcred` with the password `old`, and a
/// client of the later region.
async fn two_regions(name: &str) -> Option<(TestCluster, Site, Client)> {
    let kube = ControlPlane::shared_or_skip().await?;
    let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
    let site = Site::new(&cluster, kube).await;
    copy_credential(&site).await;

    let eu = cluster.client(&site.name, EU).await.unwrap();
    site.create("regcred", "old").await;
    store(&eu, "regcred", payload("old")).await;
    Some((cluster, site, eu))
}

async fn rotate(region: &Client, password: &str) {
    let request = UpdateRequest { is_rotation: true, ..request::update("regcred", payload(password)) };
    region.update(request, patient()).await.unwrap();
}

async fn restart(cluster: &mut TestCluster, region: &str) {
    cluster.start(Role::Region, region, 1).unwrap();
    cluster.await_leader(region).await.unwrap();
}

/// Waits until the copy `regcred` passes a test.
async fn await_metadata(site: &Site, namespace: &str, passes: impl Fn(&Value) -> bool) {
    let look = || async { passes(&site.secret(namespace, "regcred").await?["metadata"]).then_some(()) };
    eventually("the copy has the expected metadata", look).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_during_an_outage_reaches_the_copy_and_outlasts_restarts_and_the_return() {
    let Some((mut cluster, site, eu)) = two_regions("sync-outage").await else { return };
    let prod = site.namespace("prod").await;
    site.grant("pi-sync", None).await;
    let (all, monitor) = (format!("{}-*", site.name), reserve_address().unwrap());
    let start = || site.sync(&[&all], &[BOTH, "--monitor-listen", &monitor]);
    let sync = start();
    site.await_copy(&prod, "regcred", "old").await;
    await_monitored(&monitor, "/metrics", "pi_sync_region_connected 1").await;

    cluster.kill(Role::Region, US, 1).await.unwrap();
    sync.await_logged("us-central1: not connected").await;
    let late = site.namespace("late").await;
    store(&eu, "only-in-eu", payload("eu")).await;
    rotate(&eu, "new").await;
    site.await_copy(&prod, "regcred", "new").await;
    sync.await_logged("secret/regcred updated, login for registry.example.com from eu-west1").await;
    end(sync).await;

    // A sync that starts during the outage follows the later region too, and is ready.
    rotate(&eu, "newer").await;
    let sync = start();
    site.await_copy(&prod, "regcred", "newer").await;
    assert!(await_monitored(&monitor, "/readyz?verbose", "[!] region").await.ends_with("\nready\n"));
    await_monitored(&monitor, "/metrics", "pi_sync_region_connected 0").await;
    assert_eq!(site.secret(&late, "regcred").await, None);

    restart(&mut cluster, US).await;
    site.await_copy(&late, "regcred", "newer").await;
    sync.await_logged(&format!("{prod}: in sync")).await;
    await_monitored(&monitor, "/metrics", "pi_sync_region_connected 1").await;
    let copy = site.await_copy(&prod, "regcred", "newer").await;
    assert_eq!(site.secret(&prod, "only-in-eu").await, None);
    end(sync).await;

    // Now only the outdated region answers.
    cluster.kill(Role::Region, EU, 1).await.unwrap();
    let sync = start();
    sync.await_logged("is from region eu-west1, where this sync cannot read it now").await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 2").await;
    assert_eq!(site.secret(&prod, "regcred").await.unwrap(), copy);

    site.update("regcred", "newer").await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 0").await;
    site.update("regcred", "newest").await;
    let annotations = &site.await_copy(&prod, "regcred", "newest").await["metadata"]["annotations"];
    assert!(!annotations[ORIGINS].to_string().contains(EU), "{annotations}");
    assert_eq!(annotations.get("secrets.pi/restores"), None);
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_brings_a_later_regions_fresher_token_and_none_of_its_passwords() {
    let Some((mut cluster, site, eu)) = two_regions("sync-tokens").await else { return };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let logins = |hours: u64, password: &str| {
        let claims = URL_SAFE_NO_PAD.encode(json!({"exp": now + hours * 3_600}).to_string());
        let login = |password: &str| json!({"username": "bob", "password": password});
        let auths =
            json!({"token.test": login(&format!("e30.{claims}.c2ln")), "other.test": login(password)});
        json!({"auths": auths}).to_string().into_bytes()
    };
    let prod = site.namespace("prod").await;
    let await_logins = async |hours: u64| {
        let expected = STANDARD.encode(logins(hours, "of-us"));
        let look = || async {
            (site.secret(&prod, "mixed").await?["data"][".dockerconfigjson"] == expected).then_some(())
        };
        eventually(&format!("the token lasts {hours} hours"), look).await.unwrap();
    };
    store(&site.pi, "mixed", logins(1, "of-us")).await;
    store(&eu, "mixed", logins(2, "of-eu")).await;

    let sync = site.sync(&[&prod], &[BOTH]);
    await_logins(1).await;
    cluster.kill(Role::Region, US, 1).await.unwrap();
    await_logins(2).await;
    eu.update(request::update("mixed", logins(3, "of-eu")), patient()).await.unwrap();
    await_logins(3).await;

    restart(&mut cluster, US).await;
    site.pi.update(request::update("mixed", logins(4, "of-us")), patient()).await.unwrap();
    await_logins(4).await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_region_that_refuses_the_sync_or_is_unknown_is_reported_and_stops_nothing() {
    let Some((cluster, site)) = Site::shared().await else { return };
    let (prod, monitor) = (site.namespace("prod").await, reserve_address().unwrap());
    let eu = cluster.client(&site.name, EU).await.unwrap();
    site.create("regcred", "old").await;
    store(&eu, "regcred", payload("old")).await;
    rotate(&eu, "new").await;

    let sync = site.sync(&[&prod], &["--region=us-central1,mistyped,eu-west1", "--monitor-listen", &monitor]);
    site.await_copy(&prod, "regcred", "old").await;
    sync.await_logged("mistyped: not connected").await;
    sync.await_logged("waiting for a valid credential").await;
    await_monitored(&monitor, "/readyz?verbose", "[!] region").await;

    copy_credential(&site).await;
    site.await_copy(&prod, "regcred", "new").await;

    // Only the first region deletes.
    eu.delete(request::delete("regcred"), patient()).await.unwrap();
    site.await_event(&prod, "regcred", "where this sync cannot read it now").await;
    assert_eq!(site.secret(&prod, "regcred").await.unwrap()["data"], data("new"));

    let log = sync.output();
    let advice = log.split("`kubectl ").nth(1).unwrap().split('`').next().unwrap();
    site.kube.kubectl(&advice.split(' ').collect::<Vec<_>>()).await.unwrap().succeeded();
    site.await_copy(&prod, "regcred", "old").await;
    site.delete("regcred").await;
    site.await_gone(&prod, "regcred").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_copies_of_a_secret_share_the_requests_to_a_region() {
    const COPIES: usize = 12;
    let Some((cluster, site, eu)) = two_regions("sync-cost").await else { return };
    let mut namespaces = Vec::new();
    for number in 0..COPIES {
        namespaces.push(site.namespace(&number.to_string()).await);
    }
    let sync = site.sync(&Vec::from_iter(namespaces.iter().map(String::as_str)), &[BOTH]);
    sync.await_logged_times("in sync with us-central1", COPIES).await;
    rotate(&eu, "new").await;
    for namespace in &namespaces {
        site.await_copy(namespace, "regcred", "new").await;
    }

    // An edit is repaired from what the sync has read already.
    site.kube.patch(&secret_path(&namespaces[0], "regcred"), &json!({"data": data("old")})).await.unwrap();
    site.await_copy(&namespaces[0], "regcred", "new").await;
    end(sync).await;

    let admin = Pi::of(&cluster, &site.name).await.unwrap();
    for region in [US, EU] {
        let search = || async {
            let trail = admin.json(&["secret", "audit", "regcred", "-r", region]).await;
            let rows = trail["regions"][0]["rows"].as_array()?;
            rows.iter().any(|row| row["action"] == "access_image").then(|| rows.clone())
        };
        let rows = eventually("the question is on record", search).await.unwrap();
        let requests: u64 = rows.iter().map(|row| row["count"].as_u64().unwrap()).sum();
        assert!(requests < COPIES as u64, "{rows:?}");
    }
}

/// A sync of the release in `PI_RELEASED_BIN_DIR` runs beside the others, if that is set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_with_only_the_first_region_does_not_undo_a_borrowed_login() {
    let Some((_cluster, site, eu)) = two_regions("sync-beside").await else { return };
    let prod = site.namespace("prod").await;
    let released = pi_test_report::release();
    let released = released.map(|dir| site.sync_by(&dir, "credential", &[&prod], &["--adopt"]));
    let syncs = [site.sync(&[&prod], &[]), site.sync(&[&prod], &[BOTH])];
    for sync in syncs.iter().chain(&released) {
        sync.await_logged("in sync with us-central1").await;
    }

    let before = site.writes();
    rotate(&eu, "new").await;
    for sync in syncs[..1].iter().chain(&released) {
        sync.await_logged("is from region eu-west1").await;
    }
    assert_eq!(site.secret(&prod, "regcred").await.unwrap()["data"], data("new"));
    // Rolling upgrade from 0.16.0: its sync writes once more, to raise the count of restores.
    assert!(site.writes() <= before + 1 + usize::from(released.is_some()));

    rotate(&site.pi, "new").await;
    await_metadata(&site, &prod, |it| !it["annotations"].to_string().contains(EU)).await;
    for sync in syncs.into_iter().chain(released) {
        end(sync).await;
    }
}
