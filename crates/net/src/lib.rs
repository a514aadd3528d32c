//! Connections between processes, up to the point where HTTP/2 begins.
//!
//! [`Acceptor`] and [`Connector`] do the handshake, and return a [`Stream`] that knows its peer
//! ([`ConnectInfo`]). `pi_auth::tls` decides which certificates are accepted. The crate also has
//! what all servers share: name lookups ([`dns`]), TLS settings ([`config`]), certificate
//! [`reload`], the monitoring listener ([`monitor`]) and request tracing ([`trace`]).
//!
//! Encryption is the only cost per request: a [`Stream`] buffers writes until HTTP/2 flushes, so
//! that they become one TLS record and one system call.
//!
//! **Invariants:**
//! - A connection uses TLS, unless [`Security::Plaintext`] was chosen explicitly and both ends are
//!   on loopback. Only monitoring may use plaintext on other addresses, with
//!   `monitor.insecure_plaintext`.
//! - A process has at most one pending lookup of a name, which outlives its callers (`dns.rs`).

#![warn(unreachable_pub)]

pub mod config;
mod connect;
pub mod dns;
pub mod https;
mod listen;
pub mod monitor;
pub mod race;
mod refused;
pub mod reload;
pub mod socket;
mod stream;
#[cfg(test)]
mod tests;
pub mod trace;
mod tunnel;

use std::sync::Arc;

use pi_auth::tls::{self, Material};
use pi_runtime::time::now_ms;
use tokio_rustls::TlsAcceptor;

pub use connect::{Connector, Mismatch};
pub use listen::{Acceptor, Keepalive, incoming};
pub use pi_auth::pem;
pub use pi_auth::tls::{ClientAuth, Error, Expected, Expiry, Pair, Paths, PeerIdentity, ServerAuth};
pub use refused::Refused;
pub use socket::{Listener, Route, Socket};
pub use stream::{ConnectInfo, Stream};

/// How a process secures its connections.
#[derive(Clone, Debug)]
pub enum Security {
    /// TLS with these certificates.
    Tls(Arc<Material>),
    /// No encryption, on loopback only.
    Plaintext,
}

impl Security {
    /// Loads certificates from PEM files.
    pub fn load(paths: Paths) -> Result<Self, Error> {
        Material::load(paths).map(Self::Tls)
    }

    /// Trusts the authorities of a PEM text.
    pub fn from_authorities(pem: &[u8]) -> Result<Self, Error> {
        Material::from_authorities(pem).map(Self::Tls)
    }

    /// Creates the acceptor for a listener.
    pub fn acceptor(&self, clients: ClientAuth) -> Result<Acceptor, Error> {
        let config = self.material().map(|material| tls::server_config(material, clients)).transpose()?;
        Ok(Acceptor { tls: config.map(TlsAcceptor::from) })
    }

    /// Creates an acceptor that requests no client certificate, and presents the certificate of
    /// `fallback` for the DNS names that only that one has.
    pub fn acceptor_with_fallback(&self, fallback: &Self) -> Result<Acceptor, Error> {
        let Some((preferred, fallback)) = self.material().zip(fallback.material()) else {
            return self.acceptor(ClientAuth::None);
        };
        Ok(Acceptor { tls: Some(tls::server_config_by_name(preferred, fallback)?.into()) })
    }

    /// Creates a connector for one kind of server.
    pub fn connector(&self, servers: ServerAuth) -> Result<Connector, Error> {
        Connector::new(self.material(), servers)
    }

    /// The earliest expiry of this process's certificate, its chain and its CAs.
    pub fn expiry(&self) -> Option<Expiry> {
        let material = self.material()?;
        material.expiry().into_iter().chain(material.ca_expiry()).reduce(Expiry::earliest)
    }

    /// The subject and the file of the certificate or CA that ends with `expiry`.
    pub fn name_of(&self, expiry: Expiry) -> Option<String> {
        self.material()?.name_of(expiry)
    }

    /// The CAs that this process trusts, and those that signed its certificate.
    pub fn cas(&self) -> tls::Cas {
        self.material().map(|material| material.cas()).unwrap_or_default()
    }

    /// Why the last reload failed. The previous certificates stay in use.
    pub fn failure(&self) -> Option<String> {
        self.material()?.failure()
    }

    /// Whether this process's own certificate has expired, so that new connections fail.
    pub fn has_expired(&self) -> bool {
        self.material().and_then(|material| material.not_after_ms()).is_some_and(|end_ms| end_ms < now_ms())
    }

    /// This process's identity, if it has a certificate that names a peer.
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
