//! A whole Kubernetes cluster of one node in a [`Sandbox`]: a [`ControlPlane`] with the scheduler
//! and the workload controllers, a [`KubeNode`] with a pod network, kube-proxy, CoreDNS and
//! volumes.
//!
//! Processes of the sandbox use the cluster's DNS, and reach its Services and pods. There is no
//! load balancer, and network policies are not enforced.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::json;

use super::sandbox::NODE_ADDRESS;
use super::{CONTROLLERS, ControlPlane, KubeNode, Sandbox, launch, program};
use crate::command::run;
use crate::containerd::Runtime;
use crate::{Supervised, eventually};

/// The addresses of Services.
pub(super) const SERVICE_RANGE: &str = "10.96.0.0/24";
/// The first of them, at which pods find the API server.
pub(super) const API_SERVICE_ADDRESS: &str = "10.96.0.1";
const POD_RANGE: &str = "10.89.0.0/16";

/// Without the node's lifecycle controller, a busy machine does not make the node unready.
const WORKLOAD_CONTROLLERS: &str = "deployment,replicaset,statefulset,job,cronjob,ttl-after-finished,\
     disruption,garbagecollector,endpointslice,persistentvolume-binder,pvc-protection,pv-protection,resourcequota";

/// Where Debian and other distributions install the CNI plugins.
const CNI_PLUGINS: [&str; 3] = ["/usr/lib/cni", "/usr/libexec/cni", "/opt/cni/bin"];

/// The number of volume claims that the cluster can satisfy. A volume is never reused.
const VOLUMES: usize = 80;

/// A running cluster. Its pods end with the sandbox.
pub struct KubeCluster {
    _services: Vec<Supervised>,
    /// The only node.
    pub node: KubeNode,
    /// The API server.
    pub control_plane: ControlPlane,
}

impl KubeCluster {
    /// The address at which pods reach a process of the sandbox.
    pub const ADDRESS: &str = NODE_ADDRESS;

    /// Starts the cluster. Each of `aliases` is a regular expression for host names, and the
    /// `SERVICE.NAMESPACE` that they resolve to, in place of a load balancer. `{1}` is its first
    /// group.
    ///
    /// # Errors
    /// A program is missing or does not become ready.
    pub async fn start(sandbox: &Sandbox, aliases: &[(&str, &str)]) -> Result<Self> {
        let flags = [
            "--endpoint-reconciler-type=lease",
            "--disable-admission-plugins=TaintNodesByCondition",
            "--kubelet-preferred-address-types=InternalIP",
        ];
        let controllers = format!("{CONTROLLERS},{WORKLOAD_CONTROLLERS}");
        let control_plane = ControlPlane::start_at(NODE_ADDRESS, &flags, &controllers).await?;
        let dir = control_plane.dir();

        let plugins = CNI_PLUGINS.into_iter().map(Path::new).find(|plugins| plugins.join("ptp").is_file());
        let plugins = plugins.context("the package containernetworking-plugins is not installed")?;
        let runtime = Runtime::Full { network: &write_network(dir)?, plugins };
        let node = KubeNode::start_with(sandbox, &control_plane, None, runtime).await?;

        let services = vec![start_scheduler(dir)?, start_proxy(dir)?, start_dns(dir, aliases)?];
        create_volumes(&control_plane).await?;

        // The API server's Service answers only if DNS and kube-proxy work.
        let connects = || async { tokio::net::TcpStream::connect("kubernetes.default.svc:443").await.ok() };
        let logs = || services.iter().map(Supervised::output).collect::<String>();
        eventually("Services work", connects).await.with_context(logs)?;
        Ok(Self { _services: services, node, control_plane })
    }

    /// The directory of kubectl and helm.
    #[must_use]
    pub fn clients() -> PathBuf {
        program("")
    }
}

/// Writes the CNI configuration, and returns its directory. Each pod gets a routed link, because a
/// bridge would pass the answers of Services around kube-proxy's rules.
fn write_network(dir: &Path) -> Result<PathBuf> {
    let ipam = json!({"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": "0.0.0.0/0"}]});
    let network = json!({"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": ipam}]});

    let configurations = dir.join("cni");
    fs::create_dir(&configurations)?;
    fs::write(configurations.join("pods.conflist"), network.to_string())?;
    Ok(configurations)
}

fn start_scheduler(dir: &Path) -> Result<Supervised> {
    let kubeconfig = format!("--kubeconfig={}/kubeconfig", dir.display());
    launch(dir, "kube-scheduler", &[kubeconfig, "--leader-elect=false".into(), "--secure-port=0".into()])
}

fn start_proxy(dir: &Path) -> Result<Supervised> {
    // There is no default route, and a packet needs a route before kube-proxy's rules see it.
    run(Command::new("ip").args(["route", "add", SERVICE_RANGE, "dev", "node"]))?;

    // The zeros leave the settings of the machine's kernel alone.
    let config = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": dir.join("kubeconfig")},
        "mode": "nftables",
        "oomScoreAdj": 0,
        "conntrack": {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
    });
    fs::write(dir.join("kube-proxy.json"), config.to_string())?;
    launch(dir, "kube-proxy", &[format!("--config={}/kube-proxy.json", dir.display())])
}

/// Starts CoreDNS with kubeadm's 30 s of caching, and makes it the sandbox's name server.
fn start_dns(dir: &Path, aliases: &[(&str, &str)]) -> Result<Supervised> {
    let rewrite = |(name, service): &(&str, &str)| {
        format!("rewrite stop name regex ^{name}[.]$ {service}.svc.cluster.local. answer auto\n")
    };
    let rewrites: String = aliases.iter().map(rewrite).collect();
    let kubernetes =
        format!("kubernetes cluster.local {{\nkubeconfig {}/kubeconfig\nttl 30\n}}", dir.display());
    let corefile = format!(".:53 {{\nbind {NODE_ADDRESS}\n{rewrites}{kubernetes}\ncache 30\n}}\n");
    fs::write(dir.join("Corefile"), corefile)?;

    let resolver = dir.join("resolv.conf");
    fs::write(&resolver, format!("nameserver {NODE_ADDRESS}\nsearch cluster.local\noptions ndots:3\n"))?;
    run(Command::new("mount").arg("--bind").arg(resolver).arg("/etc/resolv.conf"))?;
    launch(dir, "coredns", &[format!("-conf={}/Corefile", dir.display())])
}

/// Creates `local` volumes. Unlike those of `hostPath`, they get a pod's `fsGroup`.
async fn create_volumes(control_plane: &ControlPlane) -> Result<()> {
    let on_the_node = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]});
    for number in 0..VOLUMES {
        let name = format!("volume-{number}");
        let path = control_plane.dir().join(&name);
        fs::create_dir(&path)?;

        let spec = json!({
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_the_node]}},
        });
        control_plane
            .post("/api/v1/persistentvolumes", &json!({"metadata": {"name": name}, "spec": spec}))
            .await?;
    }
    Ok(())
}
