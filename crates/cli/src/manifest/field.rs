//! A value of a manifest with its path, so that every error names the field and quotes no value.

use std::str::FromStr;

use pi_types::Invalid;
use pi_types::document::Node;

/// Maximum edit distance between an unknown field and a suggested one.
const EDIT_DISTANCE_MAX: usize = 2;
const QUOTED_BYTES_MAX: usize = 64;

/// A field of a document. An absent one is null.
pub(super) struct Field<'a> {
    pub node: &'a Node,
    pub path: String,
}

impl<'a> Field<'a> {
    pub(super) fn root(document: &'a Node) -> Self {
        Self { node: document, path: String::new() }
    }

    pub(super) fn get(&self, key: &str) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { node: self.node.get(key).unwrap_or(&Node::Null), path }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.node.get(key).is_some()
    }

    pub(super) fn invalid(&self, reason: impl Into<String>) -> Invalid {
        Invalid::new(self.path.clone(), reason)
    }

    pub(super) fn expected(&self, what: &str) -> Invalid {
        self.invalid(format!("expected {what}, found {}", self.node.kind()))
    }

    /// The string value. A number is refused: YAML reads `0123` as 83, which changes an id.
    pub(super) fn string(&self) -> Result<Option<&'a str>, Invalid> {
        match self.node {
            Node::Null => Ok(None),
            Node::String(text) => Ok(Some(text)),
            other => {
                Err(self.invalid(format!("expected a string, found {}: put it in quotes", other.kind())))
            }
        }
    }

    pub(super) fn required(&self, key: &str) -> Result<&'a str, Invalid> {
        let field = self.get(key);
        let misspelt = self.node.keys().find(|other| other.eq_ignore_ascii_case(key) && *other != key);
        field.string()?.ok_or_else(|| match misspelt {
            Some(other) => field.invalid(format!(
                "Required value; field names are case-sensitive, so change {other:?} to {key:?}"
            )),
            None => field.invalid("Required value"),
        })
    }

    pub(super) fn parse<T: FromStr<Err = Invalid>>(&self, key: &str) -> Result<T, Invalid> {
        self.required(key)?.parse().map_err(|invalid: Invalid| self.get(key).invalid(invalid.reason))
    }

    /// The keys and values of an object. Null has none.
    pub(super) fn entries(&self) -> Result<Vec<(&'a str, Self)>, Invalid> {
        let entry = |key: &'a str, node| (key, Self { node, path: format!("{}[{key:.40}]", self.path) });
        match self.node {
            Node::Null => Ok(Vec::new()),
            Node::Map(entries) => Ok(entries.iter().map(|(key, node)| entry(key.as_str(), node)).collect()),
            _ => Err(self.expected("an object")),
        }
    }

    /// Refuses anything but null, or an object whose fields are all `known`.
    pub(super) fn allow_only(&self, known: &[&str]) -> Result<(), Invalid> {
        self.allow_ignoring(known, &[])
    }

    /// Refuses a field that is neither `known` nor `ignored`. The error suggests only known ones.
    pub(super) fn allow_ignoring(&self, known: &[&str], ignored: &[&str]) -> Result<(), Invalid> {
        let mut keys = self.entries()?.into_iter().map(|(key, _)| key);
        let Some(unknown) = keys.find(|key| !known.contains(key) && !ignored.contains(key)) else {
            return Ok(());
        };

        // Show the field's name only if it is a short word. Other text could be a misplaced key.
        let is_word =
            unknown.len() <= 32 && unknown.bytes().all(|it| it.is_ascii_alphabetic() || b".-_".contains(&it));
        let shown = if is_word { unknown } else { "…" };

        let is_similar = |field: &&&str| {
            strsim::osa_distance(&shown.to_lowercase(), &field.to_lowercase()) <= EDIT_DISTANCE_MAX
        };
        Err(self.get(shown).invalid(match known.iter().find(is_similar) {
            Some(field) => format!("unknown field: did you mean {field:?}?"),
            None => format!("unknown field. The fields here are {}", known.join(", ")),
        }))
    }
}

/// A value that is no secret, such as a `kind`, for an error. A long one is cut off.
pub(super) fn quoted(value: &str) -> String {
    let shown = &value[..value.floor_char_boundary(QUOTED_BYTES_MAX)];
    format!("{shown:?}{}", if shown == value { "" } else { "…" })
}
