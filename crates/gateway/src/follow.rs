//! Tracks a region's members and leader by polling every node (`pi.raft.v1.Routing/GetMembers`).
//!
//! Nodes answer from memory. They are polled independently, so one that hangs does not delay the
//! discovery of a new leader. Seeds are the node addresses in the gateway's configuration. They are
//! polled until the members are known, and again when no member answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::uri::PathAndQuery;
use pi_proto::frame;
use pi_proto::raft::v1::{GetMembersRequest, GetMembersResponse};
use pi_runtime::shutdown::Shutdown;
use prost::Message;
use tokio::time::Instant;

use crate::config::Nodes;
use crate::headers;
use crate::node::Node;
use crate::region::Region;

const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum size of a `GetMembers` response.
const MEMBERS_BYTES_MAX: usize = 64 * 1024;
/// After the leader is lost, the polling interval is `Schedule::fast / SPEEDUP` for a period of
/// `Schedule::fast * SPEEDUP`. A crashed leader is usually replaced within milliseconds.
const SPEEDUP: u32 = 10;

/// Follows `region` until shutdown.
pub(crate) async fn follow(region: Arc<Region>, shutdown: Shutdown) -> anyhow::Result<()> {
    let mut view = View::default();
    let mut polls = FuturesUnordered::new();
    let mut schedule = Schedule::new(&region.config.nodes);
    loop {
        tokio::select! {
            () = shutdown.requested() => return Ok(()),
            () = tokio::time::sleep_until(schedule.next_refresh(region.leader.is_available())) => {
                schedule.refreshed();
                polls.extend(view.start_polls(&region).into_iter().map(|node| poll_node(&region, node)));
            }
            Some((node, answer)) = polls.next() => view.record(&region, &node, answer),
            () = region.leader.refresh.notified() => schedule.woken = true,
        }
    }
}

/// The polling schedule.
#[derive(Default)]
struct Schedule {
    /// The interval while the region has a leader.
    slow: Duration,
    /// The interval while the region has no leader.
    fast: Duration,
    last: Option<Instant>,
    without_leader_since: Option<Instant>,
    /// A failed or slow request has asked for an early poll.
    woken: bool,
}

impl Schedule {
    fn new(config: &Nodes) -> Self {
        let fast = Duration::from_millis(config.refresh_without_leader_ms);
        Self { slow: Duration::from_millis(config.refresh_ms), fast, ..Self::default() }
    }

    fn next_refresh(&mut self, has_leader: bool) -> Instant {
        let now = Instant::now();
        let pause = if has_leader {
            self.without_leader_since = None;
            self.slow
        } else if now - *self.without_leader_since.get_or_insert(now) < self.fast * SPEEDUP {
            self.fast / SPEEDUP
        } else {
            self.fast
        };
        // A minimum pause remains, however many requests ask for a poll.
        let pause = if self.woken { pause.min(self.fast / 2) } else { pause };
        self.last.map_or(now, |last| last + pause)
    }

    fn refreshed(&mut self) {
        self.last = Some(Instant::now());
        self.woken = false;
    }
}

/// The latest response of each node, by address.
#[derive(Default)]
struct View {
    nodes: BTreeMap<String, NodeReport>,
    /// The latest group id that any node has reported.
    group: Bytes,
    /// When the last node stopped answering.
    silent_since: Option<Instant>,
}

#[derive(Default)]
struct NodeReport {
    /// The node's id, or 0 for a seed, whose id is unknown.
    id: u64,
    /// `None` before the first response, and after a failed poll.
    answer: Option<GetMembersResponse>,
    is_pending: bool,
}

impl View {
    /// Returns the nodes without a pending poll, and marks them as pending.
    fn start_polls(&mut self, region: &Region) -> Vec<Arc<Node>> {
        let mut nodes = region.nodes.load().to_vec();
        if !region.reachable() {
            // All known members may have been replaced. Operators keep the seeds current.
            nodes.extend(region.other_seeds(&nodes));
        }
        self.nodes.retain(|address, _| nodes.iter().any(|node| node.address == *address));
        nodes.retain(|node| {
            let report = self.nodes.entry(node.address.clone()).or_default();
            report.id = node.id;
            !std::mem::replace(&mut report.is_pending, true)
        });
        nodes
    }

    /// Records the result of a poll, and updates `region` from the latest responses of all nodes.
    fn record(&mut self, region: &Region, node: &Node, answer: Option<GetMembersResponse>) {
        let Some(report) = self.nodes.get_mut(&node.address) else { return };
        (report.is_pending, report.answer) = (false, answer);
        let silent = self.nodes.values().filter(|report| report.id != 0 && report.answer.is_none());
        region.set_silent(silent.map(|report| report.id));
        let answers = self.nodes.values().filter_map(|report| Some((report.id, report.answer.as_ref()?)));
        // A restore or recovery creates a Raft group with a higher id. Ignore the old group, which
        // may still have a leader.
        self.group = answers.clone().map(|(_, answer)| &answer.group).fold(&self.group, Ord::max).clone();
        let summary = Summary::of(answers.filter(|(_, answer)| answer.group == self.group));
        let silent_after = Duration::from_millis(region.config.nodes.silent_after_ms);
        if let Some(summary) = &summary {
            self.silent_since = None;
            region.set_reachable(true);
            region.set_members(&summary.members.nodes);
        } else if self.silent_since.get_or_insert_with(Instant::now).elapsed() >= silent_after {
            // One failed round is not enough, because this gateway may have been starved of CPU.
            region.set_reachable(false);
        }
        // Requests should not wait for a leader that only the other nodes name.
        let leader = summary.filter(|summary| summary.confirmed).map_or(0, |summary| summary.leader);
        if region.leader.confirm(leader) {
            tracing::info!(region = region.name(), leader, "leader changed");
        }
    }
}

/// The membership and leader according to all responses together.
struct Summary<'a> {
    members: &'a GetMembersResponse,
    leader: u64,
    /// Whether `leader` itself reports that it leads.
    confirmed: bool,
}

impl<'a> Summary<'a> {
    /// Takes the newest membership, and the leader of the highest term that has one. Each response
    /// is paired with its node's id, which is 0 for a seed.
    fn of(answers: impl Iterator<Item = (u64, &'a GetMembersResponse)> + Clone) -> Option<Self> {
        let (_, members) =
            answers.clone().max_by_key(|(_, answer)| (answer.membership_index, answer.nodes.len()))?;
        let leading = answers.clone().filter(|(_, answer)| answer.leader_id != 0);
        let leader = leading.max_by_key(|(_, answer)| answer.term).map_or(0, |(_, answer)| answer.leader_id);
        let confirmed =
            leader != 0 && answers.clone().any(|(id, answer)| id == leader && answer.leader_id == leader);
        Some(Self { members, leader, confirmed })
    }
}

/// Polls one node. The response is `None` if the call fails or the node is in another region.
pub(crate) async fn poll_node(region: &Region, node: Arc<Node>) -> (Arc<Node>, Option<GetMembersResponse>) {
    let seeds = region.seeds.lock().clone();
    // Report outdated seeds (those that lead to no member) only if fewer than two valid ones
    // remain. With two, a restarted gateway finds the region even while a node is down.
    let is_urgent = seeds.configured.len() < seeds.outdated.len() + 2;
    let request = GetMembersRequest {
        region: region.name().to_owned(),
        out_of_reach: region.out_of_reach(),
        outdated_seeds: if is_urgent { seeds.outdated } else { Vec::new() },
    };
    let mut answer = tokio::time::timeout(POLL_TIMEOUT, get_members(&node, request)).await.ok().flatten();
    if let Some(other) = answer.take_if(|answer| answer.region != region.name()) {
        let found = other.region;
        tracing::warn!(region = region.name(), node = node.address, found, "node of another region");
    }
    (node, answer)
}

/// `None` for any error.
async fn get_members(node: &Node, request: GetMembersRequest) -> Option<GetMembersResponse> {
    static PATH: PathAndQuery = PathAndQuery::from_static("/pi.raft.v1.Routing/GetMembers");
    let mut frames = node.send(&PATH, headers::grpc(), &frame::encode(&request)).await.ok()?.into_body();
    let mut received = Vec::new();
    while let Ok(data) = frames.next().await.ok()?.into_data() {
        received.extend_from_slice(&data);
        if received.len() > MEMBERS_BYTES_MAX {
            return None;
        }
    }
    GetMembersResponse::decode(frame::message_of(&received).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(membership_index: u64, term: u64, leader_id: u64) -> GetMembersResponse {
        GetMembersResponse { membership_index, term, leader_id, ..GetMembersResponse::default() }
    }

    fn summary(answers: &[(u64, GetMembersResponse)]) -> Option<(u64, u64, bool)> {
        let summary = Summary::of(answers.iter().map(|(id, answer)| (*id, answer)))?;
        Some((summary.members.membership_index, summary.leader, summary.confirmed))
    }

    #[test]
    fn the_newest_membership_and_the_leader_of_the_newest_term_count() {
        let answers = [(1, answer(5, 2, 1)), (2, answer(9, 3, 0)), (3, answer(7, 3, 2))];
        assert_eq!(summary(&answers), Some((9, 2, false)));
        assert_eq!(summary(&[(1, answer(1, 4, 0))]), Some((1, 0, false)));
        assert_eq!(summary(&[]), None);
    }

    #[test]
    fn a_leader_named_only_by_others_is_unconfirmed() {
        assert_eq!(summary(&[(1, answer(1, 4, 2)), (3, answer(1, 4, 2))]), Some((1, 2, false)));
        assert_eq!(summary(&[(1, answer(1, 4, 2)), (2, answer(1, 4, 2))]), Some((1, 2, true)));
    }

    #[test]
    fn a_new_leader_overrides_the_old_leaders_last_response() {
        let stale = (1, answer(1, 4, 1));
        assert_eq!(summary(&[stale, (2, answer(1, 5, 2))]), Some((1, 2, true)));
    }

    #[tokio::test(start_paused = true)]
    async fn polling_is_faster_right_after_the_leader_is_lost() {
        let mut schedule = Schedule::new(&Nodes::default());
        let mut pause = |has_leader| {
            schedule.refreshed();
            (schedule.next_refresh(has_leader) - Instant::now()).as_millis()
        };
        assert_eq!((pause(true), pause(false)), (1_000, 10));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!((pause(false), pause(true), pause(false)), (100, 1_000, 10));
    }
}
