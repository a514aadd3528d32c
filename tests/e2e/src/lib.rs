//! Fixtures for tests with real binaries, sockets and RocksDB. The tests are in `tests/e2e`.
//!
//! - Clusters: [`TestCluster`], [`shared`], [`Generated`] and [`Releases`] from a cluster file, and
//!   those of [`kubelet`], [`tokens`] and [`released`].
//! - Clients: [`Load`], [`Pi`], [`shell`], [`request`], and [`raw`] for malformed requests.
//! - Observing servers: [`status`], [`monitoring`], [`process`].
//! - Environment: [`Registry`], [`gitea`], [`object_store`], [`Containerd`], [`ControlPlane`],
//!   [`Prometheus`].
//! - Leak detection: [`canary`], [`Wiretap`]. Every cluster's files are scanned when it stops.
//!
//! A function that returns no `Result` panics if it fails or times out.
//!
//! Programs come from `PI_BIN_DIR`, or else from the test's target directory, where
//! `cargo test --workspace` builds them.

pub mod canary;
mod certificates;
mod cluster;
pub mod command;
mod containerd;
mod control_plane;
pub mod files;
mod fixture;
pub mod generated;
pub mod gitea;
pub mod helm;
mod interpose;
mod issuer;
pub mod kubelet;
mod load;
pub mod mask;
pub mod monitoring;
pub mod object_store;
mod pi;
pub mod process;
mod prometheus;
pub mod python;
pub mod raw;
pub mod released;
mod replicas;
pub mod request;
pub mod shell;
pub mod ssh;
pub mod status;
mod supervised;
pub mod sync_pod;
pub mod tokens;
mod wiretap;

use anyhow::Result;
use pi_dev::Cluster;
use pi_net::{Connector, Paths, Security, ServerAuth};
use tonic::transport::{Channel, Endpoint};

pub use certificates::replace_certificates;
pub use cluster::{EU, Reservation, Shared, TestCluster, US, one_node, one_region, shared, small_snapshots};
pub use command::assert_has;
pub use containerd::Containerd;
pub use control_plane::{
    ApiRequest, ControlPlane, CredentialProvider, KubeCluster, KubeNode, Sandbox, in_sandbox,
};
pub use generated::Generated;
pub use helm::Releases;
pub use interpose::{Listener, install_kernels, put_behind_proxies};
pub use issuer::Issuer;
pub use load::{History, Load, raise_quota};
pub use pi::{Pi, audit_rows, pi_region};
pub use pi_dev::{PATIENCE, Registry, eventually};
pub use pi_test_support::{CommandOutput, Exit};
pub use prometheus::{Prometheus, Series};
pub use replicas::{await_caught_up, await_equal_replicas, check_logs_are_small, patient_status};
pub use supervised::Supervised;
pub use wiretap::{Traffic, Wiretap};

/// A connector for a cluster's gateways and nodes. It presents `pi-dev`'s certificate, which nodes
/// accept as a gateway's.
///
/// # Errors
/// The certificates cannot be loaded.
pub fn connector(cluster: &Cluster) -> Result<Connector> {
    let security = match cluster.ca() {
        Some(ca) => Security::load(Paths { ca: Some(ca), pair: cluster.own_certificate() })?,
        None => Security::Plaintext,
    };
    Ok(security.connector(ServerAuth::Name)?)
}

/// A channel for generated clients, which do not retry.
///
/// # Errors
/// The connection or the handshake fails.
pub async fn channel(cluster: &Cluster, address: &str) -> Result<Channel> {
    let connector = connector(cluster)?;
    let scheme = if connector.is_tls() { "https" } else { "http" };
    Ok(Endpoint::from_shared(format!("{scheme}://{address}"))?.connect_with_connector(connector).await?)
}

/// A valid payload whose password is [`canary::PASSWORD`] followed by `password`.
#[must_use]
pub fn payload(password: &str) -> Vec<u8> {
    let password = format!("{}{password}", canary::PASSWORD);
    let entry = serde_json::json!({"username": "bob", "password": password});
    serde_json::json!({"auths": {"registry.example.com": entry}}).to_string().into_bytes()
}

/// A [`payload`] of exactly `bytes` bytes.
///
/// # Panics
/// `bytes` is less than the size of the smallest payload.
#[must_use]
pub fn payload_of(bytes: usize) -> Vec<u8> {
    let empty = payload("").len();
    payload(&"x".repeat(bytes.checked_sub(empty).expect("more bytes than an empty password leaves")))
}

/// A tenant that no other test uses.
#[must_use]
pub fn tenant(of: &str) -> String {
    let id = uuid::Uuid::new_v4().simple().to_string();
    format!("{of}-{}", &id[..8])
}
