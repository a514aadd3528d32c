//! Reads the dates and names of certificates, and chooses those whose expiry stops clients.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

use super::{Expiry, cas};

/// A loaded certificate that is watched for its expiry.
pub(super) struct Watched {
    pub(super) expiry: Expiry,
    /// Its subject and its file, for alarms and logs.
    pub(super) name: String,
}

impl Watched {
    pub(super) fn of(path: &Path, certificate: &CertificateDer<'_>) -> Option<Self> {
        let (from_ms, end_ms) = dates(certificate)?;
        let subject = Certificate::from_der(certificate).ok()?.tbs_certificate().subject().to_string();
        let name = format!("\"{subject:.200}\" in {}", path.display());
        Some(Self { expiry: Expiry::of(from_ms, end_ms), name })
    }
}

/// The certificates of a chain that clients need: the leaf, and the issuers that expire before it.
///
/// A server does not know its clients' roots, so a cross-signed root counts too.
pub(super) fn needed(path: &Path, chain: &[CertificateDer<'_>]) -> Vec<Watched> {
    let mut unused = Vec::from_iter(chain);
    let (mut needed, mut next) = (Vec::new(), chain.first());
    while let Some(certificate) = next {
        let Some(watched) = Watched::of(path, certificate) else { break };
        let (subject, issuer) = (cas::subject(certificate), cas::issuer(certificate));
        needed.push(watched);

        // Of an issuer's old and renewed certificates, clients can use the one that lasts longest.
        unused.retain(|it| cas::subject(it) != subject);
        let issuers = unused.iter().copied().filter(|it| cas::subject(it) == issuer);
        next = issuers.max_by_key(|it| dates(it).map(|(_, end_ms)| end_ms));
    }

    // An issuer that outlasts the leaf needs no warning, because the leaf is renewed first.
    let leaf_end_ms = needed.first().map(|leaf| leaf.expiry.end_ms);
    needed.retain(|it| Some(it.expiry.end_ms) <= leaf_end_ms);
    needed
}

/// When a certificate becomes valid and when it expires, in milliseconds since 1970.
pub(crate) fn dates(certificate: &CertificateDer<'_>) -> Option<(i64, i64)> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let validity = parsed.tbs_certificate().validity();
    let ms = |time: x509_cert::time::Time| i64::try_from(time.to_unix_duration().as_millis()).ok();
    ms(validity.not_before).zip(ms(validity.not_after))
}
