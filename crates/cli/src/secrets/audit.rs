//! `pi secret audit`: who read or changed a secret, from the audit trails of all nodes.
//!
//! **Invariant:** the command prints all that it found, also if a search fails midway, and never
//! claims that the result is complete from an earlier time than the nodes report.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use pi_client::Client;
use pi_client::secrets::audit_gap::Cause;
use pi_client::secrets::{AuditEvent, AuditGap, AuditRow, ListAuditRowsRequest};
use pi_proto::audit_rows::{Findings, ROWS_MAX};
use pi_types::duration;
use serde_json::{Value, json};

use crate::args::DataOutput;
use crate::context::Context;
use crate::failure::{Failure, Result, Tally};
use crate::input;
use crate::output::{Table, or_none, timestamp};
use crate::print::{Envelope, Report};
use crate::session::{Region, Session};

/// How often a terminal shows the progress of a long search.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The claims that the table shows of a job, a pod or a person. Without any, it shows `sub`.
const SHOWN_CLAIMS: [&str; 6] = ["repository", "run", "job", "pod", "email", "username"];

/// `pi secret audit`.
#[derive(Debug, Args)]
pub(crate) struct SecretAuditArgs {
    /// Name of the secret, which may have been deleted
    #[arg(value_name = "NAME")]
    name: String,
    /// How far back to search, such as 90m, 12h or 30d
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = period)]
    since: Duration,
    #[command(flatten)]
    output: DataOutput,
}

fn period(text: &str) -> Result<Duration, String> {
    let period = duration::parse(text).map_err(|error| error.to_string())?;
    if period.is_zero() { Err("must be longer than 0, such as 7d".to_owned()) } else { Ok(period) }
}

/// The result of one region.
struct Searched<'a> {
    region: Region<'a>,
    since_ms: i64,
    /// In the order of their first records.
    rows: Vec<AuditRow>,
    gaps: Vec<AuditGap>,
    /// Why the search has ended early.
    failure: Option<Failure>,
}

/// The bytes that the nodes of one region have searched, and those that are left.
type Progress = Cell<(u64, u64)>;

pub(crate) async fn run(args: &SecretAuditArgs, cx: &Context) -> Result {
    let name = input::secret_name(&args.name)?;
    let session = Session::open(&cx.in_regions(cx.global.region.clone())).await?;
    let period_ms = i64::try_from(args.since.as_millis()).unwrap_or(i64::MAX);
    // A whole second, so that the printed time is exact.
    let since_ms = (cx.now_ms() - period_ms).max(0) / 1_000 * 1_000;
    let request =
        ListAuditRowsRequest { namespace: session.namespace(), name, since_ms, ..Default::default() };

    let progress = Vec::from_iter(session.regions().map(|_| Progress::default()));
    let searches =
        session.regions().zip(&progress).map(|(region, done)| search(region, request.clone(), done));
    let all = showing_progress(cx, &progress, join_all(searches)).await;

    Report::new(Envelope::Key("regions"), all.iter().map(Searched::value))
        .text(table(&all))
        .print(args.output.format, cx)?;

    let mut tally = Tally::default();
    for searched in all {
        searched.explain(&request);
        tally.failed += searched.gaps.iter().filter(|gap| is_unanswered(gap.cause())).count();
        tally.done += usize::from(!searched.rows.is_empty());
        tally.record(cx, searched.region.label(), searched.failure.map_or(Ok(()), Err));
    }
    tally.outcome()
}

/// Reads all pages of one region.
async fn search<'a>(
    region: Region<'a>,
    mut request: ListAuditRowsRequest,
    progress: &Progress,
) -> Searched<'a> {
    request.region = region.to_string();
    let mut findings = Findings::default();
    let failure = loop {
        let mut page = match region.read(Client::list_audit_rows, request.clone()).await {
            Ok(page) => page,
            Err(failure) => break Some(failure),
        };
        request.page_token = std::mem::take(&mut page.next_page_token);
        // A page for which the nodes were busy reports no sizes.
        if page.searched_bytes > 0 {
            progress.set((progress.get().0.saturating_add(page.searched_bytes), page.remaining_bytes));
        }
        findings.add_page(page);
        if request.page_token.is_empty() {
            break None;
        }
    };

    let mut page = findings.into_page();
    page.rows.sort_by_key(|row| (row.first_time_ms, row.last_time_ms));
    Searched { region, since_ms: request.since_ms, rows: page.rows, gaps: page.gaps, failure }
}

async fn showing_progress<T>(cx: &Context, regions: &[Progress], work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut shown = String::new();
    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_EVERY, &mut work).await {
            cx.erase_progress(&shown);
            return result;
        }
        let searched: u128 = regions.iter().map(|it| u128::from(it.get().0)).sum();
        let remaining: u128 = regions.iter().map(|it| u128::from(it.get().1)).sum();
        let percent = (100 * searched / (searched + remaining).max(1)).min(99);
        shown = format!("searching the audit trails: {percent:2}%");
        cx.show_progress(&shown);
    }
}

/// Whether a node has not searched its trail although it has one, which fails the command.
fn is_unanswered(cause: Cause) -> bool {
    matches!(cause, Cause::NoAnswer | Cause::TrailUnreadable)
}

/// The first whole second after a gap.
fn end_of(gap: &AuditGap) -> String {
    timestamp(gap.until_ms.saturating_add(1_000))
}

impl Searched<'_> {
    /// The time from which all trails were searched. `None` if one of them was not.
    fn complete_since(&self) -> Option<String> {
        let is_open = |cause| is_unanswered(cause) || matches!(cause, Cause::TrailOff | Cause::TrailFailing);
        if self.failure.is_some() || self.gaps.iter().any(|gap| is_open(gap.cause())) {
            return None;
        }
        let latest =
            self.gaps.iter().filter(|gap| gap.until_ms >= self.since_ms).max_by_key(|gap| gap.until_ms);
        Some(latest.map_or_else(|| timestamp(self.since_ms), end_of))
    }

    /// Writes the warnings, and the time from which the result is complete.
    fn explain(&self, request: &ListAuditRowsRequest) {
        // Of the starts of the trails, only the latest matters.
        let (starts, others): (Vec<&AuditGap>, Vec<_>) =
            self.gaps.iter().partition(|gap| gap.cause() == Cause::TrailBegins);
        for gap in others.into_iter().chain(starts.into_iter().max_by_key(|gap| gap.until_ms)) {
            self.region.warn(&warning(gap));
        }

        let Some(time) = self.complete_since() else { return };
        let ListAuditRowsRequest { namespace, name, .. } = request;
        let mut note = format!("searched the audit trails of all nodes from {time}");
        if self.rows.is_empty() {
            note += &format!(", and found no record of secret \"{name}\" in namespace {namespace}");
        }
        self.region.note(&note);
    }

    fn value(&self) -> Value {
        let gap = |gap: &AuditGap| {
            json!({
                "cause": gap.cause().as_str_name().trim_start_matches("CAUSE_"),
                "node": (gap.node_id != 0).then_some(gap.node_id),
                "before": (gap.until_ms != 0).then(|| end_of(gap)),
            })
        };
        json!({
            "region": self.region.name.as_str(),
            "completeSince": self.complete_since(),
            "missing": Value::from_iter(self.gaps.iter().map(gap)),
            "rows": Value::from_iter(self.rows.iter().filter_map(|row| Some(row_value(row, row.event.as_ref()?)))),
        })
    }
}

fn warning(gap: &AuditGap) -> String {
    let (node, time) = (gap.node_id, end_of(gap));
    let before = |why: String| format!("records before {time} may be missing, because {why}");
    let of_node = |why: &str| format!("records of node {node} may be missing, because {why}");
    match gap.cause() {
        Cause::TrailBegins => before(format!("the trail of node {node} has no older ones")),
        Cause::RecordsLost => before(format!("the trail of node {node} has lost some")),
        Cause::KeyChanged => {
            before(format!("node {node} has changed the key that hashes the names of secrets"))
        }
        Cause::NodeRemoved => {
            before(format!("node {node} was removed. An operator may still have its trail"))
        }
        Cause::TooManyRows => before(format!(
            "there are too many rows (at most {ROWS_MAX}, or 2 MiB). An operator can search the trails' files"
        )),
        Cause::RegionRestored => {
            "the region was restored or recovered, so the records of its earlier nodes are \
             missing. An operator may still have their trails"
                .to_owned()
        }
        Cause::TrailOff => of_node("its audit trail is turned off"),
        Cause::TrailFailing => of_node("it cannot write its audit trail. Ask an operator to repair it"),
        Cause::NoAnswer => of_node("it did not respond (down, slow or busy). Try again later"),
        Cause::TrailUnreadable => of_node("it cannot read its audit trail. Ask an operator to repair it"),
        Cause::Unspecified => before("of a cause that only a later release of `pi` knows".to_owned()),
    }
}

#[derive(Clone, Copy)]
struct Line<'a> {
    region: Region<'a>,
    row: &'a AuditRow,
    event: &'a AuditEvent,
}

fn table(all: &[Searched<'_>]) -> String {
    let lines = all.iter().flat_map(|Searched { region, rows, .. }| {
        rows.iter().filter_map(|row| Some(Line { region: *region, row, event: row.event.as_ref()? }))
    });
    let has_workloads = lines.clone().any(|line| !line.event.workload.is_empty());
    let generation =
        |event: &AuditEvent| Some(event.generation).filter(|it| *it != 0).map(|it| it.to_string());

    Table::new(lines)
        .column("REGION", |line| line.region)
        .column("ACTION", |line| marked_action(line.event))
        .column("CREDENTIAL", |line| credential(line.event))
        .column("ACCESS KEY", |line| or_none(&line.event.access_key_id))
        .column("ADDRESS", |line| or_none(&line.event.client_address))
        .column_if(has_workloads, "JOB OR POD", |line| or_none(&workload(line.event)))
        .column("OUTCOME", |line| &line.event.outcome)
        .column("GENERATION", |line| or_none(&generation(line.event).unwrap_or_default()))
        .column("COUNT", |line| line.row.count)
        .column("FIRST", |line| timestamp(line.row.first_time_ms))
        .column("LAST", |line| timestamp(line.row.last_time_ms))
        .render_rows(false)
}

fn row_value(row: &AuditRow, event: &AuditEvent) -> Value {
    let known = |text: &String| (!text.is_empty()).then(|| text.clone());
    json!({
        "action": event.action,
        "purge": event.purge,
        "dryRun": event.dry_run,
        "credential": credential(event),
        "accessKey": known(&event.access_key_id),
        "address": known(&event.client_address),
        "workload": event.workload,
        "outcome": event.outcome,
        "generation": (event.generation != 0).then_some(event.generation),
        "count": row.count,
        "first": timestamp(row.first_time_ms),
        "last": timestamp(row.last_time_ms),
    })
}

fn marked_action(AuditEvent { action, purge, dry_run, .. }: &AuditEvent) -> String {
    let mark = match (purge, dry_run) {
        (true, true) => " (purge, dry run)",
        (true, false) => " (purge)",
        (false, true) => " (dry run)",
        (false, false) => "",
    };
    format!("{action}{mark}")
}

fn credential(event: &AuditEvent) -> String {
    if event.machine.is_empty() { event.principal.clone() } else { format!("kubelet/{}", event.machine) }
}

fn workload(event: &AuditEvent) -> String {
    let shown = |claim: &str| Some(format!("{claim}={}", event.workload.get(claim)?));
    let claims = Vec::from_iter(SHOWN_CLAIMS.into_iter().filter_map(shown));
    if claims.is_empty() { shown("sub").unwrap_or_default() } else { claims.join(",") }
}
