//! `pi get events`. A region stores events inside their pod, so each pod costs one read.

use super::{Query, ReadOptions};
use crate::args::Format;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::input::{self, Names};
use crate::object::event::{self, PodEvent};
use crate::object::{Columns, Kind, Resource};
use crate::print::{Envelope, Report, STALE_NOTE};
use crate::session::Session;

const POD_NAME: &str = "involvedObject.name";
/// The fields of `--field-selector`.
const FIELDS: [&str; 7] = [
    POD_NAME,
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.uid",
    "metadata.namespace",
    "reason",
    "type",
];

pub(crate) fn is_type(word: &str) -> bool {
    ["events", "event", "ev"].contains(&word)
}

/// Prints the events of the pods in a namespace, or in all.
pub(crate) async fn get(words: &[String], read: &ReadOptions, cx: &Context) -> Result {
    if !input::names_of_type(words, is_type)?.is_empty() || read.output == Some(Format::Name) {
        return Err(Failure::usage("events have no names")
            .advise(format!("To see those of one pod, use --field-selector {POD_NAME}=NAME")));
    }
    read.allow_only(&["--field-selector", "--all-namespaces", "--stale"])?;
    read.check_fields(&[], &FIELDS)?;
    read.warn_of_templates(cx);

    let of_pods = ReadOptions {
        select: read.select.clone(),
        field_selector: read.field_selector.as_ref().map(|it| it.transferred(POD_NAME, "metadata.name")),
        stale: read.stale,
        ..ReadOptions::default()
    };
    let mut query = Query::new(Session::open(cx).await?, Names::new(Kind::Pod, Vec::new())?, of_pods);
    query.in_full = true;
    query.session.offers_stale = !read.stale;
    let (pods, tally) = query.find().await?;

    let events = PodEvent::all_of(pods.iter().filter_map(Resource::as_pod));
    let (values, events) = read.arrange(events, PodEvent::value);
    let columns = Columns {
        region: query.session.targets.named,
        namespace: read.select.all_namespaces,
        wide: read.output == Some(Format::Wide),
        ..Columns::default()
    };
    let table = event::table(&events, columns, cx.now_ms()).render_rows(read.table.no_headers);
    Report::new(Envelope::List, values).text(table).print(read.output, cx)?;

    if read.stale && tally.done > 0 {
        cx.note(STALE_NOTE);
    }
    if events.is_empty() && matches!(read.output, None | Some(Format::Wide)) {
        query.note_nothing_found(tally, cx);
    }
    tally.outcome()
}
