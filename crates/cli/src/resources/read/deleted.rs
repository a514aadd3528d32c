//! `pi secret list --deleted`: the deleted secrets that a rollback can restore.

use std::cell::Cell;

use pi_client::Client;
use pi_client::secrets::Secret;
use serde_json::Value;

use super::Query;
use crate::args::Format;
use crate::context::Context;
use crate::failure::Result;
use crate::object::secret;
use crate::output::{self, Table, labelled, timestamp};
use crate::print::{Envelope, Report, STALE_NOTE};
use crate::secrets::history;
use crate::session::{Region, all_pages, required};

/// A deleted secret, with the metadata that it last had.
struct Deleted {
    secret: Secret,
    delete_time_ms: i64,
    keep_until_ms: i64,
}

impl Deleted {
    fn value(&self) -> Value {
        let mut value = secret::existing(&self.secret, None).value;
        value["metadata"]["deletionTimestamp"] = timestamp(self.delete_time_ms).into();
        value["metadata"]["keepUntil"] = timestamp(self.keep_until_ms).into();
        value
    }
}

impl Query {
    /// Prints the deleted secrets of all regions.
    pub(super) async fn print_deleted(&self, cx: &Context) -> Result {
        let (found, tally) = self.session.read_each(async |region| self.deleted_in(region).await).await;
        let rows = Vec::from_iter(found.into_iter().flat_map(|(_, rows)| rows));
        let (values, rows) = self.read.arrange(rows, Deleted::value);

        let names = rows.iter().map(|Deleted { secret, .. }| {
            labelled(
                self.session.targets.named.then_some(&*secret.region),
                &format!("secret/{}", secret.name),
            )
        });
        Report::new(Envelope::List, values)
            .names(names)
            .text(self.deleted_table(&rows))
            .print(self.read.output, cx)?;

        if self.read.stale && tally.done > 0 {
            cx.note(STALE_NOTE);
        }
        if rows.is_empty() && matches!(self.read.output, None | Some(Format::Wide)) {
            self.note_nothing_found(tally, cx);
        }
        tally.outcome()
    }

    async fn deleted_in(&self, region: Region<'_>) -> Result<Vec<Deleted>> {
        let keeps_history = Cell::new(true);
        let versions = all_pages(async |token| {
            let page = region.read(Client::list_deleted, region.list_request(&self.filter, token)).await?;
            keeps_history.set(page.enabled);
            Ok((page.versions, page.next_page_token))
        });

        let mut rows = Vec::new();
        for version in versions.await? {
            let (delete_time_ms, keep_until_ms) = (history::end_ms(&version), version.keep_until_ms);
            rows.push(Deleted { secret: required(version.secret, "secret")?, delete_time_ms, keep_until_ms });
        }
        if !keeps_history.get() {
            history::note_disabled(region);
        }
        Ok(rows)
    }

    fn deleted_table(&self, rows: &[Deleted]) -> String {
        let is_wide = self.read.output == Some(Format::Wide);
        Table::new(rows)
            .column_if(self.session.targets.named, "REGION", |row| &row.secret.region)
            .column_if(self.read.select.all_namespaces, "NAMESPACE", |row| &row.secret.namespace)
            .column("NAME", |row| &row.secret.name)
            .column("DELETED", |row| timestamp(row.delete_time_ms))
            .column("KEPT UNTIL", |row| timestamp(row.keep_until_ms))
            .column("REGISTRIES", |row| secret::registries_cell(&row.secret.registries))
            .column_if(is_wide, "REVISION", |row| row.secret.revision)
            .column_if(is_wide, "UID", |row| &row.secret.uid)
            .column_if(self.read.table.show_labels, "LABELS", |row| output::labels(&row.secret.labels))
            .render_rows(self.read.table.no_headers)
    }
}
