//! The client listener: accepts gateways' connections and routes their requests to the services.

mod dry_runs;
mod limit;
mod relay;
mod revocations;
mod routing;
mod unsent;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use pi_net::trace::Traces;
use pi_net::{ClientAuth, Expected, Keepalive, Listener, Security};
use pi_proto::admin::v1::admin_server::AdminServer;
use pi_proto::admin::v1::credentials_server::CredentialsServer;
use pi_proto::admin::v1::dry_runs_server::DryRunsServer;
use pi_proto::admin::v1::keys_server::KeysServer;
use pi_proto::admin::v1::members_server::MembersServer;
use pi_proto::admin::v1::tenants_server::TenantsServer;
use pi_proto::methods::unknown_method;
use pi_proto::nodes::v1::nodes_server::NodesServer;
use pi_proto::pods::v1::pods_server::PodsServer;
use pi_proto::raft::v1::revocations_server::RevocationsServer;
use pi_proto::raft::v1::routing_server::RoutingServer;
use pi_proto::regions::v1::regions_server::RegionsServer;
use pi_proto::secrets::v1::audit_server::AuditServer;
use pi_proto::secrets::v1::history_server::HistoryServer;
use pi_proto::secrets::v1::readers_server::ReadersServer;
use pi_proto::secrets::v1::secrets_server::SecretsServer;
use pi_proto::unary;
use pi_runtime::shutdown::Shutdown;
use pi_types::limits::{CLIENT_MESSAGE_BYTES_MAX, REVOCATION_BYTES_MAX, REVOCATIONS_OFFERED_MAX};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Server;

use self::dry_runs::DryRunService;
use self::limit::RequestLimit;
use self::relay::Dispatcher;
use self::revocations::RevocationService;
use self::routing::RoutingService;
use crate::config::Checked;
use crate::core::Core;
use crate::metrics::Metrics;
use crate::operations::Operations;
use crate::operations::credentials::Credentials;
use crate::operations::keys::Keys;
use crate::pods::PodService;
use crate::secrets::SecretService;

/// The largest response: the rows of a search of the audit trail, with a margin.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A connection that is idle for this long is pinged, and closed if it does not answer. Until then,
/// the watches of a dead gateway count against the limits, and can block their clients' retries.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);
/// Generous, because on a slow link the ping waits behind the data of a backup.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(6);
/// The least limit on streams that a gateway resets before they are accepted. More close the
/// connection, as a defence against HTTP/2's rapid reset attack.
const PENDING_RESETS_MIN: u32 = 64;

/// The margin between the longest handler deadline and the server's hard timeout.
const BODY_GRACE: Duration = Duration::from_secs(1);

/// The contexts that implement the gRPC services.
pub(crate) struct Services {
    pub core: Arc<Core>,
    pub secrets: Arc<SecretService>,
    pub pods: Arc<PodService>,
    pub operations: Arc<Operations>,
    pub keys: Arc<Keys>,
}

/// Binds the listener. Separate from serving, so that an address in use fails the start early.
pub async fn bind(address: SocketAddr) -> anyhow::Result<Listener> {
    let hint = "check that the address belongs to this machine and is not in use by another pi-region";
    Listener::bind(address).await.with_context(|| format!("cannot listen on client_listen {address}; {hint}"))
}

/// Adds all services to `routes`, which has the health service.
pub(crate) fn routes(
    mut routes: Routes,
    Services { core, secrets, pods, operations, keys }: &Services,
    config: &Checked,
    metrics: &Arc<Metrics>,
    traces: Option<Traces>,
    shutdown: &Shutdown,
) -> anyhow::Result<Routes> {
    let replica = core.replica().clone();
    let leader = Arc::new(move || replica.leader());
    let limit =
        RequestLimit::new(core.region().as_str(), &config.plain.limits, leader, metrics.clone(), traces);
    let credentials = &Arc::new(Credentials::new(core.clone()));
    let mut relayed = Vec::new();
    // Serves a service directly and through the relay, a stream that carries many of a gateway's
    // requests. It is a macro because tonic's servers share no trait for this.
    macro_rules! add {
        ($server:ident, $methods:path, $service:ident) => {
            let server = $server::from_arc(Arc::clone($service))
                .max_decoding_message_size(CLIENT_MESSAGE_BYTES_MAX)
                .max_encoding_message_size(ANSWER_BYTES_MAX);
            routes = routes.add_service(limit.around(server));
            relayed.extend($methods($service));
        };
    }
    add!(SecretsServer, unary::secrets, secrets);
    add!(HistoryServer, unary::history, secrets);
    add!(RegionsServer, unary::regions, secrets);
    add!(PodsServer, unary::pods, pods);
    add!(NodesServer, unary::nodes, pods);
    add!(AdminServer, unary::admin, operations);
    add!(MembersServer, unary::members, operations);
    add!(CredentialsServer, unary::credentials, credentials);
    add!(TenantsServer, unary::tenants, credentials);
    add!(KeysServer, unary::keys, keys);
    add!(ReadersServer, unary::readers, operations);
    add!(AuditServer, unary::audit, operations);

    let dry_runs = &Arc::new(DryRunService {
        secrets: secrets.clone(),
        pods: pods.clone(),
        credentials: credentials.clone(),
        admin: operations.clone(),
    });
    add!(DryRunsServer, unary::dry_runs, dry_runs);

    // Routing, like health, has no limit: it must answer while the node is overloaded.
    let target = Arc::new(Dispatcher::new(relayed, limit.clone()));
    let shutdown = shutdown.child();
    let routing = RoutingService { core: core.clone(), operations: operations.clone(), target, shutdown };
    let routing = RoutingServer::new(routing).max_decoding_message_size(CLIENT_MESSAGE_BYTES_MAX);
    routes = routes.add_service(limit.without_limit().around(routing));

    // Nor may an overload keep a revocation from the region.
    let revocations = RevocationsServer::new(RevocationService { core: core.clone() })
        .max_decoding_message_size(REVOCATIONS_OFFERED_MAX * REVOCATION_BYTES_MAX);
    routes = routes.add_service(limit.without_limit().around(revocations));

    if config.plain.reflection {
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(pi_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(pi_proto::ERROR_DETAILS_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        routes = routes.add_service(reflection.build_v1().context("cannot set up gRPC reflection")?);
    }
    let unknown = |uri: http::Uri| async move { unknown_method(uri.path()).into_http::<Body>() };
    Ok(routes.into_axum_router().fallback(unknown).into())
}

/// Serves the cluster's gateways until `stop`. Running requests then get `limits.drain_ms` to end.
pub(crate) async fn serve(
    listener: Listener,
    security: Security,
    config: Checked,
    routes: Routes,
    stop: Shutdown,
) -> anyhow::Result<()> {
    let limits = config.plain.limits;
    let gateways = ClientAuth::Required(Expected::gateway(&config.identity.cluster));
    let acceptor = security.acceptor(gateways).context("cannot set up TLS for client connections")?;
    // The pages for a hung gateway keep their permits until its connection is closed.
    let keepalive = Keepalive { idle: KEEPALIVE_EVERY, stall_timeout: KEEPALIVE_EVERY + KEEPALIVE_TIMEOUT };
    let incoming = pi_net::incoming(listener, Some(keepalive), acceptor, "client_listen");
    // While the node pauses, all new watches may expire. Other clients share their connection.
    let pending_resets_max = limits.streams_per_connection_max.max(PENDING_RESETS_MIN);
    let server = Server::builder()
        .max_concurrent_streams(limits.streams_per_connection_max)
        .http2_max_header_list_size(limits.header_bytes_max)
        .http2_keepalive_interval(Some(KEEPALIVE_EVERY))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(pending_resets_max as usize))
        // Handlers have shorter deadlines. This one ends requests whose body never arrives.
        .timeout(Duration::from_millis(limits.deadline_max_ms) + BODY_GRACE)
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming, stop.requested());
    let drained = async {
        stop.requested().await;
        tokio::time::sleep(Duration::from_millis(limits.drain_ms)).await;
    };
    tokio::select! {
        ended = server => ended.context("the gRPC server for clients failed"),
        () = drained => {
            tracing::warn!(
                drain_ms = limits.drain_ms,
                "aborting requests that did not finish in time"
            );
            Ok(())
        }
    }
}
