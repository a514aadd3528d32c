//! Finds the audit trails and the nodes' data below a directory. They are recognised by their
//! content, because settings, restores and operators put them in many places.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use pi_cluster_file::trails::{Head, Listing, Trail, Witness};
use pi_node::parsers::anchors;
use pi_raft::GroupId;
use pi_storage::marker::{Expect, Marker};
use pi_storage::rocks::RocksStore;
use serde::Deserialize;
use toml::Table;

use crate::setup::bundle::setting;
use crate::setup::install::HEADS_FILE;

/// Reaches `pi-region/.set-aside/node-1/audit` on a volume, with a level to spare.
const DEPTH_MAX: usize = 5;
/// How much of a file is searched for a record that names its node.
const START_BYTES_MAX: u64 = 1024 * 1024;

/// The members of a record that name its node.
#[derive(Deserialize)]
struct Owner {
    region: String,
    node: u64,
}

/// Lists what lies below `path`, and in the directories of the node with this configuration.
pub(crate) fn list(config: Option<&Path>, path: &Path) -> Listing {
    // The node's keys may be lost or destroyed, so the configuration is not validated.
    let config: Table = config.and_then(|it| fs::read_to_string(it).ok()?.parse().ok()).unwrap_or_default();
    let configured = |key| Path::new(setting(&config, key)?.as_str()?).canonicalize().ok();
    let data_dir = configured("data_dir");
    // The default directory of the trail may be a link to another disk.
    let linked = data_dir.as_ref().and_then(|dir| dir.join("audit").canonicalize().ok());

    let is_turned_off = setting(&config, "audit.enabled").and_then(toml::Value::as_bool) == Some(false);
    let (mut listing, mut paths) = (Listing { is_turned_off, ..Listing::default() }, BTreeSet::new());
    let given = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    for root in [Some(given), data_dir.clone(), linked, configured("audit.dir")].into_iter().flatten() {
        walk(root, DEPTH_MAX, &mut paths, &mut listing.unreadable);
    }

    for path in &paths {
        match trail(path) {
            Ok(trail) => listing.trails.extend(trail),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => listing.unreadable.push(format!("{}: {error}", path.display())),
        }
        listing.witnesses.extend(Marker::find(path).map(|marker| Witness {
            region: marker.region.to_string(),
            node: marker.node_id,
            group: group_of(&marker),
            is_installed: Some(path) == data_dir.as_ref(),
            heads: heads(path, &marker).unwrap_or_default(),
        }));
    }
    listing.unreadable.sort();
    listing.unreadable.dedup();
    listing
}

/// The files with a trail's records, oldest first.
pub(super) fn files(trail: &Path) -> io::Result<Vec<PathBuf>> {
    if trail.is_file() {
        return Ok(vec![trail.to_owned()]);
    }
    // This may run as root, so a link that the node's user has made must not lead to another file.
    let segments = pi_audit::files::segments(trail)?.into_iter().map(|segment| segment.path);
    Ok(segments.filter(|path| !path.is_symlink()).collect())
}

/// Adds `path` and the directories below it. It follows no link.
fn walk(path: PathBuf, depth: usize, found: &mut BTreeSet<PathBuf>, unreadable: &mut Vec<String>) {
    if depth > 0 && path.is_dir() {
        match subdirectories(&path) {
            Ok(dirs) => dirs.into_iter().for_each(|dir| walk(dir, depth - 1, found, unreadable)),
            // A running node deletes its temporary directories.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => unreadable.push(format!("{}: {error}", path.display())),
        }
    }
    found.insert(path);
}

/// Leaves out `lost+found`, which only root may read.
fn subdirectories(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?.into_iter();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(dirs.map(|entry| entry.path()).filter(|path| !path.ends_with("lost+found")).collect())
}

/// The trail at `path`. `None` if that has no record.
fn trail(path: &Path) -> io::Result<Option<Trail>> {
    let owners = files(path)?.into_iter().map(|file| owner(&file));
    let Some(Owner { region, node }) = owners.filter_map(Result::transpose).next().transpose()? else {
        return Ok(None);
    };

    let marker = path.ancestors().find_map(Marker::find).filter(|marker| marker.node_id == node);
    let names = pi_runtime::files::read_text(&path.join(pi_audit::files::NAMES)).ok();
    let (group, path) = (marker.as_ref().and_then(group_of), path.display().to_string());
    Ok(Some(Trail { region, node, group, path, names }))
}

fn owner(file: &Path) -> io::Result<Option<Owner>> {
    let file = match File::open(file) {
        // Retention has just deleted the file.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    for line in BufReader::new(file.take(START_BYTES_MAX)).split(b'\n') {
        if let Ok(owner) = serde_json::from_slice(&line?) {
            return Ok(Some(owner));
        }
    }
    Ok(None)
}

fn group_of(marker: &Marker) -> Option<String> {
    (marker.group != GroupId::UNKNOWN).then(|| marker.group.to_string())
}

/// `None` if the data is damaged. The trail is still worth reading, and other nodes have its head.
fn heads(data_dir: &Path, marker: &Marker) -> Option<Vec<Head>> {
    if let Ok(saved) = pi_runtime::files::read_text(&data_dir.join(HEADS_FILE)) {
        return Some(Head::read_all(&saved));
    }
    let owner = Expect::new(&marker.cluster, &marker.region, marker.node_id);
    let anchors = anchors(&RocksStore::read_only(data_dir, &owner).ok()?).ok()?.into_iter();
    Some(
        anchors
            .map(|it| Head { node: it.node, seq: it.head.sequence, hash: it.head.hash.to_string() })
            .collect(),
    )
}
