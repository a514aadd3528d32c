//! `pi.secrets.v1.Audit`: a tenant's search of the audit trails of all nodes.
//!
//! For each page, the leader asks every node that has not finished to search for about a second.
//! The page token has each node's position, so a search survives a change of the leader, and ends
//! when its caller stops asking. A node runs one search at a time, and tenants take turns.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_proto::audit_rows::Findings;
use pi_proto::raft::v1::{AuditPageToken, AuditPosition, SearchAuditResponse};
use pi_proto::secrets::v1::audit_gap::Cause;
use pi_proto::secrets::v1::audit_server::Audit;
use pi_proto::secrets::v1::{ListAuditRowsRequest, ListAuditRowsResponse, ListTenantAuditRowsRequest};
use pi_raft::{Member, NodeId};
use pi_runtime::tasks::on_thread;
use pi_runtime::time::millis;
use pi_state::{Header, query};
use pi_transport::{AuditFilter, AuditSearch};
use pi_types::TenantId;
use pi_types::authorize::Action;
use pi_types::shares::Holder;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Request;

use super::Operations;
use crate::audit::search::unsearched;
use crate::core::{Call, Reply, View, serve};
use crate::validate::{Target, validated};
use crate::{Failure, Result};

/// The most time that a node gets for a page. It may wait for its turn for half of its time, and
/// then searches for a quarter.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// After this many consecutive pages without a turn, a node counts as not answering.
const WAITS_MAX: u32 = 20;
/// Enough for the positions of far more nodes than a region can have.
const TOKEN_BYTES_MAX: usize = 4_096;
/// The most nodes from before a restore that a search names. Ids can have large gaps.
const EARLIER_NODES_MAX: usize = 32;

/// The next position of each node that has not finished.
pub(super) type Positions = BTreeMap<NodeId, AuditPosition>;

#[tonic::async_trait]
impl Audit for Operations {
    async fn list_audit_rows(&self, request: Request<ListAuditRowsRequest>) -> Reply<ListAuditRowsResponse> {
        serve!(self, request, Action::SearchAudit, search_secret)
    }

    async fn list_tenant_audit_rows(
        &self,
        request: Request<ListTenantAuditRowsRequest>,
    ) -> Reply<ListAuditRowsResponse> {
        serve!(self, request, Action::SearchAudit, search_tenant)
    }
}

impl Operations {
    async fn search_secret(
        &self,
        call: &mut Call,
        request: ListAuditRowsRequest,
    ) -> Result<ListAuditRowsResponse> {
        let Target { namespace, name } = Target::read(&request.namespace, &request.name)?;
        call.about_secret(&namespace, &name);
        let filter = AuditFilter::of_secret(call.tenant()?.clone(), namespace, name, request.since_ms);
        self.answer_search(call, &filter, &request.page_token).await
    }

    async fn search_tenant(
        &self,
        call: &mut Call,
        request: ListTenantAuditRowsRequest,
    ) -> Result<ListAuditRowsResponse> {
        let filter = read_filter(call.tenant()?, &request)?;
        self.answer_search(call, &filter, &request.page_token).await
    }

    async fn answer_search(
        &self,
        call: &mut Call,
        filter: &AuditFilter,
        page_token: &[u8],
    ) -> Result<ListAuditRowsResponse> {
        let (page, positions) = self.search_region(call, filter, read_token(page_token)?).await?;
        let next_page_token = AuditPageToken { positions }.encode_to_vec();
        self.core.wait_to_send_report(call, ListAuditRowsResponse { next_page_token, ..page }).await
    }

    /// Searches the trails of all nodes for one page, which has no token.
    pub(super) async fn search_region(
        &self,
        call: &mut Call,
        filter: &AuditFilter,
        resumed: Option<Positions>,
    ) -> Result<(ListAuditRowsResponse, Positions)> {
        let view = self.core.view(call).await?;
        let members = self.core.replica().members().nodes;
        let mut findings = self.gaps_of_region(&view, &members, filter.since_ms)?;
        drop(view);

        let positions =
            resumed.unwrap_or_else(|| members.keys().map(|id| (*id, Default::default())).collect());
        let limit = NODE_TIMEOUT.min(call.deadline.saturating_duration_since(Instant::now()) * 4 / 5);
        let asked = positions.iter().map(|(id, from)| {
            let search = AuditSearch { filter: filter.clone(), from: *from, limit };
            self.ask_to_search(*id, members.get(id), search)
        });

        let mut unfinished = Positions::new();
        let (mut searched_bytes, mut remaining_bytes) = (0, 0);
        for (id, answer) in positions.keys().zip(join_all(asked).await) {
            let page = answer.page.unwrap_or_default();
            searched_bytes = page.searched_bytes.saturating_add(searched_bytes);
            remaining_bytes = page.remaining_bytes.saturating_add(remaining_bytes);
            findings.add_page(page);
            unfinished.extend(answer.next.map(|next| (*id, next)));
        }
        Ok((ListAuditRowsResponse { searched_bytes, remaining_bytes, ..findings.into_page() }, unfinished))
    }

    /// The gaps that nodes have left which are no longer members.
    fn gaps_of_region(
        &self,
        view: &View,
        members: &BTreeMap<NodeId, Member>,
        since_ms: i64,
    ) -> Result<Findings> {
        let mut findings = Findings::default();
        let now_ms = self.core.clock().now_ms();

        // A node anchors each new record within one interval.
        let heads = query::audit_heads(&**view)?;
        for head in &heads {
            let until_ms = head.time_ms.saturating_add_unsigned(millis(self.anchor_every)).min(now_ms);
            if !members.contains_key(&head.node_id) && until_ms >= since_ms {
                findings.add_gap(Cause::NodeRemoved, head.node_id, until_ms);
            }
        }

        // The state lacks the time of a restore or a recovery. The trails of new nodes begin after
        // it. Until such nodes have joined, the start of this process is the best bound.
        if Header::read(&**view)?.revision_base > 0 {
            let is_alone = members.len() == 1 || self.core.replica().awaits_voters();
            let until_ms =
                if is_alone { now_ms.saturating_sub_unsigned(millis(self.started.elapsed())) } else { 0 };

            // A restore deletes the heads, and its backup lacks the nodes that joined later. But
            // ids only grow, so the earlier nodes have the ids that nothing else accounts for.
            let ids = query::node_ids(&**view)?;
            let is_earlier = |id: &NodeId| {
                !members.contains_key(id)
                    && !ids.reserved.contains(id)
                    && heads.iter().all(|head| head.node_id != *id)
            };
            let earlier = Vec::from_iter((1..=ids.highest).rev().filter(is_earlier).take(EARLIER_NODES_MAX));
            for id in if earlier.is_empty() { vec![0] } else { earlier } {
                findings.add_gap(Cause::RegionRestored, id, until_ms);
            }
        }
        Ok(findings)
    }

    async fn ask_to_search(
        &self,
        id: NodeId,
        member: Option<&Member>,
        search: AuditSearch,
    ) -> SearchAuditResponse {
        let Some(member) = member else { return unsearched(Cause::NodeRemoved, id) };
        let answer = if id == self.core.node_id() {
            timeout(search.limit, self.search_own_trail(search)).await.map_err(|_| Cause::NoAnswer)
        } else {
            self.network.search_audit(id, member, &search).await.map_err(|_| Cause::NoAnswer)
        };
        answer.unwrap_or_else(|cause| unsearched(cause, id))
    }

    /// One page of this node's trail. It is empty if other searches have kept the node busy.
    pub(super) async fn search_own_trail(&self, search: AuditSearch) -> SearchAuditResponse {
        let (node, recorder) = (self.core.node_id(), self.local.audit.clone());
        let limit = search.limit.min(NODE_TIMEOUT);
        let deadline = Instant::now() + limit;
        // A change is answered before its record is written, and its caller may search right away.
        _ = timeout(limit / 8, recorder.trail().catch_up()).await;

        let AuditFilter { tenant, namespace, .. } = &search.filter;
        let holder = Holder::for_namespace(tenant.clone(), namespace.clone().unwrap_or_default());
        let Some(permit) = self.core.wait_to_search(holder, deadline).await else {
            if search.from.waits >= WAITS_MAX {
                return unsearched(Cause::NoAnswer, node);
            }
            let next = AuditPosition { waits: search.from.waits + 1, ..search.from };
            return SearchAuditResponse { page: None, next: Some(next) };
        };

        // If the caller leaves, this future is dropped, which closes the channel.
        let (caller, _waiting) = oneshot::channel::<()>();
        let state = self.core.replica().read_stale();
        let searched = on_thread(move || {
            let _permit = permit;
            pi_audit::search::lower_thread_priority();
            let secrets = recorder.known_secrets(&*state, &search.filter)?;
            drop(state);

            let stop_at = Instant::now() + limit / 4;
            anyhow::Ok(recorder.search(&search, &secrets, || caller.is_closed() || Instant::now() >= stop_at))
        });
        searched.await.map_err(anyhow::Error::from).flatten().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot search the audit trail for a tenant");
            unsearched(Cause::NoAnswer, node)
        })
    }
}

fn read_filter(tenant: &TenantId, request: &ListTenantAuditRowsRequest) -> Result<AuditFilter> {
    let ListTenantAuditRowsRequest { namespace, name, credential, since_ms, until_ms, .. } = request;
    validated(|fields| {
        if until_ms.is_some_and(|until_ms| until_ms <= *since_ms) {
            fields.refuse("until_ms", "must be later than `since_ms`");
        }
        let credential = match credential.split_once(':') {
            None if credential.is_empty() => None,
            None => fields.named("credential", credential),
            Some((owner, name)) if owner == tenant.as_str() => fields.named("credential", name),
            Some(_) => {
                fields.refuse("credential", format!("must be a credential of your own tenant, {tenant}"));
                None
            }
        };

        let (namespace, name) = (fields.optional(namespace), fields.optional(name));
        Some(AuditFilter {
            tenant: tenant.clone(),
            namespace,
            name,
            credential,
            since_ms: *since_ms,
            until_ms: *until_ms,
        })
    })
}

/// `None` for the first page. A forged token only moves the start of its caller's own search.
fn read_token(token: &[u8]) -> Result<Option<Positions>> {
    if token.is_empty() {
        return Ok(None);
    }
    let decoded = (token.len() <= TOKEN_BYTES_MAX).then(|| AuditPageToken::decode(token).ok()).flatten();
    let positions = decoded.map(|token| token.positions).filter(|positions| !positions.is_empty());
    let rule = "must be empty, or the `next_page_token` of the previous page";
    positions.map(Some).ok_or_else(|| Failure::invalid("page_token", rule))
}
