//! Stores the head of each node's audit log: the sequence number and hash of its last record. A log
//! that ends before its stored head was truncated.

use pi_types::limits::AUDIT_HEADS_MAX;

use super::{Handled, Txn, require};
use crate::keys::AUDIT_HEADS;
use crate::keys::records::AuditHead;
use crate::{Outcome, Reject};

impl Txn<'_> {
    /// Advances a node's head. Repeating it succeeds, because the node may have missed the answer.
    pub(super) fn set_audit_head(&mut self, node_id: u64, sequence: u64, hash: [u8; 32]) -> Handled {
        if let Some(head) = self.overlay.get(AUDIT_HEADS, node_id)? {
            if (head.sequence, head.hash) == (sequence, hash) {
                return Ok(Outcome::AuditHeadSet);
            }
            require(sequence > head.sequence, Reject::AuditHeadNotAhead { sequence: head.sequence })?;
        } else {
            let has_room = self.overlay.has_room(&AUDIT_HEADS.all(), AUDIT_HEADS_MAX)?;
            require(has_room, Reject::AuditHeadsFull { limit: AUDIT_HEADS_MAX as u32 })?;
        }
        let head = AuditHead { node_id, sequence, hash, time_ms: self.now_ms };
        self.overlay.put(AUDIT_HEADS, node_id, &head)?;
        Ok(Outcome::AuditHeadSet)
    }
}
