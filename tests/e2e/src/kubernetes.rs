//! A fake Kubernetes API server with Secrets and service accounts, for `pi sync` and kubectl.
//!
//! Like a real server, it checks the bearer token, unknown fields (against the published schema),
//! resource versions, and that the namespace exists. It runs no pods.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use pi_auth::pki;
use pi_auth::tls::PeerIdentity;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The only accepted bearer token.
const TOKEN: &str = "the-token-of-a-service-account";

/// A running fake API server; stopped on drop.
pub struct Kubernetes {
    dir: tempfile::TempDir,
    address: String,
    tls: TlsAcceptor,
    state: Arc<Mutex<State>>,
    serves: JoinHandle<()>,
}

/// Namespace, resource (such as `secrets`) and name.
type Place = (String, String, String);

#[derive(Default)]
struct State {
    namespaces: BTreeSet<String>,
    objects: BTreeMap<Place, Value>,
    /// The latest resource version.
    version: u64,
    writes: Vec<String>,
}

/// An error response: status, reason and message.
struct Refused(StatusCode, &'static str, String);

impl Kubernetes {
    /// Starts a server with these namespaces, each with a `default` service account.
    ///
    /// # Errors
    /// The listener or its files cannot be created.
    pub async fn start(namespaces: &[&str]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pi-e2e-kubernetes-").tempdir()?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let tls = certificate(dir.path())?;
        let state = Arc::new(Mutex::new(State::default()));
        let serves = tokio::spawn(serve(listener, tls.clone(), Arc::clone(&state)));
        let this = Self { dir, address, tls, state, serves };
        for namespace in namespaces {
            this.add_namespace(namespace);
        }
        std::fs::write(this.kubeconfig(), this.kubeconfig_text().to_string())?;
        Ok(this)
    }

    /// The path of a kubeconfig for this server.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    fn kubeconfig_text(&self) -> Value {
        let server = format!("https://{}", self.address);
        json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": "ca.crt"}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        })
    }

    /// Writes the service account files that Kubernetes mounts into a pod. Returns the server's
    /// host and port.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn write_service_account(&self, dir: &Path) -> Result<(String, String)> {
        std::fs::copy(self.dir.path().join("ca.crt"), dir.join("ca.crt"))?;
        std::fs::write(dir.join("token"), TOKEN)?;
        std::fs::write(dir.join("namespace"), "pi-sync")?;
        let (host, port) = self.address.split_once(':').context("an address has a port")?;
        Ok((host.to_owned(), port.to_owned()))
    }

    /// Creates a namespace.
    pub fn add_namespace(&self, name: &str) {
        self.state().namespaces.insert(name.to_owned());
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount"});
        self.put(name, "serviceaccounts", "default", account);
    }

    /// The current version of an object.
    #[must_use]
    pub fn get(&self, namespace: &str, resource: &str, name: &str) -> Option<Value> {
        self.state().objects.get(&place(namespace, resource, name)).cloned()
    }

    /// Creates or replaces an object, as another Kubernetes user would.
    pub fn put(&self, namespace: &str, resource: &str, name: &str, object: Value) {
        self.state().store(place(namespace, resource, name), object);
    }

    /// Deletes an object, as another Kubernetes user would.
    pub fn delete(&self, namespace: &str, resource: &str, name: &str) {
        self.state().objects.remove(&place(namespace, resource, name));
    }

    /// The requests that changed something, such as `POST /api/v1/namespaces/prod/secrets`.
    #[must_use]
    pub fn writes(&self) -> Vec<String> {
        self.state().writes.clone()
    }

    /// Closes the listener and all connections, but keeps the objects.
    pub async fn stop(&mut self) {
        self.serves.abort();
        // The port is free only after the task has ended.
        let _ = (&mut self.serves).await;
    }

    /// Serves again at the same address.
    ///
    /// # Errors
    /// Another program took the port.
    pub async fn start_again(&mut self) -> Result<()> {
        let listener = TcpListener::bind(&self.address).await?;
        self.serves = tokio::spawn(serve(listener, self.tls.clone(), Arc::clone(&self.state)));
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no request panics")
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        self.serves.abort();
    }
}

fn certificate(dir: &Path) -> Result<TlsAcceptor> {
    let (cluster, now) = ("kubernetes".parse()?, SystemTime::now());
    let ca = pki::create_ca(dir, &cluster, now)?;
    let identity = PeerIdentity::Gateway { cluster, name: "api".parse()? };
    let names = ["127.0.0.1".to_owned()];
    let issued = pki::issue(&ca, &identity, &names, pki::Validity::days(now, 1))?;
    let chain = vec![CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes())?];
    let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes())?;
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

async fn serve(listener: TcpListener, tls: TlsAcceptor, state: Arc<Mutex<State>>) {
    // Aborting this task drops the set, which closes the connections.
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let (tls, state) = (tls.clone(), Arc::clone(&state));
        connections.spawn(async move {
            let Ok(stream) = tls.accept(stream).await else { return };
            let answer = service_fn(|request| answer(&state, request));
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await;
        });
    }
}

async fn answer(
    state: &Mutex<State>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let header = |name: &str| head.headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let answered = if header("authorization") != format!("Bearer {TOKEN}") {
        Err(Refused(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized".to_owned()))
    } else {
        let query = head.uri.query().unwrap_or_default();
        let call = ApiRequest {
            method: &head.method,
            path: head.uri.path(),
            is_strict: query.contains("fieldValidation=Strict"),
            is_metadata: header("accept").contains("as=PartialObjectMetadata"),
            content_type: header("content-type"),
            body: serde_json::from_slice(&body).unwrap_or_default(),
        };
        state.lock().expect("no request panics").answer(call)
    };
    let (status, value) = answered.unwrap_or_else(|Refused(status, reason, message)| {
        let code = status.as_u16();
        let refused = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "code": code,
                             "message": message, "metadata": {}});
        (status, refused)
    });
    let response = Response::builder().status(status).header("content-type", "application/json");
    Ok(response.body(Full::new(value.to_string().into())).expect("the headers are valid"))
}

struct ApiRequest<'a> {
    method: &'a Method,
    path: &'a str,
    is_strict: bool,
    is_metadata: bool,
    content_type: &'a str,
    body: Value,
}

impl State {
    fn answer(&mut self, call: ApiRequest<'_>) -> Result<(StatusCode, Value), Refused> {
        let parts: Vec<&str> = call.path.trim_matches('/').split('/').collect();
        let (namespace, resource, name) = match parts.as_slice() {
            ["api", "v1", "namespaces", namespace, resource @ ("secrets" | "serviceaccounts")] => {
                (*namespace, *resource, None)
            }
            ["api", "v1", "namespaces", namespace, resource @ ("secrets" | "serviceaccounts"), name] => {
                (*namespace, *resource, Some(*name))
            }
            _ => return discovery(call.path).map(|value| (StatusCode::OK, value)),
        };
        if call.method == Method::GET && name.is_none() {
            return Ok((StatusCode::OK, self.list(namespace, resource, call.is_metadata)));
        }
        if call.is_strict {
            check_fields(resource, &call.body)?;
        }
        let name = name.or(call.body["metadata"]["name"].as_str()).unwrap_or_default().to_owned();
        let name = name.as_str();
        let place = place(namespace, resource, name);
        let present = self.objects.get(&place).cloned();
        let missing =
            || Refused(StatusCode::NOT_FOUND, "NotFound", format!("{resource} \"{name}\" not found"));
        let is_apply = call.content_type.starts_with("application/apply-patch");
        let (status, object) = match (call.method.as_str(), present) {
            ("GET", present) => return Ok((StatusCode::OK, present.ok_or_else(missing)?)),
            ("POST", Some(_)) => {
                let message = format!("{resource} \"{name}\" already exists");
                return Err(Refused(StatusCode::CONFLICT, "AlreadyExists", message));
            }
            ("POST", None) => (StatusCode::CREATED, call.body),
            ("PATCH", None) if is_apply => (StatusCode::CREATED, call.body),
            ("PUT" | "PATCH" | "DELETE", None) => return Err(missing()),
            ("PUT", Some(present)) => {
                check_version(&call.body["metadata"], &present, resource, name)?;
                (StatusCode::OK, call.body)
            }
            ("PATCH", Some(mut present)) => {
                check_version(&call.body["metadata"], &present, resource, name)?;
                merge(&mut present, call.body);
                (StatusCode::OK, present)
            }
            ("DELETE", Some(present)) => {
                check_version(&call.body["preconditions"], &present, resource, name)?;
                self.objects.remove(&place);
                self.writes.push(format!("DELETE {}", call.path));
                return Ok((
                    StatusCode::OK,
                    json!({"kind": "Status", "apiVersion": "v1", "status": "Success"}),
                ));
            }
            _ => return Err(Refused(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", String::new())),
        };
        if !self.namespaces.contains(namespace) {
            let message = format!("namespaces \"{namespace}\" not found");
            return Err(Refused(StatusCode::NOT_FOUND, "NotFound", message));
        }
        if resource == "secrets" {
            check_secret(&object, name)?;
        }
        if self.store(place.clone(), object) {
            self.writes.push(format!("{} {}", call.method, call.path));
        }
        Ok((status, self.objects[&place].clone()))
    }

    fn list(&self, namespace: &str, resource: &str, is_metadata: bool) -> Value {
        let objects = self.objects.iter().filter(|((of, kind, _), _)| of == namespace && kind == resource);
        let items: Vec<Value> = objects
            .map(|(_, object)| match is_metadata {
                true => json!({"metadata": object["metadata"]}),
                false => object.clone(),
            })
            .collect();
        let (kind, version) = match (is_metadata, resource) {
            (true, _) => ("PartialObjectMetadataList", "meta.k8s.io/v1"),
            (false, "secrets") => ("SecretList", "v1"),
            (false, _) => ("ServiceAccountList", "v1"),
        };
        let metadata = json!({"resourceVersion": self.version.to_string()});
        json!({"kind": kind, "apiVersion": version, "metadata": metadata, "items": items})
    }

    /// Stores an object under a new version. Returns false if the object is unchanged.
    fn store(&mut self, place: Place, mut object: Value) -> bool {
        let before = self.objects.get(&place);
        if before == Some(&object) {
            return false;
        }
        let uid = before.map(|it| it["metadata"]["uid"].clone());
        let uid = uid.unwrap_or_else(|| json!(uuid::Uuid::new_v4().to_string()));
        self.version += 1;
        let (namespace, _, name) = &place;
        for (key, value) in [
            ("namespace", json!(namespace)),
            ("name", json!(name)),
            ("uid", uid),
            ("resourceVersion", json!(self.version.to_string())),
            ("creationTimestamp", json!("2026-01-01T00:00:00Z")),
        ] {
            object["metadata"][key] = value;
        }
        self.objects.insert(place, object);
        true
    }
}

fn place(namespace: &str, resource: &str, name: &str) -> Place {
    (namespace.to_owned(), resource.to_owned(), name.to_owned())
}

/// Refuses a change that was made for another version, or another object of the same name.
fn check_version(expected: &Value, present: &Value, resource: &str, name: &str) -> Result<(), Refused> {
    let differs = |key: &str| !expected[key].is_null() && expected[key] != present["metadata"][key];
    if !differs("resourceVersion") && !differs("uid") {
        return Ok(());
    }
    let message =
        format!("Operation cannot be fulfilled on {resource} \"{name}\": the object has been modified");
    Err(Refused(StatusCode::CONFLICT, "Conflict", message))
}

fn check_secret(secret: &Value, name: &str) -> Result<(), Refused> {
    let is_valid =
        secret["type"] != pi_types::SECRET_TYPE || secret["data"][pi_types::PAYLOAD_KEY].is_string();
    let message = || format!("Secret \"{name}\" is invalid: data[.dockerconfigjson]: Required value");
    if is_valid { Ok(()) } else { Err(Refused(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message())) }
}

/// Rejects unknown fields with the message of Kubernetes' strict decoder.
fn check_fields(resource: &str, body: &Value) -> Result<(), Refused> {
    let known = match resource {
        "secrets" => serde_json::from_value::<Secret>(body.clone()).and_then(serde_json::to_value),
        _ => serde_json::from_value::<ServiceAccount>(body.clone()).and_then(serde_json::to_value),
    };
    let refused =
        |why: String| Refused(StatusCode::BAD_REQUEST, "BadRequest", format!("strict decoding error: {why}"));
    let known = known.map_err(|error| refused(error.to_string()))?;
    match unknown_field(body, &known) {
        Some(field) => Err(refused(format!("unknown field \"{field}\""))),
        None => Ok(()),
    }
}

fn unknown_field(body: &Value, known: &Value) -> Option<String> {
    body.as_object()?.iter().filter(|(_, value)| !value.is_null()).find_map(|(key, value)| {
        match known.get(key) {
            None => Some(key.clone()),
            Some(known) => unknown_field(value, known).map(|field| format!("{key}.{field}")),
        }
    })
}

/// A JSON merge patch (RFC 7396). It equals a strategic merge unless a list has several writers.
fn merge(object: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *object = patch;
        return;
    };
    if !object.is_object() {
        *object = json!({});
    }
    for (key, value) in patch {
        match value {
            Value::Null => _ = object.as_object_mut().and_then(|it| it.remove(&key)),
            value => merge(&mut object[key], value),
        }
    }
}

/// The discovery endpoints that kubectl reads first.
fn discovery(path: &str) -> Result<Value, Refused> {
    let resource = |name: &str, kind: &str| {
        let verbs = ["create", "delete", "get", "list", "patch", "update"];
        json!({"name": name, "singularName": "", "namespaced": true, "kind": kind, "verbs": verbs})
    };
    // kubectl detects server-side validation by this parameter.
    let operation = json!({
        "parameters": [{"name": "fieldValidation", "in": "query", "schema": {"type": "string"}}],
        "x-kubernetes-group-version-kind": {"group": "", "version": "v1", "kind": "Secret"},
        "responses": {"200": {"description": "OK"}},
    });
    Ok(match path {
        "/version" => json!({"major": "1", "minor": "33", "gitVersion": "v1.33.0"}),
        "/api" => json!({"kind": "APIVersions", "versions": ["v1"]}),
        "/apis" => json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": []}),
        "/api/v1" => json!({
            "kind": "APIResourceList", "groupVersion": "v1",
            "resources": [resource("secrets", "Secret"), resource("serviceaccounts", "ServiceAccount")],
        }),
        "/openapi/v3" => json!({"paths": {"api/v1": {"serverRelativeURL": "/openapi/v3/api/v1?hash=1"}}}),
        "/openapi/v3/api/v1" => json!({
            "openapi": "3.0.0", "info": {"title": "Kubernetes", "version": "v1.33.0"},
            "paths": {"/api/v1/namespaces/{namespace}/secrets/{name}": {"patch": operation}},
        }),
        _ => {
            let message = "the server could not find the requested resource".to_owned();
            return Err(Refused(StatusCode::NOT_FOUND, "NotFound", message));
        }
    })
}
