//! What the gateway knows about a region's nodes at one moment, and the choice of the next node.
//!
//! The gateway regularly *polls* each node for the members and the leader. `view.rs` derives the
//! `Route` from the answers, and `forward.rs` uses it for each attempt of a request. Between polls,
//! failed and refused attempts correct its leader (`Leader::after_failure`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pi_types::phrases::{CONTACTS_SETTING, GATEWAY_NAME_SERVERS};
use tokio::time::Instant;

use crate::node::{CONTACT_ID, Node};

/// A member that has not answered for this long is reported to the other nodes in the polls,
/// because it may be a leader that no client can reach.
const OUT_OF_REACH_AFTER: Duration = Duration::from_secs(3);
/// Describes a region that is not [reachable](State::is_reachable).
pub(crate) const UNREACHABLE: &str = "none of the region's nodes is reachable";
/// Describes a region whose nodes the gateway [ignores](State::Ignored).
pub(crate) const IGNORED: &str = "all reachable nodes seem to hold old data from before the region was \
     restored or recovered. The gateway ignores these nodes";

/// The advice for a server that is no node of the region.
pub(crate) fn contacts_advice() -> String {
    format!(
        "In the gateway's configuration, {CONTACTS_SETTING} must list the client addresses of this region's own \
         nodes, and [tls] their CA. Check the DNS records of those addresses. If a setting is wrong, correct \
         it and reload the gateway. With a cluster file, correct and deploy that instead"
    )
}

#[derive(Clone, Default)]
pub(crate) struct Route {
    /// The members or, until they are known, the contacts ([`CONTACT_ID`]).
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) leader: Leader,
    pub(crate) state: State,
    /// Whether a node has answered since the gateway started.
    pub(crate) was_found: bool,
    /// Whether all nodes answer that they belong to no Raft group, as before a bootstrap.
    pub(crate) is_unformed: bool,
    /// The field of this name in the last poll that has confirmed a leader.
    pub(crate) credentials_version: Option<u64>,
    /// The members that do not answer, and since when.
    silent: BTreeMap<u64, Instant>,
    /// The usual round trip to each member that answers.
    pub(crate) round_trips: BTreeMap<u64, Duration>,
    /// The addresses at which a server runs that is no node of this region, with the evidence.
    pub(crate) foreign_servers: BTreeMap<String, String>,
}

/// What the polls show about the region as a whole.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum State {
    /// No fault is known.
    #[default]
    Open,
    /// The nodes answer, but none of them leads.
    Leaderless,
    /// No node has answered for `silent_after_ms`.
    Unreachable,
    /// Only nodes of another Raft group answer, such as the one from before a restore.
    Ignored,
}

impl State {
    /// Requests to a region that is not reachable are refused immediately.
    pub(crate) fn is_reachable(self) -> bool {
        matches!(self, Self::Open | Self::Leaderless)
    }
}

/// The node that leads, by its id.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Leader {
    #[default]
    Unknown,
    /// A node's refusal named it as the leader (a *redirect*) while no leader was available. It may
    /// be dead, so it is tried first but does not count as available.
    Named(u64),
    /// A redirect named it while another leader was available, as after a transfer of leadership.
    /// It counts as available without waiting for a poll.
    Successor(u64),
    /// Its last answer to a poll reported that it leads.
    Confirmed(u64),
}

impl Leader {
    /// `None` while the leader is unknown.
    pub(crate) fn id(self) -> Option<u64> {
        match self {
            Self::Unknown => None,
            Self::Named(id) | Self::Successor(id) | Self::Confirmed(id) => Some(id),
        }
    }

    /// Whether the leader is believed to work, and is not merely named by another node.
    pub(crate) fn is_available(self) -> bool {
        matches!(self, Self::Successor(_) | Self::Confirmed(_))
    }

    /// The leader after `node` has failed a request, or has refused it and `named` a leader.
    pub(crate) fn after_failure(self, node: u64, named: Option<u64>) -> Self {
        match named {
            // The leader itself has failed. The failure of any other node changes nothing.
            None if self.id() == Some(node) => Self::Unknown,
            None => self,
            // A node that names itself may be an old leader that does not know of the new one.
            Some(id) if id == node && self != Self::Unknown => self,
            Some(id) if self.is_available() => Self::Successor(id),
            Some(id) => Self::Named(id),
        }
    }
}

impl Route {
    /// Whether a request should stop waiting for `node`: another node leads, or the region is
    /// unreachable. With `None`, the request waits for any leader.
    pub(crate) fn should_leave(&self, node: Option<u64>) -> bool {
        !self.state.is_reachable() || (self.leader.is_available() && self.leader.id() != node)
    }

    /// Chooses the leader, or else the next node by the counter `round_robin`. Skips the addresses
    /// in `avoid`.
    ///
    /// For example, the nodes are 1, 2 and 3, the counter points at node 2, and node 2 does not
    /// answer polls. The choice is node 1 if the leader is `Confirmed(1)` or `Named(1)`. It is
    /// node 3 if the leader is `Named(2)` or `Unknown`.
    pub(crate) fn pick(&self, avoid: &[String], round_robin: impl FnOnce() -> usize) -> Option<&Arc<Node>> {
        let leader = self.leader_node().filter(|node| !avoid.contains(&node.address));
        if leader.is_some() && self.leader.is_available() {
            return leader;
        }

        // A `Named` leader may be dead, so it is only the first candidate. All nodes follow it,
        // starting at the counter's position.
        let position = round_robin() % self.nodes.len().max(1);
        let (earlier, later) = self.nodes.split_at(position);
        let mut candidates = leader.into_iter().chain(later).chain(earlier);
        candidates.find(|node| !avoid.contains(&node.address) && self.is_worth_trying(node))
    }

    /// The leader, if it is [available](Leader::is_available).
    pub(crate) fn available_leader(&self) -> Option<&Arc<Node>> {
        self.leader_node().filter(|_| self.leader.is_available())
    }

    /// The member that is believed to lead.
    fn leader_node(&self) -> Option<&Arc<Node>> {
        let id = self.leader.id()?;
        self.nodes.iter().find(|node| node.id != CONTACT_ID && node.id == id)
    }

    /// Whether `node` answers polls, or no node does. A request could hang at a silent node, while
    /// one that answers can report the cause, such as a missing leader.
    fn is_worth_trying(&self, node: &Node) -> bool {
        if !self.silent.contains_key(&node.id) {
            return true;
        }
        self.nodes.iter().all(|other| self.silent.contains_key(&other.id))
    }

    /// [`UNREACHABLE`], with the addresses that do not answer.
    pub(crate) fn unreachable_cause(&self) -> String {
        let addresses: Vec<_> = self.nodes.iter().map(|node| node.address.as_str()).collect();
        let tried = format!("{UNREACHABLE} (the gateway tried {})", addresses.join(", "));

        // Blame DNS only if all names fail. A single one may belong to a pod that is down.
        let dns_problems: Option<Vec<_>> =
            addresses.iter().map(|address| pi_net::dns::problem(address)).collect();
        match addresses.iter().find_map(|address| self.foreign_servers.get_key_value(*address)) {
            Some((address, why)) => {
                format!("{tried}. {address} runs, but is refused: {why}. {}", contacts_advice())
            }
            None if let Some([problem, ..]) = dns_problems.as_deref() => {
                format!("{tried}: {problem}. Check the name, and {GATEWAY_NAME_SERVERS}")
            }
            None => tried,
        }
    }

    /// The members that have not answered for [`OUT_OF_REACH_AFTER`].
    pub(crate) fn out_of_reach(&self) -> Vec<u64> {
        let long_silent = self.silent.iter().filter(|(_, since)| since.elapsed() >= OUT_OF_REACH_AFTER);
        long_silent.map(|(id, _)| *id).collect()
    }

    /// Records which members failed their last poll.
    pub(crate) fn set_silent(&mut self, ids: impl Iterator<Item = u64>) {
        self.silent =
            ids.map(|id| (id, self.silent.get(&id).copied().unwrap_or_else(Instant::now))).collect();
    }

    /// Sends requests to `node` too. It replaces a member that had the same address.
    pub(crate) fn include(&mut self, node: &Arc<Node>) {
        // Nothing changes if the route has this address as the same node, or as a contact.
        for known in &self.nodes {
            if known.address == node.address && (known.id == CONTACT_ID || known.id == node.id) {
                return;
            }
        }
        self.nodes.retain(|known| known.address != node.address);
        self.nodes.push(Arc::clone(node));
    }
}
