//! kubectl's JSONPath templates: `-o jsonpath='{.data.\.dockerconfigjson}'` and `--sort-by`.
//!
//! Supports fields, quoted fields, indexes, slices, index lists, `*`, `..`, filters with one
//! comparison, literal text and `range … end`. As in kubectl, a path without a match prints
//! nothing. This file evaluates a template, and `parse` reads it.

mod parse;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use serde_json::Value;

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Template {
    parts: Vec<Part>,
    /// The filters' unquoted values that begin with a dot. They are text, but look like paths.
    dotted_values: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
enum Part {
    Text(String),
    Path(Path),
    Range(Path, Vec<Part>),
}

#[derive(Debug, Clone, PartialEq)]
struct Path {
    /// The path starts at the root (`$`), even inside a range.
    from_root: bool,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Field(String),
    /// Recursive descent (`..`), including the current value.
    Descendants,
    All,
    Indexes(Vec<i64>),
    Slice(Option<i64>, Option<i64>),
    Filter(Path, Option<(Comparison, Value)>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Template {
    /// A warning for each value of a filter that may have been meant as a path.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.dotted_values.iter().map(|value| {
            format!(
                "the filter's value {value} is read as text, not as a path. If you mean the text, put it in \
                 quotes, inside those for the shell: '…=={value:?}…'"
            )
        })
    }

    /// Whether a path refers to `field`, other than below one of the fields in `parents`.
    pub(crate) fn names_outside(&self, field: &str, parents: &[&str]) -> bool {
        Search { field, parents }.in_parts(&self.parts)
    }

    pub(crate) fn render(&self, root: &Value) -> String {
        let mut text = String::new();
        render(&self.parts, root, root, &mut text);
        text
    }

    /// Whether the template is one path into the object, without text or ranges.
    pub(crate) fn is_one_path(&self) -> bool {
        let mut parts = self.parts.iter().filter(|part| !matches!(part, Part::Text(text) if text.is_empty()));
        matches!((parts.next(), parts.next()), (Some(Part::Path(path)), None) if !path.steps.is_empty())
    }

    /// The values that the paths outside of ranges match.
    pub(crate) fn values<'v>(&self, root: &'v Value) -> impl Iterator<Item = &'v Value> {
        self.parts.iter().flat_map(move |part| match part {
            Part::Path(path) => path.find(root, root),
            Part::Text(_) | Part::Range(..) => Vec::new(),
        })
    }

    /// Returns the first matching value, which is the sort key for `--sort-by`.
    pub(crate) fn first<'v>(&self, root: &'v Value) -> Option<&'v Value> {
        self.values(root).next()
    }
}

/// The arguments of [`Template::names_outside`].
struct Search<'a> {
    field: &'a str,
    parents: &'a [&'a str],
}

impl Search<'_> {
    fn in_parts(&self, parts: &[Part]) -> bool {
        parts.iter().any(|part| match part {
            Part::Text(_) => false,
            Part::Path(path) => self.in_path(path) == Some(true),
            Part::Range(path, parts) => self.in_path(path).unwrap_or_else(|| self.in_parts(parts)),
        })
    }

    /// `None` if the path reaches neither the field nor a parent.
    fn in_path(&self, path: &Path) -> Option<bool> {
        path.steps.iter().find_map(|step| match step {
            Step::Field(name) if name == self.field => Some(true),
            Step::Field(name) if self.parents.contains(&name.as_str()) => Some(false),
            Step::Filter(path, _) => self.in_path(path).filter(|is_found| *is_found),
            _ => None,
        })
    }
}

fn render(parts: &[Part], root: &Value, at: &Value, text: &mut String) {
    for part in parts {
        match part {
            Part::Text(literal) => text.push_str(literal),
            Part::Path(path) => {
                let found: Vec<String> = path.find(root, at).into_iter().map(to_text).collect();
                text.push_str(&found.join(" "));
            }
            Part::Range(path, parts) => {
                for item in path.find(root, at) {
                    render(parts, root, item, text);
                }
            }
        }
    }
}

/// Formats a string without quotes, null as empty, and other values as JSON.
pub(crate) fn to_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

impl Path {
    fn find<'v>(&self, root: &'v Value, at: &'v Value) -> Vec<&'v Value> {
        let mut found = vec![if self.from_root { root } else { at }];
        for step in &self.steps {
            found = found.into_iter().flat_map(|value| step.of(root, value)).collect();
        }
        found
    }
}

impl Step {
    fn of<'v>(&self, root: &'v Value, value: &'v Value) -> Vec<&'v Value> {
        let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
        match self {
            Step::Field(name) => value.get(name).into_iter().collect(),
            Step::Descendants => descendants(value),
            Step::All => children(value).collect(),
            Step::Indexes(indexes) => {
                indexes.iter().filter_map(|index| items.get(position(*index, items.len())?)).collect()
            }
            Step::Slice(from, to) => {
                let bound = |index: Option<i64>, default| match index {
                    None => default,
                    Some(index) => position(index, items.len()).unwrap_or(0).min(items.len()),
                };
                let from = bound(*from, 0);
                let to = bound(*to, items.len());
                items.get(from..to).unwrap_or_default().iter().collect()
            }
            Step::Filter(path, comparison) => {
                let holds = |item: &&Value| {
                    let found = path.find(root, item);
                    !found.is_empty()
                        && comparison.as_ref().is_none_or(|(it, wanted)| it.holds(&found, wanted))
                };
                items.iter().filter(holds).collect()
            }
        }
    }
}

fn children(value: &Value) -> Box<dyn Iterator<Item = &Value> + '_> {
    match value {
        Value::Array(items) => Box::new(items.iter()),
        Value::Object(fields) => Box::new(fields.values()),
        _ => Box::new(std::iter::empty()),
    }
}

fn descendants(value: &Value) -> Vec<&Value> {
    std::iter::once(value).chain(children(value).flat_map(descendants)).collect()
}

/// A negative index counts from the end.
fn position(index: i64, len: usize) -> Option<usize> {
    match usize::try_from(index) {
        Ok(index) => Some(index),
        Err(_) => len.checked_sub(usize::try_from(index.unsigned_abs()).ok()?),
    }
}

impl Comparison {
    /// Whether any value in `found` satisfies the comparison. For `!=`, all values must.
    fn holds(self, found: &[&Value], wanted: &Value) -> bool {
        let mut orders = found.iter().map(|value| compare(value, wanted));
        match self {
            Comparison::Equal => orders.any(Ordering::is_eq),
            Comparison::NotEqual => orders.all(Ordering::is_ne),
            Comparison::Less => orders.any(Ordering::is_lt),
            Comparison::LessOrEqual => orders.any(Ordering::is_le),
            Comparison::Greater => orders.any(Ordering::is_gt),
            Comparison::GreaterOrEqual => orders.any(Ordering::is_ge),
        }
    }
}

/// Compares two numbers numerically and other values as text, so `"2"` equals `2`. This is not a
/// total order: 2 < 16 < "1m" < 2.
fn compare(a: &Value, b: &Value) -> Ordering {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        _ => to_text(a).cmp(&to_text(b)),
    }
}

/// Sorts for `--sort-by`: rows with an empty key, then numbers, then text. Equal rows keep their
/// order.
pub(crate) fn sort<T>(rows: &mut [T], key: impl Fn(&T) -> Value) {
    // Manifests mix `cpu: 2` with `cpu: "1"`, so beside a number, a quoted number counts as one.
    let has_numbers = rows.iter().any(|row| key(row).is_number());
    let number = |text: &str| text.parse().ok().filter(|it: &f64| has_numbers && it.is_finite());

    rows.sort_by(|a, b| {
        let [a, b] = [a, b].map(|row| to_text(&key(row)));
        match (number(&a), number(&b)) {
            (Some(a), Some(b)) => a.total_cmp(&b),
            (Some(_), None) if !b.is_empty() => Ordering::Less,
            (None, Some(_)) if !a.is_empty() => Ordering::Greater,
            _ => a.cmp(&b),
        }
    });
}
