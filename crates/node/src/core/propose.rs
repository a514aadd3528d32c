//! Proposes commands to Raft, for a caller or for the node itself.
//!
//! A handler supplies only the `CommandKind`. This file adds the time, the caller's credential and
//! the request id, so that every node applies the command with the same values.
//!
//! The *log format* is the region's feature level. It rises when an operator finalizes an upgrade.

use std::time::Instant;

use pi_proto::problem::Kind;
use pi_raft::ProposeError;
use pi_state::{CLOCKS_MAY_GO_BACK, Caller, Command, CommandKind, Header, Outcome, Reject, Response, query};
use pi_types::{RequestId, TenantId};

use super::{Call, Core};
use crate::{Failure, Result};

impl Core {
    /// Proposes a caller's command and waits until it is applied. A rejection becomes a failure.
    /// A dry run gets the same answer, and proposes nothing.
    pub(crate) async fn propose(
        &self,
        call: &Call,
        tenant: Option<&TenantId>,
        kind: CommandKind,
    ) -> Result<Response> {
        if call.is_held {
            return Err(self.not_proposed(ProposeError::NotLeader { leader: self.replica.leader() }));
        }

        let command = self.command(call, tenant, kind)?;
        self.check_enough_voters(&command)?;
        self.check_disk_space(&command)?;
        if call.is_dry_run {
            return self.dry_run(call, &command).await;
        }

        let id_age_ms = command.time_ms.saturating_sub(command.request_id.time_ms());
        let time_left = call.deadline.saturating_duration_since(Instant::now());

        // A handler may propose several times, for example after a conflict. `carry_out` marks the
        // call as having begun a change, which must then be audited however the call ends. Only the
        // proposal that set this mark may remove it, because an earlier one may be in the log.
        let is_first = !call.change.has_begun();
        let failure = match call.carry_out(self.replica.propose(command, call.deadline)).await {
            Err(error) => {
                // Nothing has reached the log, so this needs no audit record as a change. Writing
                // one would add to an overload.
                if is_first && !matches!(error, ProposeError::Unknown(_)) {
                    call.change.end();
                }
                self.not_proposed(error)
            }
            Ok(Response { outcome: Outcome::Rejected(reject), .. }) => Failure::Rejected(reject),
            Ok(response) => {
                self.refused.clear();
                return Ok(response);
            }
        };
        // `refused` counts consecutive failures for an alarm. It uses the id's age and the time
        // that was left to distinguish the region's fault from the caller's.
        self.refused.note(&failure, id_age_ms, time_left);
        Err(failure)
    }

    fn command(&self, call: &Call, tenant: Option<&TenantId>, kind: CommandKind) -> Result<Command> {
        Ok(Command {
            time_ms: self.clock.now_ms(),
            tenant: tenant.cloned(),
            principal: call.identified.name().ok_or_else(|| call.denied())?.clone(),
            caller: call.identified.authority(),
            // A dry run is never the retry of an earlier change.
            request_id: if call.is_dry_run { self.clock.new_request_id() } else { call.request_id },
            kind,
        })
    }

    /// Proposes a command of the node itself. The state does not store its answer for retries, and
    /// a rejection is returned as `Ok`. Disk space is not checked here: the task that re-encrypts
    /// payloads pauses by itself while disks are full.
    pub(crate) async fn propose_as_node(
        &self,
        tenant: Option<TenantId>,
        kind: CommandKind,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        // The clock may be wrong until it is compared with the other nodes' clocks. The leader's
        // periodic tasks (`duty.rs`) treat `NotLeader` as temporary, and retry.
        if !self.clock.is_compared() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let principal = format!("node-{}", self.node_id()).parse().expect("letters and digits are printable");
        let time_ms = self.own_time_ms();
        let request_id = RequestId::at(time_ms, rand::random());
        let command = Command { time_ms, tenant, principal, caller: Caller::Node, request_id, kind };
        Ok(self.replica.propose(command, deadline).await?.outcome)
    }

    /// The time of a node's own command and of its request id.
    ///
    /// The state machine notices a wrong clock by comparing a command's time with that of its
    /// request id. Here both come from one clock, so it cannot. Before log format
    /// [`CLOCKS_MAY_GO_BACK`] the state's time never decreases, so a time in the future would be
    /// permanent. In those formats the node therefore reuses the state's own time, `log_time_ms`,
    /// unless that is still 0.
    ///
    /// Otherwise it uses `cautious_ms`. The nodes compare their clocks, and normally that is the
    /// same as `now_ms`: this node's clock, corrected if it is far from their median. But if no
    /// majority of the clocks agrees, it is the time of the earliest one.
    fn own_time_ms(&self) -> i64 {
        if self.replica.log_format() < CLOCKS_MAY_GO_BACK
            && let Ok(header) = Header::read(&*self.replica.read_stale())
            && header.log_time_ms > 0
        {
            return header.log_time_ms;
        }
        self.clock.cautious_ms()
    }

    /// Refuses a change while a restored region has only one voter, because the change would be on
    /// one disk only. An operator may still add the other nodes.
    fn check_enough_voters(&self, command: &Command) -> Result<()> {
        let adds_node = matches!(command.kind, CommandKind::ReserveNode { .. });
        if self.replica.awaits_voters() && !adds_node {
            return Err(Failure::Propose(ProposeError::NotLeader { leader: None }));
        }
        Ok(())
    }

    /// Refuses a command that the disks have no space for. A retry still gets its first response.
    fn check_disk_space(&self, command: &Command) -> Result<()> {
        let Some(full) = self.disk.refuses(&command.kind) else { return Ok(()) };
        self.check_leads()?;
        // Proposing a retry only returns its stored answer. It still needs a log entry, so it is
        // refused too once the disks are so full that even deletions are.
        if !full.refuses_deletes && query::is_answered(&*self.replica.read_stale(), command)? {
            return Ok(());
        }
        Err(Failure::StorageFull(full))
    }

    /// Fails unless this node believes that it is the leader.
    pub(crate) fn check_leads(&self) -> Result<()> {
        match self.replica.leader() {
            Some(leader) if leader == self.identity.node_id => Ok(()),
            leader => Err(self.not_proposed(ProposeError::NotLeader { leader })),
        }
    }

    /// Converts a proposal's error. A *pristine* node, which belongs to no Raft group yet, reports
    /// that the region is not bootstrapped instead of a missing leader.
    fn not_proposed(&self, error: ProposeError) -> Failure {
        match error {
            ProposeError::NotLeader { leader: None } if self.is_pristine() => {
                Kind::NotBootstrapped(()).into()
            }
            error => Failure::Propose(error),
        }
    }
}

/// Refuses a retry whose content differs from that of the first request with its id. The state
/// finds a stored answer by id, method and name only, so each handler compares the content.
pub(crate) fn check_retry(is_same: bool) -> Result<()> {
    if is_same { Ok(()) } else { Err(Failure::Rejected(Reject::RequestReused)) }
}
