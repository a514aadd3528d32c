//! Connections between processes: TLS in front of every HTTP/2 server and client, and plaintext only where somebody
//! asked for it on loopback.
//!
//! Responsible for sockets up to the point where HTTP/2 begins: the handshake with its deadline, who the other side is
//! ([`ConnectInfo`]), the settings that every server of ours shares ([`config`]), and looking for new certificates
//! ([`reload`]); what monitoring reads ([`monitor`]), and traces ([`trace`]). Who is accepted, and what a certificate must look
//! like, `pi_auth::tls` decides; what is said over a connection is the caller's.
//!
//! Nothing is paid per request but the encryption of records: a [`Stream`] gathers what HTTP/2 writes until it flushes,
//! so that it becomes one record and one system call.
//!
//! **Invariant:** a connection is in TLS, or [`Security::Plaintext`] was asked for by name and both ends are on loopback.

pub mod config;
mod connect;
mod listen;
pub mod monitor;
pub mod reload;
pub mod socket;
mod stream;
#[cfg(test)]
mod tests;
pub mod trace;

use std::sync::Arc;

use pi_auth::tls::{self, Material};
use pi_runtime::time::now_ms;
use tokio_rustls::TlsAcceptor;

pub use connect::{Connector, Mismatch, Refused, is_loopback_host};
pub use listen::{Acceptor, incoming};
pub use pi_auth::tls::{ClientAuth, Error, Expected, Pair, Paths, PeerIdentity, ServerAuth};
pub use socket::{Listener, Socket};
pub use stream::{ConnectInfo, Stream};

/// How a process speaks to others.
#[derive(Clone, Debug)]
pub enum Security {
    /// By its certificates.
    Tls(Arc<Material>),
    /// In the clear, with others on the same machine.
    Plaintext,
}

impl Security {
    /// Reads the files.
    pub fn load(paths: Paths) -> Result<Self, Error> {
        Material::load(paths).map(Self::Tls)
    }

    /// Trusts the authorities of a PEM text.
    pub fn of_authorities(pem: &[u8]) -> Result<Self, Error> {
        Material::of_authorities(pem).map(Self::Tls)
    }

    /// For a listener.
    pub fn acceptor(&self, clients: ClientAuth) -> Result<Acceptor, Error> {
        let config = self.material().map(|material| tls::server_config(material, clients)).transpose()?;
        Ok(Acceptor { tls: config.map(TlsAcceptor::from) })
    }

    /// For connections to servers of one kind.
    pub fn connector(&self, servers: ServerAuth) -> Result<Connector, Error> {
        Connector::new(self.material(), servers)
    }

    /// When this process's certificate or a trusted authority's ends, whichever is first, in milliseconds since 1970; `None` in
    /// plaintext.
    pub fn end_ms(&self) -> Option<i64> {
        let material = self.material()?;
        material.not_after_ms().into_iter().chain(material.ca_not_after_ms()).min()
    }

    /// Why the certificate files cannot be used, while those that were loaded before stay in use.
    pub fn failure(&self) -> Option<String> {
        self.material()?.failure()
    }

    /// Whether this process's own certificate has expired, so that new connections fail.
    pub fn has_expired(&self) -> bool {
        self.material().and_then(|material| material.not_after_ms()).is_some_and(|end_ms| end_ms < now_ms())
    }

    /// Who this process is to its peers; `None` in plaintext, or by a certificate that names no peer.
    pub fn identity(&self) -> Option<PeerIdentity> {
        self.material()?.identity()
    }

    fn material(&self) -> Option<&Arc<Material>> {
        match self {
            Self::Tls(material) => Some(material),
            Self::Plaintext => None,
        }
    }
}
