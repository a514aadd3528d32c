//! Reads secrets, pods, namespaces, credentials and quotas from YAML or JSON manifests. All
//! documents are validated before any request is sent. Errors name the file, document and field,
//! but never quote a password or a key.

pub mod access;
mod field;
pub mod import;
mod namespace;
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
use crate::args::Prune;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::{self, Kind, Object};
use crate::payload::refusal;
use crate::unsupported;

pub use source::ManifestFile;

/// The annotation in which kubectl stores a copy of the applied object. It is always dropped,
/// because it would expose a secret's payload and double a pod's size.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// How many errors, and how many warnings about YAML, are reported.
const MESSAGES_MAX: usize = 100;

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

/// One object of a file.
enum Item<T> {
    Object(T),
    Namespace(NamespaceDocument),
    Access(Box<Declaration>),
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
    Ok(bundle(std::slice::from_ref(source), &read_object, &mut Vec::new())?.manifests)
}

fn read_object(document: &Node, kind: Kind, place: &str) -> Result<Document, String> {
    match kind {
        Kind::Pod => read_pod(document, place),
        Kind::Secret => secret::read(document, place).map_err(|invalid| refusal(place, &invalid)),
    }
}

/// Reads and checks every object of the files, and prints their warnings.
pub(crate) fn read(paths: &[PathBuf], prune: Prune, cx: &Context) -> Result<Bundle> {
    let sources = source::collect(paths, cx)?;
    if prune.is_set {
        source::check_complete(paths, &sources)?;
    }

    let mut yaml_warnings = Vec::new();
    let documents = bundle(&sources, &read_object, &mut yaml_warnings);

    yaml_warnings.iter().take(MESSAGES_MAX).for_each(|warning| cx.warn(warning));

    let documents = documents.map_err(|refusals| Failure::local(refusals).no_effect())?;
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
    bundle(&source::collect(paths, cx)?, read, &mut Vec::new()).map_err(Failure::local)
}

/// Concatenates the results. If any failed, returns the first errors, one per line.
fn all<T>(read: impl Iterator<Item = Result<Vec<T>, String>>) -> Result<Vec<T>, String> {
    let mut objects = Vec::new();
    let mut refusals = Vec::new();
    for one in read {
        match one {
            Ok(found) => objects.extend(found),
            Err(refusal) => refusals.extend(refusal.lines().map(str::to_owned)),
        }
        if refusals.len() > MESSAGES_MAX {
            refusals.truncate(MESSAGES_MAX);
            refusals.push(format!("only the first {MESSAGES_MAX} errors are shown"));
            break;
        }
    }

    if refusals.is_empty() { Ok(objects) } else { Err(refusals.join("\n")) }
}

/// A function that reads an object from its node, kind and location.
type Read<'a, T> = &'a dyn Fn(&Node, Kind, &str) -> Result<T, String>;

/// Like [`bundle`], for the lists of Secrets that kubectl printed. Refuses a namespace.
fn objects<T>(sources: &[ManifestFile], read: Read<'_, T>) -> Result<Manifests<T>, String> {
    let Bundle { manifests, namespaces } = bundle(sources, read, &mut Vec::new())?;
    match namespaces.first() {
        Some(namespace) => Err(format!("{}: expected a Secret, found a Namespace", namespace.place)),
        None => Ok(manifests),
    }
}

/// Reads the objects of all sources. As in kubectl, some sources may be empty, but not all.
fn bundle<T>(
    sources: &[ManifestFile],
    read: Read<'_, T>,
    yaml_warnings: &mut Vec<String>,
) -> Result<Bundle<T>, String> {
    let items = all(sources.iter().map(|source| {
        let documents = source.documents(yaml_warnings)?;
        all(documents.iter().enumerate().map(|(index, document)| {
            read_document(document, &format!("{}: document {}", source.name, index + 1), read)
        }))
    }))?;
    if items.is_empty() {
        let names: Vec<&str> = sources.iter().map(|source| source.name.as_str()).collect();
        return Err(format!("{}: no objects found", names.join(", ")));
    }

    let (mut objects, mut namespaces, mut declarations) = (Vec::new(), Vec::new(), Vec::new());
    for item in items {
        match item {
            Item::Object(object) => objects.push(object),
            Item::Namespace(namespace) => namespaces.push(namespace),
            Item::Access(declaration) => declarations.push(*declaration),
        }
    }

    let manifests = match declarations.first() {
        None => Ok(Manifests::Objects(objects)),
        Some(first) if !objects.is_empty() || !namespaces.is_empty() => Err(format!(
            "{}: credentials and quotas cannot be in one command with secrets or pods, or their namespaces, \
             because they use the operator's context. Put them into a file of their own, and run one command \
             for each file",
            first.place
        )),
        Some(_) => access::check_unique(&declarations).map(|()| Manifests::Access(declarations)),
    }?;
    Ok(Bundle { manifests, namespaces })
}

/// Reads a document's object, or the items of a `List`.
fn read_document<T>(document: &Node, place: &str, read: Read<'_, T>) -> Result<Vec<Item<T>>, String> {
    let refused = |invalid: Invalid| refusal(place, &invalid);
    match document {
        Node::Null => return Ok(Vec::new()),
        Node::Map(_) => {}
        other => return Err(format!("{place}: expected an object, found {}", other.kind())),
    }

    let kind = match Field::root(document).required("kind").map_err(refused)? {
        "Secret" => Kind::Secret,
        "Pod" => Kind::Pod,
        "Namespace" => return Ok(vec![Item::Namespace(namespace::read(document, place).map_err(refused)?)]),
        "ServiceAccount" => return Err(refused(Invalid::new("kind", unsupported::SERVICE_ACCOUNTS))),
        kind @ (access::CREDENTIAL | access::QUOTA) => {
            let declaration = access::read(document, kind, place).map_err(refused)?;
            return Ok(vec![Item::Access(Box::new(declaration))]);
        }
        list @ ("List" | "SecretList" | "PodList") => return read_list(document, list, place, read),
        other => {
            let reason = format!(
                "{other:?} is not supported; pi accepts Secret, Pod, Namespace, Credential and Quota"
            );
            return Err(refused(Invalid::new("kind", reason)));
        }
    };

    read(document, kind, place).map(|object| vec![Item::Object(object)])
}

fn read_list<T>(list: &Node, kind: &str, place: &str, read: Read<'_, T>) -> Result<Vec<Item<T>>, String> {
    let refused = |invalid: Invalid| refusal(place, &invalid);
    let list = Field::root(list);
    let items = match list.get("items").node {
        Node::Seq(items) => items.as_slice(),
        Node::Null => &[],
        _ => return Err(refused(list.get("items").expected("a list"))),
    };

    let items = all(items.iter().enumerate().map(|(index, item)| {
        let completed = completed_item(item, kind);
        read_document(completed.as_ref().unwrap_or(item), &format!("{place}, item {}", index + 1), read)
    }))?;

    // Outside lists of secrets and pods, refuse unknown fields: one may be a misspelt `items`, or a
    // restriction that a user appended to exported credentials.
    if !items.iter().any(|item| matches!(item, Item::Object(_))) {
        list.allow_only(&["apiVersion", "kind", "metadata", "items"]).map_err(refused)?;
        list.get("metadata").allow_only(&["resourceVersion", "selfLink", "continue"]).map_err(refused)?;
    }
    Ok(items)
}

/// Kubernetes' API leaves `kind` and `apiVersion` out of the items of a `SecretList` or `PodList`.
/// Returns the item with them, or `None` if it needs no change.
fn completed_item(item: &Node, list_kind: &str) -> Option<Node> {
    let kind = list_kind.strip_suffix("List").filter(|kind| !kind.is_empty())?;
    let Node::Map(fields) = item else { return None };
    if item.get("kind").is_some() {
        return None;
    }

    let mut completed = vec![("kind".to_owned().into(), Node::String(kind.to_owned().into()))];
    if item.get("apiVersion").is_none() {
        completed.insert(0, ("apiVersion".to_owned().into(), Node::String("v1".to_owned().into())));
    }
    completed.extend(fields.iter().cloned());
    Some(Node::Map(completed))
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
