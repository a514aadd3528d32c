//! Tests with corrupt storage, invalid log indexes and absurd commands. The first two must stop the
//! node with a reason. Any command must get an answer.
//!
//! A key's first byte is its table (`src/keys.rs`). The key 0x01 is the *header*, with the checksum
//! (*digest*) of all other pairs. A *feed* holds a tenant's last changes for watches.

use std::cell::Cell;
use std::ops::ControlFlow;

use pi_state::memory::MemoryState;
use pi_state::query::{self, TooOld};
use pi_state::{
    Applied, Cache, Caller, Command, CommandKind, Fatal, Header, NewCredential, NewPod, Ops, Outcome,
    Placement, Read, Reject, Response, Txn, Visit, WrappedSeed, check,
};
use pi_types::credential::{Grant, PublicKey, Roles};
use pi_types::limits::{FEED_EVENTS_PER_TENANT_MAX, REQUEST_AGE_MS_MAX, REQUESTS_PER_TENANT_MAX};
use pi_types::{Annotations, Labels, Namespace};

use crate::support::{EPOCH_MS, access_key, command, parse, payload, request_id, seed_id, uid};

fn create(number: u64, name: &str) -> Command {
    create_at(EPOCH_MS, number, name)
}

fn create_at(time_ms: i64, number: u64, name: &str) -> Command {
    let kind = CommandKind::CreateSecret {
        namespace: Namespace::default(),
        name: parse(name),
        labels: Labels::default(),
        annotations: Annotations::default(),
        payload: payload(uid(number), 1, 10, 38),
    };
    command(time_ms, "acme", "alice", request_id(time_ms, number), kind)
}

fn apply(state: &mut MemoryState, index: u64, command: &Command) -> Result<Response, Fatal> {
    let mut txn = Txn::begin(state)?;
    let response = txn.apply(index, command)?;
    let applied = txn.finish()?;
    state.apply_ops(&applied.ops);
    Ok(response)
}

/// A state with two secrets.
fn populated() -> MemoryState {
    let mut state = MemoryState::new();
    for number in 1..=2 {
        apply(&mut state, number, &create(number, &format!("s{number}"))).expect("applied");
    }
    check::check(&state).expect("invariants hold");
    state
}

/// [`populated`], plus credentials, a seed, an audit head and a node id.
fn populated_with_security() -> MemoryState {
    let mut state = populated();
    let credential = |number: u64, grant| {
        CommandKind::PutCredential(NewCredential {
            access_key_id: access_key(number),
            public_key: PublicKey::from_bytes([1; 32]),
            principal: parse("alice"),
            grant,
        })
    };
    let kinds = [
        credential(1, Grant::Tenant { tenant: parse("acme"), roles: Roles::ALL }),
        credential(2, Grant::Operator),
        CommandKind::DeleteCredential { access_key_id: access_key(2), keep_an_operator: false },
        CommandKind::PutSeed {
            seed_id: seed_id(1),
            wrapped: WrappedSeed(vec![7; 20]),
            expect_active: seed_id(0),
        },
        CommandKind::AuditHead { node_id: 1, sequence: 1, hash: [1; 32] },
        CommandKind::ReserveNode { above: 3 },
    ];
    for (kind, index) in kinds.into_iter().zip(10..) {
        let caller =
            if matches!(kind, CommandKind::AuditHead { .. }) { Caller::Node } else { Caller::Insecure };
        let command = command(EPOCH_MS, "acme", "olga", request_id(EPOCH_MS, index), kind);
        apply(&mut state, index, &Command { tenant: None, caller, ..command }).expect("applied");
    }
    let census = check::check(&state).expect("invariants hold");
    assert_eq!((census.credentials, census.seeds, census.audit_heads), (1, 1, 1));
    state
}

/// A state with one bound and one unbound pod, so that every pod table has a key.
fn populated_with_pods() -> MemoryState {
    let mut state = MemoryState::new();
    let kubelet = NewCredential {
        access_key_id: access_key(1),
        public_key: PublicKey::from_bytes([1; 32]),
        principal: parse("alice"),
        grant: Grant::Kubelet { node_name: parse("m1"), region: parse("here") },
    };
    let pod = |number: u64| {
        CommandKind::CreatePod(Box::new(NewPod {
            uid: uid(number),
            namespace: Namespace::default(),
            name: parse(&format!("p{number}")),
            labels: Labels::default(),
            pull_secrets: vec![parse("s1")],
            node_selector: Labels::default(),
            containers: 1,
            manifest: "{}".to_owned(),
        }))
    };
    let machine = CommandKind::RegisterMachine {
        node_name: parse("m1"),
        labels: Labels::default(),
        pods_max: 10,
        kubelet: None,
    };
    let bind = CommandKind::PlacePod {
        namespace: Namespace::default(),
        name: parse("p1"),
        uid: uid(1),
        placement: Placement::Bind(parse("m1")),
    };
    let commands = [
        (Caller::Insecure, CommandKind::PutCredential(kubelet)),
        (Caller::Credential(access_key(1)), machine),
        (Caller::Insecure, pod(1)),
        (Caller::Insecure, pod(2)),
        (Caller::Node, bind),
    ];
    for ((caller, kind), index) in commands.into_iter().zip(1..) {
        let command = command(EPOCH_MS, "acme", "alice", request_id(EPOCH_MS, index), kind);
        let tenant = if command.kind.is_region_wide() { None } else { command.tenant.clone() };
        let response = apply(&mut state, index, &Command { tenant, caller, ..command }).expect("applied");
        assert!(!matches!(response.outcome, Outcome::Rejected(_)), "{response:?}");
    }
    let census = check::check(&state).expect("invariants hold");
    assert_eq!((census.pods, census.pod_changes, census.machines), (2, 3, 1));
    state
}

#[test]
fn the_check_finds_any_key_that_is_lost_changed_or_added() {
    let with_pods = populated_with_pods();
    // Header, tenant, 2 requests, region, 1 request, credential and count, 2 pods, 2 manifests,
    // events, 3 changes, bound index, unbound index, machine.
    assert_eq!(with_pods.pairs().count(), 1 + 1 + 2 + 1 + 1 + 2 + 2 + 2 + 1 + 3 + 1 + 1 + 1);
    assert_faults_are_detected(with_pods);
    let with_security = populated_with_security();
    // 8: header, tenant, and record, request and change of both secrets. 5: the region and 4
    // requests. 3: credential, index, deleted operator. 3: seed, 2 counts. 3: audit head, security,
    // node ids.
    assert_eq!(with_security.pairs().count(), 8 + 5 + 3 + 3 + 3);
    assert_faults_are_detected(with_security);
}

fn assert_faults_are_detected(state: MemoryState) {
    let pairs: Vec<(Vec<u8>, Vec<u8>)> =
        state.pairs().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
    for at in 0..pairs.len() {
        let without =
            pairs.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, pair)| pair.clone());
        let without: MemoryState = without.collect();
        assert!(check::check(&without).is_err(), "lost {:02x?}", pairs[at].0);
        for byte in 0..pairs[at].1.len() {
            let mut changed = pairs.clone();
            changed[at].1[byte] ^= 0x01;
            let changed: MemoryState = changed.into_iter().collect();
            let found = check::check(&changed).is_err();
            // The digest does not cover the header. A flip there, such as in its time, can leave a
            // valid state.
            let header = pairs[at].0 == [0x01];
            assert!(found || header, "byte {byte} of {:02x?}", pairs[at].0);
        }
    }
    let added = pairs.into_iter().chain([(vec![0x7f], vec![])]).collect::<MemoryState>();
    assert!(check::check(&added).is_err());
}

/// The digest is patched to match, so the other invariants must detect the lost key.
#[test]
fn the_check_finds_lost_keys_even_if_the_digest_matches() {
    for state in [populated_with_security(), populated_with_pods()] {
        assert_lost_keys_are_detected(&state);
    }
}

fn assert_lost_keys_are_detected(state: &MemoryState) {
    let pairs: Vec<(Vec<u8>, Vec<u8>)> =
        state.pairs().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
    let digest = Header::read(state).expect("a header").digest;
    // No other record refers to audit heads, pod events or node ids.
    for at in (1..pairs.len()).filter(|at| ![0x0d, 0x11, 0x16].contains(&pairs[*at].0[0])) {
        let without: MemoryState = pairs
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != at)
            .map(|(_, pair)| pair.clone())
            .collect();
        let actual = query::verify_digest(&without).expect("readable");
        let fitted: MemoryState = without
            .pairs()
            .map(|(key, value)| {
                let mut value = value.to_vec();
                if key == [0x01] {
                    let start = value.windows(16).position(|window| window == digest).expect("the digest");
                    value[start..start + 16].copy_from_slice(&actual);
                }
                (key.to_vec(), value)
            })
            .collect();
        let error = check::check(&fitted).expect_err("lost");
        let of_wrong_digest = check::check(&without).expect_err("the digest differs");
        assert_ne!(error.to_string(), of_wrong_digest.to_string());
    }
}

#[test]
fn keys_outside_the_state_machines_range_are_ignored() {
    let state = populated();
    let digest = query::verify_digest(&state).expect("readable");
    let foreign =
        [(vec![], vec![1]), (vec![0x00, 1], vec![2]), (vec![0x80], vec![3]), (vec![0xff, 0xff], vec![4])];
    let pairs = state.pairs().map(|(key, value)| (key.to_vec(), value.to_vec()));
    let with: MemoryState = pairs.chain(foreign).collect();
    assert_eq!(query::verify_digest(&with).expect("readable"), digest);
    check::check(&with).expect("invariants hold");
}

#[test]
fn a_corrupt_record_is_fatal_and_its_content_is_not_shown() {
    for (ordinal, what) in [(0x02, "tenant"), (0x03, "secret"), (0x05, "request")] {
        let state: MemoryState = populated()
            .pairs()
            .map(|(key, value)| {
                let value = if key[0] == ordinal { b"hunter2".to_vec() } else { value.to_vec() };
                (key.to_vec(), value)
            })
            .collect();
        let mut state = state;
        let delete = CommandKind::DeleteSecret {
            namespace: Namespace::default(),
            name: parse("s1"),
            expect_uid: None,
            expect_revision: None,
            purge: false,
        };
        // Only a retry reads a request's record.
        let number = if ordinal == 0x05 { 1 } else { 9 };
        let command = command(EPOCH_MS, "acme", "alice", request_id(EPOCH_MS, number), delete);
        let error = apply(&mut state, 3, &command).expect_err(what);
        assert!(matches!(error, Fatal::Corrupt { .. }), "{what}: {error}");
        assert!(!format!("{error:?} {error}").contains("hunter2"));
    }
    // Truncating a secret's record damages its payload.
    let cut: MemoryState = populated()
        .pairs()
        .map(|(key, value)| (key.to_vec(), value[..value.len() - usize::from(key[0] == 0x03)].to_vec()))
        .collect();
    let read = query::payload(&cut, &parse("acme"), &Namespace::default(), &parse("s1"));
    assert!(matches!(read, Err(Fatal::Corrupt { .. })));
    // A failed transaction must leave the state unchanged.
    let mut state = populated();
    let before = state.clone();
    assert!(apply(&mut state, 2, &create(7, "s7")).is_err(), "an index that was applied before");
    assert!(state == before);
}

/// Expired requests that await eviction must not cause refusals.
#[test]
fn a_full_request_table_refuses_one_tenant_until_requests_expire() {
    let mut state = MemoryState::new();
    let set = |time_ms, tenant, number| {
        let kind = CommandKind::SetQuota { secrets_max: Some(9), pods_max: None };
        command(time_ms, tenant, "alice", request_id(time_ms, number), kind)
    };
    let made = u64::from(REQUESTS_PER_TENANT_MAX);
    let mut txn = Txn::begin(&state).expect("readable");
    for number in 1..=made {
        let response = txn.apply(number, &set(EPOCH_MS, "acme", number)).expect("applied");
        assert!(!matches!(response.outcome, Outcome::Rejected(_)), "request {number}: {response:?}");
    }
    let ops = txn.finish().expect("finished").ops;
    state.apply_ops(&ops);
    let mut refused = |index, time_ms, tenant| {
        let response = apply(&mut state, index, &set(time_ms, tenant, index)).expect("applied");
        response.outcome == Outcome::Rejected(Reject::RequestTableFull)
    };
    assert!(refused(made + 1, EPOCH_MS, "acme"));
    assert!(!refused(made + 2, EPOCH_MS, "zeta"));
    assert!(refused(made + 3, EPOCH_MS + REQUEST_AGE_MS_MAX, "acme"));
    for index in made + 4..made + 40 {
        assert!(!refused(index, EPOCH_MS + REQUEST_AGE_MS_MAX + 1, "acme"), "request {index}");
    }
    check::check(&state).expect("invariants hold");
}

#[test]
fn an_entry_that_was_applied_before_stops_the_node() {
    let mut state = populated();
    for index in [0, 1, 2] {
        let error = apply(&mut state, index, &create(9, "s9")).expect_err("already applied");
        assert!(matches!(error, Fatal::Command { .. }), "{error}");
    }
    let mut txn = Txn::begin(&state).expect("readable");
    txn.apply(5, &create(9, "s9")).expect("applied");
    assert!(matches!(txn.apply(5, &create(10, "s10")), Err(Fatal::Command { index: 5, .. })));
    assert!(matches!(txn.skip(4), Err(Fatal::Command { index: 4, .. })));
}

/// openraft's first entry, the membership of the pristine group, has index 0.
#[test]
fn the_first_entry_may_be_a_membership_at_index_0() {
    let state = MemoryState::new();
    let mut txn = Txn::begin(&state).expect("readable");
    assert_eq!(txn.skip(0).expect("skipped").outcome, Outcome::Blank);
    txn.skip(1).expect("skipped");
    assert_eq!(txn.apply(2, &create(1, "a")).expect("applied").revision, 2);
    assert_eq!(txn.revision(), 2);
}

#[test]
fn a_transaction_that_changes_nothing_writes_nothing() {
    let state = populated();
    let mut txn = Txn::begin(&state).expect("readable");
    txn.skip(3).expect("skipped");
    let Applied { ops, secrets, pods, header, .. } = txn.finish().expect("finished");
    assert_eq!(ops, Ops::new());
    assert!(secrets.is_empty() && pods.is_empty());
    assert_eq!(header, Header::read(&state).expect("a header"));
}

/// A tenant whose requests were all refused leaves no trace once they are forgotten.
#[test]
fn a_tenant_without_secrets_is_forgotten_with_its_last_request() {
    let mut state = MemoryState::new();
    let kind = CommandKind::DeleteSecret {
        namespace: Namespace::default(),
        name: parse("missing"),
        expect_uid: None,
        expect_revision: None,
        purge: false,
    };
    let refused = command(EPOCH_MS, "zeta", "bob", request_id(EPOCH_MS, 1), kind);
    apply(&mut state, 1, &refused).expect("applied");
    assert_eq!(check::check(&state).expect("invariants hold").tenants, 1);
    apply(&mut state, 2, &create_at(EPOCH_MS + 601_001, 2, "a")).expect("applied");
    let census = check::check(&state).expect("invariants hold");
    assert_eq!((census.tenants, census.requests), (1, 1));
}

#[test]
fn absurd_times_are_answered_and_harm_nothing() {
    for time_ms in [i64::MIN, -1, 0, i64::MAX] {
        let mut state = populated();
        let mut command = create(9, "s9");
        command.time_ms = time_ms;
        let before = Header::read(&state).expect("a header");
        let response = apply(&mut state, 3, &command).expect("answered");
        if time_ms == i64::MAX {
            assert!(
                matches!(response.outcome, Outcome::Rejected(Reject::RequestTooOld { .. })),
                "{response:?}"
            );
            assert_eq!(Header::read(&state).expect("a header"), before, "a refused command moves nothing");
        } else {
            assert!(matches!(response.outcome, Outcome::Created { .. }), "{response:?}");
        }
        check::check(&state).expect("invariants hold");
    }
    let mut far = create(9, "s9");
    far.request_id = request_id((1 << 48) - 1, 9);
    let response = apply(&mut populated(), 3, &far).expect("answered");
    assert!(matches!(response.outcome, Outcome::Rejected(Reject::RequestFromFuture { .. })), "{response:?}");
}

#[test]
fn a_failing_storage_is_fatal() {
    struct Broken;
    impl Read for Broken {
        fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
            Err(Fatal::Storage("disk on fire".into()))
        }
        fn scan(&self, _: &[u8], _: &[u8], _: &mut Visit<'_>) -> Result<(), Fatal> {
            Err(Fatal::Storage("disk on fire".into()))
        }
    }
    assert!(matches!(Txn::begin(&Broken).err(), Some(Fatal::Storage(_))));
    assert!(matches!(query::verify_digest(&Broken), Err(Fatal::Storage(_))));
}

#[test]
fn a_scan_ends_where_the_visitor_breaks_and_at_the_bounds() {
    let state: MemoryState = (0..9_u8).map(|byte| (vec![byte], vec![byte])).collect();
    let mut seen = Vec::new();
    state
        .scan(&[2], &[7], &mut |key, _| {
            seen.push(key[0]);
            Ok(if key[0] == 5 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
        .expect("readable");
    assert_eq!(seen, [2, 3, 4, 5]);
    state.scan(&[7], &[2], &mut |_, _| panic!("an empty range")).expect("readable");
}

#[test]
fn an_empty_feed_can_be_watched_from_revision_0() {
    let state = MemoryState::new();
    assert_eq!(query::changes(&state, &parse("acme"), 0, 10).expect("readable"), Ok::<_, TooOld>(vec![]));
}

/// A seek costs far more than a read. One seek per change would take a third of a create's time.
#[test]
fn a_full_feed_is_scanned_once_for_many_changes() {
    struct Counting<'a>(&'a MemoryState, Cell<usize>);
    impl Read for Counting<'_> {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
            self.0.get(key)
        }
        fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
            self.1.set(self.1.get() + 1);
            self.0.scan(from, to, visit)
        }
    }
    let (full, more) = (FEED_EVENTS_PER_TENANT_MAX, 310);
    let quota = CommandKind::SetQuota { secrets_max: Some(1_000), pods_max: None };
    let mut commands = vec![command(EPOCH_MS, "acme", "olga", request_id(EPOCH_MS, 1 << 20), quota)];
    commands.extend((0..full + more).map(|number| create(number, &format!("s{number}"))));
    let apply_by = |batch: usize| {
        let (mut state, mut cache, mut scans, mut index) = (MemoryState::new(), Cache::default(), 0, 0);
        for commands in commands.chunks(batch) {
            let counting = Counting(&state, Cell::new(0));
            let mut txn = Txn::begin_with(&counting, cache).unwrap();
            for command in commands {
                index += 1;
                txn.apply(index, command).unwrap();
            }
            let done = txn.finish().unwrap();
            (cache, scans) = (done.cache, scans + counting.1.get());
            state.apply_ops(&done.ops);
        }
        assert_eq!(check::check(&state).expect("invariants hold").changes, full);
        (Header::read(&state).unwrap(), scans)
    };
    let (header, scans) = apply_by(1);
    assert_eq!(scans, 10, "310 evictions, 31 per scan");
    // Large transactions evict stored changes, scan again, and evict their own changes.
    for batch in [7, 200, 300, 439] {
        assert_eq!(apply_by(batch), (header.clone(), 10), "in batches of {batch}");
    }
}
