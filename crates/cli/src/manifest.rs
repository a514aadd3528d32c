//! Reads secrets, pods, namespaces, credentials and quotas from YAML or JSON manifests. All
//! documents are validated before any request is sent. Errors name the file, document and field,
//! but never quote a password or a key.

pub mod access;
mod budget;
mod field;
pub mod import;
mod json;
mod namespace;
mod reader;
mod scalar;
mod secret;
mod source;
pub(crate) mod values;
pub(crate) mod yaml;

use std::path::PathBuf;

use pi_types::document::Node;
use pi_types::pod::Manifest;
use pi_types::{Annotations, Invalid, Labels, Namespace, Payload};
use serde_json::Value;

use self::access::Declaration;
use self::field::Field;
use self::namespace::NamespaceDocument;
use self::reader::{Read, Reader};
use crate::args::Prune;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::{self, Kind, Object};
use crate::payload::refusal;

pub use source::ManifestFile;

/// The annotation in which kubectl stores a copy of the applied object. It is always dropped,
/// because it would expose a secret's payload and double a pod's size.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The content of a command's files. Secrets and pods belong to the caller's tenant, credentials
/// and quotas to an operator. So one command takes only one of the two groups.
pub enum Manifests<T = Document> {
    /// Secrets and pods.
    Objects(Vec<T>),
    /// Credentials and quotas.
    Access(Vec<Declaration>),
}

/// All that a command's files define. Each command decides what a namespace means for it.
pub(crate) struct Bundle<T = Document> {
    pub manifests: Manifests<T>,
    pub namespaces: Vec<NamespaceDocument>,
}

/// A validated secret or pod from a manifest. Has no `Debug`, because it may hold a payload.
pub struct Document {
    pub(crate) header: Header,
    pub(crate) content: Content,
    /// Dropped fields and likely mistakes, without the location prefix.
    warnings: Vec<String>,
    /// The fields that Pi would ignore although the user relies on them, without the location
    /// prefix. They refuse the document, unless it repeats what is stored.
    pub(crate) ignored: Vec<String>,
}

/// The identity of a document's object, and the document's location.
pub(crate) struct Header {
    /// File and document, for messages.
    pub place: String,
    pub kind: Kind,
    pub name: String,
    pub namespace: Option<Namespace>,
    /// The region that the object was read from, if `pi get` wrote the document.
    pub region: Option<String>,
    /// The revision that the object had in that region.
    pub revision: Option<u64>,
}

pub(crate) enum Content {
    Secret(NewSecret),
    Pod(Box<Manifest>),
}

/// A document that defines a secret or a pod.
pub(crate) trait Definition {
    fn header(&self) -> &Header;

    /// Whether both have the same payload, or the same `spec`. Their metadata may differ.
    fn has_same_content(&self, other: &Self) -> bool;

    /// Whether the stored object depends on which of the two is sent last.
    fn conflicts_with(&self, other: &Self) -> bool;
}

/// A deletion reads only the header.
impl Definition for Header {
    fn header(&self) -> &Header {
        self
    }

    fn has_same_content(&self, _: &Self) -> bool {
        true
    }

    fn conflicts_with(&self, _: &Self) -> bool {
        false
    }
}

impl Definition for Document {
    fn header(&self) -> &Header {
        &self.header
    }

    fn has_same_content(&self, other: &Self) -> bool {
        let spec = |pod: &Manifest| Some(serde_json::from_str::<Value>(pod.json()).ok()?["spec"].take());
        match (&self.content, &other.content) {
            (Content::Secret(one), Content::Secret(other)) => one.payload.same_as(&other.payload),
            (Content::Pod(one), Content::Pod(other)) => spec(one) == spec(other),
            _ => false,
        }
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        let has_same_metadata = match (&self.content, &other.content) {
            (Content::Secret(one), Content::Secret(other)) => {
                one.labels == other.labels && one.annotations == other.annotations
            }
            (Content::Pod(one), Content::Pod(other)) => {
                one.labels() == other.labels() && one.annotations() == other.annotations()
            }
            _ => false,
        };
        !(has_same_metadata && self.has_same_content(other))
    }
}

/// A checked secret from a manifest or from options. Applying it to an existing secret keeps the
/// labels or annotations that are `None`.
pub(crate) struct NewSecret {
    pub name: String,
    pub labels: Option<Labels>,
    pub annotations: Option<Annotations>,
    pub payload: Payload,
}

impl NewSecret {
    /// The object that `kubectl … --dry-run=client` prints, with the region if one is given.
    pub(crate) fn unsent(&self, namespace: Option<&str>, region: Option<&str>) -> Object {
        let metadata = serde_json::json!({
            "name": self.name,
            "namespace": namespace,
            "region": region,
            "creationTimestamp": null,
            "labels": self.labels.as_ref().map(|labels| labels.as_map()),
            "annotations": self.annotations.as_ref().map(|annotations| annotations.as_map()),
        });
        object::secret::object(&self.name, metadata, Some(self.payload.expose()))
    }
}

/// Parses and validates every object in `source`. The error has a line for each problem. Documents
/// and `List` items are numbered from 1, including empty documents.
pub fn parse(source: &ManifestFile) -> Result<Manifests, String> {
    let mut reader = Reader::new(&read_object);
    reader.add_file(source);
    Ok(reader.bundle()?.manifests)
}

fn read_object(document: &Node, kind: Kind, place: &str) -> Result<Document, String> {
    match kind {
        Kind::Pod => read_pod(document, place),
        Kind::Secret => secret::read(document, place).map_err(|invalid| refusal(place, &invalid)),
    }
}

/// Reads and checks every object of the files, and prints their warnings.
pub(crate) fn read(paths: &[PathBuf], prune: Prune, cx: &Context) -> Result<Bundle> {
    let mut reader = Reader::new(&read_object);
    for file in source::files(paths, cx)? {
        let file = file?;
        if prune.is_set {
            source::check_filled(&file)?;
        }
        reader.add_file(&file);
    }
    if prune.is_set {
        source::check_complete(paths, &reader.file_names)?;
    }
    reader.yaml_warnings.iter().for_each(|warning| cx.warn(warning));

    let documents = reader.bundle().map_err(|refusals| Failure::local(refusals).no_effect())?;
    let warn = |place: &str, warnings: &[String]| {
        warnings.iter().for_each(|warning| cx.warn(&format!("{place}: {warning}")));
    };
    documents.namespaces.iter().for_each(|it| warn(&it.place, &it.warnings));
    match &documents.manifests {
        Manifests::Objects(all) => all.iter().for_each(|it| warn(&it.header.place, &it.warnings)),
        Manifests::Access(all) => all.iter().for_each(|it| warn(&it.place, &it.warnings)),
    }
    Ok(documents)
}

/// Reads only the identity of each secret and pod, without validating its content.
pub(crate) fn read_headers(paths: &[PathBuf], cx: &Context) -> Result<Bundle<Header>> {
    let read: Read<'_, _> =
        &|node, kind, place| read_header(node, kind, place).map_err(|invalid| refusal(place, &invalid));
    let mut reader = Reader::new(read);
    for file in source::files(paths, cx)? {
        reader.add_file(&file?);
    }
    reader.bundle().map_err(Failure::local)
}

fn read_header(document: &Node, kind: Kind, place: &str) -> Result<Header, Invalid> {
    let metadata = Field::root(document).get("metadata");
    let name = metadata.required("name")?.to_owned();
    kind.check_name(&name).map_err(|invalid| metadata.get("name").invalid(invalid.reason))?;
    let namespace = match metadata.get("namespace").string()? {
        None | Some("") => None,
        Some(_) => Some(metadata.parse("namespace")?),
    };

    let exported = |key| metadata.get(key).string().ok().flatten().filter(|text| !text.is_empty());
    let region = exported("region").map(str::to_owned);
    // A revision that has lost its quotes must still protect `pi replace`.
    let unquoted = || metadata.get("resourceVersion").node.to_json().as_u64();
    let revision = exported("resourceVersion").and_then(|text| text.parse().ok()).or_else(unquoted);
    Ok(Header { place: place.to_owned(), kind, name, namespace, region, revision })
}

/// Reads a pod. The error has a line for each validation failure.
fn read_pod(document: &Node, place: &str) -> Result<Document, String> {
    let mut value = document.to_json();
    if let Some(annotations) =
        value.pointer_mut("/metadata/annotations").and_then(|node| node.as_object_mut())
    {
        annotations.shift_remove(LAST_APPLIED);
    }

    let manifest = Manifest::parse(value.to_string().as_bytes()).map_err(|invalid| {
        let lines: Vec<String> = invalid.iter().map(|problem| format!("{place}: {problem}")).collect();
        lines.join("\n")
    })?;

    Ok(Document {
        header: read_header(document, Kind::Pod, place).map_err(|invalid| refusal(place, &invalid))?,
        warnings: manifest
            .warnings()
            .iter()
            .filter(|it| !manifest.mistakes().contains(it))
            .cloned()
            .collect(),
        ignored: manifest.mistakes().to_vec(),
        content: Content::Pod(Box::new(manifest)),
    })
}

#[cfg(test)]
mod tests;
