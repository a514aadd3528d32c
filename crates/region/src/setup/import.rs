//! `generate --import`: copies the keys of a running cluster that was set up without a cluster
//! file, or whose directory `keys` is lost.
//!
//! The source may have `ca/`, `root.yaml` and `seal.keys`, and a directory for each machine with
//! the files of its `/etc`, such as `node-1/pi-region/` and `gateway/pi-gateway/`. The certificates
//! in these are kept, so that no server needs a restart.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use pi_auth::pki::Description;
use pi_cluster_file::layout::Pair;
use pi_cluster_file::{Cluster, Gateway, Region};
use pi_runtime::files;
use pi_types::RegionName;
use pi_types::text::paste_hint;

use super::bundle::{CA_FILE, NAMES_KEY_FILE, SEAL_FILE};
use super::certificates::is_host;
use super::disk::entries;
use super::keys::Keys;
use super::{disk, servers};

pub(super) const EMERGENCIES: &str = "/usr/share/doc/pi-secrets/operating/emergencies.md";

/// Pairs of a source and its place in the directory `keys`.
type Copies = Vec<(PathBuf, PathBuf)>;

/// What the cluster needs besides its CA's certificate.
pub(super) struct Needs<'a> {
    /// The regions that encrypt with a key file (`seal.keys`), not with a KMS.
    pub sealed_by_file: &'a [RegionName],
    /// The CA's key, if it is offline.
    pub ca_key: Option<&'a Path>,
}

/// Copies the keys that exist in `from`. Changes nothing if one differs from a key in `keys`, or if
/// one is missing that `generate` could not create.
pub(super) fn run(from: &Path, cluster: &Cluster, keys: &Keys, needs: &Needs<'_>) -> Result<()> {
    let machines = entries(from);
    let mut ca = Pair::new(&from.join("ca"), "ca");
    if !ca.certificate.exists() {
        let nodes: Vec<_> = machines.iter().map(|machine| machine.join("pi-region")).collect();
        ca.certificate = shared_file(&nodes, CA_FILE)?.with_context(|| {
            format!("cannot import {}: {} does not exist", from.display(), ca.certificate.display())
        })?;
    }

    let mut copies = pair_copies(ca, keys.ca());
    copies
        .extend([(from.join("root.yaml"), keys.credential()), (from.join("operator.toml"), keys.operator())]);
    for region in cluster.regions.values() {
        copies.extend(region_copies(from, &machines, cluster, region, keys)?);
    }
    for gateway in &cluster.gateways {
        copies.extend(gateway_copies(&machines, cluster, gateway, keys)?);
    }

    let mut missing = Vec::new();
    for (source, target) in copies {
        let Some(text) = disk::read_if_exists(&source)? else { continue };
        match disk::read_if_exists(&target)? {
            None => missing.push((target, text)),
            // `generate` may have renewed a server's certificate.
            Some(old) if old == text || is_server_certificate(&target, keys) => {}
            Some(_) => bail!(
                "cannot import {}: {} exists with another content, and a key is never overwritten. If the \
                 keys are already imported, leave out `--import`. Otherwise move the cluster file to an empty \
                 directory",
                source.display(),
                target.display()
            ),
        }
    }

    let will_exist = |path: &Path| path.exists() || missing.iter().any(|(target, _)| target == path);
    let lacking = lacking(cluster, keys, needs, will_exist);
    ensure!(
        lacking.is_empty(),
        "nothing was imported, because {} lacks {}. Add the files of all machines in all regions, and repeat \
         the command. A certificate is not needed with `--ca-key FILE` ({EMERGENCIES})",
        from.display(),
        lacking.join(", ")
    );

    // An imported node may have data, so first forbid formatting it. An interruption is then safe.
    disk::create_dir(&keys.dir)?;
    for region in cluster.regions.values() {
        for id in region.nodes.keys() {
            if keys.format_until(&region.name, *id)?.is_none() {
                keys.set_format_until(&region.name, *id, Timestamp::UNIX_EPOCH)?;
            }
        }
    }
    for (target, text) in missing {
        disk::create_dir(files::parent_dir(&target))?;
        files::create_key(&target, text.as_bytes())?;
    }
    Ok(())
}

/// Names the seal keys and certificates that neither the import nor `generate` can provide.
fn lacking(
    cluster: &Cluster,
    keys: &Keys,
    needs: &Needs<'_>,
    will_exist: impl Fn(&Path) -> bool,
) -> Vec<String> {
    let seal_key = |region| (keys.seal(region), format!("the seal key of region {region}"));
    let mut needed: Vec<_> = needs.sealed_by_file.iter().map(seal_key).collect();

    if !will_exist(needs.ca_key.unwrap_or(&keys.ca().key)) {
        for Region { name, nodes, .. } in cluster.regions.values() {
            for id in nodes.keys() {
                needed.push((
                    keys.node(name, *id).certificate,
                    format!("the certificate of node {id} of {name}"),
                ));
            }
        }
        for Gateway { host, .. } in &cluster.gateways {
            needed.push((keys.gateway(host).certificate, format!("the certificate of gateway {host}")));
        }
    }
    needed.into_iter().filter(|(path, _)| !will_exist(path)).map(|(_, name)| name).collect()
}

fn is_server_certificate(path: &Path, keys: &Keys) -> bool {
    path.extension().is_some_and(|it| it == "crt") && path != keys.ca().certificate
}

fn region_copies(
    from: &Path,
    machines: &[PathBuf],
    cluster: &Cluster,
    region: &Region,
    keys: &Keys,
) -> Result<Copies> {
    let mut copies = Copies::new();
    let mut nodes = Vec::new();
    for id in region.nodes.keys() {
        let stem = servers::node_stem(region, *id);
        let mut dirs = machines.iter().map(|machine| machine.join("pi-region"));
        if let Some(dir) = dirs.find(|dir| Pair::new(dir, &stem).certificate.exists()) {
            copies.extend(pair_copies(Pair::new(&dir, &stem), keys.node(&region.name, *id)));
            nodes.push(dir);
        }
    }

    // With several regions, only a node's directory shows which region a key belongs to.
    let at_top = |name| Some(from.join(name)).filter(|path| cluster.regions.len() == 1 && path.exists());
    let seal = match at_top(SEAL_FILE) {
        None => shared_file(&nodes, SEAL_FILE)?,
        found => found,
    };
    copies.extend(seal.map(|source| (source, keys.seal(&region.name))));

    // Take the first node's key for audit names. If another's differs, `install` keeps that one.
    let names = at_top(NAMES_KEY_FILE).or_else(|| Some(nodes.first()?.join(NAMES_KEY_FILE)));
    copies.extend(names.map(|source| (source, keys.names_key(&region.name))));
    Ok(copies)
}

/// Finds a file that all nodes share. Fails if the copies differ: a node has missed a rotation.
fn shared_file(nodes: &[PathBuf], name: &str) -> Result<Option<PathBuf>> {
    let mut paths = nodes.iter().map(|dir| dir.join(name)).filter(|path| path.exists());
    let Some(first) = paths.next() else { return Ok(None) };
    for other in paths {
        ensure!(
            disk::read(&first)? == disk::read(&other)?,
            "cannot import: {} and {} differ, so one node missed a step of a rotation. Move the older file \
             away, and repeat the command",
            first.display(),
            other.display()
        );
    }
    Ok(Some(first))
}

/// Finds the certificate that names the gateway's host, and checks that a renewal keeps its names.
fn gateway_copies(machines: &[PathBuf], cluster: &Cluster, gateway: &Gateway, keys: &Keys) -> Result<Copies> {
    let wanted: BTreeSet<_> = cluster.names_of(gateway).into_iter().map(String::from).collect();
    let paths = machines.iter().flat_map(|machine| entries(&machine.join("pi-gateway")));
    for certificate in paths.filter(|path| path.extension().is_some_and(|it| it == "crt")) {
        let pem = disk::read(&certificate)?;
        let found = Description::first(&pem).with_context(|| {
            format!("{}: expected a certificate{}", certificate.display(), paste_hint(&pem))
        })?;
        if !found.names.contains(gateway.host.as_str()) {
            continue;
        }

        let mut hosts = found.names.iter().filter(|name| is_host(name));
        if let Some(name) = hosts.find(|name| !wanted.contains(name.as_str())) {
            bail!(
                "{} is also valid for {name}, which users may connect to. Add it to the cluster file: \
                 gateway_names = [\"{name}\"]",
                certificate.display()
            );
        }
        let source = Pair { key: certificate.with_extension("key"), certificate };
        return Ok(pair_copies(source, keys.gateway(&gateway.host)));
    }
    Ok(Copies::new())
}

fn pair_copies(source: Pair, target: Pair) -> Copies {
    vec![(source.key, target.key), (source.certificate, target.certificate)]
}
