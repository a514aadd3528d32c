//! Partitions nodes from each other. Gateways still reach all of them, so an isolated leader keeps
//! receiving requests.

use std::time::Duration;

use anyhow::Result;
use pi_e2e::eventually;
use pi_test_support::proxy::State;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::Target;
use crate::network::PeerPort;

/// Long enough for an election.
const LEAST: Duration = Duration::from_millis(1_500);

pub(super) async fn leader(target: &mut Target, region: &str) -> Result<String> {
    let leader = target.cluster.await_leader(region).await?;
    let (me, others) = sides(target, region, leader)?;
    let links = others.iter().flat_map(|other| [(me, *other), (*other, me)]);
    target.network.set(links, State::Stalled);
    // A new leader also proves that the partition works.
    let cluster = &target.cluster;
    let another = || async {
        for node in cluster.nodes(region).into_iter().filter(|node| *node != leader) {
            if cluster.node_status(region, node).await.is_ok_and(|status| status.role == "leader") {
                return Some(node);
            }
        }
        None
    };
    let next = eventually("the majority has a leader of its own", another).await?;
    let held = target.hold(Duration::from_millis(200)).await;
    target.network.heal();
    Ok(format!("node {leader}, which led, was cut off; {next} led for {held:.1?} beside it"))
}

pub(super) async fn one_way(target: &mut Target, region: &str) -> Result<String> {
    let leader = target.cluster.await_leader(region).await?;
    let node = if target.rng.random_bool(0.7) { leader } else { target.any_node(region)? };
    let (me, others) = sides(target, region, node)?;
    let (links, what): (Vec<_>, _) = if target.rng.random_bool(0.5) {
        (others.iter().map(|other| (me, *other)).collect(), "could not send")
    } else {
        (others.iter().map(|other| (*other, me)).collect(), "could not receive")
    };
    let held = cut(target, links).await;
    Ok(format!("node {node} {what} for {held:.1?}; {leader} led"))
}

pub(super) async fn link(target: &mut Target, region: &str) -> Result<String> {
    let mut nodes = target.nodes(region);
    nodes.shuffle(&mut target.rng);
    let (a, b) = (target.end(region, nodes[0])?, target.end(region, nodes[1])?);
    let held = cut(target, [(a, b), (b, a)]).await;
    Ok(format!("nodes {} and {} did not reach each other for {held:.1?}", nodes[0], nodes[1]))
}

/// Returns a node and its peers.
fn sides(target: &Target, region: &str, node: u64) -> Result<(PeerPort, Vec<PeerPort>)> {
    let others = target.nodes(region).into_iter().filter(|other| *other != node);
    let others: Result<_> = others.map(|other| target.end(region, other)).collect();
    Ok((target.end(region, node)?, others?))
}

async fn cut(target: &mut Target, links: impl IntoIterator<Item = (PeerPort, PeerPort)>) -> Duration {
    target.network.set(links, State::Stalled);
    let held = target.hold(LEAST).await;
    target.network.heal();
    held
}
