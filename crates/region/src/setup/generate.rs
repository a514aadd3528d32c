//! `pi-region generate`: checks the cluster file, completes the directory `keys`, and writes each
//! machine's file.
//!
//! The output depends only on the cluster file and the directories `keys` and `formed` (the
//! existing regions). A rerun changes no byte.
//! Only `edit.rs` and `operator.rs` may ask the regions, to correct those directories.

mod public;

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use pi_auth::pki::{MONITOR_NAME, Subject};
use pi_cluster_file::layout::{CONFIG, HOSTS, KEYS};
use pi_cluster_file::phrases::NOTHING_CHANGED;
use pi_cluster_file::{Cluster, Gateway, Host, Region};
use pi_net::PeerIdentity;
use pi_runtime::{errln, files, git};
use pi_seal::kms::key_file::key_ids;
use pi_types::RegionName;
use pi_types::terminal::shell_path;

use super::bundle::{self, Bundle, CA_FILE, NAMES_KEY_FILE, SEAL_FILE, Server, setting};
use super::certificates::{Certificates, Pem};
use super::disk::Content;
use super::edit::Edit;
use super::import::EMERGENCIES;
use super::keys::Keys;
use super::kubernetes::Release;
use super::operator::IfUnchecked;
use super::output::Output;
use super::report::{Outcome, Warnings};
use super::servers::Contacts;
use super::stages::{Rotated, unsaved_seal_keys};
use super::{all, clients, disk, import, kubernetes, operator, restore, servers, shipped};

/// The generated files that contain keys, and backups, as lines of `.gitignore`. The last rule also
/// covers a backup that is unfinished or was set aside, such as `NAME.pibackup.revision-7`.
const IGNORED: [&str; 6] = ["/keys/", "/hosts/", "/config", "*.key", "/*/secrets.yaml", "*.pibackup*"];
const HELM_GUIDE: &str = "/usr/share/doc/pi-secrets/reference/helm.md";
const KEYS_FROM_SECRETS: &str =
    "/usr/share/doc/pi-secrets/operating/kubernetes-keys.md#get-the-keys-from-the-secrets";

/// The options of the command line.
#[derive(Default)]
pub(crate) struct Options<'a> {
    /// Whether a missing CA or seal key is created.
    pub creates_keys: bool,
    pub import: Option<&'a Path>,
    pub ca_key: Option<&'a Path>,
    /// Whether certificates are renewed even if they are not due.
    pub renews_all: bool,
    /// The nodes that may be formatted again.
    pub format: &'a [NodeChoice],
    /// A backup that the nodes must be able to decrypt.
    pub backup: Option<&'a Path>,
    /// Whether this run is part of a restore, a recovery or a key's rotation. A mistake that stops
    /// no server must not stop those, so it only gets a warning.
    pub is_repair: bool,
    /// The directory that gets all output instead of the cluster file's.
    pub preview: Option<&'a Path>,
    pub warnings: Warnings,
}

impl Options<'_> {
    /// The command that generates for `file`, with the options that it cannot succeed without.
    fn command_line(&self, file: &Path) -> String {
        let new = if self.creates_keys { " --new" } else { "" };
        let ca_key = self.ca_key.map(|path| format!(" --ca-key {}", shell_path(path))).unwrap_or_default();
        format!("pi-region generate {}{new}{ca_key}", shell_path(file))
    }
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

/// Generates everything for the cluster file at `file`.
pub(crate) fn run(file: &Path, options: &Options<'_>) -> Result<Outcome> {
    let mut directory = Directory::open(file, options)?;
    if let Some(preview) = options.preview {
        directory.keys = directory.keys.linked_in(preview.join(KEYS))?;
    }

    let mut text = match options.backup {
        Some(backup) => restore::add_retired_keys(&directory.cluster, &directory.keys, backup)?,
        None => String::new(),
    };
    text += &directory.generate(options)?;
    if text.is_empty() {
        return Ok(Outcome { changes: text, next: format!("{NOTHING_CHANGED}.\n") });
    }

    let keys = &directory.keys;
    if options.creates_keys || options.import.is_some() {
        text += &format!(
            "Keep a copy of {} in a safe place. No secret and no backup can be read without it.\n",
            keys.dir.display()
        );
    }
    for region in &directory.sealed_by_file {
        let path = keys.seal(region);
        if key_ids(&path, keys.seal_keys(region)?.as_bytes())?.len() > 1 {
            text += &format!(
                "{} has several keys. Check that your safe copy has them all before a new one becomes active.\n",
                path.display()
            );
        }
    }

    // A restore applies the Secrets only after the values.
    let next = if options.backup.is_some() && directory.cluster.is_in_kubernetes() {
        format!("Next: roll out or commit the values, with a new node in `hold`: {HELM_GUIDE}\n")
    } else {
        directory.next_step("")
    };
    Ok(Outcome { changes: text, next })
}

/// A checked cluster file, and the keys next to it.
pub(super) struct Directory<'a> {
    pub file: &'a Path,
    pub cluster: Cluster,
    pub keys: Keys,
    /// The regions whose encryption seeds are protected by a key file (*seal keys*), not by a KMS.
    pub sealed_by_file: Vec<RegionName>,
}

impl<'a> Directory<'a> {
    /// Finds the mistakes in the input. Writes nothing but the keys of `--import`.
    pub(super) fn open(file: &'a Path, options: &Options<'_>) -> Result<Self> {
        let mut cluster = Cluster::load(file)?;
        kubernetes::adapt(&mut cluster);
        let keys = Keys::beside(file);
        let edit = Edit::read(file, &cluster)?;

        check_file(file, &cluster, &edit.contacts(), options)?;
        let sealed_by_file = sealed_by_file(file, &cluster)?;
        let formatted: Vec<_> =
            options.format.iter().map(|node| node.find(&cluster)).collect::<Result<_>>()?;
        if let Some(from) = options.import {
            ignore_in_git(file, &cluster)?.iter().for_each(|line| errln!("{line}"));
            let needs = import::Needs { sealed_by_file: &sealed_by_file, ca_key: options.ca_key };
            import::run(from, &cluster, &keys, &needs)?;
        }
        check_keys(file, &cluster, &sealed_by_file, &keys, options)?;
        edit.check(&keys, &formatted, &options.command_line(file))?;
        Release::all(&cluster).try_for_each(|release| release.check_keeps_host(file, &keys))?;
        Ok(Self { file, cluster, keys, sealed_by_file })
    }

    fn dir(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// Completes the keys, and writes all other files. Returns one line for each change.
    pub(super) fn generate(&self, options: &Options<'_>) -> Result<String> {
        let Self { file, cluster, keys, sealed_by_file } = self;
        let changes = if options.preview.is_none() { ignore_in_git(file, cluster)? } else { Vec::new() };
        if options.creates_keys {
            keys.create_cluster(&cluster.name)?;
        }
        let certificates =
            Certificates::open(cluster, keys, options.ca_key, options.renews_all, &options.warnings)?;

        let dir = options.preview.unwrap_or(self.dir()).to_owned();
        let mut output = Output { dir, changes, warnings: options.warnings.clone() };
        self.review_operator(options, &certificates.trusted, &mut output)?;

        // Create seal keys first. If a run stops after recording a node, no later run creates them.
        for region in sealed_by_file {
            keys.seal_keys(region)?;
        }
        for node in options.format {
            let (region, id) = node.find(cluster)?;
            keys.allow_format(region, id)?;
        }

        let edit = Edit::read(file, cluster)?;
        let ca_stages =
            toml::to_string(&Rotated::Cas.in_keys(&keys.ca().certificate, &keys.next_ca().certificate)?)?;
        let mut generator =
            Generator { file, cluster, keys, contacts: edit.contacts(), certificates, ca_stages };
        let bundles = generator.bundles(&options.warnings)?;
        let mut certificates = generator.certificates;
        let scraper = certificates.ensure_scraper(&keys.scraper())?;

        if cluster.is_in_kubernetes() {
            for release in Release::all(cluster) {
                release.write(&mut output, &bundles, &certificates.trusted, scraper.as_ref())?;
            }
        } else {
            if options.preview.is_none() {
                edit.save_records()?;
            }
            write_hosts(&mut output, bundles)?;
            clients::write_prometheus(&mut output, cluster, &certificates.trusted, scraper.as_ref())?;
        }

        // A preview would copy the operator's key, which only a clone without a `config` needs.
        if options.preview.is_none() || !file.with_file_name(CONFIG).exists() {
            clients::write_pi_config(&mut output, file, cluster, keys, &certificates.trusted)?;
        }
        for warning in certificates.warnings().into_iter().chain(public::warnings(file, cluster)) {
            options.warnings.add(warning);
        }
        Ok(certificates.issued.iter().chain(&output.changes).map(|line| format!("{line}\n")).collect())
    }

    /// Reviews the configured operator if an existing cluster gets a region without data.
    fn review_operator(&self, options: &Options<'_>, trusted: &str, output: &mut Output) -> Result<()> {
        let Self { file, cluster, keys, .. } = self;
        let formatted: Vec<_> = options.format.iter().map(|it| it.find(cluster)).collect::<Result<_>>()?;
        let is_empty = |Region { name, nodes, .. }: &&Region| {
            nodes.keys().all(|id| keys.is_new_node(name, *id) || formatted.contains(&(name, *id)))
        };
        let empty: Vec<_> = cluster.regions.values().filter(is_empty).map(|region| &region.name).collect();
        if empty.is_empty() || !cluster.regions.values().any(|region| region.formed_record(file).exists()) {
            return Ok(());
        }

        // Use only the generated `config`. The user's own configuration of `pi` may be for another
        // cluster.
        let config = file.with_file_name(CONFIG);
        if !config.exists() {
            clients::write_pi_config(output, file, cluster, keys, trusted)?;
        }
        if config.exists() {
            // A backup records which operators are disabled, and no other region can know more.
            let restores_only_region = options.backup.is_some() && cluster.regions.len() == 1;
            let if_unchecked = if restores_only_region { IfUnchecked::Continue } else { IfUnchecked::Warn };
            output.changes.extend(operator::review(
                file,
                cluster,
                keys,
                &empty,
                if_unchecked,
                &options.warnings,
            )?);
        }
        Ok(())
    }

    /// The line with the command that brings the files to the servers. `options` is appended to
    /// `pi cluster deploy`.
    pub(super) fn next_step(&self, options: &str) -> String {
        let deploy = format!("Next: `pi cluster deploy -f {}{options}`", shell_path(self.file));
        if self.cluster.is_in_kubernetes() {
            return format!("{deploy}. If you run Helm yourself: {HELM_GUIDE}\n");
        }
        deploy + "\n"
    }
}

/// Refuses two nodes or two gateways on a machine, which has one systemd unit for each program.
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

/// Finds the mistakes that the cluster file shows without the keys, and reports them together.
fn check_file(file: &Path, cluster: &Cluster, contacts: &Contacts, options: &Options<'_>) -> Result<()> {
    // The gateways share most settings, and so do a region's nodes. So each kind has one error.
    let check_gateway = |gateway| servers::gateway(file, cluster, contacts, gateway, "gateway").map(drop);
    let mut checks = vec![check_hosts(file, cluster), cluster.gateways.iter().try_for_each(check_gateway)];
    checks.extend(cluster.regions.values().map(|region| check_nodes(file, cluster, region, options)));

    if !options.is_repair {
        checks.push(public::check_no_exposed_key(file, cluster));
    }
    all(checks).map(drop)
}

/// Validates the settings of a region's nodes. Except in a repair, it also refuses those of which a
/// node would only warn in its log.
fn check_nodes(file: &Path, cluster: &Cluster, region: &Region, options: &Options<'_>) -> Result<()> {
    for (id, node) in &region.nodes {
        let server = servers::node(file, cluster, region, *id, node)?;
        if options.is_repair {
            continue;
        }

        let origin = format!("{}, node {id} of {}", file.display(), region.name);
        let mistakes = servers::load_node_config(&origin, &server.config_below(Path::new("/")))?.warnings();
        ensure!(mistakes.is_empty(), "{origin}: {}. Correct the cluster file", mistakes.join(". Also, "));
    }
    Ok(())
}

/// The regions that use a key file and not a KMS.
fn sealed_by_file(file: &Path, cluster: &Cluster) -> Result<Vec<RegionName>> {
    let mut names = Vec::new();
    for region in cluster.regions.values() {
        for (id, node) in &region.nodes {
            if has_seal_file(&servers::node(file, cluster, region, *id, node)?) {
                names.push(region.name.clone());
            }
        }
    }
    names.dedup();
    Ok(names)
}

fn has_seal_file(node: &Server) -> bool {
    setting(&node.config, "seal.path").is_some()
}

/// Refuses to continue without a CA or seal key, unless it is for a new cluster or region.
fn check_keys(
    file: &Path,
    cluster: &Cluster,
    sealed_by_file: &[RegionName],
    keys: &Keys,
    options: &Options<'_>,
) -> Result<()> {
    let create = "repeat the command with --new";
    let ca = keys.ca().certificate;

    // A fresh Git clone has `formed/` but no keys. New keys would not fit the existing region.
    for region in cluster.regions.values() {
        let record = region.formed_record(file);
        ensure!(
            !record.exists() || keys.region(&region.name).exists(),
            "{} records that region {} exists, but its keys are not in {}, which Git does not store. Restore \
             the latest copy of that directory. If none is left, get the keys from the nodes with `--import` \
             ({EMERGENCIES})",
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
            "{ca} does not exist. For a new cluster, {create}. For an existing one, restore its directory \
             `keys`, or get the keys from its nodes with `--import DIR` ({EMERGENCIES})"
        );
    }

    for region in sealed_by_file.iter().filter(|region| !keys.seal(region).exists()) {
        let path = keys.seal(region);
        let restore = if cluster.is_in_kubernetes() {
            format!("get {} from the region's Secrets ({KEYS_FROM_SECRETS})", path.display())
        } else {
            format!("copy /etc/pi-region/seal.keys from one of its nodes to {}", path.display())
        };
        ensure!(
            !keys.has_nodes(region) && !cluster.regions[region].formed_record(file).exists(),
            "the seal key of region {region} is missing, and a new key could not decrypt its secrets. Restore \
             the file, or {restore}. If no node has it, restart none: \
             /usr/share/doc/pi-secrets/operating/sealing.md"
        );
        ensure!(
            options.creates_keys,
            "region {region} has no seal key. For a new region, {create}. For an existing one, {restore}"
        );
    }
    Ok(())
}

/// Adds keys and certificates to the servers' configurations.
struct Generator<'a> {
    file: &'a Path,
    cluster: &'a Cluster,
    keys: &'a Keys,
    contacts: Contacts,
    certificates: Certificates,
    /// The stage of each CA in its rotation, as the TOML file that every server gets.
    ca_stages: String,
}

impl Generator<'_> {
    fn bundles(&mut self, warnings: &Warnings) -> Result<Vec<Bundle>> {
        let mut by_host = BTreeMap::<&Host, Vec<Server>>::new();
        for region in self.cluster.regions.values() {
            let mut unsaved = Vec::new();
            for (id, node) in &region.nodes {
                let server = self.node(region, *id)?;
                unsaved = unsaved_seal_keys(&server.files)?;
                by_host.entry(&node.host).or_default().push(server);
            }
            for id in unsaved {
                warnings.add(format!(
                    "cannot read the seal key {id} from {}/retired-{id}.keys. Earlier backups may need \
                     it. Before you install, restore the file, or save a node's key ({EMERGENCIES}). If you have \
                     destroyed the key on purpose, delete the file",
                    self.keys.region(&region.name).display()
                ));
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
            let stages = Rotated::SealKeys.in_keys(&self.keys.seal(name), &self.keys.next_seal(name))?;
            server.files.insert(Rotated::SealKeys.record().to_owned(), toml::to_string(&stages)?);
            add_if_exists(&mut server, Rotated::SealKeys.steps_back(), &self.keys.seal_steps_back(name))?;
        }
        server.files.insert(NAMES_KEY_FILE.to_owned(), self.keys.audit_names_key(name)?);

        let pair = self.keys.node(name, id);
        let is_new = self.keys.is_new_node(name, id);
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
        self.with_certificate(server, &servers::node_stem(region, id), pem)
    }

    fn gateway(&mut self, gateway: &Gateway) -> Result<Server> {
        let host = &gateway.host;
        let pair = self.keys.gateway(host);
        let name = self.keys.gateway_name(&self.cluster.name, host)?;
        let identity: PeerIdentity = format!("pi://{}/gateway/{name}", self.cluster.name).parse()?;

        let hosts = self.cluster.names_of(gateway).into_iter().map(String::from);
        let names: Vec<_> = hosts.chain([MONITOR_NAME.to_owned()]).collect();
        let pem =
            self.certificates.ensure(&pair, Subject::Peer(&identity, &names), &format!("gateway {host}"))?;
        let stem = format!("gateway-{name}");
        self.with_certificate(
            servers::gateway(self.file, self.cluster, &self.contacts, gateway, &stem)?,
            &stem,
            pem,
        )
    }

    fn with_certificate(&self, mut server: Server, stem: &str, pem: Pem) -> Result<Server> {
        server.files.extend([
            (CA_FILE.to_owned(), self.certificates.trusted.clone()),
            (Rotated::Cas.record().to_owned(), self.ca_stages.clone()),
            (format!("{stem}.crt"), pem.certificate),
            (format!("{stem}.key"), pem.key),
        ]);
        add_if_exists(&mut server, Rotated::Cas.steps_back(), &self.keys.ca_steps_back())?;
        Ok(server)
    }
}

/// Adds the file at `path` to a server's files.
fn add_if_exists(server: &mut Server, name: &str, path: &Path) -> Result<()> {
    server.files.extend(disk::read_if_exists(path)?.map(|text| (name.to_owned(), text)));
    Ok(())
}

/// Writes each machine's file, and deletes those of machines that left the cluster file. Their keys
/// stay in the directory `keys`.
fn write_hosts(output: &mut Output, bundles: Vec<Bundle>) -> Result<()> {
    let dir = output.dir.join(HOSTS);
    let hosts: Vec<_> = bundles.iter().map(|bundle| bundle.host.clone()).collect();
    for (host, bundle) in hosts.iter().zip(bundles) {
        output.write(&format!("{HOSTS}/{host}"), &bundle.to_text()?, Content::Key)?;
    }

    for path in disk::entries(&dir) {
        let is_current = hosts.iter().any(|host| path.ends_with(host));
        if !is_current && disk::read(&path).is_ok_and(|text| bundle::STAMP.is_intact(&text)) {
            disk::remove(&path)?;
            output.changes.push(format!("Deleted {}", path.display()));
        }
    }
    Ok(())
}

/// Adds the keys to `.gitignore`, because they lie next to the cluster file, which belongs in Git.
/// Returns a line for each rule that an existing `.gitignore` has gained.
fn ignore_in_git(file: &Path, cluster: &Cluster) -> Result<Vec<String>> {
    let (dir, rules) = (files::parent_dir(file), file.with_file_name(git::RULES_FILE));
    let read = || files::read(&rules).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let before = read();

    // Add the rules even outside a repository, because one may be created later.
    for rule in IGNORED {
        git::add_rule(dir, rule)?;
    }

    for path in shipped::private_files(cluster).into_iter().map(Path::new).filter(|path| path.is_relative()) {
        let path: PathBuf = path.components().filter(|part| *part != Component::CurDir).collect();
        if !path.components().any(|part| part == Component::ParentDir) {
            git::add_rule(dir, &git::rule_for(&path))?;
        }
        git::keep_out(&file.with_file_name(path));
    }

    let Ok(before) = before else { return Ok(Vec::new()) };
    let report = |rule| format!("Added the rule `{rule}` to {}", rules.display());
    Ok(read()?.lines().skip(before.lines().count()).map(report).collect())
}
