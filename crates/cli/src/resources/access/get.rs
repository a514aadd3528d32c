//! `pi get credentials`, `quotas`, `tenants` and `issuers`. An object that is equal in several
//! regions is shown once, so that `-o yaml` prints manifests that `pi apply` accepts.

mod rows;

use std::collections::BTreeMap;

use pi_client::settings::Side;
use pi_types::RegionName;
use serde_json::Value;

use self::rows::{Row, Type};
use crate::args::Format;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::Table;
use crate::print::{Envelope, Report};
use crate::resources::read::ReadOptions;
use crate::session::{Region, Session};
use crate::{input, jsonpath};

/// The objects that a command line asks for.
pub(crate) struct Listing {
    of: Type,
    /// Empty means all.
    names: Vec<String>,
}

/// A row, and the regions in which it is equal.
type Merged = (Row, Vec<String>);

impl Listing {
    /// Parses `TYPE [NAME…]` or `TYPE/NAME…`. `None` for another type, such as secrets or pods.
    pub(crate) fn from_words(words: &[String]) -> Result<Option<Self>> {
        let Some(of) = Type::from_word(input::first_type(words)) else { return Ok(None) };
        let names = input::names_of_type(words, |word| Type::from_word(word) == Some(of))?;
        names.iter().try_for_each(|name| of.check_name(name))?;
        Ok(Some(Self { of, names }))
    }

    /// Prints the objects as a table or in the format of `-o`.
    pub(crate) async fn print(&self, read: &ReadOptions, cx: &Context) -> Result {
        read.allow_only(&[])?;
        read.warn_of_templates(cx);
        let session = Session::open_as(Side::Operator, cx).await?;
        let now_ms = cx.now_ms();
        let list = async |region: Region<'_>| self.of.rows(region, now_ms).await;
        let (answers, mut tally) = session.read_each(list).await;
        if answers.is_empty() {
            return tally.outcome();
        }

        let mut rows = self.merged(answers);
        if let Some(path) = &read.table.sort_by {
            let key = |row: &Row| {
                row.value.as_ref().and_then(|value| path.first(value)).cloned().unwrap_or_default()
            };
            jsonpath::sort(&mut rows, |(row, _)| key(row));
        }

        for name in self.names.iter().filter(|name| !rows.iter().any(|(row, _)| row.names.contains(name))) {
            if !read.ignore_not_found {
                let missing =
                    format!("{} {name:?} not found in {}", self.of.as_str(), session.targets.join(", "));
                cx.error(None, &Failure::local(missing));
                tally.failed += 1;
                tally.done = rows.len();
            }
        }

        let mut names =
            Vec::from_iter(rows.iter().map(|(row, _)| format!("{}/{}", self.of.as_str(), row.id)));
        names.dedup();

        let manifests = manifests(&rows, read.output, cx);
        let report = match self.names.len() {
            0 => Report::new(Envelope::List, manifests).if_empty("No resources found", tally),
            1 => Report::new(Envelope::ListIfSeveral, manifests),
            _ => Report::new(Envelope::List, manifests),
        };
        let table = self.table(&rows, &session).render_rows(read.table.no_headers);
        report.names(names.into_iter()).text(table).print(read.output, cx)?;
        tally.outcome()
    }

    /// The rows that the command line names, ordered by name.
    fn merged(&self, answers: Vec<(RegionName, Vec<Row>)>) -> Vec<Merged> {
        let is_wanted =
            |row: &Row| self.names.is_empty() || self.names.iter().any(|name| row.names.contains(name));

        let mut by_content = BTreeMap::<_, Merged>::new();
        for (region, rows) in answers {
            for row in rows.into_iter().filter(is_wanted) {
                let content = (row.cells.clone(), row.value.as_ref().map(Value::to_string));
                by_content.entry(content).or_insert((row, Vec::new())).1.push(region.to_string());
            }
        }
        by_content.into_values().collect()
    }

    fn table<'a>(&self, rows: &'a [Merged], session: &Session) -> Table<&'a Merged> {
        let titles = self.of.titles().iter().enumerate();
        let table = titles
            .fold(Table::new(rows), |table, (at, title)| table.column(title, |(row, _)| &row.cells[at]));
        table.column_if(session.targets.named, "REGIONS", |(_, regions)| regions.join(","))
    }
}

/// The manifests of the rows, each with its regions.
fn manifests(rows: &[Merged], format: Option<Format>, cx: &Context) -> Vec<Value> {
    let without_manifest = rows.iter().filter(|(row, _)| row.value.is_none()).count();
    if without_manifest > 0 && !matches!(format, None | Some(Format::Wide | Format::Name)) {
        cx.note(&format!(
            "note: {without_manifest} credential(s) are left out, because no manifest created them. To see \
             all: `pi credential list -o yaml`"
        ));
    }

    let manifest = |(row, regions): &Merged| {
        let mut value = row.value.clone()?;
        value["status"]["regions"] = regions.clone().into();
        Some(value)
    };
    rows.iter().filter_map(manifest).collect()
}
