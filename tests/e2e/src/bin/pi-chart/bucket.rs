//! The S3 service that stores the backups, which is MinIO, and the image with rclone that uploads
//! them. The service runs outside Kubernetes, so it outlives the region's namespace.

use anyhow::{Result, bail};
use pi_e2e::KubeCluster;
use pi_e2e::object_store::ObjectStore;

use crate::guide;

/// The image with rclone.
pub const IMAGE: &str = "localhost/rclone:test";
const PORT: u16 = 9000;

/// Gives the cluster's node [`IMAGE`], and starts the service with the guide's bucket and keys.
pub async fn create(cluster: &KubeCluster) -> Result<ObjectStore> {
    if let Some(reason) = ObjectStore::skip_reason() {
        bail!(reason);
    }

    // The program needs no library, but names the loader.
    let rclone = ObjectStore::rclone_dir().join("rclone");
    let copy = format!("install -D {rclone:?} bin/rclone; cp --parents -L /lib*/ld-linux* .");
    cluster.node.add_image(IMAGE, &copy)?;

    let block = guide::block("Schedule backups", "aws s3 mb")?;
    ObjectStore::create(format!("{}:{PORT}", KubeCluster::ADDRESS), &block).await
}
