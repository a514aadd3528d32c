//! The Helm chart `pi-secrets` against a real API server, and the commands of its pods.
//! `cargo xtask chart` runs it on a cluster with a kubelet.

mod alerts;
mod backup;
mod hook;
mod outdated;
mod regions;

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_e2e::command::{execute, program, succeed};
use pi_e2e::files::{read, root};
use pi_e2e::released::Directories;
use pi_e2e::{CommandOutput, ControlPlane, Exit, Supervised, tenant};
use pi_test_support::disk::Disk;
use serde_json::{Value, json};

/// A backup of region `us-central1` of the cluster `pi-dev`.
const BACKUP: &str = "tests/e2e/fixtures/0.3.0/us-central1.pibackup";

/// A generated region whose Secrets are in a namespace of its own.
struct Release {
    kube: ControlPlane,
    namespace: String,
    dir: tempfile::TempDir,
}

impl Release {
    async fn new() -> Option<Self> {
        let kube = ControlPlane::shared_or_skip().await?;
        let namespace = tenant("region");
        let levels = ["enforce", "warn"].map(|mode| format!("pod-security.kubernetes.io/{mode}"));
        let labels = [(&*levels[0], "restricted"), (&*levels[1], "restricted")];
        kube.create_namespace(&namespace, &labels).await.unwrap();

        let this = Self { kube, namespace, dir: tempfile::tempdir().unwrap() };
        let file = format!(
            "name = 'pi-dev'\ngateways = ['pi.example.com']\n[regions.us-central1]\nnodes = [1, 2, 10]\n\
             kubernetes.namespace = '{}'\n[[regions.us-central1.issuers]]\nname = 'own'\nkind = 'kubernetes'\n\
             url = '{}'\nca = 'own.crt'\ntoken_file = 'own.token'\n",
            this.namespace,
            this.kube.url()
        );
        fs::write(this.path("cluster.toml"), file).unwrap();
        fs::write(this.path("values.yaml"), "image: localhost/pi:1\nbackup: {enabled: false}\n").unwrap();
        fs::copy(this.kube.ca(), this.path("own.crt")).unwrap();
        fs::write(this.path("own.token"), "the-token-of-an-issuer").unwrap();
        this.generate(&["--new"]).await;
        Some(this)
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    async fn generate(&self, options: &[&str]) -> String {
        let generated =
            succeed(program("pi-region").args(["generate", &self.path("cluster.toml")]).args(options));
        self.apply(&self.path("us-central1/secrets.yaml"), "--dry-run=none").await;
        generated
    }

    /// PodSecurity only warns of a controller whose pods it would refuse.
    async fn apply(&self, file: &str, dry_run: &str) {
        let apply = ["apply", "--server-side", "--warnings-as-errors", dry_run, "-f", file];
        self.kube.kubectl(&apply).await.unwrap().succeeded();
    }

    async fn helm(&self, verb: &str, options: &[&str]) -> CommandOutput {
        let values = self.path("us-central1/values.yaml");
        let chart = chart();
        let usual =
            [verb, "pi", &chart, "-n", &self.namespace, "-f", &values, "-f", &self.path("values.yaml")];
        self.kube.helm(&[&usual, options].concat()).await.unwrap()
    }

    async fn get(&self, group: &str, name: &str) -> Value {
        let path = format!("/{group}/namespaces/{}/{name}", self.namespace);
        self.kube.get(&path).await.unwrap().unwrap_or_else(|| panic!("{path} does not exist"))
    }

    /// The pod template of node 1.
    async fn first_node(&self) -> Value {
        self.get("apis/apps/v1", "statefulsets/pi-node-1").await["spec"]["template"].take()
    }

    /// The name and content of each file that a pod gets from Secrets.
    async fn keys_of(&self, pod: &Value) -> Vec<(String, Vec<u8>)> {
        let mut files = Vec::new();
        let sources = pod["spec"]["volumes"][0]["projected"]["sources"].as_array().unwrap();
        for name in sources.iter().filter_map(|source| source["secret"]["name"].as_str()) {
            let secret = self.get("api/v1", &format!("secrets/{name}")).await;
            files.extend(decoded(&secret));
        }
        files
    }

    /// Writes the files that a kubelet would mount for node 1, with paths below this directory.
    async fn mount_node(&self) -> PathBuf {
        let pod = self.first_node().await;
        let config = pod["metadata"]["annotations"]["secrets.pi/config"].as_str().unwrap();
        let config =
            config.replace("/etc/pi-region", &self.path("files")).replace("/var/lib", &self.path("volume"));
        let mut files = vec![("pi-region.toml".to_owned(), config.into_bytes())];
        files.extend(self.keys_of(&pod).await);

        let dir = PathBuf::from(self.path("files"));
        fs::create_dir(&dir).unwrap();
        fs::create_dir(self.path("volume")).unwrap();
        for (name, content) in files {
            fs::write(dir.join(&name), content).unwrap();
            fs::set_permissions(dir.join(name), Permissions::from_mode(0o440)).unwrap();
        }
        dir
    }
}

fn chart() -> String {
    root().join("deploy/helm/pi-secrets").display().to_string()
}

fn decoded(secret: &Value) -> Vec<(String, Vec<u8>)> {
    let data = secret["data"].as_object().unwrap().iter();
    data.map(|(name, text)| (name.clone(), BASE64.decode(text.as_str().unwrap()).unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_regions_chart_is_restricted_and_no_key_passes_through_helm() {
    let Some(release) = Release::new().await else { return };
    let secrets = release.get("api/v1", "secrets").await["items"].clone();
    assert_eq!(release.generate(&[]).await, "Nothing changed.\n");

    let mut rendered = String::new();
    for options in [&[][..], &["--set=hold={10}", "--set=gateway.service.type=ClusterIP"]] {
        rendered = release.helm("template", options).await.succeeded();
        fs::write(release.path("rendered.yaml"), &rendered).unwrap();
        release.apply(&release.path("rendered.yaml"), "--dry-run=server").await;
    }
    assert_eq!(rendered.matches("[pi-region, pod, hold]").count(), 1);
    assert!(!rendered.contains("app: pi-rollout"), "a Job would change a region that is being restored");

    release.helm("install", &[]).await.succeeded();
    let stored =
        release.kube.helm(&["get", "all", "pi", "-n", &release.namespace]).await.unwrap().succeeded();
    let ca_key = fs::read(release.path("keys/ca/ca.key")).unwrap();
    for (name, content) in secrets.as_array().unwrap().iter().flat_map(decoded) {
        let text = String::from_utf8(content.clone()).unwrap();
        let longest = text.split_whitespace().max_by_key(|word| word.len()).unwrap();
        assert!(!stored.contains(longest) && !stored.contains(&BASE64.encode(&content)), "Helm has {name}");
        assert!(content != ca_key, "{name} is the CA's key");
    }

    release.kube.helm(&["uninstall", "pi", "-n", &release.namespace]).await.unwrap().succeeded();
    assert_eq!(release.get("api/v1", "secrets").await["items"], secrets);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_may_be_evicted_while_one_is_held() {
    let Some(release) = Release::new().await else { return };
    for (hold, available) in [("--set-json=hold=[]", 2), ("--set-json=hold=[10]", 3)] {
        release.helm("upgrade", &["--install", "--no-hooks", hold]).await.succeeded();
        let budget = release.get("apis/policy/v1", "poddisruptionbudgets/pi-nodes").await;
        assert_eq!(budget["spec"]["minAvailable"], available, "{hold}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_under_flux_the_hook_lacks_the_annotation_that_prints_its_refusal() {
    const ANNOTATION: &str = "helm.sh/hook-output-log-policy";
    let Some(release) = Release::new().await else { return };
    assert!(release.helm("template", &[]).await.succeeded().contains(ANNOTATION));
    let with_api = release.helm("template", &["--api-versions=helm.toolkit.fluxcd.io/v2"]).await.succeeded();
    assert!(!with_api.contains(ANNOTATION));

    // Flux appends the commit to the version of a chart from Git.
    let package = ["package", &chart(), "--version=1.0.0+0123abc", "--destination", &release.path("")];
    release.kube.helm(&package).await.unwrap().succeeded();
    let (archive, values) =
        (release.path("pi-secrets-1.0.0+0123abc.tgz"), release.path("us-central1/values.yaml"));
    let render =
        ["template", &archive, "-n", &release.namespace, "-f", &values, "-f", &release.path("values.yaml")];
    let from_git = release.kube.helm(&render).await.unwrap().succeeded();
    assert!(from_git.contains("pi-check-") && !from_git.contains(ANNOTATION));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_chart_accepts_the_generated_values_of_a_later_release() {
    let Some(release) = Release::new().await else { return };
    release.helm("template", &["--set=generated.laterKey=true"]).await.succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateways_can_stay_on_the_old_image_while_the_nodes_are_upgraded() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &["--set=gateway.image=localhost/pi:0"]).await.succeeded();

    for (name, image) in
        [("deployments/pi-gateway", "localhost/pi:0"), ("statefulsets/pi-node-1", "localhost/pi:1")]
    {
        let pod = &release.get("apis/apps/v1", name).await["spec"]["template"];
        assert_eq!(pod["spec"]["containers"][0]["image"], image);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_4_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.4.0", "released").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_5_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.5.0", "released-0-5-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_6_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.6.0", "released-0-6-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_6_1_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.6.1", "released-0-6-1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_6_2_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.6.2", "released-0-6-2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_7_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.7.0", "released-0-7-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_7_1_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.7.1", "released-0-7-1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_8_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.8.0", "released-0-8-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_9_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.9.0", "released-0-9-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_10_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.10.0", "released-0-10-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_11_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.11.0", "released-0-11-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_11_1_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.11.1", "released-0-11-1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_12_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.12.0", "released-0-12-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_13_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.13.0", "released-0-13-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_14_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.14.0", "released-0-14-0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_0_15_0_install_and_an_upgrade_changes_no_key() {
    check_released_values("0.15.0", "released-0-15-0").await;
}

/// `namespace` is the one in the fixture's cluster file.
async fn check_released_values(version: &str, namespace: &str) {
    let Some(kube) = ControlPlane::shared_or_skip().await else { return };
    kube.create_namespace(namespace, &[]).await.unwrap();
    let release = Release { kube, namespace: namespace.to_owned(), dir: tempfile::tempdir().unwrap() };
    let released = Directories::of(version);
    symlink(released.path("kubernetes/us-central1"), release.path("us-central1")).unwrap();
    // The choice about backups is the upgrade step of 0.15.0.
    fs::write(release.path("values.yaml"), "image: localhost/pi:1\nbackup: {enabled: false}\n").unwrap();

    let roll_out = async |verb| {
        release.apply(&release.path("us-central1/secrets.yaml"), "--dry-run=none").await;
        // Hooks need a kubelet.
        release.helm(verb, &["--no-hooks"]).await.succeeded();
        release.keys_of(&release.first_node().await).await
    };
    let before = roll_out("install").await;
    let seal_keys = fs::read(released.path("kubernetes/keys/regions/us-central1/seal.keys")).unwrap();
    assert!(before.contains(&("seal.keys".to_owned(), seal_keys)));

    released.generate("kubernetes");
    assert!(roll_out("upgrade").await == before, "the node's keys have changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_kubernetes_would_refuse_halfway_changes_nothing() {
    let Some(release) = Release::new().await else { return };
    // Kubernetes stores this size as 1Ti.
    let usual = "--set=node.storage=1024Gi,gateway.service.loadBalancerClass=example.com/a";
    release.helm("install", &[usual]).await.succeeded();

    for change in [
        "--set=node.storage=50Gi",
        "--set=node.storageClassName=fast",
        "--set=gateway.service.loadBalancerClass=example.com/b",
        "--set=gateway.service.loadBalancerClass=",
    ] {
        let ran = release.helm("upgrade", &["--no-hooks", "--set=gateway.replicas=5", usual, change]).await;
        assert!(ran.code != Exit::Success && ran.err.contains("cannot change"), "{change}: {ran:?}");
    }
    assert_eq!(release.get("apis/apps/v1", "deployments/pi-gateway").await["spec"]["replicas"], 2);
    release.helm("upgrade", &["--no-hooks", usual]).await.succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_for_placement_labels_and_the_service_reach_their_objects() {
    let Some(release) = Release::new().await else { return };
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let spread = json!([{"maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}]);
    let values = json!({
        "enabled": true,
        "commonLabels": {"team": "a", "app": "other"},
        "node": {
            "serviceAccount": {"create": true, "annotations": {"role": "kms"}},
            "affinity": {"podAntiAffinity": {required: [{"topologyKey": "rack"}]}},
            "topologySpreadConstraints": spread,
        },
        "gateway": {"service": {
            "loadBalancerSourceRanges": ["192.0.2.0/24"], "nodePort": 30010, "ipFamilyPolicy": "PreferDualStack",
        }},
    });
    fs::write(release.path("own.json"), values.to_string()).unwrap();
    release.helm("install", &["-f", &release.path("own.json")]).await.succeeded();

    let pod = release.first_node().await;
    let rules = &pod["spec"]["affinity"]["podAntiAffinity"][required];
    assert_eq!(rules[0]["topologyKey"], "rack");
    assert_eq!(rules[1]["topologyKey"], "kubernetes.io/hostname");
    let sharing = &rules[1]["labelSelector"]["matchExpressions"][0]["key"];
    assert_eq!(sharing, "secrets.pi/shares-machine");
    assert!(pod["metadata"]["labels"].get("secrets.pi/shares-machine").is_none());
    assert_eq!(pod["spec"]["topologySpreadConstraints"], spread);
    assert_eq!(pod["metadata"]["labels"]["team"], "a");
    assert_eq!(pod["metadata"]["labels"]["app"], "pi-region");
    assert_eq!(pod["spec"]["serviceAccountName"], "pi-node");
    let account = release.get("api/v1", "serviceaccounts/pi-node").await;
    assert_eq!(account["metadata"]["annotations"]["role"], "kms");

    let service = release.get("api/v1", "services/pi-gateway").await;
    assert_eq!(service["metadata"]["labels"]["team"], "a");
    assert_eq!(service["spec"]["loadBalancerSourceRanges"][0], "192.0.2.0/24");
    assert_eq!(service["spec"]["ports"][0]["nodePort"], 30010);
    assert_eq!(service["spec"]["ipFamilyPolicy"], "PreferDualStack");

    let monitor = "--set=podMonitor.enabled=true,podMonitor.labels.release=prometheus";
    let rendered = release.helm("template", &[monitor]).await.succeeded();
    assert!(rendered.contains("kind: PodMonitor") && rendered.contains("release: prometheus"));
    assert_eq!(rendered.matches("{port: 5353, protocol: UDP}").count(), 2);
    assert!(rendered.contains("[::]:7102") && !rendered.contains("0.0.0.0"), "a listener has only IPv4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_secrets_file_replaces_a_seal_key() {
    let Some(release) = Release::new().await else { return };
    let seal_keys = async || {
        let secrets = release.get("api/v1", "secrets").await;
        let files = secrets["items"].as_array().unwrap().iter().flat_map(decoded);
        files.filter(|(name, _)| name == "seal.keys").map(|(_, keys)| keys).collect::<Vec<_>>()
    };
    let before = seal_keys().await;

    fs::remove_dir_all(release.path("keys")).unwrap();
    release.generate(&["--new"]).await;
    let after = seal_keys().await;
    assert!(before.len() == 1 && after.len() == 2 && after.contains(&before[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_regions_chart_refuses_bad_values() {
    let Some(release) = Release::new().await else { return };
    for (option, expected) in [
        ("--set=image=", "`image` is missing"),
        ("--set=image=two words", "/image"),
        ("--set=replicas=5", "replicas"),
        ("--set=node.storage=20", "/node/storage"),
        ("--set=gateway.replicas=0", "/gateway/replicas"),
        ("--set=gateway.service.type=Ingress", "/gateway/service/type"),
        ("--set=node.externalService.loadBalancerSourceRanges={all}", "/node/externalService"),
        ("--set=networkPolicy.egressPorts={70000}", "/networkPolicy/egressPorts"),
        ("--set=hold={3}", "cannot hold node 3"),
        ("--namespace=default", "Add `--namespace region-"),
    ] {
        let ran = release.helm("template", &[option]).await;
        assert!(ran.code != Exit::Success && ran.err.contains(expected), "{option}: {ran:?}");
    }

    let ran = release.kube.helm(&["template", "pi", &chart(), "--set=image=localhost/pi:1"]).await.unwrap();
    assert!(ran.err.contains("pi-region generate"), "{ran:?}");
}

/// The dotted paths of all keys below `value`, each after `prefix`.
fn paths_below(value: &Value, prefix: &str) -> Vec<String> {
    let paths = |(key, inner): (&String, &Value)| {
        let path = format!("{prefix}{key}");
        paths_below(inner, &format!("{path}.")).into_iter().chain([path])
    };
    value.as_object().into_iter().flatten().flat_map(paths).collect()
}

/// A key is empty, for example, once the last line below it was deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_value_is_either_accepted_or_named() {
    let Some(release) = Release::new().await else { return };
    let defaults = serde_saphyr::from_str(&read("deploy/helm/pi-secrets/values.yaml")).unwrap();
    let required = "node node.storage gateway gateway.service gateway.service.type rollout networkPolicy \
                    networkPolicy.enabled";
    let required = Vec::from_iter(required.split(' '));
    for path in &required {
        let ran = release.helm("template", &[&format!("--set={path}=null")]).await;
        assert!(ran.err.contains(&format!("the value `{path}` is empty")), "{ran:?}");
    }

    let mut optional = paths_below(&defaults, "");
    optional
        .retain(|path| !required.contains(&&**path) && !["image", "generated", "backup"].contains(&&**path));
    let has_parent = |path: &str| optional.iter().any(|other| path.starts_with(&format!("{other}.")));
    let emptied = optional.iter().filter(|path| !has_parent(path)).map(|path| format!("{path}=null"));
    release.helm("install", &["--set", &Vec::from_iter(emptied).join(",")]).await.succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_formats_only_a_new_nodes_volume_and_serves_with_its_mounted_keys() {
    if let Some(reason) = Disk::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    let files = release.mount_node().await;
    let (config, marker) = (files.join("pi-region.toml"), release.path("volume/pi-region/marker.json"));
    let run = |command: &[&str]| {
        // `restore` probes the backup's ports, which another test's cluster may be using.
        let mut isolated = Command::new("unshare");
        isolated.arg("--net").arg(program("pi-region").get_program()).args(command);
        let ran =
            execute(isolated.arg("--config").arg(&config).stdin(File::open(root().join(BACKUP)).unwrap()));
        (ran.code == Exit::Success, ran.printed())
    };

    assert_eq!(run(&["pod", "prepare"]), (true, "node 1 is formatted\n".to_owned()));
    let formatted = fs::read(&marker).unwrap();
    assert_eq!(run(&["pod", "prepare"]), (true, "node 1 has its data\n".to_owned()));
    assert_eq!(fs::read(&marker).unwrap(), formatted);

    // A key that the group can read is accepted only where its mode cannot be changed.
    let (served, error) = run(&["serve"]);
    assert!(!served && error.contains("chmod 0600"), "{error}");
    serve_with_read_only_files(&files, Path::new(&release.path("node.log"))).await;

    fs::remove_dir_all(release.path("volume/pi-region")).unwrap();
    fs::write(files.join("format-until"), "1000000000").unwrap();
    let (prepared, error) = run(&["pod", "prepare"]);
    assert!(!prepared && error.contains("add 1 to `removed`") && !Path::new(&marker).exists(), "{error}");

    let (restored, output) = run(&["restore", "--alone", "--accept-wrong-key", "-"]);
    assert!(restored && Path::new(&marker).exists(), "{output}");
}

/// Runs a node until it serves, with its own mounts and without a network.
async fn serve_with_read_only_files(files: &Path, log: &Path) {
    let script = r#"mount --bind -o ro "$1" "$1" && exec "$2" serve --config "$1/pi-region.toml""#;
    let program = pi_dev::bin_dir().unwrap().join("pi-region");
    let arguments =
        ["--mount", "--net", "sh", "-c", script, "sh", files.to_str().unwrap(), program.to_str().unwrap()];

    let node = Supervised::start(log, Path::new("unshare"), &arguments).unwrap();
    node.await_logged("\"serving\"").await;
}
