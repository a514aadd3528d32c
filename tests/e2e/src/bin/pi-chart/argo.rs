//! A real Argo CD, as processes beside the cluster, and the Git repository that it watches. Its API
//! server does not run. `gitops.rs` has the stages that use it.
//!
//! The controller serves metrics on all addresses, so it must run only in the sandbox.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use pi_e2e::command::run;
use pi_e2e::{ControlPlane, KubeCluster, Supervised, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;

const NAMESPACE: &str = "argocd";
const REDIS_PORT: u16 = 6379;
const REPOSITORY_PORT: u16 = 8081;
const CONTROLLER_PORT: u16 = 8082;

/// Argo CD's processes, which stop on drop.
pub struct Argo {
    processes: Vec<Supervised>,
    dir: TempDir,
    /// The commits that have held a node, in their order.
    pub held_commits: Vec<String>,
}

impl Argo {
    /// Starts Argo CD with an empty repository. It notices a push within a few seconds.
    pub async fn start(kube: &ControlPlane) -> Result<Self> {
        let mut this = Self { processes: Vec::new(), dir: tempfile::tempdir()?, held_commits: Vec::new() };
        run(Command::new("git")
            .args(["init", "--bare", "--initial-branch=main", "git"])
            .current_dir(&this.dir))?;
        install(kube, &this.repository()).await?;

        let redis = format!("redis-server --bind 127.0.0.1 --port {REDIS_PORT} --dir {}", this.home());
        this.launch(kube, &redis, REDIS_PORT).await?;

        let argocd = format!("argocd --redis=127.0.0.1:{REDIS_PORT}");
        let repository_server = format!(
            "ARGOCD_BINARY_NAME=argocd-repo-server ARGOCD_GPG_ENABLED=false {argocd} --port={REPOSITORY_PORT} \
             --disable-tls --revision-cache-expiration=2s"
        );
        this.launch(kube, &repository_server, REPOSITORY_PORT).await?;

        // The second variable makes the controller use `KUBECONFIG` for its own cluster.
        let controller = format!(
            "ARGOCD_BINARY_NAME=argocd-application-controller ARGOCD_FAKE_IN_CLUSTER=true {argocd} \
             --namespace={NAMESPACE} --repo-server=127.0.0.1:{REPOSITORY_PORT} --repo-server-plaintext \
             --metrics-port={CONTROLLER_PORT} --app-resync=5 --app-resync-jitter=0"
        );
        this.launch(kube, &controller, CONTROLLER_PORT).await?;
        Ok(this)
    }

    /// The URL of the Git repository.
    pub fn repository(&self) -> String {
        format!("file://{}/git", self.home())
    }

    fn home(&self) -> String {
        self.dir.path().display().to_string()
    }

    /// Runs `line`, which has variables and then a command, and waits until it listens on `port`.
    async fn launch(&mut self, kube: &ControlPlane, line: &str, port: u16) -> Result<()> {
        let (programs, helm) = (crate::path_in("PI_ARGOCD_BIN")?, KubeCluster::clients());
        let mut arguments = vec![
            "--ignore-environment".to_owned(),
            format!("PATH={}:{}:{}", programs.display(), helm.display(), std::env::var("PATH")?),
            format!("HOME={}", self.home()),
            format!("TMPDIR={}", self.home()),
            format!("KUBECONFIG={}", kube.kubeconfig().display()),
        ];
        arguments.extend(line.split_whitespace().map(str::to_owned));

        let log = self.dir.path().join(format!("{port}.log"));
        let process = Supervised::start(&log, Path::new("env"), &arguments)?;
        let listens = || async { tokio::net::TcpStream::connect(("127.0.0.1", port)).await.ok() };
        eventually(line, listens).await.with_context(|| process.output())?;
        self.processes.push(process);
        Ok(())
    }
}

/// Creates the objects that Argo CD's own manifests and its API server would.
async fn install(kube: &ControlPlane, repository: &str) -> Result<()> {
    for kind in ["Application", "AppProject"] {
        kube.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition(kind)).await?;
    }
    kube.create_namespace(NAMESPACE, &[]).await?;

    let metadata = |name| json!({"name": name, "labels": {"app.kubernetes.io/part-of": "argocd"}});
    let core = format!("/api/v1/namespaces/{NAMESPACE}");
    kube.post(&format!("{core}/configmaps"), &json!({"metadata": metadata("argocd-cm")})).await?;
    let secret = json!({"metadata": metadata("argocd-secret"), "stringData": {"server.secretkey": "test"}});
    kube.post(&format!("{core}/secrets"), &secret).await?;

    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1",
        "kind": "AppProject",
        "metadata": {"name": "default"},
        "spec": {
            "sourceRepos": [repository],
            "destinations": [{"server": "*", "namespace": "*"}],
            "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
        },
    });
    let projects = format!("/apis/argoproj.io/v1alpha1/namespaces/{NAMESPACE}/appprojects");
    eventually("the API server knows projects", || async { kube.post(&projects, &project).await.ok() })
        .await?;
    Ok(())
}

/// The definition of one of Argo CD's kinds. Like the original, it has no subresource `status`.
fn definition(kind: &str) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "metadata": {"name": format!("{plural}.argoproj.io")},
        "spec": {
            "group": "argoproj.io",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}],
        },
    })
}
