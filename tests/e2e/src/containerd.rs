//! Runs a private `containerd` that shares nothing with the machine's own.
//!
//! Unpacking an image mounts its layers, which requires root outside of a confined container.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use pi_dev::{Registry, eventually};
use pi_test_support::privileges::may_not_mount;

use crate::Supervised;
use crate::command::run;

/// The namespace that the Container Runtime Interface keeps its images in.
const NAMESPACE: &str = "k8s.io";
/// The image that holds a pod's namespaces. It must be imported before a pod can start.
pub(crate) const SANDBOX_IMAGE: &str = "localhost/pause:1";

/// What a `containerd` offers to pods.
#[derive(Clone, Copy)]
pub(crate) enum Runtime<'a> {
    /// Only the machine's network. Each container gets a copy of its image, on any file system.
    Plain,
    /// A pod network, and containers that share the files of their image.
    Full {
        /// The directory of the CNI configuration.
        network: &'a Path,
        /// The directory of the CNI plugins.
        plugins: &'a Path,
    },
}

/// A running `containerd`. Dropping it stops the process and removes its files.
pub struct Containerd {
    _process: Supervised,
    snapshotter: &'static str,
    dir: tempfile::TempDir,
}

impl Containerd {
    /// The reason why `containerd` cannot run on this machine, if any.
    #[must_use]
    pub fn skip_reason() -> Option<&'static str> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|dir| dir.join("containerd").is_file()) {
            return Some("containerd is not installed (cargo xtask setup)");
        }
        may_not_mount()
    }

    /// Starts an instance that trusts no test registry yet.
    ///
    /// # Errors
    /// It does not become ready.
    pub async fn start() -> Result<Self> {
        Self::start_in(&std::env::temp_dir(), Runtime::Plain).await
    }

    /// Like [`Self::start`], with its files below `parent`.
    pub(crate) async fn start_in(parent: &Path, runtime: Runtime<'_>) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pi-e2e-containerd-").tempdir_in(parent)?;
        let at = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir(dir.path().join("certs.d"))?;
        let (snapshotter, cni) = match runtime {
            Runtime::Plain => ("native", String::new()),
            Runtime::Full { network, plugins } => {
                let (network, plugins) = (network.display(), plugins.display());
                ("overlayfs", format!("cni = {{conf_dir = \"{network}\", bin_dir = \"{plugins}\"}}\n"))
            }
        };
        let config = format!(
            "version = 2\nroot = \"{root}\"\nstate = \"{state}\"\n\n[grpc]\naddress = \"{socket}\"\n\n\
             [plugins.\"io.containerd.grpc.v1.cri\"]\nsandbox_image = \"{SANDBOX_IMAGE}\"\n\
             restrict_oom_score_adj = true\ndisable_apparmor = true\n{cni}\n\
             [plugins.\"io.containerd.grpc.v1.cri\".containerd]\nsnapshotter = \"{snapshotter}\"\n\n\
             [plugins.\"io.containerd.grpc.v1.cri\".registry]\nconfig_path = \"{certs}\"\n",
            root = at("root"),
            state = at("state"),
            socket = at("containerd.sock"),
            certs = at("certs.d"),
        );
        std::fs::write(dir.path().join("config.toml"), config)?;
        let log = dir.path().join("log");
        let process = Supervised::start(&log, Path::new("containerd"), &["--config", &at("config.toml")])?;
        let this = Self { _process: process, snapshotter, dir };
        let serves = || async { this.ctr(&["version"]).ok() };
        let served = eventually("containerd serves", serves).await;
        served.with_context(|| std::fs::read_to_string(&log).unwrap_or_default())?;
        Ok(this)
    }

    /// The endpoint for a kubelet's `--cri`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("containerd.sock")
    }

    /// Trusts a registry's certificate authority from the next pull on.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn trust(&self, registry: &Registry) -> Result<()> {
        let (address, ca) = (registry.address(), registry.ca());
        let dir = self.dir.path().join("certs.d").join(address);
        std::fs::create_dir(&dir)?;
        let hosts = format!("[host.\"https://{address}\"]\nca = \"{}\"\n", ca.display());
        Ok(std::fs::write(dir.join("hosts.toml"), hosts)?)
    }

    /// The names of the stored images.
    ///
    /// # Errors
    /// `ctr` fails.
    pub fn images(&self) -> Result<Vec<String>> {
        let listed = self.ctr(&["images", "ls", "-q"])?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    /// Adds the images of an archive in the format of OCI or `docker save`.
    ///
    /// # Errors
    /// `ctr` fails.
    pub fn import(&self, archive: &Path) -> Result<()> {
        let archive = archive.display().to_string();
        self.ctr(&["images", "import", "--snapshotter", self.snapshotter, &archive]).map(drop)
    }

    /// Gives a stored image a further name.
    ///
    /// # Errors
    /// `ctr` fails.
    pub fn tag(&self, image: &str, name: &str) -> Result<()> {
        self.ctr(&["images", "tag", "--force", image, name]).map(drop)
    }

    fn ctr(&self, arguments: &[&str]) -> Result<String> {
        let mut ctr = Command::new("ctr");
        ctr.arg("--address").arg(self.socket()).args(["--namespace", NAMESPACE]).args(arguments);
        run(&mut ctr)
    }
}
