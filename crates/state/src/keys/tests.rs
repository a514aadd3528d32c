//! Round trips, order and ranges of every key and record. The tests in `tests/state/stored_bytes`
//! pin the bytes.

use std::borrow::Cow;
use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;

use super::records::ChangeKind;
use super::request::Method;
use super::tenant::{Bounds, Feed};
use super::*;
use crate::codec::{self, Record};
use crate::forgotten::Forgotten;
use crate::{Response, WrappedSeed};

fn contains(range: Range, key: &Vec<u8>) -> bool {
    (range.from..range.to).contains(key)
}

/// Keys round-trip, sort like their parts, and are corrupt when they are shorter or longer.
fn assert_keys<K: Key + Ord + Debug, V>(table: Table<K, V>, [a, b]: &[K; 2], borrow: fn(&K) -> K::Ref<'_>) {
    let key = table.key(borrow(b));
    assert_eq!(key.len(), 1 + K::size(borrow(b)));
    assert_eq!(&table.decode_key(&key).unwrap(), b);
    assert_eq!(table.key(borrow(a)).cmp(&key), a.cmp(b));
    assert!(contains(table.after(None), &key));
    assert_eq!(contains(table.after(Some(borrow(a))), &key), b > a);
    assert!((0..key.len()).all(|len| table.decode_key(&key[..len]).is_err()));
    assert!(table.decode_key(&[&key[..], &[0x00]].concat()).is_err());
    assert!(table.decode_key(&[&[key[0] + 1], &key[1..]].concat()).is_err(), "another table");
}

fn assert_round_trip<V: Record + PartialEq + Debug>(record: V) {
    assert_eq!(codec::decode(&codec::encode(&record)), Some(record));
}

fn two<S: Strategy>(strategy: S) -> impl Strategy<Value = [S::Value; 2]> {
    proptest::array::uniform2(strategy)
}

proptest! {
    #[test]
    fn keys_of_one_part(
        scopes in two(arbitrary::scope()),
        access_keys in two(arbitrary::access_key()),
        seeds in two(arbitrary::seed_id()),
        nodes in any::<[u64; 2]>(),
        machines in two(arbitrary::node_name()),
    ) {
        assert_keys(SECURITY, &[(), ()], |()| ());
        assert_keys(TENANTS, &scopes, |tenant| tenant.as_ref());
        assert_keys(CREDENTIALS, &access_keys, |id| *id);
        assert_keys(REVOCATIONS, &access_keys, |id| *id);
        assert_keys(SEEDS, &seeds, |id| *id);
        assert_keys(AUDIT_HEADS, &nodes, |id| *id);
        assert_keys(MACHINES, &machines, |name| name);
    }

    #[test]
    fn revocations(tenants in two(arbitrary::tenant()), time_ms: i64, signed: Vec<u8>) {
        assert_keys(REVOKED_UP_TO, &tenants, |tenant| tenant);
        assert_round_trip(Revoked { time_ms, signed });
    }

    #[test]
    fn keys_of_two_parts(
        changes in two((arbitrary::tenant(), any::<u64>())),
        credentials in two((arbitrary::tenant(), arbitrary::access_key())),
    ) {
        assert_keys(SECRET_FEED, &changes, |(tenant, revision)| (tenant, *revision));
        assert_keys(TENANT_CREDENTIALS, &credentials, |(tenant, id)| (tenant, *id));
        let ([a, b], table) = (credentials, TENANT_CREDENTIALS);
        let (key_a, key_b) = (table.key((&a.0, a.1)), table.key((&b.0, b.1)));
        assert_eq!(contains(table.under(&a.0), &key_b), a.0 == b.0);
        assert_eq!(contains(table.under(&a.0).after(Some(key_a)), &key_b), a.0 == b.0 && b.1 > a.1);
    }

    #[test]
    fn keys_of_three_parts(
        secrets in two(arbitrary::place()),
        pods in two(arbitrary::pod_place()),
        bound in two((arbitrary::node_name(), arbitrary::tenant(), arbitrary::uid())),
        requests in two((arbitrary::request_id(), arbitrary::scope(), arbitrary::principal())),
    ) {
        assert_keys(SECRETS, &secrets, |(tenant, namespace, name)| (tenant, namespace, name));
        assert_keys(PODS, &pods, |(tenant, namespace, name)| (tenant, namespace, name));
        assert_keys(BOUND_PODS, &bound, |(node, tenant, uid)| (node, tenant, *uid));
        assert_keys(REQUESTS, &requests, |(id, tenant, principal)| (*id, tenant.as_ref(), principal));
        let [a, b] = secrets;
        let key = SECRETS.key((&b.0, &b.1, &b.2));
        assert_eq!(key, format!("\x03{}\0{}\0{}\0", b.0, b.1, b.2).as_bytes());
        assert_eq!(contains(SECRETS.under(&a.0, None), &key), a.0 == b.0);
        assert_eq!(contains(SECRETS.under(&a.0, Some(&a.1)), &key), (&a.0, &a.1) == (&b.0, &b.1));
    }

    #[test]
    fn headers_round_trip(
        (revision, revision_base, log_time_ms, log_format) in any::<(u64, u64, i64, u32)>(),
        (digest, requests_from) in any::<([u8; 16], [u8; 16])>(),
        times in vec(any::<u32>(), 0..9),
        (keeps_history, history_cleared, reported_backup_ms) in any::<(bool, u64, i64)>(),
    ) {
        let mut forgotten = Forgotten::default();
        times.into_iter().for_each(|time| forgotten.add(time.into()));
        let header = Header {
            revision, revision_base, log_time_ms, digest, log_format, requests_from, forgotten, keeps_history,
            history_cleared, reported_backup_ms,
        };
        assert_round_trip(header);
    }

    #[test]
    fn tenants_round_trip((quotas, counts, feeds) in any::<([Option<u32>; 2], [u32; 3], [[u64; 4]; 2])>()) {
        let mut record = Tenant::default();
        [record.secrets_max, record.pods_max] = quotas;
        [record.secrets, record.requests, record.pods] = counts;
        let feeds = feeds.map(|[events, first, last, compacted]| Bounds { events, first, last, compacted });
        record.set_bounds(Feed::Secrets, feeds[0]);
        record.set_bounds(Feed::Pods, feeds[1]);
        assert_eq!([record.bounds(Feed::Secrets), record.bounds(Feed::Pods)], feeds);
        assert_round_trip(record);
    }

    #[test]
    fn secrets_round_trip(
        meta in arbitrary::secret(),
        sealed in vec(any::<u8>(), 0..5_000),
        seed_id in arbitrary::seed_id(),
    ) {
        let value = secret::encode(&meta, &secret::StoredPayload { sealed: &sealed, seed_id, origin: None });
        assert_eq!(secret::decode_meta(b"k", &value).unwrap(), meta);
        let (decoded, payload) = secret::decode(b"k", &value).unwrap();
        assert_eq!((&decoded, payload.sealed, payload.seed_id), (&meta, &sealed[..], seed_id));
        assert!(secret::decode(b"k", &value[..value.len() - 1]).is_err());
    }

    #[test]
    fn changes_round_trip(secret in arbitrary::secret(), pod in arbitrary::pod()) {
        for kind in [ChangeKind::Created, ChangeKind::Updated, ChangeKind::Deleted] {
            assert_round_trip(FeedEntry { kind, meta: Cow::Borrowed(&secret) });
            assert_round_trip(FeedEntry { kind, meta: Cow::Borrowed(&pod) });
        }
    }

    #[test]
    fn pods_and_machines_round_trip(
        pod in arbitrary::pod(),
        events in vec(arbitrary::event(), 0..4),
        json in ".{0,40}",
        machine in arbitrary::machine(),
    ) {
        assert_round_trip(pod.clone());
        assert_round_trip(Events(events));
        assert_round_trip(Manifest { uid: pod.uid, json: json.into() });
        assert_round_trip(Binding(pod.namespace, pod.name));
        assert_round_trip(machine);
    }

    #[test]
    fn records_of_the_region_round_trip(
        credential in arbitrary::credential(),
        active_seed in arbitrary::seed_id(),
        (number, credentials, time_ms, hash) in any::<(u64, u32, i64, [u8; 32])>(),
        wrapped in vec(any::<u8>(), 0..2_000),
        reserved in vec(any::<u64>(), 0..9),
    ) {
        let stored = CREDENTIALS.decode(b"k", &codec::encode(&StoredCredential::new(&credential))).unwrap();
        assert_eq!(stored.with_id(credential.access_key_id), credential);
        assert_round_trip(Security { credentials, active_seed });
        assert_round_trip(StoredSeed { wrapped: WrappedSeed(wrapped), created_ms: time_ms });
        assert_round_trip(SeedUses(number));
        assert_round_trip(Reserve { since_ms: time_ms, used: credentials });
        assert_round_trip(AuditHead { node_id: 0, sequence: number, hash, time_ms });
        assert_round_trip(NodeIds { highest: number, reserved });
    }

    #[test]
    fn requests_round_trip(
        revision in any::<u64>(),
        outcome in arbitrary::outcome(),
        (_, namespace, name) in arbitrary::place(),
    ) {
        let response = Response { revision, replayed: false, outcome };
        for number in 1..=13 {
            let method: Method = codec::decode(&[number]).unwrap();
            assert_round_trip(Request::new((method, namespace.as_str(), name.as_str()), &response));
        }
    }
}

#[test]
fn a_tenant_without_pods_has_the_bytes_from_before_pods_existed() {
    let old = [0x87, 0xf6, 0x01, 0x02, 0x03, 0x04, 0x05, 0x06];
    let mut record = Tenant::default();
    (record.secrets, record.requests) = (1, 2);
    record.set_bounds(Feed::Secrets, Bounds { events: 3, first: 4, last: 5, compacted: 6 });
    assert_eq!(TENANTS.decode(b"k", &old).unwrap(), record);
    assert_eq!(codec::encode(&record), old);
}

#[test]
fn a_reserve_keeps_its_bytes() {
    let id = AccessKeyId::from_random([1; 20]);
    assert_eq!(RESERVES.key(id), [&[0x26], &CREDENTIALS.key(id)[1..]].concat());
    assert_eq!(codec::encode(&Reserve { since_ms: 1, used: 2 }), [0x82, 0x01, 0x02]);
}

#[test]
fn a_credential_with_an_unknown_role_does_not_decode() {
    let public_key = minicbor::bytes::ByteArray::from([0; 32]);
    let value = |roles: u8| codec::encode(&(public_key, "alice", 0, false, (1, ("acme", roles))));
    assert!(CREDENTIALS.decode(b"k", &value(0x10)).is_ok());
    assert!(CREDENTIALS.decode(b"k", &value(0x80)).is_err());
}
