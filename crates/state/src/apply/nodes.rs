//! Ids for the region's nodes: given out once, used once.
//!
//! Who is a member, the group's own membership says, and nothing here does. Each membership entry uses up the ids in it, so that
//! an id whose node is gone never comes back.

use pi_types::limits::{AUDIT_HEADS_MAX, NODE_IDS_RESERVED_MAX};
use pi_types::planted::Bug;

use super::{Handled, Txn, invalid};
use crate::keys::{AUDIT_HEADS, NODE_IDS};
use crate::{CLOCKS_MAY_GO_BACK, Fatal, Outcome, Response};

/// Ids are configured as TOML integers, which have a sign.
const ID_MAX: u64 = i64::MAX as u64;

/// What a group may have written after the state that another one goes on from: five days of 10,000 entries a second.
const REVISIONS_BETWEEN_GROUPS: u64 = 1 << 32;

impl Txn<'_> {
    /// Passes over a membership entry, and uses up the ids of its nodes, learners among them.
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

    /// Passes over the membership entry with which a new group takes over the state, and moves revisions above all that the former
    /// group may have given out after this state. The heads of its audit trails go: what the nodes write from now on begins trails of
    /// its own, and the heads of the former ones are in the backup.
    pub fn found_group(&mut self, index: u64, ids: impl IntoIterator<Item = u64>) -> Result<Response, Fatal> {
        self.members(index, ids)?;
        let overflow = || Fatal::Command { index, why: "its revision exceeds 64 bits".to_owned() };
        self.entry_revision =
            self.entry_revision.checked_add(REVISIONS_BETWEEN_GROUPS).ok_or_else(overflow)?;
        self.header.revision_base += REVISIONS_BETWEEN_GROUPS;
        for (key, _) in self.overlay.scan(&AUDIT_HEADS.all(), AUDIT_HEADS_MAX)? {
            self.overlay.write(key, None)?;
        }
        self.move_revision();
        Ok(self.respond(Outcome::Blank))
    }

    /// Gives out the next id. `above`: a region whose members were never changed has no record of their ids.
    pub(super) fn reserve_node(&mut self, above: u64) -> Handled {
        let mut ids = self.overlay.get(NODE_IDS, ())?.unwrap_or_default();
        let step = u64::from(!Bug::ReusesNodeIds.is_planted());
        let Some(node_id) = ids.highest.max(above).checked_add(step).filter(|id| *id <= ID_MAX) else {
            return invalid("node_id", format!("no id is left up to {ID_MAX}"));
        };
        ids.highest = node_id;
        if ids.reserved.len() == NODE_IDS_RESERVED_MAX {
            ids.reserved.remove(0);
        }
        ids.reserved.push(node_id);
        self.overlay.put(NODE_IDS, (), &ids)?;
        Ok(Outcome::NodeReserved { node_id })
    }

    /// Begins with a log format that all of the region's first members read.
    pub fn begin_with_format(&mut self, format: u32) {
        self.header.log_format = self.header.log_format.max(format);
    }

    /// Never lowers it: what the log holds, it holds.
    pub(super) fn raise_format(&mut self, format: u32) -> Outcome {
        if format >= CLOCKS_MAY_GO_BACK && self.header.log_format < CLOCKS_MAY_GO_BACK {
            self.begin_to_note_forgotten();
        }
        self.header.log_format = self.header.log_format.max(format);
        Outcome::FormatRaised { format: self.header.log_format }
    }
}
