//! Loads, validates and reloads a process's certificate, key and trusted CAs from PEM files.
//!
//! The three are replaced atomically, and a failed reload keeps the previous set. The caller should
//! call [`Material::poll`] every few seconds; without changes it costs three `stat` calls.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use pi_runtime::{causes, files, time};
use pi_types::text::paste_hint;
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};
use x509_cert::der::Decode;
use zeroize::Zeroize;

use super::cas::{self, Cas};
use super::{Error, Expiry, IdentityError, PROVIDER, PeerIdentity};

/// The paths of the PEM files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// The trusted CAs. Required to verify the other side.
    pub ca: Option<PathBuf>,
    /// This process's certificate and key. Required for servers and for mutual TLS.
    pub pair: Option<Pair>,
}

/// A certificate chain and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The chain, leaf first.
    pub certificate: PathBuf,
    /// The key: PKCS#8, SEC1 or PKCS#1; mode 0600.
    pub key: PathBuf,
}

impl Paths {
    /// The three files of a peer.
    pub fn peer(ca: &Path, certificate: &Path, key: &Path) -> Self {
        let pair = Pair { certificate: certificate.to_owned(), key: key.to_owned() };
        Self { ca: Some(ca.to_owned()), pair: Some(pair) }
    }

    fn stamps(&self) -> Result<Vec<Stamp>, Error> {
        let stamp = |path: &PathBuf| {
            let file = path.metadata().map_err(files::Error::io(path, "read"))?;
            let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
            Ok(([file.dev(), file.ino(), file.size()], times))
        };
        let pair = self.pair.iter().flat_map(|pair| [&pair.certificate, &pair.key]);
        self.ca.iter().chain(pair).map(stamp).collect()
    }

    fn load(&self) -> Result<Loaded, Error> {
        let trust = self.ca.as_ref().map(|path| Trust::new(path, &files::read_public(path)?)).transpose()?;
        let local = self.pair.as_ref().map(|pair| Local::load(pair, trust.as_deref())).transpose()?;
        Ok(Loaded { trust, local })
    }
}

/// What [`Material::poll`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    /// No file changed.
    Unchanged,
    /// New connections use the new files.
    Reloaded,
}

/// The loaded certificate, key and CAs. TLS configurations built from it follow its reloads.
#[derive(Default)]
pub struct Material {
    paths: Paths,
    current: ArcSwap<Loaded>,
    /// The stamps of the files that `current` was loaded from. The lock also serializes reloads.
    stamps: Mutex<Vec<Stamp>>,
    /// Why the last poll failed.
    failure: Mutex<Option<String>>,
}

/// The part of [`Material`] that a reload swaps atomically.
#[derive(Default)]
struct Loaded {
    trust: Option<Arc<Trust>>,
    local: Option<Local>,
}

/// The trusted CAs, and rustls's verifiers for them.
pub(super) struct Trust {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) clients: Arc<dyn ClientCertVerifier>,
    pub(super) servers: Arc<WebPkiServerVerifier>,
    expiry: Expiry,
    ids: Vec<u64>,
}

/// This process's certificate.
struct Local {
    key: Arc<CertifiedKey>,
    identity: Option<PeerIdentity>,
    expiry: Expiry,
    signing_cas: Vec<u64>,
}

/// A file's device, inode and size, then its mtime and ctime. Changes when the file is written or
/// replaced, also by switching a symbolic link as Kubernetes does.
type Stamp = ([u64; 3], [i64; 4]);

impl Material {
    /// Reads and checks the files.
    pub fn load(paths: Paths) -> Result<Arc<Self>, Error> {
        // Taken before reading, so that the next poll notices a change in between.
        let stamps = Mutex::new(paths.stamps()?);
        let current = ArcSwap::from_pointee(paths.load()?);
        Ok(Arc::new(Self { paths, current, stamps, failure: Mutex::default() }))
    }

    /// Takes authorities as PEM text, for clients whose configuration contains them.
    pub fn from_authorities(pem: &[u8]) -> Result<Arc<Self>, Error> {
        let trust = Some(Trust::new(Path::new("certificate-authority-data"), pem)?);
        Ok(Arc::new(Self {
            current: ArcSwap::from_pointee(Loaded { trust, local: None }),
            ..Self::default()
        }))
    }

    /// Reloads the files if one has changed. Blocks briefly on the file system.
    ///
    /// If the new files cannot be used, the loaded ones stay in use and the next poll retries. A
    /// certificate with another identity is refused: that needs a restart.
    pub fn poll(&self) -> Result<Reload, Error> {
        let polled = self.reload_if_changed();
        *self.failure.lock() = polled.as_ref().err().map(|error| causes::text(error));
        polled
    }

    /// Why the files could not be used at the last poll. The process would not start with them.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    fn reload_if_changed(&self) -> Result<Reload, Error> {
        let mut seen = self.stamps.lock();
        let now = self.paths.stamps()?;
        if *seen == now {
            return Ok(Reload::Unchanged);
        }
        let loaded = self.paths.load()?;
        if loaded.local.as_ref().and_then(|local| local.identity.clone()) != self.identity() {
            let path = self.paths.pair.as_ref().map(|pair| pair.certificate.clone()).unwrap_or_default();
            return Err(Error::IdentityChanged(path));
        }
        self.current.store(Arc::new(loaded));
        *seen = now;
        Ok(Reload::Reloaded)
    }

    /// This process's identity, if it has a certificate that names a peer.
    pub fn identity(&self) -> Option<PeerIdentity> {
        self.current.load().local.as_ref()?.identity.clone()
    }

    /// When this process's certificate expires, in milliseconds since 1970.
    pub fn not_after_ms(&self) -> Option<i64> {
        self.expiry().map(|expiry| expiry.end_ms)
    }

    /// The expiry of this process's certificate.
    pub fn expiry(&self) -> Option<Expiry> {
        self.current.load().local.as_ref().map(|local| local.expiry)
    }

    /// The earliest expiry of the CAs.
    pub fn ca_expiry(&self) -> Option<Expiry> {
        self.current.load().trust.as_ref().map(|trust| trust.expiry)
    }

    /// The CAs that this process trusts, and those that signed its certificate.
    pub fn cas(&self) -> Cas {
        let current = self.current.load();
        Cas {
            trusted: current.trust.as_ref().map(|trust| trust.ids.clone()).unwrap_or_default(),
            signing: current.local.as_ref().map(|local| local.signing_cas.clone()).unwrap_or_default(),
        }
    }

    pub(super) fn trust(&self) -> Option<Arc<Trust>> {
        self.current.load().trust.clone()
    }

    pub(super) fn key(&self) -> Option<Arc<CertifiedKey>> {
        self.current.load().local.as_ref().map(|local| local.key.clone())
    }
}

/// rustls requires `Debug`. This one shows no key.
impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Material")
    }
}

impl Trust {
    /// Skips the expired authorities of a bundle, because webpki does not check their dates.
    fn new(path: &Path, pem: &[u8]) -> Result<Arc<Self>, Error> {
        let (mut roots, mut skipped) = (RootCertStore::empty(), None);
        let mut expiry = Expiry { end_ms: i64::MAX, warn_ms: i64::MAX };
        let mut ids = Vec::new();
        for certificate in certificates(path, pem)? {
            match check_dates(path, &certificate) {
                Err(error @ (Error::Expired(..) | Error::NotYetValid(..))) => skipped = Some(error),
                checked => {
                    expiry = expiry.earliest(checked?);
                    ids.extend(cas::subject(&certificate));
                    roots.add(certificate).map_err(|error| Error::Unusable(path.into(), error))?;
                }
            }
        }
        if roots.is_empty()
            && let Some(error) = skipped
        {
            return Err(error);
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build();
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build();
        let unusable = |error| Error::Unusable(path.into(), rustls::Error::General(format!("{error}")));
        let (clients, servers) = (clients.map_err(unusable)?, servers.map_err(unusable)?);
        Ok(Arc::new(Self { roots, clients, servers, expiry, ids }))
    }

    /// Verifies issuer, dates and purpose of a server's certificate, but none of its names.
    pub(super) fn verify_server_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, algorithms)
    }
}

impl Local {
    fn load(pair: &Pair, trust: Option<&Trust>) -> Result<Self, Error> {
        let path = &pair.certificate;
        let chain = certificates(path, &files::read_public(path)?)?;
        let (leaf, intermediates) = chain.split_first().expect("`certificates` returns at least one");
        let expiry = check_dates(path, leaf)?;
        let identity = match PeerIdentity::from_certificate(leaf) {
            Err(IdentityError::None) => None,
            identity => Some(identity.map_err(|error| Error::Identity(path.clone(), error))?),
        };
        let pem = files::read_private(&pair.key)?;
        let mut der = PrivateKeyDer::from_pem_slice(&pem)
            .map_err(|_| Error::NoPem(pair.key.clone(), "PRIVATE KEY", paste_hint(&*pem)))?;
        let signing = PROVIDER.key_provider.load_private_key(der.clone_key());
        der.zeroize();
        let signing = signing.map_err(|error| Error::Unusable(pair.key.clone(), error))?;
        let key = CertifiedKey::new(chain.clone(), signing);
        key.keys_match().map_err(|_| Error::KeyMismatch(pair.clone()))?;
        // Reports a wrong issuer before peers do. The certificate may be valid only for clients.
        if let Some(trust) = trust
            && let Err(error) = trust.verify_server_chain(leaf, intermediates, UnixTime::now())
            && trust.clients.verify_client_cert(leaf, intermediates, UnixTime::now()).is_err()
        {
            return Err(Error::NotOfCa(path.clone(), error));
        }
        let signing_cas = chain.iter().filter_map(cas::issuer).collect();
        Ok(Self { key: Arc::new(key), identity, expiry, signing_cas })
    }
}

/// Checks that a certificate is valid now, and returns when it expires.
fn check_dates(path: &Path, certificate: &CertificateDer<'_>) -> Result<Expiry, Error> {
    let (path, now_ms) = (path.to_owned(), time::now_ms());
    match dates(certificate) {
        None => Err(Error::Unusable(path, CertificateError::BadEncoding.into())),
        Some((_, end_ms)) if now_ms > end_ms => Err(Error::Expired(path, (now_ms - end_ms) / 1_000)),
        Some((from_ms, _)) if now_ms < from_ms => Err(Error::NotYetValid(path, (from_ms - now_ms) / 1_000)),
        Some((from_ms, end_ms)) => Ok(Expiry::of(from_ms, end_ms)),
    }
}

/// When a certificate becomes valid and when it expires, in milliseconds since 1970.
pub(crate) fn dates(certificate: &CertificateDer<'_>) -> Option<(i64, i64)> {
    let parsed = x509_cert::Certificate::from_der(certificate).ok()?;
    let validity = parsed.tbs_certificate().validity();
    let ms = |time: x509_cert::time::Time| i64::try_from(time.to_unix_duration().as_millis()).ok();
    ms(validity.not_before).zip(ms(validity.not_after))
}

fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| Error::NoPem(path.into(), "CERTIFICATE", paste_hint(pem)))
}
