//! Codec tests: every value round-trips, and no input makes a decoder panic.

mod golden;

use pi_types::limits::{
    ANNOTATIONS_BYTES_MAX, CLIENT_MESSAGE_BYTES_MAX, POD_MANIFEST_BYTES_MAX, POD_PULL_SECRETS_MAX,
};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;

use pi_state::{
    Caller, Command, CommandKind, NewCredential, NewKubelet, NewPod, Placement, PodReport, SealedPayload,
    WrappedSeed,
};
use pi_types::credential::{AccessKeyId, Grant, PublicKey, Role, Roles};
use pi_types::docker_config::Summary;
use pi_types::pod::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};
use pi_types::{Annotations, Labels, Namespace, RequestId, SecretName, SeedId, Uid};

use super::*;
use crate::tests::command_of;

fn encoded(command: &Command) -> Bytes {
    encode_command(command.clone())
}

fn log_id() -> impl Strategy<Value = LogId> {
    (any::<u64>(), any::<u64>()).prop_map(|(term, index)| LogId::new(term.into(), index))
}

fn vote() -> impl Strategy<Value = Vote> {
    (any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(term, node, committed)| {
        if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) }
    })
}

fn membership() -> impl Strategy<Value = Membership> {
    (vec(btree_set(0..6u64, 1..4), 0..3), btree_map(0..9u64, ("[a-z:0-9]{0,12}", "[a-z:0-9]{0,12}"), 0..5))
        .prop_map(|(configs, extra)| {
            let mut nodes: BTreeMap<u64, Member> = extra
                .into_iter()
                .map(|(id, (raft_address, client_address))| {
                    let store = StoreId::from_bytes([id as u8; 16]);
                    (id, Member { raft_address, client_address, store, log_format: id as u32 })
                })
                .collect();
            for id in configs.iter().flatten() {
                nodes.entry(*id).or_default();
            }
            Membership::new(configs, nodes).unwrap()
        })
}

fn stored_membership() -> impl Strategy<Value = StoredMembership> {
    (option::of(log_id()), membership())
        .prop_map(|(log_id, membership)| StoredMembership::new(log_id, membership))
}

fn entry() -> impl Strategy<Value = Entry> {
    let payload = prop_oneof![
        Just(EntryPayload::Blank),
        vec(any::<u8>(), 0..200).prop_map(|bytes| EntryPayload::Normal(EncodedCommand::new(bytes.into()))),
        membership().prop_map(EntryPayload::Membership),
    ];
    (log_id(), payload).prop_map(|(log_id, payload)| Entry { log_id, payload })
}

fn payload() -> impl Strategy<Value = SealedPayload> {
    let summary = (vec("[a-z]{1,9}", 0..4), option::of(1..i64::MAX))
        .prop_map(|(registries, expire_time_ms)| Summary::new(registries, expire_time_ms).unwrap());
    let numbers = (any::<u32>(), any::<u64>());
    (vec(any::<u8>(), 0..64), numbers, any::<[u8; 16]>(), seed_id(), option::of(summary)).prop_map(
        |(sealed, (plaintext_bytes, generation), uid, seed_id, summary)| SealedPayload {
            sealed,
            plaintext_bytes,
            uid: Uid::from_bytes(uid),
            generation,
            seed_id,
            summary,
        },
    )
}

fn seed_id() -> impl Strategy<Value = SeedId> {
    prop_oneof![1 => Just(SeedId::NONE), 3 => any::<[u8; 16]>().prop_map(SeedId::from_bytes)]
}

fn access_key() -> impl Strategy<Value = AccessKeyId> {
    any::<[u8; 20]>().prop_map(AccessKeyId::from_random)
}

fn roles() -> impl Strategy<Value = Roles> {
    (0..=Roles::BITS_MAX).prop_map(|bits| Roles::from_bits(bits).unwrap())
}

fn security_kind() -> impl Strategy<Value = CommandKind> {
    let grant = prop_oneof![
        roles().prop_map(|roles| Grant::Tenant { tenant: "acme".parse().unwrap(), roles }),
        name().prop_map(|name| Grant::Kubelet {
            node_name: name.as_str().parse().unwrap(),
            region: "us-central1".parse().unwrap(),
        }),
        Just(Grant::Operator),
        (name(), proptest::option::of(1..2_000_000_000_000_i64), any::<bool>()).prop_map(
            |(name, expire_time_ms, is_issued)| {
                let raw = pi_types::credential::RawRestrictions {
                    namespaces: vec!["dev".to_owned(), "test".to_owned()],
                    namespace_from_token: false,
                    expire_time_ms,
                    issuer: is_issued.then(|| "github".to_owned()),
                    claims: is_issued.then(|| ("sub".to_owned(), name.to_string())).into_iter().collect(),
                };
                Grant::for_tenant("acme".parse().unwrap(), Roles::NONE.with(Role::Puller), raw).unwrap()
            }
        ),
    ];
    let put = (access_key(), any::<[u8; 32]>(), grant).prop_map(|(access_key_id, public_key, grant)| {
        CommandKind::PutCredential(NewCredential {
            access_key_id,
            public_key: PublicKey::from_bytes(public_key),
            principal: "alice".parse().unwrap(),
            grant,
        })
    });
    prop_oneof![
        put,
        (access_key(), any::<bool>(), any::<bool>()).prop_map(
            |(access_key_id, disabled, keep_an_operator)| {
                CommandKind::SetCredentialDisabled { access_key_id, disabled, keep_an_operator, signed: None }
            }
        ),
        (access_key(), roles())
            .prop_map(|(access_key_id, roles)| CommandKind::SetCredentialRoles { access_key_id, roles }),
        (access_key(), any::<bool>()).prop_map(|(access_key_id, keep_an_operator)| {
            CommandKind::DeleteCredential { access_key_id, keep_an_operator }
        }),
        (seed_id(), vec(any::<u8>(), 0..64), seed_id()).prop_map(|(seed_id, wrapped, expect_active)| {
            CommandKind::PutSeed { seed_id, wrapped: WrappedSeed(wrapped), expect_active }
        }),
        seed_id().prop_map(|seed_id| CommandKind::RetireSeed { seed_id }),
        (any::<(u64, u64)>(), any::<[u8; 32]>())
            .prop_map(|((node_id, sequence), hash)| { CommandKind::AuditHead { node_id, sequence, hash } }),
        any::<i64>().prop_map(|data_ms| CommandKind::ReportBackup { data_ms }),
        any::<u64>().prop_map(|above| CommandKind::ReserveNode { above }),
        any::<u32>().prop_map(|format| CommandKind::RaiseFormat { format }),
    ]
}

fn labels() -> impl Strategy<Value = Labels> {
    btree_map("[a-z]{1,9}(/[a-z]{1,9})?", "[a-z0-9]{0,9}", 0..4)
        .prop_map(|map| Labels::try_from(map).unwrap())
}

fn annotations() -> impl Strategy<Value = Annotations> {
    btree_map("[a-z]{1,9}(/[a-z]{1,9})?", ".{0,20}", 0..4).prop_map(|map| Annotations::try_from(map).unwrap())
}

fn name() -> impl Strategy<Value = SecretName> {
    "[a-z]([a-z0-9-]{0,20}[a-z0-9])?".prop_map(|name| name.parse().unwrap())
}

fn namespace() -> impl Strategy<Value = Namespace> {
    "[a-z]([a-z0-9-]{0,20}[a-z0-9])?".prop_map(|name| name.parse().unwrap())
}

fn expect_uid() -> impl Strategy<Value = Option<Uid>> {
    option::of(any::<[u8; 16]>().prop_map(Uid::from_bytes))
}

fn kind() -> impl Strategy<Value = CommandKind> {
    let create = (namespace(), name(), labels(), annotations(), payload()).prop_map(
        |(namespace, name, labels, annotations, payload)| CommandKind::CreateSecret {
            namespace,
            name,
            labels,
            annotations,
            payload,
        },
    );
    let update = (
        (namespace(), name(), option::of(payload())),
        (option::of(labels()), option::of(annotations()), expect_uid(), option::of(1..u64::MAX)),
    )
        .prop_map(|((namespace, name, payload), (labels, annotations, expect_uid, expect_revision))| {
            CommandKind::UpdateSecret {
                namespace,
                name,
                equal_to: match (&payload, expect_uid) {
                    (None, Some(uid)) => Some((uid, 3)),
                    _ => None,
                },
                payload,
                labels,
                annotations,
                expect_uid,
                expect_revision,
                purge: false,
                changes_only_dates: false,
            }
        });
    let delete = (namespace(), name(), expect_uid(), option::of(1..u64::MAX)).prop_map(
        |(namespace, name, expect_uid, expect_revision)| CommandKind::DeleteSecret {
            namespace,
            name,
            expect_uid,
            expect_revision,
            purge: false,
        },
    );
    // At least one of the two quotas is set.
    let quota = (any::<u32>(), any::<Option<u32>>(), any::<bool>()).prop_map(|(quota, pods_max, both)| {
        let secrets_max = (both || pods_max.is_none()).then_some(quota);
        CommandKind::SetQuota { secrets_max, pods_max }
    });
    let reseal =
        (namespace(), name(), seed_id(), payload()).prop_map(|(namespace, name, expect_seed, payload)| {
            CommandKind::Reseal { namespace, name, expect_seed, payload }
        });
    let revision = || option::of(1..u64::MAX);
    let roll_back = (namespace(), name(), revision(), revision(), any::<u64>(), option::of(payload()))
        .prop_map(|(namespace, name, to_revision, expect_revision, source, payload)| {
            let rollback = pi_state::Rollback {
                namespace,
                name,
                to_revision,
                expect_revision,
                source,
                payload,
                changes_only_dates: false,
            };
            CommandKind::RollbackSecret(Box::new(rollback))
        });
    prop_oneof![create, update, delete, quota, reseal, roll_back]
}

fn report() -> impl Strategy<Value = PodReport> {
    let holds =
        prop::sample::select(vec![ConditionStatus::True, ConditionStatus::False, ConditionStatus::Unknown]);
    let condition =
        ("[A-Z]{1,4}", holds, "[a-z]{0,4}", ".{0,9}").prop_map(|(kind, status, reason, message)| Condition {
            kind,
            status,
            reason,
            message,
            transition_ms: 0,
        });
    let container = ("[a-z]{1,4}", ".{0,9}", "[A-Z]{0,4}", ".{0,9}")
        .prop_map(|(name, image_id, reason, message)| ContainerStatus { name, image_id, reason, message });
    let kind = prop::sample::select(vec![EventKind::Normal, EventKind::Warning]);
    let event = (kind, "[A-Z]{1,4}", ".{0,9}", "[a-z]{0,4}", any::<(i64, i64, u32)>()).prop_map(
        |(kind, reason, message, source, (first_ms, last_ms, count))| Event {
            kind,
            reason,
            message,
            source,
            first_ms,
            last_ms,
            count,
        },
    );
    let phase = prop::sample::select(vec![
        Phase::Pending,
        Phase::Running,
        Phase::Succeeded,
        Phase::Failed,
        Phase::Unknown,
    ]);
    let parts = (phase, "[A-Z]{0,4}", ".{0,9}", vec(condition, 0..3), vec(container, 0..3), vec(event, 0..3));
    (expect_uid(), parts).prop_map(|(instance, (phase, reason, message, conditions, containers, events))| {
        let status = Status { phase, node: None, reason, message, conditions, containers };
        PodReport { instance, status, events }
    })
}

fn pod_kind() -> impl Strategy<Value = CommandKind> {
    let pod_name = || name().prop_map(|name| name.as_str().parse().unwrap());
    let uid = || any::<[u8; 16]>().prop_map(Uid::from_bytes);
    let create =
        (uid(), namespace(), pod_name(), (labels(), labels()), vec(name(), 0..3), any::<u32>(), ".{0,40}")
            .prop_map(
                |(uid, namespace, name, (labels, node_selector), pull_secrets, containers, manifest)| {
                    CommandKind::CreatePod(Box::new(NewPod {
                        uid,
                        namespace,
                        name,
                        labels,
                        pull_secrets,
                        node_selector,
                        containers,
                        manifest,
                    }))
                },
            );
    let placement = prop_oneof![
        name().prop_map(|name| Placement::Bind(name.as_str().parse().unwrap())),
        ".{0,20}".prop_map(Placement::Pending),
        name().prop_map(|name| Placement::Lost(name.as_str().parse().unwrap())),
        name().prop_map(|name| Placement::Released(name.as_str().parse().unwrap())),
    ];
    prop_oneof![
        create,
        (namespace(), pod_name(), expect_uid())
            .prop_map(|(namespace, name, expect_uid)| CommandKind::DeletePod { namespace, name, expect_uid }),
        (namespace(), pod_name(), uid(), report()).prop_map(|(namespace, name, uid, report)| {
            CommandKind::SetPodStatus { namespace, name, uid, report: Box::new(report) }
        }),
        (namespace(), pod_name(), uid(), placement).prop_map(|(namespace, name, uid, placement)| {
            CommandKind::PlacePod { namespace, name, uid, placement }
        }),
    ]
}

fn kubelet() -> impl Strategy<Value = NewKubelet> {
    (any::<[u8; 16]>(), ".{0,20}", "[0-9.]{0,5}", expect_uid()).prop_map(
        |(instance, place, version, instead_of)| NewKubelet {
            instance: Uid::from_bytes(instance),
            place,
            version,
            instead_of,
        },
    )
}

fn command() -> impl Strategy<Value = Command> {
    let kind = prop_oneof![
        kind().prop_map(|kind| (Some("acme".parse().unwrap()), kind)),
        security_kind().prop_map(|kind| (None, kind)),
        pod_kind().prop_map(|kind| (Some("acme".parse().unwrap()), kind)),
        (name(), labels(), any::<u32>(), option::of(kubelet())).prop_map(
            |(name, labels, pods_max, kubelet)| {
                let node_name = name.as_str().parse().unwrap();
                (None, CommandKind::RegisterMachine { node_name, labels, pods_max, kubelet })
            }
        ),
        name().prop_map(|name| {
            (None, CommandKind::DeleteMachine { node_name: name.as_str().parse().unwrap() })
        }),
    ];
    let caller =
        prop_oneof![Just(Caller::Insecure), access_key().prop_map(Caller::Credential), Just(Caller::Node),];
    (any::<i64>(), any::<[u8; 16]>(), caller, kind).prop_map(|(time_ms, mut id, caller, (tenant, kind))| {
        // Set the version and variant bits of a UUIDv7.
        id[6] = id[6] & 0x0f | 0x70;
        id[8] = id[8] & 0x3f | 0x80;
        Command {
            time_ms,
            tenant,
            principal: "someone".parse().unwrap(),
            caller,
            request_id: RequestId::from_bytes(&id).unwrap(),
            kind,
        }
    })
}

/// A comparable form of a command: its `Debug` text, and the bytes that `Debug` hides.
fn fingerprint(command: &Command) -> (String, Vec<u8>) {
    let sealed = match &command.kind {
        CommandKind::CreateSecret { payload, .. }
        | CommandKind::UpdateSecret { payload: Some(payload), .. }
        | CommandKind::Reseal { payload, .. } => payload.sealed.clone(),
        CommandKind::PutSeed { wrapped, .. } => wrapped.0.clone(),
        CommandKind::CreatePod(new) => new.manifest.clone().into_bytes(),
        _ => Vec::new(),
    };
    (format!("{command:?}"), sealed)
}

proptest! {
    #[test]
    fn an_entry_round_trips(entry in entry()) {
        let bytes = encode_entry(&entry);
        prop_assert_eq!(&decode_entry(&bytes[..]).unwrap(), &entry);
        prop_assert_eq!(encode_entry(&decode_entry(bytes.clone()).unwrap()), bytes);
    }

    #[test]
    fn a_command_round_trips(command in command()) {
        let bytes = encoded(&command);
        let decoded = decode_command(&bytes).unwrap();
        prop_assert_eq!(fingerprint(&decoded), fingerprint(&command));
        prop_assert_eq!(encoded(&decoded), bytes);
    }

    #[test]
    fn votes_log_ids_and_memberships_round_trip(vote in vote(), log_id in log_id(), stored in stored_membership()) {
        prop_assert_eq!(decode_vote(&encode_vote(&vote)).unwrap(), vote);
        prop_assert_eq!(decode_log_id(&encode_log_id(&log_id)).unwrap(), log_id);
        prop_assert_eq!(decode_stored_membership(&encode_stored_membership(&stored)).unwrap(), stored);
    }

    #[test]
    fn a_manifest_round_trips(last in option::of(log_id()), stored in stored_membership(), keys: u64, digest: [u8; 16]) {
        let manifest = SnapshotManifest {
            cluster: "c".into(),
            region: "r".into(),
            meta: SnapshotMeta { last_log_id: last, last_membership: stored },
            snapshot_id: "s".into(),
            keys,
            digest,
        };
        prop_assert_eq!(snapshot_from_proto(&snapshot_to_proto(&manifest)).unwrap(), manifest);
    }

    #[test]
    fn decoders_do_not_panic_on_random_bytes(bytes in vec(any::<u8>(), 0..300)) {
        let _ = decode_entry(&bytes[..]);
        let _ = decode_command(&bytes);
        let _ = decode_vote(&bytes);
        let _ = decode_log_id(&bytes);
        let _ = decode_stored_membership(&bytes);
        if let Ok(snapshot) = pb::SnapshotMeta::decode(&bytes[..]) {
            let _ = snapshot_from_proto(&snapshot);
        }
    }

    #[test]
    fn decoders_do_not_panic_on_corrupted_messages(entry in entry(), command in command(), at: prop::sample::Index, byte: u8) {
        for whole in [encode_entry(&entry), encoded(&command)] {
            let mut bytes = whole.to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            for bytes in [&bytes[..], &whole[..at]] {
                let _ = decode_entry(bytes);
                let _ = decode_command(bytes);
            }
        }
    }
}

#[test]
fn an_unknown_format_is_refused_with_an_upgrade_hint() {
    let entry = pb::Entry { format: 2, log_id: Some(pb::LogId::default()), payload: None };
    let error = decode_entry(&entry.encode_to_vec()[..]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "log entry has format version 2, but this release supports version 1; upgrade this node"
    );
    for format in [0, command_format() + 1] {
        let command = pb::Command { format, ..pb::Command::default() };
        let error = decode_command(&command.encode_to_vec()).unwrap_err();
        assert!(
            matches!(error, Error::Format { found, read, .. } if (found, read) == (format, command_format()))
        );
    }
}

/// The bytes come from a release that had neither credentials nor seeds.
#[test]
fn a_format_1_command_decodes_without_credential_or_seed() {
    let bytes = [
        b"\x08\x01\x10\x01\x1a\x04acme\x22\x03bob\x2a\x10".as_slice(),
        b"\x01\x9a\0\0\0\0\x70\0\x80\0\0\0\0\0\0\0",
        b"\x82\x01\x29\x0a\x07default\x12\x01a\x2a\x1b",
        b"\x0a\x03\x07\x07\x07\x10\x02\x1a\x10\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x05\x20\x01",
    ]
    .concat();
    let command = decode_command(&bytes).unwrap();
    assert_eq!((command.caller, command.principal.as_str()), (Caller::Insecure, "bob"));
    let CommandKind::CreateSecret { payload, .. } = command.kind else { panic!() };
    assert_eq!((payload.sealed, payload.seed_id), (vec![7; 3], SeedId::NONE));
}

#[test]
fn only_region_commands_may_lack_a_tenant() {
    let command = command_of(CommandKind::RetireSeed { seed_id: SeedId::from_bytes([1; 16]) });
    assert!(decode_command(&encoded(&command)).is_ok());
    let kind = CommandKind::SetQuota { secrets_max: Some(1), pods_max: None };
    assert!(decode_command(&encoded(&Command { kind, ..command })).is_err());
}

#[test]
fn an_entry_without_position_or_payload_is_refused() {
    let blank = Some(pb::entry::Payload::Blank(pb::Blank {}));
    let entry = pb::Entry { format: 1, log_id: None, payload: blank };
    assert_eq!(
        decode_entry(&entry.encode_to_vec()[..]).unwrap_err().to_string(),
        "log entry is missing the field log_id"
    );
    let entry = pb::Entry { format: 1, log_id: Some(pb::LogId::default()), payload: None };
    assert_eq!(
        decode_entry(&entry.encode_to_vec()[..]).unwrap_err().to_string(),
        "log entry is missing the field payload"
    );
}

#[test]
fn an_invalid_membership_is_refused() {
    let node = pb::Node { id: 1, ..pb::Node::default() };
    let voters = |node_ids: &[u64]| pb::VoterSet { node_ids: node_ids.to_vec() };
    let stranger = pb::Membership { configs: vec![voters(&[1, 2])], nodes: vec![node.clone()] };
    let empty = pb::Membership { configs: vec![voters(&[])], nodes: vec![] };
    let twice = pb::Membership { configs: vec![voters(&[1])], nodes: vec![node.clone(), node] };
    for membership in [stranger, empty, twice] {
        assert!(membership_from_proto(&membership).is_err(), "{membership:?}");
    }
}

/// An operator sets a quota. So the log has the tenant inside `SetQuota`, as the target, and the
/// command's own field `tenant` must be empty.
#[test]
fn set_quota_does_not_name_the_tenant_as_its_author() {
    let command = command_of(CommandKind::SetQuota { secrets_max: Some(9), pods_max: None });
    let wire = pb::Command::decode(&encoded(&command)[..]).unwrap();
    assert_eq!(wire.tenant, "");
    let forged = pb::Command { tenant: "acme".into(), ..wire };
    assert!(decode_command(&forged.encode_to_vec()).is_err());
}

#[test]
fn an_expected_revision_of_zero_stays_a_precondition() {
    let kind = CommandKind::DeleteSecret {
        namespace: Namespace::default(),
        name: "n".parse().unwrap(),
        expect_uid: None,
        expect_revision: Some(0),
        purge: false,
    };
    let decoded = decode_command(&encoded(&command_of(kind))).unwrap();
    // In the log, 0 means no precondition. So it becomes `u64::MAX`, which no secret has either.
    assert!(matches!(decoded.kind, CommandKind::DeleteSecret { expect_revision: Some(u64::MAX), .. }));
}

#[test]
fn the_largest_command_leaves_room_in_a_clients_message() {
    let long = |letter: char, count: usize| letter.to_string().repeat(count);
    let labels: BTreeMap<_, _> =
        (0..32).map(|n| (format!("{}/{}{n:02}", long('a', 63), long('b', 61)), long('c', 63))).collect();
    let annotations = BTreeMap::from([("k".to_owned(), long('v', ANNOTATIONS_BYTES_MAX - 1))]);
    let command = Command {
        time_ms: i64::MAX,
        tenant: Some(long('t', 63).parse().unwrap()),
        principal: long('p', 63).parse().unwrap(),
        caller: Caller::Credential(AccessKeyId::from_random([0; 20])),
        request_id: "019a0000-0000-7000-8000-000000000000".parse().unwrap(),
        kind: CommandKind::CreateSecret {
            namespace: long('n', 63).parse().unwrap(),
            name: long('s', 253).parse().unwrap(),
            labels: Labels::try_from(labels).unwrap(),
            annotations: Annotations::try_from(annotations).unwrap(),
            payload: SealedPayload {
                sealed: vec![0; 4_096 + 512],
                plaintext_bytes: u32::MAX,
                uid: Uid::from_bytes([255; 16]),
                generation: u64::MAX,
                seed_id: SeedId::from_bytes([255; 16]),
                summary: Some(Summary::new(vec![long('r', 64); 64], Some(i64::MAX)).unwrap()),
            },
        },
    };
    let bytes = encoded(&command).len();
    // A command may be as large as a client's message. The quarter is only this test's margin.
    assert!(bytes < CLIENT_MESSAGE_BYTES_MAX / 4, "{bytes} bytes");
    let around = encode_entry(&Entry {
        log_id: LogId::new(u64::MAX.into(), u64::MAX),
        payload: EntryPayload::Normal(EncodedCommand::new(encode_command(command))),
    });
    assert!(around.len() - bytes <= ENTRY_OVERHEAD_BYTES_MAX);
}

/// A rolling upgrade depends on this: older nodes keep working until a new feature is used.
#[test]
fn commands_use_the_earliest_possible_format() {
    let of = |kind| pb::Command::decode(encoded(&command_of(kind))).unwrap().format;
    let quota = |pods_max| CommandKind::SetQuota { secrets_max: Some(1), pods_max };
    assert_eq!(of(quota(None)), 2);
    assert_eq!(of(quota(Some(1))), 4);
    let register = |kubelet| {
        let (node_name, labels) = ("m1".parse().unwrap(), Labels::default());
        CommandKind::RegisterMachine { node_name, labels, pods_max: 1, kubelet }
    };
    assert_eq!(of(register(None)), 3);
    let (instance, place, version) = (Uid::from_bytes([1; 16]), String::new(), String::new());
    assert_eq!(of(register(Some(NewKubelet { instance, place, version, instead_of: None }))), 4);
    let create = |summary| CommandKind::CreateSecret {
        namespace: Namespace::default(),
        name: "n".parse().unwrap(),
        labels: Labels::default(),
        annotations: Annotations::default(),
        payload: SealedPayload {
            sealed: vec![7],
            plaintext_bytes: 1,
            uid: Uid::from_bytes([1; 16]),
            generation: 1,
            seed_id: SeedId::NONE,
            summary,
        },
    };
    assert_eq!(of(create(None)), 2);
    assert_eq!(of(create(Some(Summary::default()))), 7);
    let access_key_id = AccessKeyId::from_random([0; 20]);
    let set_roles = |role| CommandKind::SetCredentialRoles { access_key_id, roles: Roles::NONE.with(role) };
    assert_eq!(of(set_roles(Role::Accessor)), 2);
    assert_eq!(of(set_roles(Role::Puller)), 7);
    assert_eq!(of(set_roles(Role::Auditor)), 11);
    let new = |role, expire_time_ms| {
        let raw = pi_types::credential::RawRestrictions { expire_time_ms, ..Default::default() };
        let grant = Grant::for_tenant("acme".parse().unwrap(), Roles::NONE.with(role), raw).unwrap();
        let (public_key, principal) = (PublicKey::from_bytes([1; 32]), "ci".parse().unwrap());
        NewCredential { access_key_id, public_key, principal, grant }
    };
    for (role, formats) in [(Role::Puller, [7, 8, 9]), (Role::Auditor, [11; 3])] {
        let [plain, restricted] = [None, Some(1)].map(|end_ms| CommandKind::PutCredential(new(role, end_ms)));
        let declared = CommandKind::ApplyCredential { credential: new(role, None), replace: false };
        assert_eq!([of(plain), of(restricted), of(declared)], formats);
    }
}

/// The bytes come from a release without a pod quota, which wrote no field for a quota of 0.
#[test]
fn an_old_empty_quota_command_means_zero_secrets() {
    let mut bytes = b"\x08\x02\x10\x01\x22\x02op\x2a\x10".to_vec();
    bytes.extend([0x01, 0x9a, 0, 0, 0, 0, 0x70, 0, 0x80, 0, 0, 0, 0, 0, 0, 0]);
    bytes.extend(b"\x9a\x01\x06\x0a\x04acme");
    let command = decode_command(&bytes).unwrap();
    assert!(
        matches!(command.kind, CommandKind::SetQuota { secrets_max: Some(0), pods_max: None }),
        "{command:?}"
    );
}

#[test]
fn the_largest_pod_fits_a_clients_message() {
    let long = |letter: char, count: usize| letter.to_string().repeat(count);
    let labels: BTreeMap<_, _> = (0..32)
        .map(|n| (format!("{}.{}/{}{n:02}", long('a', 63), long('a', 63), long('b', 61)), long('c', 63)))
        .collect();
    let labels = Labels::try_from(labels).unwrap();
    let command = Command {
        time_ms: i64::MAX,
        tenant: Some(long('t', 63).parse().unwrap()),
        principal: long('p', 128).parse().unwrap(),
        caller: Caller::Credential(AccessKeyId::from_random([0; 20])),
        request_id: "019a0000-0000-7000-8000-000000000000".parse().unwrap(),
        kind: CommandKind::CreatePod(Box::new(NewPod {
            uid: Uid::from_bytes([255; 16]),
            namespace: long('n', 63).parse().unwrap(),
            name: long('s', 253).parse().unwrap(),
            labels: labels.clone(),
            pull_secrets: vec![long('s', 253).parse().unwrap(); POD_PULL_SECRETS_MAX],
            node_selector: labels,
            containers: 32,
            manifest: long('m', POD_MANIFEST_BYTES_MAX),
        })),
    };
    let bytes = encoded(&command).len();
    assert!(bytes < CLIENT_MESSAGE_BYTES_MAX, "{bytes} bytes");
}
