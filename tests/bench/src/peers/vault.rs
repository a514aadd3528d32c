//! Vault: three nodes with Raft storage and TLS, a kv v2 mount, a file audit device, and for each
//! tenant a token whose policy covers only that tenant's paths.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::process::{Process, wait_for};
use super::programs::{Programs, VAULT};
use super::rest::{self, Caller};
use super::{ATTEMPT_TIMEOUT, Certificates};
use crate::args::{Api, Service};
use crate::connect;
use crate::servers::NODES;
use crate::target::{self, Name, Target, tenant};

/// Number of tenants that are set up concurrently. Vault writes policies one at a time.
const CONCURRENT_TENANTS: usize = 8;

/// With this header, a standby node refuses a request instead of forwarding it. A request that was
/// forwarded to a frozen leader would delay the standby's takeover until the request times out.
const NO_FORWARDING: (&str, &str) = ("x-vault-no-request-forwarding", "true");

/// A running group.
pub struct Vault {
    pub nodes: Vec<Process>,
    dir: PathBuf,
    ca: PathBuf,
    unseal_key: String,
    root_token: String,
}

impl Vault {
    pub async fn start(programs: &Programs, dir: &Path, tls: &Certificates, tenants: usize) -> Result<Self> {
        let program = programs.path(&VAULT)?;
        let nodes = (0..NODES).map(|number| start_node(program, dir, number, tls)).collect::<Result<_>>()?;
        let mut vault = Self {
            nodes,
            dir: dir.to_owned(),
            ca: tls.ca.clone(),
            unseal_key: String::new(),
            root_token: String::new(),
        };

        vault.initialize().await?;
        vault.configure().await?;
        // This is faster before the other nodes join, because no write waits for them.
        vault.create_tenants(tenants).await?;

        for node in 1..NODES {
            vault.join(node).await?;
        }
        vault.await_voters().await?;
        Ok(vault)
    }

    pub fn service(&self) -> Service {
        Service {
            api: Api::Vault,
            endpoints: self.nodes.iter().map(|node| node.address.clone()).collect(),
            ca: Some(self.ca.clone()),
            keys: Some(self.dir.clone()),
            users: false,
        }
    }

    /// Waits until a node is active, and returns its index.
    pub async fn leader(&self) -> Result<usize> {
        let addresses = self.service().endpoints;
        wait_for("an active node", &self.nodes, async || active_node(&addresses, Some(&self.ca)).await).await
    }

    /// Unseals a node that was down, and waits until it has applied what was committed meanwhile.
    pub async fn rejoin(&self, node: usize) -> Result<()> {
        self.unseal(node).await?;
        let index = async |node, field: &str| {
            let status = self.get(node, "/v1/sys/leader").await?;
            status[field].as_u64().with_context(|| format!("sys/leader has no {field}"))
        };
        let probe = async || index(self.leader().await?, "raft_committed_index").await;
        let committed = wait_for("the leader's commit index", &self.nodes, probe).await?;

        wait_for("a node to catch up", &self.nodes, async || {
            let applied = index(node, "raft_applied_index").await?;
            ensure!(applied >= committed, "it has applied {applied} of {committed} entries");
            Ok(())
        })
        .await
    }

    /// Makes the first node the leader of a group of one.
    async fn initialize(&mut self) -> Result<()> {
        self.await_listener(0).await?;
        let keys = self.post(0, "/v1/sys/init", &json!({"secret_shares": 1, "secret_threshold": 1})).await?;
        self.unseal_key = text(&keys["keys"][0])?;
        self.root_token = text(&keys["root_token"])?;

        self.unseal(0).await?;
        self.leader().await?;
        Ok(())
    }

    async fn configure(&self) -> Result<()> {
        let settings = [
            // The relative path gives each node a file in its own directory.
            ("/v1/sys/audit/file", json!({"type": "file", "options": {"file_path": "audit.log"}})),
            ("/v1/sys/mounts/kv", json!({"type": "kv", "options": {"version": "2"}})),
            // By default a new node gets its vote after 10 s.
            ("/v1/sys/storage/raft/autopilot/configuration", json!({"server_stabilization_time": "1s"})),
        ];
        for (path, setting) in settings {
            self.post(0, path, &setting).await?;
        }
        Ok(())
    }

    async fn join(&self, node: usize) -> Result<()> {
        let leader = json!({
            "leader_api_addr": format!("https://{}", self.nodes[0].address),
            "leader_ca_cert": fs::read_to_string(&self.ca)?,
        });
        self.await_listener(node).await?;
        self.post(node, "/v1/sys/storage/raft/join", &leader).await?;
        self.unseal(node).await
    }

    /// Creates a policy and a token for each tenant, and checks that the policy limits the token.
    async fn create_tenants(&self, tenants: usize) -> Result<()> {
        let channel = self.connect(self.leader().await?).await?;
        let root = Caller::json(&channel, &self.root_token);
        let create = async |number| {
            let name = tenant(number);
            let policy =
                format!(r#"path "kv/data/{name}/*" {{ capabilities = ["create", "read", "update"] }}"#);
            root.post_json(&format!("/v1/sys/policies/acl/{name}"), &json!({"policy": policy})).await?;

            // Vault evaluates each of a token's policies for every request.
            let token = json!({"policies": [name], "no_default_policy": true});
            text(&root.post_json("/v1/auth/token/create-orphan", &token).await?["auth"]["client_token"])
        };
        let tokens: Vec<String> =
            stream::iter((0..tenants).map(create)).buffered(CONCURRENT_TENANTS).try_collect().await?;

        let first = Caller::json(&channel, &tokens[0]);
        let own = async || first.get(&path(&Name::prepared(0))).await?.require(StatusCode::NOT_FOUND);
        wait_for("the kv mount", &self.nodes, own).await?;
        let foreign = first.get(&path(&Name::prepared(1))).await?.require(StatusCode::FORBIDDEN);
        foreign.context("a tenant's read of another tenant's secret was not refused")?;
        rest::write_tokens(&self.dir, &tokens)
    }

    /// Waits until all nodes vote. Before that, a write does not wait for a second node.
    async fn await_voters(&self) -> Result<()> {
        wait_for("all nodes to vote", &self.nodes, async || {
            let state = self.get(self.leader().await?, "/v1/sys/storage/raft/autopilot/state").await?;
            let voters = state["data"]["voters"].as_array().map_or(0, Vec::len);
            ensure!(
                voters == NODES && state["data"]["healthy"] == true,
                "autopilot reports {}",
                state["data"]
            );
            Ok(())
        })
        .await?;

        // A node that has joined unseals in the background.
        for node in 0..NODES {
            let unsealed = async || self.get(node, "/v1/sys/health?standbyok=true").await;
            wait_for("a node to be unsealed", &self.nodes, unsealed).await?;
        }
        Ok(())
    }

    async fn unseal(&self, node: usize) -> Result<()> {
        self.await_listener(node).await?;
        self.post(node, "/v1/sys/unseal", &json!({"key": self.unseal_key})).await?;
        Ok(())
    }

    async fn await_listener(&self, node: usize) -> Result<()> {
        wait_for("a node to listen", &self.nodes, async || self.get(node, "/v1/sys/seal-status").await)
            .await?;
        Ok(())
    }

    async fn get(&self, node: usize, path: &str) -> Result<Value> {
        Caller::json(&self.connect(node).await?, &self.root_token).get(path).await?.json()
    }

    async fn post(&self, node: usize, path: &str, object: &Value) -> Result<Value> {
        Caller::json(&self.connect(node).await?, &self.root_token).post_json(path, object).await
    }

    async fn connect(&self, node: usize) -> Result<Channel> {
        connect::channel(&self.nodes[node].address, Some(&self.ca), ATTEMPT_TIMEOUT).await
    }
}

fn start_node(program: &Path, dir: &Path, number: usize, tls: &Certificates) -> Result<Process> {
    let name = format!("node{number}");
    let dir = dir.join(&name);
    let address = pi_dev::reserve_address()?;
    let cluster_address = pi_dev::reserve_address()?;
    let config = json!({
        "api_addr": format!("https://{address}"),
        "cluster_addr": format!("https://{cluster_address}"),
        "disable_mlock": true,
        "listener": [{"tcp": {
            "address": address,
            "cluster_address": cluster_address,
            "tls_cert_file": tls.own.certificate,
            "tls_key_file": tls.own.key,
        }}],
        "storage": {"raft": {
            "path": dir.join("data"),
            "node_id": name,
            // HashiCorp advises 1 for production. The default, 5, makes elections 5 times slower.
            "performance_multiplier": "1",
            // These two shorten the time until a new node votes.
            "autopilot_reconcile_interval": "1s",
            "autopilot_update_interval": "1s",
        }},
        // Only the Enterprise edition reports its use. Other editions ignore this block.
        "reporting": {"disable_product_usage_reporting": true, "license": {"enabled": false}},
    });

    fs::create_dir_all(dir.join("data"))?;
    fs::write(dir.join("config.json"), config.to_string())?;
    Process::start(program, vec!["server".to_owned(), "-config=config.json".to_owned()], dir, address)
}

/// The index of the active node, which is the only one whose health check succeeds.
pub async fn active_node(addresses: &[String], ca: Option<&Path>) -> Result<usize> {
    for (node, address) in addresses.iter().enumerate() {
        let channel = connect::channel(address, ca, ATTEMPT_TIMEOUT).await?;
        if Caller::json(&channel, "").get("/v1/sys/health").await?.status == StatusCode::OK {
            return Ok(node);
        }
    }
    bail!("no node of Vault is active")
}

fn text(value: &Value) -> Result<String> {
    Ok(value.as_str().context("Vault's response lacks a key or a token")?.to_owned())
}

fn path(name: &Name) -> String {
    format!("/v1/kv/data/{}/{}", tenant(name.tenant), name.name)
}

/// A client of the kv mount.
pub struct Client {
    channels: Vec<Channel>,
    tokens: Vec<String>,
    payload: String,
    /// The body of every create.
    create: Bytes,
}

/// kv v2 wraps a secret in `data` twice.
#[derive(Deserialize)]
struct Wrapped<T> {
    data: T,
}

#[derive(Deserialize)]
struct Secret {
    value: String,
}

impl Client {
    pub fn new(service: &Service, channels: Vec<Channel>) -> Result<Self> {
        let payload = String::from_utf8(target::payload()?)?;
        // With `cas: 0`, the write succeeds only if the secret does not exist.
        let create = json!({"options": {"cas": 0}, "data": {"value": payload}}).to_string().into();
        Ok(Self { channels, tokens: rest::read_tokens(service)?, payload, create })
    }

    fn caller(&self, connection: usize, name: &Name) -> Caller<'_> {
        let caller = Caller::json(&self.channels[connection], &self.tokens[name.tenant]);
        Caller { header: Some(NO_FORWARDING), ..caller }
    }
}

impl Target for Client {
    async fn create(&self, connection: usize, name: Name) -> Result<()> {
        self.caller(connection, &name).post(&path(&name), self.create.clone()).await?.success()?;
        Ok(())
    }

    async fn access(&self, connection: usize, name: Name) -> Result<()> {
        let body = self.caller(connection, &name).get(&path(&name)).await?.success()?;
        let read: Wrapped<Wrapped<Secret>> = serde_json::from_slice(&body)?;
        ensure!(read.data.data.value == self.payload, "the payload read is not the one written");
        Ok(())
    }
}
