//! A node's clients, and the common calls of tenant acme and of the operator.

use bytes::Bytes;
use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::credentials_client::CredentialsClient;
use pi_proto::admin::v1::keys_client::KeysClient;
use pi_proto::admin::v1::members_client::MembersClient;
use pi_proto::admin::v1::{
    GetRotationRequest, GetRotationResponse, InspectRegionRequest, InspectRegionResponse, RotateKeyRequest,
    RotateKeyResponse, SetHistoryRequest, StatusRequest, StatusResponse,
};
use pi_proto::nodes::v1::nodes_client::NodesClient;
use pi_proto::pods::v1::pods_client::PodsClient;
use pi_proto::raft::v1::routing_client::RoutingClient;
use pi_proto::raft::v1::{GetMembersRequest, GetMembersResponse};
use pi_proto::raw::Raw;
use pi_proto::regions::v1::regions_client::RegionsClient;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::*;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::requests::*;
use super::{Harness, REGION, wait_for};

impl Harness {
    pub fn secrets(&self) -> SecretsClient<Channel> {
        SecretsClient::new(self.channel.clone())
    }

    pub fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel.clone())
    }

    pub fn keys(&self) -> KeysClient<Channel> {
        KeysClient::new(self.channel.clone())
    }

    pub fn members(&self) -> MembersClient<Channel> {
        MembersClient::new(self.channel.clone())
    }

    pub fn credentials(&self) -> CredentialsClient<Channel> {
        CredentialsClient::new(self.channel.clone())
    }

    pub fn regions(&self) -> RegionsClient<Channel> {
        RegionsClient::new(self.channel.clone())
    }

    pub fn pods(&self) -> PodsClient<Channel> {
        PodsClient::new(self.channel.clone())
    }

    pub fn machines(&self) -> NodesClient<Channel> {
        NodesClient::new(self.channel.clone())
    }

    // Calls of tenant acme.

    pub async fn create(&self, name: &str) -> Result<CreateResponse, Status> {
        self.create_with(create_request(name)).await
    }

    pub async fn create_with(&self, request: CreateRequest) -> Result<CreateResponse, Status> {
        Ok(self.secrets().create(tenant("acme", request)).await?.into_inner())
    }

    pub async fn create_labelled(&self, name: &str, labels: &[(&str, &str)]) -> Secret {
        let request = CreateRequest { labels: map(labels), ..create_request(name) };
        self.create_with(request).await.unwrap().secret.unwrap()
    }

    pub async fn get(&self, name: &str) -> Result<GetResponse, Status> {
        Ok(self.secrets().get(tenant("acme", get_request(name))).await?.into_inner())
    }

    pub async fn access(&self, name: &str) -> Result<AccessResponse, Status> {
        Ok(self.secrets().access(tenant("acme", access_request(name))).await?.into_inner())
    }

    pub async fn list(&self) -> Result<ListResponse, Status> {
        Ok(self.secrets().list(tenant("acme", list_request())).await?.into_inner())
    }

    pub async fn watch(&self, request: WatchRequest) -> Result<Streaming<WatchResponse>, Status> {
        Ok(self.secrets().watch(tenant("acme", request)).await?.into_inner())
    }

    pub async fn update(&self, request: UpdateRequest) -> Result<UpdateResponse, Status> {
        Ok(self.secrets().update(tenant("acme", request)).await?.into_inner())
    }

    pub async fn set_password(&self, name: &str, password: &str) -> Secret {
        self.update(password_request(name, password)).await.unwrap().secret.unwrap()
    }

    pub async fn delete(&self, name: &str) -> DeleteResponse {
        self.secrets().delete(tenant("acme", delete_request(name))).await.unwrap().into_inner()
    }

    // Calls of the operator.

    pub async fn status(&self) -> StatusResponse {
        let request = operator(StatusRequest { region: REGION.into() });
        self.admin().status(request).await.unwrap().into_inner()
    }

    pub async fn inspect(&self) -> InspectRegionResponse {
        let request = operator(InspectRegionRequest { region: REGION.into() });
        self.members().inspect_region(request).await.unwrap().into_inner()
    }

    /// Sets the secret quota of tenant acme.
    pub async fn set_quota(&self, secrets_max: u32) {
        self.admin().set_quota(operator(quota_request(secrets_max))).await.unwrap();
    }

    pub async fn set_history(&self, enabled: bool) {
        let request = SetHistoryRequest { region: REGION.into(), enabled: Some(enabled) };
        self.admin().set_history(operator(request)).await.unwrap();
    }

    pub async fn rotate(&self, expect_active_seed: &str) -> Result<RotateKeyResponse, Status> {
        let request =
            RotateKeyRequest { region: REGION.into(), expect_active_seed: expect_active_seed.into() };
        Ok(self.keys().rotate_key(operator(request)).await?.into_inner())
    }

    pub async fn rotation(&self) -> GetRotationResponse {
        let request = operator(GetRotationRequest { region: REGION.into() });
        self.keys().get_rotation(request).await.unwrap().into_inner()
    }

    /// Waits until all payloads are resealed and only the active seed remains.
    pub async fn rotated(&self) -> GetRotationResponse {
        let is_finished = |now: &GetRotationResponse| now.payloads_waiting == 0 && now.seeds.len() == 1;
        wait_for("finish the rotation", || self.rotation(), is_finished).await
    }

    // Calls without a token.

    pub async fn membership(&self, region: &str) -> Result<GetMembersResponse, Status> {
        let request = GetMembersRequest { region: region.into(), ..Default::default() };
        Ok(RoutingClient::new(self.channel.clone()).get_members(request).await?.into_inner())
    }

    pub async fn health(&self, service: &str) -> Result<ServingStatus, Status> {
        let request = HealthCheckRequest { service: service.into() };
        Ok(HealthClient::new(self.channel.clone()).check(request).await?.into_inner().status())
    }

    pub async fn wait_for_health(&self, service: &str, wanted: ServingStatus) {
        let health = || async { self.health(service).await.unwrap() };
        wait_for("report its health", health, |health| *health == wanted).await;
    }
}

/// Sends bytes as the request of the method at `path`, and waits for the first answer.
pub async fn call_raw(node: &Harness, path: &str, request: Request<Bytes>) -> Result<(), Status> {
    let mut grpc = tonic::client::Grpc::new(node.channel.clone());
    grpc.ready().await.unwrap();
    let stream = grpc.server_streaming(request, path.parse().unwrap(), Raw).await?;
    stream.into_inner().message().await.map(drop)
}
