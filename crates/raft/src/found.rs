//! Founding a new group on what a store holds, offline: after a restore, and when a majority is lost for good.
//!
//! The rest of the log is applied, committed or not: nobody is left who could decide otherwise. Then comes one entry, the new group's
//! members; with it all revisions move above those that the former group can have given out. The log before it is purged, so that
//! whoever joins gets the whole state, and not entries whose revisions it would count otherwise.
//!
//! Left to the caller: that the store belongs to the new group *before* this begins (the former group's nodes must have no part in
//! it), and that no node runs on it before this has ended.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::codec;
use crate::fatal::FatalSignal;
use crate::machine::Machine;
use crate::store::{LogRecord, Store};
use crate::threads::Threads;
use crate::types::{Entry, EntryPayload, LogId, Member, Membership, NodeId, Vote, end_of};

/// Bytes of the log that are read at once.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What was found and made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Founded {
    /// The entry with the members: the last one.
    pub at: LogId,
}

/// What a store holds, for whoever must choose between several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The last entry of its log.
    pub last: Option<LogId>,
    /// Up to here the group had committed, as far as this node applied it.
    pub committed: u64,
    /// The last membership in the log.
    pub membership: Membership,
    /// The latest clock of a proposer, milliseconds since the Unix epoch; 0 when no entry tells.
    pub last_ms: i64,
}

/// Looks, and changes nothing.
pub fn survey<S: Store>(store: &S) -> io::Result<Survey> {
    let (applied, membership) = store.applied()?;
    let committed = applied.map_or(0, |log_id| log_id.index);
    let header = pi_state::Header::read(&*store.reader()).map_err(io::Error::other)?;
    // A node that ended between installing a snapshot and purging its log has applied more than that log holds.
    let last = store.log_bounds()?.last.max(applied);
    let membership = membership.membership().clone();
    let mut survey = Survey { last, committed, membership, last_ms: header.log_time_ms };
    read_unapplied(store, applied, |entry| {
        match entry.payload {
            EntryPayload::Membership(membership) => survey.membership = membership,
            EntryPayload::Normal(command) => {
                survey.last_ms = survey.last_ms.max(codec::decode_command(&command.bytes)?.time_ms);
            }
            EntryPayload::Blank => {}
        }
        Ok(())
    })?;
    Ok(survey)
}

/// Makes `members`, all of them voters, the new group of what `store` holds. `node_id` is the store's own node, and one of them.
/// Fails if the store is empty.
pub fn found<S: Store>(
    store: &Arc<S>,
    node_id: NodeId,
    members: BTreeMap<NodeId, Member>,
) -> io::Result<Founded> {
    let mut machine = Machine::open(Arc::clone(store), FatalSignal::default(), Threads::Inline)?;
    let from = store.applied()?.0;
    // As openraft does at every start: see `survey`.
    if let Some(applied) =
        from.filter(|applied| store.log_bounds().is_ok_and(|log| log.last < Some(*applied)))
    {
        store.purge(applied)?;
    }
    read_unapplied(&**store, from, |entry| machine.apply_batch(vec![(entry, None)]))?;
    let last = store.log_bounds()?.last.ok_or_else(|| io::Error::other("the store holds no state"))?;
    let at = LogId::new(last.leader_id, last.index + 1);
    let voters = members.keys().copied().collect();
    let membership = Membership::new(vec![voters], members).map_err(io::Error::other)?;
    // Terms go on from here. A node that has voted in that term, or a later one, has done enough.
    let term = *last.leader_id;
    if store.read_vote()?.is_none_or(|vote| vote.leader_id.term < term) {
        store.save_vote(&Vote::new(term, node_id))?;
    }
    let entry = Entry { log_id: at, payload: EntryPayload::Membership(membership.clone()) };
    store.append(&[LogRecord { index: at.index, term, bytes: codec::encode_entry(&entry) }])?;
    machine.found(at, membership)?;
    store.purge(at)?;
    Ok(Founded { at })
}

/// Visits the entries after the applied position.
fn read_unapplied<S: Store>(
    store: &S,
    applied: Option<LogId>,
    mut visit: impl FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    let (mut next, end) = (end_of(applied), end_of(store.log_bounds()?.last));
    while next < end {
        for record in store.read_log(next, end, READ_BYTES_MAX)? {
            visit(codec::decode_entry(record.bytes)?)?;
            next += 1;
        }
    }
    Ok(())
}
