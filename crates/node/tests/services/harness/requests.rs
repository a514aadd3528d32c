//! Builds requests, their tokens and their payloads.

use std::collections::BTreeMap;

use pi_proto::admin::v1::SetQuotaRequest;
use pi_proto::secrets::v1::*;
use pi_types::docker_config::{self, Login};
use tonic::Request;
use uuid::Uuid;

use super::REGION;

/// A request with a tenant's unsigned token.
pub fn tenant<T>(name: &str, message: T) -> Request<T> {
    with_token(&format!("Bearer insecure:{name}"), message)
}

/// A request with an operator's unsigned token.
pub fn operator<T>(message: T) -> Request<T> {
    with_token("Bearer insecure-operator:root", message)
}

pub fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", token.parse().unwrap());
    request
}

/// Sets the request id.
pub fn with_id<T>(id: &str, mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert("pi-request-id", id.parse().unwrap());
    request
}

pub fn new_id() -> String {
    Uuid::now_v7().to_string()
}

/// A payload with one login, as kubectl writes it.
pub fn payload_for(server: &str, username: &str, password: &str) -> Vec<u8> {
    let (server, username) = (server.to_owned(), username.to_owned());
    let credential = Login { server, username, password: password.to_owned().into(), email: None };
    docker_config::write(&credential).to_vec()
}

/// A payload with bob's login for Docker Hub.
pub fn payload(password: &str) -> Vec<u8> {
    payload_for("https://index.docker.io/v1/", "bob", password)
}

/// A valid payload of exactly this size.
pub fn payload_of(bytes: usize) -> Vec<u8> {
    let mut payload = payload("pw");
    assert!(payload.len() <= bytes);
    payload.resize(bytes, b' ');
    payload
}

pub fn create_request(name: &str) -> CreateRequest {
    CreateRequest { region: REGION.into(), name: name.into(), payload: payload("pw"), ..Default::default() }
}

pub fn get_request(name: &str) -> GetRequest {
    GetRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

pub fn access_request(name: &str) -> AccessRequest {
    AccessRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

pub fn delete_request(name: &str) -> DeleteRequest {
    DeleteRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

pub fn update_request(name: &str) -> UpdateRequest {
    UpdateRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

/// An update of the payload.
pub fn password_request(name: &str, password: &str) -> UpdateRequest {
    UpdateRequest { payload: Some(payload(password)), ..update_request(name) }
}

/// An update of the labels.
pub fn labels_request(name: &str, labels: &[(&str, &str)]) -> UpdateRequest {
    UpdateRequest { labels: Some(StringMap { entries: map(labels) }), ..update_request(name) }
}

/// Asks for an image's login among `secrets`, or among all secrets if that is empty.
pub fn image_request(image: &str, secrets: &[&str]) -> AccessImageRequest {
    let secrets = secrets.iter().map(|name| (*name).to_owned()).collect();
    AccessImageRequest { region: REGION.into(), image: image.into(), secrets, ..Default::default() }
}

pub fn list_request() -> ListRequest {
    ListRequest { region: REGION.into(), ..Default::default() }
}

/// A list that needs no majority.
pub fn stale_list_request() -> ListRequest {
    ListRequest { consistency: Consistency::Stale.into(), ..list_request() }
}

pub fn watch_request() -> WatchRequest {
    WatchRequest { region: REGION.into(), ..Default::default() }
}

/// Sets the secret quota of tenant acme.
pub fn quota_request(secrets_max: u32) -> SetQuotaRequest {
    let (region, tenant) = (REGION.into(), "acme".into());
    SetQuotaRequest { region, tenant, secrets_max: Some(secrets_max), pods_max: None }
}

pub fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}
