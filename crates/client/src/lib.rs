//! The one typed client of Pi Secrets: the CLI, the tests and the kubelet call the service through it.
//!
//! Responsible for what every caller needs and nobody should write twice: the region of a call, deadlines, request ids,
//! retries that cannot do a thing twice, the three outcomes *done*, *refused* and *unknown*, and errors that say what to
//! do next. It speaks to gateways; given a node's address it speaks to the node just as well.
//!
//! For programs that people configure: the file and variables that say whom to ask and as whom (`config`, `settings`), and
//! what to do about an error (`explain`).
//!
//! **Invariant:** every attempt of one mutation carries the same request id.
//! **Invariant:** an outcome is *unavailable* only if no attempt can have reached the log; else it is *unknown*.
//! **Invariant:** no error, log line or `Debug` of this crate shows a payload or a token.

mod attempt;
mod backup;
mod builder;
mod call;
pub mod config;
mod credential;
mod error;
pub mod explain;
mod hidden;
mod identity;
mod key_file;
pub mod settings;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::credentials_client::CredentialsClient;
use pi_proto::admin::v1::keys_client::KeysClient;
use pi_proto::admin::v1::members_client::MembersClient;
use pi_proto::nodes::v1::nodes_client::NodesClient;
use pi_proto::pods::v1::pods_client::PodsClient;
use pi_proto::regions::v1::regions_client::RegionsClient;
use pi_proto::regions::v1::{ListRegionsRequest, ListRegionsResponse};
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_types::{RegionName, RequestId};
use tonic::transport::Channel;

pub use backup::Backup;
pub use builder::Builder;
pub use call::new_request_id;
pub use credential::Credential;
pub use error::{Error, Unavailable};
pub use hidden::Hidden;
pub use key_file::{Connection, KeyFile, KeyFileError, plain};
/// A certificate and its key, for [`Builder::certificate`].
pub use pi_net::Pair;
/// The messages of the service, for callers (`cli`, `dev`, `kubelet`) that do not depend on `pi-proto` themselves.
pub use pi_proto::{
    admin::v1 as admin, nodes::v1 as nodes, pods::v1 as pods, problem, reason, regions::v1 as regions,
    secrets::v1 as secrets,
};
pub use watch::{Link, Watch, Watched};

use attempt::Operation;

/// The largest answer taken: a full page of the largest secrets with room to spare.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What one call may say beside its request. Everything left `None` comes from the client.
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    /// Where to; used when the request's own `region` is empty.
    pub region: Option<RegionName>,
    /// Names the mutation; give the one of an [`Error::Unknown`] to learn its outcome. Reads ignore it.
    pub request_id: Option<RequestId>,
    /// How long to try in all.
    pub deadline: Option<Duration>,
}

/// A cheap, cloneable handle. Connections are made when first needed and mended in the background.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    credential: Option<Arc<Credential>>,
    /// Counts attempts, to use the endpoints in turn.
    turn: Arc<AtomicUsize>,
}

struct Inner {
    /// One for each endpoint.
    channels: Vec<Channel>,
    endpoints: Vec<String>,
    plaintext: bool,
    region: Option<RegionName>,
    deadline: Duration,
}

/// Hides the credential.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("endpoints", &self.inner.endpoints)
            .field("region", &self.inner.region)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Starts a client.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// The same connections with another credential.
    #[must_use]
    pub fn with_credential(&self, credential: Credential) -> Self {
        let turn = Arc::new(self.turn.load(Ordering::Relaxed).into());
        Self { inner: Arc::clone(&self.inner), credential: Some(Arc::new(credential)), turn }
    }

    /// All regions that the gateway serves. Needs no credential. A node refuses it.
    pub async fn list_regions(&self, options: CallOptions) -> Result<Vec<regions::Region>, Error> {
        Ok(self.describe_cluster(options).await?.regions)
    }

    /// The cluster's name and regions. Needs no credential. A node refuses it.
    pub async fn describe_cluster(&self, options: CallOptions) -> Result<ListRegionsResponse, Error> {
        let send = |channel, request| async move { RegionsClient::new(channel).list_regions(request).await };
        self.call(Operation::Lookup("list regions"), String::new(), ListRegionsRequest {}, options, send)
            .await
    }

    /// Describes the cluster if the settings lack its name or cover several regions.
    pub async fn discover(
        &self,
        settings: &settings::Settings,
        deadline: Duration,
    ) -> Result<Option<ListRegionsResponse>, Error> {
        let one_region = matches!(settings.regions(), Ok(settings::Regions::One(_)));
        if one_region && !settings.asks_for_cluster_name() {
            return Ok(None);
        }
        match self.describe_cluster(CallOptions { deadline: Some(deadline), ..Default::default() }).await {
            // The server is a node, which can still serve its own region.
            Err(Error::Refused(_)) if one_region => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// The index of the next endpoint in turn, and its connection.
    fn next_channel(&self) -> (usize, Channel) {
        let endpoint = self.turn.fetch_add(1, Ordering::Relaxed) % self.inner.channels.len();
        (endpoint, self.inner.channels[endpoint].clone())
    }
}

/// Defines a method of [`Client`] for each unary RPC.
macro_rules! calls {
    ($($(#[$doc:meta])* $kind:ident $name:ident = $title:literal,
        $service:ident.$method:ident($request:ty) -> $answer:ty;)*) => {
        impl Client {
            $($(#[$doc])*
            pub async fn $name(&self, mut request: $request, options: CallOptions) -> Result<$answer, Error> {
                let region = self.fill_region(&mut request.region, &options)?;
                self.call(Operation::$kind($title), region, request, options, |channel, request| async move {
                    let mut client = $service::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
                    client.$method(request).await
                })
                .await
            })*
        }
    };
}

calls! {
    /// Creates a secret.
    Mutation create = "create secret", SecretsClient.create(
        secrets::CreateRequest) -> secrets::CreateResponse;
    /// Reads a secret's metadata.
    Lookup get = "get secret", SecretsClient.get(secrets::GetRequest) -> secrets::GetResponse;
    /// Reads a secret's payload.
    Read access = "access secret", SecretsClient.access(secrets::AccessRequest) -> secrets::AccessResponse;
    /// Finds the credential that pulls an image.
    Read access_image = "find the image's credential", SecretsClient.access_image(
        secrets::AccessImageRequest) -> secrets::AccessImageResponse;
    /// Lists one page of secrets.
    Lookup list = "list secrets", SecretsClient.list(secrets::ListRequest) -> secrets::ListResponse;
    /// Replaces payload, labels or annotations.
    Mutation update = "update secret", SecretsClient.update(
        secrets::UpdateRequest) -> secrets::UpdateResponse;
    /// Deletes a secret.
    Mutation delete = "delete secret", SecretsClient.delete(
        secrets::DeleteRequest) -> secrets::DeleteResponse;
    /// Creates a pod.
    Mutation create_pod = "create pod", PodsClient.create(pods::CreateRequest) -> pods::CreateResponse;
    /// Reads a pod with its manifest and events.
    Lookup get_pod = "get pod", PodsClient.get(pods::GetRequest) -> pods::GetResponse;
    /// Lists one page of pods.
    Lookup list_pods = "list pods", PodsClient.list(pods::ListRequest) -> pods::ListResponse;
    /// Deletes a pod.
    Mutation delete_pod = "delete pod", PodsClient.delete(pods::DeleteRequest) -> pods::DeleteResponse;
    /// Kubelets: announces a machine.
    Mutation register_machine = "register machine", NodesClient.register(
        nodes::RegisterRequest) -> nodes::RegisterResponse;
    /// Kubelets: says that a machine lives.
    Read heartbeat = "send heartbeat", NodesClient.heartbeat(
        nodes::HeartbeatRequest) -> nodes::HeartbeatResponse;
    /// Kubelets: what became of a pod.
    Mutation report_pod = "report pod", NodesClient.report_pod(
        nodes::ReportPodRequest) -> nodes::ReportPodResponse;
    /// Operators: lists one page of machines.
    Lookup list_machines = "list machines", NodesClient.list(nodes::ListRequest) -> nodes::ListResponse;
    /// Operators: deletes a machine that is gone for good.
    Mutation delete_machine = "delete machine", NodesClient.delete(
        nodes::DeleteRequest) -> nodes::DeleteResponse;
    /// Reads the caller's quota and use in a region, and the region's nodes.
    Lookup get_region = "get region", RegionsClient.get_region(
        regions::GetRegionRequest) -> regions::GetRegionResponse;
    /// Operators: forms a region's group.
    Mutation bootstrap = "bootstrap region", AdminClient.bootstrap(
        admin::BootstrapRequest) -> admin::BootstrapResponse;
    /// Operators: sets how many secrets or pods a tenant may have.
    Mutation set_quota = "set quota", AdminClient.set_quota(
        admin::SetQuotaRequest) -> admin::SetQuotaResponse;
    /// Operators: what one node knows of itself and its group.
    Lookup status = "get status", AdminClient.status(admin::StatusRequest) -> admin::StatusResponse;
    /// Operators: stores an API credential.
    Mutation create_credential = "create credential", CredentialsClient.create_credential(
        admin::CreateCredentialRequest) -> admin::CreateCredentialResponse;
    /// Operators, and a tenant's admin: lists one page of API credentials.
    Lookup list_credentials = "list credentials", CredentialsClient.list_credentials(
        admin::ListCredentialsRequest) -> admin::ListCredentialsResponse;
    /// Operators: disables an API credential, or enables it.
    Mutation set_credential_disabled = "set credential disabled", CredentialsClient.set_credential_disabled(
        admin::SetCredentialDisabledRequest) -> admin::SetCredentialDisabledResponse;
    /// Operators: replaces the roles of a tenant's API credential.
    Mutation set_credential_roles = "set credential roles", CredentialsClient.set_credential_roles(
        admin::SetCredentialRolesRequest) -> admin::SetCredentialRolesResponse;
    /// Operators: forgets an API credential.
    Mutation delete_credential = "delete credential", CredentialsClient.delete_credential(
        admin::DeleteCredentialRequest) -> admin::DeleteCredentialResponse;
    /// Operators: makes a new seed the active one; payloads are then sealed anew by themselves.
    Mutation rotate_key = "rotate key", KeysClient.rotate_key(
        admin::RotateKeyRequest) -> admin::RotateKeyResponse;
    /// Operators: a region's seeds, and how far a rotation is.
    Lookup get_rotation = "get rotation", KeysClient.get_rotation(
        admin::GetRotationRequest) -> admin::GetRotationResponse;
    /// Operators: every node of a region, and what to do about what is not as it should be.
    Read inspect_region = "inspect region", MembersClient.inspect_region(
        admin::InspectRegionRequest) -> admin::InspectRegionResponse;
    /// Operators: gives out the id of a node to be added.
    Mutation reserve_node = "reserve node", MembersClient.reserve_node(
        admin::ReserveNodeRequest) -> admin::ReserveNodeResponse;
    /// Operators: the next step towards a node being a voter.
    Mutation add_node = "add node", MembersClient.add_node(admin::AddNodeRequest) -> admin::AddNodeResponse;
    /// Operators: the next step towards a node being no member.
    Mutation remove_node = "remove node", MembersClient.remove_node(
        admin::RemoveNodeRequest) -> admin::RemoveNodeResponse;
    /// Operators: hands leadership to another voter.
    Mutation transfer_leader = "transfer leader", MembersClient.transfer_leader(
        admin::TransferLeaderRequest) -> admin::TransferLeaderResponse;
    /// Operators: makes a node ready to be stopped.
    Mutation drain_node = "drain node", MembersClient.drain_node(
        admin::DrainNodeRequest) -> admin::DrainNodeResponse;
    /// Operators: puts a drained node back into service.
    Mutation undrain_node = "undrain node", MembersClient.undrain_node(
        admin::UndrainNodeRequest) -> admin::UndrainNodeResponse;
    /// Operators: records a member's new addresses.
    Mutation move_node = "move node", MembersClient.move_node(
        admin::MoveNodeRequest) -> admin::MoveNodeResponse;
    /// Operators: lets a region's log hold what only the present version reads.
    Mutation finalize_upgrade = "finalize upgrade", MembersClient.finalize_upgrade(
        admin::FinalizeUpgradeRequest) -> admin::FinalizeUpgradeResponse;
}
