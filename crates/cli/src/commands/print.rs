//! Prints the results of commands in the format of `-o`.

use pi_client::secrets::Secret;
use pi_types::RegionName;
use serde_json::Value;

use crate::args::{DryRun, Format};
use crate::context::Context;
use crate::failure::{Result, Tally};
use crate::fanout::labelled;
use crate::object::{self, Object};
use crate::output;
use crate::session::{Session, required};

/// Printed for every read with `--stale`.
pub(super) const STALE_NOTE: &str =
    "note: --stale reads from a single node in each region, so the data may be out of date";

/// A successful change of one object in one region.
pub(super) struct Done {
    /// The default output, such as `secret/x created`.
    pub line: String,
    pub warnings: Vec<String>,
    pub note: Option<String>,
    pub object: Object,
}

impl Done {
    /// `verb` is what happened to the object, such as `created`.
    pub(super) fn new(object: Object, verb: &str, dry_run: DryRun) -> Done {
        let line = format!("{} {verb}{}", object.reference, dry_run.suffix());
        Done { line, warnings: Vec::new(), note: None, object }
    }

    /// Builds the result from the `secret` field of a response.
    pub(super) fn from_secret(secret: Option<Secret>, verb: &str, dry_run: DryRun) -> Result<Done> {
        Ok(Done::new(object::secret::existing(&required(secret, "secret")?, None), verb, dry_run))
    }

    /// Prints the result. For JSON and YAML, returns the object for [`objects`] to print.
    fn print(self, label: Option<&str>, format: Option<Format>, cx: &Context) -> Result<Option<Object>> {
        for warning in &self.warnings {
            cx.warn(&labelled(label, warning));
        }
        if let Some(note) = &self.note {
            cx.note(&format!("note: {}", labelled(label, note)));
        }
        match format {
            None => cx.line(labelled(label, &self.line))?,
            Some(Format::Name) => cx.line(labelled(label, &self.object.reference))?,
            Some(_) => return Ok(Some(self.object)),
        }
        Ok(None)
    }
}

/// Runs `work` in each region. Prints result lines as regions finish, or JSON or YAML at the end.
pub(super) async fn changes(
    session: &Session,
    format: Option<Format>,
    cx: &Context,
    work: impl AsyncFn(&RegionName) -> Vec<Result<Done>>,
) -> Result {
    let mut changed = Vec::new();
    let tally = session.targets.change_all(cx, work, |cx, label, done| {
        done.print(label, format, cx).map(|object| changed.extend(object))
    });
    let tally = tally.await?;
    objects(&changed, format, cx)?;
    tally.outcome()
}

/// Makes one change for each item in each region, and prints each result line immediately.
pub(super) async fn series<I>(
    session: &Session,
    items: &[I],
    format: Option<Format>,
    cx: &Context,
    change: impl AsyncFn(&RegionName, &I) -> Result<Done>,
) -> Result {
    counted_series(session, items, format, cx, change).await?.outcome()
}

/// Like [`series`], for a command that has other outcomes to count.
pub(super) async fn counted_series<I>(
    session: &Session,
    items: &[I],
    format: Option<Format>,
    cx: &Context,
    change: impl AsyncFn(&RegionName, &I) -> Result<Done>,
) -> Result<Tally> {
    let change = &change;
    let mut changed = Vec::new();
    let work = |region| session.outcomes(items, move |item| change(region, item));
    let tally = session.targets.change_all_streamed(cx, work, |cx, label, done: Done| {
        done.print(label, format, cx).map(|object| changed.extend(object))
    });
    let tally = tally.await?;
    objects(&changed, format, cx)?;
    Ok(tally)
}

/// Prints the objects of `--dry-run=client`.
pub(super) fn unsent(
    unsent: impl IntoIterator<Item = Result<Object>>,
    verb: &str,
    format: Option<Format>,
    cx: &Context,
) -> Result {
    let mut all = Vec::new();
    for object in unsent {
        all.extend(Done::new(object?, verb, DryRun::Client).print(None, format, cx)?);
    }
    objects(&all, format, cx)
}

/// Prints a single object directly, and wraps several in a `List`.
fn objects(objects: &[Object], format: Option<Format>, cx: &Context) -> Result {
    match (objects, format) {
        ([], _) | (_, None) => Ok(()),
        ([only], Some(format)) => value(only.value.clone(), format, cx),
        (several, Some(format)) => value(object::list(several), format, cx),
    }
}

/// Prints a value as JSON, as YAML or through a JSONPath template.
pub(super) fn value(value: Value, format: Format, cx: &Context) -> Result {
    cx.print(match format {
        Format::Yaml => output::sorted_yaml(value)?,
        Format::JsonPath(template) => template.render(&value),
        _ => output::json(&value)?,
    })
}
