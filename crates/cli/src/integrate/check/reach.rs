//! How the check reaches a registry: with the certificates and the rules of the pulling programs.

use std::path::PathBuf;
use std::time::Duration;

use pi_registry::{Connections, Options, Refused, Settings, TokenServers};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::{FILE_BYTES_MAX, files_in};
use crate::context::{Context, read_file};

/// The limit on one request to a registry.
pub(super) const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The directories below `certs.d` in which Docker, Podman or containerd look for one registry.
pub(super) struct CertsDirectories(Vec<PathBuf>);

impl CertsDirectories {
    /// `only` is the directory of one program. Without it, those of all programs count.
    pub(super) fn of(registry: &str, only: Option<PathBuf>, cx: &Context) -> Self {
        let system = ["/etc/docker", "/etc/containers", "/etc/containerd"].map(PathBuf::from);
        let own = cx.home().map(|home| home.join(".config/containers"));
        let all = system.into_iter().chain(own).map(|base| base.join("certs.d").join(registry));
        Self(only.map_or_else(|| all.collect(), |only| vec![only]))
    }

    /// The certificates that are trusted for this registry alone. The pulling programs read only
    /// plain PEM, so this does not use `pi_auth::pem`.
    pub(super) fn authorities(&self) -> Option<Vec<CertificateDer<'static>>> {
        let mut all = Vec::new();
        for file in self.files("crt") {
            let pem = read_file(&file, FILE_BYTES_MAX).unwrap_or_default();
            all.extend(CertificateDer::pem_slice_iter(&pem).flatten());
        }
        Some(all).filter(|all| !all.is_empty())
    }

    /// A client certificate that has its key, without which the pulling programs fail.
    pub(super) fn client_certificate(&self) -> Option<PathBuf> {
        self.files("cert").find(|file| file.with_extension("key").exists())
    }

    fn files(&self, extension: &str) -> impl Iterator<Item = PathBuf> {
        self.0.iter().flat_map(move |directory| files_in(directory, &[extension]))
    }
}

/// Whether the registry's HTTPS port is closed or does not speak TLS.
pub(super) async fn lacks_tls(registry: &str) -> bool {
    let Ok(connections) = connections(None, Vec::new()) else { return false };
    // The timeout for connecting must end first: a registry that stalls later does speak TLS.
    let limit = REGISTRY_TIMEOUT + Duration::from_secs(1);
    pi_net::dns::timeout(limit, pi_registry::lacks_tls(&connections, registry)).await.unwrap_or(false)
}

/// Whether the registry answers in plain HTTP, to which a container runtime may fall back.
pub(super) async fn uses_plain_http(registry: &str) -> bool {
    let Ok(connections) = connections(None, vec![registry.to_owned()]) else { return false };
    let answered = pi_registry::uses_plain_http(&connections, registry);
    pi_net::dns::timeout(REGISTRY_TIMEOUT, answered).await.unwrap_or(false)
}

/// Whether the registry refuses `pi` as it would refuse a client without a certificate.
pub(super) async fn may_need_client_certificate(
    registry: &str,
    ca: Option<Vec<CertificateDer<'static>>>,
) -> bool {
    let Ok(connections) = connections(ca, Vec::new()) else { return false };
    let refused = pi_registry::may_need_client_certificate(&connections, registry);
    pi_net::dns::timeout(REGISTRY_TIMEOUT, refused).await.unwrap_or(false)
}

pub(super) fn connections(
    ca: Option<Vec<CertificateDer<'static>>>,
    insecure: Vec<String>,
) -> Result<Connections, Refused> {
    let connections = Connections::new(Settings {
        agent: "pi",
        connect_timeout: REGISTRY_TIMEOUT,
        ca,
        insecure,
        // The pulling programs send the login to any token server that the registry names.
        token_servers: TokenServers::Any,
        options: Options {
            insecure: "your container runtime's list of insecure registries",
            ca: "your container runtime's certs.d directory",
        },
    });

    connections.map_err(|error| Refused::Failed(error.to_string()))
}
