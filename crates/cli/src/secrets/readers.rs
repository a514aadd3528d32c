//! `pi secret readers`: who fetched a secret, and which generation.
//!
//! The command reports facts and never "safe to revoke": only the registry knows who uses a
//! password.

use clap::Args;
use pi_client::Client;
use pi_client::secrets::{ListReadersRequest, ListReadersResponse, Reader};
use pi_types::RegionName;
use serde_json::{Value, json};

use super::audit::wanted::check_since;
use crate::args::{DataOutput, Moment};
use crate::context::Context;
use crate::failure::Result;
use crate::input;
use crate::output::{Table, age, or_none, timestamp};
use crate::print::{Envelope, Report};
use crate::session::{Region, Session};

/// `pi secret readers`.
#[derive(Debug, Args)]
pub(crate) struct SecretReadersArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub name: String,
    /// How far back to search: a duration such as 12h or 30d, or a date. Default: 7d
    #[arg(long, value_name = "TIME", value_parser = Moment::parse_past)]
    pub since: Option<Moment>,
    #[command(flatten)]
    pub output: DataOutput,
}

type Listed = (RegionName, ListReadersResponse);

#[derive(Clone, Copy)]
struct Row<'a> {
    region: &'a RegionName,
    list: &'a ListReadersResponse,
    reader: &'a Reader,
}

/// Prints the readers of one secret in each region.
pub(crate) async fn run(args: &SecretReadersArgs, cx: &Context) -> Result {
    let name = input::secret_name(&args.name)?;
    let now_ms = cx.now_ms();
    // 0 selects the region's default.
    let since_ms = args.since.map_or(0, |since| since.past_ms(now_ms).max(1));
    check_since(since_ms, now_ms)?;

    let session = Session::open(cx).await?;
    let list = async |region: Region<'_>| {
        let request = ListReadersRequest {
            region: region.to_string(),
            namespace: session.namespace(),
            name: name.clone(),
            since_ms,
        };
        region.read_within(session.settings.timeout(), Client::list_readers, request).await
    };

    let (lists, tally) = session.read_each(list).await;

    let now_ms = cx.now_ms();
    Report::new(Envelope::Key("regions"), lists.iter().map(value))
        .text(table(&lists, session.targets.named, now_ms))
        .print(args.output.format, cx)?;

    for (region, list) in &lists {
        let region = session.region(region);
        let audit = format!(
            "For all records in the audit trail: `pi secret audit {name} -n {} -r {region}`",
            session.namespace()
        );
        if list.unanswered_nodes.is_empty() {
            region.note(&format!("{}. {audit}", completeness(list, now_ms)));
        } else {
            region.warn(&format!("{}. {audit}", gap(list)));
        }
    }
    tally.outcome()
}

fn table(lists: &[Listed], names_regions: bool, now_ms: i64) -> String {
    let rows = lists
        .iter()
        .flat_map(|(region, list)| list.readers.iter().map(move |reader| Row { region, list, reader }));
    Table::new(rows)
        .column_if(names_regions, "REGION", |row| row.region)
        .column("READER", |row| name(row.reader))
        .column("ACCESS KEY", |row| or_none(&row.reader.access_key_id))
        .column("METHOD", |row| &row.reader.method)
        .column("GENERATION", |row| row.reader.generation)
        .column("PAYLOAD", |row| payload_state(row.reader, row.list))
        .column("LAST READ", |row| format!("{} ago", age((now_ms - row.reader.time_ms).max(0))))
        .render_rows(false)
}

fn value((region, list): &Listed) -> Value {
    let reader = |reader: &Reader| {
        json!({
            "reader": name(reader),
            "accessKey": reader.access_key_id,
            "method": reader.method,
            "generation": reader.generation,
            "payload": payload_state(reader, list),
            "lastRead": timestamp(reader.time_ms),
        })
    };

    json!({
        "region": region.as_str(),
        "generation": list.generation,
        "completeSince": list.unanswered_nodes.is_empty().then(|| complete_since(list)),
        "unansweredNodes": list.unanswered_nodes,
        "readers": Value::from_iter(list.readers.iter().map(reader)),
    })
}

fn name(reader: &Reader) -> String {
    if reader.machine.is_empty() { reader.principal.clone() } else { format!("kubelet/{}", reader.machine) }
}

/// What became of the payload that the reader fetched last.
fn payload_state(reader: &Reader, list: &ListReadersResponse) -> &'static str {
    if reader.uid != list.uid {
        "deleted"
    } else if reader.generation < list.generation {
        "replaced"
    } else {
        "current"
    }
}

/// Since when the list has all reads. Rounded up to a second, so that it never claims too much.
fn complete_since(list: &ListReadersResponse) -> String {
    timestamp(list.complete_since_ms.saturating_add(999))
}

fn completeness(list: &ListReadersResponse, now_ms: i64) -> String {
    let time = complete_since(list);
    let ago = age((now_ms - list.complete_since_ms).max(0));
    if list.readers.is_empty() {
        format!(
            "the secret has not been read since {time} ({ago} ago). Reads before that time may be missing \
             from the list"
        )
    } else {
        format!("the list includes all reads since {time} ({ago} ago). Earlier reads may be missing")
    }
}

fn gap(list: &ListReadersResponse) -> String {
    let ids: Vec<_> = list.unanswered_nodes.iter().map(u64::to_string).collect();
    let nodes = if ids.len() == 1 { "node" } else { "nodes" };
    format!(
        "the list may be missing some reads of the secret, because {nodes} {} did not finish the search \
         (down, slow or without an audit trail). For a large trail, shorten --since or add --request-timeout 1m",
        ids.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_what_became_of_the_payload() {
        let reader = |uid: &str, generation| Reader {
            machine: "m1".to_owned(),
            method: "Access".to_owned(),
            uid: uid.to_owned(),
            generation,
            time_ms: 1_000,
            ..Reader::default()
        };
        let readers = vec![reader("new", 2), reader("new", 1), reader("old", 2)];
        let list =
            ListReadersResponse { readers, uid: "new".to_owned(), generation: 2, ..Default::default() };
        assert_eq!(
            table(&[("eu".parse().unwrap(), list)], true, 6_000),
            "REGION   READER       ACCESS KEY   METHOD   GENERATION   PAYLOAD    LAST READ\n\
             eu       kubelet/m1   <none>       Access   2            current    5s ago\n\
             eu       kubelet/m1   <none>       Access   1            replaced   5s ago\n\
             eu       kubelet/m1   <none>       Access   2            deleted    5s ago\n"
        );
    }
}
