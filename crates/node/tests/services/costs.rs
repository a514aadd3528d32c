//! A pull or a pod costs the same, however much else the region stores. The tests count the records
//! that the node reads, and its log entries.

use futures::StreamExt as _;
use pi_node::config::Limits;
use pi_proto::admin::v1::SetQuotaRequest;
use pi_proto::nodes::v1::RegisterRequest;
use pi_proto::pods::v1::{self as pods, Phase, Pod};
use pi_proto::secrets::v1::{AccessImageRequest, CreateRequest, DeleteRequest};
use pi_raft::store::Store as _;
use pi_types::limits::FEED_EVENTS_PER_TENANT_MAX;

use crate::harness::*;

/// The number of secrets or pods beside the one that a test measures.
const MANY: usize = 400;
/// The most records that a measured action may read. It allows for the node's periodic tasks.
const READS_MAX: u64 = 200;
/// The most log entries that a measured action may write, with the same allowance.
const ENTRIES_MAX: u64 = 50;
const HOST: &str = "127.0.0.1:5000";
const FULL: &str = "every ready machine that could run the pod is at its pod limit";

async fn start(machine_grace_ms: u64) -> Harness {
    let node = Harness::start_with(Limits { machine_grace_ms, ..Limits::default() }).await;
    let quota = SetQuotaRequest { pods_max: Some(1_000), ..quota_request(1_000) };
    node.admin().set_quota(operator(quota)).await.unwrap();
    node
}

/// Runs `work` for each number below `count`, several at a time.
async fn for_each<T>(count: usize, work: impl AsyncFn(usize) -> T) {
    futures::stream::iter(0..count).map(|number| work(number)).buffer_unordered(16).count().await;
}

/// The number of records that the node reads during `work`.
async fn reads<T>(node: &Harness, work: impl Future<Output = T>) -> u64 {
    let before = node.store.records_read();
    work.await;
    node.store.records_read() - before
}

/// Creates a secret for the images under `HOST/PATH`, and returns the warnings.
async fn create(node: &Harness, namespace: &str, name: &str, path: &str) -> Vec<String> {
    let payload = payload_for(&format!("{HOST}/{path}"), name, "pw");
    let request = CreateRequest { namespace: namespace.into(), payload, ..create_request(name) };
    node.create_with(request).await.unwrap().warnings
}

/// The user of the login that a pull of `HOST/PATH` gets.
async fn pull(node: &Harness, namespace: &str, path: &str) -> String {
    let image = image_request(&format!("{HOST}/{path}"), &[]);
    let request = tenant("acme", AccessImageRequest { namespace: namespace.into(), ..image });
    let found = node.secrets().access_image(request).await.unwrap().into_inner();
    assert!(found.revision >= found.secret.unwrap().revision);
    found.username
}

/// Has one secret in the namespace `small`, and many in `large`. No request has read any yet.
async fn with_secrets() -> Harness {
    let node = start(40_000).await;
    create(&node, "small", "own", "app").await;
    for_each(MANY, async |number| {
        create(&node, "large", &format!("s{number}"), &format!("{number}-app")).await
    })
    .await;
    restart_and_settle(node, MANY + 1).await
}

async fn restart(node: Harness) -> Harness {
    let node = node.restart().await;
    retry("lead", || node.list()).await;
    node
}

/// Restarts a node with this many secrets. A new leader reads them all twice in the background, to
/// find those without a summary. That ends here, so that it counts for no measured action.
async fn restart_and_settle(node: Harness, secrets: usize) -> Harness {
    let before = node.store.records_read();
    let node = restart(node).await;

    let read = || async { node.store.records_read() - before };
    wait_for("read its secrets twice", read, |read| *read >= 2 * secrets as u64).await;
    node
}

#[tokio::test]
async fn a_pull_reads_only_its_own_namespace() {
    let node = with_secrets().await;
    let after_restart = reads(&node, async { assert_eq!(pull(&node, "small", "app").await, "own") }).await;
    assert!(after_restart < READS_MAX, "{after_restart} records");

    // A large namespace is read once.
    assert_eq!(pull(&node, "large", "399-app").await, "s399");
    let later = reads(&node, async { assert_eq!(pull(&node, "large", "130-app").await, "s130") }).await;
    assert!(later < READS_MAX, "{later} records");
}

#[tokio::test]
async fn the_index_for_pulls_follows_more_deletions_than_the_feed_holds() {
    const DELETED: usize = FEED_EVENTS_PER_TENANT_MAX as usize + 2;
    let node = with_secrets().await;
    assert_eq!(pull(&node, "small", "app").await, "own");
    assert_eq!(pull(&node, "large", "399-app").await, "s399");

    for_each(DELETED, async |number| {
        let request = DeleteRequest { namespace: "large".into(), ..delete_request(&format!("s{number}")) };
        node.secrets().delete(tenant("acme", request)).await.unwrap()
    })
    .await;
    for (namespace, path, user) in [("small", "app", "own"), ("large", "399-app", "s399")] {
        let read = reads(&node, async { assert_eq!(pull(&node, namespace, path).await, user) }).await;
        assert!(read < READS_MAX, "the deletions have discarded the index of {namespace}: {read} records");
    }

    // A new secret is warned of each indexed one for the same path, so of no deleted one.
    for (number, warnings) in [(0, 0), (DELETED - 1, 0), (DELETED, 1)] {
        let found = create(&node, "large", &format!("new{number}"), &format!("{number}-app")).await;
        assert_eq!(found.len(), warnings, "s{number}: {found:?}");
    }
}

#[tokio::test]
async fn a_write_takes_one_step_and_a_small_namespace_loses_no_warning() {
    let node = with_secrets().await;
    let warnings = create(&node, "small", "second", "app").await;
    assert!(warnings[0].starts_with("secret \"own\" also has a login"), "{warnings:?}");

    let of_create = reads(&node, create(&node, "large", "a-new-one", "new")).await;
    let mut update = update_request("s99");
    (update.namespace, update.payload) = ("large".into(), Some(payload_for(HOST, "updated", "pw")));
    let of_update = reads(&node, async { node.update(update).await.unwrap() }).await;
    // One step reads 128 secrets.
    assert!(of_create.max(of_update) < 2 * 128, "{of_create} and {of_update} records");

    // Changes before and after the part that these steps have read all reach the index.
    let deleted = DeleteRequest { namespace: "large".into(), ..delete_request("s0") };
    node.secrets().delete(tenant("acme", deleted)).await.unwrap();
    for (path, user) in [("0-app", "updated"), ("new", "a-new-one"), ("98-app", "s98"), ("99-app", "updated")]
    {
        assert_eq!(pull(&node, "large", path).await, user);
    }
}

fn entries(node: &Harness) -> u64 {
    node.store.log_bounds().unwrap().last.unwrap().index
}

async fn add_machine(node: &Harness, name: &str, pods_max: usize) -> Holder {
    let holder = kubelet(node, name).await;
    let request = RegisterRequest {
        region: REGION.into(),
        node_name: name.into(),
        labels: map(&[("is", name)]),
        pods_max: pods_max as u32,
        instance: INSTANCE.into(),
        ..Default::default()
    };
    node.machines().register(holder.sign(request)).await.unwrap();
    holder
}

async fn create_on(node: &Harness, pod: &str, machine: &str) {
    create_pod(node, pod, &format!(r#","nodeSelector":{{"is":"{machine}"}}"#)).await;
}

async fn delete_pod(node: &Harness, name: &str) {
    let request = pods::DeleteRequest { region: REGION.into(), name: name.into(), ..Default::default() };
    node.pods().delete(tenant("acme", request)).await.unwrap();
}

fn reason(pod: &Pod) -> String {
    pod.status.clone().unwrap().conditions[0].message.clone()
}

/// The number of records that the node reads from `action` until the pod is as wanted. It waits
/// with a watch, because polling would add reads.
async fn reads_until<T>(
    node: &Harness,
    pod: &str,
    action: impl Future<Output = T>,
    is_wanted: impl Fn(&Pod) -> bool,
) -> u64 {
    let request = pods::WatchRequest { region: REGION.into(), name: pod.into(), ..Default::default() };
    let mut watch = node.pods().watch(tenant("acme", request)).await.unwrap().into_inner();
    while next_message(&mut watch).await.kind() != pods::watch_response::Kind::Synced {}

    reads(node, async {
        action.await;
        while !next_message(&mut watch).await.pod.is_some_and(|pod| is_wanted(&pod)) {}
    })
    .await
}

/// The machine m1 has room for one pod, `first`. The pod `second` waits, and many younger ones.
async fn with_waiting_pods() -> (Harness, Holder) {
    let node = start(3_600_000).await;
    let holder = add_machine(&node, "m1", 1).await;
    create_on(&node, "first", "m1").await;
    create_on(&node, "second", "m1").await;
    for_each(MANY, async |number| create_on(&node, &format!("waiting-{number}"), "m1").await).await;

    // The youngest pod is the last that gets its reason.
    create_on(&node, "youngest", "m1").await;
    wait_for_pod(&node, "youngest", |pod| reason(pod) == FULL).await;
    (node, holder)
}

#[tokio::test]
async fn a_pod_costs_the_same_beside_many_waiting_pods() {
    let (node, _) = with_waiting_pods().await;
    let before = entries(&node);

    let of_create = reads_until(&node, "new", create_on(&node, "new", "m1"), |pod| reason(pod) == FULL).await;
    let of_freed_place =
        reads_until(&node, "second", delete_pod(&node, "first"), |pod| machine_of(pod) == "m1").await;
    assert!(of_create.max(of_freed_place) < READS_MAX, "{of_create} and {of_freed_place} records");
    assert!(entries(&node) - before < ENTRIES_MAX);
}

#[tokio::test]
async fn neither_a_new_machine_nor_a_new_leader_rewrites_an_unchanged_reason() {
    let (node, holder) = with_waiting_pods().await;
    let before = entries(&node);

    // Older pods go first, so the others have had their turn when the new pod is decided.
    add_machine(&node, "m2", 1).await;
    create_on(&node, "z-on-m2", "m2").await;
    wait_for_pod(&node, "z-on-m2", |pod| machine_of(pod) == "m2").await;

    // The new leader decides once before it has a heartbeat of m1, and once after.
    let node = restart(node).await;
    create_on(&node, "z-nowhere", "m3").await;
    wait_for_pod(&node, "z-nowhere", |pod| reason(pod) == "no machine matches the pod's nodeSelector").await;
    node.machines().heartbeat(holder.sign(heartbeat_request("m1", INSTANCE))).await.unwrap();
    create_on(&node, "z-on-m1", "m1").await;
    wait_for_pod(&node, "z-on-m1", |pod| reason(pod) == FULL).await;

    let written = entries(&node) - before;
    assert!(written < ENTRIES_MAX, "{written} entries");
}

#[tokio::test]
async fn a_pod_costs_the_same_beside_many_pods_of_a_lost_machine() {
    let node = start(3_600_000).await;
    add_machine(&node, "m1", MANY + 1).await;
    for_each(MANY, async |number| create_on(&node, &format!("bound-{number}"), "m1").await).await;
    create_on(&node, "last", "m1").await;
    wait_for_pod(&node, "last", |pod| machine_of(pod) == "m1").await;

    let node = node.restart_after(|config, _| config.limits.machine_grace_ms = 1_000).await;
    retry("lead", || node.list()).await;
    wait_for_pod(&node, "last", |pod| pod.status.clone().unwrap().phase() == Phase::Unknown).await;
    // This pod's reason follows the round that reads the marked pods again.
    let is_explained = |pod: &Pod| reason(pod) == "no machine that could run the pod is sending heartbeats";
    reads_until(&node, "one", create_on(&node, "one", "m1"), is_explained).await;

    let both = async {
        delete_pod(&node, "bound-0").await;
        create_on(&node, "two", "m1").await;
    };
    let read = reads_until(&node, "two", both, is_explained).await;
    assert!(read < READS_MAX, "{read} records");
}

#[tokio::test]
async fn a_change_costs_the_same_beside_many_pods_of_a_watched_machine() {
    let node = start(3_600_000).await;
    let holder = add_machine(&node, "m1", MANY + 2).await;
    for_each(MANY, async |number| create_on(&node, &format!("bound-{number}"), "m1").await).await;
    create_on(&node, "last", "m1").await;
    wait_for_pod(&node, "last", |pod| machine_of(pod) == "m1").await;

    let request = holder.sign(machine_watch_request("m1", INSTANCE));
    let mut watch = node.machines().watch(request).await.unwrap().into_inner();
    while next_event(&mut watch).await != "synced" {}

    let read = reads(&node, async {
        node.create("unused").await.unwrap();
        node.create("key").await.unwrap();
        assert_eq!(next_event(&mut watch).await, "secret key 1");

        create_on(&node, "new", "m1").await;
        while next_event(&mut watch).await != "pod new" {}
        delete_pod(&node, "new").await;
        while next_event(&mut watch).await != "gone" {}
    })
    .await;
    assert!(read < READS_MAX, "{read} records");
}

#[tokio::test]
async fn a_page_that_large_pods_fill_reads_few_others() {
    let (node, _) = with_waiting_pods().await;
    let padding = format!(r#","hostname":"{}""#, "x".repeat(120_000));
    for_each(5, async |number| create_pod(&node, &format!("a-large-{number}"), &padding).await).await;

    let request = pods::ListRequest {
        region: REGION.into(),
        page_size: 500,
        with_manifests: true,
        ..Default::default()
    };
    let read = reads(&node, async {
        let page = node.pods().list(tenant("acme", request)).await.unwrap().into_inner();
        assert_eq!((page.pods.len(), page.next_page_token.is_empty()), (4, false));
    })
    .await;
    assert!(read < READS_MAX, "{read} records");
}
