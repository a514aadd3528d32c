//! The client listener: who may connect, and which services there are. What every request of theirs passes is
//! [`crate::bound`]'s.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pi_net::trace::Traces;
use pi_net::{ClientAuth, Expected, Listener, Security};
use pi_proto::admin::v1::admin_server::AdminServer;
use pi_proto::admin::v1::credentials_server::CredentialsServer;
use pi_proto::admin::v1::keys_server::KeysServer;
use pi_proto::admin::v1::members_server::MembersServer;
use pi_proto::methods::PUBLIC_SERVICES;
use pi_proto::nodes::v1::nodes_server::NodesServer;
use pi_proto::pods::v1::pods_server::PodsServer;
use pi_proto::raft::v1::routing_server::RoutingServer;
use pi_proto::regions::v1::regions_server::RegionsServer;
use pi_proto::secrets::v1::secrets_server::SecretsServer;
use pi_proto::status::unknown_method;
use pi_proto::unary::{self, Method};
use pi_raft::store::Store;
use pi_runtime::shutdown::Shutdown;
use pi_types::ClusterName;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, Uri};
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tower::Service;

use crate::bound::{Bound, Bounded};
use crate::config::Limits;
use crate::services::Node;
use crate::services::admin::AdminService;
use crate::services::credentials::CredentialsService;
use crate::services::keys::KeysService;
use crate::services::machines::NodesService;
use crate::services::members::MembersService;
use crate::services::pods::PodsService;
use crate::services::regions::RegionsService;
use crate::services::relay::Target;
use crate::services::routing::RoutingService;
use crate::services::secrets::SecretsService;

/// The health service's name for "takes payloads": not while they cannot be sealed.
pub const HEALTH_CREATE: &str = "pi.secrets.v1.Secrets/Create";
/// The health service's name for "gives payloads away": not while their audit trail cannot be written, or they cannot be
/// opened.
pub const HEALTH_ACCESS: &str = "pi.secrets.v1.Secrets/Access";
/// A node's answers: a full page of a list, with room.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A connection that shows no sign of life for this long is asked for one, and closed without it.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(20);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Streams a client reset before the node took them up; more is taken for an attack.
const PENDING_RESETS_MAX: usize = 64;

/// What a handler's longest deadline is given on top before the request is cut off.
const BODY_GRACE: Duration = Duration::from_secs(1);

/// Why the listener could not be set up or ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address is taken or not this machine's.
    #[error(
        "client_listen {address} cannot be bound; is another pi-region running, or the address not this machine's?"
    )]
    Bind {
        /// The address.
        address: SocketAddr,
        /// What the system says.
        #[source]
        source: std::io::Error,
    },
    /// The built-in descriptors do not load.
    #[error("gRPC reflection cannot be set up")]
    Reflection(#[source] tonic_reflection::server::Error),
    /// The certificates cannot be used.
    #[error("TLS of the client listener cannot be set up")]
    Tls(#[source] pi_net::Error),
    /// The server ended with an error.
    #[error("the client listener failed")]
    Serve(#[source] tonic::transport::Error),
}

/// Binds the listener, apart from serving, so that a taken address fails before anything else starts.
pub async fn bind(address: SocketAddr) -> Result<Listener, Error> {
    Listener::bind(address).await.map_err(|source| Error::Bind { address, source })
}

/// The names that health knows beside the empty one, which is the process. A service is healthy
/// while the node can serve linearizable requests.
pub fn health_names() -> Vec<&'static str> {
    [PUBLIC_SERVICES, &[HEALTH_CREATE, HEALTH_ACCESS]].concat()
}

/// A health reporter with every service not serving but the process itself, and the service that answers from it.
pub async fn health() -> (HealthReporter, impl Fn(Routes) -> Routes) {
    let (reporter, service) = tonic_health::server::health_reporter();
    for name in health_names() {
        reporter.set_service_status(name, ServingStatus::NotServing).await;
    }
    (reporter, move |routes: Routes| routes.add_service(service.clone()))
}

/// All services of a node behind their bounds.
pub fn routes<S: Store>(
    node: &Arc<Node<S>>,
    reflection: bool,
    traces: Option<Traces>,
    health: impl Fn(Routes) -> Routes,
) -> Result<Routes, Error> {
    // Health and routing stay outside the bound: they must answer when the node is overloaded.
    let replica = node.replica.clone();
    let bound = Bound::new(
        node.identity.region.as_str(),
        &node.limits,
        Arc::new(move || replica.leader()),
        Arc::clone(&node.metrics),
        traces,
    );
    /// Each service twice: for streams of its own, and for what is relayed.
    macro_rules! served {
        ($services:expr, $($service:ident, $server:ident, $methods:path;)+) => {{
            let mut services = $services;
            $(
                let service = Arc::new($service(Arc::clone(node)));
                let server = $server::from_arc(Arc::clone(&service))
                    .max_decoding_message_size(CLIENT_MESSAGE_BYTES_MAX)
                    .max_encoding_message_size(ANSWER_BYTES_MAX);
                services = services.with(bound.around(server), $methods(&service));
            )+
            services
        }};
    }
    let services = served!(Services::default(),
        SecretsService, SecretsServer, unary::secrets;
        PodsService, PodsServer, unary::pods;
        NodesService, NodesServer, unary::nodes;
        RegionsService, RegionsServer, unary::regions;
        AdminService, AdminServer, unary::admin;
        CredentialsService, CredentialsServer, unary::credentials;
        KeysService, KeysServer, unary::keys;
        MembersService, MembersServer, unary::members;
    );
    let target = Arc::new(Target::new(services.methods, bound.clone()));
    let routing = RoutingServer::new(RoutingService { node: Arc::clone(node), target })
        .max_decoding_message_size(CLIENT_MESSAGE_BYTES_MAX);

    let mut routes = services.routes.add_service(bound.lifted().around(routing));
    if reflection {
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(pi_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        routes = routes.add_service(reflection.build_v1().map_err(Error::Reflection)?);
    }
    let unknown = |uri: Uri| async move { unknown_method(uri.path()).into_http::<Body>() };
    Ok(health(routes).into_axum_router().fallback(unknown).into())
}

/// The services for users: for streams of their own, and for what is relayed.
#[derive(Default)]
struct Services {
    routes: Routes,
    methods: Vec<Method>,
}

impl Services {
    fn with<T>(mut self, service: Bounded<T>, methods: Vec<Method>) -> Self
    where
        T: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        T::Future: Send + 'static,
    {
        self.methods.extend(methods);
        Self { routes: self.routes.add_service(service), ..self }
    }
}

/// Serves the gateways of `cluster`, known by their certificates, until `stop` is requested; requests under way then have
/// `limits.drain_ms` to end.
pub async fn serve(
    listener: Listener,
    security: Security,
    cluster: ClusterName,
    limits: Limits,
    routes: Routes,
    stop: Shutdown,
) -> Result<(), Error> {
    let gateways = ClientAuth::Required(Expected::gateway(&cluster));
    let acceptor = security.acceptor(gateways).map_err(Error::Tls)?;
    let incoming = pi_net::incoming(listener, Some(KEEPALIVE_EVERY), acceptor, "client_listen");
    let server = Server::builder()
        .max_concurrent_streams(limits.streams_per_connection_max)
        .http2_max_header_list_size(limits.header_bytes_max)
        .http2_keepalive_interval(Some(KEEPALIVE_EVERY))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        // Handlers keep their own, shorter deadlines; this one ends requests whose body never arrives.
        .timeout(limits.deadline_max() + BODY_GRACE)
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming, stop.requested());
    let drained = async {
        stop.requested().await;
        tokio::time::sleep(Duration::from_millis(limits.drain_ms)).await;
    };
    tokio::select! {
        ended = server => ended.map_err(Error::Serve),
        () = drained => {
            tracing::warn!(drain_ms = limits.drain_ms, "requests under way did not end in time and are cut off");
            Ok(())
        }
    }
}
