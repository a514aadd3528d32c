//! Generates small valid OCI images. Their content is random, so no cache has them.

use std::io::Write as _;

use anyhow::Result;
use aws_lc_rs::digest::SHA256;
use flate2::Compression;
use flate2::write::GzEncoder;
use rand::Rng as _;
use serde_json::{Value, json};

pub(super) const INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(super) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// An image with two layers: a small fixed file, and a random file of the requested size.
pub(super) struct Image {
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<Vec<u8>>,
    pub(super) manifest: Vec<u8>,
}

impl Image {
    pub(super) fn new(architecture: &str, layer_bytes: usize) -> Result<Self> {
        let mut content = vec![0; layer_bytes];
        rand::rng().fill_bytes(&mut content);
        let mut layers = Vec::new();
        let mut layers_unpacked = Vec::new();
        for (name, content) in [("etc/hostname", b"pi-e2e\n".as_slice()), ("content", &content)] {
            let tar = tar_of(name, content)?;
            layers_unpacked.push(digest(&tar));
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(&tar)?;
            layers.push(packed.finish()?);
        }

        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": {"Cmd": ["/content"]},
            "rootfs": {"type": "layers", "diff_ids": layers_unpacked},
        });

        let config = config.to_string().into_bytes();
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor(CONFIG, &config),
            "layers": layers.iter().map(|layer| descriptor(LAYER, layer)).collect::<Vec<_>>(),
        });

        Ok(Self { config, layers, manifest: manifest.to_string().into_bytes() })
    }
}

/// This machine's architecture by its Go name, which images use.
pub(super) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

pub(super) fn digest(bytes: &[u8]) -> String {
    let hash = aws_lc_rs::digest::digest(&SHA256, bytes);
    let hex: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}

pub(super) fn descriptor(kind: &str, content: &[u8]) -> Value {
    json!({"mediaType": kind, "digest": digest(content), "size": content.len()})
}

fn tar_of(name: &str, content: &[u8]) -> Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len().try_into()?);
    header.set_mode(0o644);
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_data(&mut header, name, content)?;
    Ok(tar.into_inner()?)
}
