//! Checks a server's certificate as a client with certain CAs would. `pi cluster deploy`, `restart`
//! and `restore` use this to find out whether clients accept a gateway's certificate on a
//! connection. [`TrustedCas`] judges a file that is not installed yet. `restore` also connects to
//! old nodes with this.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use pi_auth::pem;
use pi_auth::pki::TrustedCas;
use pi_auth::tls::{self, ServerAuth};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::super::dial::Connection;

/// The fault of a certificate whose chain leads to no trusted CA.
pub(super) const UNKNOWN_ISSUER: rustls::Error =
    rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);

/// The CAs that a client trusts.
pub(crate) struct Trust {
    config: Arc<ClientConfig>,
    pub(super) cas: TrustedCas,
}

impl Trust {
    /// `protocol` is the one that the client offers in the handshake.
    pub(crate) fn new(cas: TrustedCas, protocol: &str) -> Option<Self> {
        let mut config = Arc::unwrap_or_clone(tls::client_config(cas.material(), ServerAuth::Name).ok()?);
        config.alpn_protocols = vec![protocol.into()];
        Some(Self { config: config.into(), cas })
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

    /// The chain that a server presents for `name`, without any check. Empty if it presents none.
    pub(super) async fn presented(&self, connection: Connection, name: &str) -> Vec<CertificateDer<'static>> {
        let schemes = self.config.crypto_provider().signature_verification_algorithms.supported_schemes();
        let recorder = Arc::new(Recorder { schemes, chain: OnceLock::new() });
        let mut config = ClientConfig::clone(&self.config);
        config.dangerous().set_certificate_verifier(recorder.clone());

        _ = Self { config: config.into(), cas: self.cas.clone() }.handshake(connection, name).await;
        recorder.chain.get().cloned().unwrap_or_default()
    }

    /// Whether a chain leads to no trusted CA, and has not expired. `BadSignature` counts too:
    /// rustls returns it if a trusted CA has the issuer's name, but another key.
    pub(super) fn has_unknown_issuer(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.cas
            .verify(chain)
            .is_err_and(|it| it == UNKNOWN_ISSUER || it == CertificateError::BadSignature.into())
    }
}

/// Keeps a server's chain, which rustls does not return after a failed handshake. It accepts none.
#[derive(Debug)]
struct Recorder {
    schemes: Vec<SignatureScheme>,
    chain: OnceLock<Vec<CertificateDer<'static>>>,
}

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        _ = self
            .chain
            .set([leaf].into_iter().chain(intermediates).map(|it| it.clone().into_owned()).collect());
        Err(UNKNOWN_ISSUER)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(UNKNOWN_ISSUER)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(UNKNOWN_ISSUER)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}

/// A chain as bytes, to compare it.
pub(super) fn bytes_of(chain: &[CertificateDer<'_>]) -> Vec<u8> {
    chain.iter().flat_map(|certificate| certificate.iter().copied()).collect()
}

/// The certificates of a PEM text, in order.
pub(super) fn certificates(text: &str) -> Vec<CertificateDer<'static>> {
    pem::certificates(Path::new(""), text.as_bytes()).unwrap_or_default().all
}

/// Whether the certificate is valid, but not for the dialled name.
pub(super) fn is_for_other_names(error: &rustls::Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}
