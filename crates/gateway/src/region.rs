//! The gateway's view of one region, and the choice of the next node. `view.rs` keeps it current.
//!
//! **Invariant:** each region has its own connections, limits and tasks, so none can slow another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use pi_net::Connector;
use pi_net::monitor::count::Requests;
use pi_proto::raft::v1::Node as Member;
use pi_types::RegionName;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::body::Refusal;
use crate::callers::Callers;
use crate::config::{self, Config};
use crate::headers::Size;
use crate::leader::Leader;
use crate::node::Node;
use crate::refusal;
use crate::secure::Certificates;
use crate::share::Shares;

/// A member that has not answered for this long is reported to the others, because it may be a
/// leader that no client can reach.
const OUT_OF_REACH_AFTER: Duration = Duration::from_secs(3);
/// Describes a region that is not [reachable](Region::reachable).
pub(crate) const UNREACHABLE: &str = "none of the region's nodes is reachable";
/// The advice for a server that is no node of the region. `pi` recognizes it by "`seeds`".
const CHECK_SEEDS: &str = "In the gateway's configuration, `seeds` must list the client addresses of this \
     region's own nodes, and [tls] their CA. Correct it and reload the gateway";
/// Describes a region whose nodes the gateway [ignores](Region::ignores_nodes).
pub(crate) const IGNORED: &str = "all reachable nodes seem to hold old data from before the region was \
     restored or recovered. The gateway ignores these nodes";

/// The addresses at which the gateway looks for a region when it knows no member that answers.
#[derive(Clone)]
pub(crate) struct Seeds {
    pub(crate) configured: Vec<String>,
    /// The configured seeds at which no member answers.
    pub(crate) outdated: Vec<String>,
    /// A reload that `view.rs` has not seen yet.
    pub(crate) reload: Option<Reload>,
}

/// What a reload of the configuration did to a region's seeds. Of several, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reload {
    SameSeeds,
    OtherSeeds,
}

impl Seeds {
    /// Takes the seeds of a reloaded configuration.
    pub(crate) fn replace(&mut self, seeds: &[String]) {
        let is_same = BTreeSet::from_iter(seeds) == BTreeSet::from_iter(&self.configured);
        let reload = if is_same { Reload::SameSeeds } else { Reload::OtherSeeds };

        self.reload = self.reload.max(Some(reload));
        self.configured = seeds.to_vec();
        self.outdated.retain(|seed| seeds.contains(seed));
    }
}

pub(crate) struct Region {
    name: RegionName,
    pub(crate) config: Arc<Config>,
    pub(crate) certificates: Certificates,
    /// Identifies this gateway to the region's nodes, which count their gateways.
    pub(crate) gateway_id: NonZeroU64,
    /// For seeds, whose ids are not known.
    any_node: Connector,
    pub(crate) seeds: Mutex<Seeds>,
    /// The members, or the seeds until members are known.
    pub(crate) nodes: ArcSwap<Vec<Arc<Node>>>,
    pub(crate) leader: Leader,
    reachable: AtomicBool,
    found: AtomicBool,
    leaderless: AtomicBool,
    ignores_nodes: AtomicBool,
    /// The members that do not answer, and since when.
    silent: Mutex<BTreeMap<u64, Instant>>,
    /// The usual round trip to each member that answers.
    pub(crate) round_trips: Mutex<BTreeMap<u64, Duration>>,
    /// The addresses at which a server runs that is no node of this region, with the evidence.
    strangers: Mutex<BTreeMap<String, String>>,
    turn: AtomicUsize,
    /// A permit for each request that waits for its first message.
    pub(crate) requests: Semaphore,
    pub(crate) callers: Callers,
    /// The requests that each client connection has at the nodes.
    pub(crate) sent: Shares<(Option<SocketAddr>, Size)>,
    /// The answer when `requests` has no permit left.
    pub(crate) region_full: Refusal,
    /// The answer when `callers` refuses a request.
    pub(crate) caller_full: Refusal,
    /// A permit for each open stream.
    pub(crate) streams: Arc<Semaphore>,
    /// The answer when `streams` has no permit left.
    pub(crate) streams_full: Refusal,
    /// The metrics of the region's requests. The first request creates them.
    pub(crate) counts: OnceLock<Arc<Requests>>,
}

impl Region {
    pub(crate) fn new(
        config::Region { name, seeds }: &config::Region,
        config: &Arc<Config>,
        certificates: &Certificates,
    ) -> anyhow::Result<Arc<Self>> {
        let limits = &config.limits;
        let full = |resource, limit| Refusal::new(&refusal::overloaded(name.as_str(), resource, limit));
        let region = Self {
            name: name.clone(),
            config: Arc::clone(config),
            certificates: certificates.clone(),
            gateway_id: rand::random(),
            any_node: certificates.connector(name, None)?,
            seeds: Mutex::new(Seeds { configured: seeds.clone(), outdated: Vec::new(), reload: None }),
            nodes: ArcSwap::default(),
            leader: Leader::default(),
            reachable: AtomicBool::new(true),
            found: AtomicBool::new(false),
            leaderless: AtomicBool::new(false),
            ignores_nodes: AtomicBool::new(false),
            silent: Mutex::default(),
            round_trips: Mutex::default(),
            strangers: Mutex::default(),
            turn: AtomicUsize::new(0),
            requests: Semaphore::new(limits.requests_per_region_max),
            callers: Callers::new(limits.requests_per_token),
            sent: Shares::unless_zero(limits.requests_per_token),
            region_full: full("requests", limits.requests_per_region_max),
            caller_full: full("requests with the same auth token", limits.requests_per_token),
            streams: Arc::new(Semaphore::new(limits.streams_per_region_max)),
            streams_full: full("streams", limits.streams_per_region_max),
            counts: OnceLock::new(),
        };
        region.route_to_seeds();
        Ok(Arc::new(region))
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Whether the gateway started with this region, and did not add it at a reload.
    pub(crate) fn is_initial(&self) -> bool {
        self.config.regions.iter().any(|region| region.name == self.name)
    }

    /// The leader, or else the next node in turn. Never one whose address is in `avoid`, nor a
    /// silent one while others answer: the request would wait for it instead of reporting the
    /// cause.
    pub(crate) fn pick(&self, avoid: &[String]) -> Option<Arc<Node>> {
        let nodes = self.nodes.load();
        let leader = self.leader.id();
        let usable = |node: &&Arc<Node>| !avoid.contains(&node.address);
        let presumed = nodes.iter().find(|node| leader != 0 && node.id == leader).filter(usable);
        if presumed.is_some() && self.leader.is_available() {
            return presumed.cloned();
        }

        // A leader that only a redirect has named may be dead, so it must not be silent either.
        let turn = self.turn.fetch_add(1, Relaxed) % nodes.len().max(1);
        let in_turn = nodes.iter().cycle().skip(turn).take(nodes.len()).filter(usable);
        let silent = self.silent.lock();
        let any_answers = nodes.iter().any(|node| !silent.contains_key(&node.id));
        presumed
            .into_iter()
            .chain(in_turn)
            .find(|node| !any_answers || !silent.contains_key(&node.id))
            .cloned()
    }

    /// False after `silent_after_ms` without any answer. Requests are then refused immediately.
    pub(crate) fn reachable(&self) -> bool {
        self.reachable.load(Relaxed)
    }

    /// [`UNREACHABLE`], with the addresses that do not answer.
    pub(crate) fn unreachable_cause(&self) -> String {
        let nodes = self.nodes.load();
        let addresses: Vec<_> = nodes.iter().map(|node| node.address.as_str()).collect();
        let tried = format!("{UNREACHABLE} (the gateway tried {})", addresses.join(", "));

        let strangers = self.strangers.lock();
        match addresses.iter().find_map(|address| strangers.get_key_value(*address)) {
            Some((address, why)) => format!("{tried}. {address} runs, but is refused: {why}. {CHECK_SEEDS}"),
            None => tried,
        }
    }

    /// Records why the server at `address` is not accepted as a node of this region, if it is not.
    pub(crate) fn set_stranger(&self, address: &str, why: Option<String>) {
        let mut strangers = self.strangers.lock();
        let Some(why) = why else {
            strangers.remove(address);
            return;
        };
        if strangers.insert(address.to_owned(), why.clone()).is_none() {
            tracing::warn!(region = self.name(), node = address, "ignoring a server: {why}. {CHECK_SEEDS}");
        }
    }

    /// Whether a node has answered since the gateway started.
    pub(crate) fn was_found(&self) -> bool {
        self.found.load(Relaxed)
    }

    pub(crate) fn set_reachable(&self, reachable: bool) {
        self.found.fetch_or(reachable, Relaxed);
        match (self.reachable.swap(reachable, Relaxed), reachable) {
            (false, true) => tracing::info!(region = self.name(), "region is reachable again"),
            (true, false) => tracing::warn!(region = self.name(), "region is unreachable"),
            _ => {}
        }
    }

    /// Whether the nodes answer their polls, but none of them leads.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.leaderless.load(Relaxed)
    }

    pub(crate) fn set_leaderless(&self, leaderless: bool) {
        self.leaderless.store(leaderless, Relaxed);
    }

    /// Whether the region is unreachable because only nodes of another group answer.
    pub(crate) fn ignores_nodes(&self) -> bool {
        !self.reachable() && self.ignores_nodes.load(Relaxed)
    }

    pub(crate) fn set_ignores_nodes(&self, ignores: bool) {
        if !self.ignores_nodes.swap(ignores, Relaxed) && ignores {
            tracing::warn!(
                region = self.name(),
                "{IGNORED}. If the ignored nodes are in fact up to date, restart the gateway"
            );
        }
    }

    /// Sends requests to `node` too. It replaces a member that had the same address.
    pub(crate) fn include(&self, node: &Arc<Node>) {
        let mut nodes = self.nodes.load().to_vec();
        if !nodes.iter().any(|known| known.address == node.address && (known.id == 0 || known.id == node.id))
        {
            nodes.retain(|known| known.address != node.address);
            nodes.push(Arc::clone(node));
            self.nodes.store(Arc::new(nodes));
        }
    }

    /// The members that have not answered for [`OUT_OF_REACH_AFTER`].
    pub(crate) fn out_of_reach(&self) -> Vec<u64> {
        let silent = self.silent.lock();
        silent.iter().filter(|(_, since)| since.elapsed() >= OUT_OF_REACH_AFTER).map(|(id, _)| *id).collect()
    }

    /// Records which members failed their last poll.
    pub(crate) fn set_silent(&self, ids: impl Iterator<Item = u64>) {
        let mut silent = self.silent.lock();
        *silent = ids.map(|id| (id, silent.get(&id).copied().unwrap_or_else(Instant::now))).collect();
    }

    /// Sends no more requests to former seeds, and to all current ones if no member is known.
    pub(crate) fn route_to_seeds(&self) {
        let mut nodes = self.nodes.load().to_vec();
        nodes.retain(|node| node.id != 0 || self.is_seed(node));
        if nodes.iter().all(|node| node.id == 0) {
            nodes.extend(self.other_seeds(&nodes));
        }
        self.nodes.store(Arc::new(nodes));
    }

    pub(crate) fn is_seed(&self, node: &Node) -> bool {
        self.seeds.lock().configured.contains(&node.address)
    }

    /// The seeds that are not among `nodes`.
    pub(crate) fn other_seeds(&self, nodes: &[Arc<Node>]) -> Vec<Arc<Node>> {
        let seeds = self.seeds.lock();
        let others = seeds.configured.iter().filter(|seed| nodes.iter().all(|node| node.address != **seed));
        others.filter_map(|seed| Node::new(0, seed, self.any_node.clone(), &self.config.nodes)).collect()
    }

    /// Replaces the membership, keeping the connections of nodes that stay.
    pub(crate) fn set_members(&self, members: &[Member]) {
        let region = self.name();
        let nodes = self.nodes.load();
        let known = |member: &Member| {
            nodes.iter().find(|node| node.id == member.id && node.address == member.client_address).cloned()
        };
        let is_same = nodes.len() == members.len() && members.iter().all(|member| known(member).is_some());
        // A region has no members before its bootstrap. Then the seeds stay.
        if is_same || members.is_empty() {
            return;
        }

        // Unchanged members keep their `Node`, and so their connections.
        let new = |member: &Member| {
            // Not expected to fail: the same certificates made the connector for the seeds.
            let connector = self.certificates.connector(&self.name, Some(member.id)).ok()?;
            Node::new(member.id, &member.client_address, connector, &self.config.nodes)
        };
        let next: Vec<_> =
            members.iter().filter_map(|member| known(member).or_else(|| new(member))).collect();
        if next.is_empty() {
            tracing::warn!(region, "ignoring the region's new member list: no member has a valid address");
            return;
        }

        let addresses: Vec<_> = next.iter().map(|node| format!("{}={}", node.id, node.address)).collect();
        tracing::info!(region, nodes = addresses.join(","), "region membership changed");
        self.nodes.store(Arc::new(next));
    }
}
