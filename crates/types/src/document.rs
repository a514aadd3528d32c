//! A JSON or YAML value tree for documents that may contain credentials.
//!
//! Unlike the parsers' own value types, it wipes its strings on drop and keeps duplicate keys, so
//! that callers can refuse them. Inspecting it produces no errors that could quote a value.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use zeroize::Zeroizing;

/// Web pages and word processors put these in place of spaces.
pub(crate) const NON_BREAKING_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];

/// Text that is wiped when dropped.
pub type Text = Zeroizing<String>;

/// One node of a document. Has no `Debug`: it may hold a credential.
#[derive(Clone)]
pub enum Node {
    /// The null value.
    Null,
    /// A boolean.
    Bool(bool),
    /// A number that JSON can represent.
    Number(serde_json::Number),
    /// A string.
    String(Text),
    /// A list.
    Seq(Vec<Node>),
    /// An object in document order, including duplicate keys.
    Map(Vec<(Text, Node)>),
}

impl Node {
    /// The first value of a key; `None` if the key is missing or this is not an object.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entries().iter().find(|(name, _)| name.as_str() == key).map(|(_, node)| node)
    }

    /// The keys of an object; nothing for other nodes.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.entries().iter().map(|(key, _)| key.as_str())
    }

    fn entries(&self) -> &[(Text, Node)] {
        if let Node::Map(entries) = self { entries } else { &[] }
    }

    /// The dotted path of the first duplicate key, which parsers may resolve differently. Keys
    /// that could be URLs with credentials are redacted.
    pub fn duplicate_key(&self) -> Option<String> {
        match self {
            Node::Map(entries) => {
                if let Some(key) = duplicate_key(entries) {
                    return Some(redact(key).to_owned());
                }
                entries
                    .iter()
                    .find_map(|(key, node)| Some(format!("{}.{}", redact(key), node.duplicate_key()?)))
            }
            Node::Seq(items) => items
                .iter()
                .enumerate()
                .find_map(|(at, item)| Some(format!("{at}.{}", item.duplicate_key()?))),
            Node::Null | Node::Bool(_) | Node::Number(_) | Node::String(_) => None,
        }
    }

    /// Compact JSON including duplicate keys, in a buffer that is wiped on drop.
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        // Allocated at full size, because growing would leave an unwiped copy behind.
        let mut bytes = Zeroizing::new(Vec::with_capacity(self.bytes()));
        serde_json::to_writer(&mut *bytes, self).expect("every node is JSON, and a vector takes all bytes");
        bytes
    }

    /// The length of [`Self::to_bytes`].
    pub fn bytes(&self) -> usize {
        let mut counter = Counter(0);
        serde_json::to_writer(&mut counter, self).expect("every node is JSON, and a counter takes all bytes");
        counter.0
    }

    /// Converts to a JSON value, whose strings are not wiped. The last duplicate key wins.
    pub fn to_json(&self) -> serde_json::Value {
        serde_json::to_value(self).expect("every node is JSON")
    }

    /// The node's type, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Node::Null => "null",
            Node::Bool(_) => "a boolean",
            Node::Number(_) => "a number",
            Node::String(_) => "a string",
            Node::Seq(_) => "a list",
            Node::Map(_) => "an object",
        }
    }
}

fn redact(key: &str) -> &str {
    if key.contains(['@', '?', '#']) { "[redacted]" } else { key }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Node::Null => serializer.serialize_unit(),
            Node::Bool(value) => serializer.serialize_bool(*value),
            Node::Number(number) => number.serialize(serializer),
            Node::String(text) => serializer.serialize_str(text),
            Node::Seq(items) => serializer.collect_seq(items),
            Node::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key.as_str(), value)))
            }
        }
    }
}

/// A writer that only counts bytes.
struct Counter(usize);

impl std::io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Why a text is not JSON and where, without quoting it: `not valid JSON, at line 2 column 5:
/// trailing comma`.
pub fn not_json(text: &[u8], error: &serde_json::Error) -> String {
    let line = error.line();
    let column = error.column();
    let at = text.split(|byte| *byte == b'\n').nth(line.saturating_sub(1)).unwrap_or_default();
    let rest = at.get(column.saturating_sub(1)..).unwrap_or_default();
    let cause = if text.trim_ascii_start().starts_with(b"```") || rest.starts_with(b"```") {
        "remove the Markdown code fence (```)".to_owned()
    } else if str::from_utf8(rest).is_ok_and(|rest| rest.starts_with(NON_BREAKING_SPACES)) {
        "replace the non-breaking space with a normal space".to_owned()
    } else if rest.starts_with(b"//") || rest.starts_with(b"/*") || rest.starts_with(b"#") {
        "JSON does not allow comments".to_owned()
    } else if rest.starts_with("\u{201c}".as_bytes()) || rest.starts_with("\u{201d}".as_bytes()) {
        "use straight quotes instead of typographic quotes".to_owned()
    } else if error.is_data() {
        // The messages of data errors may quote the input.
        "unexpected value".to_owned()
    } else {
        // serde_json exposes the cause only as text, with the position appended.
        let text = error.to_string();
        text.split(" at line ").next().unwrap_or_default().to_owned()
    };
    format!("not valid JSON, at line {line} column {column}: {cause}")
}

/// The first duplicate key of an object.
pub fn duplicate_key(entries: &[(Text, Node)]) -> Option<&str> {
    // Small objects are the common case, and need no allocation.
    const COMPARED_MAX: usize = 16;
    let key = |at: usize| entries[at].0.as_str();
    let mut all = 0..entries.len();
    let at = if entries.len() <= COMPARED_MAX {
        all.find(|&at| (0..at).any(|before| key(before) == key(at)))
    } else {
        let mut seen = std::collections::BTreeSet::new();
        all.find(|&at| !seen.insert(key(at)))
    };
    at.map(key)
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        Node::deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Node, E> {
        Ok(Node::Number(number.into()))
    }

    fn visit_i128<E>(self, number: i128) -> Result<Node, E> {
        Ok(serde_json::Number::from_i128(number).map_or_else(|| digits(number), Node::Number))
    }

    fn visit_u128<E>(self, number: u128) -> Result<Node, E> {
        Ok(serde_json::Number::from_u128(number).map_or_else(|| digits(number), Node::Number))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Node, E> {
        serde_json::Number::from_f64(number).map(Node::Number).ok_or_else(too_large)
    }

    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::String(Zeroizing::new(text.to_owned())))
    }

    fn visit_string<E>(self, text: String) -> Result<Node, E> {
        Ok(Node::String(Zeroizing::new(text)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Node::Seq(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = access.next_entry::<String, Node>()? {
            entries.push((Zeroizing::new(key), value));
        }
        Ok(Node::Map(entries))
    }
}

/// An integer that is too wide for JSON, as text. A float would lose digits.
fn digits(number: impl ToString) -> Node {
    Node::String(Zeroizing::new(number.to_string()))
}

fn too_large<E: de::Error>() -> E {
    E::custom("the number is out of range for JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_json_mistakes_are_explained() {
        let cause = |text: &str| match serde_json::from_str::<Node>(text) {
            Ok(_) => String::new(),
            Err(error) => not_json(text.as_bytes(), &error),
        };
        assert_eq!(cause("{\"a\": 1,\n}"), "not valid JSON, at line 2 column 1: trailing comma");
        assert_eq!(
            cause("```json\n{}\n```"),
            "not valid JSON, at line 1 column 1: remove the Markdown code fence (```)"
        );
        assert_eq!(cause("{\n// b\n}"), "not valid JSON, at line 2 column 1: JSON does not allow comments");
        assert_eq!(
            cause("{“a”: 1}"),
            "not valid JSON, at line 1 column 2: use straight quotes instead of typographic quotes"
        );
        assert_eq!(cause("{\"a\""), "not valid JSON, at line 1 column 4: EOF while parsing an object");
    }

    #[test]
    fn a_document_is_written_as_it_was_read_without_white_space() {
        let json = r#"{"b":[1,-2.5,null,true],"a":"<\"\\\n\u0001é","a":{}}"#;
        let node: Node = serde_json::from_str(&json.replace(',', " ,\n\t")).unwrap();
        assert_eq!(std::str::from_utf8(&node.to_bytes()).unwrap(), json);
        assert_eq!(node.bytes(), json.len());
    }

    #[test]
    fn duplicate_keys_are_found_at_any_depth_and_size() {
        let duplicate_key = |json: &str| serde_json::from_str::<Node>(json).unwrap().duplicate_key();
        assert_eq!(duplicate_key(r#"{"a":{"b":1},"b":[{"b":1}]}"#), None);
        assert_eq!(duplicate_key(r#"{"a":1,"a":2}"#).as_deref(), Some("a"));
        assert_eq!(duplicate_key(r#"{"a":[0,{"b":{"c":1,"d":2,"c":3}}]}"#).as_deref(), Some("a.1.b.c"));
        let many: String = (0..100).map(|n| format!("\"k{n}\":0,")).collect();
        assert_eq!(duplicate_key(&format!("{{{many}\"z\":0}}")), None);
        assert_eq!(duplicate_key(&format!("{{{many}\"k7\":0}}")).as_deref(), Some("k7"));
    }
}
