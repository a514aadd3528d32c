//! Searches this node's audit trail for one page of a tenant's records, and converts them to what
//! the tenant may see. `operations::audit_search` decides when, and asks the other nodes.

use std::collections::HashMap;

use pi_audit::State;
use pi_audit::search::{self, Missing, Position, Query, Record, Resource};
use pi_proto::audit_rows::Findings;
use pi_proto::raft::v1::{AuditPosition, SearchAuditResponse};
use pi_proto::secrets::v1::audit_gap::Cause;
use pi_proto::secrets::v1::{AuditEvent, AuditGap, ListAuditRowsResponse};
use pi_runtime::time::now_ms;
use pi_state::{Fatal, Read, query};
use pi_transport::{AuditFilter, AuditSearch};
use pi_types::{Namespace, SecretName};

use super::Recorder;

/// Each page hashes the names of a tenant's secrets. This limit keeps that shorter than the search.
const NAMES_MAX: usize = 32_768;

/// The secrets whose records a search can name, by their hashes in this node's trail.
pub(crate) type KnownSecrets = HashMap<String, (Namespace, SecretName)>;

impl Recorder {
    /// Blocks while it reads the state. A search for one secret needs no names.
    pub(crate) fn known_secrets(
        &self,
        state: &dyn Read,
        filter: &AuditFilter,
    ) -> Result<KnownSecrets, Fatal> {
        if filter.secret().is_some() {
            return Ok(KnownSecrets::new());
        }
        let with_hash = |(namespace, name): (Namespace, SecretName)| {
            let hash = self.0.names.hashed(filter.tenant.as_str(), namespace.as_str(), name.as_str())?;
            Some((hash, (namespace, name)))
        };
        Ok(query::known_names(state, &filter.tenant, NAMES_MAX)?.into_iter().filter_map(with_hash).collect())
    }

    /// Blocks until the trail ends, or until `should_stop` returns true.
    pub(crate) fn search(
        &self,
        AuditSearch { filter, from, .. }: &AuditSearch,
        secrets: &KnownSecrets,
        should_stop: impl Fn() -> bool,
    ) -> SearchAuditResponse {
        let (node, status) = (self.0.node, self.0.trail.status());
        let Some(dir) = self.0.trail.dir() else { return unsearched(Cause::TrailOff, node) };
        let query = Query {
            dir,
            written: status.head.sequence,
            names: &self.0.names,
            tenant: filter.tenant.as_str(),
            secret: filter.secret(),
            since_ms: filter.since_ms,
            until_ms: filter.until_ms.unwrap_or(i64::MAX),
        };
        let AuditPosition { segment, offset, sequence, .. } = *from;

        let mut findings = Findings::default();
        let found = |mut record: Record<'_>| {
            let (time_ms, resource) = (record.time_ms, record.resource);
            let counted_refusals = std::mem::take(&mut record.detail.outcomes);
            let mut event = event_of(record);
            if query.secret.is_none() {
                name_secret(&mut event, resource, secrets);
            }
            if !selects(filter, &event) {
                return;
            }

            if counted_refusals.is_empty() {
                findings.add_record(&event, time_ms);
            }
            for (outcome, count) in counted_refusals {
                findings.add_counted(&AuditEvent { outcome, ..event.clone() }, count, time_ms);
            }
        };
        let searched = search::page(query, Position { segment, offset, sequence }, should_stop, found);
        let page = searched.unwrap_or_else(|error| {
            tracing::error!(%error, dir = %dir.display(), "cannot read the audit trail for a tenant's search");
            findings.add_gap(Cause::TrailUnreadable, node, now_ms());
            search::Page::default()
        });

        for (missing, until_ms) in page.missing {
            let cause = match missing {
                Missing::BeforeFirstStart | Missing::BeforeTrail => Cause::TrailBegins,
                Missing::Lost => Cause::RecordsLost,
                Missing::OtherKey => Cause::KeyChanged,
            };
            let is_first_start = missing == Missing::BeforeFirstStart;
            findings.extend_gap(AuditGap { cause: cause.into(), node_id: node, until_ms, is_first_start });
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
        target_access_key_id: record.resource.credential.to_owned(),
        outcome: record.outcome.to_owned(),
        generation: record.generation,
        purge: record.detail.purge,
        // Older records lack `dry_run`.
        dry_run: record.dry_run || record.outcome == "VALIDATED",
        ..AuditEvent::default()
    };

    // The credentials of kubelets and operators are not the tenant's, so it sees neither their
    // names nor their keys.
    let (kind, caller) = record.principal().split_once(':').unwrap_or((record.principal(), ""));
    let (owner, name) = caller.split_once('/').unwrap_or_default();
    match kind {
        "tenant" => (event.principal, event.access_key_id) = (name.to_owned(), record.access_key.to_owned()),
        "kubelet" => event.machine = owner.to_owned(),
        "operator" | "system" => {
            (event.principal, event.client_address) = (format!("<{kind}>"), String::new())
        }
        _ => {}
    }
    AuditEvent { workload: record.detail.workload, ..event }
}

fn name_secret(event: &mut AuditEvent, resource: Resource<'_>, secrets: &KnownSecrets) {
    match resource.secret.map(|hash| secrets.get(hash)) {
        Some(Some((namespace, name))) => {
            (event.namespace, event.name) = (namespace.to_string(), name.to_string())
        }
        Some(None) => event.is_secret_unknown = true,
        None => (event.namespace, event.name) = (resource.namespace.to_owned(), resource.name.to_owned()),
    }
}

/// Applies the parts of the filter that the search of the files has not applied.
fn selects(filter: &AuditFilter, event: &AuditEvent) -> bool {
    let AuditFilter { namespace, name, credential, .. } = filter;
    let is_caller = credential
        .as_ref()
        .is_none_or(|it| it.as_str() == event.principal || it.as_str() == event.access_key_id);
    let is_named = namespace.as_ref().is_none_or(|it| it.as_str() == event.namespace)
        && name.as_ref().is_none_or(|it| it.as_str() == event.name);
    // An unknown secret may have had the wanted namespace or name.
    is_caller && (is_named || event.is_secret_unknown || filter.secret().is_some())
}
