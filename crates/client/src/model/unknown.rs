//! Decides what a reader does with a field of a configuration or credential file that it does not
//! know: ignore it as a harmless addition of a later version, or refuse it. The rule is a promise
//! to later versions. In return, a later version must list a new field in [`REQUIRES`] if the field
//! restricts access, selects the target of a command or affects TLS.
//!
//! No message quotes a value, or a name that does not look like the name of a field.

use std::fmt;
use std::marker::PhantomData;
use std::path::Path;

use pi_types::document::{Node, Text};
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

/// The field that lists the other fields of its object that a reader must not ignore.
const REQUIRES: &str = "requires";

/// Words that mark a field as one that limits access, proves an identity or verifies a server. Such
/// a field is never ignored, even if [`REQUIRES`] does not list it.
const RESERVED_WORDS: &[&str] = &[
    "after",
    "allow",
    "audience",
    "before",
    "block",
    "certificate",
    "claim",
    "deny",
    "disable",
    "enable",
    "exec",
    "expiration",
    "expire",
    "insecure",
    "issuer",
    "limit",
    "namespace",
    "only",
    "password",
    "permission",
    "proxy",
    "readonly",
    "restrict",
    "revoke",
    "role",
    "scope",
    "secret",
    "tls",
    "token",
    "until",
    "valid",
    "verbs",
    "whitelist",
];

/// A shorter unknown name is refused: it probably abbreviates a known field, as `ns` or `ca` do.
const NAME_BYTES_MIN: usize = 4;

/// A longer unknown name is refused and not quoted: it could be a misplaced key or token.
const NAME_BYTES_MAX: usize = 32;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The fields of one object that this version does not know, kept so that they can be written back.
/// `Debug` shows only their number, because they may hold secrets.
#[derive(Clone, Default)]
pub(crate) struct UnknownFields(Vec<(Text, Node)>);

/// One kind of object in a file.
pub(crate) struct Section {
    /// Where such an object is, for messages: `in a cluster`.
    pub(crate) place: &'static str,
    /// The fields that this version knows.
    pub(crate) fields: &'static [&'static str],
}

impl UnknownFields {
    /// Refuses fields that are misspelt, or that belong to another section of the file. `place`
    /// names this object, and `text` is the whole file.
    pub(crate) fn check_spelling(
        &self,
        section: &Section,
        all_sections: &[&Section],
        place: &str,
        text: &str,
    ) -> Result<(), String> {
        for name in self.names().filter(|name| !self.is_required(name)) {
            let Some(advice) = correction(name, section, all_sections) else { continue };

            let line = line_of(name, text).map(|line| format!("line {line}: ")).unwrap_or_default();
            let shown = if is_field_name(name) { format!(" {name:?}") } else { String::new() };
            return Err(format!("{line}unknown field{shown} {place}: {advice}"));
        }
        Ok(())
    }

    /// Refuses the object if it has a field that must not be ignored.
    pub(crate) fn check_supported(&self, section: &Section, place: &str) -> Result<(), String> {
        let Some(required) = self.required() else {
            return Err(format!("{REQUIRES:?} {place} must be a list of field names"));
        };

        let binding = self.names().find(|name| required.contains(name) || is_reserved(name));
        let field = match binding {
            Some(name) if is_field_name(name) => format!("the field {name:?}"),
            None if required.iter().all(|name| section.fields.contains(name)) => return Ok(()),
            _ => format!("a field in the list {REQUIRES:?}"),
        };
        Err(format!(
            "this program (version {VERSION}) does not support {field} {place}. Ignoring the field would be \
             unsafe, because it may restrict access. Upgrade this program"
        ))
    }

    /// Describes each harmless field for [`warning`].
    pub(crate) fn ignored(&self, place: &str) -> Vec<String> {
        let is_harmless = |name: &&str| !self.is_required(name) && !is_reserved(name);
        self.names().filter(is_harmless).map(|name| format!("{name:?} {place}")).collect()
    }

    /// Replaces the values, because any of them may be a secret of a later version.
    pub(crate) fn redact(&mut self, replacement: &str) {
        for (_, value) in self.0.iter_mut().filter(|(name, _)| name.as_str() != REQUIRES) {
            *value = Node::String(Zeroizing::new(replacement.to_owned()));
        }
    }

    /// Makes [`REQUIRES`] list those of `names` that are `present`, and keeps its other items.
    pub(crate) fn set_required(&mut self, names: &[&str], present: &[&str]) {
        let Some(listed) = self.required() else { return };
        let others = listed.into_iter().filter(|name| !names.contains(name));
        let items: Vec<Node> =
            others.chain(present.iter().copied()).map(|name| Node::String(name.to_owned().into())).collect();

        self.0.retain(|(name, _)| name.as_str() != REQUIRES);
        if !items.is_empty() {
            self.0.push((REQUIRES.to_owned().into(), Node::Seq(items)));
        }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str()).filter(|name| *name != REQUIRES)
    }

    /// The names that [`REQUIRES`] lists. `None` if it is not a list of strings.
    fn required(&self) -> Option<Vec<&str>> {
        match self.0.iter().find(|(name, _)| name.as_str() == REQUIRES) {
            None => Some(Vec::new()),
            Some((_, Node::Seq(items))) => items.iter().map(as_text).collect(),
            Some(_) => None,
        }
    }

    fn is_required(&self, name: &str) -> bool {
        self.required().is_some_and(|required| required.contains(&name))
    }
}

/// The warning about the harmless fields of a file, if it has any.
pub(crate) fn warning(path: &Path, ignored: &[String]) -> Option<String> {
    let fields = ignored.join(", ");
    (!ignored.is_empty()).then(|| {
        format!("{}: ignoring fields that version {VERSION} does not know: {fields}", path.display())
    })
}

fn as_text(node: &Node) -> Option<&str> {
    if let Node::String(text) = node { Some(text) } else { None }
}

/// How to correct a name that is probably a mistake. `None` if a later version may have written it.
fn correction(name: &str, section: &Section, all_sections: &[&Section]) -> Option<String> {
    let mut known = section.fields.iter().chain(&[REQUIRES]);
    if let Some(meant) = known.find(|field| is_near(name, field)) {
        return Some(format!("did you mean {meant:?}?"));
    }

    if let Some(other) = all_sections.iter().find(|other| other.fields.contains(&name)) {
        return Some(format!("it belongs {}", other.place));
    }

    if name.len() < NAME_BYTES_MIN && !is_reserved(name) {
        return Some(format!("the field name is too short (expected at least {NAME_BYTES_MIN} letters)"));
    }

    (!is_field_name(name))
        .then(|| format!("a field name must be at most {NAME_BYTES_MAX} lower-case letters and hyphens"))
}

fn is_field_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte == b'-';
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

fn is_reserved(name: &str) -> bool {
    let is_like = |word: &str, reserved: &str| word.starts_with(reserved) || is_near(word, reserved);
    name.split('-').any(|word| RESERVED_WORDS.iter().any(|reserved| is_like(word, reserved)))
}

/// Whether `name` differs from `known` by at most two edits, or by one if `known` is short.
fn is_near(name: &str, known: &str) -> bool {
    let edits_max = if known.len() > 5 { 2 } else { 1 };

    // Comparing the lengths first keeps the quadratic edit distance away from long names.
    name.len().abs_diff(known.len()) <= edits_max
        && strsim::osa_distance(&name.to_ascii_lowercase(), &known.to_ascii_lowercase()) <= edits_max
}

/// The number of the line that sets the field, if exactly one line does.
fn line_of(name: &str, text: &str) -> Option<usize> {
    let sets_field = |line: &str| {
        line.trim_start_matches([' ', '-']).strip_prefix(name).is_some_and(|rest| rest.starts_with(':'))
    };

    let mut numbers = (1..).zip(text.lines()).filter(|(_, line)| sets_field(line)).map(|(number, _)| number);
    let first = numbers.next()?;
    numbers.next().is_none().then_some(first)
}

impl fmt::Debug for UnknownFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} fields]", self.0.len())
    }
}

/// Two objects are equal if their known fields are.
impl PartialEq for UnknownFields {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for UnknownFields {}

impl Serialize for UnknownFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name.as_str(), value)))
    }
}

/// A struct for the known fields of one kind of object.
pub(crate) trait Known {
    /// Lists the struct's fields.
    const SECTION: &'static Section;
}

/// A struct that also keeps its object's unknown fields.
pub(crate) trait Extensible: Known {
    fn unknown(&self) -> &UnknownFields;
    fn with_unknown(self, unknown: UnknownFields) -> Self;
}

/// Reads an object with its unknown fields. One without a value is empty.
pub(crate) fn with_unknown<'de, D: Deserializer<'de>, T: Extensible + Default + Deserialize<'de>>(
    object: D,
) -> Result<T, D::Error> {
    let WithUnknown::<T> { known, unknown } = Option::deserialize(object)?.unwrap_or_default();
    Ok(known.with_unknown(unknown))
}

/// An object of a file, split into its known and its unknown fields.
///
/// Reading does not use `flatten`, which would parse `namespace: no` as a boolean before it knows
/// that the field is a string.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct WithUnknown<T> {
    #[serde(flatten)]
    pub(crate) known: T,
    #[serde(flatten)]
    pub(crate) unknown: UnknownFields,
}

impl<'de, T: Known + Deserialize<'de>> Deserialize<'de> for WithUnknown<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(SplitVisitor(PhantomData))
    }
}

struct SplitVisitor<T>(PhantomData<T>);

impl<'de, T: Known + Deserialize<'de>> Visitor<'de> for SplitVisitor<T> {
    type Value = WithUnknown<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        let mut unknown = UnknownFields::default();
        let known_only = KnownOnly { object, section: T::SECTION, unknown: &mut unknown };

        let known = T::deserialize(MapAccessDeserializer::new(known_only))?;
        Ok(WithUnknown { known, unknown })
    }
}

/// Yields the fields of `object` that `section` lists, and collects the others in `unknown`.
struct KnownOnly<'a, A> {
    object: A,
    section: &'static Section,
    unknown: &'a mut UnknownFields,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for KnownOnly<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.object.next_key::<String>()? {
            if self.section.fields.contains(&name.as_str()) {
                return seed.deserialize(StrDeserializer::new(&name)).map(Some);
            }
            self.unknown.0.push((Zeroizing::new(name), self.object.next_value()?));
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.object.next_value_seed(seed)
    }
}
