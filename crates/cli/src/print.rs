//! Prints the results of commands in the format of `-o`.

use serde_json::{Value, json};

use crate::args::Format;
use crate::context::Context;
use crate::failure::{Result, Tally};
use crate::session::fanout::Targets;
use crate::{object, output};

/// Printed for every read with `--stale`.
pub(crate) const STALE_NOTE: &str =
    "note: --stale reads from a single node in each region, so the data may be out of date";

/// The result of a command, in each form that `-o` can choose.
#[derive(Default)]
pub(crate) struct Report {
    envelope: Envelope,
    values: Vec<Value>,
    names: Vec<String>,
    text: String,
    if_empty: Option<&'static str>,
}

/// What surrounds the values in JSON and YAML.
#[derive(Default)]
pub(crate) enum Envelope {
    /// A `List` of Kubernetes.
    #[default]
    List,
    /// A `List` only if there are several values.
    ListIfSeveral,
    /// An object with this one field.
    Key(&'static str),
}

impl Report {
    pub(crate) fn new(envelope: Envelope, values: impl IntoIterator<Item = Value>) -> Self {
        Self { envelope, values: values.into_iter().collect(), ..Self::default() }
    }

    /// A value and a paragraph for each region. A command for one region prints its value alone.
    pub(crate) fn of_regions(targets: &Targets, parts: impl Iterator<Item = (Value, String)>) -> Self {
        let (values, paragraphs): (Vec<_>, Vec<_>) = parts.unzip();
        let is_wrapped = targets.named && !values.is_empty();
        let envelope = if is_wrapped { Envelope::Key("regions") } else { Envelope::ListIfSeveral };
        Self::new(envelope, values).text(paragraphs.join("\n"))
    }

    /// The lines of `-o name`.
    pub(crate) fn names(self, names: impl Iterator<Item = String>) -> Self {
        Self { names: names.collect(), ..self }
    }

    /// The output without `-o`, and with `-o wide`.
    pub(crate) fn text(self, text: String) -> Self {
        Self { text, ..self }
    }

    /// Sets the note for an empty result. Skipped if a region failed, because that may have rows.
    pub(crate) fn if_empty(self, note: &'static str, tally: Tally) -> Self {
        Self { if_empty: (tally.failed == 0).then_some(note), ..self }
    }

    pub(crate) fn print(self, format: Option<Format>, cx: &Context) -> Result {
        match format {
            None | Some(Format::Wide) => match self.if_empty {
                Some(note) if self.text.is_empty() => cx.note(note),
                _ => cx.text(&self.text),
            },
            Some(Format::Name) => cx.lines(self.names.into_iter()),
            Some(format) => self.wrapped().map_or(Ok(()), |all| value(all, format, cx))?,
        }
        Ok(())
    }

    fn wrapped(mut self) -> Option<Value> {
        match self.envelope {
            Envelope::Key(key) => Some(json!({key: self.values})),
            Envelope::ListIfSeveral if self.values.len() < 2 => self.values.pop(),
            Envelope::List | Envelope::ListIfSeveral => Some(object::list(&self.values)),
        }
    }
}

/// Prints a value as JSON, as YAML or through a JSONPath template.
pub(crate) fn value(value: Value, format: Format, cx: &Context) -> Result {
    cx.print(match format {
        Format::Yaml => output::sorted_yaml(value)?,
        Format::JsonPath(template) => template.render(&value),
        _ => output::json(&value)?,
    });
    Ok(())
}
