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
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_runtime::backoff::Backoff;
use pi_types::{RegionName, RequestId};
use tonic::transport::Channel;

pub use backup::Backup;
pub use builder::Builder;
pub use call::new_request_id;
pub use credential::Credential;
pub use error::{Error, Unavailable};
pub use hidden::Hidden;
pub use key_file::{Connection, KeyFile, KeyFileError, plain, read_private};
/// A certificate and its key, for [`Builder::certificate`].
pub use pi_net::Pair;
/// The messages of the service, for callers (`cli`, `dev`, `kubelet`) that do not depend on `pi-proto` themselves.
pub use pi_proto::{
    admin::v1 as admin, nodes::v1 as nodes, pods::v1 as pods, reason, regions::v1 as regions,
    secrets::v1 as secrets,
};
pub use watch::{Link, Watch, Watched};

use call::{Operation, Routed};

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
}

struct Inner {
    /// One or several connections to every endpoint, used in turn.
    channels: Vec<Channel>,
    endpoints: Vec<String>,
    /// Without TLS.
    plaintext: bool,
    next: AtomicUsize,
    credential: Option<Credential>,
    region: Option<RegionName>,
    deadline: Duration,
    backoff: Backoff,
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
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// The same connections with another credential.
    #[must_use]
    pub fn with_credential(&self, credential: Credential) -> Self {
        let Inner { channels, endpoints, plaintext, region, deadline, backoff, .. } = &*self.inner;
        Self {
            inner: Arc::new(Inner {
                channels: channels.clone(),
                endpoints: endpoints.clone(),
                plaintext: *plaintext,
                next: AtomicUsize::new(self.inner.next.load(Ordering::Relaxed)),
                credential: Some(credential),
                region: region.clone(),
                deadline: *deadline,
                backoff: *backoff,
            }),
        }
    }

    /// The region used where neither request nor options name one.
    #[must_use]
    pub fn region(&self) -> Option<&RegionName> {
        self.inner.region.as_ref()
    }

    /// The next connection in turn.
    fn channel(&self) -> Channel {
        self.next_channel().1
    }

    /// The next connection in turn, and which of the endpoints it leads to.
    fn next_channel(&self) -> (usize, Channel) {
        let turn = self.inner.next.fetch_add(1, Ordering::Relaxed) % self.inner.channels.len();
        (turn % self.inner.endpoints.len(), self.inner.channels[turn].clone())
    }
}

/// Implements [`Routed`] for requests and a method of [`Client`] for each RPC.
macro_rules! calls {
    ($($(#[$doc:meta])* $kind:ident $name:ident = $title:literal,
        $service:ident.$method:ident($request:ty) -> $answer:ty;)*) => {
        impl Client {
            $($(#[$doc])*
            ///
            /// # Errors
            /// See [`Error`].
            pub async fn $name(&self, request: $request, options: CallOptions) -> Result<$answer, Error> {
                let operation = Operation::$kind($title);
                self.call(operation, request, options, |channel, request| async move {
                    let mut client = $service::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
                    client.$method(request).await
                })
                .await
            })*
        }
        $(impl Routed for $request {
            fn region_mut(&mut self) -> Option<&mut String> {
                Some(&mut self.region)
            }
        })*
    };
}

calls! {
    /// Creates a secret.
    mutation create = "create secret", SecretsClient.create(secrets::CreateRequest) -> secrets::CreateResponse;
    /// Reads a secret's metadata.
    read get = "get secret", SecretsClient.get(secrets::GetRequest) -> secrets::GetResponse;
    /// Reads a secret's payload.
    read access = "access secret", SecretsClient.access(secrets::AccessRequest) -> secrets::AccessResponse;
    /// Finds the credential that pulls an image.
    read access_image = "find the image's credential", SecretsClient.access_image(
        secrets::AccessImageRequest) -> secrets::AccessImageResponse;
    /// Lists one page of secrets.
    read list = "list secrets", SecretsClient.list(secrets::ListRequest) -> secrets::ListResponse;
    /// Replaces payload, labels or annotations.
    mutation update = "update secret", SecretsClient.update(secrets::UpdateRequest) -> secrets::UpdateResponse;
    /// Deletes a secret.
    mutation delete = "delete secret", SecretsClient.delete(secrets::DeleteRequest) -> secrets::DeleteResponse;
    /// Creates a pod.
    mutation create_pod = "create pod", PodsClient.create(pods::CreateRequest) -> pods::CreateResponse;
    /// Reads a pod with its manifest and events.
    read get_pod = "get pod", PodsClient.get(pods::GetRequest) -> pods::GetResponse;
    /// Lists one page of pods.
    read list_pods = "list pods", PodsClient.list(pods::ListRequest) -> pods::ListResponse;
    /// Deletes a pod.
    mutation delete_pod = "delete pod", PodsClient.delete(pods::DeleteRequest) -> pods::DeleteResponse;
    /// Kubelets: announces a machine.
    mutation register_machine = "register machine", NodesClient.register(
        nodes::RegisterRequest) -> nodes::RegisterResponse;
    /// Kubelets: says that a machine lives.
    read heartbeat = "send heartbeat", NodesClient.heartbeat(nodes::HeartbeatRequest) -> nodes::HeartbeatResponse;
    /// Kubelets: what became of a pod.
    mutation report_pod = "report pod", NodesClient.report_pod(nodes::ReportPodRequest) -> nodes::ReportPodResponse;
    /// Operators: lists one page of machines.
    read list_machines = "list machines", NodesClient.list(nodes::ListRequest) -> nodes::ListResponse;
    /// Operators: deletes a machine that is gone for good.
    mutation delete_machine = "delete machine", NodesClient.delete(nodes::DeleteRequest) -> nodes::DeleteResponse;
    /// Reads the caller's quota and use in a region, and the region's nodes.
    read get_region = "get region", RegionsClient.get_region(regions::GetRegionRequest) -> regions::GetRegionResponse;
    /// Operators: forms a region's group.
    mutation bootstrap = "bootstrap region", AdminClient.bootstrap(admin::BootstrapRequest) -> admin::BootstrapResponse;
    /// Operators: sets how many secrets or pods a tenant may have.
    mutation set_quota = "set quota", AdminClient.set_quota(admin::SetQuotaRequest) -> admin::SetQuotaResponse;
    /// Operators: what one node knows of itself and its group.
    read status = "get status", AdminClient.status(admin::StatusRequest) -> admin::StatusResponse;
    /// Operators: stores an API credential.
    mutation create_credential = "create credential", CredentialsClient.create_credential(
        admin::CreateCredentialRequest) -> admin::CreateCredentialResponse;
    /// Operators, and a tenant's admin: lists one page of API credentials.
    read list_credentials = "list credentials", CredentialsClient.list_credentials(
        admin::ListCredentialsRequest) -> admin::ListCredentialsResponse;
    /// Operators: disables an API credential, or enables it.
    mutation set_credential_disabled = "set credential disabled", CredentialsClient.set_credential_disabled(
        admin::SetCredentialDisabledRequest) -> admin::SetCredentialDisabledResponse;
    /// Operators: replaces the roles of a tenant's API credential.
    mutation set_credential_roles = "set credential roles", CredentialsClient.set_credential_roles(
        admin::SetCredentialRolesRequest) -> admin::SetCredentialRolesResponse;
    /// Operators: forgets an API credential.
    mutation delete_credential = "delete credential", CredentialsClient.delete_credential(
        admin::DeleteCredentialRequest) -> admin::DeleteCredentialResponse;
    /// Operators: makes a new seed the active one; payloads are then sealed anew by themselves.
    mutation rotate_key = "rotate key", KeysClient.rotate_key(
        admin::RotateKeyRequest) -> admin::RotateKeyResponse;
    /// Operators: a region's seeds, and how far a rotation is.
    read get_rotation = "get rotation", KeysClient.get_rotation(
        admin::GetRotationRequest) -> admin::GetRotationResponse;
    /// Operators: every node of a region, and what to do about what is not as it should be.
    read inspect_region = "inspect region", MembersClient.inspect_region(
        admin::InspectRegionRequest) -> admin::InspectRegionResponse;
    /// Operators: gives out the id of a node to be added.
    mutation reserve_node = "reserve node", MembersClient.reserve_node(
        admin::ReserveNodeRequest) -> admin::ReserveNodeResponse;
    /// Operators: the next step towards a node being a voter.
    mutation add_node = "add node", MembersClient.add_node(admin::AddNodeRequest) -> admin::AddNodeResponse;
    /// Operators: the next step towards a node being no member.
    mutation remove_node = "remove node", MembersClient.remove_node(
        admin::RemoveNodeRequest) -> admin::RemoveNodeResponse;
    /// Operators: hands leadership to another voter.
    mutation transfer_leader = "transfer leader", MembersClient.transfer_leader(
        admin::TransferLeaderRequest) -> admin::TransferLeaderResponse;
    /// Operators: makes a node ready to be stopped.
    mutation drain_node = "drain node", MembersClient.drain_node(
        admin::DrainNodeRequest) -> admin::DrainNodeResponse;
    /// Operators: puts a drained node back into service.
    mutation undrain_node = "undrain node", MembersClient.undrain_node(
        admin::UndrainNodeRequest) -> admin::UndrainNodeResponse;
    /// Operators: records a member's new addresses.
    mutation move_node = "move node", MembersClient.move_node(
        admin::MoveNodeRequest) -> admin::MoveNodeResponse;
    /// Operators: lets a region's log hold what only the present version reads.
    mutation finalize_upgrade = "finalize upgrade", MembersClient.finalize_upgrade(
        admin::FinalizeUpgradeRequest) -> admin::FinalizeUpgradeResponse;
}

impl Routed for regions::ListRegionsRequest {
    fn region_mut(&mut self) -> Option<&mut String> {
        None
    }
}

impl Routed for admin::BackupRequest {
    fn region_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.region)
    }
}

impl Routed for secrets::WatchRequest {
    fn region_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.region)
    }
}

impl Routed for nodes::WatchRequest {
    fn region_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.region)
    }
}

impl Routed for pods::WatchRequest {
    fn region_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.region)
    }
}

impl Client {
    /// All regions the gateway serves. Needs no credential; a node does not answer it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_regions(&self, options: CallOptions) -> Result<Vec<regions::Region>, Error> {
        Ok(self.describe_cluster(options).await?.regions)
    }

    /// The cluster's name and its regions, as the gateway knows them. Needs no credential; a node does not
    /// answer it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn describe_cluster(
        &self,
        options: CallOptions,
    ) -> Result<regions::ListRegionsResponse, Error> {
        let operation = Operation::read("list regions");
        let request = regions::ListRegionsRequest {};
        let answer = self.call(operation, request, options, |channel, request| async move {
            RegionsClient::new(channel).list_regions(request).await
        });
        answer.await
    }

    /// Watches secrets: the present state, then every change. The stream resumes by itself where it broke off; see
    /// [`Watch::next`]. `options.deadline` bounds one attempt to connect and its retries, not the stream.
    ///
    /// # Errors
    /// The request names no region.
    pub fn watch(&self, request: secrets::WatchRequest, options: CallOptions) -> Result<Watch, Error> {
        Watch::new(self.clone(), request, options)
    }

    /// Kubelets: watches the pods bound to a machine and the secrets they name.
    ///
    /// # Errors
    /// The request names no region.
    pub fn watch_machine(
        &self,
        request: nodes::WatchRequest,
        options: CallOptions,
    ) -> Result<Watch<nodes::WatchRequest>, Error> {
        Watch::new(self.clone(), request, options)
    }

    /// Watches pods, as [`Client::watch`] does secrets.
    ///
    /// # Errors
    /// The request names no region.
    pub fn watch_pods(
        &self,
        request: pods::WatchRequest,
        options: CallOptions,
    ) -> Result<Watch<pods::WatchRequest>, Error> {
        Watch::new(self.clone(), request, options)
    }
}
