//! Inspections of regions with slow disks, links and processors.

use pi_proto::admin::v1::{DiskSpeed, Speed, StatusResponse};
use pi_raft::NodeId;

use super::three;
use crate::Inspection;

pub(super) fn fitter(seen: &Inspection) -> Option<NodeId> {
    seen.health().better_leader()
}

pub(super) fn status(seen: &mut Inspection, id: NodeId) -> &mut StatusResponse {
    seen.nodes.iter_mut().find(|node| node.id == id).unwrap().status.as_mut().unwrap()
}

pub(super) fn speed(seen: &mut Inspection, id: NodeId) -> &mut Speed {
    status(seen, id).speed.get_or_insert_default()
}

/// Three nodes whose log disks take this long to sync.
pub(super) fn syncs(all_ms: [u64; 3]) -> Inspection {
    let mut seen = three();
    for (id, ms) in (1..).zip(all_ms) {
        speed(&mut seen, id).log_disk = Some(DiskSpeed { usual_ms: ms, latest_ms: ms });
    }
    seen
}

/// Three nodes that have measured these round trips: from, to, milliseconds.
pub(super) fn links(round_trips: &[(NodeId, NodeId, u64)]) -> Inspection {
    let mut seen = three();
    for (from, to, ms) in round_trips {
        speed(&mut seen, *from).round_trip_ms.insert(*to, *ms);
    }
    seen
}

/// Lets the first node of each pair report that it does not reach the second.
pub(super) fn cut(mut seen: Inspection, pairs: &[(NodeId, NodeId)]) -> Inspection {
    pairs.iter().for_each(|(from, to)| speed(&mut seen, *from).unreachable.push(*to));
    seen
}

pub(super) fn starve(status: &mut StatusResponse, delay_ms: u64) {
    let speed = status.speed.get_or_insert_default();
    speed.starved_percent = 75;
    speed.delay_ms = delay_ms;
}
