//! Applies membership entries, reserves node ids and raises the log format (the feature level).
//!
//! Raft tracks the current members. The state only records which ids were reserved or used, so that
//! a removed node's id is never reused.

use pi_types::limits::{AUDIT_HEADS_MAX, NODE_IDS_RESERVED_MAX};

use super::{Handled, Txn, invalid};
use crate::keys::{AUDIT_HEADS, NODE_IDS};
use crate::{CLOCKS_MAY_GO_BACK, Fatal, Outcome, PAYLOAD_HISTORY, Response};

/// Ids are configured as TOML integers, which have a sign.
const ID_MAX: u64 = i64::MAX as u64;

/// The revision gap after a restore. It must exceed what the old group wrote after the backup, and
/// covers five days at 10,000 entries per second.
const REVISIONS_BETWEEN_GROUPS: u64 = 1 << 32;

impl Txn<'_> {
    /// Applies a membership entry: marks the ids of its voters and learners as used.
    pub fn members(&mut self, index: u64, ids: impl IntoIterator<Item = u64>) -> Result<Response, Fatal> {
        self.enter(index)?;
        let before = self.overlay.get(NODE_IDS, ())?.unwrap_or_default();
        let mut after = before.clone();
        for id in ids {
            after.highest = after.highest.max(id);
            after.reserved.retain(|reserved| *reserved != id);
        }
        if after != before {
            self.overlay.put(NODE_IDS, (), &after)?;
        }
        Ok(self.respond(Outcome::Blank))
    }

    /// Applies the first membership entry of a new Raft group that takes over this state.
    ///
    /// This follows a restore or a recovery. The old group may have made changes that this state
    /// lacks, and clients may still hold their *revisions* (`revision_base` plus the log index). So
    /// the base jumps ahead, and no revision names two different changes. The heads (last hashes)
    /// of the audit logs are deleted, because new nodes start new logs. The report of a backup is
    /// forgotten, because it does not show that the new group's backups work.
    pub fn start_new_group(
        &mut self,
        index: u64,
        ids: impl IntoIterator<Item = u64>,
    ) -> Result<Response, Fatal> {
        self.members(index, ids)?;
        let overflow = || Fatal::Command { index, why: "the revision counter overflowed 64 bits".to_owned() };
        self.entry_revision =
            self.entry_revision.checked_add(REVISIONS_BETWEEN_GROUPS).ok_or_else(overflow)?;
        self.header.revision_base += REVISIONS_BETWEEN_GROUPS;
        self.header.reported_backup_ms = 0;
        for (key, _) in self.overlay.scan(&AUDIT_HEADS.all(), AUDIT_HEADS_MAX)? {
            self.overlay.write(key, None)?;
        }
        self.move_revision();
        Ok(self.respond(Outcome::Blank))
    }

    /// Reserves the next node id. `above` is the greatest id that the proposing node knows. It is
    /// needed because a region whose members never changed has no record of their ids.
    pub(super) fn reserve_node(&mut self, above: u64) -> Handled {
        let mut ids = self.overlay.get(NODE_IDS, ())?.unwrap_or_default();
        let Some(node_id) = ids.highest.max(above).checked_add(1).filter(|id| *id <= ID_MAX) else {
            return invalid("node_id", format!("no id is left up to {ID_MAX}"));
        };
        ids.highest = node_id;
        // A full list cancels its oldest reservation. That id is not reused, because `highest`
        // stays.
        if ids.reserved.len() == NODE_IDS_RESERVED_MAX {
            ids.reserved.remove(0);
        }
        ids.reserved.push(node_id);
        self.overlay.put(NODE_IDS, (), &ids)?;
        Ok(Outcome::NodeReserved { node_id })
    }

    /// Sets the log format of a new region. All initial members must support it.
    ///
    /// Only a new region (revision 0) keeps earlier payloads for rollbacks by default. The users of
    /// an older one expect that a delete erases the payload.
    pub fn begin_with_format(&mut self, format: u32) {
        self.header.keeps_history |= format >= PAYLOAD_HISTORY && self.header.revision == 0;
        self.header.log_format = self.header.log_format.max(format);
    }

    /// The format never decreases, because the log may already hold entries that need it.
    pub(super) fn raise_format(&mut self, format: u32) -> Outcome {
        // From this format on, `requests.rs` tracks the times of evicted request ids. Starting that
        // also sets the region's time back, if clocks that ran ahead had advanced it.
        if format >= CLOCKS_MAY_GO_BACK && self.header.log_format < CLOCKS_MAY_GO_BACK {
            self.start_tracking_forgotten();
        }
        self.header.log_format = self.header.log_format.max(format);
        Outcome::FormatRaised { format: self.header.log_format }
    }
}
