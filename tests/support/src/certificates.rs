//! Certificates for tests: a cluster's CA, and self-signed certificates of foreign servers.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use pi_auth::pki::{self, Ca, Issued, Validity};
use pi_auth::tls::{Material, ServerAuth, client_config};
use pi_net::{Pair, Paths, Security};
use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// A cluster's CA, with its certificates in a temporary directory.
pub struct Authority {
    /// The CA, for certificates that need other settings than [`Self::pair`] has.
    pub ca: Ca,
    dir: TempDir,
    written: AtomicU64,
}

impl Authority {
    /// Creates a CA. Two of the same cluster do not trust each other.
    pub fn of(cluster: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = pki::create_ca(dir.path(), &cluster.parse().unwrap(), SystemTime::now()).unwrap();
        Self { ca, dir, written: AtomicU64::new(0) }
    }

    /// Opens the CA in `pki`. Its certificates are written to a temporary directory, not there.
    pub fn open(pki: &Path) -> Self {
        Self { ca: Ca::open(pki).unwrap(), dir: tempfile::tempdir().unwrap(), written: AtomicU64::new(0) }
    }

    /// The directory of all files that this value writes.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Issues a certificate for the identity `uri` and the host names `names`.
    pub fn issue(&self, uri: &str, names: &[&str], validity: Validity) -> Issued {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        pki::issue(&self.ca, &uri.parse().unwrap(), &names, validity).unwrap()
    }

    /// Writes a certificate and its key to new files.
    pub fn write(&self, issued: &Issued) -> Pair {
        issued.write(self.dir(), &self.written.fetch_add(1, Ordering::Relaxed).to_string()).unwrap()
    }

    /// Issues and writes a certificate that is valid for 30 days.
    pub fn pair(&self, uri: &str, names: &[&str]) -> Pair {
        self.write(&self.issue(uri, names, Validity::days(SystemTime::now(), 30)))
    }

    /// The files of a process that trusts this CA and presents `pair`.
    pub fn paths(&self, pair: Option<Pair>) -> Paths {
        Paths { ca: Some(self.ca.certificate_path().to_owned()), pair }
    }

    /// TLS settings with a certificate for `uri`, without host names.
    pub fn security(&self, uri: &str) -> Security {
        Security::load(self.paths(Some(self.pair(uri, &[])))).unwrap()
    }

    /// Shakes hands with the server at `address`, as a client that dials `name` and trusts this CA.
    ///
    /// # Errors
    /// The server is down, or its certificate has another CA or lacks the name.
    pub async fn verify_server(&self, address: SocketAddr, name: &str) -> io::Result<()> {
        let trust = Material::load(self.paths(None)).unwrap();
        let connector = TlsConnector::from(client_config(&trust, ServerAuth::Name).unwrap());
        let name = ServerName::try_from(name.to_owned()).unwrap();
        connector.connect(name, TcpStream::connect(address).await?).await.map(drop)
    }
}

/// A foreign server's self-signed certificate and its key.
pub struct Identity {
    certificate: Certificate,
    key: KeyPair,
}

impl Identity {
    /// A valid certificate. `is_authority` sets the CA flag, as `openssl req -x509` does.
    pub fn new(name: &str, is_authority: bool) -> Self {
        Self::valid_in(name, is_authority, 2020, 4000)
    }

    /// A certificate that is valid between the years `from` and `to`.
    pub fn valid_in(name: &str, is_authority: bool, from: i32, to: i32) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(to, 1, 1);
        if is_authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }

        let key = KeyPair::generate().unwrap();
        Self { certificate: params.self_signed(&key).unwrap(), key }
    }

    /// The certificate, as a client's list of CAs has it.
    pub fn pem(&self) -> String {
        self.certificate.pem()
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![self.certificate.der().clone()], key.into()).unwrap();
        TlsAcceptor::from(Arc::new(config))
    }
}
