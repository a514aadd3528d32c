//! Sends malformed requests to every public method. Each must get a descriptive error, and the
//! servers must keep running.

use bytes::{BufMut, Bytes, BytesMut};
use pi_dev::Role;
use pi_e2e::process::log_of;
use pi_e2e::raw::{Answer, Call, Connection, End, frame};
use pi_e2e::request::store;
use pi_e2e::{EU, Shared, US, payload, shared, tenant};
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::Code;

/// Every method of every public service, from the protos themselves.
fn methods() -> Vec<String> {
    let set = prost_types::FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET).unwrap();
    let mut methods = Vec::new();
    for file in set.file.iter().filter(|file| file.package().starts_with("pi.")) {
        if file.package() == "pi.raft.v1" {
            continue;
        }
        for service in &file.service {
            for method in &service.method {
                methods.push(format!("/{}.{}/{}", file.package(), service.name(), method.name()));
            }
        }
    }
    assert!(methods.len() >= 12, "{methods:?}");
    methods
}

/// A field of wire type 2.
fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_key(number, prost::encoding::WireType::LengthDelimited, &mut bytes);
    prost::encoding::encode_varint(value.len() as u64, &mut bytes);
    bytes.extend_from_slice(value);
    bytes
}

fn in_us(rest: &[u8]) -> Vec<u8> {
    [field(1, US.as_bytes()), rest.to_vec()].concat()
}

/// Messages that are invalid for every method, each with a description.
fn wrong_messages() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("no region", Vec::new()),
        ("an empty region", field(1, b"")),
        ("an unknown region", field(1, b"mars-north1")),
        ("an invalid region name", field(1, b"../../etc/passwd\0")),
        ("a region that is not UTF-8", field(1, b"\xff\xfe")),
        ("a region of 60,000 bytes", field(1, &[b'a'; 60_000])),
        ("the last of two regions, which is unknown", [in_us(&[]), field(1, b"mars-north1")].concat()),
        ("a region of another type", vec![0x08, 0x01]),
        ("field number 0", vec![0x02, 0x00]),
        ("a length beyond the end", in_us(&[0x12, 0x7f, b'x'])),
        ("a varint without an end", in_us(&[0xff; 12])),
        ("an unmatched end of a group", in_us(&[0x14])),
        ("fields of the wrong wire type", in_us(&[0x10, 0x01, 0x18, 0x01, 0x39, 0, 0, 0, 0, 0, 0, 0, 0])),
        ("text that is not UTF-8", in_us(&[field(2, b"\xc3\x28"), field(3, b"\xc3\x28")].concat())),
        ("nothing but noise", vec![0xa5; 300]),
    ]
}

/// The gateway answers this method itself and ignores the request's fields.
const LIST_REGIONS: &str = "/pi.regions.v1.Regions/ListRegions";

/// Asserts an error that has our `ErrorInfo` and is not an internal failure.
#[track_caller]
fn assert_refusal(answer: &Answer, what: &str) {
    let Some(details) = answer.details() else { panic!("{what}: {answer:?}") };
    assert!(details.reason.is_some(), "{what}: an error without our ErrorInfo: {answer:?}");
    assert!(
        !matches!(details.code, Code::Ok | Code::Internal | Code::Unknown | Code::DataLoss),
        "{what}: {answer:?}"
    );
    assert!(!details.message.is_empty(), "{what}: {answer:?}");
}

/// Asserts that no process exited or panicked, and that both regions accept writes.
async fn assert_healthy(cluster: &Shared) {
    for process in cluster.processes() {
        assert!(process.alive(), "{} died; see {}", process.name(), process.log().display());
        let log = log_of(process);
        assert!(!log.contains("panicked"), "{} panicked; see {}", process.name(), process.log().display());
    }
    for region in [US, EU] {
        let client = cluster.client(&tenant("well"), region).await.unwrap();
        store(&client, "well", payload("x")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_messages_at_every_method_are_refused_with_a_reason() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("malformed");
    let connection = Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap();
    for method in methods().iter().filter(|method| *method != LIST_REGIONS) {
        for (what, message) in wrong_messages() {
            let answer = connection.call(&Call::new(method, &tenant, &message)).await;
            // These methods need only a region, and ignore unknown fields.
            let enough = message.starts_with(&in_us(&[]))
                && !matches!(answer, Answer::Status(ref s) if s.code() != Code::Ok);
            if enough
                && ["GetRegion", "GetCaller", "ListTenants", "List", "Watch"]
                    .iter()
                    .any(|name| method.ends_with(name))
            {
                continue;
            }
            assert_refusal(&answer, &format!("{method} with {what}"));
        }
    }
    assert_healthy(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_region_is_explained_and_the_last_region_field_wins() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("field-one");
    let connection = Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap();
    let list = "/pi.secrets.v1.Secrets/List";
    let answer = connection.call(&Call::new(list, &tenant, &field(1, b"mars-north1"))).await;
    let details = answer.details().unwrap();
    assert_eq!((details.code, details.reason.as_deref()), (Code::InvalidArgument, Some("UNKNOWN_REGION")));
    assert!(details.message.contains(US) && details.message.contains(EU), "{}", details.message);

    let last_counts = [field(1, b"mars-north1"), in_us(&[])].concat();
    let answer = connection.call(&Call::new(list, &tenant, &last_counts)).await;
    assert_eq!(answer.details().map(|details| details.code), Some(Code::Ok), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_messages_at_every_method_are_refused_with_a_reason() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("oversized");
    let limit = pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
    for method in methods().iter().filter(|method| *method != LIST_REGIONS) {
        // Use a new connection, because an early refusal may exhaust its flow-control window.
        let connection = Connection::open(&cluster, &cluster.gateways()[1]).await.unwrap();
        for bytes in [limit + 1, 5 << 20] {
            let message = in_us(&field(99, &vec![b'x'; bytes]));
            let answer = connection.call(&Call::new(method, &tenant, &message)).await;
            assert_refusal(&answer, &format!("{method} with {} bytes", message.len()));
        }
        // A length prefix of 4 GiB.
        let mut body = BytesMut::from(&[0, 0xff, 0xff, 0xff, 0xff][..]);
        body.put_slice(&in_us(&[]));
        let call = Call { body: body.freeze(), ..Call::new(method, &tenant, &[]) };
        assert_refusal(&connection.call(&call).await, &format!("{method} with a frame of 4 GiB"));
    }
    assert_healthy(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_frames_and_headers_are_refused_without_affecting_others() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("frames");
    let list = "/pi.secrets.v1.Secrets/List";
    let ok = Call::new(list, &tenant, &in_us(&[]));
    let compressed = [&[1][..], &frame(&in_us(&[]))[1..]].concat();
    let bodies = [
        ("no message at all", Bytes::new()),
        ("half a frame's head", Bytes::from_static(&[0, 0])),
        ("less than the frame says", Bytes::from_static(&[0, 0, 0, 0, 9, 1])),
        ("a compressed message without grpc-encoding", Bytes::from(compressed)),
        ("two messages", [frame(&in_us(&[])), frame(&in_us(&[]))].concat().into()),
        ("a flag that does not exist", Bytes::from_static(&[7, 0, 0, 0, 0])),
    ];
    let connection = Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap();
    for (what, body) in &bodies {
        assert_refusal(&connection.call(&Call { body: body.clone(), ..ok.clone() }).await, what);
    }
    let refused = connection
        .call(&Call { body: bodies[3].1.clone(), ..ok.clone() }.header("grpc-encoding", "gzip"))
        .await;
    let Answer::Status(refused) = refused else { panic!("{refused:?}") };
    assert_eq!(refused.metadata().get("grpc-accept-encoding").unwrap(), "identity");
    for path in [list, "/pi.regions.v1.Regions/ListRegions", "/grpc.health.v1.Health/Check", "/"] {
        for other in ["application/json", "application/grpc-web", ""] {
            let answer = connection.call(&Call::new(path, &tenant, &[]).header("content-type", other)).await;
            assert!(matches!(answer, Answer::Http(415)), "{path}, {other}: {answer:?}");
        }
    }
    // Nodes use tonic's more lenient framing, so only check that the node survives.
    let node = Connection::open(&cluster, &cluster.process(Role::Region, US, 1).address).await.unwrap();
    for (_, body) in &bodies {
        node.call(&Call { body: body.clone(), ..ok.clone() }).await;
    }

    for (what, call) in [
        ("no credential", ok.clone().header("authorization", "")),
        ("a credential of another kind", ok.clone().header("authorization", "Basic Ym9iOnB3")),
        ("an invalid tenant name", ok.clone().header("authorization", "Bearer insecure:../acme")),
        ("an invalid timeout", ok.clone().header("grpc-timeout", "soon")),
    ] {
        assert_refusal(&connection.call(&call).await, what);
    }
    let mutation = Call::new("/pi.secrets.v1.Secrets/Delete", &tenant, &in_us(&field(3, b"x")));
    for (what, id) in [
        ("an invalid request id", "1"),
        ("a UUIDv4", "9f1b6e0e-7d3c-4a55-8a0e-1f0f4d2b7c11"),
        ("one from 1970", "00000000-0000-7000-8000-000000000000"),
        ("one of the far future", "ffffffff-ffff-7fff-bfff-ffffffffffff"),
    ] {
        let answer = connection.call(&mutation.clone().header("pi-request-id", id)).await;
        assert_refusal(&answer, what);
        assert_eq!(answer.details().unwrap().code, Code::InvalidArgument, "{what}: {answer:?}");
    }
    for path in [
        "/pi.secrets.v1.Secrets/Frobnicate",
        "/pi.secrets.v2.Secrets/List",
        "/",
        "/x",
        "/pi.raft.v1.Raft/Vote",
    ] {
        let answer = connection.call(&Call { path: path.to_owned(), ..ok.clone() }).await;
        assert_refusal(&answer, path);
        assert_eq!(answer.details().unwrap().code, Code::Unimplemented, "{path}: {answer:?}");
    }
    let huge = Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap();
    let answer = huge.call(&ok.clone().header("x-huge", "x".repeat(100_000))).await;
    assert!(!matches!(answer, Answer::Status(ref status) if status.code() == Code::Ok), "{answer:?}");
    let answer = connection.call(&ok).await;
    assert_eq!(
        answer.details().map(|details| details.code),
        Some(Code::Ok),
        "other connections still work: {answer:?}"
    );
    assert_healthy(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_never_ends_is_refused_at_its_deadline_at_every_method() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("slow");
    let connection = Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap();
    let mut calls = tokio::task::JoinSet::new();
    for method in methods().into_iter().filter(|method| method != LIST_REGIONS) {
        let call = Call::new(&method, &tenant, &in_us(&[])).header("grpc-timeout", "500m");
        let (connection, call) = (connection.clone(), Call { end: End::Never, ..call });
        calls.spawn(async move {
            let answer = tokio::time::timeout(pi_e2e::PATIENCE, connection.call(&call)).await;
            let answer = answer.unwrap_or_else(|_| panic!("{method}: no answer"));
            assert_refusal(&answer, &method);
            assert_eq!(answer.details().unwrap().code, Code::DeadlineExceeded, "{method}: {answer:?}");
        });
    }
    calls.join_all().await;
    assert_healthy(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_fields_after_a_valid_region_break_no_server() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("random");
    let seed = pi_test_report::seed(1);
    let mut random = StdRng::seed_from_u64(seed);
    let addresses = [cluster.gateways()[0].clone(), cluster.process(Role::Region, US, 1).address.clone()];
    for address in &addresses {
        let connection = Connection::open(&cluster, address).await.unwrap();
        for method in methods() {
            for _ in 0..40 {
                let message = in_us(&noise(&mut random));
                let answer = connection.call(&Call::new(&method, &tenant, &message)).await;
                match &answer {
                    Answer::Streaming => {}
                    Answer::Status(status) if status.code() == Code::Ok => {}
                    // Only gateways implement this method.
                    _ if method == LIST_REGIONS => {}
                    _ => assert_refusal(&answer, &format!("seed={seed}: {method}")),
                }
            }
        }
    }
    assert_healthy(&cluster).await;
}

/// Bytes that look a little like fields, so that some of them get past the decoder.
fn noise(random: &mut StdRng) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..random.random_range(0..6) {
        let value: Vec<u8> = (0..random.random_range(0..40)).map(|_| random.random()).collect();
        match random.random_range(0..4) {
            0 => bytes.extend(value),
            1 => bytes.extend(field(random.random_range(2..12), &value)),
            2 => bytes.extend(field(random.random_range(2..12), b"abc")),
            _ => {
                let number = random.random_range(2..12);
                prost::encoding::encode_key(number, prost::encoding::WireType::Varint, &mut bytes);
                prost::encoding::encode_varint(random.random(), &mut bytes);
            }
        }
    }
    bytes
}

#[tokio::test]
async fn non_grpc_requests_count_against_the_address_rate_limit() {
    let shape = |spec: &mut pi_dev::Spec| {
        pi_e2e::one_node(spec);
        spec.gateway_settings.push(("limits.public_per_address_per_s".into(), "10".into()));
        spec.gateway_settings.push(("limits.public_per_address_burst".into(), "200".into()));
    };
    let cluster = pi_e2e::TestCluster::start("not-grpc", shape).await.unwrap();
    let connection = Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap();
    let call = Call::new("/", "acme", &[]).header("content-type", "text/plain");
    let call = Call { body: Bytes::new(), ..call };
    for _ in 0..2_000 {
        let answer = connection.call(&call).await;
        if !matches!(answer, Answer::Http(415)) {
            let reason = answer.details().and_then(|details| details.reason);
            assert_eq!(reason.as_deref(), Some("RATE_LIMITED"), "{answer:?}");
            return;
        }
    }
    panic!("2,000 requests were answered, ten times the burst");
}
