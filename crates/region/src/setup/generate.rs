//! `pi-region generate`: checks the cluster file, completes the directory `keys`, and writes each
//! machine's file.
//!
//! Except for the serial of a changed machine's file, the output depends only on the cluster file
//! and on `keys`. A second run changes no byte.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::str::FromStr;

use anyhow::{Context as _, Result, bail, ensure};
use pi_auth::pki::{Description, MONITOR_NAME, Subject};
use pi_cluster_file::{Cluster, Gateway, Host, Region};
use pi_net::PeerIdentity;
use pi_types::RegionName;

use super::bundle::{self, Bundle, CA_FILE, NAMES_KEY_FILE, SEAL_FILE, Server, setting};
use super::certificates::{Certificates, Pem};
use super::keys::Keys;
use super::kubernetes::Release;
use super::output::Output;
use super::{clients, disk, import, kubernetes, servers};

/// The generated files that contain keys, as lines of `.gitignore`.
const IGNORED: [&str; 5] = ["/keys/", "/hosts/", "/config", "*.key", "/*/secrets.yaml"];
/// Keeps a gateway's name within the limit of its identity.
const GATEWAY_NAME_BYTES_MAX: usize = 128;

/// The options of the command line.
pub(crate) struct Options<'a> {
    /// Whether a missing CA or seal key is created.
    pub creates_keys: bool,
    pub import: Option<&'a Path>,
    pub ca_key: Option<&'a Path>,
    pub renews_all: bool,
    /// The nodes that may be formatted again.
    pub format: &'a [NodeChoice],
}

/// A node on the command line: `ID` or `REGION/ID`.
#[derive(Clone, Debug)]
pub(crate) struct NodeChoice {
    region: Option<RegionName>,
    id: u64,
}

impl FromStr for NodeChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected ID or REGION/ID, such as 4 or us-central1/4";
        let (region, id) = text.split_once('/').map_or((None, text), |(region, id)| (Some(region), id));
        let region = region.map(str::parse).transpose().map_err(|_| EXPECTED)?;
        Ok(Self { region, id: id.parse().map_err(|_| EXPECTED)? })
    }
}

impl NodeChoice {
    fn find<'a>(&self, cluster: &'a Cluster) -> Result<(&'a RegionName, u64)> {
        let id = self.id;
        let named =
            cluster.regions.values().filter(|it| self.region.as_ref().is_none_or(|name| *name == it.name));
        match named.filter(|region| region.nodes.contains_key(&id)).collect::<Vec<_>>()[..] {
            [region] => Ok((&region.name, id)),
            [] => bail!("--format: the cluster file has no such node {id}"),
            [first, ..] => {
                bail!("--format: several regions have a node {id}. Name one: `--format {}/{id}`", first.name)
            }
        }
    }
}

/// Generates everything for the cluster file at `file`. Returns the command's output.
pub(crate) fn run(file: &Path, options: &Options<'_>) -> Result<String> {
    let mut cluster = Cluster::load(file)?;
    kubernetes::adapt(&mut cluster);
    let mut output = Output { dir: file.parent().unwrap_or(Path::new("")).to_owned(), changes: Vec::new() };
    let keys = Keys { dir: output.dir.join("keys") };

    // Find the mistakes in the input before anything is written.
    check_hosts(file, &cluster)?;
    let sealed_by_file = check_settings(file, &cluster)?;
    let formatted: Vec<_> = options.format.iter().map(|node| node.find(&cluster)).collect::<Result<_>>()?;
    if let Some(from) = options.import {
        ignore_in_git(&output.dir, &cluster)?;
        import::run(from, &cluster, &keys)?;
    }
    check_keys(file, &cluster, &sealed_by_file, &keys, options)?;

    ignore_in_git(&output.dir, &cluster)?;
    if options.creates_keys {
        keys.create_cluster(&cluster.name)?;
    }
    let certificates = Certificates::open(&cluster, &keys, options.ca_key, options.renews_all)?;

    // Seal keys come first. After an interruption, a region with a recorded node would get none.
    for region in sealed_by_file {
        keys.seal_keys(region)?;
    }
    for (region, id) in formatted {
        keys.allow_format(region, id)?;
    }

    let mut generator = Generator { file, cluster: &cluster, keys: &keys, certificates };
    let bundles = generator.bundles()?;
    let mut certificates = generator.certificates;
    let scraper = certificates.ensure(&keys.scraper(), Subject::Scraper(clients::SCRAPER), "Prometheus")?;

    let release = Release::of(&cluster);
    if let Some(release) = &release {
        release.write(&mut output, &bundles, &certificates.trusted, &scraper)?;
    } else {
        write_hosts(&mut output, bundles)?;
        clients::write_prometheus(&mut output, &cluster, &certificates.trusted, &scraper)?;
    }
    clients::write_pi_config(&mut output, &cluster, &keys, &certificates.trusted)?;
    for warning in certificates.warnings() {
        eprintln!("warning: {warning}");
    }
    Ok(report(&certificates.issued, &output, &keys, release.as_ref(), options))
}

fn report(
    issued: &[String],
    output: &Output,
    keys: &Keys,
    release: Option<&Release<'_>>,
    options: &Options<'_>,
) -> String {
    if output.changes.is_empty() {
        return "Nothing changed.\n".to_owned();
    }
    let mut text: String = issued.iter().chain(&output.changes).map(|line| format!("{line}\n")).collect();
    if options.creates_keys {
        text += &format!(
            "Keep a copy of {} in a safe place. No secret and no backup can be read without it.\n",
            keys.dir.display()
        );
    }
    if let Some(release) = release {
        return text + &release.next_steps(&output.dir);
    }
    let hosts = output.dir.join("hosts");
    let hosts = hosts.display();
    text + &format!("Next: for h in $(ls {hosts}); do ssh root@$h pi-region install - <{hosts}/$h; done\n")
}

/// A machine has one unit and one configuration for each program.
fn check_hosts(file: &Path, cluster: &Cluster) -> Result<()> {
    let gateways = cluster.gateways.iter().map(|gateway| (&gateway.host, "gateway"));
    let nodes = cluster.regions.values().flat_map(|it| it.nodes.values()).map(|node| (&node.host, "node"));
    let mut seen = std::collections::BTreeSet::new();
    match gateways.chain(nodes).find(|server| !seen.insert(*server)) {
        Some((host, kind)) => {
            bail!("{}: {host} has two {kind}s, but a machine can run only one", file.display())
        }
        None => Ok(()),
    }
}

/// Validates every server's settings. Returns the regions whose provider is a key file.
fn check_settings<'a>(file: &Path, cluster: &'a Cluster) -> Result<Vec<&'a RegionName>> {
    for gateway in &cluster.gateways {
        servers::gateway(file, cluster, gateway, "gateway")?;
    }
    let mut sealed_by_file = Vec::new();
    for region in cluster.regions.values() {
        for (id, node) in &region.nodes {
            if has_seal_file(&servers::node(file, cluster, region, *id, node)?) {
                sealed_by_file.push(&region.name);
            }
        }
    }
    sealed_by_file.dedup();
    Ok(sealed_by_file)
}

fn has_seal_file(node: &Server) -> bool {
    setting(&node.config, "seal.path").is_some()
}

/// Refuses to continue without a CA or seal key, unless it is for a new cluster or region.
fn check_keys(
    file: &Path,
    cluster: &Cluster,
    sealed_by_file: &[&RegionName],
    keys: &Keys,
    options: &Options<'_>,
) -> Result<()> {
    let create = format!("`pi-region generate {} --new`", file.display());
    let ca = keys.ca().certificate;

    // A clone of the Git repository has the records, but no keys.
    for region in cluster.regions.values() {
        let record = region.formed_record(file);
        ensure!(
            !record.exists() || keys.region(&region.name).exists(),
            "{} records that region {} exists, but its keys are not in {}, which Git does not store. Restore \
             the latest copy of that directory. To give up the region and all its secrets, delete the record",
            record.display(),
            region.name,
            keys.dir.display()
        );
    }

    if !ca.exists() {
        let ca = ca.display();
        ensure!(
            !cluster.regions.keys().any(|region| keys.has_nodes(region)),
            "{ca} is missing, but the cluster's servers trust that CA. Restore the file, or copy \
             /etc/pi-region/ca.crt from a node"
        );
        ensure!(
            options.creates_keys,
            "{ca} does not exist. For a new cluster, run {create}. For an existing one, restore its directory \
             `keys`, or use `--import DIR` if it was set up with `pi-region cert`"
        );
    }

    for region in sealed_by_file.iter().filter(|region| !keys.seal(region).exists()) {
        let path = keys.seal(region);
        let restore = format!("copy /etc/pi-region/seal.keys from one of its nodes to {}", path.display());
        ensure!(
            !keys.has_nodes(region) && !cluster.regions[*region].formed_record(file).exists(),
            "the seal key of region {region} is missing, and a new key could not decrypt its secrets. Restore \
             the file, or {restore}"
        );
        ensure!(
            options.creates_keys,
            "region {region} has no seal key. For a new region, run {create}. For an existing one, {restore}"
        );
    }
    Ok(())
}

/// Adds keys and certificates to the servers' configurations.
struct Generator<'a> {
    file: &'a Path,
    cluster: &'a Cluster,
    keys: &'a Keys,
    certificates: Certificates,
}

impl Generator<'_> {
    fn bundles(&mut self) -> Result<Vec<Bundle>> {
        let mut by_host = BTreeMap::<&Host, Vec<Server>>::new();
        for region in self.cluster.regions.values() {
            for (id, node) in &region.nodes {
                by_host.entry(&node.host).or_default().push(self.node(region, *id)?);
            }
        }
        for gateway in &self.cluster.gateways {
            by_host.entry(&gateway.host).or_default().push(self.gateway(gateway)?);
        }
        Ok(by_host.into_iter().map(|(host, servers)| Bundle { host: host.to_string(), servers }).collect())
    }

    fn node(&mut self, region: &Region, id: u64) -> Result<Server> {
        let name = &region.name;
        let mut server = servers::node(self.file, self.cluster, region, id, &region.nodes[&id])?;
        server.config.extend(self.keys.operator_section()?);
        if has_seal_file(&server) {
            server.files.insert(SEAL_FILE.to_owned(), self.keys.seal_keys(name)?);
        }
        server.files.insert(NAMES_KEY_FILE.to_owned(), self.keys.audit_names_key(name)?);

        // Only an id without any trace in `keys` is new.
        let pair = self.keys.node(name, id);
        let is_new =
            !pair.key.exists() && !pair.certificate.exists() && self.keys.format_until(name, id)?.is_none();
        let identity = PeerIdentity::Node { cluster: self.cluster.name.clone(), region: name.clone(), id };
        let names = [MONITOR_NAME.to_owned()];
        let pem = self.certificates.ensure(
            &pair,
            Subject::Peer(&identity, &names),
            &format!("node {id} of {name}"),
        )?;
        if is_new {
            self.keys.allow_format(name, id)?;
        }
        server.format_until = self.keys.format_until(name, id)?.map(jiff::Timestamp::as_second);
        Ok(self.with_certificate(server, &servers::node_stem(region, id), pem))
    }

    fn gateway(&mut self, gateway: &Gateway) -> Result<Server> {
        let host = &gateway.host;
        let pair = self.keys.gateway(host);

        // A running gateway refuses a certificate with another name, so an imported name stays.
        let prefix = format!("pi://{}/gateway/", self.cluster.name);
        let existing = disk::read_if_exists(&pair.certificate)?.and_then(|pem| Description::first(&pem));
        let existing = existing.iter().flat_map(|it| &it.names).find_map(|name| name.strip_prefix(&prefix));
        let by_host = || host.as_str().replace(':', "-").chars().take(GATEWAY_NAME_BYTES_MAX).collect();
        let name = existing.map_or_else(by_host, str::to_owned);
        let identity: PeerIdentity = format!("{prefix}{name}").parse()?;

        let hosts = [host].into_iter().chain(&self.cluster.gateway_names).map(Host::to_string);
        let names: Vec<_> = hosts.chain([MONITOR_NAME.to_owned()]).collect();
        let pem =
            self.certificates.ensure(&pair, Subject::Peer(&identity, &names), &format!("gateway {host}"))?;
        let stem = format!("gateway-{name}");
        Ok(self.with_certificate(servers::gateway(self.file, self.cluster, gateway, &stem)?, &stem, pem))
    }

    fn with_certificate(&self, mut server: Server, stem: &str, pem: Pem) -> Server {
        server.files.extend([
            (CA_FILE.to_owned(), self.certificates.trusted.clone()),
            (format!("{stem}.crt"), pem.certificate),
            (format!("{stem}.key"), pem.key),
        ]);
        server
    }
}

/// Writes each machine's file, and deletes those of machines that left the cluster file. Their keys
/// stay in the directory `keys`.
fn write_hosts(output: &mut Output, bundles: Vec<Bundle>) -> Result<()> {
    let dir = output.dir.join("hosts");
    let hosts: Vec<_> = bundles.iter().map(|bundle| bundle.host.clone()).collect();
    for (host, bundle) in hosts.iter().zip(bundles) {
        let old = disk::read(&dir.join(host)).unwrap_or_default();
        output.write(&format!("hosts/{host}"), &bundle.into_text(&old)?)?;
    }

    for entry in dir.read_dir().with_context(|| format!("cannot list {}", dir.display()))? {
        let path = entry?.path();
        let is_current = hosts.iter().any(|host| path.ends_with(host));
        if !is_current && disk::read(&path).is_ok_and(|text| bundle::STAMP.is_intact(&text)) {
            std::fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
            output.changes.push(format!("Deleted {}", path.display()));
        }
    }
    Ok(())
}

/// The cluster file belongs in Git, and the keys next to it do not.
fn ignore_in_git(dir: &Path, cluster: &Cluster) -> Result<()> {
    let path = dir.join(".gitignore");
    let mut text = disk::read_if_exists(&path)?.unwrap_or_default();
    let named = servers::private_files(cluster).into_iter().filter_map(ignore_rule);
    let rules = IGNORED.into_iter().map(str::to_owned).chain(named);
    let missing: Vec<_> =
        rules.filter(|rule| !text.lines().any(|line| line == rule || line == "*")).collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    disk::write(&path, &(text + &missing.join("\n") + "\n")).map(drop)
}

/// The line of `.gitignore` that matches exactly `path`. `None` if the path leaves the directory.
fn ignore_rule(path: &str) -> Option<String> {
    let escape = |c: char| r"\*?[ ".contains(c).then_some('\\').into_iter().chain([c]);
    let part = |component: Component<'_>| match component {
        Component::CurDir => Some(String::new()),
        Component::Normal(name) => Some(format!("/{}", name.display()).chars().flat_map(escape).collect()),
        _ => None,
    };
    Path::new(path).components().map(part).collect()
}
