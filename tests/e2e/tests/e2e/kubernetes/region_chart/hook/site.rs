//! A region with real servers and its objects in Kubernetes, for the tests of the chart's Jobs.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::time::UNIX_EPOCH;

use pi_e2e::{CommandOutput, ControlPlane, Exit, Releases, Sandbox, US, assert_has, eventually};
use serde_json::{Value, json};

use crate::kubernetes::region_chart::fixture::chart;

/// Where a pod finds its service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const CLAIMS: &str = "/api/v1/namespaces/pi/persistentvolumeclaims";
const JOBS: &str = "/apis/batch/v1/namespaces/pi/jobs";
pub const PODS: &str = "/api/v1/namespaces/pi/pods";
const SERVICES: &str = "/api/v1/namespaces/pi/services";
const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/pi/statefulsets";

/// A control plane with the namespace `pi`, which one [`Site`] after another can use.
pub struct Kubernetes {
    kube: ControlPlane,
    /// Has the sandbox's `/etc/hosts`.
    _hosts: Releases,
}

impl Kubernetes {
    pub async fn start(sandbox: &Sandbox) -> Self {
        // That plugin gives each claim a finalizer, which no controller would remove here.
        let flags = ["--disable-admission-plugins=StorageObjectInUseProtection"];
        let kube = ControlPlane::start(&flags).await.unwrap();
        kube.create_namespace("pi", &[]).await.unwrap();

        let this = Self { kube, _hosts: Releases::in_sandbox(sandbox) };
        let mut hosts = OpenOptions::new().append(true).open("/etc/hosts").unwrap();
        writeln!(hosts, "127.0.1.100 pi-gateway.pi.svc").unwrap();
        this
    }
}

/// A region of the nodes 1, 2 and 3, and its objects in Kubernetes.
pub struct Site<'a> {
    pub region: Releases,
    pub kube: &'a ControlPlane,
    /// The chart's value `image`.
    pub image: &'static str,
}

impl<'a> Site<'a> {
    /// A serving region.
    pub async fn new(kubernetes: &'a Kubernetes) -> Self {
        let mut this = Self::without_servers(kubernetes).await;
        this.region.roll_out(US).await;
        this.region.ok("pi cluster form -f cluster.toml --tenant acme").await;
        this.mount_credential().await;
        this
    }

    /// A region whose leader the Jobs cannot ask, because they have no credential.
    pub async fn without_servers(kubernetes: &'a Kubernetes) -> Self {
        let this = Self { region: Releases::empty(), kube: &kubernetes.kube, image: "localhost/pi:1" };
        for of_earlier_site in [CLAIMS, JOBS, PODS, SERVICES, STATEFUL_SETS] {
            this.delete(of_earlier_site).await;
        }

        this.region.write_file(&[(US, &[1, 2, 3])]);
        this.region.ok("pi-region generate cluster.toml --new").await;
        fs::create_dir(this.region.path("job")).unwrap();
        this.apply("nodes.yaml", "").await;
        this
    }

    pub async fn mount_credential(&self) {
        fs::write(self.region.path("job/config"), &self.region.secrets(US)["pi-rollout"]["config"]).unwrap();
        self.region.ok("chmod 0600 job/config").await;
    }

    /// Without the credential, the hook does not wait for a region that gives no answer.
    pub fn unmount_credential(&self) {
        fs::remove_file(self.region.path("job/config")).unwrap();
    }

    /// Creates the claim that a node's StatefulSet leaves behind.
    pub async fn create_claim(&self, id: u64) {
        let claim = json!({
            "metadata": {"name": format!("data-pi-node-{id}-0"), "labels": {"secrets.pi/node": id.to_string()}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        self.kube.post(CLAIMS, &claim).await.unwrap();
    }

    /// Writes the cluster file with these ids, and generates the values.
    pub async fn generate(&self, nodes: &[u64], removed: &[u64], options: &str) -> String {
        self.region.write_file(&[(US, nodes)]);
        self.region.edit("kubernetes.namespace", &format!("removed = {removed:?}\nkubernetes.namespace"));
        self.region.ok(&format!("pi-region generate cluster.toml {options}")).await
    }

    pub async fn kubectl(&self, line: &str) -> CommandOutput {
        self.kube.kubectl(&Vec::from_iter(line.split(' ').chain(["-n", "pi"]))).await.unwrap()
    }

    /// Deletes an object if it exists, or all objects of a collection.
    async fn delete(&self, path: &str) {
        if self.kube.get(path).await.unwrap().is_some() {
            // By default, a Job would stay until the garbage collector has released its pods.
            self.kube.delete(&format!("{path}?propagationPolicy=Background")).await.unwrap();
        }
    }

    /// Renders one of the chart's templates. `hold` has ids with commas, or is empty.
    async fn render(&self, template: &str, hold: &str) -> String {
        let values = self.region.path("us-central1/values.yaml").display().to_string();
        let (template, hold) = (format!("-s=templates/{template}"), format!("--set-json=hold=[{hold}]"));
        let image = format!("--set=backup.enabled=false,image={}", self.image);
        let render = ["template", "pi", &chart(), "-n=pi", "-f", &values, &image, &template, &hold];
        ControlPlane::helm_offline(&render).await.unwrap().succeeded()
    }

    /// Applies one of the chart's templates, and returns its objects.
    pub async fn apply(&self, template: &str, hold: &str) -> Vec<Value> {
        let objects = self.kube.apply(&self.render(template, hold).await).await.unwrap();
        await_next_second().await;
        objects
    }

    /// Replaces the node's pod with one from its StatefulSet. `ready` is the condition's status.
    pub async fn start_pod(&self, id: u64, ready: &str) {
        let name = format!("pi-node-{id}-0");
        self.delete(&format!("{PODS}/{name}")).await;

        let mut set = self.kube.get(&format!("{STATEFUL_SETS}/pi-node-{id}")).await.unwrap().unwrap();
        let mut pod = set["spec"]["template"].take();
        pod["metadata"]["name"] = name.clone().into();
        if let Some(revision) = set["status"]["updateRevision"].as_str() {
            pod["metadata"]["labels"]["controller-revision-hash"] = revision.into();
        }
        pod["spec"]["volumes"].as_array_mut().unwrap().push(json!({"name": "data", "emptyDir": {}}));
        self.kube.post(PODS, &pod).await.unwrap();

        let status = json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}});
        self.kube.patch(&format!("{PODS}/{name}/status"), &status).await.unwrap();
    }

    /// Creates the hook's objects, and runs its command as its pod would.
    pub async fn check(&self, hold: &str) -> CommandOutput {
        // Helm deletes a hook before it creates another one of the same name.
        let rendered = self.render("hook.yaml", hold).await;
        let job = rendered.split_whitespace().find(|word| word.starts_with("pi-check-")).unwrap();
        self.delete(&format!("{JOBS}/{job}")).await;
        let command = self.command_of(&self.kube.apply(&rendered).await.unwrap()).await;

        let has_its_role = || async {
            (self.may("pi-check", "delete", "apps", "statefulsets").await != hold.is_empty()).then_some(())
        };
        eventually("only a held release may delete nodes", has_its_role).await.unwrap();
        self.region.run(&format!("{command} --check")).await
    }

    /// Whether a service account has a permission, as `kubectl auth can-i` reports it.
    async fn may(&self, account: &str, verb: &str, group: &str, resource: &str) -> bool {
        let review = json!({"spec": {
            "user": format!("system:serviceaccount:pi:{account}"),
            "resourceAttributes": {"namespace": "pi", "verb": verb, "group": group, "resource": resource},
        }});
        let answer = self.kube.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await;
        answer.unwrap()["status"]["allowed"] == true
    }

    /// Writes the files of the Job among `objects`, and waits until it has its permissions. Returns
    /// its command without options.
    pub async fn command_of(&self, objects: &[Value]) -> String {
        let pod = &objects.iter().find(|it| it["kind"] == "Job").unwrap()["spec"]["template"];
        let account = pod["spec"]["serviceAccountName"].as_str().unwrap();
        let has_its_role = || async { self.may(account, "list", "batch", "jobs").await.then_some(()) };
        eventually("the Job has its permissions", has_its_role).await.unwrap();

        fs::create_dir_all(ACCOUNT).unwrap();
        fs::copy(self.kube.ca(), format!("{ACCOUNT}/ca.crt")).unwrap();
        fs::write(format!("{ACCOUNT}/namespace"), "pi").unwrap();
        let token = self.kube.token("pi", account, &[], 3600).await.unwrap();
        fs::write(format!("{ACCOUNT}/token"), token).unwrap();
        let file = pod["metadata"]["annotations"]["secrets.pi/config"].as_str().unwrap();
        fs::write(self.region.path("job/cluster.toml"), file).unwrap();

        let port = self.kube.url().rsplit(':').next().unwrap();
        let variables = variables_of(pod).replace("/etc/pi", "job");
        let in_cluster = format!("KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT={port}");
        format!("{variables} {in_cluster} pi cluster rollout -f job/cluster.toml")
    }

    /// Asserts that the hook refuses the values with these words, and deletes no node.
    pub async fn assert_refused(&self, hold: &str, words: &[&str]) {
        let before = self.deployed().await;
        let ran = self.check(hold).await;
        assert_has(&ran.exits(Exit::Error).err, words);
        assert_eq!(self.deployed().await, before);
    }

    /// The names of the StatefulSets, and then those of the Services.
    pub async fn deployed(&self) -> String {
        let mut names = Vec::new();
        for collection in [STATEFUL_SETS, SERVICES] {
            let list = self.kube.get(collection).await.unwrap().unwrap();
            let items = list["items"].as_array().unwrap().iter();
            names.extend(items.map(|it| it["metadata"]["name"].as_str().unwrap().to_owned()));
        }
        names.join(" ")
    }

    /// Runs `pi-region` with the variables and the configuration of a node's pod.
    pub async fn exec_in_pod(&self, id: u64, arguments: &str) -> CommandOutput {
        let pod = self.kube.get(&format!("{PODS}/pi-node-{id}-0")).await.unwrap().unwrap();
        let config = self.region.config_of(US, id);
        self.region.run(&format!("{} pi-region {arguments} --config {config:?}", variables_of(&pod))).await
    }
}

/// Makes the present objects older than the next Job. A Job deletes only older objects, and
/// Kubernetes records whole seconds.
pub async fn await_next_second() {
    let second = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let began = second();
    eventually("the next second", || async { (second() > began).then_some(()) }).await.unwrap();
}

/// The variables of a pod's container, as assignments for a shell.
fn variables_of(pod: &Value) -> String {
    let mut assignments = Vec::new();
    for variable in pod["spec"]["containers"][0]["env"].as_array().into_iter().flatten() {
        let value = variable["value"].as_str().unwrap_or_default();
        assignments.push(format!("{}='{value}'", variable["name"].as_str().unwrap()));
    }
    assignments.join(" ")
}
