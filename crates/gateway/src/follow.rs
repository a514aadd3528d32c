//! Tracks a region's members and leader by polling every node (`pi.raft.v1.Routing/GetMembers`).
//!
//! Nodes answer from memory. They are polled independently, so one that hangs does not delay the
//! discovery of a new leader. This file sends the polls, and `view.rs` draws the conclusions.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::uri::PathAndQuery;
use pi_proto::raft::v1::{GetMembersRequest, GetMembersResponse};
use pi_runtime::shutdown::Shutdown;
use pi_runtime::time::{millis, now_ms};
use tokio::time::Instant;

use crate::config::Nodes;
use crate::node::Node;
use crate::region::Region;
use crate::regions::Regions;
use crate::view::{POLL_TIMEOUT, PollAnswer, View};

static GET_MEMBERS: PathAndQuery = PathAndQuery::from_static("/pi.raft.v1.Routing/GetMembers");
/// Maximum size of a `GetMembers` response.
const MEMBERS_BYTES_MAX: usize = 64 * 1024;
/// Polls are faster just after the leader is lost, because a crashed one is usually replaced within
/// milliseconds. The interval is `Schedule::fast / SPEEDUP` for a period of
/// `Schedule::fast * SPEEDUP`: by default, 10 ms for the first second, and then 100 ms.
const SPEEDUP: u32 = 10;

/// Follows `region` until shutdown.
pub(crate) async fn follow(
    region: Arc<Region>,
    regions: Arc<Regions>,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let mut view = View::default();
    let mut polls = FuturesUnordered::new();
    let mut schedule = Schedule::new(&region.config.nodes);
    loop {
        let overdue_at = view.next_overdue();
        // Keep polling often while a request waits for a new leader.
        schedule.wants_early_poll |= region.has_waiters();
        let has_leader = region.route().leader.is_available();
        let refresh_at = schedule.next_refresh(has_leader);
        if regions.are_several() {
            region.hold.observe(region.name(), has_leader);
            regions.polled.send_replace(());
        }

        tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(()),
            Some((node, answer)) = polls.next() => view.record(&region, node, answer),
            () = tokio::time::sleep_until(refresh_at) => {
                schedule.refreshed();
                polls.extend(view.start_polls(&region).into_iter().map(|node| poll_node(&region, node)));
            }
            () = tokio::time::sleep_until(overdue_at.unwrap_or_else(Instant::now)), if overdue_at.is_some() => {
                view.mark_overdue(&region);
            }
            () = region.refresh.notified() => schedule.wants_early_poll = true,
        }
    }
}

/// Decides when the region's nodes are polled next.
#[derive(Default)]
struct Schedule {
    /// The interval while the region has a leader.
    slow: Duration,
    /// The interval while the region has no leader.
    fast: Duration,
    last: Option<Instant>,
    without_leader_since: Option<Instant>,
    /// A failed or slow request has asked for an early poll.
    wants_early_poll: bool,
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
        let pause = if self.wants_early_poll { pause.min(self.fast / 2) } else { pause };
        self.last.map_or(now, |last| last + pause)
    }

    fn refreshed(&mut self) {
        self.last = Some(Instant::now());
        self.wants_early_poll = false;
    }
}

/// Polls one node. The response is `None` if the call fails or the node is in another region.
pub(crate) async fn poll_node(region: &Region, node: Arc<Node>) -> (Arc<Node>, Option<PollAnswer>) {
    // Connecting has its own timeout, and takes several round trips.
    if !node.connect_all().await {
        // `node.refusal` is set if TLS refused the server, which is then not the expected node.
        // Record that for the log and for error messages.
        region.set_foreign_server(&node.address, node.refusal.lock().clone());
        return (node, None);
    }

    let contacts = region.contacts.lock().clone();
    // The poll reports the outdated contacts, for an alarm, only if fewer than two valid ones
    // remain: with two, a restarted gateway finds the region even while one of the nodes is down.
    let is_urgent = contacts.configured.len() < contacts.outdated.len() + 2;
    let expiring = region.certificates.expiry().filter(|expiry| expiry.is_near(now_ms()));
    // The poll also reports this gateway's observations to the node. `out_of_reach` lists the
    // members that have not answered for 3 s. `certificate_end_ms` is 0 unless a certificate
    // expires soon. `loaded` has the gateway's CAs and the result of its last reload.
    let request = GetMembersRequest {
        region: region.name().to_owned(),
        out_of_reach: region.route().out_of_reach(),
        outdated_seeds: if is_urgent { contacts.outdated } else { Vec::new() },
        round_trip_ms: region.route().round_trips.iter().map(|(id, time)| (*id, millis(*time))).collect(),
        certificate_end_ms: expiring.map_or(0, |expiry| expiry.end_ms),
        gateway_id: region.gateway_id.get(),
        loaded: Some(region.certificates.loaded()),
    };
    let sent = Instant::now();
    let polling = node.call::<GetMembersResponse>(&GET_MEMBERS, &request, MEMBERS_BYTES_MAX);
    let mut answer = tokio::time::timeout(POLL_TIMEOUT, polling).await.ok().flatten();
    let other = answer.take_if(|answer| answer.region != region.name());
    region.set_foreign_server(
        &node.address,
        other.map(|other| format!("it belongs to region {}", other.region)),
    );
    (node, answer.map(|members| PollAnswer { members, round_trip: sent.elapsed() }))
}

#[cfg(test)]
mod tests {
    use super::*;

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
