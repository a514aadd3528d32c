//! Kubernetes Secrets: one kube-apiserver in front of three etcd members with TLS.
//!
//! Secrets are encrypted at rest and requests are audited. Each tenant has a namespace, and a token
//! that RBAC limits to the Secrets in it.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use prost::Message;
use serde_json::json;
use tonic::transport::Channel;
use uuid::Uuid;

use super::etcd::{Etcd, Protection};
use super::process::{Process, wait_for};
use super::programs::{API_SERVER, Programs};
use super::rest::{self, Caller};
use super::{ATTEMPT_TIMEOUT, CONCURRENT_TENANTS, Certificates};
use crate::args::{Api, Service};
use crate::connect;
use crate::target::{self, Name, Target, tenant};

/// Generated from `proto/kubernetes.proto`.
mod pb {
    tonic::include_proto!("kubernetes");
}

/// The encoding that Kubernetes' own components use. It costs the API server less than JSON.
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The first bytes of every object in that encoding.
const MAGIC: &[u8] = b"k8s\0";
/// The key of the payload in a Secret's data.
const PAYLOAD_KEY: &str = ".dockerconfigjson";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// The name of the tenants' role and of its bindings.
const ROLE: &str = "secrets";

/// A running API server and its etcd.
pub struct Kubernetes {
    pub api_server: Process,
    pub etcd: Etcd,
    dir: PathBuf,
    ca: PathBuf,
    admin_token: String,
}

impl Kubernetes {
    pub async fn start(programs: &Programs, dir: &Path, tls: &Certificates, tenants: usize) -> Result<Self> {
        let etcd = Etcd::start(programs, dir, Protection::Tls(tls)).await?;

        let new_token = || Uuid::new_v4().to_string();
        let admin_token = new_token();
        let tokens: Vec<String> = std::iter::repeat_with(new_token).take(tenants).collect();
        rest::write_tokens(dir, &tokens)?;

        let home = dir.join("api-server");
        write_files(&home, &admin_token, &tokens)?;
        let address = pi_dev::reserve_address()?;
        let flags = flags(&address, &etcd.service().endpoints, tls);
        let api_server = Process::start(programs.path(&API_SERVER)?, flags, home, address)?;

        let kubernetes = Self { api_server, etcd, dir: dir.to_owned(), ca: tls.ca.clone(), admin_token };
        let channel = kubernetes.await_ready(&kubernetes.admin_token).await?;
        create_tenants(Caller::json(&channel, &kubernetes.admin_token), tenants).await?;
        kubernetes.await_rbac(Caller::json(&channel, &tokens[0])).await?;
        Ok(kubernetes)
    }

    pub fn service(&self) -> Service {
        Service {
            api: Api::Kubernetes,
            endpoints: vec![self.api_server.address.clone()],
            ca: Some(self.ca.clone()),
            keys: Some(self.dir.clone()),
            users: false,
        }
    }

    /// Writes the kubeconfig of an administrator who reaches the API server at `address`.
    pub fn write_kubeconfig(&self, address: &str) -> Result<PathBuf> {
        let cluster = json!({"server": format!("https://{address}"), "certificate-authority": self.ca});
        let config = json!({
            "clusters": [{"name": "bench", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self.admin_token}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "admin"}}],
            "current-context": "bench",
        });
        let path = self.dir.join("kubeconfig");
        fs::write(&path, config.to_string())?;
        Ok(path)
    }

    async fn await_ready(&self, token: &str) -> Result<Channel> {
        wait_for("kube-apiserver to be ready", std::slice::from_ref(&self.api_server), async || {
            let channel = connect::channel(&self.api_server.address, Some(&self.ca), ATTEMPT_TIMEOUT).await?;
            Caller::json(&channel, token).get("/readyz").await?.success()?;
            Ok(channel)
        })
        .await
    }

    /// Waits until the first tenant's role binding applies, and checks that it limits the tenant.
    async fn await_rbac(&self, first: Caller<'_>) -> Result<()> {
        let own = async || first.get(&path(&Name::prepared(0))).await?.require(StatusCode::NOT_FOUND);
        wait_for("the role bindings to apply", std::slice::from_ref(&self.api_server), own).await?;

        let foreign = first.get(&path(&Name::prepared(1))).await?.require(StatusCode::FORBIDDEN);
        foreign.context("a tenant's read of another tenant's secret was not refused")
    }
}

/// Writes the files that [`flags`] names.
fn write_files(dir: &Path, admin_token: &str, tokens: &[String]) -> Result<()> {
    let mut users = vec![format!("{admin_token},admin,admin,system:masters")];
    users.extend(
        tokens.iter().enumerate().map(|(number, token)| format!("{token},{},{number}", tenant(number))),
    );

    let key = BASE64_STANDARD.encode([Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat());
    let encryption = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{
            "resources": ["secrets"],
            "providers": [{"aesgcm": {"keys": [{"name": "bench", "secret": key}]}}],
        }],
    });

    // One record for each request for a Secret, without its payload.
    let audit = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [{"level": "Metadata", "resources": [{"group": "", "resources": ["secrets"]}]}],
    });

    fs::create_dir_all(dir)?;
    fs::write(dir.join("tokens.csv"), users.join("\n"))?;
    fs::write(dir.join("encryption.json"), encryption.to_string())?;
    Ok(fs::write(dir.join("audit-policy.json"), audit.to_string())?)
}

fn flags(address: &str, etcd: &[String], tls: &Certificates) -> Vec<String> {
    let certificate = tls.own.certificate.display();
    let key = tls.own.key.display();
    vec![
        "--bind-address=127.0.0.1".into(),
        "--advertise-address=127.0.0.1".into(),
        format!("--secure-port={}", address.rsplit(':').next().unwrap_or_default()),
        format!("--tls-cert-file={certificate}"),
        format!("--tls-private-key-file={key}"),
        format!("--etcd-servers=https://{}", etcd.join(",https://")),
        format!("--etcd-cafile={}", tls.ca.display()),
        "--token-auth-file=tokens.csv".into(),
        "--authorization-mode=RBAC".into(),
        "--encryption-provider-config=encryption.json".into(),
        "--audit-policy-file=audit-policy.json".into(),
        "--audit-log-path=audit.log".into(),
        // No request is queued or refused because of a limit.
        "--enable-priority-and-fairness=false".into(),
        "--max-requests-inflight=0".into(),
        "--max-mutating-requests-inflight=0".into(),
        "--http2-max-streams-per-connection=1024".into(),
        // The API server needs these to start. The benchmark has no service accounts or services.
        format!("--service-account-issuer=https://{address}"),
        format!("--service-account-key-file={certificate}"),
        format!("--service-account-signing-key-file={key}"),
        "--service-cluster-ip-range=10.96.0.0/24".into(),
        "--endpoint-reconciler-type=none".into(),
    ]
}

/// Creates a namespace for each tenant, and lets the tenant create and read Secrets in it.
async fn create_tenants(admin: Caller<'_>, tenants: usize) -> Result<()> {
    let rule = json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["create", "get"]});
    admin
        .post_json(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": ROLE}, "rules": [rule]}))
        .await?;

    let create = async |number| {
        let name = tenant(number);
        admin.post_json("/api/v1/namespaces", &json!({"metadata": {"name": name}})).await?;
        let binding = json!({
            "metadata": {"name": ROLE},
            "roleRef": {"kind": "ClusterRole", "name": ROLE},
            "subjects": [{"kind": "User", "name": name}],
        });
        admin.post_json(&format!("{RBAC}/namespaces/{name}/rolebindings"), &binding).await?;
        anyhow::Ok(())
    };

    // Bindings apply in the order of their creation, so the first tenant's shows that all apply.
    stream::iter((1..tenants).map(&create)).buffer_unordered(CONCURRENT_TENANTS).try_collect::<()>().await?;
    create(0).await
}

fn collection(name: &Name) -> String {
    format!("/api/v1/namespaces/{}/secrets", tenant(name.tenant))
}

fn path(name: &Name) -> String {
    format!("{}/{}", collection(name), name.name)
}

/// A client of the Secrets API.
pub struct Client {
    channels: Vec<Channel>,
    tokens: Vec<String>,
    payload: Vec<u8>,
}

impl Client {
    pub fn new(service: &Service, channels: Vec<Channel>) -> Result<Self> {
        Ok(Self { channels, tokens: rest::read_tokens(service)?, payload: target::payload()? })
    }

    fn caller(&self, connection: usize, name: &Name) -> Caller<'_> {
        Caller { media_type: PROTOBUF, ..Caller::json(&self.channels[connection], &self.tokens[name.tenant]) }
    }
}

impl Target for Client {
    async fn create(&self, connection: usize, name: Name) -> Result<()> {
        let secret = pb::Secret {
            metadata: Some(pb::ObjectMeta { name: name.name.clone() }),
            data: [(PAYLOAD_KEY.to_owned(), self.payload.clone())].into(),
            r#type: "kubernetes.io/dockerconfigjson".to_owned(),
        };
        let type_meta = pb::TypeMeta { api_version: "v1".to_owned(), kind: "Secret".to_owned() };
        let mut body = MAGIC.to_vec();
        pb::Unknown { type_meta: Some(type_meta), raw: secret.encode_to_vec() }.encode(&mut body)?;

        self.caller(connection, &name).post(&collection(&name), body).await?.success()?;
        Ok(())
    }

    async fn access(&self, connection: usize, name: Name) -> Result<()> {
        // Without a `resourceVersion`, the API server reads from etcd, linearizably.
        let body = self.caller(connection, &name).get(&path(&name)).await?.success()?;

        let envelope =
            pb::Unknown::decode(body.strip_prefix(MAGIC).context("the response is not protobuf")?)?;
        let secret = pb::Secret::decode(envelope.raw.as_slice())?;
        ensure!(
            secret.data.get(PAYLOAD_KEY) == Some(&self.payload),
            "the payload read is not the one written"
        );
        Ok(())
    }
}
