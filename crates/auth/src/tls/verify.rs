//! Answers rustls during a handshake: which certificate to present, and whether to accept the other
//! side's. Both use the files that are loaded now, so a reload needs no new configuration.
//!
//! A peer is verified in two steps. webpki checks the chain up to our authority, dates and purpose.
//! Then the certificate's URI must name the expected peer. DNS names and addresses of peers are
//! ignored: they change, and control of a name must not be enough to become a node.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::identity::check_scraper;
use super::{Expected, IdentityError, Material, PROVIDER, PeerIdentity, ServerAuth};

impl ResolvesServerCert for Material {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.key()
    }
}

/// Chooses between two certificates, as [`super::server_config_by_name`] describes.
#[derive(Debug)]
pub(super) struct ByName {
    pub(super) preferred: Arc<Material>,
    pub(super) fallback: Arc<Material>,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let preferred = self.preferred.key()?;
        if let Some(Ok(name)) = hello.server_name().map(ServerName::try_from)
            && !has_name(&preferred, &name)
            && let Some(fallback) = self.fallback.key()
            && has_name(&fallback, &name)
        {
            return Some(fallback);
        }
        Some(preferred)
    }
}

fn has_name(key: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let leaf = key.end_entity_cert().and_then(ParsedCertificate::try_from);
    leaf.is_ok_and(|leaf| verify_server_name(&leaf, name).is_ok())
}

impl ResolvesClientCert for Material {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.key()
    }

    fn has_certs(&self) -> bool {
        self.key().is_some()
    }
}

/// The methods about signatures, which rustls's two verifier traits have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            // Never reached: the configurations allow only TLS 1.3.
            Err(Error::General("TLS 1.2 is not supported".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

/// Verifies clients (`T` is [`Clients`]) or servers (`T` is [`ServerAuth`]).
#[derive(Debug)]
pub(super) struct Verifier<T> {
    pub(super) material: Arc<Material>,
    pub(super) accepts: T,
}

#[derive(Debug)]
pub(super) enum Clients {
    /// Every client must present the certificate of such a peer.
    Peers(Expected),
    /// A client presents a metrics scraper's certificate, or none.
    Scrapers,
}

impl ClientCertVerifier for Verifier<Clients> {
    fn client_auth_mandatory(&self) -> bool {
        !matches!(self.accepts, Clients::Scrapers)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // The authorities change with a reload, and a client has only one certificate anyway.
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trust = self.material.trust().ok_or(CertificateError::UnknownIssuer)?;
        let verified = trust.clients.verify_client_cert(leaf, intermediates, now)?;
        match &self.accepts {
            Clients::Peers(expected) => expected.check(&PeerIdentity::from_certificate(leaf)?)?,
            Clients::Scrapers => check_scraper(leaf, self.material.identity().as_ref())?,
        }
        Ok(verified)
    }

    verify_signatures!();
}

impl ServerCertVerifier for Verifier<ServerAuth> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trust = self.material.trust().ok_or(CertificateError::UnknownIssuer)?;
        match &self.accepts {
            ServerAuth::Name => {
                let verified = trust.servers.verify_server_cert(leaf, intermediates, name, ocsp, now);
                verified.map_err(|error| if_node(error, leaf))
            }
            ServerAuth::Peer(expected) => {
                trust.verify_server_chain(leaf, intermediates, now)?;
                expected.check(&PeerIdentity::from_certificate(leaf)?)?;
                Ok(ServerCertVerified::assertion())
            }
        }
    }

    verify_signatures!();
}

/// If the name is wrong and the server is a node, reports that the user dialled no gateway.
fn if_node(error: Error, leaf: &CertificateDer<'_>) -> Error {
    let is_name = matches!(error, Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }));
    match PeerIdentity::from_certificate(leaf) {
        Ok(node @ PeerIdentity::Node { .. }) if is_name => {
            IdentityError::Other { wanted: "a gateway".to_owned(), got: node.to_string() }.into()
        }
        _ => error,
    }
}

/// The text reaches the log of the side that refuses. The other side sees only an alert.
impl From<IdentityError> for Error {
    fn from(error: IdentityError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}

/// Prints the message, because rustls shows users the `Debug` form of errors that it does not know.
impl fmt::Debug for IdentityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
