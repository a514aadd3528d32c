//! Reads the fields of a certificate that decide whether it must be issued again.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use zeroize::Zeroizing;

use super::Validity;

/// The content of a certificate. Its signature is not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// When the certificate is valid.
    pub validity: Validity,
    /// The URIs, DNS names and IP addresses among its subject alternative names.
    pub names: BTreeSet<String>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    public_key: Vec<u8>,
}

impl Description {
    /// Describes each valid certificate of a PEM text, in order.
    pub fn all(pem: &str) -> impl Iterator<Item = Self> + use<> {
        let certificates = crate::pem::certificates(Path::new(""), pem.as_bytes()).unwrap_or_default();
        certificates.all.into_iter().filter_map(|der| Self::of(&der))
    }

    /// Describes the first valid certificate of a PEM text.
    pub fn first(pem: &str) -> Option<Self> {
        Self::all(pem).next()
    }

    pub(super) fn of(der: &CertificateDer<'_>) -> Option<Self> {
        let certificate = x509_cert::Certificate::from_der(der).ok()?;
        let fields = certificate.tbs_certificate();
        let names = fields.get_extension::<SubjectAltName>().ok()?;
        let time = |time: x509_cert::time::Time| std::time::UNIX_EPOCH + time.to_unix_duration();
        Some(Self {
            validity: Validity {
                not_before: time(fields.validity().not_before),
                not_after: time(fields.validity().not_after),
            },
            names: names.iter().flat_map(|(_, names)| &names.0).filter_map(text_of).collect(),
            subject: fields.subject().to_der().ok()?,
            issuer: fields.issuer().to_der().ok()?,
            public_key: fields.subject_public_key_info().subject_public_key.raw_bytes().to_vec(),
        })
    }

    /// Whether the certificate names `ca` as its issuer. That identifies a CA that Pi created,
    /// because its name contains a hash of its key.
    pub fn is_from(&self, ca: &Self) -> bool {
        self.issuer == ca.subject
    }

    /// The id of this CA, as in [`crate::tls::Cas`].
    pub fn ca_id(&self) -> u64 {
        crate::tls::id_of(&self.subject)
    }

    /// Whether the certificate is for the private key in `key_pem`.
    pub fn is_for_key(&self, key_pem: &str) -> bool {
        KeyPair::from_pem(key_pem)
            .map(Zeroizing::new)
            .is_ok_and(|key| key.public_key_raw() == self.public_key)
    }
}

fn text_of(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(text) | GeneralName::UniformResourceIdentifier(text) => Some(text.to_string()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
