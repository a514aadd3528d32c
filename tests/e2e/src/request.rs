//! The usual requests of tests: for the typed client, for `pi apply`, and for the kubelet's plugin.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_client::secrets::{AccessRequest, CreateRequest, DeleteRequest, GetRequest, Secret, UpdateRequest};
use pi_client::{CallOptions, Client, pods};
use serde_json::{Value, json};

use crate::PATIENCE;

/// Options for a call that must succeed even on a busy machine.
pub fn patient() -> CallOptions {
    CallOptions { deadline: Some(PATIENCE), ..CallOptions::default() }
}

/// Creates a secret.
pub fn create(name: &str, payload: Vec<u8>) -> CreateRequest {
    CreateRequest { name: name.to_owned(), payload, ..Default::default() }
}

/// Sends [`create`], expects success, and returns the new secret.
pub async fn store(client: &Client, name: &str, payload: Vec<u8>) -> Secret {
    client.create(create(name, payload), patient()).await.unwrap().secret.unwrap()
}

/// Replaces a secret's payload.
pub fn update(name: &str, payload: Vec<u8>) -> UpdateRequest {
    UpdateRequest { name: name.to_owned(), payload: Some(payload), ..Default::default() }
}

/// Reads a secret's metadata.
pub fn get(name: &str) -> GetRequest {
    GetRequest { name: name.to_owned(), ..Default::default() }
}

/// Reads a secret's payload.
pub fn access(name: &str) -> AccessRequest {
    AccessRequest { name: name.to_owned(), ..Default::default() }
}

/// Deletes a secret.
pub fn delete(name: &str) -> DeleteRequest {
    DeleteRequest { name: name.to_owned(), ..Default::default() }
}

/// Creates a pod with one container and these pull secrets.
pub fn create_pod(name: &str, container: Value, secrets: &[&str]) -> pods::CreateRequest {
    let secrets: Vec<_> = secrets.iter().map(|name| json!({"name": name})).collect();
    let spec = json!({"containers": [container], "imagePullSecrets": secrets});
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    pods::CreateRequest { manifest: manifest.to_string(), ..Default::default() }
}

/// The manifest of a Kubernetes Secret with this payload.
pub fn secret_manifest(name: &str, payload: &[u8]) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name},
        "type": "kubernetes.io/dockerconfigjson",
        "data": {".dockerconfigjson": STANDARD.encode(payload)},
    })
}

/// What Kubernetes' kubelet sends to `pi-credential-provider`.
pub fn provider_request(image: &str) -> String {
    let version = "credentialprovider.kubelet.k8s.io/v1";
    json!({"kind": "CredentialProviderRequest", "apiVersion": version, "image": image}).to_string()
}
