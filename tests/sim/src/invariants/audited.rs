//! Invariant: each committed change of a secret gets an audit record, unless its leader is killed.

use std::collections::BTreeMap;

use anyhow::Result;
use pi_raft::codec;
use pi_raft::store::LogRecord;
use pi_raft::types::EntryPayload;
use pi_state::CommandKind::{CreateSecret, DeleteSecret, UpdateSecret};

use super::leaders::Leaders;
use crate::audit;

/// The committed changes, and the kills that may have lost their records.
#[derive(Default)]
pub struct Audited {
    /// The term and the request id of each change, by its index in the log.
    changes: BTreeMap<u64, (u64, String)>,
    /// The term in which each node was last killed.
    killed_in: BTreeMap<u64, u64>,
}

impl Audited {
    pub(super) fn note_commit(&mut self, record: &LogRecord) -> Result<()> {
        let EntryPayload::Normal(command) = codec::decode_entry(record.bytes.clone())?.payload else {
            return Ok(());
        };
        Ok(command.with_decoded(|command| {
            if matches!(command.kind, CreateSecret { .. } | UpdateSecret { .. } | DeleteSecret { .. }) {
                self.changes.insert(record.index, (record.term, command.request_id.to_string()));
            }
        })?)
    }

    pub(super) fn note_kill(&mut self, node: u64, term: u64) {
        let latest = self.killed_in.entry(node).or_default();
        *latest = term.max(*latest);
    }

    /// Describes the first change that the trail of its leader lacks so far.
    pub(super) fn missing(&self, leaders: &Leaders) -> Option<String> {
        self.changes.iter().find_map(|(index, (term, request_id))| {
            let leader = leaders.of(*term)?;
            let is_missing =
                self.killed_in.get(&leader) < Some(term) && !audit::has_record(leader, request_id);
            is_missing
                .then(|| format!("node {leader} has no audit record of entry {index}, request {request_id}"))
        })
    }
}
