//! Mistakes that are likely in an outage, or that a commit can bring back.

use std::fs;

use pi_e2e::tokens::add_issuer_with_key_file;
use pi_e2e::{US, assert_has, in_sandbox};

use super::site::{Kubernetes, Site, await_next_second};

/// The steps are independent. They share only the control plane, whose start costs more than any of
/// them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hook_refuses_each_mistake_and_accepts_its_correction() {
    in_sandbox(async |sandbox| {
        let kubernetes = Kubernetes::start(sandbox).await;
        no_release_removes_an_issuer_that_is_in_use(&kubernetes).await;
        an_earlier_file_starts_no_old_volume(&kubernetes).await;
        a_forgotten_hold_costs_no_voter(&kubernetes).await;
        a_forgotten_hold_hides_no_upgrade_and_a_refusal_spares_the_rollout(&kubernetes).await;
        a_restore_of_another_installation_stops_no_working_region(&kubernetes).await;
        a_stale_restore_stops_no_working_region(&kubernetes).await;
        a_used_id_stops_no_working_region_whose_leader_cannot_be_asked(&kubernetes).await;
        a_running_voter_does_not_leave_for_a_node_that_may_no_longer_format_its_volume(&kubernetes).await;
    })
    .await;
}

async fn no_release_removes_an_issuer_that_is_in_use(kubernetes: &Kubernetes) {
    let mut site = Site::new(kubernetes).await;
    add_issuer_with_key_file(&site.region.path("cluster.toml"));
    site.region.ok("pi-region generate cluster.toml").await;
    site.check("").await.succeeded();
    site.apply("nodes.yaml", "").await;
    site.region.roll_out(US).await;

    let create = "pi credential create job --tenant acme --role pull --issuer ci --claim sub=job";
    site.region.await_printed(create, " created").await;
    site.generate(&[1, 2, 3], &[], "").await;
    site.assert_refused("", &["issuer(s) ci", "acme:job", "credential disable PIAK"]).await;

    site.region.ok("pi credential disable acme:job").await;
    site.check("").await.succeeded();

    // The release may be the repair of a region that is down.
    site.region.ok("pi credential enable acme:job").await;
    site.region.stop(US);
    let unchecked = site.check("").await;
    unchecked.reports("cannot check whether region us-central1 loses an issuer").succeeded();
}

async fn an_earlier_file_starts_no_old_volume(kubernetes: &Kubernetes) {
    // A restore has replaced the nodes 1 to 3, and then the Application was deleted.
    let site = Site::without_servers(kubernetes).await;
    site.kubectl("delete statefulsets --all").await.succeeded();
    for id in 1..=6 {
        site.create_claim(id).await;
    }

    for hold in ["", "1"] {
        site.assert_refused(hold, &["starts the nodes [1, 2, 3]", "later nodes [4, 5, 6]"]).await;
    }
    site.generate(&[4, 5, 6], &[1, 2, 3], "").await;
    site.check("").await.succeeded();

    // A failed upgrade has left a volume.
    site.create_claim(7).await;
    site.assert_refused("", &["later nodes [7]", "Add their ids to `removed`"]).await;
    site.generate(&[4, 5, 6], &[1, 2, 3, 7], "").await;
    site.check("").await.succeeded();
}

async fn a_forgotten_hold_costs_no_voter(kubernetes: &Kubernetes) {
    let site = Site::new(kubernetes).await;
    site.generate(&[1, 2, 4], &[3], "").await;
    site.assert_refused("1", &["still works", "remove `hold`"]).await;

    // A failed upgrade has already created the new node's StatefulSet.
    site.apply("nodes.yaml", "").await;
    site.assert_refused("1", &["still works"]).await;
    assert_has(&site.check("").await.succeeded(), &["node/3 removed"]);
}

async fn a_forgotten_hold_hides_no_upgrade_and_a_refusal_spares_the_rollout(kubernetes: &Kubernetes) {
    let mut site = Site::without_servers(kubernetes).await;
    site.start_pod(2, "True").await;
    site.apply("rollout.yaml", "").await;
    let jobs = async |site: &Site<'_>| {
        site.kubectl("get jobs -o jsonpath={.items[*].metadata.labels.app}").await.succeeded()
    };

    for image in ["localhost/pi:1", "localhost/pi:2"] {
        site.image = image;
        site.assert_refused("1", &["still works"]).await;
        await_next_second().await;
    }
    assert_eq!(jobs(&site).await, "pi-check pi-rollout");

    site.check("").await.succeeded();
    assert_eq!(jobs(&site).await, "pi-check");
}

/// The nodes 1 to 3 serve, but their leader cannot be asked. The cluster file is for a restore.
async fn prepare_restore(site: &Site<'_>) {
    site.start_pod(3, "True").await;
    site.generate(&[4, 5, 6], &[1, 2, 3], "").await;
}

async fn a_restore_of_another_installation_stops_no_working_region(kubernetes: &Kubernetes) {
    let site = Site::without_servers(kubernetes).await;
    site.region.ok("mv keys own-keys").await;
    site.generate(&[1, 2, 3], &[], "--new").await;
    prepare_restore(&site).await;
    site.assert_refused("4", &["none of their seal keys", "check the Kubernetes context"]).await;

    // With a KMS, the CAs or the cluster's name show the difference.
    site.kubectl("annotate statefulsets --all secrets.pi/seal-secret- secrets.pi/seal-stages-")
        .await
        .succeeded();
    site.assert_refused("4", &["none of their CAs", "check the Kubernetes context"]).await;
    site.mount_credential().await;
    site.region.ok("sed -i -E 's/^( *cluster.?[nN]ame:).*/\\1 production/' job/config").await;
    site.assert_refused("4", &[r#"belong to the cluster "production", and the release to "pi""#]).await;

    // A region that does not work may be replaced.
    site.unmount_credential();
    site.start_pod(3, "False").await;
    site.check("4").await.succeeded();
    assert_eq!(site.deployed().await, "");
}

async fn a_stale_restore_stops_no_working_region(kubernetes: &Kubernetes) {
    let site = Site::without_servers(kubernetes).await;
    prepare_restore(&site).await;
    let record = site.region.path("keys/regions/us-central1/5.format-until");
    fs::write(record, "2020-01-01T00:00:00Z\n").unwrap();
    site.generate(&[4, 5, 6], &[1, 2, 3], "").await;
    site.assert_refused("4", &["new node 5", "`pi cluster restore -f cluster.toml -r us-central1"]).await;

    site.generate(&[4, 5, 6], &[1, 2, 3], "--format us-central1/5").await;
    site.check("4").await.succeeded();
    assert_eq!(site.deployed().await, "");
}

async fn a_used_id_stops_no_working_region_whose_leader_cannot_be_asked(kubernetes: &Kubernetes) {
    let site = Site::without_servers(kubernetes).await;
    prepare_restore(&site).await;
    site.create_claim(6).await;
    site.assert_refused("4", &["nodes [6] are no members", "unused ids of 7 or more"]).await;

    site.generate(&[7, 8, 9], &[1, 2, 3, 4, 5, 6], "").await;
    site.check("7").await.succeeded();
    assert_eq!(site.deployed().await, "");
}

async fn a_running_voter_does_not_leave_for_a_node_that_may_no_longer_format_its_volume(
    kubernetes: &Kubernetes,
) {
    let site = Site::new(kubernetes).await;
    let set_time_left = async |time: &str| {
        let record = "keys/regions/us-central1/4.format-until";
        site.region.ok(&format!("date --utc --date '{time}' +%FT%TZ >{record}")).await;
    };

    // Without a removal, a late node costs nothing.
    site.generate(&[1, 2, 3, 4], &[9], "").await;
    set_time_left("-1 hour").await;
    site.generate(&[1, 2, 3, 4], &[9], "").await;
    site.check("").await.succeeded();

    for time in ["-1 hour", "+50 minutes"] {
        set_time_left(time).await;
        site.generate(&[1, 3, 4], &[2], "").await;
        let advice = "`pi-region generate cluster.toml --format us-central1/4`";
        site.assert_refused("", &["new node 4", advice]).await;
    }

    site.generate(&[1, 3, 4], &[2], "--format us-central1/4").await;
    assert_has(&site.check("").await.succeeded(), &["node/2 removed"]);

    // The values of 0.12.0 have no such times.
    set_time_left("-1 hour").await;
    site.generate(&[1, 4], &[2, 3], "").await;
    site.region.ok("sed -i /formatUntil/d us-central1/values.yaml").await;
    assert_has(&site.check("").await.succeeded(), &["node/3 removed"]);
}
