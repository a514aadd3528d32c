//! Concludes from the nodes' answers to polls which nodes are members, which one leads, and whether
//! the region is down. Only the answers of the *followed* Raft group count, which `groups.rs`
//! chooses: after a restore, nodes of the old group may still answer.
//!
//! A *poll* asks one node for the members and the leader. A node is *silent* if its last poll
//! failed or is overdue. The followed group is *lost* once none of its nodes has answered for the
//! setting `silent_after_ms`.
//!
//! Contacts are polled until the members are known, when no member answers, and after a *reload* of
//! the configuration until they lead to a working region.
//!
//! For example, node 1 leads and then freezes. Its poll becomes overdue, so it is silent. Nodes 2
//! and 3 still name it, but a leader counts only if it names itself, so the region is `Leaderless`.
//! Once node 2 answers that it leads in a later term, the region is `Open` again, and requests go
//! there. A second later node 1 counts as *deposed*, and its watches are ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pi_proto::raft::v1::GetMembersResponse;
use tokio::time::Instant;

use crate::contacts::Reload;
use crate::groups::{Groups, is_pristine};
use crate::node::{CONTACT_ID, Node};
use crate::region::Region;
use crate::route::{IGNORED, Leader, Route, State};

/// The longest wait for a poll's answer over an open connection. The node counts as silent much
/// earlier, but its late answer still counts.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// A node counts as silent if a poll takes this long, and [`ROUND_TRIPS`] times as long as usual.
const SILENCE_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Leaves a margin over the three round trips of a poll that has to connect first.
const ROUND_TRIPS: u32 = 4;
/// How long a node may be silent, or claim an old term's leadership, before its watches are ended.
const DEPOSED_AFTER: Duration = Duration::from_secs(1);

/// A node's answer to a poll.
pub(crate) struct PollAnswer {
    pub(crate) members: GetMembersResponse,
    pub(crate) round_trip: Duration,
}

/// The latest poll result of each node of one region. `follow.rs` owns it and passes it the
/// results. After each one, it updates the region's `Route`, by which requests choose their node.
#[derive(Default)]
pub(crate) struct View {
    /// By id and address. A contact has the id 0, and may have the address of a member.
    reports: BTreeMap<(u64, String), Report>,
    groups: Groups,
    /// A reload whose contacts have not led to a leader yet. The value shows whether it changed
    /// them.
    reload: Option<Reload>,
    /// When the last node of the followed group stopped answering.
    silent_since: Option<Instant>,
    /// The leader that was logged last, or 0 for none. The route's leader cannot serve for this,
    /// because it also changes between polls, when a node's refusal names another leader.
    logged_leader: u64,
}

/// What the polls have shown about one member or contact.
struct Report {
    node: Arc<Node>,
    /// `None` before the first answer, and after a failed or overdue poll.
    answer: Option<GetMembersResponse>,
    /// Whether no poll has ended or become overdue yet.
    is_new: bool,
    /// Whether a poll is in flight. A node has at most one.
    is_pending: bool,
    /// When the pending poll becomes overdue.
    overdue_at: Option<Instant>,
    /// The last two round trips. The shorter one counts, so that one stall changes nothing.
    round_trips: [Option<Duration>; 2],
    /// Since when another node leads while this one is silent or still claims to lead.
    outdated_since: Option<Instant>,
}

impl Report {
    fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            answer: None,
            is_new: true,
            is_pending: false,
            overdue_at: None,
            round_trips: [None; 2],
            outdated_since: None,
        }
    }

    fn answered(&self) -> Option<(&Arc<Node>, &GetMembersResponse)> {
        Some((&self.node, self.answer.as_ref()?))
    }

    /// False for a contact, whose node is not known.
    fn is_member(&self) -> bool {
        self.node.id != CONTACT_ID
    }

    /// Whether the node is silent, or still reports itself as the leader.
    fn hangs(&self) -> bool {
        self.answer.as_ref().map_or(!self.is_new, |answer| answer.leader_id == self.node.id)
    }

    fn usual_round_trip(&self) -> Option<Duration> {
        self.round_trips.into_iter().flatten().min()
    }

    /// How long a poll may take before the node counts as silent.
    fn silence_timeout(&self, region: &Region) -> Duration {
        match self.usual_round_trip() {
            Some(usual) => (usual * ROUND_TRIPS).clamp(SILENCE_TIMEOUT_MIN, POLL_TIMEOUT),
            None => Duration::from_millis(region.config.nodes.connect_timeout_ms),
        }
    }
}

/// The Raft group with a leader that a region's contacts lead to after a reload: the one that the
/// gateway already follows, or another one with this id.
enum AtContacts {
    Followed,
    Other(Bytes),
}

impl View {
    /// Returns the nodes without a pending poll, and marks them as pending.
    pub(crate) fn start_polls(&mut self, region: &Region) -> Vec<Arc<Node>> {
        let is_lost = self.is_lost(region);
        if is_lost {
            // Normally a poll's result updates the region. But if all nodes hang, none arrives
            // until `POLL_TIMEOUT`, and the region would be marked as unreachable too late.
            self.conclude(region);
        }

        let reload = region.contacts.lock().reload.take();
        if reload.is_some() {
            // If an earlier reload is still pending, `OtherContacts` wins over `SameContacts`.
            self.reload = self.reload.max(reload);
            region.route_to_contacts();
        }

        let mut nodes = region.route().nodes.clone();
        if is_lost || self.reload.is_some() {
            // Also poll the contacts whose addresses are not in `covered`. While there is a leader,
            // a member's poll covers its address. Without one it does not: a node with another id
            // may now run there. TLS accepts only the member's id on a member's connection, but any
            // node of the region on a contact's.
            let mut covered = nodes.clone();
            covered.retain(|node| node.id == CONTACT_ID || region.route().leader.is_available());
            nodes.extend(region.other_contacts(&covered));
        }
        self.reports.retain(|key, _| nodes.iter().any(|node| key_of(node) == *key));

        let mut polled = Vec::new();
        for node in nodes {
            let report = self.reports.entry(key_of(&node)).or_insert_with(|| Report::new(Arc::clone(&node)));
            // A member's `Node` comes from the route. A contact's may have been created just above,
            // so its report keeps the earlier `Node`, which has the open connection.
            if node.id != CONTACT_ID {
                report.node = node;
            }
            if !std::mem::replace(&mut report.is_pending, true) {
                report.overdue_at = Some(Instant::now() + report.silence_timeout(region));
                polled.push(Arc::clone(&report.node));
            }
        }
        polled
    }

    /// When the next pending poll becomes overdue.
    pub(crate) fn next_overdue(&self) -> Option<Instant> {
        self.reports.values().filter_map(|report| report.overdue_at).min()
    }

    /// Counts the nodes whose polls are overdue as silent.
    pub(crate) fn mark_overdue(&mut self, region: &Region) {
        for report in self.reports.values_mut() {
            if report.overdue_at.take_if(|at| *at <= Instant::now()).is_some() {
                (report.answer, report.is_new) = (None, false);
            }
        }
        self.conclude(region);
    }

    /// Stores the result of a poll, which is `None` if it failed, and updates `region`.
    pub(crate) fn record(&mut self, region: &Region, node: Arc<Node>, answer: Option<PollAnswer>) {
        let Some(report) = self.reports.get_mut(&key_of(&node)) else { return };
        if let Some(answer) = &answer {
            report.round_trips = [Some(answer.round_trip), report.round_trips[0]];
        }
        report.answer = answer.map(|answer| answer.members);
        (report.is_new, report.is_pending, report.overdue_at) = (false, false, None);
        self.conclude(region);
    }

    /// Whether no node of the followed Raft group has answered for `silent_after_ms`. One failed
    /// round of polls is not enough, because this gateway may have been starved of CPU.
    fn is_lost(&self, region: &Region) -> bool {
        let silent_after = Duration::from_millis(region.config.nodes.silent_after_ms);
        self.silent_since.is_some_and(|since| since.elapsed() >= silent_after)
    }

    /// Updates `region` from the latest answers of all nodes.
    fn conclude(&mut self, region: &Region) {
        let is_lost = self.is_lost(region);
        let answers = self.reports.values().filter_map(Report::answered);
        let by_address = answers.map(|(node, answer)| (node.address.as_str(), answer));
        self.groups.observe(region.name(), by_address, is_lost);
        // After a reload, the contacts decide which group to follow. The reload is complete once
        // they lead to the followed group and that group has a leader.
        match self.reload.and_then(|reload| self.group_at_contacts(region, reload)) {
            Some(AtContacts::Followed) => self.reload = None,
            Some(AtContacts::Other(group)) => self.groups.switch_to(group, region.name()),
            None => {}
        }

        region.update(|route| {
            let before = route.state;
            self.update_reachability(route);
            self.update_members(region, route);
            log_state(region.name(), before, route.state);

            // The log and the metrics show an unknown leader as 0.
            let leader = route.leader.id().unwrap_or(0);
            region.leaders.observe(leader);
            if std::mem::replace(&mut self.logged_leader, leader) != leader {
                tracing::info!(region = region.name(), leader, "leader changed");
            }
            self.end_watches_at_deposed_nodes(route.leader.id());
        });
    }

    /// Records which members are silent, and the round trips to the others.
    fn update_reachability(&self, route: &mut Route) {
        // A member's address may lead to a node of another group, which must get no request.
        // A *pristine* node belongs to no group yet, and is allowed.
        let counts = |answer: &GetMembersResponse| self.groups.follows(answer) || is_pristine(answer);
        let members = self.reports.values().filter(|report| report.is_member() && !report.is_new);
        let silent = members.clone().filter(|report| !report.answer.as_ref().is_some_and(counts));
        route.set_silent(silent.map(|report| report.node.id));

        let answering = members.filter(|report| report.answer.is_some());
        route.round_trips =
            answering.filter_map(|report| Some((report.node.id, report.usual_round_trip()?))).collect();
    }

    /// Records the members, their leader and the region's state.
    fn update_members(&mut self, region: &Region, route: &mut Route) {
        route.is_unformed = self.reports.values().all(|it| it.answer.as_ref().is_some_and(is_pristine));

        let answers = self.reports.values().filter_map(Report::answered);
        let followed = answers.clone().filter(|(_, answer)| self.groups.follows(answer));
        if let Some(summary) = Summary::of(followed.map(|(node, answer)| (node.id, answer))) {
            self.silent_since = None;
            route.was_found = true;
            region.set_members(&mut route.nodes, &summary.members.nodes);

            // Requests should not wait for a leader that only the other nodes name.
            (route.state, route.leader) = if summary.confirmed {
                route.credentials_version = summary.credentials_version;
                (State::Open, Leader::Confirmed(summary.leader))
            } else {
                (State::Leaderless, Leader::Unknown)
            };
            return;
        }

        // No node of the followed group answers. The silence counts from the moment when every
        // node's first poll has ended or become overdue.
        if !self.reports.values().any(|report| report.is_new) {
            self.silent_since.get_or_insert_with(Instant::now);
        }
        route.leader = Leader::Unknown;
        // A short silence is no fault yet. After that, the region is `Unreachable` if no node
        // answers at all, and `Ignored` if a node of another group does.
        route.state = if !self.is_lost(region) {
            State::Open
        } else if answers.clone().next().is_none() {
            State::Unreachable
        } else if answers.clone().any(|(_, answer)| !is_pristine(answer)) {
            State::Ignored
        } else {
            // Nodes without a group get requests, so that an operator can form the region again.
            answers.for_each(|(node, _)| route.include(node));
            State::Open
        };
    }

    /// The Raft group that the configured contacts lead to, and that a restarted gateway would
    /// therefore follow. `None` while the answers do not show it.
    fn group_at_contacts(&self, region: &Region, reload: Reload) -> Option<AtContacts> {
        let contacts = Vec::from_iter(self.reports.values().filter(|it| region.is_contact(&it.node)));

        // 1. Wait until every contact has been polled, also those of a newer reload.
        let has_newer_reload = region.contacts.lock().reload.is_some();
        if has_newer_reload || contacts.iter().any(|report| report.is_new) {
            return None;
        }

        // 2. If a contact belongs to the followed group, stay with that group.
        let answers = contacts.iter().filter_map(|report| report.answer.as_ref());
        if answers.clone().any(|answer| self.groups.follows(answer) && !is_pristine(answer)) {
            return region.route().leader.is_available().then_some(AtContacts::Followed);
        }

        // 3. Another group may have old data, so switch only if the operator has changed the
        // contacts.
        if reload == Reload::SameContacts {
            return None;
        }

        // 4. A contact that is also a member may have missed just one poll.
        if contacts.iter().any(|report| report.is_member()) && !self.is_lost(region) {
            return None;
        }

        // 5. Take the working group with the greatest id. An id begins with its group's creation
        // time, so that is usually the newest group.
        let has_leader = |answer: &&GetMembersResponse| answer.leader_id != 0;
        answers.filter(has_leader).map(|answer| answer.group.clone()).max().map(AtContacts::Other)
    }

    /// Ends the watches of nodes that hang while `leader` leads: they would miss every change.
    fn end_watches_at_deposed_nodes(&mut self, leader: Option<u64>) {
        for report in self.reports.values_mut() {
            let another_leads = report.is_member() && leader.is_some_and(|id| id != report.node.id);
            if !(another_leads && report.hangs()) {
                report.outdated_since = None;
            } else if report.outdated_since.get_or_insert_with(Instant::now).elapsed() >= DEPOSED_AFTER {
                report.node.deposed.notify_waiters();
            }
        }
    }
}

fn log_state(region: &str, before: State, after: State) {
    match (before.is_reachable(), after.is_reachable()) {
        (false, true) => tracing::info!(region, "region is reachable again"),
        (true, false) => tracing::warn!(region, "region is unreachable"),
        _ => {}
    }
    if after == State::Ignored && before != after {
        tracing::warn!(region, "{IGNORED}. If the ignored nodes are in fact up to date, restart the gateway");
    }
}

fn key_of(node: &Node) -> (u64, String) {
    (node.id, node.address.clone())
}

/// The membership and leader according to all responses together.
struct Summary<'a> {
    members: &'a GetMembersResponse,
    leader: u64,
    /// Whether `leader` itself reports that it leads.
    confirmed: bool,
    /// From the response of `leader`.
    credentials_version: Option<u64>,
}

impl<'a> Summary<'a> {
    /// Takes the newest membership, and the leader of the highest term that has one. Each response
    /// is paired with its node's id, which is 0 for a contact.
    fn of(answers: impl Iterator<Item = (u64, &'a GetMembersResponse)> + Clone) -> Option<Self> {
        let (_, members) =
            answers.clone().max_by_key(|(_, answer)| (answer.membership_index, answer.nodes.len()))?;
        let leading = answers.clone().filter(|(_, answer)| answer.leader_id != 0);
        let leader = leading.max_by_key(|(_, answer)| answer.term).map_or(0, |(_, answer)| answer.leader_id);
        let own =
            answers.clone().find(|(id, answer)| leader != 0 && *id == leader && answer.leader_id == leader);
        let credentials_version = own.and_then(|(_, answer)| answer.credentials_version);
        Some(Self { members, leader, confirmed: own.is_some(), credentials_version })
    }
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
}
