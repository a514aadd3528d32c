//! A tenant in Pi and a service account in Kubernetes for one test of `pi sync`.
//!
//! The account has only the permissions that the chart `pi-sync` grants.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_client::{CallOptions, Client, secrets};
use pi_dev::bin_dir;
use pi_e2e::files::root;
use pi_e2e::monitoring::get;
use pi_e2e::{
    ApiRequest, ControlPlane, Exit, Pi, Shared, Supervised, TestCluster, US, canary, eventually, payload,
    request, shared, tenant,
};
use serde_json::{Value, json};

pub const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

pub struct Site {
    pub kube: ControlPlane,
    pub pi: Client,
    pub operator: Pi,
    /// The name of the tenant and of the account, and the start of the namespaces' names.
    pub name: String,
    dir: tempfile::TempDir,
}

impl Site {
    /// A site on the shared cluster and the shared control plane. `None` after a skip.
    pub async fn shared() -> Option<(Shared, Site)> {
        let kube = ControlPlane::shared_or_skip().await?;
        let cluster = shared().await.unwrap();
        let site = Site::new(&cluster, kube).await;
        Some((cluster, site))
    }

    /// A site that may watch namespaces.
    pub async fn new(cluster: &TestCluster, kube: ControlPlane) -> Site {
        let site = Site::without_bindings(cluster, kube).await;
        site.grant("pi-sync-namespaces", None).await;
        site
    }

    pub async fn without_bindings(cluster: &TestCluster, kube: ControlPlane) -> Site {
        let name = tenant("sync");
        let pi = cluster.client(&name, US).await.unwrap();
        let operator = Pi::configured(cluster.dir());
        let site = Site { kube, pi, operator, name, dir: tempfile::tempdir().unwrap() };
        site.create_credential("credential", &site.name).await;

        if site.kube.get(&format!("{RBAC}/clusterroles/pi-sync-namespaces")).await.unwrap().is_none() {
            site.create_roles().await;
        }
        let account = json!({"metadata": {"name": site.name}});
        site.kube.post("/api/v1/namespaces/pi-sync/serviceaccounts", &account).await.unwrap();
        site.kube.write_kubeconfig(&site.file("kubeconfig"), &json!({"token": site.token().await})).unwrap();
        site
    }

    /// Splits the chart's ClusterRole in two, so that tests can grant the rule for namespaces apart
    /// from the others. `pi-sync-namespaces` comes last, and so shows that all exists.
    async fn create_roles(&self) {
        let chart = root().join("deploy/helm/pi-sync").display().to_string();
        let values = ["--set=image=unused", "--set=namespaces={default:*}"];
        let template =
            ["template", "pi-sync", &chart, "--show-only=templates/rbac.yaml", values[0], values[1]];
        let rendered = ControlPlane::helm_offline(&template).await.unwrap().succeeded();
        let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
        let of_chart = objects.iter().find(|object| object["kind"] == "ClusterRole").unwrap();
        let (namespaces, others): (Vec<_>, Vec<_>) = of_chart["rules"]
            .as_array()
            .unwrap()
            .iter()
            .partition(|rule| rule["resources"][0] == "namespaces");

        let role = |name: &str, rules: Vec<&Value>| json!({"apiVersion": of_chart["apiVersion"], "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules});
        let home = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "pi-sync"}});
        let items = [home, role("pi-sync", others), role("pi-sync-namespaces", namespaces)];
        self.kube.apply(&items.map(|item| item.to_string()).join("\n---\n")).await.unwrap();
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub async fn create_credential(&self, file: &str, tenant: &str) {
        self.operator.create_credential(file, tenant, "read,access", &self.file(file)).await;
    }

    pub async fn token(&self) -> String {
        self.kube.token("pi-sync", &self.name, &[], 3600).await.unwrap()
    }

    /// Grants a ClusterRole in one namespace, or in all.
    pub async fn grant(&self, role: &str, namespace: Option<&str>) {
        let binding = json!({
            "metadata": {"name": format!("{}-{role}", self.name)},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": self.name, "namespace": "pi-sync"}],
        });
        let path = match namespace {
            Some(namespace) => format!("{RBAC}/namespaces/{namespace}/rolebindings"),
            None => format!("{RBAC}/clusterrolebindings"),
        };
        self.kube.post(&path, &binding).await.unwrap();
    }

    /// Creates a namespace without a RoleBinding, and returns its name.
    pub async fn plain_namespace(&self, suffix: &str, labels: &[(&str, &str)]) -> String {
        let name = format!("{}-{suffix}", self.name);
        self.kube.create_namespace(&name, labels).await.unwrap();
        name
    }

    /// Creates a namespace with the sync's RoleBinding, and returns its name.
    pub async fn namespace(&self, suffix: &str) -> String {
        let name = self.plain_namespace(suffix, &[]).await;
        self.grant("pi-sync", Some(&name)).await;
        name
    }

    /// Starts a sync from Pi's namespace `default` to these namespaces or patterns.
    pub fn sync(&self, targets: &[&str], options: &[&str]) -> Supervised {
        self.sync_with("credential", targets, options)
    }

    /// Like [`Self::sync`], with another credential file. Each sync has a log of its own.
    pub fn sync_with(&self, credential: &str, targets: &[&str], options: &[&str]) -> Supervised {
        self.sync_by(&bin_dir().unwrap(), credential, targets, options)
    }

    /// Like [`Self::sync_with`], with the `pi` in the directory `programs`.
    pub fn sync_by(
        &self,
        programs: &Path,
        credential: &str,
        targets: &[&str],
        options: &[&str],
    ) -> Supervised {
        let mut args = vec![
            format!("--config={}", self.file(credential).display()),
            "sync".to_owned(),
            format!("--kubeconfig={}", self.file("kubeconfig").display()),
        ];
        args.extend(targets.iter().map(|target| format!("--namespaces=default:{target}")));
        args.extend(options.iter().map(|option| (*option).to_owned()));
        Supervised::start(&self.file(&tenant("log")), &programs.join("pi"), &args).unwrap()
    }

    /// The requests of all syncs of this site.
    pub fn requests(&self) -> Vec<ApiRequest> {
        self.kube.requests_of(&format!("system:serviceaccount:pi-sync:{}", self.name))
    }

    /// How many of [`Self::requests`] tried to change a Secret or an account. Conflicts do not
    /// count: they occur when the watch has not yet shown the sync its own last write.
    pub fn writes(&self) -> usize {
        let is_write = |it: &&ApiRequest| !["get", "list", "watch"].contains(&it.verb.as_str());
        self.requests()
            .iter()
            .filter(is_write)
            .filter(|it| it.code != 409 && it.uri.contains("/namespaces/") && !it.uri.contains("/events"))
            .count()
    }

    pub async fn create(&self, name: &str, password: &str) -> secrets::Secret {
        self.create_in("default", name, password).await
    }

    pub async fn create_in(&self, namespace: &str, name: &str, password: &str) -> secrets::Secret {
        let request = secrets::CreateRequest {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            payload: payload(password),
            labels: [("team".to_owned(), "web".to_owned())].into(),
            ..secrets::CreateRequest::default()
        };
        self.pi.create(request, CallOptions::default()).await.unwrap().secret.unwrap()
    }

    /// Sets a new password, and removes the label `team`.
    pub async fn update(&self, name: &str, password: &str) {
        let request = secrets::UpdateRequest {
            name: name.to_owned(),
            payload: Some(payload(password)),
            labels: Some(secrets::StringMap::default()),
            ..secrets::UpdateRequest::default()
        };
        self.pi.update(request, CallOptions::default()).await.unwrap();
    }

    pub async fn delete(&self, name: &str) {
        self.pi.delete(request::delete(name), CallOptions::default()).await.unwrap();
    }

    pub async fn secret(&self, namespace: &str, name: &str) -> Option<Value> {
        self.kube.get(&secret_path(namespace, name)).await.unwrap()
    }

    /// Creates a pull secret as another client than the sync.
    pub async fn put_secret(&self, namespace: &str, metadata: Value, password: &str) -> Value {
        let secret =
            json!({"metadata": metadata, "type": "kubernetes.io/dockerconfigjson", "data": data(password)});
        let path = format!("/api/v1/namespaces/{namespace}/secrets?fieldManager=other");
        self.kube.post(&path, &secret).await.unwrap()
    }

    /// Waits until a Secret has this password, and returns it.
    pub async fn await_copy(&self, namespace: &str, name: &str, password: &str) -> Value {
        let look = || async { self.secret(namespace, name).await.filter(|it| it["data"] == data(password)) };
        eventually(&format!("{name} in {namespace} has the password {password}"), look).await.unwrap()
    }

    pub async fn await_gone(&self, namespace: &str, name: &str) {
        let look = || async { self.secret(namespace, name).await.is_none().then_some(()) };
        eventually(&format!("{name} is gone from {namespace}"), look).await.unwrap();
    }

    /// Waits until the Secret has an Event whose message contains `text`.
    pub async fn await_event(&self, namespace: &str, name: &str, text: &str) {
        let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector=involvedObject.name={name}");
        let look = || async { self.kube.get(&path).await.unwrap()?.to_string().contains(text).then_some(()) };
        eventually(&format!("{name} has an Event with {text:?}"), look).await.unwrap();
    }

    /// Waits until the account `default` has exactly these pull secrets, in any order.
    pub async fn await_pull_secrets(&self, namespace: &str, sorted: &[&str]) {
        let look = || async {
            let account = self.kube.get(&account_path(namespace)).await.unwrap()?;
            let listed = account["imagePullSecrets"].as_array().into_iter().flatten();
            let mut names: Vec<&str> = listed.filter_map(|it| it["name"].as_str()).collect();
            names.sort_unstable();
            (names == sorted).then_some(())
        };
        eventually(&format!("the account in {namespace} has {sorted:?}"), look).await.unwrap();
    }
}

pub fn secret_path(namespace: &str, name: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/secrets/{name}")
}

pub fn account_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/serviceaccounts/default")
}

/// The `data` of a Secret with this password.
pub fn data(password: &str) -> Value {
    json!({".dockerconfigjson": STANDARD.encode(payload(password))})
}

/// Waits until the answer of the sync's monitoring port contains `text`, and returns it.
pub async fn await_monitored(address: &str, path: &str, text: &str) -> String {
    let look = || async { get(address, path).await.map(|(_, body)| body).filter(|body| body.contains(text)) };
    eventually(&format!("{path} has {text:?}"), look).await.unwrap()
}

/// Sends SIGTERM, as Kubernetes does. `pi sync` must exit with 0 and have logged no password.
pub async fn end(sync: Supervised) {
    let log = sync.output();
    assert!(!log.contains(canary::PASSWORD), "{log}");
    let ending = tokio::task::spawn_blocking(move || sync.terminate());
    let code = tokio::time::timeout(pi_e2e::PATIENCE, ending).await.unwrap().unwrap().unwrap();
    assert_eq!(code, Exit::Success, "{log}");
}
