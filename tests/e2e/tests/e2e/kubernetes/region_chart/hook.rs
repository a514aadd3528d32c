//! The chart's hook, with the variables and permissions that the chart gives it. The API server
//! and the region's servers are real. The test takes the place of the kubelet.

mod job;
mod refusals;

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::time::Duration;

use pi_e2e::helm::US_GATEWAY;
use pi_e2e::{CommandOutput, ControlPlane, Exit, Releases, Sandbox, US, assert_has, eventually, in_sandbox};
use serde_json::{Value, json};

use super::chart;

/// Where a pod finds its service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const PODS: &str = "/api/v1/namespaces/pi/pods";

/// A region of the nodes 1, 2 and 3, and its objects in Kubernetes.
struct Site {
    region: Releases,
    kube: ControlPlane,
    /// The chart's value `image`.
    image: &'static str,
}

impl Site {
    /// A serving region.
    async fn new(sandbox: &Sandbox) -> Self {
        let mut this = Self::without_servers(sandbox).await;
        this.region.roll_out(US).await;
        this.region.ok("pi cluster form -f cluster.toml --tenant acme").await;
        this.mount_credential().await;
        this
    }

    /// A region whose leader the Jobs cannot ask, because they have no credential.
    async fn without_servers(sandbox: &Sandbox) -> Self {
        let kube = ControlPlane::start(&[]).await.unwrap();
        kube.create_namespace("pi", &[]).await.unwrap();

        let region = Releases::in_sandbox(sandbox);
        let mut hosts = OpenOptions::new().append(true).open("/etc/hosts").unwrap();
        writeln!(hosts, "127.0.1.100 pi-gateway.pi.svc").unwrap();
        region.write_file(&[(US, &[1, 2, 3])]);
        region.ok("pi-region generate cluster.toml --new").await;
        fs::create_dir(region.path("job")).unwrap();

        let this = Self { region, kube, image: "localhost/pi:1" };
        this.apply("nodes.yaml", "").await;
        this
    }

    async fn mount_credential(&self) {
        fs::write(self.region.path("job/config"), &self.region.secrets(US)["pi-rollout"]["config"]).unwrap();
        self.region.ok("chmod 0600 job/config").await;
    }

    /// Creates the claim that a node's StatefulSet leaves behind.
    async fn create_claim(&self, id: u64) {
        let claim = json!({
            "metadata": {"name": format!("data-pi-node-{id}-0"), "labels": {"secrets.pi/node": id.to_string()}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        self.kube.post("/api/v1/namespaces/pi/persistentvolumeclaims", &claim).await.unwrap();
    }

    /// Writes the cluster file with these ids, and generates the values.
    async fn generate(&self, nodes: &[u64], removed: &[u64], options: &str) -> String {
        self.region.write_file(&[(US, nodes)]);
        self.region.edit("kubernetes.namespace", &format!("removed = {removed:?}\nkubernetes.namespace"));
        self.region.ok(&format!("pi-region generate cluster.toml {options}")).await
    }

    async fn kubectl(&self, line: &str) -> CommandOutput {
        self.kube.kubectl(&Vec::from_iter(line.split(' ').chain(["-n", "pi"]))).await.unwrap()
    }

    /// Applies one of the chart's templates. `hold` has ids with commas, or is empty.
    async fn apply(&self, template: &str, hold: &str) {
        let values = self.region.path("us-central1/values.yaml").display().to_string();
        let (template, hold) = (format!("-s=templates/{template}"), format!("--set-json=hold=[{hold}]"));
        let image = format!("--set=backup.enabled=false,image={}", self.image);
        let render = ["template", "pi", &chart(), "-n=pi", "-f", &values, &image];
        let rendered =
            self.kube.helm(&[&render[..], &[&template, &hold]].concat()).await.unwrap().succeeded();

        // Helm deletes a hook before it creates another one of the same name.
        if let Some(job) = rendered.split_whitespace().find(|word| word.starts_with("pi-check-")) {
            self.kubectl(&format!("delete job {job} --ignore-not-found")).await.succeeded();
        }

        let file = self.region.path("rendered.yaml");
        fs::write(&file, rendered).unwrap();
        self.kubectl(&format!("apply -f {}", file.display())).await.succeeded();
    }

    /// Replaces the node's pod with one from its StatefulSet. `ready` is the condition's status.
    async fn start_pod(&self, id: u64, ready: &str) {
        let name = format!("pi-node-{id}-0");
        self.kubectl(&format!("delete pod {name} --ignore-not-found")).await.succeeded();

        let set = format!("/apis/apps/v1/namespaces/pi/statefulsets/pi-node-{id}");
        let mut set = self.kube.get(&set).await.unwrap().unwrap();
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
    async fn check(&self, hold: &str) -> CommandOutput {
        // The Job deletes only older objects, and Kubernetes records whole seconds.
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.apply("hook.yaml", hold).await;

        let may_delete = if hold.is_empty() { "no\n" } else { "yes\n" };
        let has_its_role = || async {
            let asked = self.kubectl("auth can-i delete statefulsets --as=system:serviceaccount:pi:pi-check");
            (asked.await.out == may_delete).then_some(())
        };
        eventually("only a held release may delete nodes", has_its_role).await.unwrap();

        self.region.run(&format!("{} --check", self.command_of("pi-check").await)).await
    }

    /// Writes the files of the latest Job of this `app`, and returns its command without options.
    async fn command_of(&self, app: &str) -> String {
        fs::create_dir_all(ACCOUNT).unwrap();
        fs::copy(self.kube.ca(), format!("{ACCOUNT}/ca.crt")).unwrap();
        fs::write(format!("{ACCOUNT}/namespace"), "pi").unwrap();
        let token = self.kube.token("pi", app, &[], 3600).await.unwrap();
        fs::write(format!("{ACCOUNT}/token"), token).unwrap();

        let jobs = self.kube.get("/apis/batch/v1/namespaces/pi/jobs").await.unwrap().unwrap();
        let jobs =
            jobs["items"].as_array().unwrap().iter().filter(|it| it["metadata"]["labels"]["app"] == app);
        let latest = jobs.max_by_key(|job| job["metadata"]["creationTimestamp"].as_str()).unwrap();
        let pod = &latest["spec"]["template"];
        let file = pod["metadata"]["annotations"]["secrets.pi/config"].as_str().unwrap();
        fs::write(self.region.path("job/cluster.toml"), file).unwrap();

        let port = self.kube.url().rsplit(':').next().unwrap();
        let variables = variables_of(pod).replace("/etc/pi", "job");
        let in_cluster = format!("KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT={port}");
        format!("{variables} {in_cluster} pi cluster rollout -f job/cluster.toml")
    }

    /// Asserts that the hook refuses the values with these words, and deletes no node.
    async fn assert_refused(&self, hold: &str, words: &[&str]) {
        let before = self.deployed().await;
        let ran = self.check(hold).await;
        assert_has(&ran.exits(Exit::Error).err, words);
        assert_eq!(self.deployed().await, before);
    }

    /// The names of the StatefulSets, and then those of the Services.
    async fn deployed(&self) -> String {
        self.kubectl("get statefulsets,services -o jsonpath={.items[*].metadata.name}").await.succeeded()
    }

    /// Runs `pi-region` with the variables and the configuration of a node's pod.
    async fn exec_in_pod(&self, id: u64, arguments: &str) -> CommandOutput {
        let pod = self.kube.get(&format!("{PODS}/pi-node-{id}-0")).await.unwrap().unwrap();
        let config = self.region.config_of(US, id);
        self.region.run(&format!("{} pi-region {arguments} --config {config:?}", variables_of(&pod))).await
    }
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_release_stops_the_old_nodes_only_for_a_restore_or_a_recovery() {
    in_sandbox(async |sandbox| {
        let mut site = Site::new(sandbox).await;
        site.region.store(US_GATEWAY, "", "first-password").await;
        site.region.ok("pi cluster backup --output us.pibackup").await;

        a_node_that_stays_protects_the_region(&site).await;
        restore(&mut site).await;
        an_earlier_held_file_is_refused(&site).await;
        recover(&mut site).await;
    })
    .await;
}

async fn a_node_that_stays_protects_the_region(site: &Site) {
    site.generate(&[1, 4, 5], &[2, 3], "").await;

    // The leader answers, so this is no recovery, although the pod is not ready.
    site.start_pod(1, "False").await;
    site.assert_refused("1", &["still works", "remove `hold`"]).await;

    // The region is healthy, but seems down.
    site.start_pod(1, "True").await;
    site.region.ok("pi credential disable pi-rollout").await;
    site.assert_refused("1", &["still works", "remove `hold`"]).await;
    site.generate(&[1], &[2, 3], "").await;
    site.assert_refused("1", &["still works"]).await;
    site.assert_refused("", &["nodes [2, 3]", "with the chart's value `hold`"]).await;

    site.region.ok("pi credential enable pi-rollout").await;
}

/// Replaces the serving nodes with the nodes 6, 7 and 8.
async fn restore(site: &mut Site) {
    // A failed upgrade has left node 4, and the nodes have a later seal key than `keys`.
    site.generate(&[1, 2, 3, 4], &[], "").await;
    site.apply("nodes.yaml", "").await;
    let generated = site.generate(&[6, 7, 8], &[1, 2, 3], "--backup us.pibackup").await;
    assert!(!generated.contains("warning") && generated.contains("with a new node in `hold`"), "{generated}");
    site.assert_refused("", &["only 0 of 3 voters", "with the chart's value `hold`"]).await;

    annotate_a_later_seal_key(site).await;
    site.assert_refused("", &["seal key", "with the chart's value `hold`"]).await;
    site.assert_refused("6", &["nodes [4] in neither `nodes` nor `removed`"]).await;

    site.generate(&[6, 7, 8], &[1, 2, 3, 4], "").await;
    site.check("6").await.succeeded();
    assert_eq!(site.deployed().await, "");

    site.region.stop(US);
    site.kubectl("delete pods --all").await.succeeded();
    site.apply("nodes.yaml", "6").await;
    site.start_pod(6, "True").await;
    site.region.roll_out_and_hold(US, Some(6)).await;
    assert_advises_the_chart(&site.exec_in_pod(6, "restore --alone - <us.pibackup").await.succeeded());

    let repeated = site.exec_in_pod(6, "restore --alone - <us.pibackup").await.printed();
    assert_advises_the_chart(&repeated);
    assert_has(&repeated, &["To restore another backup", "give `nodes` unused ones"]);

    site.check("").await.succeeded();
    site.apply("nodes.yaml", "").await;
    site.region.roll_out(US).await;
    site.region.ok("pi cluster apply -f cluster.toml").await;
    site.start_pod(6, "True").await;

    let printed = site.exec_in_pod(6, "recover").await.printed();
    assert!(printed.contains("-r us-central1 --hold 6") && !printed.contains("fuser"), "{printed}");
}

/// Records in the StatefulSets that the seal key of `keys` has been replaced.
async fn annotate_a_later_seal_key(site: &Site) {
    let mut stages = json!({"later": "active"});
    for id in site.region.values(US)["sealStages"].as_object().unwrap().keys() {
        stages[id] = "retired".into();
    }
    let annotations = format!("secrets.pi/seal-secret=pi-seal-later secrets.pi/seal-stages={stages}");
    site.kubectl(&format!("annotate statefulsets --all --overwrite {annotations}")).await.succeeded();
}

async fn an_earlier_held_file_is_refused(site: &Site) {
    site.generate(&[1, 2, 3], &[], "").await;
    site.assert_refused("1", &["nodes [6, 7, 8] in neither", "return to the latest"]).await;

    site.generate(&[1, 2, 3], &[6, 7, 8], "").await;
    site.assert_refused("1", &["nodes [1, 2, 3] are no members", "unused ids of 9 or more"]).await;

    // A restore onto node 9 was abandoned, so only its volume shows that the id is used.
    site.create_claim(9).await;
    site.generate(&[9], &[6, 7, 8], "").await;
    site.assert_refused("9", &["nodes [9] are no members", "unused ids of 10 or more"]).await;

    site.kubectl("label statefulsets --all --overwrite region=eu-west1").await.succeeded();
    site.assert_refused("9", &["this namespace runs region eu-west1"]).await;
    site.kubectl("label statefulsets --all --overwrite region=us-central1").await.succeeded();

    site.generate(&[6, 7, 8], &[1, 2, 3, 4], "").await;
    site.assert_refused("6", &["still works", "no scheduled backup"]).await;
}

/// Keeps only node 6, which runs without a majority.
async fn recover(site: &mut Site) {
    site.region.stop_node(US, 7);
    site.region.stop_node(US, 8);
    site.start_pod(6, "False").await;
    site.generate(&[6, 9], &[1, 2, 3, 4, 7, 8], "").await;

    // The survivor still needs its seal keys.
    annotate_a_later_seal_key(site).await;
    site.assert_refused("6", &["seal key"]).await;
    let forget = "annotate statefulsets --all secrets.pi/seal-secret- secrets.pi/seal-stages-";
    site.kubectl(forget).await.succeeded();

    site.check("6").await.succeeded();
    assert_eq!(site.deployed().await, "pi-node-6 pi-node-6");

    // A held pod is ready, but does not serve. A new namespace also lacks the Jobs' credential.
    site.apply("nodes.yaml", "6").await;
    site.start_pod(6, "True").await;
    fs::remove_file(site.region.path("job/config")).unwrap();
    site.generate(&[6], &[1, 2, 3, 4, 7, 8, 9], "").await;
    site.check("6").await.succeeded();
    assert_eq!(site.deployed().await, "pi-node-6 pi-node-6");

    site.region.stop_node(US, 6);
    assert_advises_the_chart(&site.exec_in_pod(6, "recover --accept-loss").await.succeeded());
    site.region.roll_out(US).await;
    site.region.await_password(US_GATEWAY, US, "first-password").await;
}

#[track_caller]
fn assert_advises_the_chart(printed: &str) {
    assert!(printed.contains("Remove `hold`") && !printed.contains("pi-region serve"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_voter_does_not_leave_for_a_node_that_may_no_longer_format_its_volume() {
    in_sandbox(async |sandbox| {
        let site = Site::new(sandbox).await;
        let set_time_left = async |time: &str| {
            let record = "keys/regions/us-central1/4.format-until";
            site.region.ok(&format!("date --utc --date '{time}' +%FT%TZ >{record}")).await;
        };

        // Without a removal, a late node costs nothing.
        site.generate(&[1, 2, 3, 4], &[9], "").await;
        set_time_left("-1 hour").await;
        site.generate(&[1, 2, 3, 4], &[9], "").await;
        site.check("").await.succeeded();

        for time in ["-1 hour", "+50 minutes"] {
            set_time_left(time).await;
            site.generate(&[1, 3, 4], &[2], "").await;
            let advice = "`pi-region generate cluster.toml --format us-central1/4`";
            site.assert_refused("", &["new node 4", advice]).await;
        }

        site.generate(&[1, 3, 4], &[2], "--format us-central1/4").await;
        assert_has(&site.check("").await.succeeded(), &["node/2 removed"]);

        // The values of 0.12.0 have no such times.
        set_time_left("-1 hour").await;
        site.generate(&[1, 4], &[2, 3], "").await;
        site.region.ok("sed -i /formatUntil/d us-central1/values.yaml").await;
        assert_has(&site.check("").await.succeeded(), &["node/3 removed"]);
    })
    .await;
}
