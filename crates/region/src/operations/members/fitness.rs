//! Who may lead: the one rule for everything that decides it.
//!
//! A node can be a healthy voter and still be useless to users while it leads: it cannot open payloads, or no gateway reaches
//! it. Raft does not notice. So whoever hands over leadership, gives a vote or looks at the leader asks here what speaks against
//! a node ([`Inspection::hindrances`]) and compares. A hindered node leads only while every other one is hindered as much: then
//! leadership stays where it is.

use pi_proto::admin::v1::StatusResponse;
use pi_raft::NodeId;

use super::Inspection;

/// What speaks against a node as leader, the least first. One that is worse counts for more than all before it together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hindrance {
    /// Its disk is full: creates and updates are refused.
    DiskFull,
    /// It cannot seal payloads: creates and updates are refused.
    DoesNotSeal,
    /// It cannot write its audit trail: accesses are refused.
    DoesNotRecord,
    /// It cannot open payloads: accesses are refused.
    DoesNotOpen,
    /// Its certificate has expired: new connections fail.
    CertificateExpired,
    /// A gateway does not reach it: its users are not served.
    OutOfReach,
    /// An operator has drained it.
    Drained,
}

impl Hindrance {
    /// What it means, with the node's own words about the cause.
    pub fn text(self, status: &StatusResponse, client_address: &str) -> String {
        let seal = status.seal.as_ref().map_or("", |seal| &seal.detail);
        let audit = status.audit.as_ref().map_or("", |audit| &audit.cause);
        match self {
            Self::DiskFull => "its disk is full, so it refuses creates and updates".to_owned(),
            Self::DoesNotSeal => {
                format!("it cannot seal payloads, so it refuses creates and updates ({seal})")
            }
            Self::DoesNotRecord => {
                format!("it cannot write its audit trail, so it refuses accesses ({audit})")
            }
            Self::DoesNotOpen => format!("it cannot open payloads, so it refuses accesses ({seal})"),
            Self::CertificateExpired => "its certificate has expired, so new connections fail".to_owned(),
            Self::OutOfReach => format!("gateways do not reach it at its client address, {client_address}"),
            Self::Drained => "it is drained".to_owned(),
        }
    }
}

impl Inspection {
    /// What speaks against a node as leader, the least first. Nothing is known of one that does not answer.
    pub fn hindrances(&self, id: NodeId) -> Vec<Hindrance> {
        let Some(status) = self.status(id) else { return Vec::new() };
        let seal = status.seal.as_ref();
        let end_ms = status.certificate_end_ms;
        // A leader gives way below the floor, to a node with some more: else leadership would go back and forth.
        let room = if id == self.me { self.room.floor } else { self.room.clear() };
        let checks = [
            (Hindrance::DiskFull, status.disk_free_bytes < room),
            (Hindrance::DoesNotSeal, seal.is_some_and(|seal| !seal.seals)),
            (Hindrance::DoesNotRecord, status.audit.as_ref().is_some_and(|audit| audit.state == "failing")),
            (Hindrance::DoesNotOpen, seal.is_some_and(|seal| !seal.opens)),
            (Hindrance::CertificateExpired, end_ms != 0 && end_ms <= self.now_ms),
            // Each node is told by gateways of the others.
            (Hindrance::OutOfReach, self.answering().any(|(_, status)| status.out_of_reach.contains(&id))),
            (Hindrance::Drained, status.drained),
        ];
        checks.into_iter().filter(|(_, holds)| *holds).map(|(hindrance, _)| hindrance).collect()
    }

    /// How much speaks against a node; to be compared.
    pub fn burden(&self, id: NodeId) -> u32 {
        self.hindrances(id).into_iter().map(|hindrance| 1 << hindrance as u32).sum()
    }

    /// What speaks against a node, in words; `None` if nothing does.
    pub fn against(&self, id: NodeId) -> Option<String> {
        let (status, member) = (self.status(id)?, self.members.nodes.get(&id)?);
        let worst_first = self.hindrances(id).into_iter().rev();
        let texts: Vec<_> = worst_first.map(|it| it.text(status, &member.client_address)).collect();
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}
