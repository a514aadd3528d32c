//! `pi-region restore`: creates a data directory and a new Raft group from a backup.
//!
//! The cluster and the region keep their names, without which payloads do not decrypt. The group
//! gets a new id, so nodes of the old group are refused. Revisions continue above any that the old
//! group can have issued.
//!
//! **Invariant:** the data of a node that has joined a group is never replaced, so a repeated
//! command cannot undo a running region.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use pi_cluster_file::reports::Restored;
use pi_cluster_file::restore::Opened;
use pi_node::config::{Checked, Identity};
use pi_node::parsers::amendments;
use pi_node::parsers::backup::Backup;
use pi_raft::store::Store as _;
use pi_raft::types::Membership;
use pi_raft::{GroupId, Member, NodeId, StoreId, rebootstrap};
use pi_runtime::time::now_ms;
use pi_runtime::{errln, files};
use pi_seal::Keyring;
use pi_storage::marker::Marker;
use pi_storage::rocks::RocksStore;
use pi_types::phrases::{NO_CHANGE, NO_CHANGE_CLAUSE};
use uuid::Uuid;

use super::contents::{Contents, Input, Revocations};
use super::{key, payloads};
use crate::setup::install::MARKER_FILE;

/// The file in a restored data directory with the backup's [`Contents::id`].
pub(crate) const RESTORED_FROM_FILE: &str = "restored-from";
/// The file beside it with the number of payloads that did not open.
pub(crate) const DAMAGE_FILE: &str = "restored-damage";

/// The members of the new group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Members {
    /// The voters at the time of the backup.
    AsBefore,
    /// Only this node.
    Alone,
}

/// The options of the command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub members: Members,
    /// Whether to continue with a key that cannot open the backup.
    pub accept_wrong_key: bool,
    /// Whether to stop after the checks that do not need the nodes stopped.
    pub dry_run: bool,
}

/// Runs the command, and returns its output and its report.
pub(crate) fn restore(
    config: &Checked,
    input: &Input,
    options: Options,
) -> anyhow::Result<(String, Restored)> {
    // Verify the whole backup before writing anything.
    let contents = Contents::of(input)?;
    let about = &contents.about;

    // Payloads are encrypted with the cluster's and the region's name, and need both to decrypt.
    let manifest = &about.manifest;
    let Identity { cluster, region, .. } = &config.identity;
    ensure!(
        manifest.cluster == cluster.as_str() && manifest.region == region.as_str(),
        "cannot restore {}: the cluster and region names must match. The backup is from cluster \"{}\", \
         region \"{}\". This node is in cluster \"{cluster}\", region \"{region}\". Use a backup of \
         this node's region, or run the command on a node of the backup's region",
        input.name,
        manifest.cluster,
        manifest.region
    );

    let before = manifest.meta.last_membership.membership();
    let members = match options.members {
        Members::Alone => BTreeMap::new(),
        Members::AsBefore => former_voters(before, config.identity.node_id)?,
    };

    let comes_back = contents.what_comes_back(Revocations::Undone, now_ms());
    if options.dry_run {
        let key_failure = check_key(config, &contents, options)?.err().map(|error| error.to_string());
        let text = format!("would restore {about}\n{comes_back}{NO_CHANGE_CLAUSE} (dry run)\n");
        return Ok((text, Restored { key_failure }));
    }

    // Check this first: the later errors advise stopping nodes, which would harm a live region.
    check_not_joined(config)?;
    let (foreign, own): (Vec<_>, Vec<_>) = before.nodes().partition(|(_, it)| super::is_foreign(config, it));
    for (id, Member { raft_address, .. }) in foreign {
        errln!(
            "Warning: the server at {raft_address} has another CA or region, so it does not count as node {id}"
        );
    }
    super::check_new_group(config, own.into_iter())?;
    let keyring = check_key(config, &contents, options)?;

    write(config, input, &contents, members.clone())?;
    // The data is already in place, so this does not fail the restore.
    if let Ok(keyring) = &keyring
        && let Err(error) = record_damage(config, keyring)
    {
        errln!("Warning: cannot check whether all payloads open: {error:#}");
    }

    let others: Vec<_> = members.keys().filter(|id| **id != config.identity.node_id).collect();
    let next = match &others[..] {
        _ if super::is_in_held_pod() => super::RELEASE_HOLD.to_owned(),
        [] => {
            "start this node (`pi-region serve`). It is the region's only member. Then add more nodes with \
             empty data directories (`pi cluster deploy -f FILE`, or without a cluster file `pi cluster add-node`)"
                .to_owned()
        }
        others => format!(
            "start this node (`pi-region serve`). Then start nodes {others:?} with empty data directories \
             (`pi-region init`, then `pi-region serve`). A node that still has its old data cannot join"
        ),
    };
    let key_failure = keyring.err().map(|error| error.to_string());
    Ok((format!("restored {about}\n{comes_back}next: {next}\n"), Restored { key_failure }))
}

/// Creates the data directory from the backup, with a new Raft group of this node and `members`.
pub(super) fn write(
    config: &Checked,
    input: &Input,
    contents: &Contents,
    mut members: BTreeMap<NodeId, Member>,
) -> anyhow::Result<()> {
    let (dir, expected) = (&config.plain.data_dir, config.expected_marker());
    if !dir.join(MARKER_FILE).exists() {
        config.format_data_dir(&config.new_marker())?;
    }
    // This marks the directory, so that no node starts on it until the new Raft group is complete.
    let store = RocksStore::begin_restore(dir, &expected, new_group())?;
    fill(&store, &input.file)?;
    for (name, text) in [(RESTORED_FROM_FILE, &contents.id()), (amendments::FILE, &contents.about.amendments)]
    {
        files::replace(&dir.join(name), text.as_bytes(), &|_| Ok(()))
            .with_context(|| format!("cannot write to {}", dir.display()))?;
    }

    // This node's entry has the id of its new store, and its configured addresses.
    members.insert(config.identity.node_id, Member { store: store.id(), ..config.member.clone() });
    let store = Arc::new(store);
    rebootstrap::run(store.clone(), config.identity.node_id, members)
        .context("cannot create the region's new Raft group")?;
    Ok(store.finish_rebootstrap()?)
}

/// Refuses the data directory of a region's member.
pub(crate) fn check_not_joined(config: &Checked) -> anyhow::Result<()> {
    let dir = &config.plain.data_dir;
    if dir.join(MARKER_FILE).exists() {
        Marker::check(dir, &config.expected_marker())?.check_not_joined(dir)?;
    }
    Ok(())
}

/// Refuses a wrong key. Only warns if the key is unavailable: after a disaster, the key file or the
/// KMS may return later than the disks.
fn check_key(
    config: &Checked,
    contents: &Contents,
    options: Options,
) -> anyhow::Result<Result<Keyring, key::Error>> {
    match key::check(&config.seal, &contents.inventory.seeds) {
        Ok(keyring) => Ok(Ok(keyring)),
        Err(error @ key::Error::Wrong { .. }) if !options.accept_wrong_key => bail!(
            "{error}. {NO_CHANGE}. Set [seal] to the key that the region had at the time of the \
             backup. With a cluster file, add the retired key \
             (/usr/share/doc/pi-secrets/reference/machines.md). To restore without being able to read \
             these payloads, add --accept-wrong-key"
        ),
        // A dry run tells the operator whether to stop a region that may still serve.
        Err(error @ key::Error::TimedOut { .. }) if options.dry_run && !options.accept_wrong_key => {
            Err(error.into())
        }
        Err(error) => {
            errln!(
                "Warning: {error}. Without the right key, the region cannot return payloads. To check it \
                 later: `pi-region backup verify --config FILE BACKUP`"
            );
            Ok(Err(error))
        }
    }
}

/// Opens every restored payload. The count of damaged ones stays on the disk, so that a repeated
/// `pi cluster restore` still learns it.
fn record_damage(config: &Checked, keyring: &Keyring) -> anyhow::Result<()> {
    let Opened { unreadable, .. } = payloads::open_all(config, keyring)?;
    if unreadable > 0 {
        errln!("Warning: {unreadable} payload(s) are damaged, and do not open");
    }

    let path = config.plain.data_dir.join(DAMAGE_FILE);
    files::replace(&path, unreadable.to_string().as_bytes(), &|_| Ok(()))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(())
}

/// A new Raft group id. As a UUIDv7 it sorts after the earlier ones.
pub(super) fn new_group() -> GroupId {
    GroupId::from_bytes(Uuid::now_v7().into_bytes())
}

fn former_voters(before: &Membership, me: NodeId) -> anyhow::Result<BTreeMap<NodeId, Member>> {
    let voters: Vec<_> = before.voter_ids().collect();
    ensure!(
        voters.contains(&me),
        "cannot restore on node {me}: it was not a voter when the backup was taken. Restore on one of the \
         nodes {voters:?}. To make node {me} the region's only member instead, add --alone"
    );
    let nodes = before.nodes().filter(|(id, _)| voters.contains(id));
    // The other nodes get new stores with unknown ids. `members/stores.rs` in `pi-node` gives them
    // their votes back.
    Ok(nodes.map(|(id, member)| (*id, Member { store: StoreId::UNKNOWN, ..member.clone() })).collect())
}

/// Installs the backup in an empty store as a snapshot, and marks the log as purged up to it.
fn fill(store: &RocksStore, mut file: &File) -> anyhow::Result<()> {
    file.rewind()?;
    let backup = Backup::open(BufReader::new(file))?;
    let mut receiver = store.receive()?;
    let about = backup.pairs(&mut |key, value| receiver.put(key, value))?;
    let meta = about.manifest.meta;
    let last = meta.last_log_id.context("the backup contains no data")?;
    let received = receiver.finish(meta, about.manifest.keys, about.manifest.digest)?;
    store.install(received)?;
    store.purge(last)?;
    Ok(())
}
