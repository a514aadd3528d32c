//! The built-in puller. It downloads into one OCI image layout per tenant, and no tenant or
//! namespace can use an image that was pulled with another's credential.
//!
//! `manifest.rs` finds the image for this machine, `download.rs` makes the requests, and
//! `layout.rs` stores the files. Connections and logins come from `pi-registry`.
//!
//! **Invariant:** a blob gets its final name only after its size and digest are verified. An image
//! enters the index only after all its blobs are stored.
//!
//! Out of scope: unpacking and garbage collection.

mod digest;
mod download;
pub mod fuzz;
mod layout;
mod manifest;
mod platform;
mod progress;
mod retries;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use pi_auth::pem;
use pi_net::https::CertificateDer;
use pi_registry::{Connections, Options, Refused, Session, Settings, TokenServers};
use pi_types::TenantId;
use pi_types::docker_config::Entry;
use tokio::sync::Mutex;

use super::Image;
use crate::config::Pull;
use crate::plan::Pulled;
pub(super) use digest::is_digest;
use download::{Download, disk_error};
pub(super) use layout::sweep;
use layout::{Layout, User};
use progress::Progress;

/// Maximum number of layers. Docker builds at most 127.
const LAYERS_MAX: usize = 512;
/// Concurrent blob downloads per image, as in containerd.
const DOWNLOADS: usize = 3;
/// Includes the TLS handshake. The value is containerd's.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings that error messages suggest changing. The kubelet reads both only at its start.
const OPTIONS: Options = Options {
    insecure: "pull.insecure_registries in pi-kubelet's configuration, and restart pi-kubelet",
    ca: "pi-kubelet's registry CA file (setting pull.registry_ca), and restart pi-kubelet",
};

/// Pulls into `dir/TENANT`.
pub struct Oci {
    dir: PathBuf,
    connections: Connections,
    settings: Pull,
    /// Serializes updates of the tenants' `index.json` files.
    index: Mutex<()>,
}

/// Reads the registries' certificates. A file without any is only a warning, because pods from all
/// other registries must still start.
fn read_ca(path: &Path) -> anyhow::Result<Option<Vec<CertificateDer<'static>>>> {
    let bytes = pi_runtime::files::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let (certificates, warning) = match pem::certificates(path, &bytes) {
        Ok(read) => (Some(read.all), read.skipped),
        Err(missing @ pem::Error::Missing { .. }) => (None, Some(missing.to_string())),
        Err(error) => return Err(error.into()),
    };

    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    Ok(certificates)
}

impl Oci {
    /// Creates `dir` and loads the trusted certificates.
    pub fn new(dir: PathBuf, settings: &Pull) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let ca = settings.registry_ca.as_deref().map(read_ca).transpose();
        let ca = ca.context("configuration key `pull.registry_ca`")?.flatten();
        let connections = Connections::new(Settings {
            agent: "pi-kubelet",
            connect_timeout: CONNECT_TIMEOUT,
            ca,
            insecure: settings.insecure_registries.clone(),
            token_servers: TokenServers::Any,
            options: OPTIONS,
        });
        let connections = connections.context(match settings.registry_ca {
            Some(_) => "configuration key `pull.registry_ca`",
            None => "cannot verify registry certificates",
        })?;
        Ok(Self { dir, connections, settings: settings.clone(), index: Mutex::new(()) })
    }

    pub(super) async fn find(&self, tenant: &TenantId, image: &str) -> Option<Pulled> {
        self.layout(tenant, User::Kubelet).find(image).await
    }

    /// The local image, if the pod's namespace may use it.
    pub(super) async fn find_usable(&self, image: &Image) -> Option<Pulled> {
        self.layout(&image.tenant, User::Anonymous(image.namespace.clone())).find(&image.name).await
    }

    fn layout(&self, tenant: &TenantId, user: User) -> Layout {
        Layout { dir: self.dir.join(tenant.as_str()), user }
    }

    pub(super) async fn pull(&self, image: &Image, credential: Option<&Entry>) -> Result<Pulled, Refused> {
        let registry = image.reference.registry();
        let repository = image.reference.repository();
        let session = Session::new(&self.connections, registry, Some(repository), credential)?;
        let user = if credential.is_some() { User::LoggedIn } else { User::Anonymous };
        let layout = self.layout(&image.tenant, user(image.namespace.clone()));
        let download = Download { registry, session, layout, progress: Progress::new(image) };
        let limit = Duration::from_millis(self.settings.progress_timeout_ms);
        tokio::select! {
            done = self.store(image, &download) => done,
            () = download.progress.stalled(limit) => Err(download.session.timed_out(|server| {
                format!("no data received from {server} for {} s (pull.progress_timeout_ms)", limit.as_secs_f64())
            })),
        }
    }

    async fn store(&self, image: &Image, download: &Download<'_>) -> Result<Pulled, Refused> {
        download.layout.create().await.map_err(disk_error)?;
        let (manifest, blob) = manifest::choose(download, &image.reference).await?;
        let layers = manifest.layers.len();
        if layers > LAYERS_MAX {
            return Err(Refused::Failed(format!(
                "the image has too many layers: {layers} (limit {LAYERS_MAX})"
            )));
        }
        let bytes = manifest.image_bytes();
        let max = self.settings.image_bytes_max;
        if bytes > max {
            let why =
                format!("the image is too large: {bytes} bytes (limit {max}, set by pull.image_bytes_max)");
            return Err(Refused::Failed(why));
        }
        download.progress.set_total(bytes);
        let blobs: Vec<_> = manifest.blobs().map(|blob| download.blob(blob)).collect();
        stream::iter(blobs).buffer_unordered(DOWNLOADS).try_collect::<()>().await?;
        let _writer = self.index.lock().await;
        download.layout.add(&image.name, manifest, &blob).await.map_err(disk_error)?;
        Ok(Pulled { image_id: blob.digest, bytes, took_ms: None })
    }
}
