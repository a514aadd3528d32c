//! `pi secret audit`: who read or changed a tenant's secrets, from the audit trails of all nodes.
//! `wanted` turns the options into a request.
//!
//! **Invariant:** the command prints all that it found, also if a search fails midway, and never
//! claims that the result is complete from an earlier time than the nodes report.

pub(super) mod wanted;

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use pi_client::Client;
use pi_client::secrets::audit_gap::Cause;
use pi_client::secrets::{AuditEvent, AuditGap, AuditRow, ListTenantAuditRowsRequest};
use pi_proto::audit_rows::{Findings, ROWS_MAX};
use serde_json::{Value, json};

use self::wanted::{WantedArgs, is_of_one_secret};
use crate::args::DataOutput;
use crate::context::Context;
use crate::failure::{Failure, Result, Tally};
use crate::output::{Table, or_none, timestamp};
use crate::print::{Envelope, Report};
use crate::session::{Region, Session};

/// How often a terminal shows the progress of a long search.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The claims that the table shows of a job, a pod or a person. Without any, it shows `sub`.
const SHOWN_CLAIMS: [&str; 6] = ["repository", "run", "job", "pod", "email", "username"];
/// Stands for a secret whose name the region no longer knows.
const UNKNOWN: &str = "<unknown>";
/// The guide to the trails of nodes that have left.
const KEPT_TRAILS: &str = "/usr/share/doc/pi-secrets/operating/audit.md#reach-the-nodes-trails";

/// `pi secret audit`.
#[derive(Debug, Args)]
pub(crate) struct SecretAuditArgs {
    #[command(flatten)]
    wanted: WantedArgs,
    #[command(flatten)]
    output: DataOutput,
}

/// The result of one region.
struct Searched<'a> {
    region: Region<'a>,
    request: &'a ListTenantAuditRowsRequest,
    /// In the order of their first records.
    rows: Vec<AuditRow>,
    gaps: Vec<AuditGap>,
    /// Why the search has ended early.
    failure: Option<Failure>,
}

/// The bytes that the nodes of one region have searched, and those that are left.
type Progress = Cell<(u64, u64)>;

pub(crate) async fn run(args: &SecretAuditArgs, cx: &Context) -> Result {
    let mut request = args.wanted.request(cx)?;
    let session = Session::open(&cx.in_regions(cx.global.region.clone())).await?;
    if args.wanted.is_in_one_namespace(cx)? {
        request.namespace = session.namespace();
    }

    let progress = Vec::from_iter(session.regions().map(|_| Progress::default()));
    let searches = session.regions().zip(&progress).map(|(region, done)| search(region, &request, done));
    let all = showing_progress(cx, &progress, join_all(searches)).await;

    Report::new(Envelope::Key("regions"), all.iter().map(Searched::value))
        .text(table(&all, &request))
        .print(args.output.format, cx)?;

    let mut tally = Tally::default();
    for searched in all {
        searched.explain();
        tally.failed += searched.gaps.iter().filter(|gap| is_unanswered(gap.cause())).count();
        tally.done += usize::from(!searched.rows.is_empty());
        tally.record(cx, searched.region.label(), searched.failure.map_or(Ok(()), Err));
    }
    tally.outcome()
}

/// Reads all pages of one region.
async fn search<'a>(
    region: Region<'a>,
    request: &'a ListTenantAuditRowsRequest,
    progress: &Progress,
) -> Searched<'a> {
    let mut next = ListTenantAuditRowsRequest { region: region.to_string(), ..request.clone() };
    let mut findings = Findings::default();
    let failure = loop {
        let mut page = match region.read(Client::list_tenant_audit_rows, next.clone()).await {
            Ok(page) => page,
            Err(failure) => break Some(failure),
        };
        next.page_token = std::mem::take(&mut page.next_page_token);
        // A page for which the nodes were busy reports no sizes.
        if page.searched_bytes > 0 {
            progress.set((progress.get().0.saturating_add(page.searched_bytes), page.remaining_bytes));
        }
        findings.add_page(page);
        if next.page_token.is_empty() {
            break None;
        }
    };

    let mut page = findings.into_page();
    page.rows.sort_by_key(|row| (row.first_time_ms, row.last_time_ms));
    Searched { region, request, rows: page.rows, gaps: page.gaps, failure }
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
    /// The time from which all trails were searched. `None` if one of them was not, or if that
    /// time is after the wanted period.
    fn complete_since(&self) -> Option<String> {
        let is_open = |cause| is_unanswered(cause) || matches!(cause, Cause::TrailOff | Cause::TrailFailing);
        if self.failure.is_some() || self.gaps.iter().any(|gap| is_open(gap.cause())) {
            return None;
        }
        let ListTenantAuditRowsRequest { since_ms, until_ms, .. } = *self.request;
        match self.gaps.iter().filter(|gap| gap.until_ms >= since_ms).max_by_key(|gap| gap.until_ms) {
            Some(gap) if until_ms.is_some_and(|end_ms| gap.until_ms.saturating_add(1_000) >= end_ms) => None,
            Some(gap) => Some(end_of(gap)),
            None => Some(timestamp(since_ms)),
        }
    }

    /// Writes the warnings, and the time from which the result is complete.
    fn explain(&self) {
        let complete_since = self.complete_since();
        // Of the starts of the trails, only the latest matters. A young trail has lost nothing, so
        // the note's time is enough for it.
        let (mut starts, others): (Vec<&AuditGap>, Vec<_>) =
            self.gaps.iter().partition(|gap| gap.cause() == Cause::TrailBegins);
        starts.retain(|gap| !gap.is_first_start || complete_since.is_none());
        let gaps = others.into_iter().chain(starts.into_iter().max_by_key(|gap| gap.until_ms));
        let mut warnings = Vec::from_iter(gaps.map(|gap| warning(gap, &self.gaps)));
        // The earlier nodes of a restored region share one warning.
        warnings.dedup();
        warnings.iter().for_each(|warning| self.region.warn(warning));

        let is_unknown = |row: &&AuditRow| row.event.as_ref().is_some_and(|event| event.is_secret_unknown);
        let unknown: u64 = self.rows.iter().filter(is_unknown).map(|row| row.count).sum();
        if unknown > 0 {
            self.region.note(&format!(
                "{unknown} record(s) show the secret {UNKNOWN}, because it is long gone or never existed. If \
                 you know the name: `pi secret audit NAME -n NAMESPACE`"
            ));
        }

        let Some(time) = complete_since else { return };
        let mut note = format!("searched the audit trails of all nodes from {time}");
        if let Some(until_ms) = self.request.until_ms {
            note += &format!(" to {}", timestamp(until_ms));
        }
        if self.rows.is_empty() {
            note += &format!(", and found no record{}", wanted::describe(self.request));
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
            "rows": Value::from_iter(self.rows.iter().filter_map(|row| Some(self.row_value(row, row.event.as_ref()?)))),
        })
    }

    fn row_value(&self, row: &AuditRow, event: &AuditEvent) -> Value {
        let known = |text: &String| (!text.is_empty()).then(|| text.clone());
        let (namespace, name) = if is_of_one_secret(self.request) {
            (&self.request.namespace, &self.request.name)
        } else {
            (&event.namespace, &event.name)
        };
        json!({
            "action": event.action,
            "namespace": known(namespace),
            "secret": if event.is_secret_unknown { Some(UNKNOWN.to_owned()) } else { known(name) },
            "targetKey": known(&event.target_access_key_id),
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
}

fn warning(gap: &AuditGap, all: &[AuditGap]) -> String {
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
            before(format!("node {node} was removed. Ask an operator to search its trail ({KEPT_TRAILS})"))
        }
        Cause::TooManyRows => before(format!(
            "there are too many rows (at most {ROWS_MAX}, or 2 MiB). To see them, search a shorter period \
             with --since and --until, or one secret or credential"
        )),
        Cause::RegionRestored => {
            let earlier = all.iter().filter(|it| it.cause == gap.cause && it.node_id != 0);
            let names = Vec::from_iter(earlier.map(|it| format!("node {}", it.node_id)));
            let names = if names.is_empty() { String::new() } else { format!(": {}", names.join(", ")) };
            format!(
                "the region was restored or recovered, so the records of its earlier nodes are missing{names}. \
                 Ask an operator to search their trails ({KEPT_TRAILS})"
            )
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

fn table(all: &[Searched<'_>], request: &ListTenantAuditRowsRequest) -> String {
    let lines = all.iter().flat_map(|Searched { region, rows, .. }| {
        rows.iter().filter_map(|row| Some(Line { region: *region, row, event: row.event.as_ref()? }))
    });
    let has_workloads = lines.clone().any(|line| !line.event.workload.is_empty());
    let has_targets = lines.clone().any(|line| !line.event.target_access_key_id.is_empty());
    let generation =
        |event: &AuditEvent| Some(event.generation).filter(|it| *it != 0).map(|it| it.to_string());

    Table::new(lines)
        .column("REGION", |line| line.region)
        .column("ACTION", |line| marked_action(line.event))
        .column_if(!is_of_one_secret(request), "SECRET", |line| secret(line.event))
        .column("CREDENTIAL", |line| credential(line.event))
        .column("ACCESS KEY", |line| or_none(&line.event.access_key_id))
        .column("ADDRESS", |line| or_none(&line.event.client_address))
        .column_if(has_workloads, "JOB OR POD", |line| or_none(&workload(line.event)))
        .column("OUTCOME", |line| &line.event.outcome)
        .column("GENERATION", |line| or_none(&generation(line.event).unwrap_or_default()))
        .column("COUNT", |line| line.row.count)
        .column("FIRST", |line| timestamp(line.row.first_time_ms))
        .column("LAST", |line| timestamp(line.row.last_time_ms))
        .column_if(has_targets, "TARGET KEY", |line| or_none(&line.event.target_access_key_id))
        .render_rows(false)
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

fn secret(event: &AuditEvent) -> String {
    match event {
        AuditEvent { is_secret_unknown: true, .. } => UNKNOWN.to_owned(),
        AuditEvent { name, .. } if name.is_empty() => or_none(name),
        AuditEvent { namespace, name, .. } => format!("{namespace}/{name}"),
    }
}

fn credential(event: &AuditEvent) -> String {
    if event.machine.is_empty() { event.principal.clone() } else { format!("kubelet/{}", event.machine) }
}

fn workload(event: &AuditEvent) -> String {
    let shown = |claim: &str| Some(format!("{claim}={}", event.workload.get(claim)?));
    let claims = Vec::from_iter(SHOWN_CLAIMS.into_iter().filter_map(shown));
    if claims.is_empty() { shown("sub").unwrap_or_default() } else { claims.join(",") }
}
