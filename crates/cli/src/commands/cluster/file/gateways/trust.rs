//! Checks a server's certificate as a client with certain CAs would.

use std::io;
use std::sync::Arc;

use pi_auth::pki::Description;
use pi_auth::tls::{self, Material, ServerAuth};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::super::dial::Connection;

/// The CAs that a client trusts.
pub(crate) struct Trust {
    config: Arc<ClientConfig>,
    pem: String,
}

impl Trust {
    /// `protocol` is the one that the client offers in the handshake. `None` without a valid CA.
    pub(crate) fn new(pem: String, protocol: &str) -> Option<Self> {
        let material = Material::from_authorities(pem.as_bytes()).ok()?;
        let mut config = Arc::unwrap_or_clone(tls::client_config(&material, ServerAuth::Name).ok()?);
        config.alpn_protocols = vec![protocol.into()];
        Some(Self { config: config.into(), pem })
    }

    /// Completes the handshake of a client that has dialled `name`.
    pub(crate) async fn handshake(
        &self,
        connection: Connection,
        name: &str,
    ) -> io::Result<TlsStream<Connection>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(self.config.clone()).connect(name, connection).await
    }

    /// Whether a CA is trusted that `pi-region` has not created.
    pub(super) fn has_other_ca(&self) -> bool {
        Description::all(&self.pem).any(|ca| !ca.names.iter().any(|name| name.starts_with("pi://")))
    }

    /// Verifies the issuers, the dates and the purpose of a certificate that no server has loaded.
    pub(super) fn verify(&self, pem: &str) -> Result<(), rustls::Error> {
        let chain = certificates(pem);
        let Some((leaf, intermediates)) = chain.split_first() else { return Ok(()) };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.pem));

        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.config.crypto_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &roots, intermediates, UnixTime::now(), algorithms)
    }
}

/// The certificates of a PEM text, in order.
pub(super) fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect()
}

/// Whether the first certificate of a PEM text is for `name`.
pub(super) fn has_name(pem: &str, name: &str) -> bool {
    let chain = certificates(pem);
    let leaf = chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
    leaf.zip(ServerName::try_from(name).ok())
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

/// Whether the certificate is valid, but not for the dialled name.
pub(super) fn is_for_other_names(error: &rustls::Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}

/// A certificate's fault, with the likely causes.
pub(super) fn explain(error: &rustls::Error) -> String {
    if *error != CertificateError::UnknownIssuer.into() {
        return error.to_string();
    }
    format!(
        "{error}. Either the certificate's file lacks an intermediate certificate, or the configuration of `pi` \
         lacks its CA (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)"
    )
}
