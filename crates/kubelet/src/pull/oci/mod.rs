//! The embedded puller: manifest, configuration and layers from the registry into an OCI image
//! layout on this machine, one layout for each tenant, so that what one tenant's credential opened
//! is no other's.
//!
//! Responsible for what is pulled and for its digests. The registry's protocol is `registry.rs`'s
//! (manifests) and `blob.rs`'s (files), with connections and logins from `pi-registry`, and
//! `tries.rs` for what is worth another try. `manifest.rs` finds the image for this machine, and
//! `layout.rs` keeps the files.
//!
//! **Invariant:** a blob has its name only when its size and digest are right; an image is in the
//! index only when all of its blobs are there.
//!
//! Absent on purpose: unpacking, and removing images that nobody needs.

mod blob;
mod digest;
mod layout;
mod manifest;
mod platform;
mod progress;
mod registry;
mod tries;

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use oci_spec::distribution::Reference;
use pi_registry::{Connections, Options, Settings, TokenServers};
use pi_types::TenantId;
use pi_types::docker_config::Entry;
use tokio::io::AsyncWrite;
use tokio::sync::Mutex;

use super::{Found, Puller, Refused};
use crate::config::Pull;
use digest::Digester;
use layout::{Layout, Part};
use manifest::{Blob, Chosen};
use progress::Progress;
use registry::Repository;

pub use layout::sweep;

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// More layers than any image has (Docker's bound is 127).
const LAYERS_MAX: usize = 512;
/// Files of an image that are downloaded at the same time, as in containerd.
const DOWNLOADS: usize = 3;
/// How long connecting may take, with the TLS handshake: containerd's time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// What a pod's owner asks the operator to change.
const OPTIONS: Options = Options {
    insecure: "pull.insecure_registries in the kubelet's configuration",
    ca: "the file that pull.registry_ca names in the kubelet's configuration",
};

/// Pulls into `dir/TENANT`.
pub struct Oci {
    dir: PathBuf,
    connections: Connections,
    bytes_max: u64,
    /// How long a pull may stand still.
    patience: Duration,
    /// One writer of indices at a time.
    index: Mutex<()>,
}

impl Oci {
    /// Pulls into `dir`, as the operator set it.
    ///
    /// # Errors
    /// The file of `pull.registry_ca` cannot be read, or the directory not made.
    pub fn new(dir: PathBuf, settings: &Pull) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let read = |path: &PathBuf| {
            std::fs::read(path)
                .with_context(|| format!("key `pull.registry_ca`: cannot read {}", path.display()))
        };
        let ca = settings.registry_ca.as_ref().map(read).transpose()?;
        let connections = Connections::new(Settings {
            agent: "pi-kubelet",
            connect_timeout: CONNECT_TIMEOUT,
            ca,
            insecure: settings.insecure_registries.clone(),
            token_servers: TokenServers::Any,
            options: OPTIONS,
        });
        Ok(Self {
            dir,
            connections: connections.context(match settings.registry_ca {
                Some(_) => "key `pull.registry_ca`",
                None => "cannot verify registries: install the package ca-certificates",
            })?,
            bytes_max: settings.image_bytes_max,
            patience: Duration::from_millis(settings.progress_timeout_ms),
            index: Mutex::new(()),
        })
    }

    async fn pull(
        &self,
        tenant: &TenantId,
        image: &str,
        reference: &Reference,
        credential: Option<&Entry>,
    ) -> Result<Found, Refused> {
        let progress = Progress::new(tenant, image);
        let repository = Repository::new(&self.connections, reference, credential, &progress)?;
        tokio::select! {
            done = self.download(tenant, image, reference, &repository) => done,
            () = progress.stalled(self.patience) => Err(Refused::Failed(format!(
                "nothing came from {} for {} s (pull.progress_timeout_ms)",
                reference.registry(),
                self.patience.as_secs_f64()
            ))),
        }
    }

    async fn download(
        &self,
        tenant: &TenantId,
        image: &str,
        reference: &Reference,
        repository: &Repository<'_>,
    ) -> Result<Found, Refused> {
        let layout = Layout::open(&self.dir.join(tenant.as_str())).await.map_err(|error| local(&error))?;
        let Chosen { manifest, digest, bytes } = manifest::choose(repository, &layout, reference).await?;
        if manifest.layers.len() > LAYERS_MAX {
            let layers = manifest.layers.len();
            return Err(Refused::Failed(format!("the image has {layers} layers, the limit is {LAYERS_MAX}")));
        }
        let total = manifest.blobs().fold(0_u64, |total, blob| total.saturating_add(blob.size));
        if total > self.bytes_max {
            let max = self.bytes_max;
            return Err(Refused::Failed(format!(
                "the image has {total} bytes, the limit is {max} (pull.image_bytes_max)"
            )));
        }
        repository.progress.expect(total);
        let downloads: Vec<_> = manifest.blobs().map(|blob| fetch(repository, &layout, blob)).collect();
        stream::iter(downloads).buffer_unordered(DOWNLOADS).try_collect::<()>().await?;
        let media_type = manifest.media_type.as_deref().unwrap_or(OCI_MANIFEST);
        let _one = self.index.lock().await;
        layout.add(image, media_type, &digest, bytes).await.map_err(|error| local(&error))?;
        Ok(Found { image_id: digest, bytes: total })
    }
}

/// Gets a blob that is not there yet.
async fn fetch(repository: &Repository<'_>, layout: &Layout, blob: &Blob) -> Result<(), Refused> {
    let place = layout.place(&blob.digest);
    let place =
        place.ok_or_else(|| Refused::Failed("the image's manifest has an invalid digest".to_owned()))?;
    if layout.has(blob).await {
        repository.progress.add(blob.size);
        return Ok(());
    }
    let part = Part::new(&place);
    let file = part.create().await.map_err(|error| local(&error))?;
    let mut out = Digested { file, digester: Digester::like(&blob.digest), progress: repository.progress };
    repository.blob(blob, &mut out).await?;
    if out.digester.finish() != blob.digest {
        return Err(another_digest());
    }
    out.file.sync_all().await.map_err(|error| local(&error))?;
    part.keep(&place).await.map_err(|error| local(&error))
}

impl Puller for Oci {
    fn find<'a>(&'a self, tenant: &'a TenantId, image: &'a str) -> BoxFuture<'a, Option<Found>> {
        Box::pin(async move {
            let layout = Layout { dir: self.dir.join(tenant.as_str()) };
            layout.find(image).await
        })
    }

    fn attempt<'a>(
        &'a self,
        tenant: &'a TenantId,
        image: &'a str,
        reference: &'a Reference,
        credential: Option<&'a Entry>,
    ) -> BoxFuture<'a, Result<Found, Refused>> {
        Box::pin(self.pull(tenant, image, reference, credential))
    }
}

/// A file, the digest of what is written to it, and how much that is.
struct Digested<'a, 'p> {
    file: tokio::fs::File,
    digester: Digester,
    progress: &'a Progress<'p>,
}

impl AsyncWrite for Digested<'_, '_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = std::task::ready!(Pin::new(&mut self.file).poll_write(cx, bytes))?;
        self.digester.update(&bytes[..written]);
        self.progress.add(written as u64);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_shutdown(cx)
    }
}

fn another_digest() -> Refused {
    Refused::Failed("what the registry sent has another digest than it should".to_owned())
}

fn local(error: &io::Error) -> Refused {
    Refused::Failed(format!("the image cannot be stored on this machine: {error}"))
}
