//! The order of a kubelet's watch: the state of a secret precedes each new pod that names it.
//!
//! A kubelet starts a pull when the pod arrives. If a change of the secret came only afterwards,
//! the pod would pull with the old password.

use pi_node::config::Limits;
use pi_proto::admin::v1::SetQuotaRequest;
use pi_proto::nodes::v1::nodes_client::NodesClient;
use pi_proto::nodes::v1::watch_response::Event;
use pi_proto::nodes::v1::{RegisterRequest, WatchResponse};
use pi_proto::pods::v1::{CreateRequest, DeleteRequest};
use tonic::Streaming;
use tonic::transport::Endpoint;

use crate::harness::*;

const PODS_MAX: u32 = 50;
/// The number of pods that only lengthen a listing. The node buffers fewer messages for a watch.
const FILLERS: usize = 40;
/// The HTTP/2 window of a watch that stalls. It is smaller than one pod's message.
const WINDOW_BYTES: u32 = 200;

/// A region with one machine, whose pod `old` names the secret `key`.
struct Machine {
    node: Harness,
    kubelet: Holder,
}

impl Machine {
    async fn start() -> Self {
        let node = Harness::start_with(Limits { machine_grace_ms: 3_600_000, ..Limits::default() }).await;
        let quota = SetQuotaRequest { pods_max: Some(PODS_MAX), ..quota_request(10) };
        node.admin().set_quota(operator(quota)).await.unwrap();

        let kubelet = kubelet(&node, "m1").await;
        let request = RegisterRequest {
            region: REGION.into(),
            node_name: "m1".into(),
            pods_max: PODS_MAX,
            instance: INSTANCE.into(),
            ..Default::default()
        };
        node.machines().register(kubelet.sign(request)).await.unwrap();

        let machine = Self { node, kubelet };
        machine.node.create("key").await.unwrap();
        machine.bind("old").await;
        machine
    }

    /// Creates a pod that names the secret `key`, and waits until it is bound.
    async fn bind(&self, name: &str) {
        create_pod(&self.node, name, "").await;
        wait_for_pod(&self.node, name, |pod| machine_of(pod) == "m1").await;
    }

    async fn delete(&self, name: &str) {
        let request = DeleteRequest { region: REGION.into(), name: name.into(), ..Default::default() };
        self.node.pods().delete(tenant("acme", request)).await.unwrap();
    }

    /// Opens a watch that stalls inside its listing until the test reads it. The node then sends
    /// all changes of that time together, however slow the test was.
    async fn stalled_watch(&self) -> Streaming<WatchResponse> {
        let names: Vec<_> = (0..FILLERS).map(|number| format!("filler-{number}")).collect();
        for name in &names {
            let manifest = manifest_in(name, "");
            let request = CreateRequest { region: REGION.into(), manifest, ..Default::default() };
            self.node.pods().create(tenant("acme", request)).await.unwrap();
        }
        for name in &names {
            wait_for_pod(&self.node, name, |pod| machine_of(pod) == "m1").await;
        }

        let endpoint = Endpoint::from_shared(format!("http://{}", self.node.member.client_address)).unwrap();
        let channel = endpoint.initial_stream_window_size(WINDOW_BYTES).connect().await.unwrap();
        let request = self.kubelet.sign(machine_watch_request("m1", INSTANCE));
        NodesClient::new(channel).watch(request).await.unwrap().into_inner()
    }
}

/// Reads a listing to its end, and returns its events without the fillers.
async fn read_listing(stream: &mut Streaming<WatchResponse>) -> Vec<String> {
    let mut events = Vec::new();
    while events.last().is_none_or(|last| last != "synced") {
        events.push(next_event(stream).await);
    }
    events.retain(|event| !event.starts_with("pod filler-"));
    events
}

/// Checks the events that follow the listing.
async fn assert_changes(stream: &mut Streaming<WatchResponse>, wanted: &[&str]) {
    read_listing(stream).await;
    for wanted in wanted {
        assert_eq!(next_event(stream).await, *wanted);
    }
}

#[tokio::test]
async fn a_new_password_is_reported_before_a_new_pod() {
    let machine = Machine::start().await;
    let mut stream = machine.stalled_watch().await;
    machine.node.set_password("key", "new").await;
    machine.bind("new").await;

    assert_changes(&mut stream, &["secret key 2", "pod new", "secret key 2"]).await;
}

#[tokio::test]
async fn a_deleted_secret_is_reported_before_a_new_pod() {
    let machine = Machine::start().await;
    let mut stream = machine.stalled_watch().await;
    machine.node.delete("key").await;
    machine.bind("new").await;

    assert_changes(&mut stream, &["absent key", "pod new", "absent key"]).await;
}

#[tokio::test]
async fn a_recreated_secret_is_reported_before_a_new_pod() {
    let machine = Machine::start().await;
    let mut stream = machine.stalled_watch().await;
    machine.node.delete("key").await;
    let recreated = machine.node.create("key").await.unwrap().secret.unwrap();
    machine.bind("new").await;

    read_listing(&mut stream).await;
    let first = loop {
        match next_message(&mut stream).await.event.unwrap() {
            Event::Progress(_) => {}
            event => break event,
        }
    };
    assert!(matches!(&first, Event::Secret(secret) if secret.uid == recreated.uid), "{first:?}");
    assert_eq!(next_event(&mut stream).await, "pod new");
    assert_eq!(next_event(&mut stream).await, "secret key 1");
}

/// The kubelet may have fetched the secret while it existed, although the watch never saw it.
#[tokio::test]
async fn a_secret_that_is_absent_again_is_reported_before_a_new_pod() {
    let machine = Machine::start().await;
    machine.node.delete("key").await;
    let mut stream = machine.stalled_watch().await;
    machine.node.create("key").await.unwrap();
    machine.node.delete("key").await;
    machine.bind("new").await;

    assert_changes(&mut stream, &["absent key", "pod new", "absent key"]).await;
}

/// The kubelet still holds the payload for the deleted pod when its successor arrives.
#[tokio::test]
async fn a_new_password_is_reported_before_a_pod_that_replaces_another() {
    let machine = Machine::start().await;
    let mut stream = machine.stalled_watch().await;
    machine.node.set_password("key", "new").await;
    machine.delete("old").await;
    machine.bind("new").await;

    assert_changes(&mut stream, &["secret key 2", "pod new", "gone", "secret key 2"]).await;
}

#[tokio::test]
async fn a_pod_with_the_name_of_a_deleted_one_is_new_and_its_secret_stays_watched() {
    let machine = Machine::start().await;
    let mut stream = machine.stalled_watch().await;
    machine.delete("old").await;
    machine.bind("old").await;
    assert_changes(&mut stream, &["secret key 1", "pod old", "gone", "secret key 1"]).await;

    machine.node.set_password("key", "new").await;
    assert_eq!(next_event(&mut stream).await, "secret key 2");
}

/// A kubelet that reconnects still holds the payloads of its previous watch.
#[tokio::test]
async fn a_listing_reports_secrets_before_and_after_its_pods() {
    let machine = Machine::start().await;
    machine.node.set_password("key", "new").await;
    machine.bind("new").await;

    let request = machine.kubelet.sign(machine_watch_request("m1", INSTANCE));
    let mut stream = machine.node.machines().watch(request).await.unwrap().into_inner();
    let listing = read_listing(&mut stream).await;
    assert_eq!(listing, ["begin", "secret key 2", "pod new", "pod old", "secret key 2", "synced"]);
}

#[tokio::test]
async fn a_change_during_a_listing_is_reported_once_and_after_it() {
    let machine = Machine::start().await;
    let mut stream = machine.stalled_watch().await;
    machine.node.set_password("key", "new").await;

    let listing = read_listing(&mut stream).await;
    assert_eq!(listing, ["begin", "secret key 1", "pod old", "secret key 1", "synced"]);
    assert_eq!(next_event(&mut stream).await, "secret key 2");
    machine.node.delete("key").await;
    assert_eq!(next_event(&mut stream).await, "absent key");
}
