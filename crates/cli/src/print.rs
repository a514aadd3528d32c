//! Prints the results of commands in the format of `-o`.

use serde_json::Value;

use crate::args::Format;
use crate::context::Context;
use crate::failure::Result;
use crate::object::{self, Object};
use crate::output;

/// Printed for every read with `--stale`.
pub(crate) const STALE_NOTE: &str =
    "note: --stale reads from a single node in each region, so the data may be out of date";

/// Prints a single object directly, and wraps several in a `List`.
pub(crate) fn objects(objects: &[Object], format: Option<Format>, cx: &Context) -> Result {
    match (objects, format) {
        ([], _) | (_, None | Some(Format::Name)) => Ok(()),
        ([only], Some(format)) => value(only.value.clone(), format, cx),
        (several, Some(format)) => value(object::list(several), format, cx),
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
