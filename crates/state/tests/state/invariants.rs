//! Tests that `check::check` finds each broken invariant. A case edits one record of a healthy
//! state. It then corrects the state's checksum (digest), which would otherwise fail first.

use minicbor::{Decode, Decoder, Encode};
use pi_state::memory::MemoryState;
use pi_state::{CommandKind, Fatal, Header, MachineMeta, PodMeta, SecretMeta, Version, check, query};

use crate::region::{Region, bind, create, pod, update};
use crate::support::parse;

// Raw keys: the table's byte from `src/keys.rs`, then names that each end with 0x00.
const HEADER: &[u8] = b"\x01";
const SECRET: &[u8] = b"\x03acme\0default\0s1\0";
const POD: &[u8] = b"\x0facme\0default\0p1\0";
const MACHINE: &[u8] = b"\x15m1\0";
const NODE_IDS: &[u8] = b"\x16";
const VERSIONS: &[u8] = b"\x23acme\0default\0s1\0";

/// A part of the check's reason, and the change that causes it.
type Case<T> = (&'static str, fn(&mut T));

fn healthy() -> MemoryState {
    let mut region = Region::new();
    region.add_machine();
    let reserve = CommandKind::ReserveNode { above: 3 };
    for kind in [create(1), update(1, 2), update(1, 3), CommandKind::CreatePod(pod(1)), bind(1), reserve] {
        region.run("acme", kind);
    }
    check::check(&region.state).unwrap();
    region.state
}

/// Changes the first record in the value of a key.
fn edit<T: Encode<()> + for<'b> Decode<'b, ()>>(
    state: &mut MemoryState,
    key: &[u8],
    change: impl FnOnce(&mut T),
) {
    let (_, value) = state.pairs().find(|(other, _)| *other == key).unwrap();
    let mut decoder = Decoder::new(value);
    let mut record = decoder.decode().unwrap();
    change(&mut record);

    let value = [&minicbor::to_vec(&record).unwrap(), &value[decoder.position()..]].concat();
    state.absorb([(key.to_vec(), Some(value))].into());
}

/// Asserts that the check refuses each change of a record, with a reason that has the given text.
#[track_caller]
fn assert_found<T: Encode<()> + for<'b> Decode<'b, ()>>(key: &[u8], cases: &[Case<T>]) {
    for (expected, change) in cases {
        let mut state = healthy();
        edit(&mut state, key, change);
        assert_refused(state, expected);
    }
}

/// Makes the digest match, and asserts that the check fails for another reason.
#[track_caller]
fn assert_refused(mut state: MemoryState, expected: &str) {
    let digest = query::verify_digest(&state).unwrap();
    edit(&mut state, HEADER, |header: &mut Header| header.digest = digest);

    let found = check::check(&state);
    assert!(
        matches!(found, Err(Fatal::Corrupt { why, .. }) if why.contains(expected)),
        "{expected}: {found:?}"
    );
}

#[test]
fn an_inconsistent_header_is_found() {
    assert_found::<Header>(
        HEADER,
        &[
            ("lower than the initial revision", |it| it.revision_base = it.revision + 1),
            ("format is too old", |it| it.log_format = 7),
            ("format is too old", |it| (it.log_format, it.keeps_history) = (7, false)),
        ],
    );
}

#[test]
fn an_inconsistent_secret_is_found() {
    assert_found::<SecretMeta>(
        SECRET,
        &[
            ("does not match its database key", |it| it.name = parse("other")),
            ("does not match its database key", |it| it.namespace = parse("other")),
            ("revision is higher", |it| it.revision = u64::MAX),
            ("invalid generation", |it| it.generation = 0),
            ("earlier than its creation", |it| it.update_time_ms -= 1),
            ("exceeds the size limit", |it| it.payload_bytes = 4_097),
        ],
    );
}

#[test]
fn an_inconsistent_history_is_found() {
    assert_found::<Vec<Version>>(
        VERSIONS,
        &[
            ("empty or too long", Vec::clear),
            ("out of order", |it| it.reverse()),
            ("wrong name or namespace", |it| it[0].secret.name = parse("other")),
            ("wrong name or namespace", |it| it[0].secret.namespace = parse("other")),
            ("out-of-range revision", |it| it[1].end_revision += 1),
            ("missing database index entry", |it| it[0].end_ms += 1),
            ("wrong number of entries", |it| it.truncate(1)),
        ],
    );
    // A namespace's record has its count, and the bounds of its revisions.
    assert_found::<(u32, u64, u64)>(b"\x25acme\0default\0", &[("for a namespace", |it| it.0 += 1)]);
}

#[test]
fn an_inconsistent_pod_or_machine_is_found() {
    assert_found::<PodMeta>(
        POD,
        &[
            ("does not match its database key", |it| it.name = parse("other")),
            ("does not match its database key", |it| it.namespace = parse("other")),
            ("revision is higher", |it| it.revision = u64::MAX),
            ("wrong size", |it| it.manifest_bytes += 1),
            ("list of unscheduled pods", |it| it.status.node = None),
            ("missing from the list of pods", |it| it.status.node = Some(parse("m2"))),
        ],
    );
    assert_found::<MachineMeta>(
        MACHINE,
        &[("capacity exceeds the limit", |it| it.pods_max = 10_001), ("wrong pod count", |it| it.pods = 0)],
    );
}

#[test]
fn inconsistent_node_ids_are_found() {
    assert_found::<query::NodeIds>(
        NODE_IDS,
        &[
            ("the highest id is 0", |it| it.highest = 0),
            ("reserved twice", |it| it.reserved = vec![4, 4]),
            ("out of range", |it| it.reserved = vec![5]),
        ],
    );
}

#[test]
fn a_deleted_machine_without_pods_is_found() {
    let mut region = Region::new();
    region.add_machine();
    edit(&mut region.state, MACHINE, |machine: &mut MachineMeta| machine.deleted_ms = Some(1));
    assert_refused(region.state, "worker machine that was deleted");
}
