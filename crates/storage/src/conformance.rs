//! The conformance suite for the contract in [`pi_raft::store`].
//!
//! Each case checks one guarantee on a new store. Crash tests need a store that can be reopened, so
//! they are in `src/tests/`.

mod log;
mod snapshots;
mod state;

use std::collections::BTreeMap;

use bytes::Bytes;
use pi_raft::store::{LogRecord, ReceivedSnapshot, StateView, Store};
use pi_raft::types::{LogId, Member, Membership, StoreId, StoredMembership};
use pi_state::Ops;

use crate::position::log_id;

type Case = (&'static str, fn(&dyn Store));

/// Runs each case on a store from `make`. Prints each case's name, and panics at the first failure.
pub fn run<S: Store>(make: &dyn Fn() -> S) {
    let cases: Vec<Case> = [log::cases(), state::cases(), snapshots::cases()].concat();
    for (name, case) in cases {
        eprintln!("conformance: {name}");
        case(&make());
    }
}

/// A log record of `bytes` bytes whose content depends on its index.
pub(crate) fn record_of(term: u64, index: u64, bytes: usize) -> LogRecord {
    LogRecord { index, term, bytes: Bytes::from(vec![index as u8; bytes]) }
}

pub(crate) fn record(term: u64, index: u64) -> LogRecord {
    record_of(term, index, 10)
}

pub(crate) fn append(store: &dyn Store, term: u64, indexes: std::ops::RangeInclusive<u64>) {
    let records: Vec<LogRecord> = indexes.map(|index| record(term, index)).collect();
    store.append(&records).unwrap();
}

/// The term and index of each record in `from..to`.
pub(crate) fn read(store: &dyn Store, from: u64, to: u64) -> Vec<(u64, u64)> {
    let records = store.read_log(from, to, usize::MAX).unwrap();
    records.iter().map(|record| (record.term, record.index)).collect()
}

/// Writes that put `value` under each of `keys`.
pub(crate) fn puts(keys: &[&str], value: &str) -> Ops {
    keys.iter().map(|key| (key.as_bytes().to_vec(), Some(value.as_bytes().to_vec()))).collect()
}

/// A membership of one voter that was set at `at`.
pub(crate) fn membership(at: LogId, voter: u64) -> StoredMembership {
    let member = Member {
        raft_address: format!("node{voter}:1"),
        client_address: format!("node{voter}:2"),
        store: StoreId::from_bytes([9; 16]),
        ..Member::default()
    };
    let nodes = BTreeMap::from([(voter, member)]);
    let membership = Membership::new(vec![[voter].into()], nodes).expect("the voter is among the nodes");
    StoredMembership::new(Some(at), membership)
}

/// Commits `ops` at a position of term 1.
pub(crate) fn commit(store: &dyn Store, index: u64, ops: &Ops) {
    store.commit(ops, log_id(1, index), &membership(log_id(1, 1), 1)).unwrap();
}

/// All pairs of a view, as text.
pub(crate) fn pairs(view: &dyn StateView) -> Vec<(String, String)> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("the suite writes text");
    let mut pairs = Vec::new();
    view.visit(&mut |key, value| {
        pairs.push((text(key), text(value)));
        Ok(())
    })
    .unwrap();
    pairs
}

/// The store's live pairs.
pub(crate) fn live(store: &dyn Store) -> Vec<(String, String)> {
    pairs(&*store.freeze().unwrap())
}

pub(crate) fn text(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Transfers a view to a store, as the transport would.
pub(crate) fn send(view: &dyn StateView, to: &dyn Store) -> std::io::Result<ReceivedSnapshot> {
    let (keys, digest) = view.totals()?;
    let mut receiver = to.receive()?;
    view.visit(&mut |key, value| receiver.put(key, value))?;
    receiver.finish(view.meta().clone(), keys, digest)
}
