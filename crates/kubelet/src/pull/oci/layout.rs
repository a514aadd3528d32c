//! An OCI image layout on disk: `oci-layout`, `index.json`, `blobs/ALGORITHM/HEX`.
//!
//! An empty file `receipts/NAMESPACE/ALGORITHM/HEX` notes that a registry sent a blob to a pod of
//! that namespace. A blob that was sent without a login has its receipt under [`EVERY_NAMESPACE`].
//!
//! **Invariant:** a file has its name only when it is complete. It is written under a temporary
//! name, synced, and renamed.
//!
//! **Invariant:** a pod uses only blobs for which its namespace has a receipt. A name or a digest
//! proves nothing, because the pod's own registry can list any digest.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use pi_types::Namespace;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::fs;
use tokio::io::AsyncWriteExt as _;

use super::digest::is_digest;
use crate::plan::Pulled;

/// Maximum size of a manifest, as in most registries.
pub(crate) const MANIFEST_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A larger `index.json` counts as damaged. This size holds about 200,000 images.
const INDEX_BYTES_MAX: u64 = 64 * 1024 * 1024;
const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// The annotation that holds an image's name in an index.
const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// The extension of an incomplete file.
const PART: &str = "part";
/// The owner of the receipts of public blobs. It is not a valid namespace.
const EVERY_NAMESPACE: &str = "_public";

/// The part of an image's manifest that a pull needs.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    media_type: Option<String>,
    pub config: Blob,
    pub layers: Vec<Blob>,
}

/// One file of an image.
#[derive(Deserialize)]
pub(crate) struct Blob {
    pub digest: String,
    pub size: u64,
    /// Other sources, for layers that registries may not distribute.
    pub urls: Option<Vec<String>>,
}

impl Manifest {
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        std::iter::once(&self.config).chain(&self.layers)
    }

    pub(crate) fn image_bytes(&self) -> u64 {
        self.blobs().map(|blob| blob.size).fold(0, u64::saturating_add)
    }
}

/// The content of `index.json`.
#[derive(Default, Deserialize)]
struct Index {
    manifests: Vec<IndexEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexEntry {
    media_type: String,
    digest: String,
    size: u64,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// The images of one tenant.
pub(crate) struct Layout {
    pub dir: PathBuf,
    pub user: User,
}

/// Decides which blobs of a layout are visible, and who gets the receipts of new ones.
pub(crate) enum User {
    /// The kubelet itself, which sees all blobs.
    Kubelet,
    /// A pod that sends no login.
    Anonymous(Namespace),
    /// A pod that sends a login.
    LoggedIn(Namespace),
}

impl Layout {
    /// Creates the directories and the marker file if they are missing.
    pub(crate) async fn create(&self) -> io::Result<()> {
        for dir in ["blobs/sha256", "blobs/sha512"] {
            fs::create_dir_all(self.dir.join(dir)).await?;
        }
        let marker = self.dir.join("oci-layout");
        if !fs::try_exists(&marker).await? {
            fs::write(&marker, br#"{"imageLayoutVersion":"1.0.0"}"#).await?;
        }
        Ok(())
    }

    /// A blob's path. `None` for an invalid digest, so that no manifest can name a file elsewhere.
    pub(crate) fn path(&self, digest: &str) -> Option<PathBuf> {
        is_digest(digest).then(|| self.dir.join("blobs").join(digest.replace(':', "/")))
    }

    /// Writes a blob whose digest the caller has checked.
    pub(crate) async fn write_blob(&self, digest: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.path(digest).ok_or_else(|| io::Error::other("invalid digest in the manifest"))?;
        write(path, bytes).await?;
        self.add_receipt(digest).await
    }

    /// Notes that a registry has sent the whole blob with this valid digest. The receipt is not
    /// synced: without it, the blob is downloaded once more.
    pub(crate) async fn add_receipt(&self, digest: &str) -> io::Result<()> {
        let path = match &self.user {
            User::Kubelet => return Ok(()),
            User::Anonymous(_) => self.receipt(EVERY_NAMESPACE, digest),
            User::LoggedIn(namespace) => self.receipt(namespace.as_str(), digest),
        };
        fs::create_dir_all(path.parent().unwrap_or(&self.dir)).await?;
        fs::write(path, b"").await
    }

    fn receipt(&self, owner: &str, digest: &str) -> PathBuf {
        self.dir.join("receipts").join(owner).join(digest.replace(':', "/"))
    }

    /// The path of a blob that the user may use.
    async fn usable_path(&self, digest: &str) -> Option<PathBuf> {
        let path = self.path(digest)?;
        let (User::Anonymous(namespace) | User::LoggedIn(namespace)) = &self.user else { return Some(path) };
        for owner in [namespace.as_str(), EVERY_NAMESPACE] {
            if fs::try_exists(self.receipt(owner, digest)).await.unwrap_or(false) {
                return Some(path);
            }
        }
        None
    }

    /// Reads `index.json`. A damaged one counts as empty, so its images are pulled again.
    async fn index(&self) -> io::Result<Index> {
        let path = self.dir.join("index.json");
        let is_large = fs::metadata(&path).await.is_ok_and(|metadata| metadata.len() > INDEX_BYTES_MAX);
        let bytes = if is_large { Ok(Vec::new()) } else { fs::read(path).await };
        match bytes {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Index::default()),
            bytes => Ok(serde_json::from_slice(&bytes?).unwrap_or_else(|error| {
                let dir = self.dir.display();
                tracing::warn!(
                    %dir,
                    %error,
                    "the list of pulled images (index.json) is corrupt; the images will be pulled again"
                );
                Index::default()
            })),
        }
    }

    /// Adds or replaces an image in the index. `blob` holds its manifest. Calls must not overlap.
    pub(crate) async fn add(&self, image: &str, manifest: Manifest, blob: &Blob) -> io::Result<()> {
        let mut manifests = self.index().await?.manifests;
        manifests.retain(|entry| entry.annotations.get(REF_NAME).is_none_or(|name| name != image));
        let media_type = manifest.media_type.unwrap_or_else(|| OCI_MANIFEST.to_owned());
        let annotations = BTreeMap::from([(REF_NAME.to_owned(), image.to_owned())]);
        manifests.push(IndexEntry { media_type, digest: blob.digest.clone(), size: blob.size, annotations });
        let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests});
        write(self.dir.join("index.json"), &serde_json::to_vec(&index)?).await
    }

    /// The image with this name or digest, if it is complete and the user may use it.
    pub(crate) async fn find(&self, image: &str) -> Option<Pulled> {
        let is_named = |entry: &IndexEntry| entry.annotations.get(REF_NAME).is_some_and(|name| name == image);
        let mut entries = self.index().await.ok()?.manifests.into_iter();
        let image_id = entries.find(|entry| entry.digest == image || is_named(entry))?.digest;
        let manifest: Manifest = serde_json::from_slice(&self.read(&image_id).await?).ok()?;
        for blob in manifest.blobs() {
            if !self.has(blob).await {
                return None;
            }
        }
        Some(Pulled { image_id, bytes: manifest.image_bytes(), took_ms: None })
    }

    /// Reads a manifest or a configuration. `None` if it is missing or too large to be one.
    pub(crate) async fn read(&self, digest: &str) -> Option<Vec<u8>> {
        let path = self.usable_path(digest).await?;
        let is_small = fs::metadata(&path).await.ok()?.len() <= MANIFEST_BYTES_MAX as u64;
        if is_small { fs::read(path).await.ok() } else { None }
    }

    pub(crate) async fn has(&self, blob: &Blob) -> bool {
        let Some(path) = self.usable_path(&blob.digest).await else { return false };
        fs::metadata(path).await.is_ok_and(|found| found.len() == blob.size)
    }
}

async fn write(path: PathBuf, bytes: &[u8]) -> io::Result<()> {
    let mut part = PartFile::create(path).await?;
    part.file.write_all(bytes).await?;
    part.commit().await
}

/// A file that is being written under a unique temporary name. Removed unless it is committed.
pub(crate) struct PartFile {
    pub file: fs::File,
    temporary: Temporary,
    path: PathBuf,
}

impl PartFile {
    pub(crate) async fn create(path: PathBuf) -> io::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let temporary = Temporary(path.with_added_extension(format!("{number}.{PART}")));
        Ok(Self { file: fs::File::create(&temporary.0).await?, temporary, path })
    }

    pub(crate) async fn commit(mut self) -> io::Result<()> {
        // Only a flush returns the error of the last write.
        self.file.flush().await?;
        self.file.sync_all().await?;
        fs::rename(&self.temporary.0, &self.path).await
    }
}

/// The path of a file that is removed when this is dropped.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // After a commit there is nothing to remove.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Removes the incomplete files that an earlier process left in the layouts under `dir`.
pub(crate) async fn sweep(dir: &Path) -> io::Result<()> {
    let mut tenants = match fs::read_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        tenants => tenants?,
    };
    while let Some(tenant) = tenants.next_entry().await? {
        Layout { dir: tenant.path(), user: User::Kubelet }.create().await?;
        for dir in ["", "blobs/sha256", "blobs/sha512"] {
            let mut files = fs::read_dir(tenant.path().join(dir)).await?;
            while let Some(file) = files.next_entry().await? {
                if file.path().extension().is_some_and(|extension| extension == PART) {
                    fs::remove_file(file.path()).await?;
                }
            }
        }
    }
    Ok(())
}
