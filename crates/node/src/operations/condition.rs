//! The health of this node's disks, keys, audit trail and certificates. Reading it needs no disk.
//!
//! `/readyz` and gRPC health read it directly. Alarms, leadership and metrics get it with the
//! node's status.

use pi_audit::State;
use pi_health::health::is_stalled;
use pi_health::states::{AuditState, Reports as _};
use pi_proto::admin::v1::{AuditStatus, SealStatus, Speed};
use pi_runtime::time::now_ms;

use super::{Local, Operations};

/// How long the status reports a gap in the audit trail. The trail records the gap for good.
const GAP_REPORTED_MS: i64 = 24 * 60 * 60 * 1_000;

/// The state of the parts that can fail while the node keeps running.
pub(super) struct Condition {
    /// Whether an operator has taken the node out of service, to stop it safely.
    pub is_drained: bool,
    /// Whether the node can seal (encrypt) and open (decrypt) payloads.
    pub seal: SealStatus,
    pub audit: AuditStatus,
    pub speed: Speed,
    pub room: Room,
    pub has_expired_certificate: bool,
    /// Why the certificate files cannot be loaded.
    pub certificate_failure: Option<String>,
}

/// Whether there is disk space for new data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Enough,
    /// This node's disk is full.
    NodeFull,
    /// This node leads, and refuses new data because too many disks are full.
    RegionFull,
}

impl Condition {
    pub(super) fn audits(&self) -> bool {
        !self.audit.is(AuditState::Failing)
    }

    pub(super) fn serves_creates(&self) -> bool {
        self.seal.seals && self.room != Room::RegionFull
    }

    pub(super) fn serves_accesses(&self) -> bool {
        self.seal.opens && self.audits()
    }
}

impl Operations {
    pub(super) fn condition(&self) -> Condition {
        let Local { sealing, audit, disk, security } = &self.local;
        let speed = self.speed();
        let room = match disk.full() {
            Some(_) => Room::RegionFull,
            None if disk.is_short() => Room::NodeFull,
            None => Room::Enough,
        };

        Condition {
            is_drained: *self.drained.borrow(),
            seal: sealing.status(),
            audit: audit_status(audit.trail(), &speed),
            speed,
            room,
            has_expired_certificate: security.has_expired(),
            certificate_failure: security.failure(),
        }
    }
}

fn audit_status(trail: &pi_audit::Audit, speed: &Speed) -> AuditStatus {
    let status = trail.status();
    let (state, failing_since_ms, cause) = match status.state {
        State::Off => (AuditState::Off, 0, String::new()),
        State::Working if speed.audit_disk.is_some_and(is_stalled) => (AuditState::Slow, 0, String::new()),
        State::Working => (AuditState::Working, 0, String::new()),
        State::Failing { since_ms, cause } => (AuditState::Failing, since_ms, cause),
    };
    let gap = status.gap.filter(|gap| now_ms() - gap.noticed_ms < GAP_REPORTED_MS).map(|gap| {
        format!("the file with records {} to {} was deleted, moved or truncated", gap.from, gap.through)
    });
    AuditStatus {
        gap: gap.unwrap_or_default(),
        state: state.as_str().to_owned(),
        cause,
        failing_since_ms,
        no_reserve: status.no_reserve.unwrap_or_default(),
        sequence: status.head.sequence,
        hash: status.head.hash.to_string(),
    }
}
