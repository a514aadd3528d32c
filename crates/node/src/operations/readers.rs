//! `pi.secrets.v1.Readers` lists who fetched a secret. It merges each node's `core::readers`.
//!
//! Only a leader serves reads, but any node may have led before, so all are asked.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_proto::secrets::v1::readers_server::Readers;
use pi_proto::secrets::v1::{ListReadersRequest, ListReadersResponse, Reader};
use pi_raft::{Member, NodeId};
use pi_state::{Reject, query};
use pi_transport::SecretPath;
use pi_types::authorize::Action;
use tonic::Request;

use super::Operations;
use crate::core::readers::TENANT_ROWS_MAX;
use crate::core::{Call, Core, Reply, serve};
use crate::validate::Target;
use crate::{Failure, Result};

/// How long a peer may take to answer. It gets at most half of the request's remaining time.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a node checks whether another one left the region.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);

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
        let view = self.core.view(call).await?;
        let present = query::get(&*view, call.tenant()?, &namespace, &name)?;
        drop(view);

        // Ask all nodes, because each remembers only the reads that it served.
        let secret = SecretPath { tenant: call.tenant()?.clone(), namespace, name };
        let limit = PEER_TIMEOUT.min(call.deadline.saturating_duration_since(Instant::now()) / 2);
        let members = self.core.replica().members();
        let asked = members.nodes.iter().map(|(id, member)| self.ask_readers(*id, member, &secret, limit));
        let mut merged = merge(join_all(asked).await);

        match present {
            Some(meta) => {
                merged.uid = meta.uid.to_string();
                merged.generation = meta.generation;
            }
            // An empty list would make a mistyped name look like an unused secret.
            None if merged.readers.is_empty() => return Err(Failure::Rejected(Reject::NotFound)),
            None => {}
        }
        self.core.wait_to_send_report(call, merged).await
    }

    /// One node's list, or the node's id if it does not answer.
    async fn ask_readers(
        &self,
        id: NodeId,
        member: &Member,
        secret: &SecretPath,
        limit: Duration,
    ) -> Result<ListReadersResponse, NodeId> {
        if id == self.core.node_id() {
            return Ok(self.own_readers(secret));
        }
        self.network.readers(id, member, secret, limit).await.map_err(|_| id)
    }

    pub(super) fn own_readers(&self, secret: &SecretPath) -> ListReadersResponse {
        check_members(&self.core);
        self.core.readers().list(&secret.tenant, &secret.namespace, &secret.name)
    }
}

/// Notes when a node leaves the region, because its reads are lost and lists are complete only from
/// then on. Otherwise the next list would have to assume that the node has only just left.
pub(crate) async fn follow_members(core: Arc<Core>) -> anyhow::Result<()> {
    loop {
        check_members(&core);
        tokio::time::sleep_until(core.ticks().next(MEMBERS_EVERY)).await;
    }
}

fn check_members(core: &Core) {
    let members = core.replica().members().nodes.keys().copied().collect();
    core.readers().follow_members(members, core.clock().now_ms());
}

fn merge(answers: Vec<Result<ListReadersResponse, NodeId>>) -> ListReadersResponse {
    let mut merged = ListReadersResponse::default();
    for answer in answers {
        match answer {
            Ok(list) => {
                merged.readers.extend(list.readers);
                merged.complete_since_ms = merged.complete_since_ms.max(list.complete_since_ms);
            }
            Err(node) => merged.unanswered_nodes.push(node),
        }
    }

    // Keep each reader's latest read.
    let who = |reader: &Reader| {
        [&reader.principal, &reader.access_key_id, &reader.machine, &reader.method].map(String::clone)
    };
    let mut seen = BTreeSet::new();
    merged.readers.sort_by_cached_key(|reader| (Reverse((reader.time_ms, reader.generation)), who(reader)));
    merged.readers.retain(|reader| seen.insert(who(reader)));

    // The list is complete only after the newest read that does not fit, and only if every node
    // answered.
    if let Some(dropped) = merged.readers.get(TENANT_ROWS_MAX) {
        merged.complete_since_ms = merged.complete_since_ms.max(dropped.time_ms.saturating_add(1));
        merged.readers.truncate(TENANT_ROWS_MAX);
    }
    if !merged.unanswered_nodes.is_empty() {
        merged.complete_since_ms = 0;
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_machines(machines: std::ops::Range<usize>, complete_since_ms: i64) -> ListReadersResponse {
        let reader =
            |it: usize| Reader { machine: format!("m{it}"), time_ms: it as i64, ..Reader::default() };
        ListReadersResponse {
            readers: machines.map(reader).collect(),
            complete_since_ms,
            ..Default::default()
        }
    }

    #[test]
    fn a_merged_list_is_bounded_and_complete_only_since_what_it_drops() {
        let end = TENANT_ROWS_MAX + 100;
        let merged = merge(vec![Ok(of_machines(0..3_000, 5)), Ok(of_machines(2_000..end, 7))]);
        assert_eq!((merged.readers.len(), merged.complete_since_ms), (TENANT_ROWS_MAX, 100));
        assert_eq!(merged.readers[0].time_ms, end as i64 - 1);
    }
}
