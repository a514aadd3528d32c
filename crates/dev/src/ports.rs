//! Chooses loopback ports for servers that start later, or that stop and start again.
//!
//! A port on which nothing listens may belong to another process's server that is about to start.
//! So a TCP port is reserved by binding the UDP port of the same number. The kernel grants that
//! only once, and releases it however the process ends.
//!
//! All ports are below the ephemeral range (from 32768), so no outgoing connection can take one.

use std::mem::ManuallyDrop;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;

use anyhow::{Context, Result};
use tokio::net::TcpSocket;

/// The ports of single servers.
const SINGLE_PORTS: Range<u16> = 17_000..20_000;
/// The ports of clusters.
const CLUSTER_PORTS: Range<u16> = 20_000..32_000;
/// Clusters reserve whole blocks. One block fits 10 gateways and 18 regions.
const BLOCK_PORTS: u16 = 300;

/// Consecutive ports that no other reservation gets, in any process, until this one is dropped.
#[derive(Debug)]
#[must_use = "dropping a reservation releases its ports"]
pub struct ReservedPorts {
    first: u16,
    /// The UDP sockets that hold the reservation, one on the first port of each block.
    _locks: Vec<UdpSocket>,
}

impl ReservedPorts {
    /// Reserves at least `count` ports for a cluster.
    pub(crate) fn for_cluster(count: u16) -> Result<Self> {
        Self::find(CLUSTER_PORTS, BLOCK_PORTS, count.next_multiple_of(BLOCK_PORTS))
    }

    /// The lowest port.
    pub fn first(&self) -> u16 {
        self.first
    }

    fn find(within: Range<u16>, block: u16, count: u16) -> Result<Self> {
        // Clients may still call a server that has just stopped, so start at a random block.
        let mut firsts: Vec<u16> = (within.start..=within.end - count).step_by(block.into()).collect();
        let start = rand::random_range(0..firsts.len());
        firsts.rotate_left(start);

        let found = firsts.into_iter().find_map(|first| Self::take(first..first + count, block));
        found.with_context(|| format!("no free range of ports between {} and {}", within.start, within.end))
    }

    fn take(mut ports: Range<u16>, block: u16) -> Option<Self> {
        let lock = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let locks = ports.clone().step_by(block.into()).map(lock).collect::<Option<_>>()?;
        let reserved = Self { first: ports.start, _locks: locks };

        // Test the ports too: a detached cluster keeps listening after its `pi-dev` has exited.
        ports.all(is_free).then_some(reserved)
    }
}

/// A loopback address that stays reserved until this process ends. Each costs a file descriptor.
pub fn reserve_address() -> Result<String> {
    let reserved = ManuallyDrop::new(ReservedPorts::find(SINGLE_PORTS, 1, 1)?);
    Ok(format!("127.0.0.1:{}", reserved.first))
}

/// Whether a server could listen on the port.
pub(crate) fn is_free(port: u16) -> bool {
    // A child process that another thread is forking has a copy of this socket for a moment. That
    // does not block the port, because the socket never listens.
    let bind = |socket: TcpSocket| {
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())
    };
    TcpSocket::new_v4().and_then(bind).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// `count` ports that no other test uses.
    fn own_ports(count: u16) -> (ReservedPorts, Range<u16>) {
        let block = ReservedPorts::for_cluster(1).unwrap();
        let first = block.first() + 1;
        (block, first..first + count)
    }

    #[test]
    fn ports_stay_reserved_while_no_server_listens() {
        let (_block, ports) = own_ports(20);
        let reserved = ReservedPorts::find(ports.clone(), 10, 20).unwrap();
        assert_eq!(reserved.first(), ports.start);

        let refusal = ReservedPorts::find(ports, 10, 10).unwrap_err();
        assert!(refusal.to_string().starts_with("no free range of ports between"), "{refusal}");
        TcpListener::bind((Ipv4Addr::LOCALHOST, reserved.first())).expect("the owner's server can listen");
    }

    #[test]
    fn a_block_in_which_any_server_listens_is_skipped() {
        let (_block, ports) = own_ports(20);
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.start + 9)).unwrap();

        let reserved = ReservedPorts::find(ports.clone(), 10, 10).unwrap();
        assert_eq!(reserved.first(), ports.start + 10);
        assert!(ReservedPorts::find(ports, 10, 10).is_err());
    }
}
