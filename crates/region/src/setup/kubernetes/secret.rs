//! A Kubernetes Secret, as one document of a region's `secrets.yaml`. The parent module chooses
//! which Secrets a region gets.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_cluster_file::Kubernetes;

use crate::setup::bundle::{SEAL_FILE, Server};
use crate::setup::pod::FORMAT_UNTIL_FILE;
use crate::setup::stages::is_record;

/// A Kubernetes Secret.
#[derive(Clone)]
pub(super) struct Secret {
    pub name: String,
    /// The node that alone mounts it.
    node: Option<u64>,
    is_immutable: bool,
    files: BTreeMap<String, String>,
}

impl Secret {
    pub(super) fn new<T: Into<String>>(name: &str, files: impl IntoIterator<Item = (T, T)>) -> Self {
        let files = files.into_iter().map(|(name, text)| (name.into(), text.into())).collect();
        Self { name: name.to_owned(), node: None, is_immutable: false, files }
    }

    /// The Secret with a node's own files. The seal keys have a Secret of their own.
    pub(super) fn of_node(id: u64, node: &Server) -> Self {
        let mut files = node.files.clone();
        files.remove(SEAL_FILE);
        if let Some(until) = node.format_until {
            files.insert(FORMAT_UNTIL_FILE.to_owned(), until.to_string());
        }
        Self { node: Some(id), ..Self::new(&Kubernetes::node_name(id), files) }
    }

    /// The Secret with the seal keys. It is named by its hash, so other keys cannot overwrite it.
    pub(super) fn of_seal_keys(keys: &str) -> Self {
        let name = format!("pi-seal-{}", &blake3::hash(keys.as_bytes()).to_hex()[..16]);
        Self { is_immutable: true, ..Self::new(&name, [(SEAL_FILE, keys)]) }
    }

    /// `annotations` is JSON. An immutable Secret does not get them.
    pub(super) fn to_yaml(&self, namespace: &str, annotations: &str) -> String {
        let mut lines = vec![
            "---".to_owned(),
            "apiVersion: v1".to_owned(),
            "kind: Secret".to_owned(),
            "metadata:".to_owned(),
            format!("  name: {}", self.name),
            format!("  namespace: \"{namespace}\""),
        ];
        if let Some(id) = self.node {
            lines.push(format!("  labels: {{{}: \"{id}\"}}", Kubernetes::NODE_LABEL));
        }
        if !self.is_immutable {
            lines.push(format!("  annotations: {annotations}"));
        }
        lines.push(format!("immutable: {}", self.is_immutable));

        lines.push("data:".to_owned());
        for (name, text) in &self.files {
            if !is_record(name) {
                lines.push(format!("  {name}: \"{}\"", BASE64.encode(text)));
            }
        }
        lines.join("\n") + "\n"
    }
}
