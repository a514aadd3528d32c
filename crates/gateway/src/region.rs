//! One region: its limits, its contacts, and its [`Route`] (the known members and leader), which
//! `view.rs` keeps current.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pi_net::Connector;
use pi_net::monitor::count::{Leaders, Requests};
use pi_proto::raft::v1::Node as Member;
use pi_types::RegionName;
use pi_types::limits::MACHINE_WATCHES_MAX;
use tokio::sync::{Notify, Semaphore, watch};

use crate::body::Refusal;
use crate::config::{self, Config, ReadyNeeds};
use crate::contacts::Contacts;
use crate::fair_share::FairShares;
use crate::headers::Size;
use crate::hold::Hold;
use crate::node::{CONTACT_ID, Node};
use crate::refusal;
use crate::route::{Leader, Route, State, contacts_advice};
use crate::secure::Certificates;
use crate::token_limit::TokenLimits;

pub(crate) struct Region {
    name: RegionName,
    pub(crate) config: Arc<Config>,
    pub(crate) certificates: Certificates,
    /// Identifies this gateway to the region's nodes, which count their gateways.
    pub(crate) gateway_id: NonZeroU64,
    /// Accepts any node of the region. It is for contacts, whose node ids are not known.
    any_node: Connector,
    pub(crate) contacts: Mutex<Contacts>,
    /// Each request that waits for another leader holds a receiver.
    route: watch::Sender<Arc<Route>>,
    /// Makes `follow.rs` poll the nodes early.
    pub(crate) refresh: Notify,
    /// Counts the changes of the leader, for a metric.
    pub(crate) leaders: Leaders,
    pub(crate) hold: Hold,
    round_robin: AtomicUsize,
    /// A permit for each request that waits for the first message of its answer.
    pub(crate) requests: Semaphore,
    pub(crate) token_limits: TokenLimits,
    /// Counts the requests that each client connection has at the nodes, so that one connection
    /// cannot take all free permits. The key is the connection's remote address and a `Size`: small
    /// and large requests are counted separately, because large ones have a further limit.
    pub(crate) connection_shares: FairShares<(Option<SocketAddr>, Size)>,
    /// The answer when `requests` has no permit left.
    pub(crate) region_full: Refusal,
    /// The answer when `token_limits` refuses a request.
    pub(crate) token_full: Refusal,
    /// The open streams, except kubelets' watches.
    streams: Streams,
    /// Kubelets' watches have their own limit, so they and tenants cannot crowd each other out.
    machine_watches: Streams,
    /// The metrics of the region's requests. The first request creates them.
    pub(crate) counts: OnceLock<Arc<Requests>>,
}

/// A limit on open streams.
pub(crate) struct Streams {
    max: usize,
    /// A permit for each open stream.
    pub(crate) permits: Arc<Semaphore>,
    /// The answer when no permit is left.
    pub(crate) full: Refusal,
}

impl Region {
    pub(crate) fn new(
        configured: &config::Region,
        config: &Arc<Config>,
        certificates: &Certificates,
        hold: Hold,
    ) -> anyhow::Result<Arc<Self>> {
        let (name, limits) = (&configured.name, &config.limits);
        let full = |resource, limit| Refusal::new(&refusal::overloaded(name.as_str(), resource, limit));
        let streams = |resource, max| Streams {
            max,
            permits: Arc::new(Semaphore::new(max)),
            full: full(resource, max),
        };
        let region = Self {
            name: name.clone(),
            config: Arc::clone(config),
            certificates: certificates.clone(),
            gateway_id: rand::random(),
            any_node: certificates.connector(name, None)?,
            contacts: Mutex::new(Contacts::new(configured)),
            route: watch::Sender::default(),
            refresh: Notify::new(),
            leaders: Leaders::default(),
            hold,
            round_robin: AtomicUsize::new(0),
            requests: Semaphore::new(limits.requests_per_region_max),
            token_limits: TokenLimits::new(limits.requests_per_token),
            // `requests_per_token = 0` also turns this limit off. Other values do not affect it.
            connection_shares: FairShares::unless_zero(limits.requests_per_token),
            region_full: full("requests", limits.requests_per_region_max),
            token_full: full("requests with the same auth token", limits.requests_per_token),
            streams: streams("streams", limits.streams_per_region_max),
            machine_watches: streams("watches of pi-kubelet", MACHINE_WATCHES_MAX),
            counts: OnceLock::new(),
        };
        region.route_to_contacts();
        Ok(Arc::new(region))
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_str()
    }

    /// The limit for the streams of the method at `path`.
    pub(crate) fn streams_of(&self, path: &str) -> &Streams {
        if path == "/pi.nodes.v1.Nodes/Watch" { &self.machine_watches } else { &self.streams }
    }

    pub(crate) fn streams_open(&self) -> usize {
        [&self.streams, &self.machine_watches].iter().map(|it| it.max - it.permits.available_permits()).sum()
    }

    /// Whether the gateway is not ready before it has reached this region once.
    pub(crate) fn is_needed_for_readiness(&self) -> bool {
        let Config { nodes, regions, .. } = &*self.config;
        // Not for a region that a reload added: all gateways would turn unready together.
        let is_initial = regions.iter().any(|region| region.name == self.name);
        nodes.own_region.as_ref() == Some(&self.name)
            || (nodes.ready_needs == ReadyNeeds::EveryRegion && is_initial)
    }

    pub(crate) fn route(&self) -> Arc<Route> {
        Arc::clone(&self.route.borrow())
    }

    /// Publishes a changed route. `change` runs under the lock, so it must not call
    /// [`Self::route`].
    pub(crate) fn update(&self, change: impl FnOnce(&mut Route)) {
        self.route.send_if_modified(|route| {
            let (state, leader) = (route.state, route.leader);
            change(Arc::make_mut(route));

            // Wake the waiting requests only for a new state, or for a leader that a poll has
            // confirmed. A leader that was only named in a node's refusal does not count: two nodes
            // may name each other, and requests would alternate between them without a pause.
            route.state != state || (route.leader != leader && matches!(route.leader, Leader::Confirmed(_)))
        });
    }

    /// Returns once a request should stop waiting for `node`, because another node leads or the
    /// region is unreachable ([`Route::should_leave`]). The nodes are polled often meanwhile.
    pub(crate) async fn until_should_leave(&self, node: Option<u64>) {
        let mut routes = self.route.subscribe();
        self.refresh.notify_one();
        // Cannot fail, because `self` holds the sender.
        _ = routes.wait_for(|route| route.should_leave(node)).await;
    }

    /// Whether a request waits in [`Self::until_should_leave`].
    pub(crate) fn has_waiters(&self) -> bool {
        self.route.receiver_count() > 0
    }

    pub(crate) fn is_leaderless(&self) -> bool {
        self.route.borrow().state == State::Leaderless
    }

    /// The node for a request's next attempt. See [`Route::pick`].
    pub(crate) fn pick(&self, avoid: &[String]) -> Option<Arc<Node>> {
        self.route.borrow().pick(avoid, || self.round_robin.fetch_add(1, Relaxed)).cloned()
    }

    /// Records that `node` has failed a request, or has refused it and `named` a leader.
    pub(crate) fn note_failure(&self, node: u64, named: Option<u64>) {
        self.update(|route| route.leader = route.leader.after_failure(node, named));
        self.refresh.notify_one();
    }

    /// Records why the server at `address` is not accepted as a node of this region, for example
    /// because of its certificate. `None` removes the record. Only a new record is logged.
    pub(crate) fn set_foreign_server(&self, address: &str, why: Option<String>) {
        self.update(|route| {
            let Some(why) = why else {
                route.foreign_servers.remove(address);
                return;
            };
            if route.foreign_servers.insert(address.to_owned(), why.clone()).is_none() {
                tracing::warn!(
                    region = self.name(),
                    node = address,
                    "ignoring a server: {why}. {}",
                    contacts_advice()
                );
            }
        });
    }

    /// Removes from the route the contacts that are no longer configured. If no member is known,
    /// adds all configured contacts. In the route, a contact is a node with the id 0.
    pub(crate) fn route_to_contacts(&self) {
        self.update(|Route { nodes, .. }| {
            nodes.retain(|node| node.id != CONTACT_ID || self.is_contact(node));
            if nodes.iter().all(|node| node.id == CONTACT_ID) {
                nodes.extend(self.other_contacts(nodes));
            }
        });
    }

    pub(crate) fn is_contact(&self, node: &Node) -> bool {
        self.contacts.lock().configured.contains(&node.address)
    }

    /// The contacts that are not among `nodes`.
    pub(crate) fn other_contacts(&self, nodes: &[Arc<Node>]) -> Vec<Arc<Node>> {
        let contacts = self.contacts.lock();
        let others =
            contacts.configured.iter().filter(|contact| nodes.iter().all(|node| node.address != **contact));
        others
            .filter_map(|contact| Node::new(CONTACT_ID, contact, self.any_node.clone(), &self.config.nodes))
            .collect()
    }

    /// Replaces `nodes` with `members`, keeping the connections of nodes that stay.
    pub(crate) fn set_members(&self, nodes: &mut Vec<Arc<Node>>, members: &[Member]) {
        let region = self.name();
        // The address to dial. If the region is configured with a `domain`, `translate` replaces
        // the domain in the member's host name with that one.
        let address = |member: &Member| self.contacts.lock().translate(&member.client_address);
        let known = |member: &Member| {
            nodes.iter().find(|node| node.id == member.id && node.address == address(member)).cloned()
        };
        let is_same = nodes.len() == members.len() && members.iter().all(|member| known(member).is_some());
        // A region has no members before its bootstrap. Then the contacts stay.
        if is_same || members.is_empty() {
            return;
        }

        // Unchanged members keep their `Node`, and so their connections.
        let new = |member: &Member| {
            // Not expected to fail: the same certificates made the connector for the contacts.
            let connector = self.certificates.connector(&self.name, Some(member.id)).ok()?;
            Node::new(member.id, &address(member), connector, &self.config.nodes)
        };
        let next: Vec<_> =
            members.iter().filter_map(|member| known(member).or_else(|| new(member))).collect();
        if next.is_empty() {
            tracing::warn!(region, "ignoring the region's new member list: no member has a valid address");
            return;
        }

        let addresses: Vec<_> = next.iter().map(|node| format!("{}={}", node.id, node.address)).collect();
        tracing::info!(region, nodes = addresses.join(","), "region membership changed");
        *nodes = next;
    }
}
