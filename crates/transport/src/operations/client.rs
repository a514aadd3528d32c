//! Sends operational requests to peers, mostly over the connections that Raft uses for appends.

use std::time::Duration;

use openraft::network::RPCTypes;
use pi_net::dns;
use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1 as pb;
use pi_raft::types::{Member, NodeId, StoreId};

use super::service::{AuditSearch, ReportedHead, StatusDetail};
use crate::channel::Purpose;
use crate::network::Network;
use crate::peer::{NoAnswer, Peer, with_causes};

const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// Makes a probe as large as a jumbo frame, so that it finds a link that loses large packets.
static PADDING: [u8; 9_216] = [0; 9_216];

/// A node's description of itself, which it gives even before it is a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// The id of the node's data directory.
    pub store: StoreId,
    /// Whether the node already belongs to a group.
    pub formed: bool,
    /// `host:port` of the node's client listener; empty if the node does not tell.
    pub client_address: String,
    /// The latest command format that the node reads.
    pub log_format: u32,
}

/// A peer refused a request, or did not answer in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct PeerError {
    /// One of `pi_proto::reason` if the peer refused; `None` if it was not reached.
    pub reason: Option<String>,
    /// The message for operators.
    pub text: String,
}

impl PeerError {
    /// The node whose data directory was replaced, if the peer refused for that reason. It is
    /// either the peer or this node.
    pub fn node_with_other_store(&self) -> Option<NodeId> {
        let is_other_store = self.reason.as_deref() == Some(pi_proto::reason::OTHER_STORE);
        if is_other_store { crate::identity::node_with_other_store(&self.text) } else { None }
    }

    /// Whether the peer refused because it belongs to another Raft group. The text then blames the
    /// node of the older group, which is right only if the newer group was restored from it.
    pub fn is_other_group(&self) -> bool {
        self.reason.as_deref() == Some(pi_proto::reason::OTHER_GROUP)
    }
}

impl From<NoAnswer> for PeerError {
    fn from(failure: NoAnswer) -> Self {
        let reason = failure_reason(&failure);
        let text = match failure {
            NoAnswer::NotSent(error) => error.to_string(),
            NoAnswer::Status(status) => with_causes(&status),
            NoAnswer::Timeout(limit) => format!("no response within {limit:?}"),
        };
        Self { reason, text }
    }
}

fn failure_reason(failure: &NoAnswer) -> Option<String> {
    let NoAnswer::Status(status) = failure else { return None };
    pi_proto::status::decode(status).reason
}

impl Network {
    /// Identifies the node at `member`'s address, within two seconds after its name is looked up.
    pub async fn identify(&self, target: NodeId, member: &Member) -> Result<PeerInfo, PeerError> {
        dns::wait_for(&member.raft_address).await;
        peer_info(call_identify(self.peer(target, member, Purpose::Append)).await?)
    }

    /// Identifies a peer at a new address, without disturbing the connections to its present one.
    pub async fn probe(&self, target: NodeId, member: &Member) -> Result<PeerInfo, PeerError> {
        dns::wait_for(&member.raft_address).await;
        peer_info(call_identify(self.peer(target, member, Purpose::Probe)).await?)
    }

    /// Whether the server at `member`'s Raft address treats this node as a client listener does:
    /// with TLS it closes the connection, and without TLS it does not know the method. A closed
    /// port also counts with TLS, so the caller must have connected to the address before.
    pub async fn is_turned_away(&self, target: NodeId, member: &Member) -> bool {
        let peer = self.peer(target, member, Purpose::Probe);
        let request = pb::IdentifyRequest { peer: Some(peer.header()), ..Default::default() };
        let answer = peer.call(IDENTIFY_TIMEOUT, async |mut client| client.identify(request).await).await;
        let Err(NoAnswer::Status(status)) = answer else { return false };

        let is_cut_off = pi_proto::status::decode(&status).reason.is_none();
        status.code() == tonic::Code::Unimplemented || (is_cut_off && peer.channels.uses_tls())
    }

    /// A peer's clock during this call, in milliseconds since the Unix epoch. `None` if the peer
    /// does not tell.
    pub async fn time_ms(&self, target: NodeId, member: &Member) -> Result<Option<i64>, String> {
        let answer = call_identify(self.peer(target, member, Purpose::Append)).await;
        let answer = answer.map_err(|error| error.text)?;
        Ok(Some(answer.time_ms).filter(|time_ms| *time_ms != 0))
    }

    /// Sends a peer a large request that it answers from memory.
    pub async fn probe_link(
        &self,
        target: NodeId,
        member: &Member,
        limit: Duration,
    ) -> Result<(), PeerError> {
        let peer = self.peer(target, member, Purpose::Link);
        let request = pb::IdentifyRequest { peer: Some(peer.header()), padding: PADDING[..].into() };
        peer.call(limit, async |mut client| client.identify(request).await).await?;
        Ok(())
    }

    /// Asks a peer for its status.
    pub async fn status(
        &self,
        target: NodeId,
        member: &Member,
        detail: StatusDetail,
        limit: Duration,
    ) -> Result<StatusResponse, PeerError> {
        let peer = self.peer(target, member, purpose_of(detail));
        let request =
            pb::GetStatusRequest { peer: Some(peer.header()), brief: detail == StatusDetail::Brief };
        Ok(peer.call(limit, async |mut client| client.get_status(request).await).await?)
    }

    /// Asks `messenger` for the status of node `node_id`.
    pub async fn forwarded_status(
        &self,
        (messenger, member): (NodeId, &Member),
        node_id: NodeId,
        detail: StatusDetail,
        limit: Duration,
    ) -> Result<StatusResponse, PeerError> {
        let peer = self.peer(messenger, member, purpose_of(detail));
        let brief = detail == StatusDetail::Brief;
        let request = pb::ForwardStatusRequest { peer: Some(peer.header()), node_id, brief };
        Ok(peer.call(limit, async |mut client| client.forward_status(request).await).await?)
    }

    /// Drains a peer before it is stopped: it then gives up leadership whenever it has it.
    pub async fn drain(&self, target: NodeId, member: &Member, limit: Duration) -> Result<(), PeerError> {
        let peer = self.peer(target, member, Purpose::Append);
        let request = pb::DrainRequest { peer: Some(peer.header()) };
        peer.call(limit, async |mut client| client.drain(request).await).await?;
        Ok(())
    }

    /// Puts a drained peer back into service.
    pub async fn undrain(&self, target: NodeId, member: &Member, limit: Duration) -> Result<(), PeerError> {
        let peer = self.peer(target, member, Purpose::Append);
        let request = pb::DrainRequest { peer: Some(peer.header()) };
        peer.call(limit, async |mut client| client.undrain(request).await).await?;
        Ok(())
    }

    /// Asks a peer for one page of its audit trail.
    pub async fn search_audit(
        &self,
        target: NodeId,
        member: &Member,
        AuditSearch { filter, from, limit }: &AuditSearch,
    ) -> Result<pb::SearchAuditResponse, PeerError> {
        let peer = self.peer(target, member, Purpose::AuditSearch);
        let request = pb::SearchAuditRequest {
            peer: Some(peer.header()),
            tenant: filter.tenant.to_string(),
            namespace: filter.namespace.as_ref().map(ToString::to_string).unwrap_or_default(),
            name: filter.name.as_ref().map(ToString::to_string).unwrap_or_default(),
            credential: filter.credential.as_ref().map(ToString::to_string).unwrap_or_default(),
            since_ms: filter.since_ms,
            until_ms: filter.until_ms,
            from: Some(*from),
            timeout_ms: pi_runtime::time::millis(*limit),
        };
        Ok(peer.call(*limit, async |mut client| client.search_tenant_audit(request).await).await?)
    }

    /// Reports the number and hash of the last record in this node's audit trail to the leader.
    pub async fn report_audit_head(
        &self,
        leader: NodeId,
        member: &Member,
        head: &ReportedHead,
        limit: Duration,
    ) -> Result<(), PeerError> {
        let peer = self.peer(leader, member, Purpose::Append);
        let hash = head.hash.to_vec().into();
        let request = pb::ReportAuditHeadRequest { peer: Some(peer.header()), sequence: head.sequence, hash };
        peer.call(limit, async |mut client| client.report_audit_head(request).await).await?;
        Ok(())
    }
}

fn purpose_of(detail: StatusDetail) -> Purpose {
    match detail {
        StatusDetail::Brief => Purpose::Heartbeat,
        StatusDetail::Full => Purpose::Append,
    }
}

async fn call_identify(peer: Peer) -> Result<pb::IdentifyResponse, PeerError> {
    let request = pb::IdentifyRequest { peer: Some(peer.header()), ..Default::default() };
    let answer = peer.call(IDENTIFY_TIMEOUT, async |mut client| client.identify(request).await).await;
    answer.map_err(|failure| PeerError {
        reason: failure_reason(&failure),
        text: peer.error(RPCTypes::Vote, failure).to_string(),
    })
}

fn peer_info(answer: pb::IdentifyResponse) -> Result<PeerInfo, PeerError> {
    let pb::IdentifyResponse { store, formed, client_address, log_format, .. } = answer;
    let store = StoreId::from_wire(&store).ok_or_else(|| PeerError {
        reason: None,
        text: "the peer returned a malformed data directory id".to_owned(),
    })?;
    Ok(PeerInfo { store, formed, client_address, log_format })
}
