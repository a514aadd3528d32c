//! The Helm chart `pi-secrets` against a real API server, and the commands of its pods.
//! `cargo xtask chart` runs it on a cluster with a kubelet.

mod alerts;
mod backup;
mod fixture;
mod hook;
mod outdated;
mod regions;
mod released;
mod templates;

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_e2e::command::{execute, program};
use pi_e2e::files::{read, root};
use pi_e2e::{ControlPlane, Exit, Supervised, assert_has};
use pi_test_support::disk::Disk;
use serde_json::{Value, json};

use self::fixture::{Region, Release, chart, decoded, find, keys_in};

/// A backup of region `us-central1` of the cluster `pi-dev`.
const BACKUP: &str = "tests/e2e/fixtures/0.3.0/us-central1.pibackup";

impl Region {
    /// Writes the files that a kubelet would mount for node 1, with paths below this directory.
    async fn mount_node(&self) -> PathBuf {
        let pod = self.rendered_first_node(&[]).await;
        let config = pod["metadata"]["annotations"]["secrets.pi/config"].as_str().unwrap();
        let config =
            config.replace("/etc/pi-region", &self.path("files")).replace("/var/lib", &self.path("volume"));
        let mut files = vec![("pi-region.toml".to_owned(), config.into_bytes())];
        files.extend(keys_in(&pod, &self.secrets()));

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_regions_chart_is_restricted_and_no_key_passes_through_helm() {
    let Some(release) = Release::new().await else { return };
    let secrets = release.get("api/v1", "secrets").await["items"].clone();
    assert_eq!(release.generate_files(&[]), "Nothing changed.\n");
    release.apply(&release.path("us-central1/secrets.yaml"), "--dry-run=none").await;

    // While a node is held, a Job would change a region that is being restored.
    for (options, held_nodes, has_rollout) in
        [(&[][..], 0, true), (&["--set=hold={10}", "--set=gateway.service.type=ClusterIP"], 1, false)]
    {
        let rendered = release.template(options).await.succeeded();
        fs::write(release.path("rendered.yaml"), &rendered).unwrap();
        release.apply(&release.path("rendered.yaml"), "--dry-run=server").await;
        assert_eq!(rendered.matches("[pi-region, pod, hold]").count(), held_nodes);
        assert_eq!(rendered.contains("app: pi-rollout"), has_rollout);
    }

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

#[tokio::test]
async fn no_node_may_be_evicted_while_one_is_held() {
    let Some(region) = Region::new() else { return };
    for (hold, available) in [("--set-json=hold=[]", 2), ("--set-json=hold=[10]", 3)] {
        let objects = region.objects(&[hold]).await;
        let budget = find(&objects, "PodDisruptionBudget", "pi-nodes");
        assert_eq!(budget["spec"]["minAvailable"], available, "{hold}");
    }
}

#[tokio::test]
async fn only_under_flux_the_hook_lacks_the_annotation_that_prints_its_refusal() {
    const ANNOTATION: &str = "helm.sh/hook-output-log-policy";
    let Some(region) = Region::new() else { return };
    assert!(region.template(&[]).await.succeeded().contains(ANNOTATION));
    let with_api = region.template(&["--api-versions=helm.toolkit.fluxcd.io/v2"]).await.succeeded();
    assert!(!with_api.contains(ANNOTATION));

    // Flux appends the commit to the version of a chart from Git.
    let package = ["package", &chart(), "--version=1.0.0+0123abc", "--destination", &region.path("")];
    ControlPlane::helm_offline(&package).await.unwrap().succeeded();
    let (archive, values) =
        (region.path("pi-secrets-1.0.0+0123abc.tgz"), region.path("us-central1/values.yaml"));
    let render =
        ["template", &archive, "-n", &region.namespace, "-f", &values, "-f", &region.path("values.yaml")];
    let from_git = ControlPlane::helm_offline(&render).await.unwrap().succeeded();
    assert!(from_git.contains("pi-check-") && !from_git.contains(ANNOTATION));
}

#[tokio::test]
async fn a_copy_of_the_chart_accepts_the_generated_values_of_a_later_release() {
    let Some(region) = Region::new() else { return };
    region.template(&["--set=generated.laterKey=true"]).await.succeeded();
}

#[tokio::test]
async fn gateways_can_stay_on_the_old_image_while_the_nodes_are_upgraded() {
    let Some(region) = Region::new() else { return };
    let objects = region.objects(&["--set=gateway.image=localhost/pi:0"]).await;

    for (kind, name, image) in
        [("Deployment", "pi-gateway", "localhost/pi:0"), ("StatefulSet", "pi-node-1", "localhost/pi:1")]
    {
        let pod = &find(&objects, kind, name)["spec"]["template"];
        assert_eq!(pod["spec"]["containers"][0]["image"], image);
    }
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
    let rendered = release.template(&[monitor]).await.succeeded();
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

#[tokio::test]
async fn the_regions_chart_refuses_bad_values() {
    let Some(region) = Region::new() else { return };

    // Helm reports all violations of the schema together.
    let violations = [
        ("--set=image=two words", "at '/image'"),
        ("--set=replicas=5", "'replicas' not allowed"),
        ("--set=node.storage=20", "/node/storage"),
        ("--set=gateway.replicas=0", "/gateway/replicas"),
        ("--set=gateway.service.type=Ingress", "/gateway/service/type"),
        ("--set=node.externalService.loadBalancerSourceRanges={all}", "/node/externalService"),
        ("--set=networkPolicy.egressPorts={70000}", "/networkPolicy/egressPorts"),
    ];
    let ran = region.template(&violations.map(|(option, _)| option)).await;
    assert_has(&ran.exits(Exit::Error).err, &violations.map(|(_, expected)| expected));

    for (option, expected) in [
        ("--set=image=", "`image` is missing"),
        ("--set=hold={3}", "cannot hold node 3"),
        ("--namespace=default", "Add `--namespace region-"),
    ] {
        region.template(&[option]).await.fails(Exit::Error, expected);
    }

    let ran = ControlPlane::helm_offline(&["template", "pi", &chart(), "--set=image=localhost/pi:1"]).await;
    ran.unwrap().fails(Exit::Error, "pi-region generate");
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
        let ran = release.template(&[&format!("--set={path}=null")]).await;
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
    let Some(region) = Region::new() else { return };
    let files = region.mount_node().await;
    let (config, marker) = (files.join("pi-region.toml"), region.path("volume/pi-region/marker.json"));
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
    serve_with_read_only_files(&files, Path::new(&region.path("node.log"))).await;

    fs::remove_dir_all(region.path("volume/pi-region")).unwrap();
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
