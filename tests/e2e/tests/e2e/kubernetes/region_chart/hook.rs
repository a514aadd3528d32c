//! The chart's hook, with the variables and permissions that the chart gives it. The API server
//! and the region's servers are real. The test takes the place of the kubelet.

mod job;
mod refusals;
mod site;

use pi_e2e::helm::US_GATEWAY;
use pi_e2e::{US, assert_has, in_sandbox};
use serde_json::json;

use self::site::{Kubernetes, Site};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_release_stops_the_old_nodes_only_for_a_restore_or_a_recovery() {
    in_sandbox(async |sandbox| {
        let kubernetes = Kubernetes::start(sandbox).await;
        let mut site = Site::new(&kubernetes).await;
        site.region.store(US_GATEWAY, "", "first-password").await;
        site.region.ok("pi cluster backup --output us.pibackup").await;

        a_node_that_stays_protects_the_region(&site).await;
        restore(&mut site).await;
        an_earlier_held_file_is_refused(&site).await;
        recover(&mut site).await;
    })
    .await;
}

async fn a_node_that_stays_protects_the_region(site: &Site<'_>) {
    site.generate(&[1, 4, 5], &[2, 3], "").await;

    // The leader answers, so this is no recovery, although the pod is not ready.
    site.start_pod(1, "False").await;
    site.assert_refused("1", &["still works", "remove `hold`"]).await;

    // The region is healthy, but seems down.
    site.start_pod(1, "True").await;
    site.region.ok("pi credential disable pi-rollout").await;
    site.assert_refused("1", &["still works", "remove `hold`"]).await;
    site.generate(&[1], &[2, 3], "").await;
    site.unmount_credential();
    site.assert_refused("1", &["still works"]).await;
    site.mount_credential().await;
    site.assert_refused("", &["nodes [2, 3]", "with the chart's value `hold`"]).await;

    site.region.ok("pi credential enable pi-rollout").await;
}

/// Replaces the serving nodes with the nodes 6, 7 and 8.
async fn restore(site: &mut Site<'_>) {
    // A failed upgrade has left node 4, and the nodes have a later seal key than `keys`.
    site.generate(&[1, 2, 3, 4], &[], "").await;
    site.apply("nodes.yaml", "").await;
    let generated = site.generate(&[6, 7, 8], &[1, 2, 3], "--backup us.pibackup").await;
    assert!(!generated.contains("warning") && generated.contains("with a new node in `hold`"), "{generated}");
    site.assert_refused("", &["only 0 of 3 voters", "with the chart's value `hold`"]).await;

    annotate_a_later_seal_key(site).await;
    site.assert_refused("", &["seal key", "with the chart's value `hold`"]).await;
    site.assert_refused("6", &["nodes [4] in neither `nodes` nor `removed`"]).await;

    site.generate(&[6, 7, 8], &[1, 2, 3, 4], "").await;
    site.check("6").await.succeeded();
    assert_eq!(site.deployed().await, "");

    site.region.stop(US);
    site.kubectl("delete pods --all").await.succeeded();
    site.apply("nodes.yaml", "6").await;
    site.start_pod(6, "True").await;
    site.region.roll_out_and_hold(US, Some(6)).await;
    assert_advises_the_chart(&site.exec_in_pod(6, "restore --alone - <us.pibackup").await.succeeded());

    let repeated = site.exec_in_pod(6, "restore --alone - <us.pibackup").await.printed();
    assert_advises_the_chart(&repeated);
    assert_has(&repeated, &["To restore another backup", "give `nodes` unused ones"]);

    site.check("").await.succeeded();
    site.apply("nodes.yaml", "").await;
    site.region.roll_out(US).await;
    site.region.ok("pi cluster apply -f cluster.toml").await;
    site.start_pod(6, "True").await;

    let printed = site.exec_in_pod(6, "recover").await.printed();
    assert!(printed.contains("-r us-central1 --hold 6") && !printed.contains("fuser"), "{printed}");
}

/// Records in the StatefulSets that the seal key of `keys` has been replaced.
async fn annotate_a_later_seal_key(site: &Site<'_>) {
    let mut stages = json!({"later": "active"});
    for id in site.region.values(US)["sealStages"].as_object().unwrap().keys() {
        stages[id] = "retired".into();
    }
    let annotations = format!("secrets.pi/seal-secret=pi-seal-later secrets.pi/seal-stages={stages}");
    site.kubectl(&format!("annotate statefulsets --all --overwrite {annotations}")).await.succeeded();
}

async fn an_earlier_held_file_is_refused(site: &Site<'_>) {
    site.generate(&[1, 2, 3], &[], "").await;
    site.assert_refused("1", &["nodes [6, 7, 8] in neither", "return to the latest"]).await;

    site.generate(&[1, 2, 3], &[6, 7, 8], "").await;
    site.assert_refused("1", &["nodes [1, 2, 3] are no members", "unused ids of 9 or more"]).await;

    // A restore onto node 9 was abandoned, so only its volume shows that the id is used.
    site.create_claim(9).await;
    site.generate(&[9], &[6, 7, 8], "").await;
    site.assert_refused("9", &["nodes [9] are no members", "unused ids of 10 or more"]).await;

    site.kubectl("label statefulsets --all --overwrite region=eu-west1").await.succeeded();
    site.assert_refused("9", &["this namespace runs region eu-west1"]).await;
    site.kubectl("label statefulsets --all --overwrite region=us-central1").await.succeeded();

    site.generate(&[6, 7, 8], &[1, 2, 3, 4], "").await;
    site.assert_refused("6", &["still works", "no scheduled backup"]).await;
}

/// Keeps only node 6, which runs without a majority.
async fn recover(site: &mut Site<'_>) {
    site.region.stop_node(US, 7);
    site.region.stop_node(US, 8);
    site.start_pod(6, "False").await;
    site.generate(&[6, 9], &[1, 2, 3, 4, 7, 8], "").await;

    // The survivor still needs its seal keys.
    annotate_a_later_seal_key(site).await;
    site.unmount_credential();
    site.assert_refused("6", &["seal key"]).await;
    site.mount_credential().await;
    let forget = "annotate statefulsets --all secrets.pi/seal-secret- secrets.pi/seal-stages-";
    site.kubectl(forget).await.succeeded();

    site.check("6").await.succeeded();
    assert_eq!(site.deployed().await, "pi-node-6 pi-node-6");

    // A held pod is ready, but does not serve. A new namespace also lacks the Jobs' credential.
    site.apply("nodes.yaml", "6").await;
    site.start_pod(6, "True").await;
    site.unmount_credential();
    site.generate(&[6], &[1, 2, 3, 4, 7, 8, 9], "").await;
    site.check("6").await.succeeded();
    assert_eq!(site.deployed().await, "pi-node-6 pi-node-6");

    site.region.stop_node(US, 6);
    assert_advises_the_chart(&site.exec_in_pod(6, "recover --accept-loss").await.succeeded());
    site.region.roll_out(US).await;
    site.region.await_password(US_GATEWAY, US, "first-password").await;
}

#[track_caller]
fn assert_advises_the_chart(printed: &str) {
    assert!(printed.contains("Remove `hold`") && !printed.contains("pi-region serve"), "{printed}");
}
