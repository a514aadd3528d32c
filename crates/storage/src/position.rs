//! The rules of `pi_raft::store` for log positions, votes and snapshots, on disk and in memory.

use std::cmp::Ordering;

use pi_raft::store::{LogRecord, StateView};
use pi_raft::types::{LogId, SnapshotMeta, Vote};

/// A call that would break the contract. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[error("storage refused the operation: {0}")]
pub struct Refused(pub(crate) String);

impl From<Refused> for std::io::Error {
    fn from(refused: Refused) -> Self {
        Self::new(std::io::ErrorKind::InvalidInput, refused)
    }
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

pub(crate) fn term(id: LogId) -> u64 {
    *id.leader_id
}

/// A position for messages: `term-index`, or `nothing`.
pub(crate) fn show(id: impl Into<Option<LogId>>) -> String {
    id.into().map_or_else(|| "nothing".to_owned(), |id| format!("{}-{}", term(id), id.index))
}

fn refuse(why: String) -> Result<(), Refused> {
    Err(Refused(why))
}

/// The error for a position that contradicts a log ending at `last`.
pub(crate) fn not_in_log(id: LogId, last: Option<LogId>) -> Refused {
    Refused(format!("entry {} is not in the Raft log, which ends at entry {}", show(id), show(last)))
}

/// Checks that `records` continue a log that ends at `last`: indexes have no gap and terms never
/// fall. A log that never held a record (`None`) may start anywhere.
pub(crate) fn check_follows(last: Option<LogId>, records: &[LogRecord]) -> Result<(), Refused> {
    let mut previous = last.map(|last| (last.index, term(last)));
    for &LogRecord { index, term, .. } in records {
        let Some((last_index, last_term)) = previous.replace((index, term)) else { continue };
        if index != last_index + 1 {
            return refuse(format!(
                "cannot append Raft log record {index} after record {last_index}: indexes must be consecutive"
            ));
        }
        if term < last_term {
            return refuse(format!(
                "cannot append Raft log record {index}: its term {term} is lower than the previous record's \
                 term {last_term}"
            ));
        }
    }
    Ok(())
}

/// Refuses a lower vote, and one for another node in the same term: either would be a second vote.
pub(crate) fn check_vote(saved: Option<Vote>, next: &Vote) -> Result<(), Refused> {
    match saved {
        // Votes for two nodes in one term have no order.
        Some(saved) if next.partial_cmp(&saved).is_none_or(Ordering::is_lt) => {
            refuse(format!("cannot save Raft vote {next}: it is not newer than the saved vote {saved}"))
        }
        _ => Ok(()),
    }
}

/// Checks that `from..to` lies within a log whose records are `first..=last`.
pub(crate) fn check_range(first: u64, last: Option<LogId>, from: u64, to: u64) -> Result<(), Refused> {
    let end = last.map_or(first, |last| last.index + 1);
    if from < first || to > end {
        return refuse(format!(
            "cannot read Raft log records {from}..{to}: the log contains only records {first}..{end}"
        ));
    }
    Ok(())
}

/// How far a log may be purged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PurgeLimit {
    /// Up to the applied position, as the contract requires.
    #[default]
    Applied,
    /// Anywhere: for openraft's storage suite, which purges entries that it never applied.
    Unchecked,
}

impl PurgeLimit {
    /// Refuses to purge entries that are not applied yet.
    pub(crate) fn check(self, applied: Option<LogId>, upto: LogId) -> Result<(), Refused> {
        if self == PurgeLimit::Applied && applied < Some(upto) {
            return refuse(format!(
                "cannot purge the Raft log up to entry {}: the last applied entry is {}",
                show(upto),
                show(applied)
            ));
        }
        Ok(())
    }
}

/// Checks that a commit moves the applied position forward: an entry is applied once.
pub(crate) fn check_advances(before: Option<LogId>, applied: LogId) -> Result<(), Refused> {
    if before.is_some_and(|before| before.index >= applied.index || term(before) > term(applied)) {
        return refuse(format!(
            "cannot apply Raft log entry {}: this node has already applied the log up to entry {}",
            show(applied),
            show(before)
        ));
    }
    Ok(())
}

/// Checks that a snapshot is not older than the state.
pub(crate) fn check_install(applied: Option<LogId>, meta: &SnapshotMeta) -> Result<(), Refused> {
    match meta.last_log_id {
        None => refuse("cannot install the snapshot: it does not specify its last Raft log entry".into()),
        last if applied > last => refuse(format!(
            "the snapshot is too old to install: it ends at Raft log entry {}, but this node has already \
             applied entry {}",
            show(last),
            show(applied)
        )),
        Some(_) => Ok(()),
    }
}

/// Whether `view` may replace the current snapshot. A view from before an install is too old.
pub(crate) fn supersedes(current: Option<&dyn StateView>, view: &dyn StateView) -> bool {
    current.is_none_or(|current| current.meta().last_log_id <= view.meta().last_log_id)
}
