//! Invariant: a node id is never reused, because peers remember votes and progress by id.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Result, ensure};

use crate::disk::Disk;

/// `disks` covers all machines, including replaced ones. Id 0 means unassigned.
pub(super) fn verify(disks: &[(u64, Arc<Disk>)]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for (id, _) in disks.iter().filter(|(id, _)| *id != 0) {
        ensure!(seen.insert(id), "two machines are node {id}");
    }
    Ok(())
}
