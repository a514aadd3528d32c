//! The S3 service that stores the backups, and the image that uploads them. Both are rclone. The
//! service runs outside Kubernetes, so it outlives the region's namespace.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use pi_e2e::{KubeCluster, Supervised, eventually};
use tempfile::TempDir;

/// The bucket's name in the guide.
const NAME: &str = "example-com-pi-backups";
const PORT: u16 = 9000;

/// The id and the secret of a key. The service gives both keys all permissions.
pub type Key = (&'static str, &'static str);
pub const UPLOAD_KEY: Key = ("upload", "secret-of-the-upload-key");
pub const READ_KEY: Key = ("read", "secret-of-the-read-key");

/// A bucket whose service can be stopped.
pub struct Bucket {
    server: Option<Supervised>,
    dir: TempDir,
    rclone: PathBuf,
}

impl Bucket {
    /// The image with rclone.
    pub const IMAGE: &str = "localhost/rclone:test";

    /// Gives the cluster's node [`Self::IMAGE`], and starts the service.
    pub async fn new(cluster: &KubeCluster) -> Result<Self> {
        let rclone = crate::path_in("PI_RCLONE")?;

        // The program needs no library, but names the loader.
        let copy = format!("install -D {rclone:?} bin/rclone; cp --parents -L /lib*/ld-linux* .");
        cluster.node.add_image(Self::IMAGE, &copy)?;

        let dir = tempfile::tempdir()?;
        fs::create_dir_all(dir.path().join("buckets").join(NAME))?;
        let mut this = Self { server: None, dir, rclone };
        this.start().await?;
        Ok(this)
    }

    /// Starts the service, and waits until it listens.
    pub async fn start(&mut self) -> Result<()> {
        let (address, buckets) = (address(), self.dir.path().join("buckets").display().to_string());
        let keys = [UPLOAD_KEY, READ_KEY].map(|(id, secret)| format!("--auth-key={id},{secret}"));
        let arguments =
            ["serve", "s3", &buckets, "--config=/dev/null", "--addr", &address, &keys[0], &keys[1]];

        let server = Supervised::start(&self.dir.path().join("log"), &self.rclone, &arguments)?;
        let connects = || async { tokio::net::TcpStream::connect(&address).await.ok() };
        eventually("the S3 service listens", connects).await.with_context(|| server.output())?;
        self.server = Some(server);
        Ok(())
    }

    /// Kills the service. The files stay.
    pub fn stop(&mut self) {
        self.server = None;
    }

    /// The directory of rclone.
    pub fn bin_dir(&self) -> &Path {
        self.rclone.parent().unwrap_or(&self.rclone)
    }

    /// The names of the files that the service has stored, in order.
    pub fn files(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.dir.path().join("buckets").join(NAME))? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }
}

/// The guide's file with a key, changed as it describes for a service other than AWS.
pub fn key_file(example: &str, (id, secret): Key) -> String {
    let file = example.replace("=AWS", "=Rclone");
    let file = file.replace("=KEY_ID", &format!("={id}")).replace("=SECRET_KEY", &format!("={secret}"));
    format!("{file}RCLONE_S3_ENDPOINT=http://{}\n", address())
}

fn address() -> String {
    format!("{}:{PORT}", KubeCluster::ADDRESS)
}
