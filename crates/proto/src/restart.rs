//! Decides from a node's status and its region's alarms whether it would return from a restart.
//!
//! The leader applies this rule to a drain. `pi` applies it too, because a rollout restarts a
//! region of one or two nodes without a drain.

use crate::admin::v1::{Alarm, InspectRegionResponse, StatusResponse};
use crate::alarm::Name;

/// The alarm whose cause would keep the node with this status from starting or from rejoining.
///
/// A running node can repair each of these causes, or must be replaced. Faults that a restart may
/// repair are no obstacle.
pub fn obstacle<'a>(status: &StatusResponse, alarms: &'a [Alarm]) -> Option<&'a Alarm> {
    // Only a key file has key ids. A node starts without its KMS, but not without its key file.
    let key_file = status.seal.as_ref().filter(|seal| !seal.key_ids.is_empty());

    let mut of_node = alarms.iter().filter(|alarm| alarm.node_id == status.node_id);
    of_node.find(|alarm| match Name::of(alarm) {
        Some(Name::CertificateUnreadable | Name::CertificateRefused | Name::ReloadRefused) => true,
        Some(Name::CertificateEnds) => status.certificate_end_ms <= status.clock_ms,
        // A node with a reverted disk starts, and must restart to get its original disk back.
        Some(Name::DataLost) => !status.lost_file.is_empty(),
        Some(Name::SealFails) => key_file.is_some_and(|seal| seal.state != "healthy"),
        // The node's memory may have the only usable copy of the seed.
        Some(Name::KmsRefusesSeed) => true,
        _ => false,
    })
}

/// Refuses the restart of a node that has an [`obstacle`], with the alarm's cause and remedy. A
/// node that did not answer passes.
pub fn check(region: &InspectRegionResponse, node_id: u64) -> Result<(), String> {
    let status = region.nodes.iter().flat_map(|node| &node.status).find(|it| it.node_id == node_id);
    match status.and_then(|status| obstacle(status, &region.alarms)) {
        Some(Alarm { name, text, remedy, .. }) => Err(format!(
            "node {node_id} must keep running while it has the alarm {name}: {text}. Next step: {remedy}"
        )),
        None => Ok(()),
    }
}
