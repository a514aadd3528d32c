//! Conformance cases for snapshots.

use std::time::{Duration, Instant};

use pi_raft::store::{ReceivedSnapshot, Store};
use pi_raft::types::{SnapshotMeta, Vote};

use super::{Case, append, commit, live, membership, pairs, puts, read, send, text};
use crate::position::log_id;

/// The time limit for `Store::freeze`, which takes an immutable view of the state.
const FREEZE_MAX: Duration = Duration::from_millis(50);

pub(super) fn cases() -> Vec<Case> {
    vec![
        ("a frozen view is not affected by later commits", freeze),
        ("a freeze is quick however much is unflushed", freeze_is_quick),
        ("totals are the count and digest of the pairs", totals),
        ("an error of the visitor ends the visit", visitor_error),
        ("the published view is the current snapshot, and the next replaces it", publish),
        ("an older view does not replace a newer snapshot", publish_older),
        ("a received snapshot is invisible before it is installed", invisible),
        ("an installed snapshot replaces the state and leaves vote and log", install),
        ("an installed snapshot is the current one", install_current),
        ("readers and views survive an install", install_under_readers),
        ("commits, purges and a second install follow an install", writes_after_install),
        ("an empty state can be sent and installed", install_empty),
        ("an older snapshot, or one without a position, is refused", install_older),
        ("a missing, extra, changed or repeated pair is refused", damaged_streams),
        ("a receiver or a received snapshot that is dropped leaves nothing", dropped),
        ("two snapshots can be received concurrently", concurrent_receivers),
    ]
}

fn freeze(store: &dyn Store) {
    let members = membership(log_id(1, 1), 1);
    store.commit(&puts(&["a", "b"], "1"), log_id(1, 2), &members).unwrap();
    let view = store.freeze().unwrap();
    store.commit(&puts(&["b", "c"], "2"), log_id(2, 3), &membership(log_id(2, 3), 2)).unwrap();
    assert_eq!(*view.meta(), SnapshotMeta { last_log_id: Some(log_id(1, 2)), last_membership: members });
    assert_eq!(pairs(&*view), text(&[("a", "1"), ("b", "1")]));
    assert_eq!(live(store), text(&[("a", "1"), ("b", "2"), ("c", "2")]));
}

fn freeze_is_quick(store: &dyn Store) {
    let value = "x".repeat(1_000);
    for index in 1..=20 {
        let keys: Vec<String> = (0..400).map(|key| format!("{index}-{key}")).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        commit(store, index, &puts(&keys, &value));
    }

    let (waited_before, begun) = (waited_for_cpu(), Instant::now());
    let view = store.freeze().unwrap();
    let took = begun.elapsed().saturating_sub(waited_for_cpu().saturating_sub(waited_before));
    eprintln!("conformance: froze 8,000 keys (8 MB) in {took:?}");
    assert!(took < FREEZE_MAX, "{took:?}");
    assert_eq!(view.totals().unwrap().0, 8_000);
}

/// How long this thread has waited for a CPU, which is the delay that a busy machine adds. It
/// excludes waits for a disk or a lock. Zero if the kernel does not report it.
fn waited_for_cpu() -> Duration {
    let counters = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(counters.split(' ').nth(1).map_or(0, |ns| ns.parse().unwrap()))
}

fn totals(store: &dyn Store) {
    let empty = store.freeze().unwrap().totals().unwrap();
    assert_eq!(empty.0, 0);
    commit(store, 1, &puts(&["a", "b"], "1"));
    let one = store.freeze().unwrap().totals().unwrap();
    commit(store, 2, &puts(&["b"], "2"));
    let two = store.freeze().unwrap().totals().unwrap();
    commit(store, 3, &puts(&["b"], "1"));
    let again = store.freeze().unwrap().totals().unwrap();
    assert_eq!((one.0, two.0), (2, 2));
    assert_ne!(one.1, two.1);
    assert_eq!(one, again);
}

fn visitor_error(store: &dyn Store) {
    commit(store, 1, &puts(&["a", "b"], "1"));
    let mut visited = 0;
    let result = store.freeze().unwrap().visit(&mut |_, _| {
        visited += 1;
        Err(std::io::Error::other("enough"))
    });
    assert_eq!((result.unwrap_err().to_string().as_str(), visited), ("enough", 1));
}

fn publish(store: &dyn Store) {
    commit(store, 1, &puts(&["a"], "1"));
    store.publish(store.freeze().unwrap()).unwrap();
    commit(store, 2, &puts(&["a"], "2"));
    let first = store.current().unwrap().unwrap();
    assert_eq!(first.meta().last_log_id, Some(log_id(1, 1)));
    store.publish(store.freeze().unwrap()).unwrap();
    let second = store.current().unwrap().unwrap();
    assert_eq!(second.meta().last_log_id, Some(log_id(1, 2)));
    // A transfer of the first snapshot can continue.
    assert_eq!(pairs(&*first), text(&[("a", "1")]));
    assert_eq!(pairs(&*second), text(&[("a", "2")]));
}

fn publish_older(store: &dyn Store) {
    commit(store, 1, &puts(&["a"], "1"));
    let older = store.freeze().unwrap();
    commit(store, 2, &puts(&["a"], "2"));
    store.publish(store.freeze().unwrap()).unwrap();
    store.publish(older).unwrap();
    assert_eq!(store.current().unwrap().unwrap().meta().last_log_id, Some(log_id(1, 2)));
}

/// A complete snapshot of `entries` at a position, as another node would have sent it.
fn snapshot(store: &dyn Store, at: (u64, u64), entries: &[(&str, &str)]) -> ReceivedSnapshot {
    let at = log_id(at.0, at.1);
    let meta = SnapshotMeta { last_log_id: Some(at), last_membership: membership(at, 7) };
    let scratch = Scratch { meta, entries };
    let (keys, digest) = scratch.totals();
    let mut receiver = store.receive().unwrap();
    for (key, value) in entries {
        receiver.put(key.as_bytes(), value.as_bytes()).unwrap();
    }
    receiver.finish(scratch.meta, keys, digest).unwrap()
}

/// Computes the totals that a sender would announce for these pairs.
struct Scratch<'a> {
    meta: SnapshotMeta,
    entries: &'a [(&'a str, &'a str)],
}

impl Scratch<'_> {
    fn totals(&self) -> (u64, [u8; 16]) {
        let mut digest = crate::digest::PairsDigest::default();
        self.entries.iter().for_each(|(key, value)| digest.add(key.as_bytes(), value.as_bytes()));
        digest.totals()
    }
}

fn invisible(store: &dyn Store) {
    commit(store, 1, &puts(&["a"], "1"));
    let received = snapshot(store, (1, 5), &[("b", "2")]);
    assert_eq!(live(store), text(&[("a", "1")]));
    assert_eq!(store.applied().unwrap().0, Some(log_id(1, 1)));
    commit(store, 2, &puts(&["a"], "2"));
    drop(received);
    assert_eq!(live(store), text(&[("a", "2")]));
}

fn install(store: &dyn Store) {
    append(store, 1, 0..=4);
    store.save_vote(&Vote::new_committed(3, 2)).unwrap();
    commit(store, 2, &puts(&["a", "b"], "1"));
    store.install(snapshot(store, (2, 9), &[("b", "x"), ("c", "y")])).unwrap();
    assert_eq!(live(store), text(&[("b", "x"), ("c", "y")]));
    assert_eq!(store.applied().unwrap(), (Some(log_id(2, 9)), membership(log_id(2, 9), 7)));
    assert_eq!(read(store, 0, 5).len(), 5);
    assert_eq!(store.log_bounds().unwrap().purged, None);
    assert_eq!(store.read_vote().unwrap(), Some(Vote::new_committed(3, 2)));
}

fn install_current(store: &dyn Store) {
    commit(store, 1, &puts(&["a"], "1"));
    let older = store.freeze().unwrap();
    store.publish(store.freeze().unwrap()).unwrap();
    store.install(snapshot(store, (1, 5), &[("b", "2")])).unwrap();
    let current = store.current().unwrap().unwrap();
    assert_eq!(current.meta().last_log_id, Some(log_id(1, 5)));
    assert_eq!(pairs(&*current), text(&[("b", "2")]));
    // This view was frozen before the install.
    store.publish(older).unwrap();
    assert_eq!(store.current().unwrap().unwrap().meta().last_log_id, Some(log_id(1, 5)));
}

fn install_under_readers(store: &dyn Store) {
    commit(store, 1, &puts(&["a"], "1"));
    let (reader, frozen) = (store.reader(), store.snapshot_reader().unwrap());
    let view = store.freeze().unwrap();
    store.install(snapshot(store, (1, 5), &[("b", "2")])).unwrap();
    assert_eq!((reader.get(b"a").unwrap(), reader.get(b"b").unwrap()), (None, Some(b"2".to_vec())));
    assert_eq!((frozen.get(b"a").unwrap(), frozen.get(b"b").unwrap()), (Some(b"1".to_vec()), None));
    assert_eq!(pairs(&*view), text(&[("a", "1")]));
    assert_eq!(view.totals().unwrap().0, 1);
}

fn writes_after_install(store: &dyn Store) {
    append(store, 1, 0..=4);
    store.install(snapshot(store, (2, 9), &[("b", "x")])).unwrap();
    store.purge(log_id(2, 9)).unwrap();
    append(store, 2, 10..=11);
    store.commit(&puts(&["c"], "y"), log_id(2, 10), &Default::default()).unwrap();
    assert_eq!(live(store), text(&[("b", "x"), ("c", "y")]));
    store.install(snapshot(store, (3, 20), &[("d", "z")])).unwrap();
    assert_eq!(live(store), text(&[("d", "z")]));
    assert_eq!(read(store, 10, 12), [(2, 10), (2, 11)]);
    store.install(send(&*store.freeze().unwrap(), store).unwrap()).unwrap();
    assert_eq!(live(store), text(&[("d", "z")]));
}

fn install_empty(store: &dyn Store) {
    commit(store, 1, &puts(&["a"], "1"));
    store.install(snapshot(store, (1, 5), &[])).unwrap();
    assert!(live(store).is_empty());
    assert_eq!(store.applied().unwrap().0, Some(log_id(1, 5)));
    commit(store, 6, &puts(&["a"], "2"));
    assert_eq!(live(store), text(&[("a", "2")]));
}

fn install_older(store: &dyn Store) {
    commit(store, 5, &puts(&["a"], "1"));
    store.install(snapshot(store, (1, 4), &[("b", "2")])).unwrap_err();
    let nothing = store.receive().unwrap();
    let (keys, digest) = Scratch { meta: SnapshotMeta::default(), entries: &[] }.totals();
    store.install(nothing.finish(SnapshotMeta::default(), keys, digest).unwrap()).unwrap_err();
    assert_eq!(live(store), text(&[("a", "1")]));
    assert_eq!(store.applied().unwrap().0, Some(log_id(1, 5)));
    commit(store, 6, &puts(&["a"], "2"));
}

fn damaged_streams(store: &dyn Store) {
    let sent = [("a", "1"), ("b", "2"), ("c", "3")];
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 5)), ..SnapshotMeta::default() };
    let (keys, digest) = Scratch { meta: meta.clone(), entries: &sent }.totals();
    let arrived: [&[(&str, &str)]; 5] = [
        &[],
        &sent[..2],
        &[("a", "1"), ("b", "2"), ("c", "3"), ("d", "4")],
        &[("a", "1"), ("b", "2"), ("c", "4")],
        &[("a", "1"), ("b2", ""), ("c", "3")],
    ];
    for pairs in arrived {
        let mut receiver = store.receive().unwrap();
        pairs.iter().for_each(|(key, value)| receiver.put(key.as_bytes(), value.as_bytes()).unwrap());
        receiver.finish(meta.clone(), keys, digest).unwrap_err();
    }
    for second in ["a", "b"] {
        let mut receiver = store.receive().unwrap();
        receiver.put(b"b", b"").unwrap();
        receiver.put(second.as_bytes(), b"").unwrap_err();
    }
    assert!(live(store).is_empty());
    assert_eq!(store.applied().unwrap(), Default::default());
}

fn dropped(store: &dyn Store) {
    let mut receiver = store.receive().unwrap();
    receiver.put(b"a", b"1").unwrap();
    drop(receiver);
    let received = snapshot(store, (1, 5), &[("b", "2")]);
    let dir = received.dir.clone();
    assert!(dir.as_ref().is_none_or(|dir| dir.is_dir()));
    drop(received);
    assert!(dir.as_ref().is_none_or(|dir| !dir.exists()));
    let incoming = dir.as_deref().and_then(|dir| dir.parent());
    assert!(incoming.is_none_or(|incoming| std::fs::read_dir(incoming).unwrap().count() == 0));
    let received = snapshot(store, (1, 5), &[("b", "2")]);
    let dir = received.dir.clone();
    store.install(received).unwrap();
    assert!(dir.is_none_or(|dir| !dir.exists()));
}

fn concurrent_receivers(store: &dyn Store) {
    let meta = |index| SnapshotMeta { last_log_id: Some(log_id(1, index)), ..SnapshotMeta::default() };
    let (mut first, mut second) = (store.receive().unwrap(), store.receive().unwrap());
    first.put(b"a", b"1").unwrap();
    second.put(b"b", b"2").unwrap();
    let finish = |receiver: Box<dyn pi_raft::store::StateReceiver>, index, entries: &[(&str, &str)]| {
        let (keys, digest) = Scratch { meta: meta(index), entries }.totals();
        receiver.finish(meta(index), keys, digest).unwrap()
    };
    let first = finish(first, 5, &[("a", "1")]);
    let second = finish(second, 6, &[("b", "2")]);
    store.install(first).unwrap();
    assert_eq!(live(store), text(&[("a", "1")]));
    store.install(second).unwrap();
    assert_eq!(live(store), text(&[("b", "2")]));
}
