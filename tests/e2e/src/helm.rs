//! Runs the servers that `pi-region generate` wrote for the Helm chart as processes. This file
//! takes the place of Helm, of the kubelets and of DNS. The test does the work of the chart's Jobs.
//!
//! Each region is like a separate Kubernetes cluster: its servers have an `/etc/hosts` with only
//! its own Services, and with the published names of the other region's nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_dev::{bin_dir, eventually};
use serde_json::Value;
use tempfile::TempDir;

use crate::command::{output_of, path_with_programs, program, succeed};
use crate::{CommandOutput, EU, Exit, Sandbox, Supervised, US};

/// The `host` of the gateways of [`US`].
pub const US_GATEWAY: &str = "us.pi.test";
/// The `host` of the gateways of [`EU`].
pub const EU_GATEWAY: &str = "eu.pi.test";

/// Where a region runs.
struct Place {
    region: &'static str,
    namespace: &'static str,
    gateway: &'static str,
    /// The addresses of its servers, without the last number.
    network: &'static str,
}

const PLACES: [Place; 2] = [
    Place { region: US, namespace: "pi", gateway: US_GATEWAY, network: "127.0.1" },
    Place { region: EU, namespace: "pi-eu", gateway: EU_GATEWAY, network: "127.0.2" },
];
/// The last number of the first gateway's address. A node's is its id.
const FIRST_GATEWAY: u64 = 100;
/// The pause before commands are repeated. Without it, starting them would take a whole core.
const REPEAT_AFTER: Duration = Duration::from_millis(400);

/// The content of a Secret or a pod's directory, by the file's name.
pub type Mounted = BTreeMap<String, Vec<u8>>;

/// The operator's directory, and the servers of its regions. Dropping it kills them.
pub struct Releases {
    /// By region and the last number of the address. Declared first, to stop before `dir` goes.
    pods: BTreeMap<(&'static str, u64), Pod>,
    dir: TempDir,
    /// The domain in which each region's nodes have DNS records.
    domains: BTreeMap<&'static str, String>,
    /// The nodes that have no DNS record.
    unpublished: BTreeSet<(&'static str, u64)>,
    /// Whether the regions resolve each other's Services, as in one Kubernetes cluster.
    pub shares_services: bool,
    /// The number of each region's gateways, if it is not one.
    pub replicas: BTreeMap<&'static str, u64>,
}

struct Pod {
    /// The configuration and the name of the seal keys' Secret. A change restarts the server.
    template: String,
    _server: Supervised,
}

impl Releases {
    /// An empty directory. Servers can only be started after [`Self::in_sandbox`].
    #[must_use]
    pub fn empty() -> Self {
        let (pods, domains, unpublished, replicas) = Default::default();
        let dir = tempfile::tempdir().unwrap();
        let this = Self { pods, dir, domains, unpublished, shares_services: false, replicas };
        fs::create_dir(this.path("")).unwrap();
        this
    }

    /// An empty directory, for an operator who resolves the hosts of the gateways.
    #[must_use]
    pub fn in_sandbox(_: &Sandbox) -> Self {
        let this = Self::empty();
        let hosts = this.dir.path().join("hosts");
        let lines = PLACES.map(|it| format!("{}.{FIRST_GATEWAY} {}\n", it.network, it.gateway));
        fs::write(&hosts, lines.concat()).unwrap();
        succeed(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts"));
        this
    }

    /// Both regions, formed with these nodes. The tenant's credential is `acme.yaml`.
    pub async fn formed(sandbox: &Sandbox, us: &[u64], eu: &[u64]) -> Self {
        let mut this = Self::in_sandbox(sandbox);
        this.write_file(&[(US, us), (EU, eu)]);
        this.form().await;
        this
    }

    /// Generates, starts and forms both regions, and creates `acme.yaml`.
    pub async fn form(&mut self) {
        self.ok("pi-region generate cluster.toml --new").await;
        self.roll_out(US).await;
        self.roll_out(EU).await;
        self.ok("pi cluster form -f cluster.toml --tenant acme").await;
    }

    /// Creates the tenant's secret `regcred` through one gateway. `options` choose the regions.
    pub async fn store(&self, gateway: &str, options: &str, password: &str) {
        let login = "regcred --docker-server=registry.test --docker-username=bob --docker-password-stdin";
        let pi = format!("pi --config acme.yaml --server {gateway}:7100");
        self.ok(&format!("echo {password} | {pi} secret create {login} {options}")).await;
    }

    /// Waits until the tenant's helper gets this password from one region through one gateway.
    pub async fn await_password(&self, gateway: &str, region: &str, password: &str) {
        let variables = format!("PI_CONFIG=acme.yaml PI_SERVER={gateway}:7100 PI_REGION={region}");
        self.await_printed(&format!("echo registry.test | {variables} docker-credential-pi get"), password)
            .await;
    }

    /// A path in the operator's directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("operator").join(name)
    }

    /// Writes a cluster file with these regions and nodes. With several, each has a domain.
    pub fn write_file(&self, regions: &[(&str, &[u64])]) {
        let (mut gateways, mut sections) = (String::new(), String::new());
        for (region, nodes) in regions {
            let Place { namespace, gateway, .. } = place(region);
            gateways += &format!("{{ host = '{gateway}', region = '{region}' }}, ");
            sections +=
                &format!("[regions.{region}]\nnodes = {nodes:?}\nkubernetes.namespace = '{namespace}'\n");
            if regions.len() > 1 {
                sections += &format!("kubernetes.domain = '{region}.nodes.test'\n");
            }
        }
        fs::write(self.path("cluster.toml"), format!("name = 'pi'\ngateways = [{gateways}]\n{sections}"))
            .unwrap();
    }

    /// Replaces a text that the cluster file has exactly once.
    pub fn edit(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.path("cluster.toml")).unwrap();
        assert_eq!(text.matches(old).count(), 1, "{old:?} in {text}");
        fs::write(self.path("cluster.toml"), text.replace(old, new)).unwrap();
    }

    /// Runs commands in the operator's directory, with its `config`, until the first failure.
    pub async fn run(&self, commands: &str) -> CommandOutput {
        let mut bash = Command::new("bash");
        bash.args(["-e", "-o", "pipefail", "-c", commands]).current_dir(self.path("")).env_clear();
        bash.env("PATH", path_with_programs())
            .env("HOME", self.path(""))
            .env("PI_CONFIG", self.path("config"));
        output_of(bash).await.unwrap()
    }

    /// Runs commands that must succeed, and returns both their outputs.
    pub async fn ok(&self, commands: &str) -> String {
        let ran = self.run(commands).await;
        assert_eq!(ran.code, Exit::Success, "{commands}: {ran:#?}");
        ran.printed()
    }

    /// Runs commands that must fail, and returns both their outputs.
    pub async fn fails(&self, commands: &str) -> String {
        let ran = self.run(commands).await;
        assert_ne!(ran.code, Exit::Success, "{commands}: {ran:#?}");
        ran.printed()
    }

    /// Repeats commands until they print `text`, whatever their exit code. Returns their outputs.
    pub async fn await_printed(&self, commands: &str, text: &str) -> String {
        let prints = || async {
            let printed = self.run(commands).await.printed();
            if printed.contains(text) {
                return Some(printed);
            }
            tokio::time::sleep(REPEAT_AFTER).await;
            None
        };
        match eventually(text, prints).await {
            Ok(printed) => printed,
            Err(error) => panic!("{error}: {commands}: {:#?}", self.run(commands).await),
        }
    }

    /// Waits until the answer of a region's first gateway to `/readyz` contains `text`.
    pub async fn await_readiness(&self, region: &str, text: &str) -> String {
        let network = place(region).network;
        let scraper = "-cert keys/scraper.crt -key keys/scraper.key";
        let connect = format!("openssl s_client -quiet {scraper} -connect {network}.{FIRST_GATEWAY}:7104");
        self.await_printed(&format!(r"printf 'GET /readyz?verbose HTTP/1.0\r\n\r\n' | {connect}"), text).await
    }

    /// The section `generated` of a region's `values.yaml`.
    #[must_use]
    pub fn values(&self, region: &str) -> Value {
        let text = fs::read_to_string(self.path(region).join("values.yaml")).unwrap();
        serde_saphyr::from_str::<Value>(&text).unwrap()["generated"].take()
    }

    /// The Secrets of a region's `secrets.yaml`, by name.
    #[must_use]
    pub fn secrets(&self, region: &str) -> BTreeMap<String, Mounted> {
        let text = fs::read_to_string(self.path(region).join("secrets.yaml")).unwrap();
        let parse = |document: &str| {
            let secret: Value = serde_saphyr::from_str(document).unwrap();
            assert_eq!(secret["metadata"]["namespace"], place(region).namespace);
            let files = secret["data"].as_object().unwrap().iter();
            let files =
                files.map(|(name, data)| (name.clone(), BASE64.decode(data.as_str().unwrap()).unwrap()));
            (secret["metadata"]["name"].as_str().unwrap().to_owned(), files.collect())
        };
        text.split("---\n").skip(1).map(parse).collect()
    }

    /// Applies a region's generated files. It starts new servers and restarts outdated ones, but
    /// stops no removed node: the region may still need it.
    pub async fn roll_out(&mut self, region: &'static str) {
        self.roll_out_and_hold(region, None).await;
    }

    /// Like [`Self::roll_out`], but the node `held` only gets its files.
    pub async fn roll_out_and_hold(&mut self, region: &'static str, held: Option<u64>) {
        let (values, secrets) = (self.values(region), self.secrets(region));
        self.domains.extend(values["domain"].as_str().map(|domain| (region, domain.to_owned())));
        self.write_hosts();

        // A region with a KMS has no seal keys.
        let seal = values["sealSecret"].as_str().unwrap_or_default();
        let seal_keys = secrets.get(seal).cloned().unwrap_or_default();
        for (id, config) in values["nodes"].as_object().unwrap() {
            let files = secrets[&format!("pi-node-{id}")].clone().into_iter().chain(seal_keys.clone());
            let (id, config) = (id.parse().unwrap(), config.as_str().unwrap());
            self.mount(region, id, config, files.collect());
            if held != Some(id) {
                self.start(region, id, format!("{config}{seal}")).await;
            }
        }

        let config = values["gatewayConfig"].as_str().unwrap();
        for number in FIRST_GATEWAY..FIRST_GATEWAY + self.replicas.get(region).unwrap_or(&1) {
            self.mount(region, number, config, secrets["pi-gateway-keys"].clone());
            self.start(region, number, config.to_owned()).await;
        }
    }

    /// The configuration file of a node.
    #[must_use]
    pub fn config_of(&self, region: &str, id: u64) -> PathBuf {
        self.dir.path().join(format!("{region}-{id}/config.toml"))
    }

    /// Kills a node.
    pub fn stop_node(&mut self, region: &'static str, id: u64) {
        self.pods.remove(&(region, id)).expect("the node runs");
    }

    /// Kills a region's first gateway.
    pub fn stop_gateway(&mut self, region: &'static str) {
        self.stop_node(region, FIRST_GATEWAY);
    }

    /// Kills all servers of a region.
    pub fn stop(&mut self, region: &str) {
        self.pods.retain(|(of, _), _| *of != region);
    }

    /// Leaves a node without a DNS record. A gateway remembers an address, so call this before the
    /// other region has dialled the node.
    pub fn withhold_record(&mut self, region: &'static str, id: u64) {
        self.unpublished.insert((region, id));
        self.write_hosts();
    }

    /// Adds the DNS record that [`Self::withhold_record`] has left out.
    pub fn add_record(&mut self, region: &'static str, id: u64) {
        self.unpublished.remove(&(region, id));
        self.write_hosts();
    }

    fn hosts_of(&self, region: &str) -> PathBuf {
        self.dir.path().join(format!("hosts-{region}"))
    }

    /// Rewrites the files in place, because running servers have them mounted.
    fn write_hosts(&self) {
        for viewer in [US, EU] {
            let mut lines = String::new();
            for Place { region, namespace, network, .. } in PLACES {
                for id in 1..10 {
                    if region == viewer || self.shares_services {
                        lines += &format!("{network}.{id} pi-node-{id}.{namespace}.svc\n");
                    }
                    let is_published = region != viewer && !self.unpublished.contains(&(region, id));
                    if let Some(domain) = self.domains.get(region).filter(|_| is_published) {
                        lines += &format!("{network}.{id} pi-node-{id}.{domain}\n");
                    }
                }
            }
            fs::write(self.hosts_of(viewer), lines).unwrap();
        }
    }

    /// Writes a pod's files, with the paths and the address that stand for its own.
    fn mount(&self, region: &str, number: u64, config: &str, mut files: Mounted) {
        let dir = self.config_of(region, number).with_file_name("");
        let own = dir.to_str().unwrap().trim_end_matches('/');
        let config = config.replace("/etc/pi-region", own).replace("/etc/pi-gateway", own);
        let config =
            config.replace("/var/lib", own).replace("[::]", &format!("{}.{number}", place(region).network));
        files.insert("config.toml".to_owned(), config.into_bytes());

        fs::create_dir_all(&dir).unwrap();
        for (name, content) in files {
            if fs::read(dir.join(&name)).ok().as_ref() != Some(&content) {
                fs::write(dir.join("new"), content).unwrap();
                fs::set_permissions(dir.join("new"), Permissions::from_mode(0o600)).unwrap();
                fs::rename(dir.join("new"), dir.join(name)).unwrap();
            }
        }
    }

    /// Starts a server, unless it runs with this template.
    async fn start(&mut self, region: &'static str, number: u64, template: String) {
        if self.pods.get(&(region, number)).is_some_and(|pod| pod.template == template) {
            return;
        }
        self.pods.remove(&(region, number));

        let config = self.config_of(region, number);
        let server = if number < FIRST_GATEWAY {
            succeed(program("pi-region").args(["pod", "prepare", "--config"]).arg(&config));
            "pi-region serve"
        } else {
            "pi-gateway"
        };
        let script = format!(r#"mount --bind "$0" /etc/hosts && exec "$1"/{server} --config "$2""#);
        let words = ["--mount", "sh", "-c", &script].map(PathBuf::from);
        let arguments = [&words[..], &[self.hosts_of(region), bin_dir().unwrap(), config.clone()]].concat();

        let log = config.with_file_name(crate::tenant("log"));
        let server = Supervised::start(&log, Path::new("unshare"), &arguments).unwrap();
        server.await_logged("\"serving\"").await;
        self.pods.insert((region, number), Pod { template, _server: server });
    }
}

fn place(region: &str) -> Place {
    PLACES.into_iter().find(|place| place.region == region).expect("it is US or EU")
}

impl Drop for Releases {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("keeping the releases' directory for debugging: {}", self.dir.path().display());
        }
    }
}
