//! Updates a region's [`Record`]: the file `formed/REGION` beside the cluster file, which is the
//! operator's list of regions and nodes. The record shows that the region was *formed*, which means
//! that its Raft group was created. It lists the `voters` that were last seen, and during a change
//! of members also the `planned` ones.
//!
//! The record is the operator's memory of a region that cannot be asked. With it, `pi cluster form`
//! distinguishes a region that has lost its disks from a new one, `pi-region generate` gives the
//! gateways the addresses of nodes that still have the data, and a restore finds the old nodes.

use pi_cluster_file::Region;
use pi_cluster_file::formed::{Record, Voter};
use pi_cluster_file::plan::Observed;

use super::ClusterFile;
use crate::context::Context;

/// Records that the region exists, unless it has a record. The new record has an empty `voters`,
/// which means that they are unknown.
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
pub(crate) fn mark_matching(file: &ClusterFile<'_>, region: &Region, cx: &Context) {
    write(file, region, &Record { voters: region.voters(), planned: Vec::new() }, cx);
}

/// Whether `pi-region generate` gives the gateways extra contacts.
///
/// The contacts are normally the nodes of the cluster file. But if that file lists no majority of
/// the recorded voters, or of the planned ones, the region could run on unlisted nodes alone. So
/// their addresses are added. That is never done in Kubernetes, where the Helm chart's Jobs change
/// the members and cannot update the record.
pub(super) fn has_extra_contacts(file: &ClusterFile<'_>, region: &Region) -> bool {
    region.kubernetes.is_none() && !read(file, region).extra_contacts(region).is_empty()
}

/// The advice for a region whose answering nodes are empty, if a node that the cluster file no
/// longer lists may have its data. `None` if nothing points to such a node.
pub(super) fn data_elsewhere(file: &ClusterFile<'_>, region: &Region) -> Option<String> {
    let record = read(file, region);
    // The recorded nodes that the cluster file lacks, or has at other addresses.
    let unlisted = record.unlisted(region).into_iter();
    let nodes: Vec<_> = unlisted.map(|node| format!("node {} at {}", node.id, node.client_address)).collect();

    // If the voters are unknown, only the list `removed` shows that the region has had other nodes.
    let has_unknown_past = record.voters.is_empty() && !region.removed.is_empty();

    let advice = if !nodes.is_empty() && region.kubernetes.is_none() {
        // On machines, the record names the nodes to start, and `deploy` gives the gateways their
        // addresses. The advice of `deploy`, `restart` and `restore` also covers an interrupted
        // restore, which stops the old nodes on purpose.
        let start = if file.manages_machines {
            "If a restore was interrupted, repeat it, and start no old node. Otherwise start"
        } else {
            "Start"
        };
        format!(
            "{} may still have it. {start} those nodes, and give the gateways their latest files: `pi cluster \
             deploy -f {}`",
            nodes.join(", "),
            file.quoted_path()
        )
    } else if region.kubernetes.is_some() && (!nodes.is_empty() || has_unknown_past) {
        // The chart's Jobs cannot update the record. The usual cause is an unfinished restore, and
        // the removed nodes then have the data that the operator wants to give up.
        return Some(format!(
            "the nodes of region {name} that answer have no data, although the region has had other nodes. To \
             start or finish a restore: `pi cluster restore -f cluster.toml -r {name} BACKUP` \
             (/usr/share/doc/pi-secrets/operating/backups.md#restore-a-region)",
            name = region.name
        ));
    } else if has_unknown_past {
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

/// The region's record. It is empty, which means that the voters are unknown, if the file is
/// missing or unreadable. That cannot form a region twice, because `pi cluster form` tests whether
/// the file exists. Nor can it drop a gateway's contacts: `pi-region generate` reads the file
/// itself, and fails if it is unreadable.
pub(crate) fn read(file: &ClusterFile<'_>, region: &Region) -> Record {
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
            file.quoted_path()
        ));
    }
}
