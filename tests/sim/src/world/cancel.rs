//! A client that cancels its changes at random moments. It calls the leader without the gateway,
//! so that each cancellation drops the node's handler.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use pi_client::secrets::{CreateRequest, DeleteRequest};
use pi_client::{CallOptions, Client};
use tokio::time::{sleep, timeout};

use crate::hosts::Machine;
use crate::operator::client_as;

/// About two round trips to the leader and two between the nodes, on the slowest healthy links.
const PATIENCE_MS_MAX: u64 = 60;

/// Creates and deletes a secret on the machines that lead, with a `pause` before each attempt.
pub(super) async fn run(machines: &[Machine], pause: Duration) -> Result<Infallible> {
    let connect = |it: &Machine| client_as("insecure:impatient", &it.client_address(), &it.region);
    let clients = machines.iter().map(connect).collect::<Result<Vec<_>>>()?;
    loop {
        sleep(pause).await;
        for (_, client) in machines.iter().zip(&clients).filter(|(machine, _)| leads(machine)) {
            let patience = Duration::from_millis(rand::random_range(1..PATIENCE_MS_MAX));
            _ = timeout(patience, create_and_delete(client)).await;
        }
    }
}

fn leads(machine: &Machine) -> bool {
    machine.disk.vote().is_some_and(|vote| vote.committed && vote.leader_id.voted_for == machine.id())
}

/// The answers do not matter: an invariant compares the log with the audit trail.
async fn create_and_delete(client: &Client) {
    let payload = br#"{"auths":{"registry.example.com":{"username":"bob","password":"pw"}}}"#.to_vec();
    let create = CreateRequest { name: "brief".into(), payload, ..Default::default() };
    _ = client.create(create, CallOptions::default()).await;

    let delete = DeleteRequest { name: "brief".into(), ..Default::default() };
    _ = client.delete(delete, CallOptions::default()).await;
}
