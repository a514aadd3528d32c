//! A gateway under test, its configuration, and requests for it.

use std::net::SocketAddr;

use pi_auth::Token;
use pi_client::{CallOptions, Client};
use pi_gateway::Server;
use pi_gateway::config::{Config, ENV_PREFIX};
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{CreateRequest, GetRequest};
use pi_proto::status::decode;
use pi_runtime::shutdown::Shutdown;
use pi_test_support::node::Fake;
use pi_test_support::until;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// A deadline longer than `HANG_GUARD` (30 s), the time limit of a test's waits. A request that
/// ends within that limit was therefore not ended by its deadline.
pub const LONG_DEADLINE: (&str, &str) = ("limits.deadline_default_ms", "60000");
/// Makes a region count as unreachable after 100 ms without an answer from its nodes.
pub const QUICK_SILENCE: (&str, &str) = ("nodes.silent_after_ms", "100");

/// A gateway on a free port. `toml` is part of its file, and `settings` are like `--set`.
pub fn config(toml: &str, regions: &[(&str, Vec<SocketAddr>)], settings: &[(&str, &str)]) -> Config {
    let mut text = format!(
        "listen = '127.0.0.1:0'\nmonitor_listen = ''\nnodes.refresh_without_leader_ms = 20\n{toml}\n"
    );
    for (name, contacts) in regions {
        let contacts: Vec<_> = contacts.iter().map(ToString::to_string).collect();
        text += &format!("[[regions]]\nname = '{name}'\nseeds = {contacts:?}\n");
    }
    let flags: Vec<_> = settings.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let file = Some((std::path::Path::new("test.toml"), text.as_str()));
    pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &flags).unwrap()
}

pub struct Gateway {
    pub address: SocketAddr,
    pub shutdown: Shutdown,
    pub running: tokio::task::JoinHandle<anyhow::Result<()>>,
    pub reloader: Box<dyn Fn(&Config) + Send>,
}

impl Gateway {
    pub async fn start(regions: &[(&str, Vec<SocketAddr>)], settings: &[(&str, &str)]) -> Gateway {
        Self::serve(config("insecure_plaintext = true\nnodes.refresh_ms = 200", regions, settings)).await
    }

    pub async fn serve(config: Config) -> Gateway {
        let server = Server::bind(config).await.unwrap();
        let (address, shutdown) = (server.local_address(), Shutdown::new());
        let reloader = Box::new(server.reloader());
        let running = tokio::spawn(server.run(shutdown.clone()));
        Gateway { address, shutdown, running, reloader }
    }

    /// Reloads a configuration in which the region `eu` has these contacts.
    pub fn reload(&self, contacts: &[&Fake]) {
        let regions = [("eu", contacts.iter().map(|node| node.address).collect())];
        (self.reloader)(&config("insecure_plaintext = true", &regions, &[]));
    }

    /// Starts a gateway for one region and waits until it has found the leader.
    pub async fn for_nodes(nodes: &[&Fake]) -> Gateway {
        Gateway::with(nodes, &[]).await
    }

    pub async fn with(nodes: &[&Fake], settings: &[(&str, &str)]) -> Gateway {
        let contacts = nodes.iter().map(|node| node.address).collect();
        let gateway = Gateway::start(&[("eu", contacts)], settings).await;
        gateway.until_available("eu").await;
        gateway
    }

    /// Connects from the given loopback address.
    pub async fn channel_from(&self, address: &str) -> Channel {
        let endpoint = Channel::from_shared(format!("http://{}", self.address)).unwrap();
        endpoint.local_address(Some(address.parse().unwrap())).connect().await.unwrap()
    }

    pub async fn channel(&self) -> Channel {
        Channel::from_shared(format!("http://{}", self.address)).unwrap().connect().await.unwrap()
    }

    /// A client that does not retry.
    pub async fn raw(&self) -> SecretsClient<Channel> {
        SecretsClient::new(self.channel().await).max_encoding_message_size(usize::MAX)
    }

    pub fn client(&self) -> Client {
        Client::builder()
            .endpoints(vec![self.address.to_string()])
            .token(Token::new("insecure:acme".to_owned()).unwrap())
            .region("eu".parse().unwrap())
            .insecure_plaintext()
            .connect_lazy()
            .unwrap()
    }

    pub async fn until_available(&self, region: &str) {
        let has_leader = async || {
            let regions = self.client().list_regions(CallOptions::default()).await.unwrap();
            regions.iter().any(|known| known.name == region && known.available)
        };
        until(&format!("the gateway finds the leader of {region}"), has_leader).await;
    }
}

pub fn create(region: &str, name: &str) -> CreateRequest {
    CreateRequest { region: region.to_owned(), name: name.to_owned(), ..CreateRequest::default() }
}

pub fn get() -> GetRequest {
    GetRequest { region: "eu".to_owned(), ..GetRequest::default() }
}

pub fn with_token<T>(message: T, token: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", token.parse().unwrap());
    request
}

pub fn reason_of(status: &Status) -> Option<String> {
    decode(status).reason
}

#[track_caller]
pub fn assert_refused(status: &Status, code: Code, reason: &str) {
    assert_eq!((status.code(), reason_of(status).as_deref()), (code, Some(reason)), "{status}");
}

/// Three nodes of one region, the first leads.
pub async fn three(region: &str) -> [Fake; 3] {
    let nodes = [Fake::start(1, region).await, Fake::start(2, region).await, Fake::start(3, region).await];
    let all: Vec<&Fake> = nodes.iter().collect();
    nodes.iter().for_each(|node| node.lead(&all, 1));
    nodes
}
