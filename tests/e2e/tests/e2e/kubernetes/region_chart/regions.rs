//! What the chart adds for the gateways of other regions.

use std::fs;

use pi_e2e::Exit;
use serde_json::{Value, json};

use super::fixture::Release;

const RANGES: &str = "--set=node.externalService.loadBalancerSourceRanges={192.0.2.0/24}";
const NODES: [&str; 3] = ["1", "2", "10"];

impl Release {
    /// Replaces a text in the cluster file.
    fn edit(&self, old: &str, new: &str) {
        let file = fs::read_to_string(self.path("cluster.toml")).unwrap();
        assert!(file.contains(old), "{file}");
        fs::write(self.path("cluster.toml"), file.replace(old, new)).unwrap();
    }

    async fn add_domain(&self) {
        self.edit("kubernetes.namespace", "kubernetes.domain = 'us.nodes.example.com'\nkubernetes.namespace");
        self.generate(&[]).await;
    }

    async fn add_second_region(&self) {
        self.edit(
            "gateways = ['pi.example.com']",
            "gateways = [{ host = 'pi.example.com', region = 'us-central1' }, \
             { host = 'eu.pi.example.com', region = 'eu-west1' }]\n\
             [regions.eu-west1]\nnodes = [1]\nkubernetes.namespace = 'pi-eu'",
        );
        self.generate(&["--new"]).await;
    }

    /// The names of the namespace's Services.
    async fn services(&self) -> Vec<String> {
        let list = self.get("api/v1", "services").await;
        let name = |service: &Value| service["metadata"]["name"].as_str().unwrap().to_owned();
        list["items"].as_array().unwrap().iter().map(name).collect()
    }

    /// The `spec` of each object of a kind.
    async fn specs(&self, group: &str, plural: &str) -> Vec<Value> {
        let list = self.get(group, plural).await;
        list["items"].as_array().unwrap().iter().map(|object| object["spec"].clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_domain_exposes_only_each_nodes_client_port_to_listed_addresses() {
    let Some(release) = Release::new().await else { return };
    release.add_domain().await;

    // With `--reuse-values`, a release of an earlier chart lacks the whole section.
    for options in [&[][..], &["--set=node.externalService=null"]] {
        let ran = release.helm("install", options).await;
        assert!(
            ran.code != Exit::Success && ran.err.contains("loadBalancerSourceRanges` is missing"),
            "{ran:?}"
        );
    }
    assert_eq!(release.services().await, [""; 0]);

    release
        .helm("install", &[RANGES, "--set=node.externalService.annotations.scheme=internal"])
        .await
        .succeeded();
    for id in NODES {
        let internal = release.get("api/v1", &format!("services/pi-node-{id}")).await;
        let external = release.get("api/v1", &format!("services/pi-node-{id}-external")).await;
        assert_eq!(external["metadata"]["labels"], internal["metadata"]["labels"]);
        let annotations = &external["metadata"]["annotations"];
        let name = format!("pi-node-{id}.us.nodes.example.com");
        assert_eq!(annotations["external-dns.alpha.kubernetes.io/hostname"], name);
        assert_eq!(annotations["external-dns.kubernetes.io/hostname"], name);
        assert_eq!(annotations["scheme"], "internal");

        let spec = &external["spec"];
        assert_eq!(spec["selector"], internal["spec"]["selector"]);
        assert_eq!(spec["type"], "LoadBalancer");
        assert_eq!(spec["loadBalancerSourceRanges"], json!(["192.0.2.0/24"]));
        assert_eq!(spec["externalTrafficPolicy"], "Local");
        assert_eq!(spec["publishNotReadyAddresses"], true);
        let [port] = &spec["ports"].as_array().unwrap()[..] else { panic!("{spec}") };
        assert_eq!([&port["port"], &port["targetPort"]], [7101, 7101]);
    }

    release.helm("upgrade", &["--no-hooks", "--set=node.externalService.type=ClusterIP"]).await.succeeded();
    assert_eq!(release.get("api/v1", "services/pi-node-1-external").await["spec"]["type"], "ClusterIP");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_region_opens_only_the_client_port_and_changes_no_node() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &["--set=node.externalService=null"]).await.succeeded();
    assert_eq!(release.services().await, ["pi-gateway", "pi-node-1", "pi-node-10", "pi-node-2"]);
    let policies = async || release.specs("apis/networking.k8s.io/v1", "networkpolicies").await;
    let nodes = async || release.specs("apis/apps/v1", "statefulsets").await;
    let (policies_before, nodes_before) = (policies().await, nodes().await);
    let keys_before = release.keys_of(&release.first_node().await).await;

    release.add_domain().await;
    release.add_second_region().await;
    release.helm("upgrade", &["--no-hooks", "--reuse-values", RANGES]).await.succeeded();
    assert_eq!(release.services().await.len(), 7);
    assert_eq!(nodes().await, nodes_before);
    assert!(release.keys_of(&release.first_node().await).await == keys_before, "a node's keys have changed");

    // The list is sorted by name: pi-gateway, then pi-nodes.
    let mut expected = policies_before;
    let anywhere = json!({"ports": [{"port": 7101, "protocol": "TCP"}]});
    expected[0]["egress"].as_array_mut().unwrap().insert(1, anywhere.clone());
    expected[1]["ingress"].as_array_mut().unwrap().insert(1, anywhere);
    assert_eq!(policies().await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uninstalling_deletes_the_services_that_only_a_failed_revision_had() {
    let Some(release) = Release::new().await else { return };
    release.helm("install", &[]).await.succeeded();
    let values = fs::read(release.path("us-central1/values.yaml")).unwrap();

    // No pod becomes ready without a kubelet, so this upgrade fails.
    release.edit("[1, 2, 10]", "[1, 2, 10, 11]");
    release.add_domain().await;
    assert_ne!(
        release.helm("upgrade", &["--no-hooks", "--wait", "--timeout=5s", RANGES]).await.code,
        Exit::Success
    );

    // The hook for an unfinished Job would wait for the Job controller.
    release.kube.kubectl(&["delete", "jobs", "--all", "-n", &release.namespace]).await.unwrap().succeeded();
    fs::write(release.path("us-central1/values.yaml"), values).unwrap();
    release.helm("upgrade", &["--no-hooks"]).await.succeeded();
    assert_eq!(release.services().await.len(), 9);

    release.kube.helm(&["uninstall", "pi", "-n", &release.namespace]).await.unwrap().succeeded();
    assert_eq!(release.services().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nodes_load_balancers_have_only_their_own_class() {
    const OWN: &str = "--set=node.externalService.loadBalancerClass=pi.test/nodes";
    const GATEWAYS: &str = "--set=gateway.service.loadBalancerClass=pi.test/gateways";
    let Some(release) = Release::new().await else { return };
    release.add_domain().await;

    // With `--reuse-values`, a release of an earlier chart lacks the value.
    for (verb, options, class) in [
        ("install", &["--set=node.externalService.loadBalancerClass=null"][..], Value::Null),
        ("upgrade", &[OWN, "--set=node.externalService.type=ClusterIP"], Value::Null),
        ("upgrade", &[OWN], json!("pi.test/nodes")),
    ] {
        release.helm(verb, &[&["--no-hooks", RANGES, GATEWAYS], options].concat()).await.succeeded();
        let service = release.get("api/v1", "services/pi-node-1-external").await;
        assert_eq!(service["spec"]["loadBalancerClass"], class, "{options:?}");
    }
}
