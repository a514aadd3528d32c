//! Explains a mix-up of section, list and single value, such as `[issuers]` for `[[issuers]]`.
//!
//! serde's own error is of little help: it reads a list as the fields of a section, and then blames
//! one of these fields.

use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;
use toml::Value;

use super::{key_of, replace};

/// The form of a setting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Section,
    List,
    Single,
}

/// Finds the outermost value on the way to `path` that has the wrong shape. Returns its path, and
/// the reason with the right spelling.
pub(super) fn mix_up<T: DeserializeOwned>(
    values: &Value,
    path: &[Segment],
) -> Option<(Vec<Segment>, String)> {
    let mut found = values;
    for end in 1..=path.len() {
        found = match &path[end - 1] {
            Segment::Map { key } => found.get(key)?,
            Segment::Seq { index } => found.get(index)?,
            Segment::Enum { .. } | Segment::Unknown => return None,
        };
        if let Some(reason) = explain::<T>(values, &path[..end], found) {
            return Some((path[..end].to_vec(), reason));
        }
    }
    None
}

fn explain<T: DeserializeOwned>(values: &Value, path: &[Segment], found: &Value) -> Option<String> {
    let key = key_of(path);
    let Some(Segment::Map { key: name }) = path.last() else { return None };
    let probe = Value::Boolean(true);
    let of_sections =
        || expected::<T>(values, path, Value::Array(vec![probe.clone()])) == Some(Shape::Section);

    Some(match (expected::<T>(values, path, probe.clone())?, found) {
        (Shape::Section, Value::Table(_)) | (Shape::List, Value::Array(_)) => return None,
        (Shape::Section, Value::Array(_)) => {
            format!("found a list, expected one section. Write `[{key}]` once, with single brackets")
        }
        (Shape::Section, _) => {
            format!("found a single value, expected a section. Write `[{key}]`, and its keys below it")
        }
        (Shape::List, _) if of_sections() => {
            format!("expected a list of sections. Write `[[{key}]]`, with double brackets, above each entry")
        }
        (Shape::List, _) => format!("expected a list. Write `{name} = [VALUE, …]`, even for one value"),
        (Shape::Single, Value::Array(_) | Value::Table(_)) => {
            format!("expected a single value. Write `{name} = VALUE`, without brackets")
        }
        (Shape::Single, _) => return None,
    })
}

/// The shape that `T` expects of `probe` at `path`. `None` if the key is unknown.
///
/// serde reveals what a type expects only in the text of an error, so `probe` has to provoke one.
fn expected<T: DeserializeOwned>(values: &Value, path: &[Segment], probe: Value) -> Option<Shape> {
    let mut values = values.clone();
    replace(&mut values, path, Some(probe));
    let error = serde_path_to_error::deserialize::<_, T>(values).err()?;
    if !key_of(&Vec::from_iter(error.path().iter().cloned())).starts_with(&key_of(path)) {
        return None;
    }

    Some(match error.inner().message().strip_prefix("invalid type: boolean `true`, expected ")? {
        "a sequence" => Shape::List,
        expected if expected.starts_with("struct ") || expected == "a map" => Shape::Section,
        _ => Shape::Single,
    })
}
