//! Compares the bytes of earlier payloads (kept for rollbacks), of their index, and of the answers
//! about them with `versions.txt`. Nodes of different releases must store equal bytes.

use pi_state::memory::MemoryState;
use pi_state::{Caller, Command, CommandKind, PAYLOAD_HISTORY, Read, Rollback, Txn};

use super::{assert_golden, hex};
use crate::support::{EPOCH_MS, labels, parse, payload, request_id, uid};

/// Each successful change is one revision, from 1 on. A rollback names the wanted revision (`None`
/// for the previous payload), the revision that first stored that payload, and its sealed copy.
fn kinds() -> Vec<CommandKind> {
    let roll_back = |to_revision, source, payload| {
        let (namespace, name) = (parse("ns"), parse("db"));
        let rollback = Rollback { namespace, name, to_revision, expect_revision: None, source, payload };
        CommandKind::RollbackSecret(Box::new(rollback))
    };
    let delete = CommandKind::DeleteSecret {
        namespace: parse("ns"),
        name: parse("db"),
        expect_uid: None,
        expect_revision: None,
        purge: false,
    };
    let create = |number| CommandKind::CreateSecret {
        namespace: parse("ns"),
        name: parse("db"),
        labels: labels(&[]),
        annotations: Default::default(),
        payload: payload(uid(number), 1, 2, 3),
    };
    vec![
        create(1),
        delete.clone(),
        create(2),
        // Revision 4 gives the second secret the payload of the first.
        roll_back(None, 1, Some(payload(uid(2), 2, 2, 3))),
        delete,
        // Revision 6 restores the deleted secret, under a new uid.
        roll_back(Some(4), 4, Some(payload(uid(3), 1, 2, 3))),
        // The next three rollbacks change nothing, and only store their answers: for the current
        // revision, for an earlier payload that is no longer kept, and while the history is off.
        roll_back(Some(6), 0, None),
        roll_back(Some(1), 0, None),
        CommandKind::SetHistory { enabled: false },
        roll_back(None, 0, None),
        CommandKind::SetHistory { enabled: true },
    ]
}

#[test]
fn earlier_payloads_keep_their_bytes() {
    let mut state = MemoryState::new();
    let mut txn = Txn::begin(&state).unwrap();
    txn.begin_with_format(PAYLOAD_HISTORY);
    for (index, kind) in (1..).zip(kinds()) {
        let tenant = (!kind.is_region_wide()).then(|| parse("acme"));
        let (principal, request_id) = (parse("alice"), request_id(EPOCH_MS, index));
        let command =
            Command { time_ms: EPOCH_MS, tenant, principal, caller: Caller::Insecure, request_id, kind };
        txn.apply(index, &command).unwrap();
    }
    let applied = txn.finish().unwrap();
    state.apply_ops(&applied.ops);
    pi_state::check::check(&state).unwrap();

    let line = |key: &Vec<u8>| Some(format!("{} {}", hex(key), hex(&state.get(key).unwrap()?)));
    assert_golden("versions.txt", &applied.ops.keys().filter_map(line).collect::<Vec<_>>());
}
