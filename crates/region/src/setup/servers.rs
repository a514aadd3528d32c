//! The configuration of each node and gateway of a cluster file, with the files that its settings
//! name. Keys and certificates are added by `generate.rs`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use pi_cluster_file::{Cluster, Gateway, Node, Region};
use pi_node::config::Config;
use pi_runtime::config;
use pi_types::RegionName;
use pi_types::phrases::error_prefix;
use toml::{Table, Value, toml};

use super::bundle::{CA_FILE, NAMES_KEY_FILE, Program, ROOT, SEAL_FILE, Server, setting};
use super::shipped;

/// The client addresses with which gateways find each region: their setting `seeds`.
pub(super) type Contacts = BTreeMap<RegionName, Vec<String>>;

/// The settings that are derived from the cluster file and the keys. The operator cannot set them.
const GENERATED: [&str; 14] = [
    "audit.names_key",
    "client_address",
    "cluster",
    "insecure_plaintext",
    "issuers",
    "node_id",
    "operator",
    "raft_address",
    "region",
    "regions",
    "seal.path",
    "tls.ca",
    "tls.certificate",
    "tls.key",
];

/// The name of a node's certificate and key, without the extension.
pub(super) fn node_stem(region: &Region, id: u64) -> String {
    format!("{}-{id}", region.name)
}

/// The configuration of a node, without `[operator]`. `file` is the path of the cluster file.
pub(super) fn node(file: &Path, cluster: &Cluster, region: &Region, id: u64, node: &Node) -> Result<Server> {
    let origin = format!("{}, node {id} of {}", file.display(), region.name);
    // A name may have addresses of either family, and a listener on `[::]` accepts both.
    let listen =
        |port| SocketAddr::new(node.host.ip().unwrap_or(Ipv6Addr::UNSPECIFIED.into()), port).to_string();
    let tls = tls(Program::Node, &node_stem(region, id));
    let mut config = toml! {
        cluster = (cluster.name.as_str())
        region = (region.name.as_str())
        node_id = (id.cast_signed())
        data_dir = (format!("{ROOT}/var/lib/pi-region"))
        client_listen = (listen(node.client_port))
        raft_listen = (listen(node.raft_port))
        monitor_listen = (listen(node.monitor_port))
        tls = (tls.clone())
        monitor = (tls)
        [seal]
        provider = "key-file"
        [audit]
        names_key = (Program::Node.path_of(NAMES_KEY_FILE))
        [backup]
        dir = (format!("{ROOT}/var/backups/pi-region"))
    };
    add_settings(&mut config, [&region.settings, &node.settings]).context(origin.clone())?;

    // Added after the operator's settings, which may change the listen addresses and the provider.
    for (key, listen, address) in [
        ("client_address", "client_listen", node.client_address()),
        ("raft_address", "raft_listen", node.raft_address()),
    ] {
        if config[listen].as_str() != Some(&address) {
            config.insert(key.to_owned(), address.into());
        }
    }
    if setting(&config, "seal.provider").and_then(Value::as_str) == Some("key-file") {
        merge(&mut config, &toml! { seal.path = (Program::Node.path_of(SEAL_FILE)) });
    }
    if let Some(Value::Table(backup)) = config.get_mut("backup") {
        backup.retain(|key, value| key != "dir" || value.as_str() != Some(""));
    }
    if !region.issuers.is_empty() {
        config.insert("issuers".to_owned(), region.issuers.clone().into());
    }

    let server = shipped::add(Program::Node, config, file).context(origin.clone())?;
    load_node_config(&origin, &server.config_below(Path::new("/")))?;
    shipped::check_issuers(&region.issuers, file).context(origin)?;
    Ok(server)
}

/// Validates a node's configuration as the node would. Errors name `origin`.
pub(super) fn load_node_config(origin: &str, table: &Table) -> Result<Config> {
    let text = toml::to_string(table)?;
    Ok(config::from_sources(Some((Path::new(origin), &text)), "", std::iter::empty(), &[])?)
}

/// The configuration of a gateway whose certificate and key are named `stem`.
pub(super) fn gateway(
    file: &Path,
    cluster: &Cluster,
    contacts: &Contacts,
    gateway: &Gateway,
    stem: &str,
) -> Result<Server> {
    let origin = format!("{}, gateway {}", file.display(), gateway.host);
    // Listen on all addresses: users often come through NAT or a load balancer.
    let ip = match gateway.host.ip() {
        Some(ip) if ip.is_loopback() => ip,
        Some(IpAddr::V4(_)) => Ipv4Addr::UNSPECIFIED.into(),
        Some(IpAddr::V6(_)) | None => Ipv6Addr::UNSPECIFIED.into(),
    };
    let regions = cluster.regions.values().map(|region| match gateway.domain_of(region) {
        Some(domain) => toml! {
            name = (region.name.as_str())
            seeds = (gateway.contacts_of(region))
            domain = (domain.as_str())
        },
        None => toml! {
            name = (region.name.as_str())
            seeds = (contacts[&region.name].clone())
        },
    });
    let tls = tls(Program::Gateway, stem);
    let mut config = toml! {
        listen = (SocketAddr::new(ip, gateway.port).to_string())
        monitor_listen = (SocketAddr::new(ip, gateway.monitor_port).to_string())
        regions = (regions.collect::<Vec<_>>())
        tls = (tls.clone())
        monitor = (tls)
    };
    add_settings(&mut config, [&cluster.gateway_settings, &gateway.settings]).context(origin.clone())?;

    let server = shipped::add(Program::Gateway, config, file).context(origin.clone())?;
    if !cluster.gateway_settings.is_empty() || !gateway.settings.is_empty() {
        check_gateway_config(&origin, &server.config_below(Path::new("/")))?;
    }
    Ok(server)
}

/// Lets `pi-gateway`, which is in the same package, validate a configuration.
fn check_gateway_config(origin: &str, table: &Table) -> Result<()> {
    const INPUT: &str = "/dev/stdin";
    let program = std::env::current_exe()?.with_file_name(Program::Gateway.name());
    let mut child = Command::new(&program)
        .args(["--config", INPUT, "--dump-config"])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run {}, which checks the gateways' settings", program.display()))?;
    child.stdin.take().expect("it is piped").write_all(toml::to_string(table)?.as_bytes())?;

    let output = child.wait_with_output()?;
    let error = String::from_utf8_lossy(&output.stderr).replace(INPUT, origin);
    ensure!(output.status.success(), "{}", error.trim_start_matches(&error_prefix("pi-gateway")).trim_end());
    Ok(())
}

fn tls(program: Program, stem: &str) -> Table {
    toml! {
        ca = (program.path_of(CA_FILE))
        certificate = (program.path_of(&format!("{stem}.crt")))
        key = (program.path_of(&format!("{stem}.key")))
    }
}

/// Adds the operator's settings. Later ones win.
fn add_settings(config: &mut Table, layers: [&Table; 2]) -> Result<()> {
    for settings in layers {
        if let Some(key) = GENERATED.iter().find(|key| setting(settings, key).is_some()) {
            let hint = if *key == "issuers" { ", and write `[[regions.NAME.issuers]]`" } else { "" };
            bail!("key `{key}`: this setting is generated. Remove it from the settings{hint}");
        }
        merge(config, settings);
    }
    Ok(())
}

/// Sets the keys of `changes`, and keeps the other keys of their sections.
pub(super) fn merge(table: &mut Table, changes: &Table) {
    for (key, change) in changes {
        match (table.get_mut(key), change) {
            (Some(Value::Table(section)), Value::Table(changes)) => merge(section, changes),
            _ => _ = table.insert(key.clone(), change.clone()),
        }
    }
}
