//! A gateway without state. It records each request, and gives each method one fixed answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::request::Parts;
use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use pi_client::{admin, nodes, pods, reason, regions, secrets};
use pi_proto::status::status;
use prost::Message;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tonic::{Code, Status};

use super::cases::{LOGIN, REQUEST_ID};

/// Above every default timeout, and below the test's `--request-timeout`.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// The length of the prefix of a gRPC message.
const PREFIX: usize = 5;

type Requests = Arc<Mutex<BTreeSet<String>>>;

/// Serves on the loopback address until it is dropped.
pub struct Recorder {
    pub port: u16,
    requests: Requests,
    _runtime: Runtime,
}

impl Recorder {
    pub fn start() -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();

        let requests = Requests::default();
        let shared = requests.clone();
        runtime.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, shared.clone()));
            }
        });
        Self { port, requests, _runtime: runtime }
    }

    /// The requests since the last call.
    pub fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

async fn serve(socket: TcpStream, requests: Requests) -> anyhow::Result<()> {
    socket.set_nodelay(true)?;
    let mut connection = h2::server::handshake(socket).await?;
    while let Some((request, sender)) = connection.accept().await.transpose()? {
        tokio::spawn(respond(request, sender, requests.clone()));
    }
    Ok(())
}

async fn respond(
    request: Request<RecvStream>,
    mut sender: SendResponse<Bytes>,
    requests: Requests,
) -> anyhow::Result<()> {
    let (head, mut stream) = request.into_parts();
    let mut framed = Vec::new();
    while let Some(piece) = stream.data().await {
        framed.extend(piece?);
    }
    let record = describe(&head, &framed[PREFIX..]);
    let method = head.uri.path().rsplit('.').next().unwrap();

    let (messages, end) = match method {
        // An error ends a watch, which `pi` would otherwise resume.
        _ if method.ends_with("/Watch") => (events(method), Status::permission_denied("the end")),
        _ if record.contains("missing") => {
            let reason =
                if method.contains("Pod") { reason::POD_NOT_FOUND } else { reason::SECRET_NOT_FOUND };
            (Vec::new(), status(Code::NotFound, reason, "not found", &[]).build())
        }
        _ => (vec![answer(method)], Status::ok("")),
    };
    requests.lock().insert(record);

    let response = Response::builder().header("content-type", "application/grpc").body(())?;
    let mut body = sender.send_response(response, false)?;
    for message in messages {
        let length = u32::try_from(message.len())?.to_be_bytes();
        body.send_data([&[0], &length[..], &message].concat().into(), false)?;
    }
    let mut trailers = HeaderMap::new();
    end.add_header(&mut trailers)?;
    Ok(body.send_trailers(trailers)?)
}

/// A request without its random parts and its times.
fn describe(head: &Parts, body: &[u8]) -> String {
    let header = |name| head.headers.get(name).map_or("", |value| value.to_str().unwrap());
    let caller = identity(header("authorization").trim_start_matches("Bearer "));
    let has_given_id = header("pi-request-id") == REQUEST_ID;
    let is_patient = pi_proto::timeout::parse(header("grpc-timeout").as_bytes()) > Some(LONG_TIMEOUT);

    let body = if head.uri.path().ends_with("/CreateCredential") {
        let new = admin::CreateCredentialRequest::decode(body).unwrap();
        format!("{} {} {:?}", new.region, new.principal, new.grant)
    } else if head.uri.path().ends_with("/SetCredentialDisabled") {
        let mut change = admin::SetCredentialDisabledRequest::decode(body).unwrap();
        let is_signed = !std::mem::take(&mut change.revocation).is_empty();
        format!("{change:?} {is_signed}")
    } else if head.uri.path().ends_with("/ListTenantAuditRows") {
        let mut search = secrets::ListTenantAuditRowsRequest::decode(body).unwrap();
        let since = UNIX_EPOCH + Duration::from_millis(std::mem::take(&mut search.since_ms).unsigned_abs());
        format!("{search:?} for {} days", since.elapsed().unwrap().as_secs() / 86_400)
    } else {
        body.escape_ascii().to_string()
    };
    format!("{} {caller} {has_given_id} {is_patient} {body}", head.uri)
}

/// The key and the audience of a signed token, or else the token itself.
pub fn identity(token: &str) -> String {
    let part = |index| {
        let json = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(index)?).ok()?;
        serde_json::from_slice::<Value>(&json).ok()
    };
    part(0).zip(part(1)).map_or(token.to_owned(), |(header, claims)| format!("{header}{}", claims["aud"]))
}

/// A response whose first field has these objects.
fn holding<M: Message>(objects: &[M]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::message::encode_repeated(1, objects, &mut bytes);
    bytes
}

/// Lists are not sorted by name, so that `--sort-by` has an effect.
fn answer(method: &str) -> Vec<u8> {
    let (service, name) = method.split_once('/').unwrap();
    match (service, name) {
        (_, "ListRegions") => {
            let regions =
                ["eu", "us"].map(|name| regions::Region { name: name.into(), available: true }).into();
            regions::ListRegionsResponse { regions, cluster: "dev".into(), gateway_version: "0.4.0".into() }
                .encode_to_vec()
        }
        (_, "Access") => {
            secrets::AccessResponse { secret: Some(secret("db")), payload: LOGIN.into(), revision: 1 }
                .encode_to_vec()
        }
        // With this gap, the command prints no time that depends on the clock.
        (_, "ListTenantAuditRows") => {
            let cause = secrets::audit_gap::Cause::TrailOff.into();
            let gaps = vec![secrets::AuditGap { cause, ..Default::default() }];
            secrets::ListAuditRowsResponse { gaps, ..Default::default() }.encode_to_vec()
        }
        (_, "InspectRegion") => {
            let alarms = vec![admin::Alarm { warning: true, ..Default::default() }];
            admin::InspectRegionResponse { alarms, ..Default::default() }.encode_to_vec()
        }
        (_, "GetRotation") => {
            admin::GetRotationResponse { active_seed: "1".into(), ..Default::default() }.encode_to_vec()
        }
        (_, "AddNode" | "RemoveNode") => holding(&[admin::MemberChange { done: true, ..Default::default() }]),
        (_, "ListTenants") => holding(&[("a", 2), ("b", 1)].map(|(name, credentials)| admin::Tenant {
            name: name.into(),
            credentials,
            ..Default::default()
        })),
        (_, "ListRegistryUsers") => holding(&[admin::RegistryUser::default()]),
        (_, "ListVersions") => {
            holding(&[secrets::Version { secret: Some(secret("db")), ..Default::default() }])
        }
        (_, "ListDeleted") => holding(
            &["db", "app"].map(|name| secrets::Version { secret: Some(secret(name)), ..Default::default() }),
        ),
        ("Nodes", "List") => holding(&[nodes::Node::default()]),
        ("Secrets", "List") => holding(&["db", "app"].map(secret)),
        ("Secrets" | "History", _) => holding(&[secret("db")]),
        ("Pods", "List") => holding(&["web", "job"].map(pod)),
        ("Pods", _) => holding(&[pod("web")]),
        (_, "GetCaller") => {
            let revocations = admin::RevocationState::Applied.into();
            admin::GetCallerResponse { credential: Some(credential()), revocations, ..Default::default() }
                .encode_to_vec()
        }
        ("Credentials", _) => holding(&[credential()]),
        _ => Vec::new(),
    }
}

fn events(method: &str) -> Vec<Vec<u8>> {
    use secrets::watch_response::Kind;

    let event = |kind: Kind| {
        let kind = kind.into();
        if method == "Pods/Watch" {
            pods::WatchResponse { kind, pod: Some(pod("web")), ..Default::default() }.encode_to_vec()
        } else {
            secrets::WatchResponse { kind, secret: Some(secret("db")), ..Default::default() }.encode_to_vec()
        }
    };
    vec![event(Kind::Existing), event(Kind::Synced)]
}

fn secret(name: &str) -> secrets::Secret {
    let labels = [("team".to_owned(), "old".to_owned())].into();
    let registries = vec!["*.example.com".to_owned()];
    secrets::Secret { name: name.into(), labels, registries, ..Default::default() }
}

fn pod(name: &str) -> pods::Pod {
    let manifest = serde_json::json!({"metadata": {"name": name}, "spec": {"containers": []}});
    pods::Pod { name: name.into(), manifest: manifest.to_string(), ..Default::default() }
}

fn credential() -> admin::Credential {
    let access_key_id = "PIAKAAAAAAAAAAAAAAAAAAAA".to_owned();
    admin::Credential { access_key_id, principal: "ci".into(), ..Default::default() }
}
