//! A node holds only a bounded amount of answers that a gateway has not taken yet.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{ListCredentialsRequest, RestrictedGrant, Role};
use pi_proto::pods::v1 as pods;
use pi_proto::raw::Raw;
use pi_proto::secrets::v1::{CreateRequest, ListReadersRequest, ListRequest};
use pi_types::limits::LIST_PAGE_BYTES_MAX;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use crate::harness::*;

/// The HTTP/2 window of a gateway that has stalled. It is smaller than any answer of these tests.
const WINDOW_BYTES: u32 = 200;
/// A tenant's only caller gets a third of a queue's permits, rounded up.
const PAGES_OF_ONE_CALLER: usize = 11;
const REPORTS_OF_ONE_CALLER: usize = 6;

/// A connection that reads only the headers of its answers.
struct Stalled(Channel);

impl Stalled {
    async fn connect(node: &Harness) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{}", node.member.client_address)).unwrap();
        Self(endpoint.initial_stream_window_size(WINDOW_BYTES).connect().await.unwrap())
    }

    async fn ask(&self, path: &str, request: Request<Bytes>) -> Result<Streaming<Bytes>, Status> {
        let mut grpc = Grpc::new(self.0.clone());
        grpc.ready().await.unwrap();
        Ok(grpc.server_streaming(request, path.parse().unwrap(), Raw).await?.into_inner())
    }

    /// Checks that the node holds exactly `count` unread answers for tenant acme, and returns them.
    async fn fill(&self, path: &str, message: &impl Message, count: usize) -> Vec<Streaming<Bytes>> {
        let mut unread = Vec::new();
        for _ in 0..count {
            unread.push(self.ask(path, encoded(message)).await.unwrap());
        }

        let further = self.ask(path, encoded(message)).await;
        assert_refused(further.map(drop), Code::Unavailable, "OVERLOADED");
        unread
    }
}

fn encoded(message: &impl Message) -> Request<Bytes> {
    tenant("acme", message.encode_to_vec().into())
}

/// A node with secrets that each have 4 kB of metadata.
async fn with_large_secrets(count: usize) -> Harness {
    let node = Harness::start().await;
    node.set_quota(1_000).await;
    for number in 0..count {
        let annotations = map(&[("note", &".".repeat(4_000))]);
        let request = CreateRequest { annotations, ..create_request(&format!("s{number:03}")) };
        node.create_with(request).await.unwrap();
    }
    node
}

#[tokio::test]
async fn a_page_ends_at_its_size_in_bytes() {
    let node = with_large_secrets(140).await;
    let request = ListRequest { page_size: 500, ..list_request() };
    let first = node.secrets().list(tenant("acme", request.clone())).await.unwrap().into_inner();
    let bytes: usize = first.secrets.iter().map(Message::encoded_len).sum();
    assert!((LIST_PAGE_BYTES_MAX - 5_000..=LIST_PAGE_BYTES_MAX).contains(&bytes), "{bytes}");

    let request = ListRequest { page_token: first.next_page_token, ..request };
    let second = node.secrets().list(tenant("acme", request)).await.unwrap().into_inner();
    assert_eq!((first.secrets.len() + second.secrets.len(), &*second.next_page_token), (140, ""));
}

#[tokio::test]
async fn a_page_of_credentials_ends_at_its_size_in_bytes() {
    let node = Harness::start().await;
    let namespaces = Vec::from_iter((0..16).map(|number| format!("{number:063}")));
    let restrictions = limited(&Vec::from_iter(namespaces.iter().map(String::as_str)));
    for number in 0..480 {
        let tenant = Some(tenant_grant(&format!("t{number}"), &[Role::Accessor]));
        let grant = Grant::Restricted(RestrictedGrant { tenant, restrictions: restrictions.clone() });
        node.create_credential(Holder::new().create_request("ci", grant)).await.unwrap();
    }

    let list = async |page_token| {
        let request = ListCredentialsRequest { page_size: 500, page_token, ..credentials_request() };
        node.credentials().list_credentials(operator(request)).await.unwrap().into_inner()
    };
    let first = list(String::new()).await;
    let bytes: usize = first.credentials.iter().map(Message::encoded_len).sum();
    assert!((LIST_PAGE_BYTES_MAX - 2_000..=LIST_PAGE_BYTES_MAX).contains(&bytes), "{bytes}");

    let second = list(first.next_page_token).await;
    let all = first.credentials.iter().chain(&second.credentials);
    assert_eq!((all.filter(|it| it.principal == "ci").count(), &*second.next_page_token), (480, ""));
}

#[tokio::test]
async fn unsent_pages_stop_only_their_own_callers_lists() {
    const LIST: &str = "/pi.secrets.v1.Secrets/List";
    let node = with_large_secrets(1).await;
    let gateway = Stalled::connect(&node).await;
    let mut unread = gateway.fill(LIST, &list_request(), PAGES_OF_ONE_CALLER).await;

    node.secrets().list(tenant("zeta", list_request())).await.unwrap();
    node.access("s000").await.unwrap();

    // A page returns its permit when it is read, and when it is cancelled.
    unread[0].message().await.unwrap();
    unread.push(gateway.ask(LIST, encoded(&list_request())).await.unwrap());
    unread.remove(1);
    node.list().await.unwrap();
}

#[tokio::test]
async fn a_large_pod_counts_as_a_page() {
    let node = Harness::start().await;
    let mut manifest: serde_json::Value = manifest_in("large", "").parse().unwrap();
    manifest["metadata"]["annotations"] = serde_json::json!({ "note": ".".repeat(10_000) });
    let create =
        pods::CreateRequest { region: REGION.into(), manifest: manifest.to_string(), ..Default::default() };
    node.pods().create(tenant("acme", create)).await.unwrap();

    let get = pods::GetRequest { region: REGION.into(), name: "large".into(), ..Default::default() };
    Stalled::connect(&node).await.fill("/pi.pods.v1.Pods/Get", &get, PAGES_OF_ONE_CALLER).await;
}

#[tokio::test]
async fn unsent_reports_are_limited_and_stop_no_list() {
    let node = with_large_secrets(1).await;
    for _ in 0..300 {
        let reader = Holder::new();
        let grant = Grant::Tenant(tenant_grant("acme", &[Role::Accessor]));
        node.create_credential(reader.create_request(&"r".repeat(63), grant)).await.unwrap();
        node.secrets().access(reader.sign(access_request("s000"))).await.unwrap();
        // A tenant has at most 64 credentials. A deleted one stays in the list of readers.
        node.credentials().delete_credential(operator(reader.delete_request())).await.unwrap();
    }

    let readers = ListReadersRequest { region: REGION.into(), name: "s000".into(), ..Default::default() };
    let gateway = Stalled::connect(&node).await;
    let _unread = gateway.fill("/pi.secrets.v1.Readers/ListReaders", &readers, REPORTS_OF_ONE_CALLER).await;
    node.list().await.unwrap();
}

#[tokio::test]
async fn an_unread_watch_reads_only_a_few_objects_ahead() {
    let node = with_large_secrets(100).await;
    let gateway = Stalled::connect(&node).await;

    let before = node.store.records_read();
    let mut watch = gateway.ask("/pi.secrets.v1.Secrets/Watch", encoded(&watch_request())).await.unwrap();
    // The watch runs as far as it can while the node answers another request.
    node.status().await;
    let read = node.store.records_read() - before;
    assert!(read < 70, "{read} records");

    // The 100 secrets and `SYNCED` follow when the client reads.
    for _ in 0..=100 {
        watch.message().await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn unread_watches_share_a_budget_and_stop_no_other() {
    const WATCH: &str = "/pi.pods.v1.Pods/Watch";
    const PODS: usize = 8;
    let node = Harness::start().await;
    let gateway = Stalled::connect(&node).await;
    let watch = pods::WatchRequest { region: REGION.into(), ..Default::default() };
    let open = async |owner: &str| gateway.ask(WATCH, tenant(owner, watch.encode_to_vec().into())).await;

    let prefix = vec!["p".repeat(60); 4].join(".");
    let labels = BTreeMap::from_iter((0..32).map(|it| (format!("{prefix}/{it:063}"), "v".repeat(63))));
    let create_large_pods = async |owner: &str| {
        for number in 0..PODS {
            let mut manifest: serde_json::Value = manifest_in(&format!("p{number}"), "").parse().unwrap();
            manifest["metadata"]["labels"] = serde_json::json!(labels);
            manifest["spec"]["nodeSelector"] = serde_json::json!(labels);
            let manifest = manifest.to_string();
            let request = pods::CreateRequest { region: REGION.into(), manifest, ..Default::default() };
            node.pods().create(tenant(owner, request)).await.unwrap();
        }
    };

    // Each watch has 190 kB unsent, so the 192 of three tenants exceed the budget of 32 MiB.
    let mut unread = Vec::new();
    for owner in ["a", "b", "c"] {
        create_large_pods(owner).await;
        unread.push(open(owner).await.unwrap());
        unread.extend(try_join_all((1..64).map(|_| open(owner))).await.unwrap());
    }

    create_large_pods("acme").await;
    let mut read = node.pods().watch(tenant("acme", watch.clone())).await.unwrap().into_inner();
    for _ in 0..PODS {
        next_message(&mut read).await.pod.unwrap();
    }

    // The oldest watch has only the message that was already being written.
    unread[0].message().await.unwrap();
    assert_refused(unread[0].message().await.map(drop), Code::Unavailable, "OVERLOADED");
}
