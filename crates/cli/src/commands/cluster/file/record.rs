//! Updates a region's [`Record`]: the file `formed/REGION` beside the cluster file, which says that
//! the region exists and lists its voters.
//!
//! The record is the operator's memory of a region that cannot be asked. With it, `pi cluster form`
//! distinguishes a region that has lost its disks from a new one, `pi-region generate` gives the
//! gateways the addresses of nodes that still have the data, and a restore finds the old nodes.

use pi_cluster_file::Region;
use pi_cluster_file::formed::{Record, Voter};
use pi_cluster_file::plan::Observed;

use super::ClusterFile;
use crate::context::Context;

/// Records that the region exists, unless it has a record.
pub(super) fn mark_formed(file: &ClusterFile<'_>, region: &Region, cx: &Context) {
    if !region.formed_record(file.path).exists() {
        write(file, region, &Record::default(), cx);
    }
}

/// Records the current and the planned voters, because a change can be interrupted at any step.
pub(super) fn mark_changing(file: &ClusterFile<'_>, region: &Region, seen: &Observed, cx: &Context) {
    let voters = seen.members.iter().filter(|(_, member)| member.is_voter).map(|(id, member)| Voter {
        id: *id,
        client_address: member.client_address.clone(),
        raft_address: member.raft_address.clone(),
    });
    write(file, region, &Record { voters: voters.collect(), planned: region.voters() }, cx);
}

/// Records that the region has the nodes of the file.
pub(super) fn mark_matching(file: &ClusterFile<'_>, region: &Region, cx: &Context) {
    write(file, region, &Record { voters: region.voters(), planned: Vec::new() }, cx);
}

/// Whether `pi-region generate` gives the gateways addresses of nodes that the file no longer has.
/// A *seed* is an address at which a gateway looks for a region. The old ones are kept while most
/// of the recorded voters are missing from the file.
pub(super) fn has_extra_seeds(file: &ClusterFile<'_>, region: &Region) -> bool {
    region.kubernetes.is_none() && !read(file, region).extra_seeds(region).is_empty()
}

/// The advice for a region whose answering nodes are empty, if a removed node may have its data.
pub(super) fn data_elsewhere(file: &ClusterFile<'_>, region: &Region) -> Option<String> {
    let record = read(file, region);
    let unlisted = record.unlisted(region).into_iter();
    let nodes: Vec<_> = unlisted.map(|node| format!("node {} at {}", node.id, node.client_address)).collect();

    let advice = if !nodes.is_empty() && region.kubernetes.is_none() {
        let start = if file.installs {
            "If a restore was interrupted, repeat it, and start no old node. Otherwise start"
        } else {
            "Start"
        };
        format!(
            "{} may still have it. {start} those nodes, and give the gateways their latest files: `pi cluster \
             deploy -f {}`",
            nodes.join(", "),
            file.word()
        )
    } else if !nodes.is_empty() || (record.voters.is_empty() && !region.removed.is_empty()) {
        format!(
            "{} lists removed nodes, which may still have it. Only if their removal had finished, see \
             /usr/share/doc/pi-secrets/operating/backups.md. Otherwise put them back into `nodes` until the \
             new ones have joined",
            file.path.display()
        )
    } else {
        return None;
    };
    Some(format!(
        "the nodes of region {} that answer have no data, but {advice} \
         (/usr/share/doc/pi-secrets/operating/scaling.md)",
        region.name
    ))
}

/// The region's record. It is empty if the file is missing or unreadable.
pub(super) fn read(file: &ClusterFile<'_>, region: &Region) -> Record {
    Record::read(&region.formed_record(file.path)).ok().flatten().unwrap_or_default()
}

/// Writes the record. A failure only warns, so that a read-only checkout can still repair a region.
fn write(file: &ClusterFile<'_>, region: &Region, record: &Record, cx: &Context) {
    let path = region.formed_record(file.path);
    if let Err(cause) = record.write(&path) {
        cx.warn(&format!(
            "cannot write {}: {}. Without this record, an edit could cut off region {}, or form it again. Make \
             it writable, and run `pi cluster apply -f {}`",
            path.display(),
            pi_client::plain(&cause),
            region.name,
            file.word()
        ));
    }
}
