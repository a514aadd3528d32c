//! `pi-region restore`: a backup becomes the data directory of a new node, and the beginning of a new group.
//!
//! The region keeps its name and all that sealed payloads are bound to. Its group is another one: nodes that are left from before are
//! refused, and revisions go on above all that they can have given out.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use pi_raft::store::Store as _;
use pi_raft::types::Membership;
use pi_raft::{GroupId, Member, NodeId, StoreId, found};
use pi_storage::marker::Founding;
use pi_storage::rocks::RocksStore;
use uuid::Uuid;

use super::file::{Backup, verify};
use crate::config::{Checked, Identity};

/// Who is in the new group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    /// Those that voted when the backup was taken.
    AsBefore,
    /// This node and nobody else.
    Alone,
}

/// Restores; says what was done and what comes next.
pub fn restore(config: &Checked, path: &Path, members: Members) -> anyhow::Result<String> {
    // All of it is read before anything is written.
    let about = verify(path).with_context(|| path.display().to_string())?;
    let (manifest, Identity { cluster, region, .. }) = (&about.manifest, &config.identity);
    ensure!(
        manifest.cluster == cluster.as_str() && manifest.region == region.as_str(),
        "{} is of cluster {}, region {}; this node is of cluster {cluster}, region {region}, and payloads \
         open nowhere else",
        path.display(),
        manifest.cluster,
        manifest.region
    );
    let (marker, before) = (config.new_marker(), manifest.meta.last_membership.membership());
    super::may_found(config, before)?;
    let mut members = match members {
        Members::Alone => BTreeMap::new(),
        Members::AsBefore => former_voters(before, config.identity.node_id)?,
    };
    let store = StoreId::from_bytes(marker.store_uuid.into_bytes());
    members.insert(config.identity.node_id, Member { store, ..config.member.clone() });
    config.format_data_dir(&marker)?;
    let store =
        RocksStore::found(&config.plain.data_dir, &config.expected_marker(), new_group(), Founding::Restore)?;
    fill(&store, path)?;
    let store = Arc::new(store);
    found::found(&store, config.identity.node_id, members.clone())
        .context("founding the region's new group")?;
    store.founded()?;
    let others: Vec<_> = members.keys().filter(|id| **id != config.identity.node_id).collect();
    let next = match &others[..] {
        [] => "start this node (`pi-region serve`): the region serves with it alone. Then add others, each with an empty disk: \
               `pi cluster add-node`"
            .to_owned(),
        others => format!(
            "start this node (`pi-region serve`), and nodes {others:?} with empty disks (`pi-region init`, `pi-region serve`). Nodes that \
             are left from before are refused"
        ),
    };
    Ok(format!("restored {about}\nnext: {next}\n"))
}

/// A new life of the region's group, later than all before.
pub(super) fn new_group() -> GroupId {
    GroupId::from_bytes(Uuid::now_v7().into_bytes())
}

fn former_voters(before: &Membership, me: NodeId) -> anyhow::Result<BTreeMap<NodeId, Member>> {
    let voters: Vec<_> = before.voter_ids().collect();
    ensure!(
        voters.contains(&me),
        "node {me} is none of the region's voters when the backup was taken, {voters:?}: restore on one of them, or add --alone"
    );
    let nodes = before.nodes().filter(|(id, _)| voters.contains(id));
    // The others' disks are new, too: the leader learns which they have (`members::watch`).
    Ok(nodes.map(|(id, member)| (*id, Member { store: StoreId::UNKNOWN, ..member.clone() })).collect())
}

/// Puts the state into an empty store, as a snapshot that covers the log up to it.
fn fill(store: &RocksStore, path: &Path) -> anyhow::Result<()> {
    let backup = Backup::open(BufReader::new(std::fs::File::open(path)?))?;
    let mut receiver = store.receive()?;
    let about = backup.pairs(&mut |key, value| receiver.put(key, value))?;
    let meta = about.manifest.meta;
    let last = meta.last_log_id.context("the backup covers nothing")?;
    let received = receiver.finish(meta, about.manifest.keys, about.manifest.digest)?;
    store.install(received)?;
    store.purge(last)?;
    Ok(())
}
