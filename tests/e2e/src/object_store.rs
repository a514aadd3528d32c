//! A real MinIO with the bucket and the two keys of the guide to backups in Kubernetes. The guide's
//! own block creates them, so each key has only the permissions that the guide grants.
//!
//! `cargo xtask setup` installs MinIO, its client `mc`, and rclone.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::Value;
use tempfile::TempDir;

use crate::command::run;
use crate::{Supervised, eventually};

/// Where `cargo xtask setup` installs the programs, below the user's cache directory.
const MINIO: &str = "pi-secrets/minio-2025/bin";
const RCLONE: &str = "pi-secrets/rclone-1.73/bin";

const ADMIN: &str = "administrator";
const ADMIN_SECRET: &str = "secret-of-the-administrator";
/// Each key's secret is its name and this text, which a shell changes unless it is in quotes.
const SECRET_END: &str = "-$ecret&more";
/// The 32 bytes of [`ObjectStore::KMS_KEY`], in base64.
const KMS_KEY_BYTES: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// A shell function that passes the guide's calls of `aws` to MinIO.
const AWS: &str = r#"aws() {
    case "$1 $2" in
    "s3 mb") mc mb "store/${3#s3://}" ;;
    "s3api put-bucket-versioning") [ "$6" = Status=Enabled ] && mc version enable "store/$4" ;;
    "s3api put-bucket-lifecycle-configuration") echo "$6" | mc ilm rule import "store/$4" ;;
    "iam create-user") mc admin user add store "$4" "$4$SECRET_END" ;;
    "iam put-user-policy")
        echo "$8" >policy.json && mc admin policy create store "$4" policy.json &&
        mc admin policy attach store "$4" --user "$4" ;;
    "iam create-access-key") ;; # MinIO's user is its own key.
    *) echo "the test cannot translate: aws $*" >&2; return 1 ;;
    esac
}
"#;

/// One of the guide's keys.
#[derive(Clone, Copy)]
pub enum Key {
    /// The key of the CronJob, whose file kubectl reads.
    Upload,
    /// The key for a restore, whose file the shell reads.
    Read,
}

/// A server that can be stopped. Its files last as long as this value.
pub struct ObjectStore {
    server: Option<Supervised>,
    dir: TempDir,
    address: String,
}

impl ObjectStore {
    /// The bucket's name in the guide.
    pub const BUCKET: &str = "example-com-pi-backups";
    /// The name of the server's KMS key, which the bucket does not use at first.
    pub const KMS_KEY: &str = "backups";

    /// The reason why the store cannot run on this machine, if any.
    #[must_use]
    pub fn skip_reason() -> Option<&'static str> {
        let programs = [installed(MINIO).join("minio"), Self::rclone_dir().join("rclone")];
        let is_missing = programs.iter().any(|program| !program.is_file());
        is_missing.then_some("MinIO or rclone is not installed (cargo xtask setup)")
    }

    /// The directory of rclone.
    #[must_use]
    pub fn rclone_dir() -> PathBuf {
        installed(RCLONE)
    }

    /// Starts a server at `IP:PORT`, and runs `block`, which is the guide's block for AWS.
    ///
    /// # Errors
    /// The server does not start, or the guide's block fails.
    pub async fn create(address: String, block: &str) -> Result<Self> {
        let mut this = Self::without_server(address)?;
        this.start().await?;
        this.administer(&format!("{AWS}{block}"))?;
        Ok(this)
    }

    /// A store that is down, and has neither a bucket nor keys.
    ///
    /// # Errors
    /// Its directory cannot be created.
    pub fn without_server(address: String) -> Result<Self> {
        Ok(Self { server: None, dir: tempfile::tempdir()?, address })
    }

    /// Starts the server after [`Self::stop`], and waits until it has loaded its keys.
    ///
    /// # Errors
    /// The server does not start. The error quotes its log.
    pub async fn start(&mut self) -> Result<()> {
        let dir = self.dir.path();
        let arguments = [
            "--ignore-environment".to_owned(),
            format!("HOME={}", dir.display()),
            "MINIO_BROWSER=off".to_owned(),
            "MINIO_UPDATE=off".to_owned(),
            format!("MINIO_ROOT_USER={ADMIN}"),
            format!("MINIO_ROOT_PASSWORD={ADMIN_SECRET}"),
            format!("MINIO_KMS_SECRET_KEY={}:{KMS_KEY_BYTES}", Self::KMS_KEY),
            installed(MINIO).join("minio").display().to_string(),
            "server".to_owned(),
            format!("--address={}", self.address),
            dir.join("data").display().to_string(),
        ];
        let server = Supervised::start(&dir.join("log"), Path::new("env"), &arguments)?;

        let answers = || async {
            tokio::net::TcpStream::connect(&self.address).await.ok()?;
            self.administer("mc admin user list store").ok()
        };
        eventually("MinIO answers", answers).await.with_context(|| server.output())?;
        self.server = Some(server);
        Ok(())
    }

    /// Kills the server. The files stay.
    pub fn stop(&mut self) {
        self.server = None;
    }

    /// Runs shell commands in which `mc` reaches the server as `store`, with all permissions.
    /// Returns their output.
    ///
    /// # Errors
    /// A command fails.
    pub fn administer(&self, commands: &str) -> Result<String> {
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", commands]).current_dir(self.dir.path()).env_clear();
        bash.env("PATH", format!("{}:{}", installed(MINIO).display(), std::env::var("PATH")?));
        bash.env("MC_HOST_store", format!("http://{ADMIN}:{ADMIN_SECRET}@{}", self.address));
        run(bash.env("HOME", self.dir.path()).env("SECRET_END", SECRET_END))
    }

    /// The paths of the bucket's files in order, without earlier versions.
    ///
    /// # Errors
    /// The server is stopped.
    pub fn files(&self) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        for line in self.administer(&format!("mc ls --recursive --json store/{}", Self::BUCKET))?.lines() {
            let file: Value = serde_json::from_str(line)?;
            paths.push(file["key"].as_str().with_context(|| format!("no path in {line}"))?.to_owned());
        }
        paths.sort();
        Ok(paths)
    }

    /// The guide's `example` of a key's file, changed as it describes for a service other than AWS.
    #[must_use]
    pub fn key_file(&self, example: &str, key: Key) -> String {
        let (name, quote) = match key {
            Key::Upload => ("pi-backup-upload", ""),
            Key::Read => ("pi-backup-read", "'"),
        };
        let file = example
            .replace("=AWS", "=Minio")
            .replace("=KEY_ID", &format!("={name}"))
            .replace("=SECRET_KEY", &format!("={quote}{name}{SECRET_END}{quote}"));
        format!("{file}RCLONE_S3_ENDPOINT=http://{}\n", self.address)
    }
}

/// A directory below the user's cache directory. `PATH` is no alternative, because its `mc` may be
/// Midnight Commander.
fn installed(dir: &str) -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    cache.unwrap_or_default().join(dir)
}
