//! The alarms about a node's disks, links and processor.
//!
//! A part is blamed only for the time that a lack of CPU does not explain. A link has two ends, and
//! the one with more bad links is blamed.

use std::collections::BTreeMap;

use pi_proto::admin::v1::{Alarm, DiskSpeed};
use pi_proto::alarm::{Name, alarm};
use pi_raft::NodeId;

use crate::advice::Region;
use crate::health::{Gateways, Health, Link, NodeHealth, STALLED_MS, disks, duration};

/// A usual sync or round trip of this duration is slow. `deploy/prometheus/alerts.yml` repeats it.
const SLOW_MS: u64 = 100;

const GUIDE: &str = "/usr/share/doc/pi-secrets/reference/alarms.md#slow-parts";

/// The alarms about a node whose status is in `health`.
pub(crate) fn alarms(health: &Health, id: NodeId, region: Region<'_>) -> Vec<Alarm> {
    let node = &health.nodes[&id];
    let disks = disks(&node.speed).into_iter();

    let mut all: Vec<_> = disks.filter_map(|(name, disk)| check_disk(node, id, name, disk, region)).collect();
    all.extend(check_dead_links(health, id));
    all.extend(check_slow_links(health, id, region));
    all.extend(check_gateways(node, id, region));
    all.extend(check_processor(node, id, region));
    all
}

fn check_disk(
    node: &NodeHealth,
    id: NodeId,
    name: &str,
    disk: DiskSpeed,
    region: Region<'_>,
) -> Option<Alarm> {
    let is_stalled = node.without_cpu(disk.latest_ms) >= STALLED_MS;
    if !is_stalled && node.without_cpu(disk.usual_ms) < SLOW_MS {
        return None;
    }

    let mut text = if is_stalled {
        format!(
            "the {name} disk of node {id} is stalled: an fsync takes {} or more",
            duration(disk.latest_ms)
        )
    } else {
        format!("the {name} disk of node {id} is slow: an fsync takes {}", duration(disk.usual_ms))
    };
    if is_stalled && !node.can.votes_in_time {
        text += ". The region treats this node as down when it counts how many more nodes may fail";
    }
    let remedy = format!("check the disk's health and load, or {} ({GUIDE})", region.replace(id));
    Some(Alarm { warning: !is_stalled, ..alarm(Name::SlowDisk, id, text, remedy) })
}

/// A node's bad links.
struct BadLinks<T> {
    /// What is wrong with each, by peer.
    by_peer: BTreeMap<NodeId, T>,
    /// Whether every one of those peers has fewer bad links.
    is_worst_end: bool,
}

/// The links of a node for which `fault` finds something. `None` if all are the peers' fault.
fn bad_links<T>(
    health: &Health,
    id: NodeId,
    fault: impl Fn(NodeId, NodeId) -> Option<T>,
) -> Option<BadLinks<T>> {
    let links_of = |node: NodeId| -> BTreeMap<_, _> {
        health.nodes.keys().filter_map(|peer| Some((*peer, fault(node, *peer)?))).collect()
    };

    let by_peer = links_of(id);
    let peer_counts: Vec<_> = by_peer.keys().map(|peer| links_of(*peer).len()).collect();
    if peer_counts.iter().all(|count| *count > by_peer.len()) {
        return None;
    }
    Some(BadLinks { is_worst_end: peer_counts.iter().all(|count| *count < by_peer.len()), by_peer })
}

fn check_dead_links(health: &Health, id: NodeId) -> Option<Alarm> {
    let links = bad_links(health, id, |a, b| {
        let (one, other) = (&health.nodes[&a], &health.nodes[&b]);
        // Each call subtracts the time that one node may have waited for a CPU. If the waits of
        // both nodes add up to `STALLED_MS`, they can explain a failed probe, so the link is not
        // blamed.
        let is_cpu_to_blame = one.without_cpu(other.without_cpu(STALLED_MS)) == 0;
        let cause = one.link_causes.get(&b).or(other.link_causes.get(&a));
        (health.link(a, b) == Link::Down && !is_cpu_to_blame).then_some(cause)
    })?;

    let peers: Vec<_> = links.by_peer.keys().map(|peer| format!("node {peer}")).collect();
    let mut text = format!(
        "the link between node {id} and {} is down in one direction or both, or loses large packets",
        peers.join(" and ")
    );
    if let Some(cause) = links.by_peer.into_values().flatten().next() {
        text += &format!(": {cause}");
    }
    let remedy = format!(
        "check the firewalls, routes and MTU between these nodes' Raft addresses, their DNS names and their \
         certificates ({GUIDE})"
    );
    Some(alarm(Name::LinkDown, id, text, remedy))
}

fn check_slow_links(health: &Health, id: NodeId, region: Region<'_>) -> Option<Alarm> {
    let links = bad_links(health, id, |a, b| match health.link(a, b) {
        Link::Up { round_trip_ms, network_ms } if network_ms >= SLOW_MS => Some(round_trip_ms),
        _ => None,
    })?;

    let times: Vec<_> =
        links.by_peer.iter().map(|(peer, ms)| format!("{} to node {peer}", duration(*ms))).collect();
    let text = format!("high network latency: a round trip from node {id} takes {}", times.join(", "));
    let remedy = if links.is_worst_end {
        format!(
            "check the network between these nodes, or move the node closer to the others: {} ({GUIDE})",
            region.replace(id)
        )
    } else {
        format!(
            "check the network between these nodes. If they are this far apart on purpose, do nothing ({GUIDE})"
        )
    };
    Some(alarm(Name::SlowLink, id, text, remedy))
}

/// Raises an alarm if up to half of the gateways miss the node. More cause `UNFIT_TO_LEAD`.
fn check_gateways(node: &NodeHealth, id: NodeId, region: Region<'_>) -> Option<Alarm> {
    let Gateways { reaching, missing, .. } = node.gateways;
    if missing == 0 || missing > reaching || node.is_starved() {
        return None;
    }

    let all = reaching.saturating_add(missing);
    let text = format!("{missing} of {all} gateways get timeouts when calling node {id}");
    let remedy = format!(
        "check the network of the affected gateways. On those gateways, the metric \
         pi_gateway_region_nodes_out_of_reach is above 0, or requests take seconds ({GUIDE}){}. If node {id} \
         leads, they cannot serve the region, so run `pi cluster transfer-leader -r {region}`",
        region.setup.if_out_of_reach()
    );
    Some(alarm(Name::SlowLink, id, text, remedy))
}

fn check_processor(node: &NodeHealth, id: NodeId, region: Region<'_>) -> Option<Alarm> {
    if !node.is_starved() {
        return None;
    }

    let text = format!(
        "node {id} is CPU-starved: its tasks are delayed {}% of the time, by up to {}",
        node.speed.starved_percent,
        duration(node.speed.delay_ms)
    );
    let remedy =
        format!("raise the node's CPU limit, reduce its machine's load, or {} ({GUIDE})", region.replace(id));
    Some(alarm(Name::SlowNode, id, text, remedy))
}
