//! The typed client of Pi Secrets, used by the CLI, the plugins, the kubelet and the tests.
//!
//! It handles regions, deadlines, request ids and safe retries, and distinguishes the outcomes
//! *done*, *refused* and *unknown*. It connects to gateways, or directly to a node. Programs for
//! users also get their configuration ([`config`], [`settings`]) and advice ([`explain`]) here.
//!
//! Invariants:
//! - Every attempt of one mutation that can have reached the log carries the same request id.
//! - A mutation is *unavailable* only if no attempt can have reached the log, otherwise *unknown*.
//! - No error, log line or `Debug` of this crate shows a payload or a token.
//! - A login command runs only from the user's own configuration (`config_file.rs`).
//! - Connections to gateways race, but a request goes to one gateway at a time (`gateways.rs`).
//! - No answer makes a client date a token later than its own clock does (`clock.rs`).
//!
//! # Example
//!
//! Deletes a secret. If the answer is lost, a retry with the same request id learns the outcome.
//!
//! ```no_run
//! use pi_client::secrets::DeleteRequest;
//! use pi_client::{CallOptions, Client, Error, KeyFile};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let keys = KeyFile::read("alice.yaml".as_ref())?;
//! let client = Client::builder()
//!     .endpoints(vec!["pi.example.com:7100".to_owned()])
//!     .ca("ca.crt".into())
//!     .credential(keys.credential("production".parse()?))
//!     .region("us-central1".parse()?)
//!     .connect_lazy()?;
//!
//! let request = DeleteRequest { name: "regcred".to_owned(), ..DeleteRequest::default() };
//! let mut outcome = client.delete(request.clone(), CallOptions::default()).await;
//! if let Err(Error::Unknown { request_id, .. }) = outcome {
//!     let same_id = CallOptions { request_id: Some(request_id), ..CallOptions::default() };
//!     outcome = client.delete(request, same_id).await;
//! }
//! outcome?;
//! # Ok(())
//! # }
//! ```

#![warn(unreachable_pub)]

mod attempt;
mod backup;
mod bearer;
mod builder;
mod call;
#[doc(hidden)]
pub mod causes;
mod clock;
pub mod config;
mod config_file;
mod connection;
mod credential;
mod error;
pub mod explain;
mod gateways;
mod hidden;
mod identity;
mod key_file;
mod model;
mod operation;
mod options;
mod origin;
mod private_file;
pub mod settings;
mod tokens;
mod watch;
#[doc(hidden)]
pub mod yaml_syntax;

use std::sync::Arc;
use std::time::Duration;

use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::credentials_client::CredentialsClient;
use pi_proto::admin::v1::dry_runs_client::DryRunsClient;
use pi_proto::admin::v1::keys_client::KeysClient;
use pi_proto::admin::v1::members_client::MembersClient;
use pi_proto::admin::v1::tenants_client::TenantsClient;
use pi_proto::nodes::v1::nodes_client::NodesClient;
use pi_proto::pods::v1::pods_client::PodsClient;
use pi_proto::regions::v1::regions_client::RegionsClient;
use pi_proto::regions::v1::{ListRegionsRequest, ListRegionsResponse};
use pi_proto::secrets::v1::audit_client::AuditClient;
use pi_proto::secrets::v1::history_client::HistoryClient;
use pi_proto::secrets::v1::readers_client::ReadersClient;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_types::{RegionName, RequestId};

pub use backup::Backup;
pub use builder::Builder;
pub use clock::new_request_id;
pub use config_file::ConfigFile;
pub use credential::Credential;
pub use error::{Error, Unavailable};
pub use gateways::GatewayView;
pub use hidden::Hidden;
pub use key_file::{Connection, KeyFile, KeyFileError};
/// A certificate and its key, for [`Builder::certificate`].
pub use pi_net::Pair;
/// The wire messages, for crates that do not depend on `pi-proto`.
pub use pi_proto::{
    admin::v1 as admin, nodes::v1 as nodes, pods::v1 as pods, problem, reason, regions::v1 as regions,
    secrets::v1 as secrets,
};
/// An HTTP proxy, for [`Builder::proxy`].
pub use pi_runtime::proxy::Proxy;
pub use private_file::plain;
pub use tokens::ExecCredential;
pub use watch::{Link, Watch, Watched};

use attempt::Operation;

/// The response size limit, well above a full page of the largest secrets.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Per-call overrides of the client's defaults.
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    /// Used if the request's own `region` is empty.
    pub region: Option<RegionName>,
    /// The mutation's id. Pass that of an [`Error::Unknown`] to learn its outcome. Reads ignore it.
    pub request_id: Option<RequestId>,
    /// The total time for all attempts.
    pub deadline: Option<Duration>,
}

/// A handle that is cheap to clone. It connects lazily and reconnects automatically.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    credential: Option<Arc<Credential>>,
    /// Whether a call is retried until its deadline while its region is down.
    waits_for_regions: bool,
}

struct Inner {
    gateways: gateways::Gateways,
    clocks: clock::Clocks,
    endpoints: Vec<String>,
    region: Option<RegionName>,
    deadline: Duration,
    origin: origin::Origin,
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
    /// Returns a builder with default settings.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// A client that shares this one's connections and uses another credential.
    #[must_use]
    pub fn with_credential(&self, credential: Credential) -> Self {
        Self { credential: Some(Arc::new(credential)), ..self.clone() }
    }

    /// A client that shares this one's connections, for a caller that has another region to ask.
    /// Its calls end early as unavailable if the gateways report that their region is down.
    #[must_use]
    pub fn without_waiting_for_regions(&self) -> Self {
        Self { waits_for_regions: false, ..self.clone() }
    }

    /// Waits for the first DNS lookups of the gateways, and of the token service that `settings`
    /// use.
    ///
    /// A call's deadline includes its lookups, which take 5 s for each name server that is down. A
    /// program that does not retry should therefore wait here first, which takes at most 30 s.
    pub async fn wait_for_lookups(&self, settings: &settings::Settings) {
        let token_service = async {
            if let Some(url) = settings.token_service() {
                pi_net::https::wait_for_lookup(&url, &pi_net::https::proxies()).await;
            }
        };
        tokio::join!(self.inner.gateways.wait_for_lookups(), token_service);
    }

    /// Whether this process's last DNS lookup of every gateway, or of their proxy, has failed or is
    /// still unanswered. Starts no lookup.
    pub fn is_dns_failing(&self) -> bool {
        self.inner.gateways.are_unresolved()
    }

    /// Lists the regions that the server serves. Needs no credential.
    pub async fn list_regions(&self, options: CallOptions) -> Result<Vec<regions::Region>, Error> {
        Ok(self.describe_cluster(options).await?.regions)
    }

    /// Returns the cluster's name and regions. Needs no credential.
    pub async fn describe_cluster(&self, options: CallOptions) -> Result<ListRegionsResponse, Error> {
        let send = |channel, request| async move { RegionsClient::new(channel).list_regions(request).await };
        self.call(Operation::Read("list regions"), String::new(), ListRegionsRequest {}, options, send).await
    }

    /// Asks each address of each server once for its regions, and returns the answers that arrive
    /// within `deadline`. The client keeps the gateway that it uses.
    pub async fn ask_every_gateway(&self, deadline: Duration) -> Vec<GatewayView> {
        self.inner.gateways.views(deadline).await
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
            // A server that refuses to list regions may still serve the configured one.
            Err(Error::Refused(_)) if one_region => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// The cluster's name for [`settings::Settings::credential`]. It is empty if the settings
    /// already have one. Sends no request if the gateway's certificate names the cluster.
    pub async fn discover_name(
        &self,
        settings: &settings::Settings,
        deadline: Duration,
    ) -> Result<String, Error> {
        if !settings.asks_for_cluster_name() {
            return Ok(String::new());
        }

        let certified = async { self.inner.gateways.connect().await.ok()?.cluster.clone() };

        // Both branches wait for the same connection, and `certified` sees it first. `discover`
        // also retries, and explains why no gateway could be reached.
        tokio::select! {
            biased;
            Some(name) = certified => Ok(name),
            described = self.discover(settings, deadline) => Ok(described?.unwrap_or_default().cluster),
        }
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

        /// Each call's kind, with the names of its generated client and method.
        #[cfg(test)]
        const CALLS: &[(Operation, &str, &str)] =
            &[$((Operation::$kind($title), stringify!($service), stringify!($method))),*];
    };
}

calls! {
    /// Creates a secret.
    Mutation create = "create secret", SecretsClient.create(
        secrets::CreateRequest) -> secrets::CreateResponse;
    /// Reads a secret's metadata.
    Read get = "get secret", SecretsClient.get(secrets::GetRequest) -> secrets::GetResponse;
    /// Reads a secret's payload.
    Read access = "access secret", SecretsClient.access(secrets::AccessRequest) -> secrets::AccessResponse;
    /// Finds the credential that pulls an image.
    Read access_image = "find the image's credential", SecretsClient.access_image(
        secrets::AccessImageRequest) -> secrets::AccessImageResponse;
    /// Lists one page of secrets.
    Read list = "list secrets", SecretsClient.list(secrets::ListRequest) -> secrets::ListResponse;
    /// A tenant's auditor: lists the credentials that fetched a secret.
    Read list_readers = "list readers", ReadersClient.list_readers(
        secrets::ListReadersRequest) -> secrets::ListReadersResponse;
    /// A tenant's auditor: searches one page of the audit trails for the records of a secret.
    Read list_audit_rows = "search the audit trail", AuditClient.list_audit_rows(
        secrets::ListAuditRowsRequest) -> secrets::ListAuditRowsResponse;
    /// A tenant's auditor: searches one page of the audit trails for any of the tenant's records.
    Read list_tenant_audit_rows = "search the audit trail", AuditClient.list_tenant_audit_rows(
        secrets::ListTenantAuditRowsRequest) -> secrets::ListAuditRowsResponse;
    /// Replaces payload, labels or annotations.
    Mutation update = "update secret", SecretsClient.update(
        secrets::UpdateRequest) -> secrets::UpdateResponse;
    /// Deletes a secret.
    Mutation delete = "delete secret", SecretsClient.delete(
        secrets::DeleteRequest) -> secrets::DeleteResponse;
    /// Lists the current and the earlier versions of a secret, without payloads.
    Read list_versions = "list versions", HistoryClient.list_versions(
        secrets::ListVersionsRequest) -> secrets::ListVersionsResponse;
    /// Lists one page of the deleted secrets that a rollback can restore.
    Read list_deleted = "list deleted secrets", HistoryClient.list_deleted(
        secrets::ListRequest) -> secrets::ListDeletedResponse;
    /// Returns a secret to an earlier payload, or restores a deleted one.
    Mutation rollback = "roll back secret", HistoryClient.rollback(
        secrets::RollbackRequest) -> secrets::RollbackResponse;
    /// Updates a secret and erases its earlier payloads.
    Mutation update_and_purge = "update secret", HistoryClient.update_and_purge(
        secrets::UpdateRequest) -> secrets::UpdateResponse;
    /// Deletes a secret and erases all its payloads.
    Mutation delete_and_purge = "delete secret", HistoryClient.delete_and_purge(
        secrets::DeleteRequest) -> secrets::DeleteResponse;
    /// Creates a pod.
    Mutation create_pod = "create pod", PodsClient.create(pods::CreateRequest) -> pods::CreateResponse;
    /// Reads a pod with its manifest and events.
    Read get_pod = "get pod", PodsClient.get(pods::GetRequest) -> pods::GetResponse;
    /// Lists one page of pods.
    Read list_pods = "list pods", PodsClient.list(pods::ListRequest) -> pods::ListResponse;
    /// Deletes a pod.
    Mutation delete_pod = "delete pod", PodsClient.delete(pods::DeleteRequest) -> pods::DeleteResponse;
    /// Kubelets: registers a machine.
    Mutation register_machine = "register machine", NodesClient.register(
        nodes::RegisterRequest) -> nodes::RegisterResponse;
    /// Kubelets: reports that a machine is alive.
    Read heartbeat = "send heartbeat", NodesClient.heartbeat(
        nodes::HeartbeatRequest) -> nodes::HeartbeatResponse;
    /// Kubelets: reports a pod's status and events.
    Mutation report_pod = "report pod", NodesClient.report_pod(
        nodes::ReportPodRequest) -> nodes::ReportPodResponse;
    /// Operators: lists one page of machines.
    Read list_machines = "list machines", NodesClient.list(nodes::ListRequest) -> nodes::ListResponse;
    /// Operators: deletes a decommissioned machine.
    Mutation delete_machine = "delete machine", NodesClient.delete(
        nodes::DeleteRequest) -> nodes::DeleteResponse;
    /// Reads the caller's quota and usage in a region, and the region's nodes.
    Read get_region = "get region", RegionsClient.get_region(
        regions::GetRegionRequest) -> regions::GetRegionResponse;
    /// Operators: forms a region's Raft group.
    Mutation bootstrap = "bootstrap region", AdminClient.bootstrap(
        admin::BootstrapRequest) -> admin::BootstrapResponse;
    /// Operators: sets how many secrets or pods a tenant may have.
    Mutation set_quota = "set quota", AdminClient.set_quota(
        admin::SetQuotaRequest) -> admin::SetQuotaResponse;
    /// Operators: reads whether a region keeps earlier payloads.
    Read get_history = "get history", AdminClient.get_history(
        admin::GetHistoryRequest) -> admin::GetHistoryResponse;
    /// Operators: turns the keeping of earlier payloads on or off.
    Mutation set_history = "set history", AdminClient.set_history(
        admin::SetHistoryRequest) -> admin::SetHistoryResponse;
    /// Operators: tells a region that one of its backups is stored.
    Mutation report_backup = "report backup", AdminClient.report_backup(
        admin::ReportBackupRequest) -> admin::ReportBackupResponse;
    /// Operators: reads one node's status.
    Read status = "get status", AdminClient.status(admin::StatusRequest) -> admin::StatusResponse;
    /// Operators: stores an API credential.
    Mutation create_credential = "create credential", CredentialsClient.create_credential(
        admin::CreateCredentialRequest) -> admin::CreateCredentialResponse;
    /// Operators, and a tenant's admin: lists one page of API credentials.
    Read list_credentials = "list credentials", CredentialsClient.list_credentials(
        admin::ListCredentialsRequest) -> admin::ListCredentialsResponse;
    /// Operators: disables an API credential, or enables it.
    Mutation set_credential_disabled = "set credential disabled", CredentialsClient.set_credential_disabled(
        admin::SetCredentialDisabledRequest) -> admin::SetCredentialDisabledResponse;
    /// Operators: replaces the roles of a tenant's API credential.
    Mutation set_credential_roles = "set credential roles", CredentialsClient.set_credential_roles(
        admin::SetCredentialRolesRequest) -> admin::SetCredentialRolesResponse;
    /// Operators: deletes an API credential.
    Mutation delete_credential = "delete credential", CredentialsClient.delete_credential(
        admin::DeleteCredentialRequest) -> admin::DeleteCredentialResponse;
    /// Operators: creates or updates a declared API credential, which has no secret key.
    Mutation apply_credential = "apply credential", TenantsClient.apply_credential(
        admin::ApplyCredentialRequest) -> admin::ApplyCredentialResponse;
    /// Operators, and a tenant's admin: lists one page of tenants, with their quotas.
    Read list_tenants = "list tenants", TenantsClient.list_tenants(
        admin::ListTenantsRequest) -> admin::ListTenantsResponse;
    /// Operators: lists one page of the tenants that have a login for a registry.
    Read list_registry_users = "list the users of a registry", TenantsClient.list_registry_users(
        admin::ListRegistryUsersRequest) -> admin::ListRegistryUsersResponse;
    /// Reads the caller's own API credential.
    Read get_caller = "get caller", CredentialsClient.get_caller(
        admin::GetCallerRequest) -> admin::GetCallerResponse;
    /// Operators: activates a new seed. Payloads are then resealed in the background.
    Mutation rotate_key = "rotate key", KeysClient.rotate_key(
        admin::RotateKeyRequest) -> admin::RotateKeyResponse;
    /// Operators: reads a region's seeds and the progress of a rotation.
    Read get_rotation = "get rotation", KeysClient.get_rotation(
        admin::GetRotationRequest) -> admin::GetRotationResponse;
    /// Operators: reads the status of every node of a region, and the alarms.
    Read inspect_region = "inspect region", MembersClient.inspect_region(
        admin::InspectRegionRequest) -> admin::InspectRegionResponse;
    /// Operators: allocates the id for a new node.
    Mutation reserve_node = "reserve node", MembersClient.reserve_node(
        admin::ReserveNodeRequest) -> admin::ReserveNodeResponse;
    /// Operators: takes the next step of adding a voter.
    Mutation add_node = "add node", MembersClient.add_node(admin::AddNodeRequest) -> admin::AddNodeResponse;
    /// Operators: takes the next step of removing a member.
    Mutation remove_node = "remove node", MembersClient.remove_node(
        admin::RemoveNodeRequest) -> admin::RemoveNodeResponse;
    /// Operators: hands leadership to another voter.
    Mutation transfer_leader = "transfer leader", MembersClient.transfer_leader(
        admin::TransferLeaderRequest) -> admin::TransferLeaderResponse;
    /// Operators: prepares a node to be stopped.
    Mutation drain_node = "drain node", MembersClient.drain_node(
        admin::DrainNodeRequest) -> admin::DrainNodeResponse;
    /// Operators: puts a drained node back into service.
    Mutation undrain_node = "undrain node", MembersClient.undrain_node(
        admin::UndrainNodeRequest) -> admin::UndrainNodeResponse;
    /// Operators: records a member's new addresses.
    Mutation move_node = "move node", MembersClient.move_node(
        admin::MoveNodeRequest) -> admin::MoveNodeResponse;
    /// Operators: enables the current version's log format.
    Mutation finalize_upgrade = "finalize upgrade", MembersClient.finalize_upgrade(
        admin::FinalizeUpgradeRequest) -> admin::FinalizeUpgradeResponse;
    /// Answers as [`Self::delete`] would, and changes nothing.
    Read dry_run_delete = "delete secret (dry run)", DryRunsClient.delete_secret(
        secrets::DeleteRequest) -> secrets::DeleteResponse;
    /// Answers as [`Self::delete_and_purge`] would, and changes nothing.
    Read dry_run_delete_and_purge = "delete secret (dry run)", DryRunsClient.delete_and_purge(
        secrets::DeleteRequest) -> secrets::DeleteResponse;
    /// Answers as [`Self::delete_pod`] would, and changes nothing.
    Read dry_run_delete_pod = "delete pod (dry run)", DryRunsClient.delete_pod(
        pods::DeleteRequest) -> pods::DeleteResponse;
    /// Answers as [`Self::delete_credential`] would, and changes nothing.
    Read dry_run_delete_credential = "delete credential (dry run)", DryRunsClient.delete_credential(
        admin::DeleteCredentialRequest) -> admin::DeleteCredentialResponse;
    /// Answers as [`Self::set_quota`] would, and changes nothing.
    Read dry_run_set_quota = "set quota (dry run)", DryRunsClient.set_quota(
        admin::SetQuotaRequest) -> admin::SetQuotaResponse;
    /// Answers as [`Self::set_history`] would, and changes nothing.
    Read dry_run_set_history = "set history (dry run)", DryRunsClient.set_history(
        admin::SetHistoryRequest) -> admin::SetHistoryResponse;
}

#[cfg(test)]
mod tests {
    use pi_proto::methods::{PUBLIC_METHODS, may_stream, only_reads};

    use super::CALLS;

    /// Has no region, so it is written without `calls!`.
    const LIST_REGIONS: &str = "/pi.regions.v1.Regions/ListRegions";
    /// Has side effects, but is safe to repeat without a request id.
    const HEARTBEAT: &str = "/pi.nodes.v1.Nodes/Heartbeat";

    #[test]
    fn every_unary_method_has_a_call_of_the_kind_that_its_proto_file_declares() {
        for &path in PUBLIC_METHODS.iter().filter(|path| !may_stream(path) && **path != LIST_REGIONS) {
            let call = CALLS.iter().find(|(_, client, method)| {
                let name = format!(".{}/{}", client.trim_end_matches("Client"), method.replace('_', ""));
                path.to_lowercase().ends_with(&name.to_lowercase())
            });
            let (operation, ..) = call.unwrap_or_else(|| panic!("add {path} to `calls!`"));

            let needs_request_id = !only_reads(path) && path != HEARTBEAT;
            assert_eq!(operation.mutates(), needs_request_id, "`calls!` has {operation:?} for {path}");
        }
    }
}
