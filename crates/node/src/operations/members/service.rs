//! `pi.admin.v1.Members`: operators inspect the nodes, move leadership and change the membership.
//!
//! For each change the leader inspects all nodes, decides the next step ([`plan`],
//! [`pi_health::leadership`]), and takes it only if the membership is still the same. No state is
//! kept between requests.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use pi_health::alarms::alarms;
use pi_health::plan::{Next, Refusal};
use pi_health::states::Reports as _;
use pi_health::{Inspected, Inspection, PEER_TIMEOUT, plan};
use pi_proto::admin::v1::members_server::Members;
use pi_proto::admin::v1::{
    AddNodeRequest, AddNodeResponse, DrainNodeRequest, DrainNodeResponse, FinalizeUpgradeRequest,
    FinalizeUpgradeResponse, InspectRegionRequest, InspectRegionResponse, MemberChange, MoveNodeRequest,
    MoveNodeResponse, NodeReport, RemoveNodeRequest, RemoveNodeResponse, ReserveNodeRequest,
    ReserveNodeResponse, StatusResponse, TransferLeaderRequest, TransferLeaderResponse, UndrainNodeRequest,
    UndrainNodeResponse,
};
use pi_proto::problem::Kind;
use pi_proto::restart;
use pi_raft::{Change, ChangeError, Member, NodeId, ProposeError, Role};
use pi_state::{CommandKind, Outcome, query};
use pi_transport::OperationsHandler as _;
use pi_types::authorize::Action;
use serde_json::json;
use tonic::Request;

use super::newcomer::JoiningNode;
use crate::address::is_host_and_port;
use crate::core::{Call, Reply, serve};
use crate::operations::status::wire_member;
use crate::operations::{Operations, anchor};
use crate::validate::Freshness;
use crate::{Failure, Result};

/// The pause before retrying a step that conflicted with another membership change.
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);

#[tonic::async_trait]
impl Members for Operations {
    async fn inspect_region(&self, request: Request<InspectRegionRequest>) -> Reply<InspectRegionResponse> {
        serve!(self, request, Action::ReadStatus, report)
    }

    async fn reserve_node(&self, request: Request<ReserveNodeRequest>) -> Reply<ReserveNodeResponse> {
        serve!(self, request, Action::ChangeMembership, reserve)
    }

    async fn add_node(&self, request: Request<AddNodeRequest>) -> Reply<AddNodeResponse> {
        serve!(self, request, Action::ChangeMembership, add)
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Reply<RemoveNodeResponse> {
        serve!(self, request, Action::ChangeMembership, remove)
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Reply<TransferLeaderResponse> {
        serve!(self, request, Action::ChangeMembership, transfer)
    }

    async fn drain_node(&self, request: Request<DrainNodeRequest>) -> Reply<DrainNodeResponse> {
        serve!(self, request, Action::ChangeMembership, start_drain)
    }

    async fn undrain_node(&self, request: Request<UndrainNodeRequest>) -> Reply<UndrainNodeResponse> {
        serve!(self, request, Action::ChangeMembership, end_drain)
    }

    async fn move_node(&self, request: Request<MoveNodeRequest>) -> Reply<MoveNodeResponse> {
        serve!(self, request, Action::ChangeMembership, relocate)
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Reply<FinalizeUpgradeResponse> {
        serve!(self, request, Action::ChangeMembership, finalize)
    }
}

impl Operations {
    /// Works without a leader or a majority, because operators need it most during an outage.
    async fn report(&self, call: &mut Call, _: InspectRegionRequest) -> Result<InspectRegionResponse> {
        if self.core.is_pristine() {
            return Err(Kind::NotBootstrapped(()).into());
        }
        // Before the gateway's delivery, the alarms would lack the outstanding revocations.
        self.core.check_not_held(call, Freshness::Stale)?;
        Ok(self.describe_region(self.inspect().await))
    }

    fn describe_region(&self, seen: Inspection) -> InspectRegionResponse {
        let region = self.core.region().as_str();
        let health = seen.health();
        let (leader_id, term) = health.leader.unwrap_or((0, seen.members.term));
        InspectRegionResponse {
            cluster: self.core.identity().cluster.to_string(),
            region: region.to_owned(),
            answered_by: seen.me,
            leader_id,
            term,
            failure_tolerance: health.tolerance() as u32,
            voters_missing: health.voters_missing() as u32,
            alarms: alarms(&seen, region),
            nodes: seen.nodes.into_iter().map(|node| report(node, &seen.members.voters, term)).collect(),
        }
    }

    async fn finalize(
        &self,
        call: &mut Call,
        request: FinalizeUpgradeRequest,
    ) -> Result<FinalizeUpgradeResponse> {
        self.core.check_leads()?;
        let format = plan::finalize(&self.inspect().await)?;
        // The state expires stored request ids by this command's time, so the clocks must agree.
        if let Some(by) = self.core.clock().differ_by() {
            let why = format!(
                "the nodes' clocks differ by {} s. Fix the wrong clocks \
                 (/usr/share/doc/pi-secrets/operating/clocks.md), then finalize the upgrade",
                by.as_secs()
            );
            return Err(Refusal::NotReady(why).into());
        }

        call.detail(json!({ "log_format": format }));
        call.skip_audit = request.validate_only;
        if request.validate_only || format <= self.core.replica().log_format() {
            return Ok(FinalizeUpgradeResponse { log_format: format });
        }
        match self.core.propose(call, None, CommandKind::RaiseFormat { format }).await?.outcome {
            Outcome::FormatRaised { format } => Ok(FinalizeUpgradeResponse { log_format: format }),
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    async fn reserve(&self, call: &mut Call, request: ReserveNodeRequest) -> Result<ReserveNodeResponse> {
        // The new id must exceed those of all members.
        let above = self.core.replica().members().nodes.into_keys().max().unwrap_or_default();
        if request.validate_only {
            call.skip_audit = true;
            let highest = query::node_ids(&*self.core.view(call).await?)?.highest;
            return Ok(ReserveNodeResponse { node_id: highest.max(above).saturating_add(1) });
        }
        match self.core.propose(call, None, CommandKind::ReserveNode { above }).await?.outcome {
            Outcome::NodeReserved { node_id } => Ok(ReserveNodeResponse { node_id }),
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    async fn add(&self, call: &mut Call, request: AddNodeRequest) -> Result<AddNodeResponse> {
        let id = request.node_id;
        let replaces = (request.replaces != 0).then_some(request.replaces);
        if id == 0 || replaces == Some(id) {
            let why = "must be the new node's id; reserve one with `pi cluster add-node`";
            return Err(Failure::invalid("node_id", why));
        }
        // Validate the address even if this step does not use it, because it is audited.
        if !request.raft_address.is_empty() && !is_host_and_port(&request.raft_address) {
            return Err(Failure::invalid(
                "raft_address",
                "must be a host:port that the other nodes can reach",
            ));
        }
        call.detail(json!({ "node": id, "address": request.raft_address, "replaces": replaces }));

        let new = JoiningNode { id, address: &request.raft_address, replaces };
        let plan = |seen: &Inspection| {
            self.check_repeated(seen, new)?;
            plan::add(seen, id, replaces)
        };
        let change = self.step(call, request.validate_only, plan, Some(new)).await?;
        Ok(AddNodeResponse { change: Some(change) })
    }

    async fn remove(&self, call: &mut Call, request: RemoveNodeRequest) -> Result<RemoveNodeResponse> {
        call.detail(json!({ "node": request.node_id }));
        let members = self.core.replica().members().nodes;
        if !members.contains_key(&request.node_id) {
            let issued = query::node_ids(&*self.core.view(call).await?)?.highest;
            let highest = members.into_keys().max().unwrap_or_default().max(issued);
            // Removing a former member succeeds. An id that was never issued is a mistake, and a
            // success could lead the operator to stop the wrong process.
            if request.node_id == 0 || request.node_id > highest {
                let why = format!(
                    "node {} was never a member of this region; see `pi cluster status`",
                    request.node_id
                );
                return Err(Failure::invalid("node_id", why));
            }
        }

        let plan = |seen: &Inspection| plan::remove(seen, request.node_id);
        let change = self.step(call, request.validate_only, plan, None).await?;
        Ok(RemoveNodeResponse { change: Some(change) })
    }

    /// Takes the next step of a plan, or only checks it. `new` is `None` for a removal.
    async fn step(
        &self,
        call: &mut Call,
        validate_only: bool,
        plan: impl Fn(&Inspection) -> Result<Next, Refusal>,
        new: Option<JoiningNode<'_>>,
    ) -> Result<MemberChange> {
        loop {
            self.core.authorize_as_leader(call).await?;
            let mut seen = self.inspect().await;
            let next = plan(&seen)?;
            let change = self.change_of(call, next, new).await?;
            // A step that changes nothing is not audited.
            call.skip_audit = validate_only || (change.is_none() && next != Next::HandOver);
            if !validate_only {
                if let Next::Leave(node) = next {
                    anchor::remember(self, node).await;
                }
                if let Some(change) = change {
                    let at = seen.members.membership_index;
                    let changed = self.core.replica().change_members(change, at, call.deadline);
                    match call.carry_out(changed).await {
                        // A concurrent change, or a new leader that has not committed yet. Plan
                        // again.
                        Err(ChangeError::Concurrent(why))
                            if Instant::now() + CONFLICT_PAUSE < call.deadline =>
                        {
                            tracing::debug!(
                                why,
                                "another operation changed the Raft membership; retrying this change"
                            );
                            tokio::time::sleep(CONFLICT_PAUSE).await;
                            continue;
                        }
                        result => result?,
                    }
                } else if next == Next::HandOver {
                    call.carry_out(self.hand_over(seen.health().best_successor()?)).await?;
                }
                seen.members = self.core.replica().members();
            }

            let done = !validate_only && plan(&seen) == Ok(Next::Done);
            return Ok(describe_step(next, new.map_or(0, |new| new.id), done, &seen));
        }
    }

    /// The Raft membership change for a step, if it needs one.
    async fn change_of(
        &self,
        call: &Call,
        next: Next,
        new: Option<JoiningNode<'_>>,
    ) -> Result<Option<Change>> {
        let new = || new.ok_or(Failure::UnexpectedOutcome);
        Ok(Some(match next {
            Next::Join => Change::Join(new()?.id, self.check_newcomer(call, new()?).await?),
            Next::Promote { instead_of } => Change::Promote { node: new()?.id, instead_of },
            Next::Demote(node) => Change::Demote(node),
            Next::Leave(node) => Change::Leave(node),
            Next::Settle => Change::Settle,
            Next::Wait { .. }
            | Next::AwaitAnswer
            | Next::AwaitSeeds
            | Next::Unfit
            | Next::HandOver
            | Next::Done => {
                return Ok(None);
            }
        }))
    }

    async fn transfer(
        &self,
        call: &mut Call,
        request: TransferLeaderRequest,
    ) -> Result<TransferLeaderResponse> {
        self.core.authorize_as_leader(call).await?;
        call.skip_audit = request.validate_only;
        let me = self.core.node_id();
        if request.node_id == me {
            return Ok(TransferLeaderResponse { leader_id: me });
        }

        let seen = self.inspect().await;
        let to = match request.node_id {
            0 => seen.health().best_successor()?,
            wanted => seen.health().check_successor(wanted, seen.silence(wanted)).map(|()| wanted)?,
        };
        call.detail(json!({ "leader": to }));
        let leader_id = if request.validate_only { to } else { call.carry_out(self.hand_over(to)).await? };
        Ok(TransferLeaderResponse { leader_id })
    }

    async fn start_drain(&self, call: &mut Call, request: DrainNodeRequest) -> Result<DrainNodeResponse> {
        self.core.authorize_as_leader(call).await?;
        call.skip_audit = request.validate_only;
        let me = self.core.node_id();
        let id = request.node_id;
        call.detail(json!({ "node": id }));

        let seen = self.inspect().await;
        let member = self.member(&seen.members, id)?;
        restart::check(&self.describe_region(seen.clone()), id).map_err(Refusal::NotReady)?;

        // The region must keep its majority without the node, and a leader needs a successor.
        let health = seen.health();
        health.check_stop(id)?;
        let next = if id == me { Some(health.best_successor()?) } else { None };
        if request.validate_only {
            return Ok(DrainNodeResponse { leader_id: next.unwrap_or(me) });
        }

        if id != me {
            let drained = call.carry_out(self.network.drain(id, member, PEER_TIMEOUT)).await;
            drained.map_err(|silence| Refusal::NotReady(format!("node {id} does not answer: {silence}")))?;
            return Ok(DrainNodeResponse { leader_id: me });
        }
        // The task in `watch.rs` notices this and hands over leadership.
        self.drain();
        let leader = call.carry_out(self.await_other_leader(call.deadline)).await;
        let why = "the node is drained, but no new leader has been elected yet";
        Ok(DrainNodeResponse { leader_id: leader.ok_or_else(|| ProposeError::Unknown(why.to_owned()))? })
    }

    async fn end_drain(&self, call: &mut Call, request: UndrainNodeRequest) -> Result<UndrainNodeResponse> {
        self.core.authorize_as_leader(call).await?;
        let members = self.core.replica().members();
        let id = request.node_id;
        call.detail(json!({ "node": id, "drained": false }));
        if id == self.core.node_id() {
            self.undrain();
        } else {
            let undrained =
                call.carry_out(self.network.undrain(id, self.member(&members, id)?, PEER_TIMEOUT)).await;
            undrained.map_err(|why| {
                Refusal::NotReady(format!("cannot undrain node {id}: {why}. Restart the node instead"))
            })?;
        }
        Ok(UndrainNodeResponse {})
    }

    async fn relocate(&self, call: &mut Call, request: MoveNodeRequest) -> Result<MoveNodeResponse> {
        let id = request.node_id;
        let address = &request.raft_address;
        if !is_host_and_port(address) {
            return Err(Failure::invalid(
                "raft_address",
                "must be a host:port that the other nodes can reach",
            ));
        }
        call.detail(json!({ "node": id, "moved_to": address }));
        self.core.authorize_as_leader(call).await?;

        // The node must already answer at both new addresses, and no other member may have its
        // client address.
        let members = self.core.replica().members();
        let member = self.member(&members, id)?;
        let moved = self.find_moved(id, member, address).await.map_err(Refusal::NotReady)?;
        let others = members.nodes.iter().filter(|(other, _)| **other != id);
        let mut conflicts = others.filter(|(_, other)| other.client_address == moved.client_address);
        if let Some((other, _)) = conflicts.next() {
            return Err(Failure::Members(Refusal::NotReady(format!(
                "node {other} already uses the client address {}. Give node {other} another address (`pi \
                 cluster move-node`), or remove that node (`pi cluster remove-node {other} -r {}`). Then \
                 retry",
                moved.client_address,
                self.core.region()
            ))));
        }
        self.check_client_address(id, &moved.client_address).await.map_err(Refusal::NotReady)?;

        if request.validate_only || moved == *member {
            call.skip_audit = true;
        } else {
            let change = Change::Update(id, moved.clone());
            let at = members.membership_index;
            call.carry_out(self.core.replica().change_members(change, at, call.deadline)).await?;
            self.network.redirect(id, address);
        }
        Ok(MoveNodeResponse { member: Some(wire_member(id, &moved)) })
    }

    fn member<'a>(&self, members: &'a pi_raft::Members, id: NodeId) -> Result<&'a Member> {
        let region = self.core.region();
        let why = || {
            format!(
                "node {id} is not a member of this region. To list the members: \
                 `pi cluster status -r {region}`"
            )
        };
        members.nodes.get(&id).ok_or_else(|| Failure::invalid("node_id", why()))
    }
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        Self::Propose(match error {
            // A retry on the next leader continues from the current membership.
            ChangeError::NotLeader { leader } => ProposeError::NotLeader { leader },
            ChangeError::Concurrent(_) => ProposeError::Overloaded,
            ChangeError::Unknown(why) => ProposeError::Unknown(why),
            ChangeError::Stopped => ProposeError::Stopped,
        })
    }
}

/// Builds a node's report, without the region-wide lists that every node would repeat. `term` is
/// the leader's. A node's `silence` is the reason why it did not answer.
fn report(node: Inspected, voters: &BTreeSet<NodeId>, term: u64) -> NodeReport {
    let (status, silence) = match node.status {
        Ok(mut status) => {
            // A former leader whose disk hangs cannot save the next term, and so cannot step down.
            if status.is(Role::Leader) && status.term < term {
                Role::Follower.as_str().clone_into(&mut status.role);
            }
            let voters = Vec::new();
            let learners = Vec::new();
            let audit_heads = Vec::new();
            (Some(StatusResponse { voters, learners, audit_heads, ..*status }), String::new())
        }
        Err(silence) => (None, silence.text),
    };
    let member = Some(wire_member(node.id, &node.member));
    NodeReport { member, voter: voters.contains(&node.id), status, silence }
}

fn describe_step(next: Next, new: NodeId, done: bool, seen: &Inspection) -> MemberChange {
    let step = match next {
        Next::Settle => "finishing an earlier membership change that was interrupted".to_owned(),
        Next::Join => format!("node {new} joins as a learner (non-voting member)"),
        Next::Wait { behind } => format!("node {new} is catching up: {behind} Raft log entries to go"),
        Next::AwaitAnswer => {
            format!("node {new} has joined as a learner, but does not answer yet: {}", seen.silence(new))
        }
        Next::AwaitSeeds => format!("node {new} is loading the region's encryption seeds"),
        Next::Unfit => format!(
            "node {new} has caught up, but cannot become a voter until this is fixed: {}",
            seen.health().describe_defects(new)
        ),
        Next::Promote { instead_of: None } => format!("node {new} becomes a voter"),
        Next::Promote { instead_of: Some(old) } => format!("node {new} replaces node {old} as a voter"),
        Next::HandOver => {
            format!("node {} is the leader, so it first transfers leadership to another node", seen.me)
        }
        Next::Demote(node) => format!("node {node} stops being a voter"),
        Next::Leave(node) => format!("node {node} leaves the region"),
        Next::Done => "the membership change is complete".to_owned(),
    };

    let behind = match next {
        Next::Wait { behind } => behind,
        // It is unknown how far the node is behind. Report 1, because 0 would mean that it is
        // ready.
        Next::AwaitAnswer | Next::AwaitSeeds | Next::Unfit => 1,
        _ => 0,
    };
    let voters = seen.members.voters.iter().copied().collect();
    MemberChange { done, step, behind, voters, failure_tolerance: seen.health().tolerance() as u32 }
}
