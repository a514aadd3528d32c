//! The images of mock registries.

use std::collections::BTreeMap;

use pi_test_support::http::{Answer, Request};
use serde_json::{Value, json};

/// An image's files, by path: `/v2/app/blobs/sha256:…`.
#[derive(Clone, Debug, Default)]
pub struct Image {
    pub files: BTreeMap<String, Vec<u8>>,
    pub digest: String,
}

impl Image {
    /// `app:1` with these layers, for this machine.
    pub fn new(layers: &[&[u8]]) -> Self {
        Self::of(std::env::consts::OS, layers)
    }

    /// `app:1` with these layers, for the operating system `os`.
    pub fn of(os: &str, layers: &[&[u8]]) -> Self {
        let mut image = Self::default();
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let config = image.add("blobs", json!({ "os": os, "architecture": architecture }).to_string());
        let layers: Vec<Value> = layers.iter().map(|layer| image.add("blobs", *layer)).collect();
        image.tag(&json!({ "schemaVersion": 2, "config": config, "layers": layers }));
        image
    }

    /// Points the tag `app:1` at this manifest.
    pub fn tag(&mut self, manifest: &Value) {
        let described = self.add("manifests", manifest.to_string());
        self.digest = described["digest"].as_str().unwrap().to_owned();
        self.files.insert("/v2/app/manifests/1".to_owned(), manifest.to_string().into_bytes());
    }

    /// Adds a file and returns its descriptor.
    pub fn add(&mut self, kind: &str, bytes: impl Into<Vec<u8>>) -> Value {
        let bytes = bytes.into();
        let described = json!({ "digest": digest(&bytes), "size": bytes.len() });
        self.files.insert(format!("/v2/app/{kind}/{}", digest(&bytes)), bytes);
        described
    }

    /// The response of a correct registry.
    pub fn answer(&self, request: &Request) -> Answer {
        let Some(bytes) = self.files.get(&request.path) else { return Answer::status(404) };
        Answer::body(bytes.clone()).with("docker-content-digest", digest(bytes)).ranged(request)
    }
}

pub fn digest(bytes: &[u8]) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    format!("sha256:{}", digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}
