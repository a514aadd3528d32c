//! Runs the real kubelet, with its default timers and a real access key.
//!
//! Its directory is real, and it pulls through a mock [`runtime`] on a real Unix socket. Both ends
//! run on the simulation's thread and the kernel delivers synchronously, so a seed still determines
//! everything. The simulation needs `enable_tokio_io` for that.

mod runtime;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Result, bail};
use pi_auth::Grant;
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::{Client, admin};
use pi_kubelet::config::{Config, ENV_PREFIX};
use pi_runtime::shutdown::Shutdown;
use pi_types::RegionName;
use tokio::sync::watch;

use crate::{hosts, operator};
use runtime::Runtime;
pub use runtime::{REGISTRY, WRONG, payload};

/// The key of the label that has a machine's name.
pub const NAME_LABEL: &str = "machine";

/// A machine for pods. It outlives its kubelet's process.
pub struct Kubelet {
    pub name: String,
    pub runtime: Arc<Runtime>,
    /// How many pods the machine takes. `None` keeps the kubelet's default.
    pub pods_max: Option<u32>,
    region: RegionName,
    gateway: Ipv4Addr,
    data_dir: PathBuf,
    credential: PathBuf,
    socket: PathBuf,
    has_credential: watch::Sender<bool>,
}

impl Kubelet {
    /// A machine whose files are in `dir`.
    #[must_use]
    pub fn new(name: String, region: RegionName, gateway: Ipv4Addr, dir: &Path) -> Self {
        Self {
            data_dir: dir.join(&name),
            credential: dir.join(format!("{name}.yaml")),
            socket: dir.join(format!("{name}.sock")),
            name,
            runtime: Arc::default(),
            pods_max: None,
            region,
            gateway,
            has_credential: watch::Sender::new(false),
        }
    }

    /// Creates the kubelet's credential.
    ///
    /// # Errors
    /// The region does not serve, or the file cannot be written.
    pub async fn enrol(&self, operator: &Client) -> Result<()> {
        let grant = Grant::Kubelet { node_name: self.name.parse()?, region: self.region.clone() };
        let wire = WireGrant::Kubelet(admin::KubeletGrant { node_name: self.name.clone() });
        operator::create_credential(operator, grant, wire).await?.write(&self.credential)?;
        self.has_credential.send_replace(true);
        Ok(())
    }

    /// Waits for the credential, then runs the container runtime and the kubelet.
    ///
    /// # Errors
    /// The kubelet exited.
    pub async fn run(&self) -> Result<Infallible> {
        self.has_credential.subscribe().wait_for(|has| *has).await?;
        Arc::clone(&self.runtime).serve(&self.socket)?;

        let ended = pi_kubelet::run(self.config()?, Shutdown::new()).await;
        bail!("the kubelet of {} ended: {ended:?}", self.name)
    }

    /// Deletes the directory and the images of a kubelet that is down.
    ///
    /// # Errors
    /// The directory cannot be deleted.
    pub fn wipe(&self) -> io::Result<()> {
        self.runtime.delete_images();
        if self.data_dir.exists() { fs::remove_dir_all(&self.data_dir) } else { Ok(()) }
    }

    fn config(&self) -> Result<Config> {
        let Self { name, region, .. } = self;
        let mut text = format!(
            "cluster = '{}'\nregion = '{region}'\nnode_name = '{name}'\ngateways = ['{}']\n\
             insecure_plaintext = true\nmonitor_listen = ''\nlabels.{NAME_LABEL} = '{name}'\n\
             data_dir = '{}'\ncredential = '{}'\ncri = 'unix://{}'\n",
            hosts::CLUSTER,
            hosts::gateway_address(self.gateway),
            self.data_dir.display(),
            self.credential.display(),
            self.socket.display(),
        );
        text.extend(self.pods_max.map(|pods_max| format!("pods_max = {pods_max}\n")));

        let file = Some((Path::new("kubelet.toml"), text.as_str()));
        Ok(pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &[])?)
    }
}

/// The manifest of a pod with one image and one pull secret.
#[must_use]
pub fn manifest(name: &str, image: &str, secret: &str) -> serde_json::Value {
    serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": {
            "containers": [{ "name": "app", "image": image }],
            "imagePullSecrets": [{ "name": secret }],
        },
    })
}
