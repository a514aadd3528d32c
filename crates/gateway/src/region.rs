//! What the gateway knows of one region: its nodes and its leader. Nothing else is remembered between requests.
//!
//! Responsible for choosing whom to ask next. `follow.rs` learns who the members are and who leads.
//!
//! **Invariant:** regions share nothing: each has its own connections, limits and task, so that none can slow another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use pi_net::Connector;
use pi_net::monitor::count::Leaders;
use pi_proto::raft::v1::GetMembersResponse;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::config::{Config, Region as Configured};
use crate::node::{LinkOptions, Node};
use crate::secure::Dialer;

/// A node that does not answer for so long, while others do, is reported to them: it may lead a region that no client reaches.
const OUT_OF_REACH_AFTER: Duration = Duration::from_secs(3);

/// The addresses at which the gateway looks for a region when it knows no member that answers.
#[derive(Clone)]
pub(crate) struct Seeds {
    pub(crate) configured: Vec<String>,
    /// The configured ones that lead to no member.
    pub(crate) outdated: Vec<String>,
}

/// One region.
pub(crate) struct Region {
    pub(crate) name: String,
    seeds: Mutex<Seeds>,
    options: LinkOptions,
    dialer: Dialer,
    /// To seeds, whose node ids are not known: any node of this region.
    any_node: Connector,
    nodes: ArcSwap<Vec<Arc<Node>>>,
    /// The latest life of the region's group that a node belonged to.
    group: ArcSwap<Bytes>,
    /// The leader's node id; 0 while unknown.
    leader: AtomicU64,
    /// How often that was another one.
    pub(crate) leaders: Leaders,
    /// Whether the leader itself answered the last look and said that it leads.
    led: AtomicBool,
    /// False once no node has answered for a while; then requests are refused without trying.
    reachable: AtomicBool,
    /// Whether a node has answered since the gateway started.
    found: AtomicBool,
    /// The members that did not answer the last look, and since when.
    silent: Mutex<BTreeMap<u64, Instant>>,
    turn: AtomicUsize,
    /// Somebody wants to know more of the region.
    pub(crate) wake: Notify,
    /// A leader said that it leads.
    elected: Notify,
    /// Requests waiting for their first answer.
    pub(crate) requests: Arc<Semaphore>,
    pub(crate) requests_max: usize,
    /// Streams that last.
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) streams_max: usize,
}

impl Region {
    /// # Errors
    /// The certificates cannot be used towards nodes.
    pub(crate) fn new(configured: &Configured, config: &Config, dialer: Dialer) -> anyhow::Result<Self> {
        let any_node = dialer.any_node()?;
        let options = LinkOptions {
            connections: config.nodes.connections,
            connect_timeout: Duration::from_millis(config.nodes.connect_timeout_ms),
            keepalive: Duration::from_millis(config.nodes.keepalive_ms),
        };
        let nodes = configured.seeds.iter().filter_map(|seed| Node::new(0, seed, &any_node, options));
        Ok(Self {
            name: configured.name.to_string(),
            seeds: Mutex::new(Seeds { configured: configured.seeds.clone(), outdated: Vec::new() }),
            options,
            dialer,
            nodes: ArcSwap::from_pointee(nodes.map(Arc::new).collect()),
            group: ArcSwap::default(),
            leader: AtomicU64::new(0),
            leaders: Leaders::default(),
            led: AtomicBool::new(false),
            reachable: AtomicBool::new(true),
            found: AtomicBool::new(false),
            silent: Mutex::default(),
            turn: AtomicUsize::new(0),
            wake: Notify::new(),
            elected: Notify::new(),
            requests: Arc::new(Semaphore::new(config.limits.requests_per_region_max)),
            requests_max: config.limits.requests_per_region_max,
            streams: Arc::new(Semaphore::new(config.limits.streams_per_region_max)),
            streams_max: config.limits.streams_per_region_max,
            any_node,
        })
    }

    /// True while a leader is known that answered the last look.
    pub(crate) fn available(&self) -> bool {
        self.leader() != 0 && self.led.load(Ordering::Relaxed)
    }

    /// False once no node has answered for a while.
    pub(crate) fn reachable(&self) -> bool {
        self.reachable.load(Ordering::Relaxed)
    }

    /// Whether a node has answered since the gateway started.
    pub(crate) fn was_found(&self) -> bool {
        self.found.load(Ordering::Relaxed)
    }

    pub(crate) fn seeds(&self) -> Seeds {
        self.seeds.lock().clone()
    }

    pub(crate) fn set_seeds(&self, configured: &[String]) {
        let mut seeds = self.seeds.lock();
        seeds.configured = configured.to_vec();
        seeds.outdated.retain(|seed| configured.contains(seed));
    }

    pub(crate) fn set_outdated_seeds(&self, outdated: &[String]) {
        let before = std::mem::replace(&mut self.seeds.lock().outdated, outdated.to_vec());
        if !outdated.is_empty() && before != outdated {
            let members: Vec<_> = self.nodes.load().iter().map(|node| node.address.clone()).collect();
            tracing::warn!(
                region = self.name,
                ?outdated,
                ?members,
                "seeds lead to no member: put the members into `seeds`, and reload the gateway"
            );
        }
    }

    /// The members that have not answered for a while.
    pub(crate) fn out_of_reach(&self) -> Vec<u64> {
        let silent = self.silent.lock();
        silent.iter().filter(|(_, since)| since.elapsed() >= OUT_OF_REACH_AFTER).map(|(id, _)| *id).collect()
    }

    /// Notes which members answered when they were last asked, and which did not.
    pub(crate) fn note_silent(&self, answered: impl Iterator<Item = (u64, bool)>) {
        let missing: BTreeSet<u64> =
            answered.filter(|(id, answered)| *id != 0 && !answered).map(|(id, _)| id).collect();
        let mut silent = self.silent.lock();
        silent.retain(|id, _| missing.contains(id));
        for id in missing {
            silent.entry(id).or_insert_with(Instant::now);
        }
    }

    /// The leader's node id, 0 while unknown.
    pub(crate) fn leader(&self) -> u64 {
        self.leader.load(Ordering::Relaxed)
    }

    /// The members, or the seeds before there are any.
    pub(crate) fn known_nodes(&self) -> Vec<Arc<Node>> {
        Vec::clone(&self.nodes.load())
    }

    /// The seeds that are not among `nodes`.
    pub(crate) fn other_seeds(&self, nodes: &[Arc<Node>]) -> Vec<Arc<Node>> {
        let configured = self.seeds().configured;
        let missing = configured.iter().filter(|seed| nodes.iter().all(|node| node.address != **seed));
        let seeds = missing.filter_map(|seed| Node::new(0, seed, &self.any_node, self.options));
        seeds.map(Arc::new).collect()
    }

    /// The latest life of the region's group: of `heard`, or known before.
    pub(crate) fn latest_group<'a>(&self, heard: impl Iterator<Item = &'a Bytes>) -> Bytes {
        let known = Bytes::clone(&self.group.load());
        let latest = heard.cloned().fold(known, Ord::max);
        self.group.store(Arc::new(latest.clone()));
        latest
    }

    /// Resolves when a node leads that is not `known`.
    pub(crate) async fn another_leader(&self, known: u64) {
        loop {
            // Made first, so that no election is missed in between.
            let elected = self.elected.notified();
            if self.available() && self.leader() != known {
                return;
            }
            elected.await;
        }
    }

    /// Requests that wait for their first answer.
    pub(crate) fn requests_open(&self) -> usize {
        self.requests_max.saturating_sub(self.requests.available_permits())
    }

    /// Streams that last.
    pub(crate) fn streams_open(&self) -> usize {
        self.streams_max.saturating_sub(self.streams.available_permits())
    }

    /// The leader, or else the next node in turn; never one of `avoid`. `None` when all are avoided.
    pub(crate) fn pick(&self, avoid: &[String]) -> Option<Arc<Node>> {
        let nodes = self.nodes.load();
        let usable = |node: &&Arc<Node>| !avoid.contains(&node.address);
        let leader = self.leader();
        if leader != 0
            && let Some(node) = nodes.iter().find(|node| node.id == leader).filter(usable)
        {
            return Some(Arc::clone(node));
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let count = nodes.len().max(1);
        nodes.iter().cycle().skip(turn % count).take(nodes.len()).find(usable).cloned()
    }

    /// Whether a node that did not propose is nevertheless the one to ask again, after a pause: it says that it leads, or
    /// that it is overloaded without saying who leads, which is no evidence against it.
    pub(crate) fn same_again(&self, node: &Node, leader: Option<u64>, overloaded: bool) -> bool {
        match leader {
            Some(leader) if leader == node.id => {
                // Only where none is known: an old leader may not have heard of the new one.
                let _ = self.leader.compare_exchange(0, leader, Ordering::Relaxed, Ordering::Relaxed);
                true
            }
            Some(_) => false,
            None => overloaded,
        }
    }

    /// A node says that it is not the leader, and perhaps who is.
    pub(crate) fn not_leader(&self, node: &Node, leader: Option<u64>) {
        match leader {
            Some(leader) => self.leader.store(leader, Ordering::Relaxed),
            None => self.doubt(node),
        }
        self.wake.notify_one();
    }

    /// A node did not answer; if it was the leader, there is none until one says so itself.
    pub(crate) fn doubt(&self, node: &Node) {
        if self.leader.compare_exchange(node.id, 0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            self.led.store(false, Ordering::Relaxed);
        }
        self.wake.notify_one();
    }

    /// A request has waited long enough for an answer that somebody should look whether there is anybody to give it.
    pub(crate) fn look(&self) {
        self.wake.notify_one();
    }

    pub(crate) fn set_reachable(&self, reachable: bool) {
        self.found.fetch_or(reachable, Ordering::Relaxed);
        if self.reachable.swap(reachable, Ordering::Relaxed) != reachable {
            if reachable {
                tracing::info!(region = self.name, "region answers again");
            } else {
                tracing::warn!(region = self.name, "region does not answer");
            }
        }
    }

    /// Takes over which node says that it leads; 0: none does.
    pub(crate) fn learn(&self, leader: u64) {
        self.led.store(leader != 0, Ordering::Relaxed);
        self.leaders.saw(leader);
        if self.leader.swap(leader, Ordering::Relaxed) != leader {
            tracing::info!(region = self.name, leader, "leader changed");
        }
        if leader != 0 {
            self.elected.notify_waiters();
        }
    }

    /// Takes over the membership, keeping the connections of nodes that stay.
    pub(crate) fn adopt(&self, members: &GetMembersResponse) {
        let known = self.nodes.load();
        // A region that is not bootstrapped yet has no members; then the seeds stay.
        if members.nodes.is_empty() {
            return;
        }
        let same = known.len() == members.nodes.len()
            && members
                .nodes
                .iter()
                .all(|m| known.iter().any(|n| n.id == m.id && n.address == m.client_address));
        if same {
            return;
        }
        let next: Vec<_> = members
            .nodes
            .iter()
            .filter_map(|member| {
                let kept = known.iter().find(|n| n.id == member.id && n.address == member.client_address);
                kept.cloned().or_else(|| {
                    // It was possible for the seeds.
                    let connector = self.dialer.node(member.id).ok()?;
                    Node::new(member.id, &member.client_address, &connector, self.options).map(Arc::new)
                })
            })
            .collect();
        if next.is_empty() {
            tracing::warn!(
                region = self.name,
                "the region names members without usable addresses; keeping the old"
            );
            return;
        }
        let addresses: Vec<_> = next.iter().map(|node| format!("{}={}", node.id, node.address)).collect();
        tracing::info!(region = self.name, nodes = addresses.join(","), "members changed");
        self.nodes.store(Arc::new(next));
    }
}
