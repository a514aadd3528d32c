//! `pi.secrets.v1.Readers` lists who fetched a secret. It runs a whole search of the audit trails
//! (`audit_search`) within one request, and keeps each caller's last read.
//!
//! **Invariant:** a list reflects every read since its `complete_since_ms`.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use pi_proto::audit_rows::Findings;
use pi_proto::secrets::v1::audit_gap::Cause;
use pi_proto::secrets::v1::readers_server::Readers;
use pi_proto::secrets::v1::{
    AuditEvent, AuditRow, ListAuditRowsResponse, ListReadersRequest, ListReadersResponse, Reader,
};
use pi_state::{Reject, SecretMeta, query};
use pi_transport::AuditFilter;
use pi_types::Uid;
use pi_types::authorize::Action;
use prost::Message as _;
use tonic::Request;

use super::Operations;
use crate::core::{Call, Reply, serve};
use crate::validate::Target;
use crate::{Failure, Result};

/// How far back a request without `since_ms` looks.
const PERIOD_DEFAULT_MS: i64 = 7 * 24 * 3_600 * 1_000;
/// No further page begins with less time left before the deadline.
const PAGE_TIME_MIN: Duration = Duration::from_secs(1);
/// Stands for the uid of a deleted secret, which its records lack.
const DELETED: Uid = Uid::from_bytes([0; 16]);

#[tonic::async_trait]
impl Readers for Operations {
    async fn list_readers(&self, request: Request<ListReadersRequest>) -> Reply<ListReadersResponse> {
        serve!(self, request, Action::ListReaders, readers_of_region)
    }
}

impl Operations {
    async fn readers_of_region(
        &self,
        call: &mut Call,
        request: ListReadersRequest,
    ) -> Result<ListReadersResponse> {
        let Target { namespace, name } = Target::read(&request.namespace, &request.name)?;
        call.about_secret(&namespace, &name);
        let since_ms = match request.since_ms {
            0 => self.core.clock().now_ms() - PERIOD_DEFAULT_MS,
            since_ms => since_ms,
        };
        let filter =
            AuditFilter::of_secret(call.tenant()?.clone(), namespace.clone(), name.clone(), since_ms);
        let found = self.search_until_deadline(call, &filter).await?;

        // The secret is read last, so that no read in the list is of a later generation.
        let view = self.core.view(call).await?;
        let secret = query::get(&*view, &filter.tenant, &namespace, &name)?;
        drop(view);

        let list = list_of(&found, secret.as_ref(), since_ms);
        // An empty list would make a mistyped name look like an unused secret.
        if secret.is_none() && list.readers.is_empty() {
            return Err(Failure::Rejected(Reject::NotFound));
        }
        self.core.wait_to_send_report(call, list).await
    }

    /// Adds up the pages of a search. A node that does not finish in time counts as not answering.
    async fn search_until_deadline(
        &self,
        call: &mut Call,
        filter: &AuditFilter,
    ) -> Result<ListAuditRowsResponse> {
        let (mut findings, mut resumed) = (Findings::default(), None);
        loop {
            let (page, unfinished) = self.search_region(call, filter, resumed).await?;
            findings.add_page(page);
            if unfinished.is_empty() || Instant::now() + PAGE_TIME_MIN > call.deadline {
                for node in unfinished.into_keys() {
                    findings.add_gap(Cause::NoAnswer, node, self.core.clock().now_ms());
                }
                return Ok(findings.into_page());
            }
            resumed = Some(unfinished);
        }
    }
}

fn list_of(found: &ListAuditRowsResponse, secret: Option<&SecretMeta>, since_ms: i64) -> ListReadersResponse {
    let mut list = ListReadersResponse {
        readers: last_reads(&found.rows, secret),
        complete_since_ms: since_ms,
        unanswered_nodes: Vec::new(),
        uid: secret.map(|it| it.uid.to_string()).unwrap_or_default(),
        generation: secret.map_or(0, |it| it.generation),
    };

    for gap in &found.gaps {
        match gap.cause() {
            Cause::NoAnswer | Cause::TrailOff | Cause::TrailUnreadable => {
                list.unanswered_nodes.push(gap.node_id)
            }
            // A node that cannot write its trail serves no reads.
            Cause::TrailFailing => {}
            _ => list.complete_since_ms = list.complete_since_ms.max(gap.until_ms.saturating_add(1)),
        }
    }
    if !list.unanswered_nodes.is_empty() {
        list.complete_since_ms = 0;
    }
    list
}

/// The last read of each caller and method. `rows` must have the latest first.
fn last_reads(rows: &[AuditRow], secret: Option<&SecretMeta>) -> Vec<Reader> {
    let with_outcome = |outcome: &'static str| {
        rows.iter().filter_map(move |row| Some((row, row.event.as_ref().filter(|it| it.outcome == outcome)?)))
    };
    // Each record `WITHHELD` takes back an equal record `OK`.
    let key = |event: &AuditEvent| AuditEvent { outcome: String::new(), ..event.clone() }.encode_to_vec();
    let withheld: HashMap<_, _> =
        with_outcome("WITHHELD").map(|(row, event)| (key(event), row.count)).collect();
    let sent =
        with_outcome("OK").filter(|(row, event)| withheld.get(&key(event)).is_none_or(|it| *it < row.count));

    let mut seen = BTreeSet::new();
    sent.filter(|(_, event)| {
        seen.insert([&event.principal, &event.access_key_id, &event.machine, &event.action])
    })
    .filter_map(|(row, event)| reader_of(event, row.last_time_ms, secret))
    .collect()
}

/// `None` if the event is no read.
fn reader_of(event: &AuditEvent, time_ms: i64, secret: Option<&SecretMeta>) -> Option<Reader> {
    let methods = [(Action::AccessSecret, "Access"), (Action::AccessImage, "AccessImage")];
    let (_, method) = methods.into_iter().find(|(action, _)| action.record_name() == event.action)?;
    // An earlier secret of the same name had the same generations.
    let read = secret.filter(|it| time_ms >= it.create_time_ms && event.generation <= it.generation);
    Some(Reader {
        principal: event.principal.clone(),
        access_key_id: event.access_key_id.clone(),
        machine: event.machine.clone(),
        method: method.to_owned(),
        uid: read.map_or(DELETED, |it| it.uid).to_string(),
        generation: event.generation,
        time_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_that_was_withheld_is_no_read() {
        let mut findings = Findings::default();
        let records = [(1, "OK"), (1, "WITHHELD"), (1, "OK"), (2, "OK"), (2, "WITHHELD")];
        for (time_ms, (generation, outcome)) in (1..).zip(records) {
            let (action, outcome) = ("access_secret".into(), outcome.into());
            findings
                .add_record(&AuditEvent { action, outcome, generation, ..AuditEvent::default() }, time_ms);
        }

        let [reader] = last_reads(&findings.into_page().rows, None).try_into().unwrap();
        assert_eq!((reader.generation, reader.time_ms), (1, 3));
    }
}
