//! Compares the bytes of earlier payloads (kept for rollbacks), of their index, and of the answers
//! about them with `versions.txt`. Nodes of different releases must store equal bytes.
//! `format_10.txt` has the fields that log format 10 added to payloads and credentials.
//! `revocations.txt` and `backups.txt` have those of log format 11.

use pi_state::memory::MemoryState;
use pi_state::{
    Caller, Command, CommandKind, MARKED_DATE_CHANGES, NewCredential, PAYLOAD_HISTORY, Read, Rollback,
    SIGNED_REVOCATIONS, Txn,
};
use pi_types::credential::{Grant, PublicKey};

use super::{assert_golden, hex};
use crate::region::{create, delete_credential, put_credential, redate, revoke, user};
use crate::support::{EPOCH_MS, access_key, labels, parse, payload, request_id, uid};

/// Each successful change is one revision, from 1 on. A rollback names the wanted revision (`None`
/// for the previous payload), the revision that first stored that payload, and its sealed copy.
fn kinds() -> Vec<CommandKind> {
    let roll_back = |to_revision, source, payload| {
        let (namespace, name) = (parse("ns"), parse("db"));
        let rollback = Rollback {
            namespace,
            name,
            to_revision,
            expect_revision: None,
            source,
            payload,
            changes_only_dates: false,
        };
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
    assert_golden(
        "versions.txt",
        &stored(PAYLOAD_HISTORY, kinds().into_iter().map(|it| (Caller::Insecure, it))),
    );
}

#[test]
fn redated_payloads_and_creators_keep_their_bytes() {
    let operator = NewCredential {
        access_key_id: access_key(1),
        public_key: PublicKey::from_bytes([1; 32]),
        principal: parse("alice"),
        grant: Grant::Operator,
    };
    let commands = [
        (Caller::Insecure, create(1)),
        (Caller::Insecure, redate(1, 2)),
        (Caller::Node, CommandKind::PutCredential(operator)),
        (Caller::Credential(access_key(1)), put_credential(2, user("acme", "pull"))),
    ];
    assert_golden("format_10.txt", &stored(MARKED_DATE_CHANGES, commands));
}

#[test]
fn a_reported_backup_keeps_its_bytes() {
    let report = (Caller::Insecure, CommandKind::ReportBackup { data_ms: EPOCH_MS - 1 });
    assert_golden("backups.txt", &stored(pi_state::BACKUP_REPORTS, [report]));
}

/// One revocation is in force. The other one's credential is deleted, and a new one has its time.
#[test]
fn revocations_keep_their_bytes() {
    let kinds = [
        put_credential(1, user("acme", "pull")),
        put_credential(2, user("acme", "pull")),
        revoke(1, 9, EPOCH_MS - 1, false),
        revoke(2, 9, EPOCH_MS - 2, true),
        delete_credential(2),
        put_credential(3, user("acme", "pull")),
    ];
    assert_golden("revocations.txt", &stored(SIGNED_REVOCATIONS, kinds.map(|it| (Caller::Insecure, it))));
}

/// The keys and values that the commands store in a new region.
fn stored(format: u32, commands: impl IntoIterator<Item = (Caller, CommandKind)>) -> Vec<String> {
    let mut state = MemoryState::new();
    let mut txn = Txn::begin(&state).unwrap();
    txn.begin_with_format(format);
    for (index, (caller, kind)) in (1..).zip(commands) {
        let tenant = (!kind.is_region_wide()).then(|| parse("acme"));
        let (principal, request_id) = (parse("alice"), request_id(EPOCH_MS, index));
        let command = Command { time_ms: EPOCH_MS, tenant, principal, caller, request_id, kind };
        txn.apply(index, &command).unwrap();
    }
    let applied = txn.finish().unwrap();
    state.apply_ops(&applied.ops);
    pi_state::check::check(&state).unwrap();

    let line = |key: &Vec<u8>| Some(format!("{} {}", hex(key), hex(&state.get(key).unwrap()?)));
    applied.ops.keys().filter_map(line).collect()
}
