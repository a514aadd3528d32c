//! The states that a status carries as text. No other file of this crate compares those texts.

use pi_proto::admin::v1::{AuditStatus, SealStatus, StatusResponse};
use pi_raft::Role;
use pi_seal::health::State as ProviderState;

/// The state of a node's audit trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditState {
    /// The node has no trail.
    Off,
    /// Records are written.
    Working,
    /// Records are written, but the disk stalls.
    Slow,
    /// No record can be written, so the node returns no payload.
    Failing,
}

impl AuditState {
    /// The value of `pi.admin.v1.AuditStatus.state`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Working => "working",
            Self::Slow => "slow",
            Self::Failing => "failing",
        }
    }
}

/// A message that reports one of several states.
pub trait Reports<State> {
    /// Whether it reports `state`. A state of a later version equals no known one.
    fn is(&self, state: State) -> bool;
}

impl Reports<Role> for StatusResponse {
    fn is(&self, role: Role) -> bool {
        self.role == role.as_str()
    }
}

impl Reports<AuditState> for AuditStatus {
    fn is(&self, state: AuditState) -> bool {
        self.state == state.as_str()
    }
}

impl Reports<ProviderState> for SealStatus {
    fn is(&self, state: ProviderState) -> bool {
        self.state == state.as_str()
    }
}
