//! Starts a new Raft group on an existing store, offline: after a restore from a backup, or after
//! the permanent loss of a majority. The restore and recover commands of `pi-region` call it.
//!
//! 1. The rest of the log is applied, committed or not, because no quorum is left to overrule it.
//! 2. An entry with the new members is appended. It raises the revision (the counter of changes)
//!    above any that the former group can have issued.
//! 3. The log is purged, so that new members receive a snapshot. Replaying the old entries would
//!    give them different revisions.
//!
//! The caller must first give the store a new `GroupId`. Peers with different group ids refuse each
//! other, so that locks out the former nodes. No node may run on the store until this has finished.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::codec;
use crate::fatal::FatalSignal;
use crate::machine::Machine;
use crate::store::{LogRecord, Store};
use crate::threads::Threads;
use crate::types::{Entry, EntryPayload, LogId, Member, Membership, NodeId, StoreId, Vote, end_of};

/// Maximum bytes per read of the log.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The result of [`run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewGroup {
    /// The position of the new membership entry, which is the last entry.
    pub at: LogId,
}

/// A summary of a store, for an operator who must choose which node to recover from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The last entry of the log.
    pub last: Option<LogId>,
    /// The last applied index. The group has committed at least up to it.
    pub committed: u64,
    /// The last membership in the log.
    pub membership: Membership,
    /// The latest time of any command, in milliseconds since the Unix epoch; 0 without commands.
    pub last_ms: i64,
}

/// Summarizes a store without changing it.
pub fn survey(store: &dyn Store) -> io::Result<Survey> {
    let (applied, membership) = store.applied()?;
    let committed = applied.map_or(0, |log_id| log_id.index);
    let header = pi_state::Header::read(&*store.reader()).map_err(io::Error::other)?;

    // After a crash between installing a snapshot and purging, the state is ahead of the log.
    let last = store.log_bounds()?.last.max(applied);
    let membership = membership.membership().clone();
    let mut survey = Survey { last, committed, membership, last_ms: header.log_time_ms };

    // Entries that are not applied yet may have newer members and a later time.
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

/// Starts a group of `members`. `node_id` is the store's own node and must be one of them. Fails if
/// the store is empty.
///
/// Any other member starts as a voter only if the id of its data directory is known. Otherwise it
/// is a learner until the running group has recorded that id ([`crate::Members::awaits_voters`]).
pub fn run(
    store: Arc<dyn Store>,
    node_id: NodeId,
    members: BTreeMap<NodeId, Member>,
) -> io::Result<NewGroup> {
    let mut machine = Machine::open(Arc::clone(&store), FatalSignal::default(), Threads::Inline)?;
    let from = store.applied()?.0;

    // If an installed snapshot is ahead of the log, finish its purge, as openraft does at startup.
    if let Some(applied) =
        from.filter(|applied| store.log_bounds().is_ok_and(|log| log.last < Some(*applied)))
    {
        store.purge(applied)?;
    }

    read_unapplied(&*store, from, |entry| machine.apply_batch(vec![(entry, None)]))?;
    let last = store
        .log_bounds()?
        .last
        .ok_or_else(|| io::Error::other("the data directory contains no Raft state"))?;

    // The next entry holds the new membership. A log id's `leader_id` is just its term.
    let at = LogId::new(last.leader_id, last.index + 1);
    let may_vote = |id: &NodeId| *id == node_id || members[id].store != StoreId::UNKNOWN;
    let voters = members.keys().copied().filter(may_vote).collect();
    let membership = Membership::new(vec![voters], members).map_err(io::Error::other)?;

    // The new group continues from the log's last term, so the vote must have reached that term.
    let term = *last.leader_id;
    if store.read_vote()?.is_none_or(|vote| vote.leader_id.term < term) {
        store.save_vote(&Vote::new(term, node_id))?;
    }

    let entry = Entry { log_id: at, payload: EntryPayload::Membership(membership.clone()) };
    store.append(&[LogRecord { index: at.index, term, bytes: codec::encode_entry(&entry) }])?;
    machine.begin_group(at, membership)?;
    store.purge(at)?;
    Ok(NewGroup { at })
}

/// Visits the entries after the applied position.
fn read_unapplied(
    store: &dyn Store,
    applied: Option<LogId>,
    mut visit: impl FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    let mut next = end_of(applied);
    let end = end_of(store.log_bounds()?.last);
    while next < end {
        for record in store.read_log(next, end, READ_BYTES_MAX)? {
            visit(codec::decode_entry(record.bytes)?)?;
            next += 1;
        }
    }
    Ok(())
}
