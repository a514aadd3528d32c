//! Changes of leaders and members, nodes without a DNS record, and a region that is gone.

use pi_client::admin::{AddNodeRequest, ReserveNodeRequest};
use pi_client::{CallOptions, Client, KeyFile};
use pi_e2e::helm::{EU_GATEWAY, US_GATEWAY};
use pi_e2e::{EU, Releases, US, assert_has, in_sandbox};
use pi_test_support::preload;

const GENERATE: &str = "pi-region generate cluster.toml";
const APPLY: &str = "pi cluster apply -f cluster.toml";

/// Waits until the node can take over, and then transfers leadership to it.
async fn make_leader_of_eu(cluster: &Releases, id: u64) {
    let transfer = format!("pi cluster transfer-leader --to {id} -r {EU}");
    cluster.await_printed(&format!("{transfer} --dry-run"), "would become the leader").await;
    cluster.ok(&format!("{transfer} --request-timeout=60s")).await;
}

/// Takes only the first steps of adding a node, which must have the next free id.
async fn add_learner_to_eu(cluster: &Releases, node_id: u64) {
    let operator = KeyFile::read(&cluster.path("keys/root.yaml")).unwrap().credential("pi".parse().unwrap());
    let client = Client::builder().endpoints(vec![format!("{EU_GATEWAY}:7100")]).credential(operator);
    let client = client.ca(cluster.path("keys/ca/ca.crt")).connect_lazy().unwrap();

    let reserve = ReserveNodeRequest { region: EU.to_owned(), validate_only: false };
    assert_eq!(client.reserve_node(reserve, CallOptions::default()).await.unwrap().node_id, node_id);

    let raft_address = format!("pi-node-{node_id}.pi-eu.svc:7102");
    let request = AddNodeRequest { region: EU.to_owned(), node_id, raft_address, ..Default::default() };
    client.add_node(request, CallOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_follows_the_leader_and_the_members_of_the_other_region() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::formed(sandbox, &[1], &[1, 2, 3]).await;
        cluster.store(US_GATEWAY, &format!("-r {EU}"), "first-password").await;

        make_leader_of_eu(&cluster, 2).await;
        cluster.stop_node(EU, 2);
        cluster.await_password(US_GATEWAY, EU, "first-password").await;

        // The other region is not rolled out, so only the members name node 4 to its gateway.
        cluster.edit("[1, 2, 3]", "[1, 3, 4]\nremoved = [2]");
        cluster.ok(GENERATE).await;
        cluster.roll_out(EU).await;
        cluster.ok(&format!("{APPLY} -r {EU} --server {US_GATEWAY}:7100")).await;
        make_leader_of_eu(&cluster, 4).await;
        cluster.await_password(US_GATEWAY, EU, "first-password").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_dns_record_is_reported_and_its_record_finishes_a_change() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::in_sandbox(sandbox);
        cluster.write_file(&[(US, &[1]), (EU, &[1, 2, 3])]);
        cluster.replicas.insert(US, 2);
        cluster.withhold_record(EU, 3);
        cluster.form().await;

        let status = format!("pi cluster status -r {EU} --server {EU_GATEWAY}:7100");
        let missed = |id| format!("most gateways cannot reach the node's client address pi-node-{id}");
        let alarms = cluster.await_printed(&status, &missed(3)).await;
        assert_has(&alarms, &["UNFIT_TO_LEAD: node 3", "check the node's DNS record and load balancer"]);
        cluster.store(EU_GATEWAY, &format!("-r {EU}"), "first-password").await;
        cluster.await_password(US_GATEWAY, EU, "first-password").await;

        // Gateways report a node after 3 s. One that catches up sooner is promoted, and reported
        // as above.
        cluster.withhold_record(EU, 4);
        cluster.edit("[1, 2, 3]", "[1, 2, 4]\nremoved = [3]");
        cluster.ok(GENERATE).await;
        cluster.roll_out(EU).await;
        add_learner_to_eu(&cluster, 4).await;
        cluster.await_printed(&status, &missed(4)).await;

        let apply = format!("{APPLY} -r {EU} --server {EU_GATEWAY}:7100");
        let waiting = cluster.fails(&format!("{apply} --wait 2s")).await;
        assert_has(&waiting, &["cannot become a voter", "most gateways cannot reach"]);
        cluster.await_password(EU_GATEWAY, EU, "first-password").await;

        cluster.add_record(EU, 4);
        cluster.ok(&apply).await;
        make_leader_of_eu(&cluster, 4).await;
        cluster.await_password(US_GATEWAY, EU, "first-password").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_becomes_ready_with_its_own_region_and_stays_ready_with_any() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::formed(sandbox, &[1], &[1]).await;
        cluster.await_readiness(US, "200 OK").await;

        cluster.stop_node(US, 1);
        assert_has(&cluster.await_readiness(US, "nodes is reachable").await, &["200 OK"]);

        // This gateway starts without its node, and has reached the other region.
        cluster.stop_gateway(US);
        cluster.roll_out_and_hold(US, Some(1)).await;
        cluster
            .await_printed(
                &format!("pi cluster keys -r {EU} --server {US_GATEWAY}:7100 && echo up-ok"),
                "up-ok",
            )
            .await;
        assert_has(&cluster.await_readiness(US, "no seed address has responded").await, &[" 503 "]);

        cluster.stop(EU);
        cluster.stop_gateway(US);
        cluster.roll_out(US).await;
        cluster.await_readiness(US, "200 OK").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_changes_its_members_and_seal_key_and_is_restored_while_the_other_is_gone() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::formed(sandbox, &[1], &[2]).await;
        cluster.store(US_GATEWAY, "--all-regions", "first-password").await;

        // `config` lists the gateway of this region first.
        cluster.stop(US);
        cluster.edit("[2]", "[2, 3]");
        cluster.ok(GENERATE).await;
        cluster.roll_out(EU).await;
        cluster.ok(&format!("{APPLY} -r {EU}")).await;

        for step in ["add", "activate", "retire"] {
            let next = cluster.ok(&format!("pi-region rotate seal-key {step} cluster.toml -r {EU}")).await;
            assert!(
                next.contains("`pi cluster deploy -f cluster.toml -r eu-west1`") && !next.contains(US),
                "{next}"
            );
            cluster.roll_out(EU).await;
        }
        cluster.await_password(EU_GATEWAY, EU, "first-password").await;

        cluster.ok(&format!("pi cluster backup -r {EU} --output eu.pibackup")).await;
        cluster.stop(EU);
        cluster.edit("[2, 3]", "[4]\nremoved = [2, 3]");
        cluster.ok(GENERATE).await;
        cluster.roll_out_and_hold(EU, Some(4)).await;
        cluster
            .ok(&format!("pi-region restore --config {:?} --alone - <eu.pibackup", cluster.config_of(EU, 4)))
            .await;
        cluster.roll_out(EU).await;
        cluster.ok(&format!("{APPLY} -r {EU}")).await;
        cluster.await_password(EU_GATEWAY, EU, "first-password").await;

        // The other region returns with the latest values, which name the new node.
        cluster.roll_out(US).await;
        cluster.ok("pi cluster form -f cluster.toml").await;
        cluster.await_password(US_GATEWAY, EU, "first-password").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_of_leadership_helps_a_gateway_that_misses_the_leader() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::in_sandbox(sandbox);
        cluster.write_file(&[(US, &[1]), (EU, &[1, 2, 3])]);
        cluster.withhold_record(EU, 3);
        cluster.form().await;
        make_leader_of_eu(&cluster, 3).await;

        let transfer = format!("cluster transfer-leader -r {EU}");
        cluster
            .await_printed(&format!("pi cluster status -r {EU} --server {EU_GATEWAY}:7100"), &transfer)
            .await;

        // The revocation must ask the second gateway, for which it allows 2 s.
        let clock = preload::slow_clock(&cluster.path(".."), &["pi"]).unwrap();
        let pi = format!("LD_PRELOAD='{}' pi", clock.display());
        let disabled = cluster.ok(&format!("{pi} credential disable acme:admin")).await;
        assert_has(&disabled, &["eu-west1: credential/acme:admin disabled"]);

        // The alarm's advice works.
        cluster.ok(&format!("{pi} {transfer}")).await;
        cluster
            .await_printed(&format!("pi credential list -r {EU} --server {US_GATEWAY}:7100"), "disabled")
            .await;
    })
    .await;
}
