//! Hands each method of `pi.raft.v1.Raft` to the Raft service or to the operations service.
//!
//! The two share one name on the wire, because released nodes call and serve these paths, and a
//! rolling upgrade mixes versions in both directions.
//!
//! The sender of a unary request is checked here. A stream names its sender in its first message,
//! which the Raft service checks.

use std::sync::Arc;

use futures::stream::BoxStream;
use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1 as pb;
use pi_raft::types::NodeId;
use tonic::{Request, Response, Status, Streaming};

use crate::error::Error;
use crate::local::LocalNode;
use crate::operations::service::Operations;
use crate::service::RaftService;

type RpcResult<T> = Result<Response<T>, Status>;

pub(crate) struct Routes {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) raft: Arc<RaftService>,
    pub(crate) operations: Operations,
}

impl Routes {
    fn sender<T>(&self, request: &Request<T>, peer: &Option<pb::Peer>) -> Result<NodeId, Status> {
        self.node.sender(request.extensions(), peer.as_ref()).map_err(|error| self.node.refuse(error))
    }

    fn answer<T>(&self, result: Result<T, Error>) -> RpcResult<T> {
        result.map(Response::new).map_err(|error| self.node.refuse(error))
    }
}

#[tonic::async_trait]
impl pb::raft_server::Raft for Routes {
    type AppendStreamStream = BoxStream<'static, Result<pb::AppendResponse, Status>>;

    async fn append_stream(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> RpcResult<Self::AppendStreamStream> {
        Ok(Response::new(self.raft.append_stream(request)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotFrame>>,
    ) -> RpcResult<pb::SnapshotResponse> {
        self.answer(self.raft.install_snapshot(request).await)
    }

    async fn append(&self, request: Request<pb::AppendRequest>) -> RpcResult<pb::AppendResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.raft.append(from, request.into_inner()).await)
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> RpcResult<pb::VoteResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.raft.vote(from, request.get_ref()).await)
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> RpcResult<pb::VoteResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.raft.pre_vote(from, request.get_ref()))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> RpcResult<pb::TransferLeaderResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.raft.transfer_leader(from, request.get_ref()).await)
    }

    async fn identify(&self, request: Request<pb::IdentifyRequest>) -> RpcResult<pb::IdentifyResponse> {
        self.sender(&request, &request.get_ref().peer)?;
        Ok(Response::new(self.operations.identify(&self.node)))
    }

    async fn get_status(&self, request: Request<pb::GetStatusRequest>) -> RpcResult<StatusResponse> {
        self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.operations.status(request.get_ref()))
    }

    async fn forward_status(&self, request: Request<pb::ForwardStatusRequest>) -> RpcResult<StatusResponse> {
        self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.operations.forward_status(&self.node, request.get_ref()).await)
    }

    async fn drain(&self, request: Request<pb::DrainRequest>) -> RpcResult<pb::DrainResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.operations.change_drain(&self.node, from, |handler| handler.drain()))
    }

    async fn undrain(&self, request: Request<pb::DrainRequest>) -> RpcResult<pb::DrainResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.operations.change_drain(&self.node, from, |handler| handler.undrain()))
    }

    /// Rolling upgrade from 0.16.0: its leaders call this to search for one secret.
    async fn search_audit(
        &self,
        request: Request<pb::SearchAuditRequest>,
    ) -> RpcResult<pb::SearchAuditResponse> {
        self.search_tenant_audit(request).await
    }

    async fn search_tenant_audit(
        &self,
        request: Request<pb::SearchAuditRequest>,
    ) -> RpcResult<pb::SearchAuditResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.operations.search_audit(&self.node, from, request.get_ref()).await)
    }

    async fn report_audit_head(
        &self,
        request: Request<pb::ReportAuditHeadRequest>,
    ) -> RpcResult<pb::ReportAuditHeadResponse> {
        let from = self.sender(&request, &request.get_ref().peer)?;
        self.answer(self.operations.report_audit_head(from, request.get_ref()))
    }
}
