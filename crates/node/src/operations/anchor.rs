//! Anchors the audit trails: commits the head (last sequence number and hash) of each node's trail
//! to the Raft log, so that rewriting or truncating a trail can be detected.
//!
//! Each node reports its head to the leader, which proposes it. The node repeats the report until
//! it finds the head in its own state. If its trail is behind or differs from the anchored head,
//! the node logs an error and writes an audit record.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_audit::{Anchor, Hash, Head, State};
use pi_raft::NodeId;
use pi_state::{CommandKind, Outcome, Read, query};
use pi_transport::ReportedHead;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::Operations;
use crate::{Failure, Result};

/// The capacity of the queue of followers' reports. A dropped report is repeated later.
pub(crate) const REPORTS_MAX: usize = 64;
/// The timeout of a proposal, and of a report to the leader.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Anchors this node's head periodically, and followers' heads as they arrive. Failures are
/// retried.
pub(crate) async fn run(
    node: Arc<Operations>,
    mut reports: mpsc::Receiver<ReportedHead>,
    every: Duration,
) -> anyhow::Result<()> {
    let mut due = tokio::time::interval(every);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut mismatch_reported = false;
    loop {
        tokio::select! {
            _ = due.tick() => {
                if let Err(failure) = anchor_own(&node, &mut mismatch_reported).await {
                    tracing::debug!(
                        %failure,
                        "cannot store this node's latest audit trail hash in the Raft log"
                    );
                }
            }
            Some(report) = reports.recv() => {
                let head = Head { sequence: report.sequence, hash: Hash(report.hash) };
                if let Err(failure) = propose(&node, report.node_id, head).await {
                    tracing::debug!(
                        %failure,
                        of = report.node_id,
                        "cannot store another node's latest audit trail hash in the Raft log"
                    );
                }
            }
        }
    }
}

/// The anchored heads of all nodes.
pub fn anchors(state: &dyn Read) -> Result<Vec<Anchor>, pi_state::Fatal> {
    let anchor = |head: query::AuditHead| Anchor {
        node: head.node_id,
        head: Head { sequence: head.sequence, hash: Hash(head.hash) },
        time_ms: head.time_ms,
    };
    Ok(query::audit_heads(state)?.into_iter().map(anchor).collect())
}

async fn anchor_own(node: &Operations, mismatch_reported: &mut bool) -> Result<()> {
    let status = node.local.audit.trail().status();
    let me = node.core.node_id();
    let head = status.head;
    if status.state == State::Off || head.sequence == 0 {
        return Ok(());
    }
    let anchors = node.core.stop_if_fatal(anchors(&*node.core.replica().read_stale()))?;
    if let Some(anchored) = anchors.iter().find(|anchor| anchor.node == me)
        && anchored.head.sequence >= head.sequence
    {
        if anchored.head != head && !std::mem::replace(mismatch_reported, true) {
            tracing::error!(
                record = head.sequence,
                anchored = anchored.head.sequence,
                "this node's audit trail was truncated, replaced or rewritten: it no longer matches its hash \
                 in the Raft log. Run `pi-region audit verify`"
            );
            node.local.audit.record_anchor_mismatch(&anchored.head);
        }
        return Ok(());
    }
    let Some(leader) = node.core.replica().leader() else { return Ok(()) };
    if leader == me {
        return propose(node, me, head).await;
    }
    let Some(member) = node.core.replica().members().nodes.remove(&leader) else { return Ok(()) };
    let report = ReportedHead { node_id: me, sequence: head.sequence, hash: head.hash.0 };
    if let Err(error) = node.network.report_audit_head(leader, &member, &report, TIMEOUT).await {
        tracing::debug!(
            %error,
            leader,
            "cannot send this node's latest audit trail hash to the leader"
        );
    }
    Ok(())
}

/// Gives a leaving node the head of an empty trail, unless it has a head. Only by its head does a
/// tenant's search know of a former node. A failure must not hold up the removal.
pub(super) async fn remember(node: &Operations, leaving: NodeId) {
    let known = anchors(&*node.core.replica().read_stale());
    if known.is_ok_and(|anchors| anchors.iter().all(|anchor| anchor.node != leaving))
        && let Err(failure) = propose(node, leaving, Head::GENESIS).await
    {
        tracing::debug!(%failure, leaving, "cannot store a leaving node's audit trail hash in the Raft log");
    }
}

async fn propose(node: &Operations, of: NodeId, head: Head) -> Result<()> {
    let kind = CommandKind::AuditHead { node_id: of, sequence: head.sequence, hash: head.hash.0 };
    match node.core.propose_as_node(None, kind, Instant::now() + TIMEOUT).await? {
        Outcome::AuditHeadSet => {
            tracing::debug!(
                of,
                record = head.sequence,
                "stored a node's latest audit trail hash in the Raft log"
            )
        }
        Outcome::Rejected(reject) => {
            tracing::warn!(
                of,
                record = head.sequence,
                ?reject,
                "the region refused to store a node's latest audit trail hash"
            );
        }
        _ => return Err(Failure::UnexpectedOutcome),
    }
    Ok(())
}
