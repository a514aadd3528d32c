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
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, OtherError, RootCertStore};
use zeroize::Zeroize;

use super::cas::{self, Cas};
use super::chain::{self, Watched, dates};
use super::{Error, Expiry, IdentityError, PROVIDER, PeerIdentity};
use crate::pem;

const WEAK_SIGNATURE: &str = "a certificate in the server's chain is signed with an unsupported algorithm, such \
    as SHA-1. Its CA must sign it again, with SHA-256. To write the request: `openssl x509 -x509toreq -in FILE \
    -key KEY -copy_extensions copy -out new.csr`";
const MARKED_AS_CA: &str = "the server's certificate is marked as a CA, as a self-signed one is by default. Get one \
    from a CA, or create one that clients can trust with `openssl req -x509 -key KEY -subj /CN=HOST -addext \
    subjectAltName=DNS:HOST -addext basicConstraints=CA:FALSE -days 365 -out new.crt`";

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
pub(crate) struct Trust {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) clients: Arc<dyn ClientCertVerifier>,
    pub(super) servers: Arc<WebPkiServerVerifier>,
    watched: Vec<Watched>,
    ids: Vec<u64>,
    skipped: Option<String>,
}

/// This process's certificate.
struct Local {
    key: Arc<CertifiedKey>,
    identity: Option<PeerIdentity>,
    /// The certificate, and then the issuers that clients need.
    watched: Vec<Watched>,
    signing_cas: Vec<u64>,
    skipped: Option<String>,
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
        Self::from_ca_file(Path::new("certificate-authority-data"), pem)
    }

    pub(crate) fn from_ca_file(path: &Path, pem: &[u8]) -> Result<Arc<Self>, Error> {
        let trust = Some(Trust::new(path, pem)?);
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
        Some(self.current.load().local.as_ref()?.watched.first()?.expiry.end_ms)
    }

    /// The earliest expiry of this process's certificate and of the issuers that clients need.
    pub fn expiry(&self) -> Option<Expiry> {
        self.current.load().local.as_ref()?.watched.iter().map(|it| it.expiry).reduce(Expiry::earliest)
    }

    /// The earliest expiry of the CAs.
    pub fn ca_expiry(&self) -> Option<Expiry> {
        self.trust()?.watched.iter().map(|it| it.expiry).reduce(Expiry::earliest)
    }

    /// The subject and the file of the certificate or CA that ends with `expiry`, unless the
    /// warning is that of another one.
    pub fn name_of(&self, expiry: Expiry) -> Option<String> {
        let Loaded { trust, local } = &**self.current.load();
        let mut all = local.iter().flat_map(|it| &it.watched).chain(trust.iter().flat_map(|it| &it.watched));
        all.find(|it| it.expiry.explains(expiry, time::now_ms())).map(|it| it.name.clone())
    }

    /// A warning if a part of the CA file or of the chain is [skipped](pem::Certificates).
    pub fn skipped(&self) -> Option<String> {
        let Loaded { trust, local } = &**self.current.load();
        trust.as_ref().and_then(|it| it.skipped.clone()).or_else(|| local.as_ref()?.skipped.clone())
    }

    /// Why a server's certificate was refused with `error`, if rustls's own text hides the cause.
    pub fn explain(&self, error: &rustls::Error) -> Option<String> {
        let rustls::Error::InvalidCertificate(fault) = error else { return None };
        match fault {
            CertificateError::UnknownIssuer => Some(format!("{error}, and {}", self.skipped()?)),
            CertificateError::UnsupportedSignatureAlgorithmContext { .. } => Some(WEAK_SIGNATURE.to_owned()),
            CertificateError::Other(OtherError(other)) => {
                let is_ca = matches!(other.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity));
                is_ca.then(|| MARKED_AS_CA.to_owned())
            }
            _ => None,
        }
    }

    /// The CAs that this process trusts, and those that signed its certificate.
    pub fn cas(&self) -> Cas {
        let current = self.current.load();
        Cas {
            trusted: current.trust.as_ref().map(|trust| trust.ids.clone()).unwrap_or_default(),
            signing: current.local.as_ref().map(|local| local.signing_cas.clone()).unwrap_or_default(),
        }
    }

    pub(crate) fn trust(&self) -> Option<Arc<Trust>> {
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
        let (mut roots, mut outdated) = (RootCertStore::empty(), None);
        let (mut watched, mut ids) = (Vec::new(), Vec::new());
        let pem::Certificates { all, skipped } = pem::certificates(path, pem)?;
        for certificate in all {
            match check_dates(path, &certificate) {
                Err(error @ (Error::Expired(..) | Error::NotYetValid(..))) => outdated = Some(error),
                checked => {
                    checked?;
                    watched.extend(Watched::of(path, &certificate));
                    ids.extend(cas::subject(&certificate));
                    roots.add(certificate).map_err(|error| Error::Unusable(path.into(), error))?;
                }
            }
        }
        if roots.is_empty()
            && let Some(error) = outdated
        {
            return Err(error);
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build();
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build();
        let unusable = |error| Error::Unusable(path.into(), rustls::Error::General(format!("{error}")));
        let (clients, servers) = (clients.map_err(unusable)?, servers.map_err(unusable)?);
        Ok(Arc::new(Self { roots, clients, servers, watched, ids, skipped }))
    }

    /// Verifies issuer, dates and purpose of a server's certificate, but none of its names.
    pub(crate) fn verify_server_chain(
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
        let pem::Certificates { all: chain, skipped } = pem::certificates(path, &files::read_public(path)?)?;
        let (leaf, intermediates) = chain.split_first().expect("`certificates` returns at least one");
        check_dates(path, leaf)?;
        ParsedCertificate::try_from(leaf).map_err(|error| Error::Unusable(path.clone(), error))?;
        let identity = match PeerIdentity::from_certificate(leaf) {
            Err(IdentityError::None) => None,
            identity => Some(identity.map_err(|error| Error::Identity(path.clone(), error))?),
        };
        let mut der = pem::private_key(&pair.key, &files::read_private(&pair.key)?)?;
        let signing = PROVIDER.key_provider.load_private_key(der.clone_key());
        der.zeroize();
        let signing = signing.map_err(|error| Error::Unusable(pair.key.clone(), error))?;

        let with_key = |chain: &[CertificateDer<'static>]| CertifiedKey::new(chain.to_vec(), signing.clone());
        match (0..chain.len()).find(|first| with_key(&chain[*first..]).keys_match().is_ok()) {
            Some(0) => {}
            Some(_) => return Err(Error::LeafNotFirst(pair.clone())),
            None => return Err(Error::KeyMismatch(pair.clone())),
        }

        // Reports a wrong issuer before peers do. The certificate may be valid only for clients.
        if let Some(trust) = trust
            && let Err(error) = trust.verify_server_chain(leaf, intermediates, UnixTime::now())
            && trust.clients.verify_client_cert(leaf, intermediates, UnixTime::now()).is_err()
        {
            return Err(Error::NotOfCa(path.clone(), error));
        }
        let signing_cas = chain.iter().filter_map(cas::issuer).collect();
        // The CAs have just accepted the chain, so its expired certificates are not needed.
        let now_ms = time::now_ms();
        let mut watched = chain::needed(path, &chain);
        watched.retain(|it| trust.is_none() || now_ms <= it.expiry.end_ms);
        let key = Arc::new(with_key(&chain));
        Ok(Self { key, identity, watched, signing_cas, skipped })
    }
}

/// Checks that a certificate is valid now.
fn check_dates(path: &Path, certificate: &CertificateDer<'_>) -> Result<(), Error> {
    let (path, now_ms) = (path.to_owned(), time::now_ms());
    match dates(certificate) {
        None => Err(Error::Unusable(path, CertificateError::BadEncoding.into())),
        Some((_, end_ms)) if now_ms > end_ms => Err(Error::Expired(path, (now_ms - end_ms) / 1_000)),
        Some((from_ms, _)) if now_ms < from_ms => Err(Error::NotYetValid(path, (from_ms - now_ms) / 1_000)),
        Some(_) => Ok(()),
    }
}
