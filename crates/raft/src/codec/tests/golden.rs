//! The exact bytes of every kind of command. Existing logs hold them, so `golden.txt` only grows.
//!
//! Fields of the same type have different values here, so that swapping two changes the bytes.

use pi_types::revocation::Revocation;

use super::*;

fn parse<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn map<T: TryFrom<BTreeMap<String, String>, Error: std::fmt::Debug>>(key: &str) -> T {
    BTreeMap::from([(key.to_owned(), "v".to_owned())]).try_into().unwrap()
}

fn uid(byte: u8) -> Uid {
    Uid::from_bytes([byte; 16])
}

fn seed(byte: u8) -> SeedId {
    SeedId::from_bytes([byte; 16])
}

/// With `full`, every optional field is set; without, none is.
fn secrets(full: bool) -> Vec<CommandKind> {
    let payload = || SealedPayload {
        sealed: b"sealed".to_vec(),
        plaintext_bytes: 2,
        uid: uid(1),
        generation: 3,
        seed_id: if full { seed(2) } else { SeedId::NONE },
        summary: full.then(|| Summary::new(vec!["127.0.0.1:5000".into()], Some(4)).unwrap()),
    };
    let (expect_uid, expect_revision) = (full.then(|| uid(3)), full.then_some(5));
    vec![
        CommandKind::CreateSecret {
            namespace: parse("ns"),
            name: parse("db"),
            labels: map("l"),
            annotations: map("a"),
            payload: payload(),
        },
        CommandKind::UpdateSecret {
            namespace: parse("ns"),
            name: parse("db"),
            payload: full.then(payload),
            equal_to: full.then(|| (uid(4), 6)),
            labels: full.then(|| map("l")),
            annotations: full.then(|| map("a")),
            expect_uid,
            expect_revision,
            purge: false,
            changes_only_dates: false,
        },
        CommandKind::DeleteSecret {
            namespace: parse("ns"),
            name: parse("db"),
            expect_uid,
            expect_revision,
            purge: false,
        },
        CommandKind::Reseal {
            namespace: parse("ns"),
            name: parse("db"),
            expect_seed: seed(5),
            payload: payload(),
        },
        CommandKind::SetQuota { secrets_max: Some(0), pods_max: full.then_some(7) },
    ]
}

fn security() -> Vec<CommandKind> {
    let access_key_id = AccessKeyId::from_random([1; 20]);
    let put = |grant| {
        let (public_key, principal) = (PublicKey::from_bytes([2; 32]), parse("ci"));
        CommandKind::PutCredential(NewCredential { access_key_id, public_key, principal, grant })
    };
    vec![
        put(Grant::Tenant { tenant: parse("other"), roles: Roles::NONE.with(Role::Accessor) }),
        put(Grant::Tenant { tenant: parse("other"), roles: Roles::NONE.with(Role::Puller) }),
        put(Grant::Kubelet { node_name: parse("m1"), region: parse("eu-west1") }),
        put(Grant::Operator),
        CommandKind::SetCredentialDisabled {
            access_key_id,
            disabled: true,
            keep_an_operator: false,
            signed: None,
        },
        CommandKind::SetCredentialRoles { access_key_id, roles: Roles::NONE.with(Role::Accessor) },
        CommandKind::SetCredentialRoles { access_key_id, roles: Roles::NONE.with(Role::Puller) },
        CommandKind::DeleteCredential { access_key_id, keep_an_operator: false },
        CommandKind::PutSeed { seed_id: seed(3), wrapped: WrappedSeed(vec![4]), expect_active: seed(5) },
        CommandKind::RetireSeed { seed_id: seed(3) },
        CommandKind::AuditHead { node_id: 6, sequence: 7, hash: [8; 32] },
        CommandKind::ReserveNode { above: 9 },
        CommandKind::RaiseFormat { format: 1 },
        CommandKind::RaiseFormat { format: 6 },
    ]
}

fn set_status(phase: Phase, status: ConditionStatus, kind: EventKind, instance: Option<Uid>) -> CommandKind {
    let condition =
        Condition { kind: "a".into(), status, reason: "b".into(), message: "c".into(), transition_ms: 0 };
    let container =
        ContainerStatus { name: "d".into(), image_id: "e".into(), reason: "f".into(), message: "g".into() };
    let (conditions, containers) = (vec![condition], vec![container]);
    let status =
        Status { phase, node: None, reason: "h".into(), message: "i".into(), conditions, containers };
    let (reason, message, source) = ("j".into(), "k".into(), "l".into());
    let events = vec![Event { kind, reason, message, source, first_ms: 2, last_ms: 3, count: 4 }];
    let report = Box::new(PodReport { instance, status, events });
    CommandKind::SetPodStatus { namespace: parse("ns"), name: parse("web"), uid: uid(1), report }
}

fn pods() -> Vec<CommandKind> {
    let place = |placement| CommandKind::PlacePod {
        namespace: parse("ns"),
        name: parse("web"),
        uid: uid(1),
        placement,
    };
    let register = |kubelet| CommandKind::RegisterMachine {
        node_name: parse("m1"),
        labels: map("l"),
        pods_max: 2,
        kubelet,
    };
    let kubelet =
        NewKubelet { instance: uid(3), place: "p".into(), version: "1".into(), instead_of: Some(uid(4)) };
    vec![
        CommandKind::CreatePod(Box::new(NewPod {
            uid: uid(1),
            namespace: parse("ns"),
            name: parse("web"),
            labels: map("l"),
            pull_secrets: vec![parse("db")],
            node_selector: map("s"),
            containers: 2,
            manifest: "{}".into(),
        })),
        CommandKind::DeletePod { namespace: parse("ns"), name: parse("web"), expect_uid: Some(uid(1)) },
        set_status(Phase::Pending, ConditionStatus::True, EventKind::Normal, None),
        set_status(Phase::Running, ConditionStatus::False, EventKind::Warning, Some(uid(5))),
        set_status(Phase::Succeeded, ConditionStatus::Unknown, EventKind::Normal, None),
        set_status(Phase::Failed, ConditionStatus::True, EventKind::Normal, None),
        set_status(Phase::Unknown, ConditionStatus::True, EventKind::Normal, None),
        place(Placement::Bind(parse("m1"))),
        place(Placement::Pending("why".into())),
        place(Placement::Lost(parse("m1"))),
        place(Placement::Released(parse("m1"))),
        register(None),
        register(Some(kubelet)),
        CommandKind::DeleteMachine { node_name: parse("m1") },
    ]
}

/// The commands that concern a secret's earlier payloads, which are kept for rollbacks.
fn history() -> Vec<CommandKind> {
    let mut kinds = secrets(false);
    kinds.retain_mut(|kind| match kind {
        CommandKind::UpdateSecret { purge, .. } | CommandKind::DeleteSecret { purge, .. } => {
            *purge = true;
            true
        }
        _ => false,
    });
    kinds.extend([
        CommandKind::RollbackSecret(Box::new(pi_state::Rollback {
            namespace: parse("ns"),
            name: parse("db"),
            to_revision: Some(1),
            expect_revision: Some(2),
            source: 3,
            payload: None,
            changes_only_dates: false,
        })),
        CommandKind::DropVersion { namespace: parse("ns"), name: parse("db"), uid: uid(1), generation: 2 },
        CommandKind::SetHistory { enabled: true },
    ]);
    kinds
}

/// The command that stores a credential declared in a manifest.
fn declared() -> Vec<CommandKind> {
    let credential = NewCredential {
        access_key_id: AccessKeyId::from_random([1; 20]),
        public_key: PublicKey::NONE,
        principal: parse("ci"),
        grant: Grant::Tenant { tenant: parse("other"), roles: Roles::NONE.with(Role::Puller) },
    };
    vec![CommandKind::ApplyCredential { credential, replace: true }]
}

/// An update and a rollback that change only the logins' dates.
fn date_changes() -> Vec<CommandKind> {
    let mut kinds = [secrets(true), history()].concat();
    kinds.retain_mut(|kind| {
        match kind {
            CommandKind::UpdateSecret { purge: false, changes_only_dates, .. } => *changes_only_dates = true,
            CommandKind::RollbackSecret(rollback) => rollback.changes_only_dates = true,
            _ => return false,
        }
        true
    });
    kinds
}

/// A revocation with its author's request, and one from another region.
fn revocations() -> Vec<CommandKind> {
    let [access_key_id, author] = [[1; 20], [2; 20]].map(AccessKeyId::from_random);
    let revoke = |force: bool, is_carried| {
        let revocation = Revocation { access_key_id, author, time_ms: 3, force, signature: [4; 64] };
        let signed = Some(Box::new(pi_state::Signed { revocation, is_carried }));
        CommandKind::SetCredentialDisabled { access_key_id, disabled: true, keep_an_operator: !force, signed }
    };
    vec![revoke(false, false), revoke(true, true)]
}

/// One command for each line of `golden.txt`, in order. Add new ones at the end: the callers are
/// assigned in turn, so an insertion would change the bytes of later commands.
fn commands() -> impl Iterator<Item = Command> {
    let callers = [Caller::Insecure, Caller::Node, Caller::Credential(AccessKeyId::from_random([0; 20]))];
    let kinds = [
        secrets(false),
        secrets(true),
        security(),
        pods(),
        history(),
        declared(),
        date_changes(),
        revocations(),
        vec![CommandKind::ReportBackup { data_ms: 1 }],
    ]
    .concat();
    kinds
        .into_iter()
        .zip(callers.into_iter().cycle())
        .map(|(kind, caller)| Command { caller, ..command_of(kind) })
}

#[test]
fn every_command_keeps_its_bytes() {
    let mut golden = include_str!("golden.txt").lines();
    for command in commands() {
        let bytes = encoded(&command);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let name: String =
            format!("{:?}", command.kind).chars().take_while(char::is_ascii_alphabetic).collect();
        assert_eq!(Some(format!("{name} {hex}").as_str()), golden.next());
        assert_eq!(fingerprint(&decode_command(&bytes).unwrap()), fingerprint(&command));
    }
    assert_eq!(golden.next(), None);
}

#[test]
fn a_revocation_that_does_not_match_its_command_is_refused() {
    use pi_proto::raft::v1::{self as wire, command::Kind};
    use prost::Message as _;

    let changes: [fn(&mut wire::SetCredentialDisabled); 4] = [
        |it| it.disabled = false,
        |it| it.access_key_id = AccessKeyId::from_random([2; 20]).to_string(),
        |it| it.revocation.truncate(120),
        |it| it.revocation.clear(),
    ];
    let carried = encoded(&command_of(revocations().remove(1)));
    for change in changes {
        let mut command = wire::Command::decode(&carried[..]).unwrap();
        let Some(Kind::SetCredentialDisabled(set)) = &mut command.kind else { panic!("{command:?}") };
        change(set);
        assert!(decode_command(&command.encode_to_vec()).is_err(), "{command:?}");
    }
}
