//! Searches this node's audit trail for one page of a secret's records, and converts them to what a
//! tenant may see. `operations::audit_search` decides when, and asks the other nodes.

use pi_audit::State;
use pi_audit::search::{self, Missing, Position, Query, Record};
use pi_proto::audit_rows::Findings;
use pi_proto::raft::v1::{AuditPosition, SearchAuditResponse};
use pi_proto::secrets::v1::audit_gap::Cause;
use pi_proto::secrets::v1::{AuditEvent, ListAuditRowsResponse};
use pi_runtime::time::now_ms;
use pi_transport::AuditSearch;

use super::Recorder;

impl Recorder {
    /// Blocks until the trail ends, or until `should_stop` returns true.
    pub(crate) fn search(&self, search: &AuditSearch, should_stop: impl Fn() -> bool) -> SearchAuditResponse {
        let (node, status) = (self.0.node, self.0.trail.status());
        let Some(dir) = self.0.trail.dir() else { return unsearched(Cause::TrailOff, node) };
        let query = Query {
            dir,
            written: status.head.sequence,
            names: &self.0.names,
            tenant: search.secret.tenant.as_str(),
            namespace: search.secret.namespace.as_str(),
            name: search.secret.name.as_str(),
            since_ms: search.since_ms,
        };
        let AuditPosition { segment, offset, sequence, .. } = search.from;

        let mut findings = Findings::default();
        let found = |record: Record<'_>| {
            let time_ms = record.time_ms;
            findings.add_record(&event_of(record), time_ms);
        };
        let searched = search::page(query, Position { segment, offset, sequence }, should_stop, found);
        let page = searched.unwrap_or_else(|error| {
            tracing::error!(%error, dir = %dir.display(), "cannot read the audit trail for a tenant's search");
            findings.add_gap(Cause::TrailUnreadable, node, now_ms());
            search::Page::default()
        });

        for (missing, until_ms) in page.missing {
            let cause = match missing {
                Missing::BeforeTrail => Cause::TrailBegins,
                Missing::Lost => Cause::RecordsLost,
                Missing::OtherKey => Cause::KeyChanged,
            };
            findings.add_gap(cause, node, until_ms);
        }
        if matches!(status.state, State::Failing { .. }) {
            findings.add_gap(Cause::TrailFailing, node, now_ms());
        }

        let search::Page { next, searched_bytes, remaining_bytes, .. } = page;
        let to_wire =
            |Position { segment, offset, sequence }| AuditPosition { segment, offset, sequence, waits: 0 };
        SearchAuditResponse {
            page: Some(ListAuditRowsResponse { searched_bytes, remaining_bytes, ..findings.into_page() }),
            next: next.map(to_wire),
        }
    }
}

/// The last page of a node whose trail cannot be searched.
pub(crate) fn unsearched(cause: Cause, node: u64) -> SearchAuditResponse {
    let mut findings = Findings::default();
    findings.add_gap(cause, node, now_ms());
    SearchAuditResponse { page: Some(findings.into_page()), next: None }
}

fn event_of(record: Record<'_>) -> AuditEvent {
    let mut event = AuditEvent {
        action: record.action.to_owned(),
        client_address: record.client.to_owned(),
        outcome: record.outcome.to_owned(),
        generation: record.generation,
        purge: record.detail.purge,
        // Older records lack `dry_run`.
        dry_run: record.dry_run || record.outcome == "VALIDATED",
        ..AuditEvent::default()
    };

    // A kubelet's credential belongs to the operators, so a tenant sees only its machine.
    let (owner, name) = record.principal().split_once('/').unwrap_or_default();
    match owner.strip_prefix("kubelet:") {
        Some(machine) => event.machine = machine.to_owned(),
        None => (event.principal, event.access_key_id) = (name.to_owned(), record.access_key.to_owned()),
    }
    AuditEvent { workload: record.detail.workload, ..event }
}
