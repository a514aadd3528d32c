//! `pi.admin.v1.Members`: how the region's nodes are, who leads, and changing who belongs to it. For operators.
//!
//! Each request that changes something goes the same way: the leader asks every node how it is, decides the next step from that
//! ([`crate::members::plan`], [`crate::members::lead`]), and takes it, guarded by the membership it was decided on. Nothing is
//! remembered between two requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_auth::authorize::Action;
use pi_proto::admin::v1 as wire;
use pi_proto::admin::v1::members_server::Members;
use pi_raft::store::Store;
use pi_raft::{Change, ChangeError, Member, NodeId, ProposeError};
use pi_state::{CommandKind, Outcome, query};
use serde_json::json;
use tonic::{Request, Response, Status};

use super::Node;
use super::admin::wire_member;
use crate::address::is_reachable;
use crate::call::Call;
use crate::failure::Failure;
use crate::members::alarms::alarms;
use crate::members::lead::successor;
use crate::members::plan::{self, Next, Refusal};
use crate::members::quorum::Strength;
use crate::members::{ASK_TIMEOUT, Inspected, Inspection};
use crate::validate::Freshness;

/// Between two attempts at a step while somebody else changes the members.
const MOVED_PAUSE: Duration = Duration::from_millis(100);
/// How often it is looked whether a drained leader has handed over.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The node that a change of members may add.
#[derive(Clone, Copy, Default)]
struct Newcomer<'a> {
    id: NodeId,
    address: &'a str,
    replaces: Option<NodeId>,
}

/// The service.
pub struct MembersService<S: Store>(pub Arc<Node<S>>);

#[tonic::async_trait]
impl<S: Store> Members for MembersService<S> {
    async fn inspect_region(
        &self,
        request: Request<wire::InspectRegionRequest>,
    ) -> Result<Response<wire::InspectRegionResponse>, Status> {
        let call = self.0.admit(&request, &request.get_ref().region, Action::ReadStatus).await?;
        call.answer(self.0.inspect_region().await).await
    }

    async fn reserve_node(
        &self,
        request: Request<wire::ReserveNodeRequest>,
    ) -> Result<Response<wire::ReserveNodeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, reserve_node)
    }

    async fn add_node(
        &self,
        request: Request<wire::AddNodeRequest>,
    ) -> Result<Response<wire::AddNodeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, add_node)
    }

    async fn remove_node(
        &self,
        request: Request<wire::RemoveNodeRequest>,
    ) -> Result<Response<wire::RemoveNodeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, remove_node)
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, transfer_leader)
    }

    async fn drain_node(
        &self,
        request: Request<wire::DrainNodeRequest>,
    ) -> Result<Response<wire::DrainNodeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, drain_node)
    }

    async fn undrain_node(
        &self,
        request: Request<wire::UndrainNodeRequest>,
    ) -> Result<Response<wire::UndrainNodeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, undrain_node)
    }

    async fn move_node(
        &self,
        request: Request<wire::MoveNodeRequest>,
    ) -> Result<Response<wire::MoveNodeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, move_node)
    }

    async fn finalize_upgrade(
        &self,
        request: Request<wire::FinalizeUpgradeRequest>,
    ) -> Result<Response<wire::FinalizeUpgradeResponse>, Status> {
        unary!(self, request, Action::ChangeMembership, finalize_upgrade)
    }
}

impl<S: Store> Node<S> {
    /// Needs neither leader nor majority: it is asked most when they are missing.
    async fn inspect_region(&self) -> Result<wire::InspectRegionResponse, Failure> {
        if self.is_pristine() {
            return Err(Failure::NotBootstrapped);
        }
        let seen = self.inspect().await;
        let region = self.identity.region.as_str();
        let up = seen.answering().map(|(id, _)| id).collect();
        let strength = Strength::of(&seen.members.voter_sets, &up);
        let (leader_id, term) = seen.leader().unwrap_or((0, seen.members.term));
        Ok(wire::InspectRegionResponse {
            cluster: self.identity.cluster.to_string(),
            region: region.to_owned(),
            answered_by: seen.me,
            leader_id,
            term,
            failure_tolerance: strength.tolerance as u32,
            voters_missing: strength.missing as u32,
            alarms: alarms(&seen, region),
            nodes: seen.nodes.into_iter().map(|node| report(node, &seen.members.voters)).collect(),
        })
    }

    async fn finalize_upgrade(
        &self,
        call: &mut Call,
        request: wire::FinalizeUpgradeRequest,
    ) -> Result<wire::FinalizeUpgradeResponse, Failure> {
        self.check_leads()?;
        let format = plan::finalize(&self.inspect().await)?;
        // The command says up to when requests may be forgotten.
        if let Some(by) = self.clock.differ_by() {
            let why = format!(
                "the clocks of its nodes differ by {} s; find out which are wrong and set them (/usr/share/doc/pi-secrets/operating/clocks.md), then \
                 finalize the upgrade",
                by.as_secs()
            );
            return Err(Refusal::NotReady(why).into());
        }
        call.sets(json!({ "log_format": format }));
        call.validate_only = request.validate_only;
        if request.validate_only || format <= self.replica.log_format() {
            return Ok(wire::FinalizeUpgradeResponse { log_format: format });
        }
        let command = self.region_command(call, CommandKind::RaiseFormat { format })?;
        let Outcome::FormatRaised { format } = self.propose(call, command).await?.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };
        Ok(wire::FinalizeUpgradeResponse { log_format: format })
    }

    async fn reserve_node(
        &self,
        call: &mut Call,
        request: wire::ReserveNodeRequest,
    ) -> Result<wire::ReserveNodeResponse, Failure> {
        let above = self.replica.members().nodes.into_keys().max().unwrap_or_default();
        if request.validate_only {
            call.validate_only = true;
            let view = self.view_for(call, Freshness::Linearizable).await?;
            let highest = self.found(query::node_ids(&*view))?.highest;
            return Ok(wire::ReserveNodeResponse { node_id: highest.max(above).saturating_add(1) });
        }
        let command = self.region_command(call, CommandKind::ReserveNode { above })?;
        let Outcome::NodeReserved { node_id } = self.propose(call, command).await?.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };
        Ok(wire::ReserveNodeResponse { node_id })
    }

    async fn add_node(
        &self,
        call: &mut Call,
        request: wire::AddNodeRequest,
    ) -> Result<wire::AddNodeResponse, Failure> {
        let (id, replaces) = (request.node_id, (request.replaces != 0).then_some(request.replaces));
        if id == 0 || replaces == Some(id) {
            return Err(Failure::invalid(
                "node_id",
                "must be the new node's own: `pi cluster add-node` gives it out",
            ));
        }
        // Also where a later step does not need it: it goes on record.
        if !request.raft_address.is_empty() && !is_reachable(&request.raft_address) {
            return Err(Failure::invalid("raft_address", "must be host:port that the other nodes reach"));
        }
        call.sets(json!({ "node": id, "address": request.raft_address, "replaces": replaces }));
        let plan = |seen: &Inspection| plan::add(seen, id, replaces);
        let new = Newcomer { id, address: &request.raft_address, replaces };
        let change = self.step(call, request.validate_only, plan, new).await?;
        Ok(wire::AddNodeResponse { change: Some(change) })
    }

    async fn remove_node(
        &self,
        call: &mut Call,
        request: wire::RemoveNodeRequest,
    ) -> Result<wire::RemoveNodeResponse, Failure> {
        call.sets(json!({ "node": request.node_id }));
        let members = self.replica.members().nodes;
        if !members.contains_key(&request.node_id) {
            let view = self.view_for(call, Freshness::Linearizable).await?;
            let given_out = self.found(query::node_ids(&*view))?.highest;
            let highest = members.into_keys().max().unwrap_or_default().max(given_out);
            // One that was a member is removed already; one that never was is a slip, and its process may be another's.
            if request.node_id == 0 || request.node_id > highest {
                let why = format!("no node {} was ever here; see `pi cluster status`", request.node_id);
                return Err(Failure::invalid("node_id", why));
            }
        }
        let plan = |seen: &Inspection| plan::remove(seen, request.node_id);
        let change = self.step(call, request.validate_only, plan, Newcomer::default()).await?;
        Ok(wire::RemoveNodeResponse { change: Some(change) })
    }

    /// Takes the next step of a plan, or only checks it.
    async fn step(
        &self,
        call: &mut Call,
        validate_only: bool,
        plan: impl Fn(&Inspection) -> Result<Next, Refusal>,
        new: Newcomer<'_>,
    ) -> Result<wire::MemberChange, Failure> {
        loop {
            // Proves that this node leads, and that the caller still may.
            drop(self.view_for(call, Freshness::Linearizable).await?);
            let mut seen = self.inspect().await;
            let next = plan(&seen)?;
            let change = self.change_of(call, next, new).await?;
            // What changes nothing needs no record.
            call.validate_only =
                validate_only || matches!(next, Next::Done | Next::Wait { .. } | Next::Listen | Next::Mend);
            if !validate_only {
                if let Some(change) = change {
                    let at = seen.members.membership_index;
                    let changed = self.replica.change_members(change, at, call.deadline);
                    match call.carry_out(changed).await {
                        // Somebody else's step, or a leader that has committed nothing yet: decide again.
                        Err(ChangeError::Moved(why)) if Instant::now() + MOVED_PAUSE < call.deadline => {
                            tracing::debug!(why, "a step of a change of members is decided again");
                            tokio::time::sleep(MOVED_PAUSE).await;
                            continue;
                        }
                        result => result?,
                    }
                } else if next == Next::HandOver {
                    call.carry_out(self.hand_over(successor(&seen, None)?)).await?;
                }
                seen.members = self.replica.members();
            }
            let done = !validate_only && plan(&seen) == Ok(Next::Done);
            return Ok(told(next, new.id, done, &seen));
        }
    }

    /// What the group is asked for a step; `None` where it is asked nothing.
    async fn change_of(&self, call: &Call, next: Next, new: Newcomer<'_>) -> Result<Option<Change>, Failure> {
        Ok(Some(match next {
            Next::Join => Change::Join(new.id, self.newcomer(call, new).await?),
            Next::Promote { instead_of } => Change::Promote { node: new.id, instead_of },
            Next::Demote(node) => Change::Demote(node),
            Next::Leave(node) => Change::Leave(node),
            Next::Settle => Change::Settle,
            Next::Wait { .. } | Next::Listen | Next::Mend | Next::HandOver | Next::Done => return Ok(None),
        }))
    }

    /// Makes sure that a node may become a member: its id was given out for it, it is there with its own certificate, and new.
    async fn newcomer(&self, call: &Call, new: Newcomer<'_>) -> Result<Member, Failure> {
        let Newcomer { id, address, replaces } = new;
        let region = &self.identity.region;
        if !is_reachable(address) {
            let why = "must be host:port of the new node's Raft listener, as the others reach it";
            return Err(Failure::invalid("raft_address", why));
        }
        let view = self.view_for(call, Freshness::Linearizable).await?;
        let ids = self.found(query::node_ids(&*view))?;
        drop(view);
        if !ids.reserved.contains(&id) {
            let why = format!(
                "{id} was not given out for a new node, or another node had it, and ids never come back; `pi cluster add-node -r \
                 {region}` gives out one"
            );
            return Err(Failure::invalid("node_id", why));
        }
        let member = Member { raft_address: address.to_owned(), ..Member::default() };
        let not_ready = |why: String| Err(Failure::from(Refusal::NotReady(why)));
        let who = match self.network.identify(id, &member).await {
            Ok(who) => who,
            Err(why) => {
                return not_ready(format!(
                    "node {id} does not answer at {address}: {why}; start it there with its own certificate (`pi-region init`, \
                     `pi-region serve`), and ask again"
                ));
            }
        };
        // One of an earlier version does not tell, and reads this one.
        const UNTOLD: u32 = 5;
        let (reads, needed) = (who.log_format.max(UNTOLD), self.replica.log_format());
        if reads < needed {
            return not_ready(format!(
                "node {id} runs an earlier version, which reads log entries up to format {reads}, and the region's log has format \
                 {needed}: upgrade it first"
            ));
        }
        if who.formed {
            return not_ready(format!(
                "node {id} at {address} holds a region's data already; a new node begins with an empty data directory and an id of \
                 its own (`pi cluster add-node -r {region}`)"
            ));
        }
        let taken = |(other, member): &(NodeId, Member)| {
            Some(*other) != replaces
                && [&member.raft_address, &member.client_address].contains(&&who.client_address)
        };
        if let Some((other, _)) = self.replica.members().nodes.into_iter().find(taken) {
            return not_ready(format!(
                "node {id} says that clients reach it at {}, which is a member's address (node {other}); correct its \
                 client_address, or let it take that node's place: `pi cluster replace-node {other} --with {id} --address \
                 {address} -r {region}`",
                who.client_address
            ));
        }
        self.check_client_address(id, &who.client_address).await.map_err(Refusal::NotReady)?;
        Ok(Member { client_address: who.client_address, store: who.store, ..member })
    }

    async fn transfer_leader(
        &self,
        call: &mut Call,
        request: wire::TransferLeaderRequest,
    ) -> Result<wire::TransferLeaderResponse, Failure> {
        drop(self.view_for(call, Freshness::Linearizable).await?);
        call.validate_only = request.validate_only;
        let me = self.identity.node_id;
        if request.node_id == me {
            return Ok(wire::TransferLeaderResponse { leader_id: me });
        }
        let wanted = (request.node_id != 0).then_some(request.node_id);
        let to = successor(&self.inspect().await, wanted)?;
        call.sets(json!({ "leader": to }));
        let leader_id = if request.validate_only { to } else { call.carry_out(self.hand_over(to)).await? };
        Ok(wire::TransferLeaderResponse { leader_id })
    }

    async fn drain_node(
        &self,
        call: &mut Call,
        request: wire::DrainNodeRequest,
    ) -> Result<wire::DrainNodeResponse, Failure> {
        drop(self.view_for(call, Freshness::Linearizable).await?);
        call.validate_only = request.validate_only;
        let (me, id) = (self.identity.node_id, request.node_id);
        call.sets(json!({ "node": id }));
        let seen = self.inspect().await;
        let member = self.member(&seen.members, id)?;
        plan::stop(&seen, id)?;
        let next = if id == me { Some(successor(&seen, None)?) } else { None };
        if request.validate_only {
            return Ok(wire::DrainNodeResponse { leader_id: next.unwrap_or(me) });
        }
        if id != me {
            let drained = call.carry_out(self.network.drain(id, member, ASK_TIMEOUT)).await;
            drained.map_err(|silence| Refusal::NotReady(format!("node {id} does not answer: {silence}")))?;
            return Ok(wire::DrainNodeResponse { leader_id: me });
        }
        // Who watches over the members hands leadership over; see `crate::members::watch`.
        self.set_drained();
        let handed_over = async {
            loop {
                match self.replica.leader() {
                    Some(leader_id) if leader_id != me => return Ok(wire::DrainNodeResponse { leader_id }),
                    _ if Instant::now() >= call.deadline => {
                        let why = "the node is drained, and nobody leads in its place yet".to_owned();
                        return Err(Failure::Propose(ProposeError::Unknown(why)));
                    }
                    _ => tokio::time::sleep(LOOK_EVERY).await,
                }
            }
        };
        call.carry_out(handed_over).await
    }

    async fn undrain_node(
        &self,
        call: &mut Call,
        request: wire::UndrainNodeRequest,
    ) -> Result<wire::UndrainNodeResponse, Failure> {
        drop(self.view_for(call, Freshness::Linearizable).await?);
        let (members, id) = (self.replica.members(), request.node_id);
        call.sets(json!({ "node": id, "drained": false }));
        if id == self.identity.node_id {
            self.undrain();
        } else {
            let undrained =
                call.carry_out(self.network.undrain(id, self.member(&members, id)?, ASK_TIMEOUT)).await;
            undrained.map_err(|why| {
                Refusal::NotReady(format!("node {id} was not undrained: {why}; restart it instead"))
            })?;
        }
        Ok(wire::UndrainNodeResponse {})
    }

    async fn move_node(
        &self,
        call: &mut Call,
        request: wire::MoveNodeRequest,
    ) -> Result<wire::MoveNodeResponse, Failure> {
        let (id, address) = (request.node_id, &request.raft_address);
        if !is_reachable(address) {
            return Err(Failure::invalid("raft_address", "must be host:port that the other nodes reach"));
        }
        call.sets(json!({ "node": id, "moved_to": address }));
        drop(self.view_for(call, Freshness::Linearizable).await?);
        let members = self.replica.members();
        let member = self.member(&members, id)?;
        let moved = self.find_moved(id, member, address).await.map_err(Refusal::NotReady)?;
        if let Some((other, _)) = members
            .nodes
            .iter()
            .find(|(other, it)| **other != id && it.client_address == moved.client_address)
        {
            return Err(Failure::Members(Refusal::NotReady(format!(
                "{} is the client address of node {other}; move that node first, or `pi cluster remove-node {other} -r {}`",
                moved.client_address, self.identity.region
            ))));
        }
        self.check_client_address(id, &moved.client_address).await.map_err(Refusal::NotReady)?;
        call.validate_only = request.validate_only || moved == *member;
        if !call.validate_only {
            let change = Change::Update(id, moved.clone());
            call.carry_out(self.replica.change_members(change, members.membership_index, call.deadline))
                .await?;
            self.network.redirect(id, address);
        }
        Ok(wire::MoveNodeResponse { member: Some(wire_member(id, &moved)) })
    }

    fn member<'a>(&self, members: &'a pi_raft::Members, id: NodeId) -> Result<&'a Member, Failure> {
        members.nodes.get(&id).ok_or_else(|| {
            let region = &self.identity.region;
            Failure::invalid(
                "node_id",
                format!("{id} is no member of this region; `pi cluster status -r {region}` shows them"),
            )
        })
    }
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        Self::Propose(match error {
            // The next leader finds the members as they are, and goes on.
            ChangeError::NotLeader { leader } => ProposeError::NotLeader { leader },
            ChangeError::Moved(_) => ProposeError::Overloaded,
            ChangeError::Unknown(why) => ProposeError::Unknown(why),
            ChangeError::Stopped => ProposeError::Stopped,
        })
    }
}

/// A node as an operator is told of it. What is the region's is said once, for all.
fn report(node: Inspected, voters: &BTreeSet<NodeId>) -> wire::NodeReport {
    let (status, silence) = match node.said {
        Ok(status) => {
            let (voters, learners, audit_heads) = (Vec::new(), Vec::new(), Vec::new());
            (Some(wire::StatusResponse { voters, learners, audit_heads, ..*status }), None)
        }
        Err(silence) => (None, Some(silence.text)),
    };
    wire::NodeReport {
        member: Some(wire_member(node.id, &node.member)),
        voter: voters.contains(&node.id),
        status,
        silence: silence.unwrap_or_default(),
    }
}

fn told(next: Next, new: NodeId, done: bool, seen: &Inspection) -> wire::MemberChange {
    let members = &seen.members;
    let up = seen.answering().map(|(id, _)| id).collect();
    let step = match next {
        Next::Settle => "a change that was interrupted is ended first".to_owned(),
        Next::Join => format!("node {new} receives the log, without a vote"),
        Next::Wait { behind } => format!("node {new} catches up, {behind} log entries to go"),
        Next::Listen => format!("node {new} receives the log and does not answer yet: {}", seen.silence(new)),
        Next::Mend => format!(
            "node {new} has caught up, and gets no vote before this is mended: {}",
            seen.against(new).unwrap_or_default()
        ),
        Next::Promote { instead_of: None } => format!("node {new} gets a vote"),
        Next::Promote { instead_of: Some(old) } => format!("node {new} gets the vote of node {old}"),
        Next::HandOver => format!("leadership goes from node {} to another one first", seen.me),
        Next::Demote(node) => format!("node {node} loses its vote"),
        Next::Leave(node) => format!("node {node} leaves the region"),
        Next::Done => "nothing is left to do".to_owned(),
    };
    wire::MemberChange {
        done,
        step,
        behind: match next {
            Next::Wait { behind } => behind,
            // Some.
            Next::Listen | Next::Mend => 1,
            _ => 0,
        },
        voters: members.voters.iter().copied().collect(),
        failure_tolerance: Strength::of(&members.voter_sets, &up).tolerance as u32,
    }
}
