//! The PROXY header, in which a load balancer reports its caller's address before the caller's own
//! bytes. `server.rs` applies the limits to that address, and passes it to the nodes.
//!
//! **Invariant:** a connection's address alone decides whether it must have a header or must have
//! none. If the header were optional, a caller could send its own through a balancer that sends
//! none.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use pi_net::Socket;
use pi_runtime::telemetry::LogThrottle;
use proxy_header::{Error, ParseConfig, ProxyHeader};

use crate::config::Network;

/// Version 1 has at most 107 bytes. Version 2 has 52 for IPv6, and a balancer's optional fields.
const HEADER_BYTES_MAX: usize = 2_048;
/// The time for the whole header. Meanwhile, no limit of an address applies to the connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The networks in the setting `proxy_protocol_from`.
pub(crate) struct Balancers {
    networks: ArcSwap<Vec<Network>>,
    /// Separate throttles, so that strangers cannot hide a balancer's fault.
    listed_log: Mutex<LogThrottle>,
    unlisted_log: Mutex<LogThrottle>,
}

/// Why a balancer's connection has no header.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error("it begins with no valid PROXY header")]
    Missing,
    #[error("its PROXY header has more than {HEADER_BYTES_MAX} bytes")]
    TooLarge,
    #[error("it sent no complete PROXY header within {HEADER_TIMEOUT:?}")]
    TooLate,
    #[error("it was closed before the end of its PROXY header")]
    Closed(#[from] io::Error),
}

impl Balancers {
    pub(crate) fn new(networks: &[Network]) -> Self {
        let networks = ArcSwap::from_pointee(networks.to_vec());
        Self { networks, listed_log: Mutex::default(), unlisted_log: Mutex::default() }
    }

    /// Replaces the networks. Open connections keep the addresses that they have.
    pub(crate) fn reload(&self, networks: &[Network]) {
        self.networks.store(Arc::new(networks.to_vec()));
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.networks.load().iter().any(|network| network.contains(address))
    }

    /// Reads the header of a connection from `balancer`, and logs a failure. Returns the caller's
    /// address, which is the balancer's own if the header names none, as for a health check.
    pub(crate) async fn read_caller(
        &self,
        socket: &mut Socket,
        balancer: SocketAddr,
    ) -> Result<SocketAddr, HeaderError> {
        let header = tokio::time::timeout(HEADER_TIMEOUT, read_header(socket)).await;
        let caller = header.unwrap_or(Err(HeaderError::TooLate)).inspect_err(|error| {
            // A health check may only connect and close.
            if matches!(error, HeaderError::Closed(_)) {
                tracing::debug!(remote = %balancer, %error, "a load balancer disconnected");
            } else if let Some(others) = self.listed_log.lock().allow() {
                tracing::warn!(
                    remote = %balancer,
                    %error,
                    others,
                    "refused a connection from an address in proxy_protocol_from. Let the load balancer \
                     send a PROXY header, or take the address out of that setting"
                );
            }
        })?;
        Ok(caller.unwrap_or(balancer))
    }

    /// Whether a connection that is no balancer's begins with a header, which is then logged.
    pub(crate) async fn refuses_header(&self, socket: &mut Socket, remote: SocketAddr) -> bool {
        let mut buffer = vec![0; HEADER_BYTES_MAX];
        let arrived = socket.peek(&mut buffer).await.unwrap_or(0);
        let has_header = ProxyHeader::parse(&buffer[..arrived], ParseConfig::default()).is_ok();

        if has_header && let Some(others) = self.unlisted_log.lock().allow() {
            tracing::warn!(
                %remote,
                others,
                "refused a connection with a PROXY header. If it comes from your load balancer, add its \
                 address to proxy_protocol_from"
            );
        }
        has_header
    }
}

/// Consumes exactly the header, and returns the source address in it. It peeks before it reads,
/// because the bytes after the header belong to the TLS handshake.
async fn read_header(socket: &mut Socket) -> Result<Option<SocketAddr>, HeaderError> {
    let mut buffer = vec![0; HEADER_BYTES_MAX];
    let mut consumed = 0;
    while consumed < HEADER_BYTES_MAX {
        let arrived = consumed + socket.peek(&mut buffer[consumed..]).await?;
        if arrived == consumed {
            return Err(HeaderError::Closed(io::ErrorKind::UnexpectedEof.into()));
        }

        match ProxyHeader::parse(&buffer[..arrived], ParseConfig::default()) {
            Ok((header, length)) => {
                let source = header.proxied_address().map(|it| it.source);
                socket.read_exact(&mut buffer[consumed..length]).await?;
                // A balancer that listens on `[::]` reports an IPv4 caller as `::ffff:192.0.2.1`.
                return Ok(source.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port())));
            }
            // All these bytes belong to the header. Once they are read, the next peek waits.
            Err(Error::BufferTooShort) => {
                consumed += socket.read_exact(&mut buffer[consumed..arrived]).await?
            }
            Err(_) => return Err(HeaderError::Missing),
        }
    }
    Err(HeaderError::TooLarge)
}
