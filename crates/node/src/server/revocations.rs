//! `pi.raft.v1.Revocations`: gateways read this region's signed revocations, and deliver those of
//! the other regions. They need a gateway's certificate, and no API credential.

use std::sync::Arc;

use pi_proto::raft::v1::revocations_server::Revocations;
use pi_proto::raft::v1::{
    DeliverRevocationsRequest, DeliverRevocationsResponse, ListRevocationsRequest, ListRevocationsResponse,
};
use tonic::{Request, Response};

use crate::Result;
use crate::core::{Core, Reply};
use crate::failure::RequestInfo;
use crate::status::to_status;

pub(super) struct RevocationService {
    pub core: Arc<Core>,
}

#[tonic::async_trait]
impl Revocations for RevocationService {
    async fn list_revocations(
        &self,
        request: Request<ListRevocationsRequest>,
    ) -> Reply<ListRevocationsResponse> {
        self.reply(self.list(request.into_inner()).await)
    }

    async fn deliver_revocations(
        &self,
        request: Request<DeliverRevocationsRequest>,
    ) -> Reply<DeliverRevocationsResponse> {
        self.reply(self.receive(request.into_inner()).await)
    }
}

impl RevocationService {
    async fn list(&self, request: ListRevocationsRequest) -> Result<ListRevocationsResponse> {
        self.core.check_region(&request.region)?;
        Ok(ListRevocationsResponse { parts: self.core.list_revocations(&request.known_digests).await? })
    }

    async fn receive(&self, request: DeliverRevocationsRequest) -> Result<DeliverRevocationsResponse> {
        self.core.check_region(&request.region)?;
        let outstanding = self.core.receive_revocations(request.gateway_id, request.revocations).await?;
        Ok(DeliverRevocationsResponse { outstanding })
    }

    fn reply<T>(&self, result: Result<T>) -> Reply<T> {
        let info = RequestInfo { region: self.core.region().to_string(), ..RequestInfo::default() };
        self.core.stop_if_fatal(result).map(Response::new).map_err(|failure| to_status(&failure, &info))
    }
}
