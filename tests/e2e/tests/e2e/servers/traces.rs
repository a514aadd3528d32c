//! The spans of gateway, leader and Raft log for one request reach a collector as one trace.

use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::trace::v1::Span;
use pi_client::{CallOptions, new_request_id, secrets};
use pi_e2e::{TestCluster, US, canary, channel, eventually, one_node, payload, tenant};
use pi_proto::secrets::v1::CreateRequest;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

/// The caller's own span.
const PARENT: &str = "b7ad6b7169203331";

/// Stores received spans with their service name.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut kept = self.0.lock().unwrap();
        for from in request.into_inner().resource_spans {
            let service = attribute(&from.resource.unwrap().attributes, "service.name");
            let spans = from.scope_spans.into_iter().flat_map(|scope| scope.spans);
            kept.extend(spans.map(|span| (service.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// The first span that matches the trace, service, name and predicate.
    fn span(&self, trace: &str, service: &str, name: &str, matches: impl Fn(&Span) -> bool) -> Option<Span> {
        let kept = self.0.lock().unwrap();
        let mut found = kept
            .iter()
            .filter(|(from, span)| from == service && span.name == name && hex(&span.trace_id) == trace);
        found.find(|(_, span)| matches(span)).map(|(_, span)| span.clone())
    }
}

fn attribute(attributes: &[KeyValue], name: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == name);
    match found.and_then(|attribute| attribute.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => format!("{other:?}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_is_one_trace_and_a_hanging_collector_blocks_nothing() {
    // Until the collector starts, connections to this listener hang.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let cluster = TestCluster::start("traces", |spec| {
        one_node(spec);
        for settings in [&mut spec.region_settings, &mut spec.gateway_settings] {
            settings.push(("traces.collector".to_owned(), address.clone()));
            settings.push(("traces.ratio".to_owned(), "0".to_owned()));
        }
    });
    let cluster = cluster.await.unwrap();
    let tenant = tenant("traced");
    let gateway = channel(&cluster, &cluster.gateways()[0]).await.unwrap();
    let create = async |name: &str, trace: &str| {
        let id = new_request_id().to_string();
        let mut request = Request::new(CreateRequest {
            region: US.to_owned(),
            name: name.to_owned(),
            payload: payload("traced"),
            ..CreateRequest::default()
        });
        for (key, value) in [
            ("authorization", format!("Bearer insecure:{tenant}")),
            ("pi-request-id", id.clone()),
            ("traceparent", format!("00-{trace}-{PARENT}-01")),
        ] {
            request.metadata_mut().insert(key, value.parse().unwrap());
        }
        SecretsClient::new(gateway.clone()).create(request).await.unwrap();
        id
    };
    create("while-it-is-silent", &"1".repeat(32)).await;

    let collector = Collector::default();
    listener.set_nonblocking(true).unwrap();
    let incoming = TcpListenerStream::new(tokio::net::TcpListener::from_std(listener).unwrap());
    let server = tonic::transport::Server::builder().add_service(TraceServiceServer::new(collector.clone()));
    tokio::spawn(server.serve_with_incoming(incoming));
    let trace = "2".repeat(32);
    let id = create("a-secret-name", &trace).await;
    // This request has no `traceparent` and must not be traced.
    let client = cluster.client(&tenant, US).await.unwrap();
    client.list(secrets::ListRequest::default(), CallOptions::default()).await.unwrap();

    let method = "pi.secrets.v1.Secrets/Create";
    let collected = || async {
        let at_gateway = collector.span(&trace, "pi-gateway", method, |_| true)?;
        let applied = collector.span(&trace, "pi-region", "apply", |_| true)?;
        let replicated = collector
            .span(&trace, "pi-region", "replicate", |it| it.parent_span_id == applied.parent_span_id)?;
        // Each attempt by the gateway has its own span.
        let at_leader =
            collector.span(&trace, "pi-region", method, |it| it.span_id == applied.parent_span_id)?;
        Some((at_gateway, at_leader, replicated, applied))
    };
    let (at_gateway, at_leader, replicated, applied) = eventually("a whole trace", collected).await.unwrap();
    assert_eq!(hex(&at_gateway.parent_span_id), PARENT);
    assert_eq!(at_leader.parent_span_id, at_gateway.span_id);
    for waited in [&replicated, &applied] {
        assert_eq!(waited.parent_span_id, at_leader.span_id, "{}", waited.name);
        assert!(waited.start_time_unix_nano >= at_leader.start_time_unix_nano);
        assert!(waited.end_time_unix_nano <= at_leader.end_time_unix_nano);
    }
    for span in [&at_gateway, &at_leader] {
        for (name, value) in [
            ("pi.request_id", id.as_str()),
            ("pi.region", US),
            ("rpc.method", method),
            ("rpc.grpc.status_code", "0"),
        ] {
            assert_eq!(attribute(&span.attributes, name), value, "{name}");
        }
    }
    let all = collector.0.lock().unwrap();
    assert!(all.iter().all(|(_, span)| ["1", "2"].iter().any(|it| hex(&span.trace_id) == it.repeat(32))));
    let exported = format!("{all:?}");
    for secret in ["a-secret-name", &tenant, canary::PASSWORD] {
        assert!(!exported.contains(secret), "{secret}: {exported}");
    }
}
