//! A simulated operator that runs admin requests during the load and retries them until they
//! finish.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use pi_auth::{Grant, Token};
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::{CallOptions, Client, KeyFile, admin, nodes};
use pi_types::RegionName;

use crate::hosts::Machine;

/// The operator's unsigned token.
pub const TOKEN: &str = "insecure-operator:root";
/// Pause between retries.
const PAUSE: Duration = Duration::from_millis(200);
/// Polling interval for new orders.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An admin task for a region.
pub enum Order {
    /// Transfer leadership.
    Transfer(RegionName),
    /// Rotate the sealing key.
    RotateKey(RegionName),
    /// Make the spare machine `new` a voter, in place of node `replaces` unless that is 0.
    Add { new: Machine, replaces: u64 },
    /// Record the new address of a member.
    Move(Machine),
    /// Remove a member.
    Remove(Machine),
    /// Delete the kubelet's machine with this name, even if it is alive.
    DeleteMachine(RegionName, String),
    /// Let time pass before the next order of a job.
    Wait(Duration),
}

/// The operator's queue of orders and their results.
#[derive(Default)]
pub struct Operator {
    /// Jobs run concurrently, and the orders of one job in turn.
    waiting: Mutex<Vec<Vec<Order>>>,
    /// The number of unfinished jobs.
    open: AtomicUsize,
    /// Members that were replaced or removed, and their regions.
    retired: Mutex<Vec<(RegionName, u64)>>,
    /// Why an attempt last failed, for failure messages.
    pub last_error: Mutex<String>,
}

impl Operator {
    /// Queues an order.
    pub fn submit(&self, order: Order) {
        self.submit_in_turn(vec![order]);
    }

    /// Queues orders, each of which begins when the previous one is finished.
    pub fn submit_in_turn(&self, job: Vec<Order>) {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.waiting.lock().push(job);
    }

    /// Whether all orders are finished, and [`Self::retired`] has reported every removed node.
    /// Before that, the simulation could still choose a removed node for its next fault.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.open.load(Ordering::Relaxed) == 0 && self.retired.lock().is_empty()
    }

    /// Takes the members that were replaced or removed since the last call.
    #[must_use]
    pub fn retired(&self) -> Vec<(RegionName, u64)> {
        std::mem::take(&mut self.retired.lock())
    }

    /// Executes orders as they arrive.
    pub async fn work(self: Arc<Self>, gateway: String) {
        loop {
            let jobs = std::mem::take(&mut *self.waiting.lock());
            for job in jobs {
                let (this, gateway) = (Arc::clone(&self), gateway.clone());
                tokio::spawn(async move {
                    for order in job {
                        while let Err(error) = this.carry_out(&order, &gateway).await {
                            *this.last_error.lock() = format!("{error:#}");
                            tokio::time::sleep(PAUSE).await;
                        }
                    }
                    this.open.fetch_sub(1, Ordering::Relaxed);
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn carry_out(&self, order: &Order, gateway: &str) -> Result<()> {
        match order {
            Order::Transfer(region) => {
                let request = admin::TransferLeaderRequest::default();
                // No retry: the transfer keeps failing while no follower has caught up.
                _ = client(gateway, region)?.transfer_leader(request, CallOptions::default()).await;
            }
            Order::RotateKey(region) => {
                let request = admin::RotateKeyRequest::default();
                client(gateway, region)?.rotate_key(request, CallOptions::default()).await?;
            }
            Order::Add { new, replaces } => {
                add_node(&client(gateway, &new.region)?, new, *replaces).await?;
                self.retired.lock().extend((*replaces != 0).then(|| (new.region.clone(), *replaces)));
            }
            Order::Move(node) => {
                let (node_id, raft_address) = (node.id(), node.raft_address());
                let request = admin::MoveNodeRequest { node_id, raft_address, ..Default::default() };
                client(gateway, &node.region)?.move_node(request, CallOptions::default()).await?;
            }
            Order::Remove(node) => {
                remove_node(&client(gateway, &node.region)?, node.id()).await?;
                self.retired.lock().push((node.region.clone(), node.id()));
            }
            Order::DeleteMachine(region, name) => {
                let request =
                    nodes::DeleteRequest { node_name: name.clone(), force: true, ..Default::default() };
                // No retry: the machine may not be registered.
                _ = client(gateway, region)?.delete_machine(request, CallOptions::default()).await;
            }
            Order::Wait(time) => tokio::time::sleep(*time).await,
        }
        Ok(())
    }
}

/// Forms a region of `nodes`. `first` is connected to one of them.
pub async fn bootstrap(first: &Client, nodes: &[Machine]) {
    let members: Vec<_> = nodes
        .iter()
        .map(|node| admin::Member {
            id: node.id(),
            raft_address: node.raft_address(),
            client_address: node.client_address(),
        })
        .collect();
    loop {
        let request =
            admin::BootstrapRequest { members: members.clone(), ..admin::BootstrapRequest::default() };
        match first.bootstrap(request, CallOptions::default()).await {
            Ok(_) => return,
            Err(error) if error.reason() == Some(pi_client::reason::ALREADY_BOOTSTRAPPED) => return,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Gives the spare machine `new` a node id, which makes its node start.
///
/// # Errors
/// The request failed.
pub async fn reserve_node(operator: &Client, new: &Machine) -> Result<()> {
    let reserved =
        operator.reserve_node(admin::ReserveNodeRequest::default(), CallOptions::default()).await?;
    new.id.store(reserved.node_id, Ordering::Relaxed);
    Ok(())
}

/// Makes the spare machine `new` a voter. It takes the place of node `replaces`, unless that is 0.
///
/// # Errors
/// A request failed. Another call continues the change.
pub async fn add_node(operator: &Client, new: &Machine, replaces: u64) -> Result<()> {
    if new.id() == 0 {
        reserve_node(operator, new).await?;
    }
    loop {
        let request = admin::AddNodeRequest {
            node_id: new.id(),
            raft_address: new.raft_address(),
            replaces,
            ..admin::AddNodeRequest::default()
        };
        let step = operator.add_node(request, CallOptions::default()).await?;
        if step.change.is_some_and(|change| change.done) {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Removes a member.
///
/// # Errors
/// A request failed. Another call continues the change.
pub async fn remove_node(operator: &Client, node_id: u64) -> Result<()> {
    loop {
        let request = admin::RemoveNodeRequest { node_id, ..Default::default() };
        let step = operator.remove_node(request, CallOptions::default()).await?;
        if step.change.is_some_and(|change| change.done) {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Generates an access key, and registers it. `grant` and `wire` must agree.
///
/// # Errors
/// The request failed.
pub async fn create_credential(operator: &Client, grant: Grant, wire: WireGrant) -> Result<KeyFile> {
    let key = KeyFile::generate("holder".parse()?, grant)?;
    register(operator, &key, wire).await?;
    Ok(key)
}

/// Registers an existing access key.
///
/// # Errors
/// The request failed.
pub async fn register(operator: &Client, key: &KeyFile, wire: WireGrant) -> Result<()> {
    let request = admin::CreateCredentialRequest {
        access_key_id: key.access_key.to_string(),
        public_key: key.public_key().as_bytes().to_vec(),
        principal: key.principal.to_string(),
        grant: Some(wire),
        ..Default::default()
    };
    operator.create_credential(request, CallOptions::default()).await?;
    Ok(())
}

/// An operator's client for a region.
///
/// # Errors
/// The address is invalid.
pub fn client(address: &str, region: &RegionName) -> Result<Client> {
    client_as(TOKEN, address, region)
}

/// A client that authenticates with an unsigned token.
///
/// # Errors
/// The address or the token is invalid.
pub fn client_as(token: &str, address: &str, region: &RegionName) -> Result<Client> {
    let builder = Client::builder().endpoints(vec![address.to_owned()]).token(Token::new(token.to_owned())?);
    Ok(builder.region(region.clone()).insecure_plaintext().connect_lazy()?)
}
