//! Proptest strategies for keys and records. Names are short and use few letters, so that some are
//! equal and some are prefixes of others.

use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, NodeName, PublicKey, Roles};
use pi_types::docker_config::Summary;
use pi_types::pod::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};
use pi_types::{
    Annotations, Labels, Namespace, PodName, PrincipalName, RequestId, SecretName, SeedId, TenantId, Uid,
};
use proptest::prelude::*;

use crate::pod::{KubeletMeta, MachineMeta, PodMeta};
use crate::response::{Outcome, Reject, SecretMeta};

fn name<T: std::str::FromStr + std::fmt::Debug>(pattern: &'static str) -> impl Strategy<Value = T> {
    pattern.prop_map(|name| name.parse().unwrap_or_else(|_| panic!("a valid name: {name}")))
}

pub(crate) fn tenant() -> impl Strategy<Value = TenantId> {
    name("[ab]{1,3}(-[ab]{1,2})?")
}

pub(crate) fn scope() -> impl Strategy<Value = Option<TenantId>> {
    proptest::option::of(tenant())
}

pub(crate) fn seed_id() -> impl Strategy<Value = SeedId> {
    prop_oneof![1 => Just(SeedId::NONE), 4 => any::<[u8; 16]>().prop_map(SeedId::from_bytes)]
}

pub(crate) fn access_key() -> impl Strategy<Value = AccessKeyId> {
    any::<[u8; 20]>().prop_map(AccessKeyId::from_random)
}

pub(crate) fn credential() -> impl Strategy<Value = CredentialRecord> {
    let grant = prop_oneof![
        (tenant(), 0..=Roles::ALL.bits()).prop_map(|(tenant, bits)| Grant::Tenant {
            tenant,
            roles: Roles::from_bits(bits).expect("a set of roles"),
        }),
        (name("[ab]{1,3}([-.][ab]{1,2})?"), name("[ab]{1,2}"))
            .prop_map(|(node_name, region)| Grant::Kubelet { node_name, region }),
        Just(Grant::Operator),
    ];
    let creator = proptest::option::of(access_key());
    (access_key(), any::<[u8; 32]>(), principal(), grant, any::<(bool, i64)>(), creator).prop_map(
        |(access_key_id, public_key, principal, grant, (disabled, created_ms), creator)| CredentialRecord {
            access_key_id,
            public_key: PublicKey::from_bytes(public_key),
            principal,
            grant,
            disabled,
            created_ms,
            creator,
        },
    )
}

pub(crate) fn principal() -> impl Strategy<Value = PrincipalName> {
    name("[ab]{1,3}(-[ab]{1,2})?")
}

pub(crate) fn place() -> impl Strategy<Value = (TenantId, Namespace, SecretName)> {
    (tenant(), name("[ab]{1,2}"), name("[ab]{1,3}([-.][ab]{1,2})?"))
}

pub(crate) fn uid() -> impl Strategy<Value = Uid> {
    any::<[u8; 16]>().prop_map(Uid::from_bytes)
}

pub(crate) fn request_id() -> impl Strategy<Value = RequestId> {
    any::<[u8; 16]>().prop_map(|mut bytes| {
        bytes[6] = 0x70 | (bytes[6] & 0x0f);
        bytes[8] = 0x80 | (bytes[8] & 0x3f);
        RequestId::from_bytes(&bytes).unwrap()
    })
}

pub(crate) fn secret() -> impl Strategy<Value = SecretMeta> {
    let map = || proptest::collection::btree_map("[a-z]{1,8}", "[a-z0-9]{0,8}", 0..4);
    let summary = (proptest::collection::vec("[a-z.]{1,8}", 0..3), proptest::option::of(1..i64::MAX))
        .prop_map(|(registries, expire_time_ms)| Summary::new(registries, expire_time_ms).unwrap());
    let summary = proptest::option::of(summary);
    (place(), uid(), map(), map(), any::<(u64, u64, i64, i64, u32)>(), summary).prop_map(
        |((_, namespace, name), uid, labels, annotations, numbers, summary)| {
            let (revision, generation, create_time_ms, update_time_ms, payload_bytes) = numbers;
            SecretMeta {
                namespace,
                name,
                uid,
                labels: Labels::from_map(labels).unwrap(),
                annotations: Annotations::from_map(annotations).unwrap(),
                revision,
                generation,
                create_time_ms,
                update_time_ms,
                payload_bytes,
                summary,
            }
        },
    )
}

pub(crate) fn pod_place() -> impl Strategy<Value = (TenantId, Namespace, PodName)> {
    (tenant(), name("[ab]{1,2}"), name("[ab]{1,3}([-.][ab]{1,2})?"))
}

pub(crate) fn node_name() -> impl Strategy<Value = NodeName> {
    name("[ab]{1,3}([-.][ab]{1,2})?")
}

fn few_labels() -> impl Strategy<Value = Labels> {
    proptest::collection::btree_map("[a-z]{1,8}", "[a-z0-9]{0,8}", 0..4)
        .prop_map(|map| Labels::from_map(map).unwrap())
}

fn word() -> impl Strategy<Value = String> {
    "[A-Za-z ]{0,8}"
}

fn status() -> impl Strategy<Value = Status> {
    let phase = prop::sample::select(vec![
        Phase::Pending,
        Phase::Running,
        Phase::Succeeded,
        Phase::Failed,
        Phase::Unknown,
    ]);
    let holds =
        prop::sample::select(vec![ConditionStatus::True, ConditionStatus::False, ConditionStatus::Unknown]);
    let condition = (word(), holds, word(), word(), any::<i64>()).prop_map(
        |(kind, status, reason, message, transition_ms)| Condition {
            kind,
            status,
            reason,
            message,
            transition_ms,
        },
    );
    let container = (word(), word(), word(), word())
        .prop_map(|(name, image_id, reason, message)| ContainerStatus { name, image_id, reason, message });
    let node = proptest::option::of(node_name());
    let conditions = proptest::collection::vec(condition, 0..3);
    (phase, node, word(), word(), conditions, proptest::collection::vec(container, 0..3)).prop_map(
        |(phase, node, reason, message, conditions, containers)| Status {
            phase,
            node,
            reason,
            message,
            conditions,
            containers,
        },
    )
}

pub(crate) fn event() -> impl Strategy<Value = Event> {
    let kind = prop::sample::select(vec![EventKind::Normal, EventKind::Warning]);
    (kind, word(), word(), word(), any::<(i64, i64, u32)>()).prop_map(
        |(kind, reason, message, source, (first_ms, last_ms, count))| Event {
            kind,
            reason,
            message,
            source,
            first_ms,
            last_ms,
            count,
        },
    )
}

pub(crate) fn pod() -> impl Strategy<Value = PodMeta> {
    let pull_secrets = proptest::collection::vec(name("[ab]{1,3}"), 0..3);
    let labels = (few_labels(), few_labels());
    (pod_place(), uid(), labels, pull_secrets, any::<(u32, u32, u64, i64, i64)>(), status()).prop_map(
        |((_, namespace, name), uid, (labels, node_selector), pull_secrets, numbers, status)| {
            let (containers, manifest_bytes, revision, create_time_ms, update_time_ms) = numbers;
            PodMeta {
                namespace,
                name,
                uid,
                labels,
                pull_secrets,
                node_selector,
                containers,
                manifest_bytes,
                revision,
                create_time_ms,
                update_time_ms,
                status,
            }
        },
    )
}

pub(crate) fn machine() -> impl Strategy<Value = MachineMeta> {
    let kubelet =
        (uid(), any::<(String, String, i64)>()).prop_map(|(instance, (place, version, since_ms))| {
            KubeletMeta { instance, place, version, since_ms }
        });
    let later = (proptest::option::of(kubelet), any::<Option<i64>>());
    (node_name(), few_labels(), any::<(u32, u32, i64)>(), later).prop_map(
        |(name, labels, (pods_max, pods, registered_ms), (kubelet, deleted_ms))| MachineMeta {
            name,
            labels,
            pods_max,
            pods,
            registered_ms,
            kubelet,
            deleted_ms,
        },
    )
}

pub(crate) fn outcome() -> impl Strategy<Value = Outcome> {
    let counts = any::<(u32, u32)>();
    prop_oneof![
        Just(Outcome::Blank),
        (secret(), counts).prop_map(|(secret, (used, quota))| Outcome::Created { secret, used, quota }),
        (secret(), any::<bool>()).prop_map(|(secret, changed)| Outcome::Updated { secret, changed }),
        (secret(), counts).prop_map(|(secret, (used, quota))| Outcome::Deleted { secret, used, quota }),
        counts.prop_map(|(used, quota)| Outcome::QuotaSet { used, quota }),
        (uid(), any::<u64>()).prop_map(|(uid, generation)| Outcome::Reseal { uid, generation }),
        (credential(), any::<bool>())
            .prop_map(|(credential, changed)| Outcome::CredentialSet { credential, changed }),
        credential().prop_map(|credential| Outcome::CredentialDeleted { credential }),
        seed_id().prop_map(|active| Outcome::SeedPut { active }),
        Just(Outcome::SeedRetired),
        Just(Outcome::Resealed),
        Just(Outcome::AuditHeadSet),
        seed_id().prop_map(|active| Outcome::SealAgain { active }),
        (pod(), counts).prop_map(|(pod, (used, quota))| Outcome::PodCreated { pod, used, quota }),
        (pod(), counts).prop_map(|(pod, (used, quota))| Outcome::PodDeleted { pod, used, quota }),
        (pod(), any::<bool>()).prop_map(|(pod, changed)| Outcome::PodSet { pod, changed }),
        (machine(), any::<bool>()).prop_map(|(machine, changed)| Outcome::MachineSet { machine, changed }),
        machine().prop_map(|machine| Outcome::MachineDeleted { machine }),
        any::<u64>().prop_map(|node_id| Outcome::NodeReserved { node_id }),
        any::<u32>().prop_map(|format| Outcome::FormatRaised { format }),
        reject().prop_map(Outcome::Rejected),
        security_reject().prop_map(Outcome::Rejected),
    ]
}

fn reject() -> impl Strategy<Value = Reject> {
    prop_oneof![
        Just(Reject::AlreadyExists),
        Just(Reject::NotFound),
        any::<(u32, u32)>().prop_map(|(used, quota)| Reject::QuotaExceeded { used, quota }),
        any::<u32>().prop_map(|bytes| Reject::PayloadTooLarge { bytes }),
        (uid(), any::<u64>()).prop_map(|(uid, revision)| Reject::PreconditionFailed { uid, revision }),
        any::<i64>().prop_map(|age_ms| Reject::RequestTooOld { age_ms }),
        any::<i64>().prop_map(|age_ms| Reject::RequestLate { age_ms }),
        any::<i64>().prop_map(|ahead_ms| Reject::RequestFromFuture { ahead_ms }),
        Just(Reject::RequestReused),
        Just(Reject::RequestTableFull),
        any::<(String, String)>().prop_map(|(field, reason)| Reject::Invalid { field, reason }),
    ]
}

fn security_reject() -> impl Strategy<Value = Reject> {
    prop_oneof![
        Just(Reject::CallerUnknown),
        Just(Reject::CallerDisabled),
        Just(Reject::NotPermitted),
        Just(Reject::CredentialExists),
        Just(Reject::CredentialNotFound),
        Just(Reject::CredentialWasDeleted),
        any::<u32>().prop_map(|limit| Reject::CredentialsFull { limit }),
        any::<u32>().prop_map(|limit| Reject::TenantCredentialsFull { limit }),
        any::<u32>().prop_map(|limit| Reject::SeedsFull { limit }),
        Just(Reject::SeedNotFound),
        seed_id().prop_map(|active| Reject::SeedMoved { active }),
        any::<(u64, bool)>().prop_map(|(payloads, active)| Reject::SeedInUse { payloads, active }),
        Just(Reject::ResealMissed),
        any::<u64>().prop_map(|sequence| Reject::AuditHeadNotAhead { sequence }),
        any::<u32>().prop_map(|limit| Reject::AuditHeadsFull { limit }),
        Just(Reject::PodExists),
        Just(Reject::PodNotFound),
        any::<(u32, u32)>().prop_map(|(used, quota)| Reject::PodQuotaExceeded { used, quota }),
        Just(Reject::NotPlaced),
        any::<u32>().prop_map(|limit| Reject::MachinesFull { limit }),
        Just(Reject::MachineTaken),
        Just(Reject::MachineNotFound),
    ]
}
