//! The generated files of a cluster's clients: `config` for `pi`, and the directory `prometheus`.
//!
//! Operators add to `config` and `prometheus.yml`, so a later run keeps their changes.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_auth::pem;
use pi_auth::pki::Description;
use pi_client::config::Config;
use pi_client::{ConfigFile, KeyFile};
use pi_cluster_file::layout::{CONFIG, TRUSTED};
use pi_cluster_file::{Cluster, Gateway, Node};
use serde_json::json;

use super::certificates::Pem;
use super::disk::{self, Content};
use super::keys::{Keys, OPERATOR};
use super::output::Output;

const CONTEXT: &str = "operator";

/// Creates the configuration of `pi`, or updates the gateways and the CA in an existing one.
pub(super) fn write_pi_config(
    output: &mut Output,
    cluster_file: &Path,
    cluster: &Cluster,
    keys: &Keys,
    trusted: &str,
) -> Result<()> {
    let path = output.dir.join(CONFIG);
    let existing = disk::read_if_exists(&path)?;
    let mut config = match &existing {
        Some(text) => {
            ConfigFile::parse(text)
                .map_err(|why| anyhow!(why))
                .with_context(|| format!("cannot update {}. Move it away to get a new one", path.display()))?
                .config
        }
        None if keys.credential().exists() => operator_config(cluster, &keys.credential())?,
        None => return Ok(()),
    };

    let entry = config.cluster_entry(cluster.name.as_str());
    let before = entry.clone();
    entry.server = cluster.gateways.iter().map(Gateway::address).collect::<Vec<_>>().join(",");
    entry.certificate_authority_data = Some(BASE64.encode(trusted));
    if existing.is_none() {
        entry.certificate_authority = committed_cas(cluster_file, trusted);
    }
    if existing.is_none() || *entry != before {
        output.write(CONFIG, &config.to_yaml()?, Content::Key)?;
    }
    Ok(())
}

/// The operator's [`TRUSTED`], with which `deploy` can check a public certificate. An outdated file
/// lacks the CA that signs, which is the first of `trusted`, and would lock `pi` out.
fn committed_cas(cluster_file: &Path, trusted: &str) -> Option<PathBuf> {
    let path = std::path::absolute(cluster_file.with_file_name(TRUSTED)).ok()?;
    let signing = Description::first(trusted)?;
    Description::all(&pem::read(&path).ok()?).any(|ca| ca == signing).then_some(path)
}

fn operator_config(cluster: &Cluster, credential: &Path) -> Result<Config> {
    let mut config = Config::default();
    CONTEXT.clone_into(&mut config.current_context);
    CONTEXT.clone_into(&mut config.operator_context);
    KeyFile::read(credential)?.write_user(config.user_entry(OPERATOR));

    let context = config.context_entry(CONTEXT);
    context.cluster = cluster.name.to_string();
    context.user = OPERATOR.to_owned();
    if cluster.regions.len() == 1 {
        context.region = cluster.regions.keys().next().map(ToString::to_string);
    }
    Ok(config)
}

/// Writes the files for `/etc/prometheus`.
pub(super) fn write_prometheus(
    output: &mut Output,
    cluster: &Cluster,
    trusted: &str,
    scraper: Option<&Pem>,
) -> Result<()> {
    let targets = |addresses: Vec<String>| format!("{:#}\n", json!([{ "targets": addresses }]));
    let nodes = cluster.regions.values().flat_map(|region| region.nodes.values());
    for (name, text) in [
        ("ca.crt", trusted),
        ("alerts.yml", include_str!("../../../../deploy/prometheus/alerts.yml")),
        ("alerts-central.yml", include_str!("../../../../deploy/prometheus/alerts-central.yml")),
        ("pi-region.json", &targets(nodes.map(Node::monitor_address).collect())),
        ("pi-gateway.json", &targets(cluster.gateways.iter().map(Gateway::monitor_address).collect())),
    ] {
        output.write(&format!("prometheus/{name}"), text, Content::Public)?;
    }
    if let Some(scraper) = scraper {
        output.write("prometheus/scraper-prometheus.crt", &scraper.certificate, Content::Public)?;
        output.write("prometheus/scraper-prometheus.key", &scraper.key, Content::Key)?;
    }

    let config = include_str!("prometheus.yml").replace("CLUSTER", cluster.name.as_str());
    for (name, text) in
        [("prometheus/prometheus.yml", config), ("prometheus/pi-kubelet.json", targets(Vec::new()))]
    {
        if !output.dir.join(name).exists() {
            output.write(name, &text, Content::Public)?;
        }
    }
    Ok(())
}
