//! Answers the operational requests of peers. `routes.rs` has already checked the sender.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1 as pb;
use pi_raft::types::NodeId;
use pi_types::{Invalid, Namespace, PrincipalName, SecretName, TenantId};
use tokio::sync::mpsc;

use crate::error::Error;
use crate::local::{IncomingData, LocalNode};
use crate::network::Network;

/// How long this node waits for a status that it is to forward.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The service for requests outside consensus.
pub struct Operations {
    /// Executes the requests.
    pub handler: Arc<dyn OperationsHandler>,
    /// Fetches the statuses that this node forwards.
    pub network: Network,
    /// Receives followers' last audit records. If it is full, the follower reports again later.
    pub audit_heads: mpsc::Sender<ReportedHead>,
}

/// The node's side of operational requests. The methods run on the async runtime and must not
/// block.
pub trait OperationsHandler: Send + Sync + 'static {
    /// The node's status, or why it cannot be read.
    fn status(&self, detail: StatusDetail) -> Result<StatusResponse, String>;

    /// Whether the last probe of the link to `peer` has failed.
    fn is_link_down(&self, peer: NodeId) -> bool;

    /// `host:port` of the node's client listener.
    fn client_address(&self) -> String;

    /// The machine's clock, in milliseconds since the Unix epoch.
    fn clock_ms(&self) -> i64;

    /// Prepares the node for being stopped, until it is restarted or undrained.
    fn drain(&self);

    /// Puts the node back into service.
    fn undrain(&self);

    /// Searches one page of this node's audit trail. Dropping the future stops the search.
    fn search_audit(&self, search: AuditSearch) -> BoxFuture<'_, pb::SearchAuditResponse>;

    /// Checks that the disk has room for a peer's data. The error describes the free space.
    fn has_room(&self, data: IncomingData) -> Result<(), String>;
}

/// How much of a node's status is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusDetail {
    /// Only the node's health. It uses the heartbeats' connection, so it arrives whenever they do.
    Brief,
    /// Everything.
    Full,
}

fn detail_of(is_brief: bool) -> StatusDetail {
    if is_brief { StatusDetail::Brief } else { StatusDetail::Full }
}

/// Selects records of a tenant, as `pi.secrets.v1.ListTenantAuditRowsRequest` describes.
#[derive(Clone, Debug)]
pub struct AuditFilter {
    /// The owner of the records.
    pub tenant: TenantId,
    /// The namespace of the records' secrets.
    pub namespace: Option<Namespace>,
    /// The name of the records' secrets.
    pub name: Option<SecretName>,
    /// The caller's name or access key.
    pub credential: Option<PrincipalName>,
    /// Earlier records are left out. In milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// Records from this time on are left out.
    pub until_ms: Option<i64>,
}

impl AuditFilter {
    /// Selects the records of one secret.
    pub fn of_secret(tenant: TenantId, namespace: Namespace, name: SecretName, since_ms: i64) -> Self {
        Self {
            tenant,
            namespace: Some(namespace),
            name: Some(name),
            credential: None,
            since_ms,
            until_ms: None,
        }
    }

    /// The namespace and the name, if the filter selects only one secret.
    pub fn secret(&self) -> Option<(&str, &str)> {
        Some((self.namespace.as_ref()?.as_str(), self.name.as_ref()?.as_str()))
    }
}

/// One page of a search in one node's audit trail.
#[derive(Clone, Debug)]
pub struct AuditSearch {
    /// The records that are wanted.
    pub filter: AuditFilter,
    /// Where the previous page has ended.
    pub from: pb::AuditPosition,
    /// How long the sender waits for the answer.
    pub limit: Duration,
}

/// The last record of a peer's audit trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedHead {
    /// The peer.
    pub node_id: NodeId,
    /// The record's number.
    pub sequence: u64,
    /// The record's hash.
    pub hash: [u8; 32],
}

impl Operations {
    pub(crate) fn identify(&self, node: &LocalNode) -> pb::IdentifyResponse {
        pb::IdentifyResponse {
            store: node.identity.store.to_wire(),
            formed: node.metrics(|now| now.membership_config.membership().nodes().next().is_some()),
            time_ms: self.handler.clock_ms(),
            client_address: self.handler.client_address(),
            log_format: pi_raft::codec::command_format(),
        }
    }

    /// Answers non-members too, because this node knows no members while it is joining.
    pub(crate) fn status(&self, request: &pb::GetStatusRequest) -> Result<StatusResponse, Error> {
        self.handler.status(detail_of(request.brief)).map_err(Error::Stopped)
    }

    /// Calls only members, at the addresses in this node's own membership.
    pub(crate) async fn forward_status(
        &self,
        node: &LocalNode,
        request: &pb::ForwardStatusRequest,
    ) -> Result<StatusResponse, Error> {
        let id = request.node_id;
        let member = node.metrics(|now| now.membership_config.membership().get_node(&id).cloned());
        let Some(member) = member else { return Err(Error::Unreached(id)) };
        if self.handler.is_link_down(id) {
            return Err(Error::Unreached(id));
        }

        let status = self.network.status(id, &member, detail_of(request.brief), FORWARD_TIMEOUT).await;
        status.map_err(|_| Error::Unreached(id))
    }

    /// Drains or undrains this node. Only members may ask, not a node that waits to join.
    pub(crate) fn change_drain(
        &self,
        node: &LocalNode,
        from: NodeId,
        change: fn(&dyn OperationsHandler),
    ) -> Result<pb::DrainResponse, Error> {
        if node.store_of_member(from).is_none() {
            let text = format!("node {from} is not a member of this region, so its drain request is refused");
            return Err(Error::WrongPeer(text));
        }
        change(&*self.handler);
        Ok(pb::DrainResponse {})
    }

    /// Only members may ask, because the answer is a tenant's data.
    pub(crate) async fn search_audit(
        &self,
        node: &LocalNode,
        from: NodeId,
        request: &pb::SearchAuditRequest,
    ) -> Result<pb::SearchAuditResponse, Error> {
        if node.store_of_member(from).is_none() {
            return Err(Error::WrongPeer(format!("node {from} is not a member of this region")));
        }
        let search = AuditSearch {
            filter: filter_of(request)
                .map_err(|invalid| Error::malformed("audit search", invalid.to_string()))?,
            from: request.from.unwrap_or_default(),
            limit: Duration::from_millis(request.timeout_ms),
        };
        Ok(self.handler.search_audit(search).await)
    }

    /// A node can report only its own head.
    pub(crate) fn report_audit_head(
        &self,
        from: NodeId,
        head: &pb::ReportAuditHeadRequest,
    ) -> Result<pb::ReportAuditHeadResponse, Error> {
        let hash = head.hash.as_ref().try_into().map_err(|_| {
            Error::malformed(
                "audit head",
                format!("expected a 32-byte hash, but got {} bytes", head.hash.len()),
            )
        })?;
        _ = self.audit_heads.try_send(ReportedHead { node_id: from, sequence: head.sequence, hash });
        Ok(pb::ReportAuditHeadResponse {})
    }
}

fn filter_of(request: &pb::SearchAuditRequest) -> Result<AuditFilter, Invalid> {
    fn optional<T: FromStr<Err = Invalid>>(text: &str) -> Result<Option<T>, Invalid> {
        (!text.is_empty()).then(|| text.parse()).transpose()
    }

    Ok(AuditFilter {
        tenant: request.tenant.parse()?,
        namespace: optional(&request.namespace)?,
        name: optional(&request.name)?,
        credential: optional(&request.credential)?,
        since_ms: request.since_ms,
        until_ms: request.until_ms,
    })
}
