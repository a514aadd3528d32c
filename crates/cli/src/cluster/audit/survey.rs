//! Collects the trails and the heads that machines, volumes and copies have, and matches them.

use std::collections::BTreeSet;

use pi_cluster_file::Region;
use pi_cluster_file::trails::{Head, Listing, Trail, Witness};
use pi_types::RegionName;
use tokio::process::Command;

use crate::cluster::file::ClusterFile;
use crate::failure::Failure;

/// A trail that can be read.
pub(super) struct Found {
    /// The name of the machine, pod, volume or copy that has it.
    pub place: String,
    pub region: RegionName,
    pub trail: Trail,
    /// Prints the records.
    pub command: Command,
    /// The heads that the trail must contain, each with whether another node in another place
    /// has supplied it.
    pub heads: Vec<(Head, bool)>,
}

/// The answers of all places. Each place is asked before any trail is read, so no head is later
/// than the records that arrive.
pub(crate) struct Survey<'a> {
    pub(super) file: &'a ClusterFile<'a>,
    found: Vec<Found>,
    /// Each with the name of its place.
    witnesses: Vec<(String, Witness)>,
    /// The places that could not be read, wholly or in part.
    pub(super) failures: Vec<Failure>,
}

impl Found {
    pub(super) fn label(&self) -> String {
        format!("node {} of {}", self.trail.node, self.region)
    }
}

impl<'a> Survey<'a> {
    pub(super) const fn new(file: &'a ClusterFile<'a>) -> Self {
        Self { file, found: Vec::new(), witnesses: Vec::new(), failures: Vec::new() }
    }

    /// Adds a place's answer, and returns the number of its trails in the command's regions.
    /// `command` makes a call of `pi-region` there.
    pub(crate) async fn add(
        &mut self,
        place: &str,
        listing: Listing,
        command: impl AsyncFn(&[&str]) -> Command,
    ) -> usize {
        for cause in listing.unreadable {
            self.fail(place, Failure::local(format!("cannot read {cause}")));
        }
        if listing.is_turned_off {
            self.fail(
                place,
                Failure::local("the node's audit trail is turned off, so it lacks the latest requests"),
            );
        }
        self.witnesses.extend(listing.witnesses.into_iter().map(|witness| (place.to_owned(), witness)));

        let before = self.found.len();
        for trail in listing.trails {
            let mut regions = self.file.cluster.regions.keys();
            let Some(region) = regions.find(|name| name.as_str() == trail.region).cloned() else { continue };
            let command = command(&["describe", "records", "--", &trail.path]).await;
            self.found.push(Found { place: place.to_owned(), region, trail, command, heads: Vec::new() });
        }
        self.found.len() - before
    }

    /// Notes a place that cannot be read.
    pub(crate) fn fail(&mut self, place: &str, failure: Failure) {
        self.failures.push(failure.at(place));
    }

    pub(super) fn has(&self, region: &Region, node: u64) -> bool {
        self.found.iter().any(|found| found.region == region.name && found.trail.node == node)
    }

    /// The nodes without a trail that the cluster file lacks, although installed nodes have their
    /// heads.
    pub(super) fn unlisted(&self, region: &Region) -> BTreeSet<u64> {
        let witnesses = self.witnesses.iter().map(|(_, witness)| witness);
        let installed = witnesses.filter(|it| it.is_installed && it.region == region.name.as_str());
        let is_listed = |node: &u64| region.nodes.contains_key(node) || region.removed.contains(node);

        let known = installed.flat_map(|witness| &witness.heads).map(|head| head.node);
        known.filter(|node| !is_listed(node) && !self.has(region, *node)).collect()
    }

    /// Removes the trails of the wanted nodes, in the order of regions and ids, with their heads.
    pub(super) fn take(&mut self, is_wanted: impl Fn(u64) -> bool) -> Vec<Found> {
        let mut all = std::mem::take(&mut self.found);
        let trails = Vec::from_iter(all.iter().map(|found| found.trail.clone()));
        all.retain(|found| is_wanted(found.trail.node));
        all.sort_by_key(|found| (found.region.clone(), found.trail.node));

        for Found { place, trail, heads, .. } in &mut all {
            for (source, witness) in self.witnesses.iter().filter(|(_, it)| applies(it, trail, &trails)) {
                let of_node = witness.heads.iter().filter(|head| head.node == trail.node);
                let is_of_other = witness.node != trail.node && source != place;
                heads.extend(of_node.map(|head| (head.clone(), is_of_other)));
            }
        }
        all
    }
}

/// Whether a witness's head of a node belongs to this trail of that node.
///
/// After a restore with unchanged ids, a node has a trail in each Raft group. But a trail must not
/// escape the heads of the installed nodes by claiming another group.
fn applies(witness: &Witness, trail: &Trail, all: &[Trail]) -> bool {
    let is_of_group = |it: &Trail| it.group.is_none() || witness.group.is_none() || it.group == witness.group;
    let mut of_node = all.iter().filter(|it| it.region == trail.region && it.node == trail.node);
    witness.region == trail.region
        && (is_of_group(trail) || (witness.is_installed && !of_node.any(is_of_group)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_belongs_to_the_trail_of_its_group_and_no_trail_escapes_the_installed_nodes() {
        let trail = |group: &str| Trail {
            region: "us".into(),
            node: 1,
            group: Some(group.into()),
            path: String::new(),
            names: None,
        };
        let installed = Witness {
            region: "us".into(),
            node: 2,
            group: Some("new".into()),
            is_installed: true,
            heads: vec![],
        };
        let kept = Witness { group: Some("old".into()), is_installed: false, ..installed.clone() };
        let (old, new) = (trail("old"), trail("new"));

        let both = [old.clone(), new.clone()];
        assert!(applies(&installed, &new, &both) && !applies(&installed, &old, &both));
        assert!(applies(&kept, &old, &both) && !applies(&kept, &new, &both));
        assert!(applies(&installed, &old, &both[..1]) && !applies(&kept, &new, &both[1..]));
        assert!(!applies(&Witness { region: "eu".into(), ..installed }, &new, &both));
    }
}
