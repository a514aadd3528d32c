//! Presents secrets and pods as Kubernetes objects, without I/O. This file has the shared types.
//! [`secret`], [`pod`] and [`event`] build the tables, JSON and descriptions.

pub(crate) mod event;
pub(crate) mod pod;
pub(crate) mod secret;

use std::fmt;

use pi_client::pods::Pod;
use pi_client::reason;
use pi_client::secrets::Secret;
use pi_types::terminal::escaped_lines;
use pi_types::{Invalid, PodName, SecretName};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::failure::Result;

/// `v1 Secret` or `v1 Pod`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Secret,
    Pod,
}

impl Kind {
    /// Parses a resource type from the command line.
    pub(crate) fn from_word(word: &str) -> Option<Kind> {
        match word {
            "secret" | "secrets" => Some(Kind::Secret),
            "pod" | "pods" | "po" => Some(Kind::Pod),
            _ => None,
        }
    }

    /// Removes the type from `secret/NAME` or `pod/NAME`, as `-o name` prints them.
    pub(crate) fn bare_name(self, text: &str) -> &str {
        match text.split_once('/') {
            Some((word, name)) if Kind::from_word(word) == Some(self) => name,
            _ => text,
        }
    }

    pub(crate) fn check_name(self, name: &str) -> Result<(), Invalid> {
        match self {
            Kind::Secret => name.parse::<SecretName>().map(drop),
            Kind::Pod => name.parse::<PodName>().map(drop),
        }
    }

    /// The error reason for a missing object of this kind.
    pub(crate) fn not_found(self) -> &'static str {
        if self == Kind::Secret { reason::SECRET_NOT_FOUND } else { reason::POD_NOT_FOUND }
    }
}

/// Whether a command's objects are in several namespaces, so that its output must name them.
pub(crate) fn spans_namespaces<T: PartialEq>(mut namespaces: impl Iterator<Item = T>) -> bool {
    namespaces.next().is_some_and(|first| namespaces.any(|other| other != first))
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Kind::Secret { "secret" } else { "pod" })
    }
}

/// Identifies an object within a region.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
}

/// An object as a region returned it, for commands that handle both kinds.
#[derive(Clone)]
pub(crate) enum Resource {
    /// The metadata and, if it was fetched, the payload.
    Secret(Secret, Option<Zeroizing<Vec<u8>>>),
    Pod(Pod),
}

impl Resource {
    pub(crate) fn id(&self) -> Id {
        let (kind, namespace, name) = match self {
            Resource::Secret(secret, _) => (Kind::Secret, &secret.namespace, &secret.name),
            Resource::Pod(pod) => (Kind::Pod, &pod.namespace, &pod.name),
        };
        Id { kind, namespace: namespace.clone(), name: name.clone() }
    }

    pub(crate) fn region(&self) -> &str {
        let (Resource::Secret(Secret { region, .. }, _) | Resource::Pod(Pod { region, .. })) = self;
        region
    }

    pub(crate) fn uid(&self) -> &str {
        let (Resource::Secret(Secret { uid, .. }, _) | Resource::Pod(Pod { uid, .. })) = self;
        uid
    }

    pub(crate) fn create_time_ms(&self) -> i64 {
        match self {
            Resource::Secret(secret, _) => secret.create_time_ms,
            Resource::Pod(pod) => pod.create_time_ms,
        }
    }

    pub(crate) fn as_secret(&self) -> Option<&Secret> {
        if let Resource::Secret(secret, _) = self { Some(secret) } else { None }
    }

    pub(crate) fn as_pod(&self) -> Option<&Pod> {
        if let Resource::Pod(pod) = self { Some(pod) } else { None }
    }

    pub(crate) fn payload(&self) -> Option<&[u8]> {
        if let Resource::Secret(_, Some(payload)) = self { Some(payload) } else { None }
    }

    pub(crate) fn object(&self) -> Result<Object> {
        match self {
            Resource::Secret(stored, _) => Ok(secret::existing(stored, self.payload())),
            Resource::Pod(stored) => pod::existing(stored),
        }
    }
}

/// An object as `-o` prints it.
pub(crate) struct Object {
    /// `secret/NAME` or `pod/NAME`.
    pub reference: String,
    /// The fields are in the order of Kubernetes' own types.
    pub value: Value,
}

/// Several objects as one `List`.
pub(crate) fn list(items: &[Value]) -> Value {
    json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": ""}, "items": items})
}

/// The optional columns of a table of secrets or pods.
#[derive(Clone, Copy, Default)]
pub(crate) struct Columns {
    pub region: bool,
    pub namespace: bool,
    /// The additional columns of `-o wide`.
    pub wide: bool,
    /// REGISTRIES and EXPIRES.
    pub registries: bool,
    /// EXPIRES, even where the other columns would leave it out.
    pub expires: bool,
    pub labels: bool,
}

/// The `Name: value` lines at the top of `describe` output, in kubectl's layout.
struct Fields {
    text: String,
    /// The column in which values begin.
    width: usize,
}

impl Fields {
    /// Adds a field with one value on each line. Further lines of a value are indented, so that
    /// they look like neither a field nor another value.
    fn add(&mut self, name: &str, values: impl IntoIterator<Item = impl fmt::Display>) {
        let mut values = values.into_iter().map(|value| value.to_string());
        let first = values.next().unwrap_or_else(|| "<none>".to_owned());
        let mut name = format!("{name}:");
        for value in std::iter::once(first).chain(values) {
            for (number, line) in value.trim_end().split('\n').enumerate() {
                let width = if number == 0 { self.width } else { self.width + 2 };
                let line = escaped_lines(line.trim_suffix('\r'));
                self.text += format!("{name:<width$}{line}").trim_end();
                self.text.push('\n');
                name.clear();
            }
        }
    }
}
