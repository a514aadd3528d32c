//! Chooses the gateway: races the configured servers and the addresses of their names, and stays
//! with the winner until it fails or stops answering.
//!
//! **Invariant:** only connecting and *probes*, cheap calls that show whether a gateway answers,
//! run concurrently. A request goes to one gateway at a time, so a slow region gets no extra load.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, join_all};
use parking_lot::Mutex;
use pi_net::race::{HEAD_START, race};
use pi_net::{Connector, dns};
use pi_proto::regions::v1::Region;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::transport::Endpoint;

use crate::connection::{Connection, GatewayAddress};

/// How long a race waits for one candidate.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(2);
/// Includes the TLS handshake. Longer than [`CANDIDATE_TIMEOUT`]: the next race reuses a connection
/// that is still being opened, so that a busy gateway need not repeat the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause between two probes during one request.
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Connecting runs in a task of its own, so that calls share it and none of them cancels it.
type Dial = Shared<BoxFuture<'static, Result<Arc<Connection>, Arc<io::Error>>>>;

/// Why one of the configured servers gave no connection.
pub(crate) struct ConnectFailure {
    pub server: usize,
    pub error: Arc<io::Error>,
}

/// The regions as one gateway reports them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GatewayView {
    /// The configured `host:port`, which several gateways may share.
    pub server: String,
    /// The IP address that has answered. `None` behind a proxy.
    pub address: Option<SocketAddr>,
    /// The regions that the gateway knows.
    pub regions: Vec<Region>,
}

/// The rules of one race.
#[derive(Clone, Copy)]
struct Search<'a> {
    except: &'a [GatewayAddress],
    /// How long each candidate runs before the next one starts.
    head_start: Duration,
    /// Whether the winner must also answer a probe. An open connection proves nothing by itself.
    probes: bool,
}

pub(crate) struct Gateways {
    servers: Vec<Endpoint>,
    pub connector: Connector,
    current: Mutex<Option<Arc<Connection>>>,
    /// The latest connection to each gateway, open or still being opened. Races reuse them.
    dials: Mutex<BTreeMap<GatewayAddress, Dial>>,
}

impl Gateways {
    pub(crate) fn new(servers: Vec<Endpoint>, connector: Connector) -> Self {
        Self { servers, connector, current: Mutex::default(), dials: Mutex::default() }
    }

    /// The connection in use, or else the winner of a new race.
    pub(crate) async fn connect(&self) -> Result<Arc<Connection>, Vec<ConnectFailure>> {
        let current = self.current.lock().clone();
        match current.filter(|connection| connection.is_usable()) {
            Some(connection) => Ok(connection),
            None => self.search(Search { except: &[], head_start: HEAD_START, probes: false }).await,
        }
    }

    /// Waits until every server's name has been looked up once, or one server is connected.
    pub(crate) async fn wait_for_lookups(&self) {
        let lookups = self.first_hops().map(async |address| dns::wait_for(&address).await);
        tokio::select! {
            biased;
            _ = join_all(lookups) => {}
            Ok(_) = self.connect() => {}
        }
    }

    /// Why the name of a server has no current addresses.
    pub(crate) fn dns_problem(&self) -> Option<String> {
        self.first_hops().find_map(|address| dns::problem(&address))
    }

    /// Whether some servers need DNS, and each of them has a [problem](dns::problem).
    pub(crate) fn are_unresolved(&self) -> bool {
        let names = Vec::from_iter(self.first_hops().filter(|it| it.parse::<SocketAddr>().is_err()));
        !names.is_empty() && names.iter().all(|name| dns::problem(name).is_some())
    }

    fn first_hops(&self) -> impl Iterator<Item = String> {
        self.servers.iter().map(|server| self.connector.first_hop(address(server)))
    }

    /// Asks all gateways concurrently. Leaves out those that fail or need more than `time`.
    pub(crate) async fn views(&self, time: Duration) -> Vec<GatewayView> {
        let deadline = Instant::now() + time;
        let views = (0..self.servers.len()).map(|server| self.views_of_server(server, deadline));
        join_all(views).await.concat()
    }

    async fn views_of_server(&self, server: usize, deadline: Instant) -> Vec<GatewayView> {
        let name = address(&self.servers[server]);
        let Ok(Ok(routes)) = timeout_at(deadline, self.connector.routes(name)).await else {
            return Vec::new();
        };
        let has_alternative = self.servers.len() > 1 || routes.len() > 1;

        let ask = |route| async move {
            let connection = self.dial(GatewayAddress { server, route }, has_alternative).await.ok()?;
            let regions = connection.list_regions().await.ok()?.regions;
            let address = route.0.filter(|_| self.connector.proxy().is_none());
            Some(GatewayView { server: name.to_owned(), address, regions })
        };
        let answers = join_all(routes.into_iter().map(|route| timeout_at(deadline, ask(route)))).await;
        answers.into_iter().filter_map(|answer| answer.ok()?).collect()
    }

    /// Moves to a gateway that is not among `tried`. Returns `false` if none can be reached.
    pub(crate) async fn move_on(&self, tried: &[GatewayAddress]) -> bool {
        self.search(Search { except: tried, head_start: Duration::ZERO, probes: false }).await.is_ok()
    }

    /// Returns when the gateway of `connection` does not answer and another one does. Never returns
    /// while it answers probes, however long its region takes.
    pub(crate) async fn until_replaced(&self, connection: &Connection) {
        if !connection.has_alternative {
            return std::future::pending().await;
        }

        let watching = async {
            let mut pause = HEAD_START;
            loop {
                sleep(pause).await;
                if self.replace_if_silent(connection).await {
                    return;
                }
                pause = (pause * 2).min(PROBE_PAUSE_MAX);
            }
        };
        tokio::select! {
            biased;
            () = connection.abandoned.requested() => {}
            () = watching => connection.abandoned.trigger(),
        }
    }

    /// Probes `connection`, and if it is silent for [`HEAD_START`], the other gateways too. Returns
    /// whether one of those answered first.
    async fn replace_if_silent(&self, connection: &Connection) -> bool {
        let mut probed = connection.probed.lock().await;
        if probed.is_some_and(|at| at.elapsed() < HEAD_START) {
            return false;
        }

        let except = [connection.target];
        let other_answers = async {
            sleep(HEAD_START).await;
            self.search(Search { except: &except, head_start: Duration::ZERO, probes: true }).await.is_ok()
        };
        tokio::select! {
            biased;
            // A failed probe needs no handling: the request fails with its connection.
            _ = connection.answers() => {
                *probed = Some(Instant::now());
                false
            }
            is_replaced = other_answers => is_replaced,
        }
    }

    /// Races the servers, and makes the winner the connection in use.
    async fn search(&self, search: Search<'_>) -> Result<Arc<Connection>, Vec<ConnectFailure>> {
        let mut candidates = Vec::new();
        for server in 0..self.servers.len() {
            candidates.push(self.search_server(server, search));
        }

        // Boxed, because a race is rare and its large future would enlarge that of every call.
        match Box::pin(race(candidates, search.head_start)).await {
            Ok(winner) => Ok(Arc::clone(self.current.lock().insert(winner))),
            Err(unreached) => Err(unreached.into_iter().flatten().collect()),
        }
    }

    /// Races the addresses of one server's name.
    async fn search_server(
        &self,
        server: usize,
        search: Search<'_>,
    ) -> Result<Arc<Connection>, Vec<ConnectFailure>> {
        let routes = self.connector.routes(address(&self.servers[server])).await;
        let routes = routes.map_err(|error| vec![ConnectFailure { server, error: Arc::new(error) }])?;
        self.dials.lock().retain(|target, _| target.server != server || routes.contains(&target.route));

        let has_alternative = self.servers.len() > 1 || routes.len() > 1;
        let mut candidates = Vec::new();
        for route in routes {
            let target = GatewayAddress { server, route };
            if !search.except.contains(&target) {
                candidates.push(self.reach(target, has_alternative, search));
            }
        }
        race(candidates, search.head_start).await
    }

    async fn reach(
        &self,
        target: GatewayAddress,
        has_alternative: bool,
        search: Search<'_>,
    ) -> Result<Arc<Connection>, ConnectFailure> {
        let unreached = |error| ConnectFailure { server: target.server, error };
        let dialled = timeout(CANDIDATE_TIMEOUT, self.dial(target, has_alternative)).await;
        let connection = dialled.unwrap_or_else(|_| Err(Arc::new(no_answer()))).map_err(unreached)?;

        if search.probes && timeout(CANDIDATE_TIMEOUT, connection.answers()).await != Ok(true) {
            return Err(unreached(Arc::new(no_answer())));
        }
        Ok(connection)
    }

    /// The connection to `target` that is open or being opened, or else a new one.
    fn dial(&self, target: GatewayAddress, has_alternative: bool) -> Dial {
        let mut dials = self.dials.lock();
        if let Some(dial) = dials.get(&target)
            && dial.clone().now_or_never().is_none_or(|ended| ended.is_ok_and(|it| it.is_usable()))
        {
            return dial.clone();
        }

        let (connector, endpoint) = (self.connector.clone(), self.servers[target.server].clone());
        let task = tokio::spawn(async move {
            let connecting = connector.connect_by(target.route, address(&endpoint));
            let stream = timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| no_answer())??;
            io::Result::Ok(Arc::new(Connection::new(target, &endpoint, stream, has_alternative)))
        });

        let ended = async move { task.await.unwrap_or_else(|error| Err(error.into())).map_err(Arc::new) };
        let dial = ended.boxed().shared();
        dials.insert(target, dial.clone());
        dial
    }
}

fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "no response")
}

/// `host:port`.
fn address(endpoint: &Endpoint) -> &str {
    endpoint.uri().authority().expect("the builder has checked the address").as_str()
}
