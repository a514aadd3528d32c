//! Turns the documents of a command's files into objects, and collects their errors. `source`
//! parses the documents. Each one is dropped as soon as it is read, and so is each item of a list.

use std::ops::ControlFlow;

use pi_types::Invalid;
use pi_types::document::Node;

use super::access::{self, Declaration};
use super::field::{Field, quoted};
use super::namespace::{self, NamespaceDocument};
use super::{Bundle, ManifestFile, Manifests};
use crate::object::Kind;
use crate::payload::refusal;
use crate::unsupported;

/// How many errors, and how many warnings about YAML, are reported.
const MESSAGES_MAX: usize = 100;

/// The size of one object as JSON, above which it is not checked further, because the checks copy
/// it. Kubernetes accepts no request of more than 3 MiB.
const OBJECT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// One object of a file.
enum Item<T> {
    Object(T),
    Namespace(NamespaceDocument),
    Access(Box<Declaration>),
}

/// A function that reads an object from its node, kind and location.
pub(super) type Read<'a, T> = &'a dyn Fn(&Node, Kind, &str) -> Result<T, String>;

/// Collects the objects of several files, and keeps nothing else of them.
pub(super) struct Reader<'a, T> {
    read: Read<'a, T>,
    pub file_names: Vec<String>,
    items: Vec<Item<T>>,
    /// A line for each problem.
    refusals: Vec<String>,
    pub yaml_warnings: Vec<String>,
}

impl<'a, T> Reader<'a, T> {
    pub(super) fn new(read: Read<'a, T>) -> Self {
        Self {
            read,
            file_names: Vec::new(),
            items: Vec::new(),
            refusals: Vec::new(),
            yaml_warnings: Vec::new(),
        }
    }

    pub(super) fn add_file(&mut self, file: &ManifestFile) {
        self.file_names.push(file.name.clone());

        let mut warnings = Vec::new();
        let read =
            file.read_documents(&mut warnings, &mut |document, place| self.add_document(document, place));
        self.refusals.extend(read.err());
        self.yaml_warnings.extend(warnings.into_iter().take(MESSAGES_MAX - self.yaml_warnings.len()));
    }

    /// Adds a document or an item of a list. Breaks when no further error would be shown.
    fn add_document(&mut self, document: Node, place: &str) -> ControlFlow<()> {
        if let Err(refusal) = self.read_document(document, place) {
            self.refusals.extend(refusal.lines().map(str::to_owned));
        }
        if self.refusals.len() > MESSAGES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn read_document(&mut self, document: Node, place: &str) -> Result<(), String> {
        let refused = |invalid: Invalid| refusal(place, &invalid);
        match document {
            Node::Null => return Ok(()),
            Node::Map(_) => {}
            other => return Err(format!("{place}: expected an object, found {}", other.kind())),
        }

        let kind = Field::root(&document).required("kind").map_err(refused)?;
        if let Some(item_kind) =
            ["", "Secret", "Pod"].into_iter().find(|it| kind.strip_suffix("List") == Some(it))
        {
            return self.read_list(document, item_kind, place);
        }
        check_size(&document, place)?;

        self.items.push(match kind {
            "Secret" => Item::Object((self.read)(&document, Kind::Secret, place)?),
            "Pod" => Item::Object((self.read)(&document, Kind::Pod, place)?),
            "Namespace" => Item::Namespace(namespace::read(&document, place).map_err(refused)?),
            "ServiceAccount" => return Err(refused(Invalid::new("kind", unsupported::SERVICE_ACCOUNTS))),
            access::CREDENTIAL | access::QUOTA => {
                Item::Access(Box::new(access::read(&document, kind, place).map_err(refused)?))
            }
            other => {
                let reason = format!(
                    "{} is not supported; pi accepts Secret, Pod, Namespace, Credential and Quota",
                    quoted(other)
                );
                return Err(refused(Invalid::new("kind", reason)));
            }
        });
        Ok(())
    }

    /// Reads the items of a `List`, for which `item_kind` is empty, a `SecretList` or a `PodList`.
    fn read_list(&mut self, mut list: Node, item_kind: &str, place: &str) -> Result<(), String> {
        let refused = |invalid: Invalid| refusal(place, &invalid);
        let items = take_items(&mut list).map_err(refused)?;
        check_size(&list, place)?;

        let (items_before, refusals_before) = (self.items.len(), self.refusals.len());
        for (number, mut item) in (1..).zip(items) {
            complete_item(&mut item, item_kind);
            if self.add_document(item, &format!("{place}, item {number}")).is_break() {
                break;
            }
        }

        // Outside lists of secrets and pods, refuse unknown fields: one may be a misspelt `items`,
        // or a restriction that a user appended to exported credentials.
        let has_objects = self.items[items_before..].iter().any(|item| matches!(item, Item::Object(_)));
        if !has_objects && self.refusals.len() == refusals_before {
            let list = Field::root(&list);
            list.allow_only(&["apiVersion", "kind", "metadata", "items"]).map_err(refused)?;
            list.get("metadata").allow_only(&["resourceVersion", "selfLink", "continue"]).map_err(refused)?;
        }
        Ok(())
    }

    /// Returns all objects, or the first errors. As in kubectl, some files may be empty, but not
    /// all.
    pub(super) fn bundle(mut self) -> Result<Bundle<T>, String> {
        if self.refusals.len() > MESSAGES_MAX {
            self.refusals.truncate(MESSAGES_MAX);
            self.refusals.push(format!("only the first {MESSAGES_MAX} errors are shown"));
        }
        if !self.refusals.is_empty() {
            return Err(self.refusals.join("\n"));
        }
        if self.items.is_empty() {
            return Err(format!("{}: no objects found", self.file_names.join(", ")));
        }

        let (mut objects, mut namespaces, mut declarations) = (Vec::new(), Vec::new(), Vec::new());
        for item in self.items {
            match item {
                Item::Object(object) => objects.push(object),
                Item::Namespace(namespace) => namespaces.push(namespace),
                Item::Access(declaration) => declarations.push(*declaration),
            }
        }

        let manifests = match declarations.first() {
            None => Ok(Manifests::Objects(objects)),
            Some(first) if !objects.is_empty() || !namespaces.is_empty() => Err(format!(
                "{}: credentials and quotas cannot be in one command with secrets or pods, or their \
                 namespaces, because they use the operator's context. Put them into a file of their own, and \
                 run one command for each file",
                first.place
            )),
            Some(_) => access::check_unique(&declarations).map(|()| Manifests::Access(declarations)),
        }?;
        Ok(Bundle { manifests, namespaces })
    }

    /// Like [`Self::bundle`], for the lists of Secrets that kubectl printed. Refuses a namespace.
    pub(super) fn objects(self) -> Result<Manifests<T>, String> {
        let Bundle { manifests, namespaces } = self.bundle()?;
        match namespaces.first() {
            Some(namespace) => Err(format!("{}: expected a Secret, found a Namespace", namespace.place)),
            None => Ok(manifests),
        }
    }
}

fn check_size(object: &Node, place: &str) -> Result<(), String> {
    match object.bytes() {
        ..=OBJECT_BYTES_MAX => Ok(()),
        bytes => {
            Err(format!("{place}: the object is too large: {bytes} bytes as JSON (limit {OBJECT_BYTES_MAX})"))
        }
    }
}

/// Moves the items out of a list, so that each one can be freed as soon as it is read.
fn take_items(list: &mut Node) -> Result<Vec<Node>, Invalid> {
    if let Node::Map(fields) = list
        && let Some((_, Node::Seq(items))) = fields.iter_mut().find(|(key, _)| key.as_str() == "items")
    {
        return Ok(std::mem::take(items));
    }

    let items = Field::root(list).get("items");
    if matches!(items.node, Node::Null) { Ok(Vec::new()) } else { Err(items.expected("a list")) }
}

/// Adds `kind` and `apiVersion`, which Kubernetes' API leaves out of the items of a `SecretList` or
/// `PodList`.
fn complete_item(item: &mut Node, kind: &str) {
    let (has_kind, has_version) = (item.get("kind").is_some(), item.get("apiVersion").is_some());
    let Node::Map(fields) = item else { return };
    if has_kind || kind.is_empty() {
        return;
    }

    let mut prepend = |key: &str, value: &str| {
        fields.insert(0, (key.to_owned().into(), Node::String(value.to_owned().into())));
    };
    prepend("kind", kind);
    if !has_version {
        prepend("apiVersion", "v1");
    }
}
