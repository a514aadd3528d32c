//! A small certificate authority (CA) for `pi-dev`, `pi-region generate` and `pi-region cert`.
//!
//! It issues certificates with the identities that [`crate::tls`] expects. Keys are ECDSA P-256.
//! Files have mode 0600 and are never overwritten. Any other CA works too, if its leaf certificates
//! have the right URI among their subject alternative names.
//!
//! The CA's key can impersonate every node and gateway. Remove `ca.key` from the nodes' machines
//! once their certificates are issued.

mod description;
mod trusted;

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use pi_runtime::files;
use pi_types::{ClusterName, PrincipalName};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::KeyUsage;
use zeroize::Zeroizing;

pub use self::description::Description;
pub use self::trusted::TrustedCas;
use crate::tls::{Pair, PeerIdentity, dates, parse_name};

/// The CA's certificate, to be given to every process.
pub const CA_CERTIFICATE_FILE: &str = "ca.crt";
/// The CA's key.
pub const CA_KEY_FILE: &str = "ca.key";
/// The name by which metrics scrapers verify monitoring listeners, whatever their addresses. No
/// client can dial it, so a certificate with only this name cannot pass for a gateway's.
pub const MONITOR_NAME: &str = "pi-monitor.invalid";
/// Ten years, because replacing a CA requires changes on every machine.
const CA_DAYS: u32 = 3_650;
/// Certificates are backdated by this much, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// Why a CA or certificate could not be created or opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written, or already exists.
    #[error(transparent)]
    File(#[from] files::Error),
    /// The file is not part of a CA that this module made.
    #[error("{0}: does not contain a CA created by `pi-region cert` or `pi-dev`{1}")]
    NotOurs(PathBuf, String),
    /// The requested identity belongs to another cluster.
    #[error("this CA belongs to cluster {ca} and cannot issue certificates for cluster {wanted}")]
    OtherCluster {
        /// The CA's cluster.
        ca: ClusterName,
        /// The identity's cluster.
        wanted: ClusterName,
    },
    /// A subject name is neither a DNS name nor an IP address.
    #[error("{0:?} must be a DNS name or an IP address, without a port or scheme")]
    Name(String),
    /// The name of a scraper or monitoring listener is invalid.
    #[error("invalid name {0:?}: use a short name of letters, digits, `.`, `_` and `-`")]
    Holder(String),
    /// The validity period is empty, or ends later than X.509 can encode.
    #[error(
        "invalid validity period: a certificate must expire after its start time and before the year 9999"
    )]
    Validity,
    /// The certificate would expire after its CA.
    #[error(
        "the certificate would expire later than its CA ({0}). Choose a shorter validity period, or create \
         a new CA"
    )]
    Outlives(PathBuf),
    /// The key of a certificate that is being renewed cannot be parsed.
    #[error("invalid private key: expected PKCS#8 in PEM")]
    Key,
    /// Key generation or signing failed.
    #[error("cannot create the certificate")]
    Crypto(#[from] rcgen::Error),
}

/// A certificate's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start, inclusive.
    pub not_before: SystemTime,
    /// The end, inclusive.
    pub not_after: SystemTime,
}

impl Validity {
    /// A period from one hour before `now` until `days` after it.
    pub fn days(now: SystemTime, days: u32) -> Self {
        Self { not_before: now - BACKDATED, not_after: now + DAY * days }
    }

    fn apply(self, params: &mut CertificateParams) -> Result<(), Error> {
        let far = SystemTime::UNIX_EPOCH + DAY * 365 * 8_000;
        if self.not_before >= self.not_after || self.not_after > far {
            return Err(Error::Validity);
        }
        params.not_before = self.not_before.into();
        params.not_after = self.not_after.into();
        Ok(())
    }
}

/// A CA loaded from its directory. Has no `Debug`, because it holds the private key.
pub struct Ca {
    cluster: ClusterName,
    certificate: CertificateDer<'static>,
    path: PathBuf,
    key: Zeroizing<KeyPair>,
}

/// A new certificate and its key.
pub struct Issued {
    /// The certificate, in PEM.
    pub certificate_pem: String,
    /// The private key, in PKCS#8 PEM.
    pub key_pem: Zeroizing<String>,
}

/// Creates a cluster's CA as `ca.crt` and `ca.key` in `dir`. Fails like [`Issued::write`].
pub fn create_ca(dir: &Path, cluster: &ClusterName, now: SystemTime) -> Result<Ca, Error> {
    let key = generate_key()?;
    let mut params = ca_params(cluster, &key)?;
    Validity::days(now, CA_DAYS).apply(&mut params)?;
    Issued::new(&params.self_signed(&*key)?, &key).write(dir, "ca")?;
    Ca::open(dir)
}

/// A certificate, in PEM, for the CA with the key in `key_pem`. Only its validity period differs
/// from that of [`create_ca`], so both verify the same certificates.
pub fn ca_certificate(cluster: &ClusterName, key_pem: &str, validity: Validity) -> Result<String, Error> {
    let key = Zeroizing::new(KeyPair::from_pem(key_pem).map_err(|_| Error::Key)?);
    let mut params = ca_params(cluster, &key)?;
    validity.apply(&mut params)?;
    Ok(params.self_signed(&*key)?.pem())
}

impl Ca {
    /// Opens the CA in `dir`.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        Self::open_files(dir.join(CA_CERTIFICATE_FILE), dir.join(CA_KEY_FILE))
    }

    /// Opens the CA whose certificate is the first one in `path`.
    pub fn open_files(path: PathBuf, key_path: PathBuf) -> Result<Self, Error> {
        let pem = files::read_public(&path)?;
        let not_ours = || Error::NotOurs(path.clone(), files::paste_hint(&pem));
        let certificate = CertificateDer::from_pem_slice(&pem).map_err(|_| not_ours())?;
        let cluster = cluster_of(&certificate).ok_or_else(not_ours)?;
        let key_pem = files::read_private(&key_path)?;
        let key = str::from_utf8(&key_pem).ok().and_then(|pem| KeyPair::from_pem(pem).ok());
        let key = key.ok_or_else(|| Error::NotOurs(key_path, files::paste_hint(&*key_pem)))?;
        Ok(Self { cluster, certificate, path, key: Zeroizing::new(key) })
    }

    /// The cluster that this CA issues certificates for.
    pub const fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// The path of `ca.crt`.
    pub fn certificate_path(&self) -> &Path {
        &self.path
    }
}

/// The owner of a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// A node or gateway, with the names of [`issue`].
    Peer(&'a PeerIdentity, &'a [String]),
    /// The scraper with this name.
    Scraper(&'a str),
}

impl Subject<'_> {
    /// Issues a certificate for the key in `key_pem`, or else for a new key.
    pub fn issue(self, ca: &Ca, key_pem: Option<&str>, validity: Validity) -> Result<Issued, Error> {
        let key = match key_pem {
            Some(pem) => Zeroizing::new(KeyPair::from_pem(pem).map_err(|_| Error::Key)?),
            None => generate_key()?,
        };
        let uri = SanType::URI(self.uri(&ca.cluster).try_into()?);
        match self {
            Self::Peer(peer, _) if peer.cluster() != &ca.cluster => {
                Err(Error::OtherCluster { ca: ca.cluster.clone(), wanted: peer.cluster().clone() })
            }
            Self::Peer(peer, names) => {
                let common_name = match peer {
                    PeerIdentity::Node { region, id, .. } => format!("node {id} of {region}"),
                    PeerIdentity::Gateway { name, .. } => format!("gateway {name}"),
                };
                sign(ca, &key, &common_name, uri, names, &[ServerAuth, ClientAuth], validity)
            }
            Self::Scraper(name) => {
                sign(ca, &key, &format!("scraper {}", holder(name)?), uri, &[], &[ClientAuth], validity)
            }
        }
    }

    /// The subject alternative names of its certificate, as in [`Description::names`].
    pub fn names(self, cluster: &ClusterName) -> BTreeSet<String> {
        let hosts = match self {
            Self::Peer(_, names) => names,
            Self::Scraper(_) => &[],
        };
        hosts.iter().cloned().chain([self.uri(cluster)]).collect()
    }

    fn uri(self, cluster: &ClusterName) -> String {
        match self {
            Self::Peer(peer, _) => peer.to_string(),
            Self::Scraper(name) => format!("pi://{cluster}/scraper/{name}"),
        }
    }
}

/// Issues a server and client certificate for a node or gateway. `names` are DNS names (wildcards
/// allowed) and IP addresses. Only a gateway's users check them; peers check the identity.
pub fn issue(ca: &Ca, peer: &PeerIdentity, names: &[String], validity: Validity) -> Result<Issued, Error> {
    Subject::Peer(peer, names).issue(ca, None, validity)
}

/// Issues a client certificate that monitoring listeners accept, and no other listener.
pub fn issue_scraper(ca: &Ca, name: &str, validity: Validity) -> Result<Issued, Error> {
    Subject::Scraper(holder(name)?.as_str()).issue(ca, None, validity)
}

/// Issues a server certificate for [`MONITOR_NAME`] and `names`, without a peer's identity.
pub fn issue_monitor(ca: &Ca, name: &str, names: &[String], validity: Validity) -> Result<Issued, Error> {
    let common_name = format!("monitor {}", holder(name)?);
    let key = generate_key()?;
    sign(ca, &key, &common_name, subject_alt_name(MONITOR_NAME)?, names, &[ServerAuth], validity)
}

fn holder(name: &str) -> Result<PrincipalName, Error> {
    parse_name(name).ok_or_else(|| Error::Holder(name.to_owned()))
}

fn sign(
    ca: &Ca,
    key: &KeyPair,
    common_name: &str,
    subject: SanType,
    names: &[String],
    purposes: &[ExtendedKeyUsagePurpose],
    validity: Validity,
) -> Result<Issued, Error> {
    let mut params = CertificateParams::default();
    // X.509 allows 64 characters.
    params.distinguished_name.push(DnType::CommonName, common_name.chars().take(64).collect::<String>());
    params.subject_alt_names = vec![subject];
    for name in names {
        params.subject_alt_names.push(subject_alt_name(name)?);
    }

    // By default the serial number derives from the key, which a renewal keeps.
    params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = purposes.to_vec();
    params.use_authority_key_identifier_extension = true;
    validity.apply(&mut params)?;

    let issuer = Issuer::new(ca_params(&ca.cluster, &ca.key)?, &*ca.key);
    let certificate = params.signed_by(key, &issuer)?;

    // Verify the result as a peer would, so that an unusable certificate is never written.
    let usage =
        if purposes.contains(&ServerAuth) { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
    check(ca, certificate.der(), usage, validity)?;
    Ok(Issued::new(&certificate, key))
}

impl Issued {
    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self { certificate_pem: certificate.pem(), key_pem: Zeroizing::new(key.serialize_pem()) }
    }

    /// Writes `<stem>.crt` and `<stem>.key` into `dir`, which is created with mode 0700 if missing.
    /// Fails, and leaves no new file, if one of the files exists or cannot be written.
    pub fn write(&self, dir: &Path, stem: &str) -> Result<Pair, Error> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(files::Error::io(dir, "create"))?;
        let pair =
            Pair { certificate: dir.join(format!("{stem}.crt")), key: dir.join(format!("{stem}.key")) };
        files::create_private(&pair.certificate, self.certificate_pem.as_bytes())
            .map_err(files::Error::creating(&pair.certificate))?;
        // The new certificate is useless without its key.
        files::create_key(&pair.key, self.key_pem.as_bytes())
            .inspect_err(|_| _ = std::fs::remove_file(&pair.certificate))?;
        Ok(pair)
    }
}

fn generate_key() -> Result<Zeroizing<KeyPair>, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map(Zeroizing::new)
}

/// The name derives from cluster and key, so that a reopened CA has the same name and its successor
/// a different one.
fn ca_params(cluster: &ClusterName, key: &KeyPair) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Pi Secrets");
    params.distinguished_name.push(DnType::OrganizationalUnitName, cluster.as_str());
    let public = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, key.public_key_raw());
    let start = public.as_ref().first_chunk::<8>().expect("SHA-256 has 32 bytes");
    let name = format!("Pi Secrets CA {:016x}", u64::from_be_bytes(*start));
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = vec![SanType::URI(format!("pi://{cluster}/ca").try_into()?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn subject_alt_name(name: &str) -> Result<SanType, Error> {
    let invalid = || Error::Name(name.to_owned());
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    match ServerName::try_from(name.trim_prefix("*.")) {
        Ok(ServerName::DnsName(_)) => Ok(SanType::DnsName(name.try_into().map_err(|_| invalid())?)),
        Ok(_) | Err(_) => Err(invalid()),
    }
}

fn cluster_of(certificate: &CertificateDer<'_>) -> Option<ClusterName> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    let mut uris = parsed.valid_uri_names();
    uris.find_map(|uri| uri.strip_circumfix("pi://", "/ca")?.parse().ok())
}

/// Checks that peers will accept `leaf`. Detects a `ca.key` that belongs to another CA.
fn check(ca: &Ca, leaf: &CertificateDer<'_>, usage: KeyUsage, validity: Validity) -> Result<(), Error> {
    let not_ours = || Error::NotOurs(ca.path.clone(), String::new());
    let roots = [webpki::anchor_from_trusted_cert(&ca.certificate).map_err(|_| not_ours())?];
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
    let parsed = webpki::EndEntityCert::try_from(leaf).map_err(|_| not_ours())?;
    let last = validity.not_after.duration_since(SystemTime::UNIX_EPOCH).map_err(|_| Error::Validity)?;
    // webpki does not check the dates of a trust anchor.
    let (_, ca_not_after_ms) = dates(&ca.certificate).ok_or_else(not_ours)?;
    if last.as_millis() > u128::try_from(ca_not_after_ms).unwrap_or_default() {
        return Err(Error::Outlives(ca.path.clone()));
    }
    let last = UnixTime::since_unix_epoch(last);
    parsed.verify_for_usage(algorithms.all, &roots, &[], last, usage, None, None).map_err(|_| not_ours())?;
    Ok(())
}

#[cfg(test)]
mod tests;
