//! A generated region for the tests of the chart, alone or with a namespace in Kubernetes.

use std::fs;
use std::ops::Deref;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_e2e::command::{program, succeed};
use pi_e2e::files::root;
use pi_e2e::{CommandOutput, ControlPlane, tenant};
use serde_json::Value;
use tempfile::TempDir;

/// The name and the content of a file.
pub type KeyFile = (String, Vec<u8>);

/// An operator's directory with the region `us-central1`. It needs no Kubernetes.
pub struct Region {
    pub namespace: String,
    dir: TempDir,
}

impl Region {
    /// A region with the nodes 1, 2 and 10, and an issuer that has files. `None` after a skip.
    pub fn new() -> Option<Self> {
        let this = Self::without_cluster_file(tenant("region"))?;
        let file = format!(
            "name = 'pi-dev'\ngateways = ['pi.example.com']\n[regions.us-central1]\nnodes = [1, 2, 10]\n\
             kubernetes.namespace = '{}'\n[[regions.us-central1.issuers]]\nname = 'own'\nkind = 'kubernetes'\n\
             url = 'https://kubernetes.invalid'\nca = 'own.crt'\ntoken_file = 'own.token'\n",
            this.namespace,
        );
        fs::write(this.path("cluster.toml"), file).unwrap();

        let ca_dir = tempfile::tempdir().unwrap();
        let ca = pi_auth::pki::create_ca(ca_dir.path(), &"issuer".parse().unwrap(), SystemTime::now());
        fs::copy(ca.unwrap().certificate_path(), this.path("own.crt")).unwrap();
        fs::write(this.path("own.token"), "the-token-of-an-issuer").unwrap();
        this.generate_files(&["--new"]);
        Some(this)
    }

    /// A directory with only the operator's own values. `None` after a skip.
    pub fn without_cluster_file(namespace: String) -> Option<Self> {
        if let Some(reason) = ControlPlane::skip_reason() {
            pi_test_report::skip(reason);
            return None;
        }

        let this = Self { namespace, dir: tempfile::tempdir().unwrap() };
        fs::write(this.path("values.yaml"), "image: localhost/pi:1\nbackup: {enabled: false}\n").unwrap();
        Some(this)
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Runs `pi-region generate`, and returns its output.
    pub fn generate_files(&self, options: &[&str]) -> String {
        succeed(program("pi-region").args(["generate", &self.path("cluster.toml")]).args(options))
    }

    /// The section `generated` of the region's values.
    pub fn generated(&self) -> Value {
        let text = fs::read_to_string(self.path("us-central1/values.yaml")).unwrap();
        serde_saphyr::from_str::<Value>(&text).unwrap()["generated"].take()
    }

    /// The objects of the region's `secrets.yaml`.
    pub fn secrets(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.path("us-central1/secrets.yaml")).unwrap();
        serde_saphyr::from_multiple(&text).unwrap()
    }

    /// Runs `helm template` with the region's and the operator's values.
    pub async fn template(&self, options: &[&str]) -> CommandOutput {
        let usual = self.helm_arguments("template");
        ControlPlane::helm_offline(&[&usual.each_ref().map(String::as_str), options].concat()).await.unwrap()
    }

    /// The objects that [`Self::template`] renders.
    pub async fn objects(&self, options: &[&str]) -> Vec<Value> {
        serde_saphyr::from_multiple(&self.template(options).await.succeeded()).unwrap()
    }

    /// The pod template of node 1, as [`Self::template`] renders it.
    pub async fn rendered_first_node(&self, options: &[&str]) -> Value {
        find(&self.objects(options).await, "StatefulSet", "pi-node-1")["spec"]["template"].clone()
    }

    fn helm_arguments(&self, verb: &str) -> [String; 6] {
        [
            verb.to_owned(),
            "pi".to_owned(),
            chart(),
            format!("--namespace={}", self.namespace),
            format!("--values={}", self.path("us-central1/values.yaml")),
            format!("--values={}", self.path("values.yaml")),
        ]
    }
}

/// A [`Region`] whose Secrets are in a namespace of its own, on the shared control plane.
pub struct Release {
    pub kube: ControlPlane,
    region: Region,
}

impl Deref for Release {
    type Target = Region;

    fn deref(&self) -> &Region {
        &self.region
    }
}

impl Release {
    /// `None` after a skip.
    pub async fn new() -> Option<Self> {
        let kube = ControlPlane::shared_or_skip().await?;
        Some(Self::of(Region::new()?, kube).await)
    }

    pub async fn of(region: Region, kube: ControlPlane) -> Self {
        let levels = ["enforce", "warn"].map(|mode| format!("pod-security.kubernetes.io/{mode}"));
        let labels = [(&*levels[0], "restricted"), (&*levels[1], "restricted")];
        kube.create_namespace(&region.namespace, &labels).await.unwrap();

        let this = Self { kube, region };
        this.apply_secrets().await;
        this
    }

    /// Generates the files, and applies the Secrets. Returns the output of `pi-region generate`.
    pub async fn generate(&self, options: &[&str]) -> String {
        let printed = self.generate_files(options);
        self.apply_secrets().await;
        printed
    }

    pub async fn apply_secrets(&self) {
        self.kube.apply(&fs::read_to_string(self.path("us-central1/secrets.yaml")).unwrap()).await.unwrap();
    }

    /// Applies a file with kubectl. A warning fails, because PodSecurity only warns of a controller
    /// whose pods it would refuse.
    pub async fn apply(&self, file: &str, dry_run: &str) {
        let apply = ["apply", "--server-side", "--warnings-as-errors", dry_run, "-f", file];
        self.kube.kubectl(&apply).await.unwrap().succeeded();
    }

    /// Runs `helm install` or `helm upgrade` with the region's and the operator's values.
    pub async fn helm(&self, verb: &str, options: &[&str]) -> CommandOutput {
        let usual = self.helm_arguments(verb);
        let usual = usual.each_ref().map(String::as_str);
        self.kube.helm(&[&usual, options, &[ControlPlane::HELM_WITHOUT_SCHEMAS]].concat()).await.unwrap()
    }

    pub async fn get(&self, group: &str, name: &str) -> Value {
        let path = format!("/{group}/namespaces/{}/{name}", self.namespace);
        self.kube.get(&path).await.unwrap().unwrap_or_else(|| panic!("{path} does not exist"))
    }

    /// The pod template of node 1.
    pub async fn first_node(&self) -> Value {
        self.get("apis/apps/v1", "statefulsets/pi-node-1").await["spec"]["template"].take()
    }

    /// The files that a pod gets from the namespace's Secrets.
    pub async fn keys_of(&self, pod: &Value) -> Vec<KeyFile> {
        keys_in(pod, self.get("api/v1", "secrets").await["items"].as_array().unwrap())
    }
}

/// The directory of the chart.
pub fn chart() -> String {
    root().join("deploy/helm/pi-secrets").display().to_string()
}

#[track_caller]
pub fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = objects.iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
}

/// The files that a pod gets from these Secrets.
pub fn keys_in(pod: &Value, secrets: &[Value]) -> Vec<KeyFile> {
    let sources = pod["spec"]["volumes"][0]["projected"]["sources"].as_array().unwrap();
    let names = sources.iter().filter_map(|source| source["secret"]["name"].as_str());
    let secret = |name: &str| secrets.iter().find(|it| it["metadata"]["name"] == name).expect(name);
    names.map(secret).flat_map(decoded).collect()
}

/// The files of a Secret.
pub fn decoded(secret: &Value) -> Vec<KeyFile> {
    let data = secret["data"].as_object().unwrap().iter();
    data.map(|(name, text)| (name.clone(), BASE64.decode(text.as_str().unwrap()).unwrap())).collect()
}
