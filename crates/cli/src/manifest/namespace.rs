//! Validates a `v1 Namespace` manifest. Pi stores nothing of it.

use pi_types::document::Node;
use pi_types::{Invalid, Namespace};

use super::field::Field;

/// A namespace that a file asks for.
pub(crate) struct NamespaceDocument {
    /// File and document, for messages.
    pub place: String,
    pub name: Namespace,
    /// The dropped fields, without the location prefix.
    pub warnings: Vec<String>,
}

pub(super) fn read(document: &Node, place: &str) -> Result<NamespaceDocument, Invalid> {
    let root = Field::root(document);
    if root.required("apiVersion")? != "v1" {
        return Err(Invalid::new("apiVersion", "must be \"v1\" for Namespace"));
    }
    root.allow_only(&["apiVersion", "kind", "metadata", "spec", "status"])?;

    let metadata = root.get("metadata");
    let name = metadata.parse("name")?;
    let mut warnings = Vec::new();
    for field in ["labels", "annotations"] {
        if !metadata.get(field).entries()?.is_empty() {
            warnings.push(format!(
                "the {field} of namespace {name} are dropped, because Pi stores no namespaces"
            ));
        }
    }
    Ok(NamespaceDocument { place: place.to_owned(), name, warnings })
}
