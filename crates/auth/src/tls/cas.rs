//! Short ids of CAs, with which servers report the CAs that they trust. Handshakes do not use them.

use aws_lc_rs::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};

/// The CAs of a process, by id: the first 8 bytes of the SHA-256 of the CA's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cas {
    /// The CAs that the process trusts.
    pub trusted: Vec<u64>,
    /// The CAs that signed its certificate chain. A peer must trust one of them.
    pub signing: Vec<u64>,
}

/// The id of the CA with this name in DER.
pub(crate) fn id_of(name: &[u8]) -> u64 {
    u64::from_be_bytes(*digest(&SHA256, name).as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

pub(super) fn subject(certificate: &CertificateDer<'_>) -> Option<u64> {
    Some(id_of(&Certificate::from_der(certificate).ok()?.tbs_certificate().subject().to_der().ok()?))
}

pub(super) fn issuer(certificate: &CertificateDer<'_>) -> Option<u64> {
    Some(id_of(&Certificate::from_der(certificate).ok()?.tbs_certificate().issuer().to_der().ok()?))
}
