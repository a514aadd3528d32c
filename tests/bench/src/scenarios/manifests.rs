//! The manifests that the measured commands get.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::tenants::{self, PASSWORD};
use crate::target::tenant;

/// Every object's name begins with this.
pub const PREFIX: &str = "bulk-";
/// The issuer that credentials name.
pub const ISSUER: &str = "ci";

/// Pull secrets for `registry`, spread over the tenants' namespaces, which the peers have too.
pub fn secrets(count: usize, registry: &str) -> String {
    let payload = BASE64_STANDARD.encode(tenants::payload(registry, PASSWORD));
    list(count, |number| {
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": format!("{PREFIX}{number}"), "namespace": tenant(number)},
            "type": "kubernetes.io/dockerconfigjson",
            "data": {".dockerconfigjson": payload},
        })
    })
}

/// Pods that wait, because they select a label that no machine has.
pub fn pods(count: usize, group: &str) -> String {
    list(count, |number| {
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": format!("{PREFIX}{group}-{number}")},
            "spec": {
                "containers": [{"name": "app", "image": "127.0.0.1:1/app"}],
                "nodeSelector": {"pool": "none"},
            },
        })
    })
}

/// Credentials that are spread over the tenants.
pub fn credentials(count: usize) -> String {
    list(count, |number| {
        json!({
            "apiVersion": "secrets.pi/v1",
            "kind": "Credential",
            "metadata": {"name": format!("{PREFIX}{number}"), "tenant": tenant(number)},
            "spec": {"roles": ["pull"], "issuer": ISSUER, "claims": {"sub": "job"}},
        })
    })
}

fn list(count: usize, item: impl Fn(usize) -> Value) -> String {
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter((0..count).map(item))}).to_string()
}
