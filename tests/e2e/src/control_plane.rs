//! A real Kubernetes control plane on loopback: etcd, kube-apiserver with RBAC and service account
//! tokens, and the controllers for namespaces and their accounts. `node` adds a kubelet, and
//! `workloads` everything else that runs StatefulSets, Jobs and Services. `clients` runs kubectl
//! and Helm.
//!
//! `cargo xtask setup` installs the programs. `PI_KUBERNETES_BIN` names another directory.

mod clients;
mod node;
mod sandbox;
mod workloads;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use http::Method;
use kube::config::{KubeConfigOptions, Kubeconfig};
use parking_lot::{Mutex, MutexGuard};
use pi_auth::pki;
use pi_dev::reserve_address;
use serde_json::{Value, json};

pub use self::node::{CredentialProvider, KubeNode};
pub use self::sandbox::{Sandbox, in_sandbox};
pub use self::workloads::KubeCluster;
use crate::command::run;
use crate::fixture::SharedFixture;
use crate::{Exit, Supervised, eventually};

/// Where `cargo xtask setup` installs the programs, below the user's cache directory.
const INSTALLED: &str = "pi-secrets/kubernetes-1.34/bin";
/// How long a program may take to become ready. They need several CPU seconds.
const START_WITHIN: Duration = Duration::from_secs(180);

/// The controllers that every control plane runs.
const CONTROLLERS: &str =
    "namespace,serviceaccount,serviceaccount-token,root-ca-cert-publisher,clusterrole-aggregation";

const ADMIN_TOKEN: &str = "token-of-the-admin";
const NODE_TOKEN: &str = "token-of-the-node";

/// A client of a running control plane, which stops when its last client is dropped.
pub struct ControlPlane {
    servers: Arc<Servers>,
    /// Belongs to the runtime of one test, so it is not shared.
    admin: kube::Client,
}

/// The processes, in the order in which they are killed, and their files.
struct Servers {
    controllers: Mutex<Option<Supervised>>,
    api_server: Mutex<Option<Supervised>>,
    _etcd: Supervised,
    api_server_flags: Vec<String>,
    url: String,
    dir: tempfile::TempDir,
}

/// A request of a service account, from the API server's audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiRequest {
    /// As in RBAC: `list`, `watch`, `patch` and so on.
    pub verb: String,
    /// The path and the query.
    pub uri: String,
    /// The HTTP status of the answer.
    pub code: u64,
}

impl ControlPlane {
    /// The reason why a control plane cannot run on this machine, if any.
    #[must_use]
    pub fn skip_reason() -> Option<&'static str> {
        (!program("kube-apiserver").is_file()).then_some("Kubernetes is not installed (cargo xtask setup)")
    }

    /// The control plane that concurrent tests share. Each must use namespaces of its own. Reports
    /// a skip and returns `None` if Kubernetes is not installed.
    ///
    /// # Panics
    /// It does not start, or did not start for an earlier test.
    pub async fn shared_or_skip() -> Option<Self> {
        static SHARED: SharedFixture<Servers> = SharedFixture::new();
        if let Some(reason) = Self::skip_reason() {
            pi_test_report::skip(reason);
            return None;
        }

        let start = async {
            let servers = Self::start(&[]).await?.servers;
            Ok(Arc::into_inner(servers).expect("a new control plane has one client"))
        };
        let servers = SHARED.get(start).await.expect("the shared control plane starts");
        Some(Self::connect(servers).await.expect("the control plane has a valid kubeconfig"))
    }

    /// Starts a control plane for one test. `flags` are further options of kube-apiserver.
    ///
    /// # Errors
    /// A program does not become ready. The error quotes its log.
    pub async fn start(flags: &[&str]) -> Result<Self> {
        Self::start_at("127.0.0.1", flags, CONTROLLERS).await
    }

    /// Starts a control plane for one test, with further controllers, such as `job,resourcequota`.
    ///
    /// # Errors
    /// A program does not become ready. The error quotes its log.
    pub async fn start_with_controllers(more: &str) -> Result<Self> {
        Self::start_at("127.0.0.1", &[], &format!("{CONTROLLERS},{more}")).await
    }

    /// Like [`Self::start`], with the API server's IP address and the list of controllers.
    async fn start_at(address: &str, flags: &[&str], controllers: &str) -> Result<Self> {
        let this = Self::connect(Arc::new(Servers::prepare(address, flags)?)).await?;
        this.start_api_server().await?;

        let flags = [
            format!("--kubeconfig={}", this.kubeconfig().display()),
            format!("--root-ca-file={}", this.ca().display()),
            format!("--service-account-private-key-file={}/accounts.key", this.dir().display()),
            format!("--controllers={controllers}"),
            "--leader-elect=false".into(),
            "--secure-port=0".into(),
            "--kube-api-qps=500".into(),
            "--kube-api-burst=500".into(),
        ];
        *lock(&this.servers.controllers) = Some(launch(this.dir(), "kube-controller-manager", &flags)?);
        this.await_ready("kube-controller-manager", "/api/v1/namespaces/default/serviceaccounts/default")
            .await?;
        Ok(this)
    }

    async fn connect(servers: Arc<Servers>) -> Result<Self> {
        let file = Kubeconfig::read_from(servers.dir.path().join("kubeconfig"))?;
        let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
        config.proxy_url = None;
        config.default_retry = false;
        Ok(Self { servers, admin: config.try_into()? })
    }

    /// Kills the API server. Only for a control plane from [`Self::start`].
    pub fn stop_api_server(&self) {
        lock(&self.servers.api_server).take();
    }

    /// Starts the API server at the same address, and waits until it is ready.
    ///
    /// # Errors
    /// It does not become ready.
    pub async fn start_api_server(&self) -> Result<()> {
        let process = launch(self.dir(), "kube-apiserver", &self.servers.api_server_flags)?;
        *lock(&self.servers.api_server) = Some(process);
        self.await_ready("kube-apiserver", "/readyz").await
    }

    /// Waits until `path` can be read, which shows that `program` works.
    async fn await_ready(&self, program: &str, path: &str) -> Result<()> {
        let until = Instant::now() + START_WITHIN;
        while self.send(Method::GET, path, None).await.is_err() {
            if Instant::now() > until {
                let log = fs::read_to_string(self.dir().join(format!("{program}.log")))?;
                let last: Vec<&str> = log.lines().rev().take(20).collect();
                bail!("{program} is not ready. Its log, from the end:\n{}", last.join("\n"));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    /// `https://ADDRESS:PORT`: the API server, and the issuer of its tokens.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.servers.url
    }

    /// The PEM file of the API server's CA.
    #[must_use]
    pub fn ca(&self) -> PathBuf {
        self.dir().join(pki::CA_CERTIFICATE_FILE)
    }

    /// The directory of kubectl and helm.
    #[must_use]
    pub fn bin_dir() -> PathBuf {
        program("")
    }

    /// The kubeconfig of an administrator.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir().join("kubeconfig")
    }

    fn dir(&self) -> &Path {
        self.servers.dir.path()
    }

    /// Writes a kubeconfig with this `user`, such as `{"token": …}`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_kubeconfig(&self, file: &Path, user: &Value) -> Result<()> {
        write_kubeconfig(file, self.url(), &self.ca(), user)
    }

    /// Reads an object or a list. `None` if it does not exist.
    ///
    /// # Errors
    /// The request fails.
    pub async fn get(&self, path: &str) -> Result<Option<Value>> {
        match self.send(Method::GET, path, None).await {
            Ok(text) => Ok(Some(serde_json::from_str(&text)?)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates an object in the collection `path`, and returns it.
    ///
    /// # Errors
    /// The request fails.
    pub async fn post(&self, path: &str, object: &Value) -> Result<Value> {
        Ok(serde_json::from_str(&self.send(Method::POST, path, Some(object)).await?)?)
    }

    /// Applies a JSON merge patch, and returns the object.
    ///
    /// # Errors
    /// The request fails.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value> {
        Ok(serde_json::from_str(&self.send(Method::PATCH, path, Some(patch)).await?)?)
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// The request fails.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.send(Method::DELETE, path, None).await?;
        Ok(())
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> kube::Result<String> {
        let media_type =
            if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(method).uri(path).header("content-type", media_type);
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        self.admin.request_text(request.body(body).map_err(kube::Error::HttpError)?).await
    }

    /// Creates a namespace, and waits for its service account `default`.
    ///
    /// # Errors
    /// A request fails.
    pub async fn create_namespace(&self, name: &str, labels: &[(&str, &str)]) -> Result<()> {
        let labels: Value = labels.iter().copied().collect();
        self.post("/api/v1/namespaces", &json!({"metadata": {"name": name, "labels": labels}})).await?;

        let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
        eventually(&account, || async { self.get(&account).await.ok()? }).await?;
        Ok(())
    }

    /// Requests a token of a service account, for at least 600 seconds. Without `audiences` it is
    /// for the API server.
    ///
    /// # Errors
    /// The request fails.
    pub async fn token(
        &self,
        namespace: &str,
        account: &str,
        audiences: &[&str],
        seconds: u64,
    ) -> Result<String> {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let request = json!({"spec": {"audiences": audiences, "expirationSeconds": seconds}});
        let answer = self.post(&path, &request).await?;
        Ok(answer["status"]["token"].as_str().context("the answer has no token")?.to_owned())
    }

    /// Lets clients without a token read the issuer's discovery document and keys.
    ///
    /// # Errors
    /// kubectl fails.
    pub async fn open_issuer_discovery(&self) -> Result<()> {
        let role = "--clusterrole=system:service-account-issuer-discovery";
        let create = ["create", "clusterrolebinding", "discovery", role, "--group=system:unauthenticated"];
        let ran = self.kubectl(&create).await?;
        ensure!(ran.code == Exit::Success || ran.err.contains("already exists"), "{ran:?}");
        Ok(())
    }

    /// The requests of `system:serviceaccount:NAMESPACE:NAME` so far, with open watches.
    #[must_use]
    pub fn requests_of(&self, user: &str) -> Vec<ApiRequest> {
        let log = fs::read_to_string(self.dir().join("audit.log")).unwrap_or_default();
        let lines = log.lines().filter(|line| line.contains(user));
        let request = |line: &str| {
            let event: Value = serde_json::from_str(line).ok()?;
            let verb = event["verb"].as_str()?.to_owned();
            let stage = if verb == "watch" { "ResponseStarted" } else { "ResponseComplete" };
            let request = ApiRequest {
                verb,
                uri: event["requestURI"].as_str()?.to_owned(),
                code: event["responseStatus"]["code"].as_u64()?,
            };
            (event["user"]["username"] == user && event["stage"] == stage).then_some(request)
        };
        lines.filter_map(request).collect()
    }
}

impl Servers {
    /// Writes keys and configuration, and starts etcd.
    fn prepare(address: &str, more_flags: &[&str]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pi-e2e-kubernetes-").tempdir()?;
        let port = reserve_address()?.parse::<SocketAddr>()?.port();
        let url = format!("https://{address}:{port}");
        write_files(dir.path(), address, &url)?;

        let at = dir.path().display();
        let etcd_url = format!("http://{}", reserve_address()?);
        let peer_url = format!("http://{}", reserve_address()?);
        let etcd_flags = [
            format!("--data-dir={at}/etcd"),
            format!("--listen-client-urls={etcd_url}"),
            format!("--advertise-client-urls={etcd_url}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster=default={peer_url}"),
            "--unsafe-no-fsync".into(),
        ];
        let etcd = launch(dir.path(), "etcd", &etcd_flags)?;

        let mut api_server_flags = vec![
            format!("--etcd-servers={etcd_url}"),
            format!("--secure-port={port}"),
            format!("--tls-cert-file={at}/server.crt"),
            format!("--tls-private-key-file={at}/server.key"),
            format!("--token-auth-file={at}/tokens.csv"),
            format!("--service-account-issuer={url}"),
            format!("--service-account-jwks-uri={url}/openid/v1/jwks"),
            format!("--service-account-key-file={at}/accounts.key"),
            format!("--service-account-signing-key-file={at}/accounts.key"),
            format!("--audit-policy-file={at}/audit-policy.json"),
            format!("--audit-log-path={at}/audit.log"),
            format!("--bind-address={address}"),
            format!("--advertise-address={address}"),
            format!("--service-cluster-ip-range={}", workloads::SERVICE_RANGE),
            "--endpoint-reconciler-type=none".into(),
            "--authorization-mode=Node,RBAC".into(),
            "--enable-admission-plugins=NodeRestriction".into(),
        ];
        api_server_flags.extend(more_flags.iter().map(|flag| (*flag).to_owned()));
        let (controllers, api_server) = (Mutex::default(), Mutex::default());
        Ok(Self { controllers, api_server, _etcd: etcd, api_server_flags, url, dir })
    }
}

/// Writes what the API server and its administrator need.
fn write_files(dir: &Path, address: &str, url: &str) -> Result<()> {
    // The certificate's `pi://` identity grants nothing: no node or gateway trusts this CA.
    let now = SystemTime::now();
    let ca = pki::create_ca(dir, &"kubernetes".parse()?, now)?;
    let identity = "pi://kubernetes/gateway/api-server".parse()?;
    let names =
        [address, "localhost", "kubernetes.default.svc", workloads::API_SERVICE_ADDRESS].map(str::to_owned);
    pki::issue(&ca, &identity, &names, pki::Validity::days(now, 1))?.write(dir, "server")?;

    // Most clusters sign their tokens with RSA.
    run(Command::new("openssl").args(["genrsa", "-out", "accounts.key", "2048"]).current_dir(dir))?;

    let users =
        format!("{ADMIN_TOKEN},admin,1,system:masters\n{NODE_TOKEN},system:node:node,2,system:nodes\n");
    fs::write(dir.join("tokens.csv"), users)?;
    write_kubeconfig(&dir.join("kubeconfig"), url, ca.certificate_path(), &json!({"token": ADMIN_TOKEN}))?;

    let policy = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}],
    });
    Ok(fs::write(dir.join("audit-policy.json"), policy.to_string())?)
}

fn write_kubeconfig(file: &Path, url: &str, ca: &Path, user: &Value) -> Result<()> {
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": ca}}],
        "users": [{"name": "test", "user": user}],
    });
    Ok(fs::write(file, config.to_string())?)
}

/// The path of one of the installed programs.
fn program(name: &str) -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    variable("PI_KUBERNETES_BIN").unwrap_or_else(|| cache.unwrap_or_default().join(INSTALLED)).join(name)
}

/// Starts an installed program, with its log in `dir`.
fn launch(dir: &Path, name: &str, flags: &[String]) -> Result<Supervised> {
    Supervised::start(&dir.join(format!("{name}.log")), &program(name), flags)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
