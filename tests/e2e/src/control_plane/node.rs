//! A real kubelet with containerd, for a [`ControlPlane`] in a [`Sandbox`].
//!
//! Without `workloads` there is no scheduler, pod network or DNS. Pods then name the node and use
//! its network, so they reach everything that the test started on 127.0.0.1.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::sandbox::NODE_ADDRESS;
use super::{ControlPlane, NODE_TOKEN, Sandbox, launch};
use crate::command::run;
use crate::containerd::Runtime;
use crate::{Containerd, Supervised};

/// The commands that create the files of [`KubeNode::IMAGE`].
const BUSYBOX: &str = r#"mkdir bin
    cp "$(command -v busybox)" bin/
    for name in sh sleep cat; do ln -s busybox "bin/$name"; done"#;

/// Packs the files that the commands `$2` create into the image archive `image.tar`, with the name
/// `$1`.
const BUILD_IMAGE: &str = r#"set -e
    mkdir root
    (cd root; eval "$2")
    tar -cf layer.tar -C root .
    printf '{"os": "linux", "architecture": "%s", "config": {"Cmd": ["/bin/sleep", "1d"]},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
        "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')" "$(sha256sum <layer.tar | cut -c-64)" >config.json
    printf '[{"Config": "config.json", "RepoTags": ["%s"], "Layers": ["layer.tar"]}]' "$1" >manifest.json
    tar -cf image.tar manifest.json config.json layer.tar"#;

/// The kubelet's options for image credential providers.
pub struct CredentialProvider {
    /// A file with a `CredentialProviderConfig`.
    pub config: PathBuf,
    /// The directory of the providers' programs.
    pub bin_dir: PathBuf,
}

/// The Kubernetes node `node`. Dropping it stops the kubelet; its pods end with the sandbox.
pub struct KubeNode {
    kubelet: Supervised,
    containerd: Containerd,
}

impl KubeNode {
    /// An image that the node has, with `sh`, `sleep` and `cat`. It sleeps by default.
    pub const IMAGE: &str = crate::containerd::SANDBOX_IMAGE;

    /// Starts the node, and waits until it has registered.
    ///
    /// # Errors
    /// A program does not become ready. The error quotes its log.
    pub async fn start(
        sandbox: &Sandbox,
        control_plane: &ControlPlane,
        provider: Option<&CredentialProvider>,
    ) -> Result<Self> {
        Self::start_with(sandbox, control_plane, provider, Runtime::Plain).await
    }

    pub(super) async fn start_with(
        sandbox: &Sandbox,
        control_plane: &ControlPlane,
        provider: Option<&CredentialProvider>,
        runtime: Runtime<'_>,
    ) -> Result<Self> {
        let dir = control_plane.dir();
        // The mounts of pods outlive containerd, so its files must go with the sandbox.
        let containerd = Containerd::start_in(Path::new("/var/lib"), runtime).await?;
        build_image(&containerd, Self::IMAGE, BUSYBOX)
            .context("cannot build an image. It needs the package busybox-static")?;

        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": containerd.endpoint(),
            "cgroupRoot": format!("/{}", sandbox.cgroup),
            "resolvConf": "",
            "clusterDNS": [NODE_ADDRESS],
            "clusterDomain": "cluster.local",
            // The API server has no credential for `kubectl logs` and `kubectl exec`.
            "authentication": {"anonymous": {"enabled": true}, "webhook": {"enabled": false}},
            "authorization": {"mode": "AlwaysAllow"},
            "failSwapOn": false,
            "oomScoreAdj": 0,
            "makeIPTablesUtilChains": false,
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {"memory.available": "0%", "nodefs.available": "0%", "imagefs.available": "0%"},
        });
        fs::write(dir.join("kubelet.json"), config.to_string())?;
        control_plane.write_kubeconfig(&dir.join("node.kubeconfig"), &json!({"token": NODE_TOKEN}))?;

        let mut flags = vec![
            format!("--config={}/kubelet.json", dir.display()),
            format!("--kubeconfig={}/node.kubeconfig", dir.display()),
            format!("--node-ip={NODE_ADDRESS}"),
        ];
        if let Some(CredentialProvider { config, bin_dir }) = provider {
            flags.push(format!("--image-credential-provider-config={}", config.display()));
            flags.push(format!("--image-credential-provider-bin-dir={}", bin_dir.display()));
        }
        let kubelet = launch(dir, "kubelet", &flags)?;
        control_plane.await_ready("kubelet", "/api/v1/nodes/node").await?;
        Ok(Self { kubelet, containerd })
    }

    /// A pod for this node. It pulls `image` at every start, unless that is [`Self::IMAGE`].
    #[must_use]
    pub fn pod(name: &str, image: &str) -> Value {
        let policy = if image == Self::IMAGE { "Never" } else { "Always" };
        json!({
            "metadata": {"name": name},
            "spec": {
                "nodeName": "node",
                "hostNetwork": true,
                "terminationGracePeriodSeconds": 0,
                "containers": [{"name": "main", "image": image, "imagePullPolicy": policy}],
            },
        })
    }

    /// Gives the node the image `name`, with the files that shell `commands` create in an empty
    /// directory.
    ///
    /// # Errors
    /// A command fails.
    pub fn add_image(&self, name: &str, commands: &str) -> Result<()> {
        build_image(&self.containerd, name, commands)
    }

    /// The node's container runtime.
    #[must_use]
    pub fn containerd(&self) -> &Containerd {
        &self.containerd
    }

    /// The kubelet's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        self.kubelet.output()
    }
}

fn build_image(containerd: &Containerd, name: &str, commands: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    run(Command::new("sh").args(["-c", BUILD_IMAGE, "sh", name, commands]).current_dir(&dir))?;
    containerd.import(&dir.path().join("image.tar"))
}
