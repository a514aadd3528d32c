//! `pi cluster status`: prints the nodes, the last backup and the alarms of each region.

use std::collections::BTreeSet;

use pi_client::admin::{InspectRegionResponse, NodeReport, StatusResponse};
use pi_client::{Error, causes, reason};
use pi_types::RegionName;
use pi_types::duration::span;
use serde_json::{Value, json};

use crate::args::Format;
use crate::context::Context;
use crate::failure::{Cause, EXIT_ALARMED, EXIT_WARNED, Failure, Result};
use crate::hint::Audience;
use crate::output::{Table, age, bytes, timestamp};
use crate::print::{Envelope, Report};
use crate::session::{Region, Session};

/// Prints the status. Alarms result in exit code 4, or 6 if all of them are warnings.
pub(super) async fn run(format: Option<Format>, ignore_warnings: bool, session: &Session) -> Result {
    let inspect = async |region: Region<'_>| region.inspect().await.map_err(|it| if_down(it, region));

    let (regions, tally) = session.read_each(inspect).await;
    let texts: Vec<_> = regions.iter().map(|(name, region)| text(name, region, &session.cx)).collect();
    Report::new(Envelope::Key("regions"), regions.iter().map(value))
        .text(texts.join("\n"))
        .print(format, &session.cx)?;
    if format.is_none() {
        for note in regions.iter().filter_map(|(name, region)| upgrade_note(name, region)) {
            session.cx.note(&note);
        }
    }

    // A region that could not be read decides the exit code before any alarm does.
    tally.outcome()?;
    let alarms: Vec<_> = regions.iter().flat_map(|(_, region)| &region.alarms).collect();
    if alarms.iter().any(|alarm| !alarm.warning) {
        return Err(Cause::Findings(EXIT_ALARMED).into());
    }

    if alarms.is_empty() || ignore_warnings { Ok(()) } else { Err(Cause::Findings(EXIT_WARNED).into()) }
}

/// Rewords "the region is down" for an operator: with the gateway's own cause, which lists the
/// addresses that it tried.
fn if_down(failure: Failure, region: Region<'_>) -> Failure {
    if let Some(Error::Unavailable(unavailable)) = failure.service()
        && failure.is(reason::REGION_UNAVAILABLE)
        && !causes::has_wrong_seeds(unavailable)
    {
        return Failure::local(unavailable.cause.to_string())
            .advise(
                "Check the nodes with `systemctl status pi-region`, or their pods in Kubernetes. If they \
                 are running, `seeds` in the gateway's configuration must lead to their client addresses \
                 (usually port 7101), so also check DNS records and load balancers",
            )
            .advise(region.timeout_advice());
    }
    failure
}

fn text(name: &RegionName, region: &InspectRegionResponse, cx: &Context) -> String {
    let now_ms = cx.now_ms();
    let leader = if region.leader_id == 0 { "none" } else { &format!("node {}", region.leader_id) };
    let survives = match (region.voters_missing, region.failure_tolerance) {
        (0, 0) => "survives no failure".to_owned(),
        (0, 1) => "survives the failure of 1 node".to_owned(),
        (0, more) => format!("survives the failure of {more} nodes"),
        (missing, _) => format!("no quorum until {missing} more node(s) respond"),
    };

    let certificate =
        |status: &StatusResponse| certificate_end_ms(status).map_or("none".into(), |end| age(end - now_ms));
    let table = Table::new(&region.nodes)
        .column("NODE", |node| node.member.clone().unwrap_or_default().id)
        .column("ROLE", |node| match &node.status {
            Some(status) if status.drained => format!("{}, drained", status.role),
            Some(status) => status.role.clone(),
            None => "no answer".to_owned(),
        })
        .column("TERM", reported(|status| status.term))
        .column("LAST", reported(|status| status.last_log_index))
        .column("APPLIED", reported(|status| status.applied_index))
        .column("SNAPSHOT", reported(|status| status.snapshot_index))
        .column("LAG", reported(|status| lag(region, status)))
        .column("DISK FREE", reported(|status| bytes(status.disk_free_bytes)))
        .column("CERTIFICATE", reported(certificate))
        .column("AUDIT", reported(|status| status.audit.clone().unwrap_or_default().state))
        .column("SEAL", reported(|status| status.seal.clone().unwrap_or_default().state))
        .column("VERSION", reported(|status| status.version.clone()))
        .column("ADDRESS", |node| node.member.clone().unwrap_or_default().raft_address);
    let mut text = format!("Region {name}: leader {leader}, term {}; {survives}\n", region.term);
    text += &table.render();
    text += &format!("Last scheduled backup: {}\n", describe_backup(region, now_ms));
    for alarm in &region.alarms {
        let kind = if alarm.warning { " (warning)" } else { "" };
        text += &format!(
            "\n{}: {}{kind}\n  → {}\n",
            alarm.name,
            alarm.text,
            cx.typed.complete_quoted(&alarm.remedy, Audience::User)
        );
    }
    text
}

/// The time of the data in the latest backup that a node has taken, or that the Helm chart's
/// CronJob has reported.
fn last_backup_ms(region: &InspectRegionResponse) -> Option<i64> {
    let statuses = region.nodes.iter().flat_map(|node| &node.status);
    let times = statuses.flat_map(|it| [it.last_backup_ms, it.reported_backups.unwrap_or_default().last_ms]);
    times.max().filter(|time_ms| *time_ms > 0)
}

fn describe_backup(region: &InspectRegionResponse, now_ms: i64) -> String {
    let mut statuses = region.nodes.iter().flat_map(|node| &node.status);
    match last_backup_ms(region) {
        Some(time_ms) => format!("{} ago", span((now_ms - time_ms).max(0))),
        None if statuses.any(|status| status.reported_backups.is_some()) => "none is stored yet".to_owned(),
        None => {
            "unknown. In Kubernetes, the CronJob can report one only after the region's upgrade is finalized"
                .to_owned()
        }
    }
}

/// A note on the next step of an unfinished upgrade. It is no alarm: the region is healthy.
fn upgrade_note(name: &RegionName, region: &InspectRegionResponse) -> Option<String> {
    let statuses: Vec<_> = region.nodes.iter().flat_map(|node| &node.status).collect();
    let releases: BTreeSet<_> = statuses.iter().map(|status| status.version.as_str()).collect();
    if releases.len() > 1 {
        return Some(format!(
            "note: the nodes of {name} run different versions ({}). To continue the upgrade, see \
             /usr/share/doc/pi-secrets/operating/restarting.md",
            Vec::from_iter(releases).join(", ")
        ));
    }

    // A node that does not answer may run an older version. A node that lags behind reports an
    // older format of the region, or 0 before its first entry.
    let all_answer = statuses.len() == region.nodes.len();
    let in_use = statuses.iter().map(|status| status.region_log_format).max()?;
    let supported = statuses.iter().map(|status| status.log_format).min()?;
    (all_answer && region.leader_id != 0 && (1..supported).contains(&in_use)).then(|| {
        format!(
            "note: {name} still uses Raft log format {in_use}, although all its nodes support format \
             {supported}. To enable the new format: `pi cluster upgrade finalize -r {name}`. Afterwards you \
             cannot downgrade the nodes"
        )
    })
}

/// A column that shows a part of a node's status, or `-` if the node did not answer.
fn reported<T: ToString>(cell: impl Fn(&StatusResponse) -> T) -> impl Fn(&NodeReport) -> String {
    move |node| node.status.as_ref().map_or("-".to_owned(), |status| cell(status).to_string())
}

/// The number of entries by which a node trails the longest log in its region.
fn lag(region: &InspectRegionResponse, status: &StatusResponse) -> u64 {
    let longest = region.nodes.iter().flat_map(|node| &node.status).map(|status| status.last_log_index).max();
    longest.unwrap_or(0).saturating_sub(status.last_log_index)
}

/// The earliest expiry time of the node's certificates. `None` if the node uses plaintext.
fn certificate_end_ms(status: &StatusResponse) -> Option<i64> {
    (status.certificate_end_ms != 0).then_some(status.certificate_end_ms)
}

fn value((name, region): &(RegionName, InspectRegionResponse)) -> Value {
    json!({
        "region": name.as_str(),
        "healthy": region.alarms.is_empty(),
        "leader": region.leader_id,
        "term": region.term,
        "failureTolerance": region.failure_tolerance,
        "votersMissing": region.voters_missing,
        "answeredBy": region.answered_by,
        "lastBackup": last_backup_ms(region).map(timestamp),
        "nodes": Value::from_iter(region.nodes.iter().map(|node| node_value(region, node.clone()))),
        "alarms": Value::from_iter(region.alarms.iter().map(|alarm| json!({
            "name": alarm.name, "node": alarm.node_id, "text": alarm.text, "remedy": alarm.remedy, "warning": alarm.warning,
        }))),
    })
}

fn node_value(region: &InspectRegionResponse, node: NodeReport) -> Value {
    let member = node.member.unwrap_or_default();
    let mut value = json!({
        "id": member.id,
        "raftAddress": member.raft_address,
        "clientAddress": member.client_address,
        "voter": node.voter,
        "answers": node.status.is_some(),
    });

    let Some(status) = node.status else {
        // The reason why the node is unreachable.
        value["silence"] = json!(node.silence);
        return value;
    };

    value["role"] = json!(status.role);
    value["version"] = json!(status.version);
    value["logFormat"] = json!(status.log_format);
    value["regionLogFormat"] = json!(status.region_log_format);
    value["term"] = json!(status.term);
    value["lastLogIndex"] = json!(status.last_log_index);
    value["appliedIndex"] = json!(status.applied_index);
    value["snapshotIndex"] = json!(status.snapshot_index);
    value["lag"] = json!(lag(region, &status));
    value["diskFreeBytes"] = json!(status.disk_free_bytes);
    value["certificateEnd"] = json!(certificate_end_ms(&status).map(timestamp));
    value["audit"] = json!(status.audit.unwrap_or_default().state);
    value["seal"] = json!(status.seal.unwrap_or_default().state);
    value["drained"] = json!(status.drained);
    value
}
