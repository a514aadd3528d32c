//! Gives a region as long a log as the default settings keep. Writing it through the leader would
//! take minutes, so the entries are blank, and go directly onto the disks.

use anyhow::{Context as _, Result};
use pi_node::config::Raft;
use pi_raft::codec::encode_entry;
use pi_raft::store::{LogRecord, Store as _};
use pi_raft::types::{Entry, EntryPayload, LogId};
use pi_state::Ops;
use pi_storage::memory::MemoryStore;

use crate::hosts::Machine;

/// The length of a full log.
fn entries() -> u64 {
    let Raft { snapshot_every, keep_logs, .. } = Raft::default();
    snapshot_every + keep_logs
}

/// The settings with which a node does not purge a full log at its start.
#[must_use]
pub fn settings() -> Raft {
    Raft { keep_logs: entries(), ..Raft::default() }
}

/// Gives each machine what `leader` has applied, followed by blank entries. Their nodes must be
/// down.
///
/// # Errors
/// The leader has purged entries, or a machine is not a member.
pub fn write<'m>(leader: &MemoryStore, machines: impl IntoIterator<Item = &'m Machine>) -> Result<()> {
    let (applied, membership) = leader.applied()?;
    let applied = applied.context("the leader has applied nothing")?;
    let vote = leader.read_vote()?.context("the leader has no vote")?;

    let last = LogId { index: entries(), ..applied };
    let mut log = leader.read_log(0, applied.index + 1, usize::MAX)?;
    log.extend((applied.index + 1..=last.index).map(|index| blank(LogId { index, ..last })));

    let mut state = Ops::new();
    leader.freeze()?.visit(&mut |key, value| {
        state.insert(key.to_vec(), Some(value.to_vec()));
        Ok(())
    })?;

    for machine in machines {
        let member = membership.membership().get_node(&machine.id()).context("the node is not a member")?;
        let store = MemoryStore::with_id(member.store);
        store.join_group(leader.group().get())?;
        store.save_vote(&vote)?;
        store.append(&log)?;
        store.commit(&state, last, &membership)?;

        machine.disk.exchange(store);
        machine.disk.forget_former();
    }
    Ok(())
}

fn blank(log_id: LogId) -> LogRecord {
    let bytes = encode_entry(&Entry { log_id, payload: EntryPayload::Blank });
    LogRecord { index: log_id.index, term: *log_id.leader_id, bytes }
}
