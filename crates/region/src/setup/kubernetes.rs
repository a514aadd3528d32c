//! What `generate` writes for each region in Kubernetes: `secrets.yaml` for kubectl, and
//! `values.yaml` for the chart `deploy/helm/pi-secrets`.
//!
//! - **Invariant:** the values contain no key. Helm stores them in every release, and users in Git.
//! - **Invariant:** a region's Secrets have no key of another region's nodes, gateways or Jobs.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_auth::Grant;
use pi_auth::pki::Description;
use pi_client::{Connection, KeyFile};
use pi_cluster_file::layout::{KEYS, KeyPaths, ROLLOUT};
use pi_cluster_file::phrases::NEXT;
use pi_cluster_file::stages::Stages;
use pi_cluster_file::{Cluster, Gateway, Host, Kubernetes, Region};
use pi_runtime::errln;
use toml::{Table, toml};

use super::bundle::{Bundle, CA_FILE, Program, SEAL_FILE, Server};
use super::certificates::Pem;
use super::disk::Content;
use super::keys::Keys;
use super::output::Output;
use super::pod::FORMAT_UNTIL_FILE;
use super::stages::{Rotated, is_record};
use super::{disk, servers};

/// Prefix of the annotations in which a Secret records each CA's stage in a rotation, by CA id.
const CA_ANNOTATION: &str = "ca.secrets.pi/";
const GENERATED: &str = "Written by `pi-region generate`; do not edit.";

/// Adds the settings that servers need in pods. The operator's settings win.
///
/// A listener on `[::]` serves IPv4 and IPv6, so the values fit every cluster.
pub(super) fn adapt(cluster: &mut Cluster) {
    if !cluster.is_in_kubernetes() {
        return;
    }

    // `stop_delay_ms`: a load balancer keeps sending connections for some seconds after SIGTERM.
    let gateway = toml! {
        listen = "[::]:7100"
        monitor_listen = "[::]:7104"
        limits.stop_delay_ms = 10_000
        log.format = "json"
    };
    add_defaults(&mut cluster.gateway_settings, gateway);

    // New gateways that cannot reach their own region must not replace working ones. They do not
    // wait for another region, which may be gone.
    if cluster.has_several_releases() {
        for Gateway { region, settings, .. } in &mut cluster.gateways {
            let region = region.as_ref().expect("a gateway in Kubernetes has a region");
            add_defaults(settings, toml! { nodes.own_region = (region.as_str()) });
        }
    } else {
        add_defaults(&mut cluster.gateway_settings, toml! { nodes.ready_needs = "every-region" });
    }

    // A pod has no volume for scheduled backups, unless the operator adds one.
    for region in cluster.regions.values_mut() {
        let node = toml! {
            client_listen = "[::]:7101"
            raft_listen = "[::]:7102"
            monitor_listen = "[::]:7103"
            backup.dir = ""
            log.format = "json"
        };
        add_defaults(&mut region.settings, node);
    }
}

fn add_defaults(settings: &mut Table, mut defaults: Table) {
    servers::merge(&mut defaults, settings);
    *settings = defaults;
}

/// A region of a cluster file with its gateways, as one Helm release.
pub(super) struct Release<'a> {
    cluster: &'a Cluster,
    pub region: &'a Region,
    kubernetes: &'a Kubernetes,
    gateway: &'a Gateway,
}

impl<'a> Release<'a> {
    /// One for each region. Empty if the cluster runs on machines.
    pub(super) fn all(cluster: &'a Cluster) -> impl Iterator<Item = Self> {
        cluster.in_kubernetes().map(move |(region, kubernetes)| {
            let gateway = cluster.gateways.iter().find(|gateway| gateway.runs_in(region));
            Self { cluster, region, kubernetes, gateway: gateway.expect("the cluster file is valid") }
        })
    }

    /// Refuses to give the `host` of this region, once it is formed, to another one. Clients that
    /// dial the host would get a certificate without it, and the other region would get its key.
    pub(super) fn check_keeps_host(&self, file: &Path, keys: &Keys) -> Result<()> {
        let service = self.kubernetes.gateway_host();
        if !self.region.formed_record(file).exists() || self.cluster.gateway_names.contains(&service) {
            return Ok(());
        }

        for Gateway { host, .. } in self.cluster.gateways.iter().filter(|it| !it.runs_in(self.region)) {
            ensure!(
                !keys.certified_names(host)?.contains(service.as_str()),
                "{}: {host} is the host of region {name}, but `gateways` gives it to another region, so nothing \
                 was generated. Write {{ host = \"{host}\", region = \"{name}\" }}. If no client of {name} \
                 uses that host, delete {} and its key instead",
                file.display(),
                keys.gateway(host).certificate.display(),
                name = self.region.name
            );
        }
        Ok(())
    }

    /// Writes both files. `trusted` has the CA certificates.
    pub(super) fn write(
        &self,
        output: &mut Output,
        bundles: &[Bundle],
        trusted: &str,
        scraper: Option<&Pem>,
    ) -> Result<()> {
        let gateway = find_server(bundles, &self.gateway.host, Program::Gateway)?;
        let mut nodes = BTreeMap::new();
        for (id, node) in &self.region.nodes {
            nodes.insert(*id, find_server(bundles, &node.host, Program::Node)?);
        }
        let seal = nodes.values().find_map(|node| node.files.get(SEAL_FILE)).map(|keys| seal_secret(keys));
        self.warn_if_jobs_are_locked_out(gateway);

        let mut secrets: Vec<_> = nodes.iter().map(|(id, node)| node_secret(*id, node)).collect();
        secrets.extend(seal.clone());
        secrets.push(Secret::new("pi-gateway-keys", gateway.files.clone()));
        secrets.push(Secret::new(ROLLOUT, [("config", self.rollout_config(&output.dir, trusted)?.as_str())]));
        secrets.extend(scraper.map(|scraper| {
            Secret::new(
                "pi-scraper",
                [
                    (CA_FILE, trusted),
                    ("scraper-prometheus.crt", scraper.certificate.as_str()),
                    ("scraper-prometheus.key", scraper.key.as_str()),
                ],
            )
        }));

        // The file has no Namespace object: `kubectl delete -f` would delete the volumes with it.
        let cas = Rotated::Cas.in_files(&gateway.files, &output.dir)?;
        let annotations = cas.0.iter().map(|(id, stage)| (format!("{CA_ANNOTATION}{id}"), *stage));
        let annotations = serde_json::to_string(&Stages(annotations.collect()))?;
        let to_yaml = |secret: &Secret| secret.to_yaml(self.kubernetes.namespace(), &annotations);
        let documents: String = secrets.iter().map(to_yaml).collect();
        let name = &self.region.name;
        output.write(
            &format!("{name}/secrets.yaml"),
            &format!("# Contains private keys. {GENERATED}\n{documents}"),
            Content::Key,
        )?;
        output.write(
            &format!("{name}/values.yaml"),
            &self.values(gateway, &nodes, seal.as_ref())?,
            Content::Public,
        )
    }

    /// The Jobs trust only the cluster's CA, and a gateway prefers the certificate for users.
    fn warn_if_jobs_are_locked_out(&self, gateway: &Server) {
        let pem = gateway.files.get("tls.user_certificate");
        let Some(certificate) = pem.and_then(|pem| Description::first(pem)) else { return };

        let host = self.kubernetes.gateway_host();
        let wildcard = format!("*.{}.svc", self.kubernetes.namespace());
        if certificate.names.contains(host.as_str()) || certificate.names.contains(&wildcard) {
            errln!(
                "warning: tls.user_certificate is valid for {host}, which the chart's Jobs dial. Unless the \
                 cluster's CA signed it, no upgrade reaches a node. Get a certificate without that name \
                 (/usr/share/doc/pi-secrets/operating/kubernetes-keys.md)"
            );
        }
    }

    /// The commands that follow `generate`, which wrote below `dir`.
    pub(super) fn next_steps(&self, dir: &Path) -> String {
        let dir = dir.join(self.region.name.as_str());
        let dir = dir.display();
        format!(
            "{NEXT} apply {dir}/secrets.yaml with kubectl, and pass {dir}/values.yaml to helm: \
             /usr/share/doc/pi-secrets/operating/kubernetes.md\n"
        )
    }

    fn values(
        &self,
        gateway: &Server,
        nodes: &BTreeMap<u64, &Server>,
        seal: Option<&Secret>,
    ) -> Result<String> {
        let config = |server: &Server| toml::to_string(&server.config_below(Path::new("/")));

        let mut text = format!("# {GENERATED}\ngenerated:\n");
        writeln!(text, "  region: \"{}\"", self.region.name)?;
        writeln!(text, "  namespace: \"{}\"", self.kubernetes.namespace())?;
        if let Some(seal) = seal {
            writeln!(text, "  sealSecret: {}", seal.name)?;
        }
        if let Some(node) = nodes.values().find(|node| node.files.contains_key(SEAL_FILE)) {
            let stages = Rotated::SealKeys.in_files(&node.files, Path::new(""))?;
            writeln!(text, "  sealStages: {}", serde_json::to_string(&stages)?)?;
        }
        if let Some(domain) = &self.kubernetes.domain {
            writeln!(text, "  domain: \"{domain}\"")?;
        }
        let others = Vec::from_iter(self.cluster.regions.keys().filter(|name| **name != self.region.name));
        if !others.is_empty() {
            writeln!(text, "  otherRegions: {}", serde_json::to_string(&others)?)?;
        }
        writeln!(text, "  gatewayPort: {}", self.gateway.port)?;
        text += &text_block("  ", "clusterFile", &self.cluster_file()?);
        text += &text_block("  ", "gatewayConfig", &config(gateway)?);
        text += "  nodes:\n";
        for (id, node) in nodes {
            text += &text_block("    ", &format!("\"{id}\""), &config(node)?);
        }
        Ok(text)
    }

    /// The part of the cluster file that the chart's Jobs need for `pi cluster rollout`.
    fn cluster_file(&self) -> Result<String> {
        let ids = |ids: Vec<&u64>| ids.into_iter().map(|id| id.cast_signed()).collect::<Vec<_>>();
        let region = toml! {
            nodes = (ids(self.region.nodes.keys().collect()))
            removed = (ids(self.region.removed.iter().collect()))
            kubernetes.namespace = (self.kubernetes.namespace())
        };
        let file = toml! {
            name = (self.cluster.name.as_str())
            gateways = (vec![self.kubernetes.gateway_host().to_string()])
            regions = (Table::from_iter([(self.region.name.to_string(), region.into())]))
        };
        Ok(toml::to_string(&file)?)
    }

    /// The Jobs' credential with their connection settings. Creates it if it is missing.
    fn rollout_config(&self, dir: &Path, trusted: &str) -> Result<String> {
        let path = KeyPaths { dir: dir.join(KEYS) }.job_credential(&self.region.name);
        if !path.exists() {
            disk::create_dir(pi_runtime::files::parent_dir(&path))?;
            KeyFile::generate(ROLLOUT.parse()?, Grant::Operator)?.write_outside_git(&path)?;
        }

        let mut credential = KeyFile::read(&path)?;
        credential.connection = Some(Connection {
            server: self.kubernetes.gateway_host().with_port(self.gateway.port),
            cluster_name: self.cluster.name.to_string(),
            certificate_authority_data: Some(trusted.to_owned()),
            region: Some(self.region.name.to_string()),
        });
        Ok(credential.to_yaml()?.to_string())
    }
}

fn find_server<'b>(bundles: &'b [Bundle], host: &Host, program: Program) -> Result<&'b Server> {
    let mut servers = bundles.iter().filter(|it| it.host == host.as_str()).flat_map(|it| &it.servers);
    servers.find(|it| it.program == program).with_context(|| format!("{host} has no {}", program.name()))
}

/// A key of a YAML mapping whose value is a text of several lines.
fn text_block(indent: &str, key: &str, text: &str) -> String {
    let line = |line: &str| if line.is_empty() { "\n".to_owned() } else { format!("{indent}  {line}\n") };
    format!("{indent}{key}: |\n{}", text.lines().map(line).collect::<String>())
}

/// A Kubernetes Secret.
#[derive(Clone)]
struct Secret {
    name: String,
    /// The node that alone mounts it.
    node: Option<u64>,
    is_immutable: bool,
    files: BTreeMap<String, String>,
}

fn node_secret(id: u64, node: &Server) -> Secret {
    let mut files = node.files.clone();
    files.remove(SEAL_FILE);
    files.extend(node.format_until.map(|until| (FORMAT_UNTIL_FILE.to_owned(), until.to_string())));
    Secret { node: Some(id), ..Secret::new(&Kubernetes::node_name(id), files) }
}

/// The Secret with the seal keys. It is named by its hash, so other keys can never overwrite it.
fn seal_secret(keys: &str) -> Secret {
    let name = format!("pi-seal-{}", &blake3::hash(keys.as_bytes()).to_hex()[..16]);
    Secret { is_immutable: true, ..Secret::new(&name, [(SEAL_FILE, keys)]) }
}

impl Secret {
    fn new<T: Into<String>>(name: &str, files: impl IntoIterator<Item = (T, T)>) -> Self {
        let files = files.into_iter().map(|(name, text)| (name.into(), text.into())).collect();
        Self { name: name.to_owned(), node: None, is_immutable: false, files }
    }

    /// `annotations` is JSON. An immutable Secret does not get them.
    fn to_yaml(&self, namespace: &str, annotations: &str) -> String {
        let Self { name, node, is_immutable, files } = self;
        let annotations =
            if *is_immutable { String::new() } else { format!("  annotations: {annotations}\n") };
        let files = files.iter().filter(|(name, _)| !is_record(name));
        let labels = node.map(|id| format!("  labels: {{{}: \"{id}\"}}\n", Kubernetes::NODE_LABEL));
        let entry = |(name, text): (&String, &String)| format!("  {name}: \"{}\"\n", BASE64.encode(text));
        format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\n  namespace: \"{namespace}\"\n{}\
             {annotations}immutable: {is_immutable}\ndata:\n{}",
            labels.unwrap_or_default(),
            files.map(entry).collect::<String>()
        )
    }
}
