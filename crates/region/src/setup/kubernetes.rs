//! What `generate` writes for a region in Kubernetes: `secrets.yaml` for kubectl, and `values.yaml`
//! for the chart `deploy/helm/pi-secrets`.
//!
//! **Invariant:** the values contain no key. Helm stores them in every release, and users in Git.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_auth::Grant;
use pi_auth::pki::Description;
use pi_client::{Connection, KeyFile};
use pi_cluster_file::layout::{KEYS, KeyPaths};
use pi_cluster_file::stages::Stages;
use pi_cluster_file::{Cluster, Kubernetes, Region};
use pi_runtime::errln;
use toml::{Table, toml};

use super::bundle::{Bundle, CA_FILE, Program, SEAL_FILE, Server};
use super::certificates::Pem;
use super::disk::Content;
use super::output::Output;
use super::pod::FORMAT_UNTIL_FILE;
use super::stages::{Rotated, is_record};
use super::{disk, servers};

/// The name of the operator credential that the chart's rollout Jobs use, and of its Secret.
const ROLLOUT: &str = "pi-rollout";
/// Prefix of the annotations in which a Secret records each CA's stage in a rotation, by CA id.
const CA_ANNOTATION: &str = "ca.secrets.pi/";
const GENERATED: &str = "Written by `pi-region generate`; do not edit.";

/// Adds the settings and names that servers need in pods. The operator's settings win.
///
/// A listener on `[::]` serves IPv4 and IPv6, so the values fit every cluster.
pub(super) fn adapt(cluster: &mut Cluster) {
    let Some((_, kubernetes)) = cluster.in_kubernetes() else { return };
    // The loopback address is for `kubectl port-forward`.
    let names = [kubernetes.gateway_host(), "127.0.0.1".parse().expect("it is an address")];
    cluster.gateway_names.extend(names);

    // `stop_delay_ms`: a load balancer keeps sending connections for some seconds after SIGTERM.
    // `ready_needs`: new gateways that cannot reach the region must not replace working ones.
    let gateway = toml! {
        listen = "[::]:7100"
        monitor_listen = "[::]:7104"
        limits.stop_delay_ms = 10_000
        nodes.ready_needs = "every-region"
        log.format = "json"
    };
    add_defaults(&mut cluster.gateway_settings, gateway);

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

/// The region of a cluster file, as one Helm release.
pub(super) struct Release<'a> {
    cluster: &'a Cluster,
    region: &'a Region,
    kubernetes: &'a Kubernetes,
}

impl<'a> Release<'a> {
    /// `None` if the cluster runs on machines.
    pub(super) fn of(cluster: &'a Cluster) -> Option<Self> {
        cluster.in_kubernetes().map(|(region, kubernetes)| Self { cluster, region, kubernetes })
    }

    /// Writes both files. `trusted` has the CA certificates.
    pub(super) fn write(
        &self,
        output: &mut Output,
        bundles: &[Bundle],
        trusted: &str,
        scraper: Option<&Pem>,
    ) -> Result<()> {
        let servers = || bundles.iter().flat_map(|bundle| &bundle.servers);
        let gateway = servers().find(|it| it.program == Program::Gateway).context("no gateway")?;
        let id = |node: &Server| Some(node.config.get("node_id")?.as_integer()?.cast_unsigned());
        let nodes: BTreeMap<u64, &Server> = servers().filter_map(|it| Some((id(it)?, it))).collect();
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
            "Next: apply {dir}/secrets.yaml with kubectl, and pass {dir}/values.yaml to helm: \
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
        writeln!(text, "  gatewayPort: {}", self.cluster.gateways[0].port)?;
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
            server: self.kubernetes.gateway_host().with_port(self.cluster.gateways[0].port),
            cluster_name: self.cluster.name.to_string(),
            certificate_authority_data: Some(trusted.to_owned()),
            region: Some(self.region.name.to_string()),
        });
        Ok(credential.to_yaml()?.to_string())
    }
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
