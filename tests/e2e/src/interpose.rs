//! Puts the proxies and preloaded libraries of `pi_test_support` around a cluster's nodes.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use pi_dev::{Spec, bin_dir};
use pi_test_support::kernel::Kernels;
use pi_test_support::proxy::{Proxy, Route};

/// Offset from a node's advertised ports to its real ones.
const PORT_OFFSET: u16 = 150;

/// One of a node's two ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// For gateways, and for `pi-dev`, which has a gateway's certificate.
    Gateways,
    /// For other nodes.
    Peers,
}

/// Starts proxies on the advertised ports of each region's first `nodes` nodes, at each host. The
/// nodes listen [`Spec::behind`] ports higher. `route` gets the dialed port and the source.
///
/// # Errors
/// A port of `spec` is in use.
pub fn put_behind_proxies<F: Future<Output = Route> + Send + 'static>(
    spec: &mut Spec,
    hosts: &[&str],
    nodes: u64,
    route: impl Fn(Listener, u16, SocketAddr) -> F + Clone + Send + 'static,
) -> Result<Vec<Proxy>> {
    spec.behind = PORT_OFFSET;
    let mut ports = Vec::new();
    for region in 0..spec.regions.len() {
        for (client, raft) in (1..=nodes).map(|node| spec.node_ports(region, node)) {
            ports.extend([(Listener::Gateways, client), (Listener::Peers, raft)]);
        }
    }

    let mut proxies = Vec::new();
    for (listener, port) in ports {
        for host in hosts {
            let (host, route) = (host.parse()?, route.clone());
            let [known, real] = [port, port + PORT_OFFSET].map(|port| SocketAddr::new(host, port));
            let proxy = Proxy::start(known, real, move |source| route(listener, port, source));
            proxies.push(proxy.with_context(|| format!("port {port}"))?);
        }
    }
    Ok(proxies)
}

/// Changes `spec` so that every node preloads the library that the result controls.
///
/// # Errors
/// Compiling or writing a file fails.
pub fn install_kernels(spec: &mut Spec) -> Result<Kernels> {
    let kernels = Kernels::new(&spec.dir, &bin_dir()?.join("pi-region"))?;
    spec.region_program = Some(kernels.program.clone());
    Ok(kernels)
}
