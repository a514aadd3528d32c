//! Compares the state machine with a naive model over more than 100,000 random commands. Also
//! checks that answers and bytes do not depend on how entries are grouped into transactions.
//!
//! On failure, proptest prints the seed and shrinks the history.

mod naive;

use std::collections::BTreeMap;

use naive::Model;
use pi_state::memory::MemoryState;
use pi_state::query::{self, AuditHead, CredentialsQuery, ListQuery, PodListQuery, TooOld};
use pi_state::{
    Applied, CLOCKS_MAY_GO_BACK, Cache, Caller, Command, CommandKind, Header, NewCredential, NewKubelet,
    NewPod, Outcome, Placement, PodReport, Response, SealedPayload, Txn, WrappedSeed, check,
};
use pi_types::credential::{Grant, PublicKey, Role, Roles};
use pi_types::docker_config::Summary;
use pi_types::pod::{Condition, ConditionStatus, Event, EventKind, Phase, Status};
use pi_types::{
    Annotations, Labels, Namespace, PodName, PrincipalName, SecretName, SeedId, Selector, TenantId, Uid,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::{EPOCH_MS, access_key, labels, parse, payload, seed_id, uid};

const HISTORIES: u32 = 110;
const COMMANDS: usize = 1_000;

/// Random choices that [`command_of`] turns into a command for the current state.
#[derive(Clone, Debug)]
struct Step {
    tenant: u8,
    principal: u8,
    namespace: u8,
    name: u8,
    method: Method,
    /// How far the proposer's clock moves, usually forward.
    clock_ms: i64,
    request: Request,
    labels: Option<u8>,
    annotations: Option<u8>,
    /// Whether the payload is sealed for the correct generation, and its size.
    payload: Option<(bool, u32)>,
    /// Whether the precondition holds, if there is one.
    expect_uid: Option<bool>,
    expect_revision: Option<bool>,
    quota: u32,
    caller: By,
    /// The credential that the command changes.
    credential: u8,
    /// The seed to change or seal with; `None` for the active seed.
    seed: Option<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    Create,
    Update,
    Delete,
    SetQuota,
    PutCredential,
    Disable,
    Enable,
    SetRoles,
    DeleteCredential,
    PutSeed,
    RetireSeed,
    Reseal,
    AuditHead,
    ReserveNode,
    RaiseFormat,
    CreatePod,
    DeletePod,
    BindPod,
    PendPod,
    LosePod,
    SetPodStatus,
    ReleasePod,
    RegisterMachine,
    DeleteMachine,
}

#[derive(Clone, Copy, Debug)]
enum By {
    Insecure,
    Node,
    Credential(u8),
}

/// Which request id a step has.
#[derive(Clone, Copy, Debug)]
enum Request {
    /// A new id, with this offset in ms from the proposer's clock.
    New(i64),
    /// The id from this many steps ago.
    Again(usize),
    /// The whole command from this many steps ago.
    Retry(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let method = prop_oneof![
        5 => Just(Method::Create),
        4 => Just(Method::Update),
        3 => Just(Method::Delete),
        1 => Just(Method::SetQuota),
        1 => Just(Method::PutCredential),
        1 => prop::sample::select(vec![
            Method::Disable,
            Method::Enable,
            Method::Enable,
            Method::SetRoles,
            Method::DeleteCredential,
            Method::RetireSeed,
            Method::AuditHead,
            Method::ReserveNode,
            Method::RaiseFormat,
        ]),
        3 => Just(Method::CreatePod),
        4 => prop::sample::select(vec![
            Method::DeletePod,
            Method::BindPod,
            Method::BindPod,
            Method::PendPod,
            Method::LosePod,
            Method::SetPodStatus,
            Method::SetPodStatus,
            Method::ReleasePod,
            Method::RegisterMachine,
            Method::RegisterMachine,
            Method::DeleteMachine,
        ]),
        1 => Just(Method::Reseal),
        // New seeds are rare, because each makes all existing payloads outdated.
        1 => prop_oneof![3 => Just(Method::Reseal), 1 => Just(Method::PutSeed)],
    ];
    let caller = prop_oneof![
        6 => Just(By::Insecure),
        2 => Just(By::Node),
        6 => (0..8_u8).prop_map(By::Credential),
    ];
    let request = prop_oneof![
        12 => Just(Request::New(0)),
        2 => (-700_000..100_000_i64).prop_map(Request::New),
        1 => prop::sample::select(vec![-600_001, -600_000, 60_000, 60_001]).prop_map(Request::New),
        1 => (1..40_usize).prop_map(Request::Again),
        2 => (1..40_usize).prop_map(Request::Retry),
    ];
    let clock = prop_oneof![
        20 => 0..2_000_i64,
        4 => -5_000..5_000_i64,
        1 => 0..400_000_i64,
    ];
    let payload = proptest::option::of((
        prop::bool::weighted(0.9),
        prop_oneof![8 => 1..64_u32, 1 => 4_000..=4_096_u32, 1 => 4_097..5_000_u32],
    ));
    let expect = || proptest::option::weighted(0.2, prop::bool::weighted(0.7));
    // Mostly one tenant, so that its feed overflows.
    let tenant = prop_oneof![6 => Just(0_u8), 1 => Just(1), 1 => Just(2)];
    let place = (tenant, 0..2_u8, 0..2_u8, 0..7_u8);
    (
        place,
        method,
        clock,
        request,
        (proptest::option::of(0..3_u8), proptest::option::weighted(0.3, 0..2_u8)),
        payload,
        (expect(), expect()),
        prop_oneof![6 => 0..12_u32, 1 => 999_990..1_000_010_u32],
        (caller, 0..8_u8, proptest::option::weighted(0.2, 0..4_u8)),
    )
        .prop_map(
            |(place, method, clock_ms, request, (labels, annotations), payload, expect, quota, security)| {
                Step {
                    tenant: place.0,
                    principal: place.1,
                    namespace: place.2,
                    name: place.3,
                    method,
                    clock_ms,
                    request,
                    labels,
                    annotations,
                    payload,
                    expect_uid: expect.0,
                    expect_revision: expect.1,
                    quota,
                    caller: security.0,
                    credential: security.1,
                    seed: security.2,
                }
            },
        )
}

fn labels_of(number: u8) -> Labels {
    match number {
        0 => Labels::default(),
        1 => labels(&[("app", "shop")]),
        _ => labels(&[("app", "bank"), ("tier", "web")]),
    }
}

fn annotations_of(number: u8) -> Annotations {
    let map: BTreeMap<String, String> =
        if number == 0 { BTreeMap::new() } else { [("note".to_owned(), "seen".to_owned())].into() };
    Annotations::from_map(map).expect("valid annotations")
}

fn summary_of(at: usize) -> Summary {
    let registries = (0..at % 4).map(|number| format!("r{number}.example.com")).collect();
    Summary::new(registries, (!at.is_multiple_of(5)).then_some(EPOCH_MS + at as i64))
        .expect("a valid summary")
}

/// Turns steps into commands against the model as it is at each step.
fn command_of(step: &Step, at: usize, clock_ms: i64, model: &mut Model, before: &[Command]) -> Command {
    let earlier = |ago: usize| at.checked_sub(ago).map(|at| &before[at]);
    if let Request::Retry(ago) = step.request
        && let Some(command) = earlier(ago)
    {
        return Command { time_ms: clock_ms, ..command.clone() };
    }
    let new = |beside_ms: i64| crate::support::request_id(clock_ms + beside_ms, at as u64);
    let request_id = match step.request {
        Request::New(beside_ms) => new(beside_ms),
        Request::Again(ago) | Request::Retry(ago) => earlier(ago).map_or_else(|| new(0), |c| c.request_id),
    };
    let tenant: TenantId = parse(["acme", "acme-2", "zeta"][usize::from(step.tenant)]);
    let principal: PrincipalName = parse(["alice", "alice-2"][usize::from(step.principal)]);
    let namespace: Namespace = parse(["default", "prod"][usize::from(step.namespace)]);
    let name: SecretName = parse(["a", "ab", "a-b", "a.b", "b", "c", "d"][usize::from(step.name)]);
    let present = model.tenant(tenant.as_str()).secrets.get(&(namespace.clone(), name.clone()));
    let (present_uid, generation, revision) =
        present.map_or((uid(0), 0, 0), |(secret, _)| (secret.uid, secret.generation, secret.revision));
    let present_sealed = present.map(|(_, sealed)| sealed.clone());
    let active = model.active_seed.unwrap_or(SeedId::NONE);
    let seed_id = step.seed.map_or(active, seed_id);
    let (caller, principal) = caller_of(step, principal);
    let expect_uid = step.expect_uid.map(|right| if right { present_uid } else { uid(u64::MAX) });
    let expect_revision = step.expect_revision.map(|right| if right { revision } else { revision + 1 });
    let sealed = |uid, generation, bytes: u32| SealedPayload {
        seed_id,
        // Older proposers send no summary.
        summary: (!at.is_multiple_of(3)).then(|| summary_of(at)),
        ..payload(uid, generation, bytes, bytes as usize + 28)
    };
    let kind = match step.method {
        Method::Create => {
            let (_, bytes) = step.payload.unwrap_or((true, 10));
            CommandKind::CreateSecret {
                namespace,
                name,
                labels: labels_of(step.labels.unwrap_or(0)),
                annotations: annotations_of(step.annotations.unwrap_or(0)),
                payload: sealed(uid(at as u64 + 1), 1, bytes),
            }
        }
        Method::Update => CommandKind::UpdateSecret {
            namespace,
            name,
            payload: step.payload.map(|(right, bytes)| {
                let next = if right { generation + 1 } else { generation };
                sealed(present_uid, next, bytes)
            }),
            // A third of the updates without a payload claim that it equals the stored one.
            equal_to: (step.payload.is_none() && at.is_multiple_of(3))
                .then_some((present_uid, generation.saturating_sub(u64::from(at.is_multiple_of(2))))),
            labels: step.labels.map(labels_of),
            annotations: step.annotations.map(annotations_of),
            expect_uid,
            expect_revision,
        },
        Method::Delete => CommandKind::DeleteSecret { namespace, name, expect_uid, expect_revision },
        Method::SetQuota => CommandKind::SetQuota {
            secrets_max: (step.labels != Some(0)).then_some(step.quota),
            // Usually small enough to be reached, and sometimes above the limit.
            pods_max: step.labels.map(|_| if step.quota > 12 { step.quota } else { 2 * step.quota }),
        },
        Method::Reseal => {
            let present = present_sealed.unwrap_or_else(|| payload(uid(1), 1, 10, 38));
            let expect_seed = if step.expect_uid == Some(false) { SeedId::NONE } else { present.seed_id };
            let again = sealed(present.uid, present.generation, present.plaintext_bytes);
            CommandKind::Reseal { namespace, name, expect_seed, payload: again }
        }
        Method::CreatePod
        | Method::DeletePod
        | Method::BindPod
        | Method::PendPod
        | Method::LosePod
        | Method::ReleasePod
        | Method::SetPodStatus => {
            pods_kind(step, at, clock_ms, namespace, &name, model.tenant(tenant.as_str()))
        }
        method => region_wide_kind(method, step, active),
    };
    let (caller, principal) = match kind {
        // Usually choose a caller that has the permission.
        CommandKind::PlacePod { .. } if !step.quota.is_multiple_of(8) => (Caller::Node, principal),
        CommandKind::SetPodStatus { .. } | CommandKind::RegisterMachine { .. }
            if !step.quota.is_multiple_of(4) =>
        {
            (Caller::Credential(access_key(7)), grant_of(7).1)
        }
        _ => (caller, principal),
    };
    let region = matches!(
        kind,
        CommandKind::PutCredential(_)
            | CommandKind::SetCredentialDisabled { .. }
            | CommandKind::SetCredentialRoles { .. }
            | CommandKind::DeleteCredential { .. }
            | CommandKind::PutSeed { .. }
            | CommandKind::RetireSeed { .. }
            | CommandKind::AuditHead { .. }
            | CommandKind::RegisterMachine { .. }
            | CommandKind::DeleteMachine { .. }
            | CommandKind::ReserveNode { .. }
            | CommandKind::RaiseFormat { .. }
    );
    let tenant = (!region).then_some(tenant);
    Command { time_ms: clock_ms, tenant, principal, caller, request_id, kind }
}

/// A command about a pod of the step's name.
fn pods_kind(
    step: &Step,
    at: usize,
    clock_ms: i64,
    namespace: Namespace,
    name: &SecretName,
    tenant: &naive::Tenant,
) -> CommandKind {
    let name: PodName = parse(name.as_str());
    let present = tenant.pods.get(&namespace, &name).map_or(uid(0), |pod| pod.uid);
    let wanted = if step.expect_uid == Some(false) { uid(u64::MAX) } else { present };
    let node = parse(if step.principal == 0 { "m1" } else { "m2" });
    let message = ["a", "b"][usize::from(step.labels == Some(1))].to_owned();
    match step.method {
        Method::CreatePod => CommandKind::CreatePod(Box::new(NewPod {
            uid: uid(at as u64 + 1),
            namespace,
            name,
            labels: labels_of(step.labels.unwrap_or(0)),
            pull_secrets: vec![parse("s1")],
            node_selector: labels_of(u8::from(step.annotations == Some(1))),
            containers: 1 + step.quota % 33,
            manifest: "x".repeat(step.payload.map_or(10, |(_, bytes)| bytes as usize)),
        })),
        Method::DeletePod => {
            let expect_uid = step.expect_uid.map(|_| wanted);
            CommandKind::DeletePod { namespace, name, expect_uid }
        }
        Method::SetPodStatus => {
            let condition = |kind: &str, holds: bool| Condition {
                kind: kind.to_owned(),
                status: if holds { ConditionStatus::True } else { ConditionStatus::False },
                reason: message.clone(),
                message: String::new(),
                transition_ms: -7,
            };
            let event = Event {
                kind: EventKind::Warning,
                reason: format!("E{}", step.quota % 20),
                message: message.clone(),
                source: "kubelet".to_owned(),
                first_ms: clock_ms,
                last_ms: clock_ms,
                count: 1,
            };
            let status = Status {
                phase: if step.payload.is_some() { Phase::Running } else { Phase::Pending },
                node: None,
                reason: message.clone(),
                message: message.clone(),
                conditions: vec![
                    condition("PodScheduled", false),
                    condition("Ready", step.annotations.is_some()),
                ],
                containers: Vec::new(),
            };
            let events = if step.quota.is_multiple_of(3) { Vec::new() } else { vec![event] };
            let report = Box::new(PodReport { instance: instance_of(step), status, events });
            CommandKind::SetPodStatus { namespace, name, uid: wanted, report }
        }
        method => {
            let placement = match method {
                Method::BindPod => Placement::Bind(node),
                Method::PendPod => Placement::Pending(message),
                Method::ReleasePod => Placement::Released(node),
                _ => Placement::Lost(node),
            };
            CommandKind::PlacePod { namespace, name, uid: wanted, placement }
        }
    }
}

/// One of two kubelet instances, or `None` for an older kubelet.
fn instance_of(step: &Step) -> Option<Uid> {
    (!step.quota.is_multiple_of(5)).then(|| uid(u64::from(step.quota % 5 == 1)))
}

/// The grant and principal of credential `number`.
fn grant_of(number: u8) -> (Grant, PrincipalName) {
    let tenant = |tenant: &str, roles| Grant::Tenant { tenant: parse(tenant), roles };
    let (grant, principal) = match number {
        0 => (tenant("acme", Roles::ALL), "alice"),
        1 => (tenant("acme", Roles::NONE.with(Role::Writer)), "alice-2"),
        2 => (tenant("acme", Roles::NONE.with(Role::MetadataReader)), "alice"),
        3 => (tenant("zeta", Roles::NONE.with(Role::Admin)), "alice-2"),
        4 => (tenant("acme", Roles::NONE), "alice"),
        5 | 6 => (Grant::Operator, "alice"),
        _ => (Grant::Kubelet { node_name: parse("m1"), region: parse("here") }, "alice"),
    };
    (grant, parse(principal))
}

/// The step's caller, usually with the principal that matches its credential.
fn caller_of(step: &Step, principal: PrincipalName) -> (Caller, PrincipalName) {
    match step.caller {
        By::Insecure => (Caller::Insecure, principal),
        By::Node => (Caller::Node, principal),
        By::Credential(number) => {
            let own = grant_of(number).1;
            let principal = if step.expect_revision == Some(false) { principal } else { own };
            (Caller::Credential(access_key(number.into())), principal)
        }
    }
}

/// A region-wide command.
fn region_wide_kind(method: Method, step: &Step, active: SeedId) -> CommandKind {
    let access_key_id = access_key(step.credential.into());
    // The model does not cover the invalid id `SeedId::NONE`.
    let seed_id = seed_id(step.seed.unwrap_or(1).max(1));
    match method {
        Method::PutCredential => {
            let (grant, principal) = grant_of(step.credential);
            let public_key = PublicKey::from_bytes([u8::from(step.labels == Some(2)); 32]);
            CommandKind::PutCredential(NewCredential { access_key_id, public_key, principal, grant })
        }
        Method::Disable => CommandKind::SetCredentialDisabled { access_key_id, disabled: true },
        Method::Enable => CommandKind::SetCredentialDisabled { access_key_id, disabled: false },
        Method::SetRoles => {
            let roles = Roles::from_bits((step.quota % 16) as u8).expect("four bits");
            CommandKind::SetCredentialRoles { access_key_id, roles }
        }
        Method::DeleteCredential => CommandKind::DeleteCredential { access_key_id },
        Method::PutSeed => CommandKind::PutSeed {
            seed_id,
            wrapped: WrappedSeed(vec![step.name; 1 + usize::from(step.namespace)]),
            expect_active: if step.expect_uid == Some(false) { SeedId::NONE } else { active },
        },
        Method::RetireSeed => CommandKind::RetireSeed { seed_id },
        Method::ReserveNode => CommandKind::ReserveNode { above: step.quota.into() },
        // `clocks.rs` covers the time rules of newer formats.
        Method::RaiseFormat => CommandKind::RaiseFormat { format: step.quota % CLOCKS_MAY_GO_BACK },
        Method::RegisterMachine => CommandKind::RegisterMachine {
            node_name: parse(if step.namespace == 0 { "m1" } else { "m2" }),
            labels: labels_of(step.labels.unwrap_or(1)),
            pods_max: if step.quota > 20 { 10_001 } else { step.quota },
            kubelet: instance_of(step).map(|instance| NewKubelet {
                instance,
                place: "host".to_owned(),
                version: step.name.to_string(),
                instead_of: step.annotations.map(|run| uid(run.into())),
            }),
        },
        Method::DeleteMachine => {
            CommandKind::DeleteMachine { node_name: parse(if step.namespace == 0 { "m1" } else { "m2" }) }
        }
        _ => CommandKind::AuditHead {
            node_id: 1 + u64::from(step.namespace),
            sequence: u64::from(step.quota),
            hash: [step.name; 32],
        },
    }
}

/// Applies commands from index `first` in one transaction, and updates `cache`.
fn transact(
    state: &mut MemoryState,
    cache: &mut Cache,
    first: u64,
    commands: &[Command],
) -> (Vec<Response>, Applied) {
    let mut txn = Txn::begin_with(state, std::mem::take(cache)).expect("a readable state");
    let responses = commands.iter().zip(first..).map(|(command, index)| txn.apply(index, command));
    let responses = responses.collect::<Result<_, _>>().expect("commands are refused, never failed");
    let mut applied = txn.finish().expect("a readable state");
    state.apply_ops(&applied.ops);
    *cache = std::mem::take(&mut applied.cache);
    (responses, applied)
}

/// Compares the result of every query with the model.
fn assert_same(state: &MemoryState, model: &Model) {
    let census = check::check(state).expect("a state that holds its invariants");
    let header = Header::read(state).expect("a header");
    assert_eq!((header.revision, header.log_time_ms), (model.revision, model.time_ms));
    assert_eq!(header.log_format, model.log_format);
    let mut secrets = 0;
    assert_same_security(state, model);
    for (id, tenant) in &model.tenants {
        assert_same_requests(state, model, id, tenant);
        if id.is_empty() {
            continue;
        }
        let id: TenantId = parse(id);
        let selector = Selector::default();
        let query =
            ListQuery { tenant: &id, namespace: None, selector: &selector, after: None, limit: 1_000 };
        let (listed, more) = query::list(state, &query).expect("a list");
        let expected: Vec<_> = tenant.secrets.values().map(|(secret, _)| secret.clone()).collect();
        assert_eq!((listed, more), (expected, false));
        for (secret, sealed) in tenant.secrets.values() {
            let found = query::payload(state, &id, &secret.namespace, &secret.name).expect("a payload");
            let (found, found_sealed) = found.expect("a payload");
            assert_eq!(found, *secret);
            assert_eq!(
                (found_sealed.sealed, found_sealed.seed_id, found_sealed.plaintext_bytes),
                (sealed.sealed.clone(), sealed.seed_id, sealed.plaintext_bytes)
            );
        }
        let usage = query::usage(state, &id).expect("usage");
        assert_eq!((usage.used as usize, usage.quota), (tenant.secrets.len(), tenant.quota()));
        for after in [0, tenant.forgotten, tenant.forgotten + 1, model.revision / 2, model.revision] {
            let expected = if after < tenant.forgotten {
                Err(TooOld { oldest: tenant.forgotten })
            } else {
                Ok(tenant.feed.iter().filter(|change| change.revision > after).cloned().collect())
            };
            assert_eq!(query::changes(state, &id, after, 1_000).expect("a feed"), expected);
        }
        secrets += tenant.secrets.len() as u64;
    }
    assert_eq!(census.secrets, secrets);
    assert_same_pods(state, model, census);
    assert_same_totals(state, model);
    assert_same_expiries(state, model);
}

fn assert_same_expiries(state: &MemoryState, model: &Model) {
    for after in [0, model.revision / 2, model.revision] {
        let expected = model.tenants.iter().filter_map(|(id, tenant)| {
            let revision = tenant.feed.back()?.revision;
            let expiries = tenant.secrets.values().filter_map(|(secret, _)| {
                let expire_time_ms = secret.summary.as_ref()?.expire_time_ms()?;
                Some(query::SecretExpiry { since_ms: secret.update_time_ms, expire_time_ms })
            });
            let tenant = id.parse().expect("a tenant has a feed");
            (revision > after).then(|| query::TenantExpiries {
                tenant,
                revision,
                expiries: expiries.collect(),
            })
        });
        assert_eq!(query::expiries(state, after).expect("expiries"), expected.collect::<Vec<_>>());
    }
}

fn assert_same_totals(state: &MemoryState, model: &Model) {
    let mut totals = query::Totals::default();
    for (_, tenant) in model.tenants.iter().filter(|(id, _)| !id.is_empty()) {
        let (secrets, pods) = (tenant.secrets.len() as u64, tenant.pods.all().count() as u64);
        totals.tenants += u64::from(secrets + pods > 0);
        totals.secrets += secrets;
        totals.pods += pods;
        totals.full_of_secrets += u64::from(secrets > 0 && secrets >= tenant.quota().into());
        totals.full_of_pods += u64::from(pods > 0 && pods >= tenant.pods_quota.unwrap_or(20).into());
    }
    assert_eq!(query::totals(state).expect("totals"), totals);
}

fn assert_same_pods(state: &MemoryState, model: &Model, census: check::Census) {
    let machines = query::machines(state, None, 100).expect("machines");
    assert_eq!(machines, model.machines().collect::<Vec<_>>());
    for machine in &machines {
        let bound = query::pods_of_machine(state, &machine.name, None).expect("bound pods");
        let found: BTreeMap<_, _> = bound.into_iter().map(|it| (it.place, it.pod)).collect();
        assert_eq!(found, model.pods_of(&machine.name));
    }
    let mut pods = 0;
    for (id, tenant) in model.tenants.iter().filter(|(id, _)| !id.is_empty()) {
        let id: TenantId = parse(id);
        let selector = Selector::default();
        let query =
            PodListQuery { tenant: &id, namespace: None, selector: &selector, after: None, limit: 1_000 };
        let (listed, more) = query::list_pods(state, &query).expect("a list");
        assert_eq!((listed, more), (tenant.pods.all().cloned().collect(), false));
        for pod in tenant.pods.all() {
            let events = query::pod_events(state, &id, pod).expect("events");
            assert_eq!(events, tenant.pods.events(pod));
            let manifest = query::pod_manifest(state, &id, pod).expect("a manifest");
            assert_eq!(manifest.len(), pod.manifest_bytes as usize);
            pods += 1;
        }
        for after in [0, tenant.pods.forgotten, model.revision / 2, model.revision] {
            let expected = if after < tenant.pods.forgotten {
                Err(TooOld { oldest: tenant.pods.forgotten })
            } else {
                Ok(tenant.pods.feed.iter().filter(|change| change.revision > after).cloned().collect())
            };
            assert_eq!(query::pod_changes(state, &id, after, 1_000).expect("a feed"), expected);
        }
    }
    let waiting = query::unbound_pods(state, None, 1_000).expect("unbound pods");
    assert!(waiting.iter().all(|it| it.pod.status.node.is_none()));
    assert_eq!((census.pods, census.machines), (pods, machines.len() as u64));
    let bound: u32 = machines.iter().map(|it| it.pods).sum();
    assert_eq!(waiting.len() as u64 + u64::from(bound), pods);
}

fn assert_same_requests(state: &MemoryState, model: &Model, id: &str, tenant: &naive::Tenant) {
    let id: Option<TenantId> = (!id.is_empty()).then(|| parse(id));
    for ((request_id, principal), (_, answer)) in &tenant.requests {
        let stored = query::stored_response(state, id.as_ref(), &parse(principal), request_id);
        match stored.expect("an answer") {
            Some(stored) => assert_eq!(stored, Response { replayed: true, ..answer.clone() }),
            None => assert!(model.time_ms - request_id.time_ms() > 600_000, "nothing young is evicted"),
        }
    }
}

fn assert_same_security(state: &MemoryState, model: &Model) {
    let query = CredentialsQuery { tenant: None, after: None, limit: 1_000 };
    let (listed, more) = query::credentials(state, &query).expect("credentials");
    assert_eq!((listed, more), (model.credentials.values().cloned().collect(), false));
    let acme: TenantId = parse("acme");
    let of_acme = |grant: &Grant| matches!(grant, Grant::Tenant { tenant, .. } if *tenant == acme);
    let query = CredentialsQuery { tenant: Some(&acme), ..query };
    let (listed, _) = query::credentials(state, &query).expect("credentials");
    let expected: Vec<_> = model.credentials.values().filter(|c| of_acme(&c.grant)).cloned().collect();
    assert_eq!(listed, expected);
    let seeds = query::seeds(state).expect("seeds");
    assert_eq!((seeds.active, seeds.unsealed), (model.active_seed, model.uses(SeedId::NONE)));
    let found: Vec<_> =
        seeds.seeds.into_iter().map(|s| (s.id, s.wrapped.0, s.created_ms, s.payloads)).collect();
    let expected: Vec<_> =
        model.seeds.iter().map(|(id, (w, at_ms))| (*id, w.clone(), *at_ms, model.uses(*id))).collect();
    assert_eq!(found, expected);
    let heads = query::audit_heads(state).expect("heads");
    let expected = model.heads.iter().map(|(node_id, (sequence, hash, time_ms))| AuditHead {
        node_id: *node_id,
        sequence: *sequence,
        hash: *hash,
        time_ms: *time_ms,
    });
    assert_eq!(heads, expected.collect::<Vec<_>>());
    let ids = query::node_ids(state).expect("ids");
    assert_eq!(ids.highest, model.nodes.last().copied().unwrap_or(0));
    assert!(model.nodes.ends_with(&ids.reserved) && ids.reserved.len() == model.nodes.len().min(64));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: HISTORIES, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn answers_and_state_are_those_of_the_model(
        steps in vec(step(), COMMANDS),
        cuts in vec(1..60_usize, COMMANDS),
    ) {
        let mut model = Model::default();
        let mut single = MemoryState::new();
        let mut commands: Vec<Command> = Vec::new();
        let mut answers = Vec::new();
        let mut clock_ms = EPOCH_MS;
        for (at, step) in steps.iter().enumerate() {
            clock_ms += step.clock_ms;
            let command = command_of(step, at, clock_ms, &mut model, &commands);
            let index = at as u64 + 1;
            let expected = model.apply(index, &command);
            // An empty cache, as if the node restarted before each entry.
            let mut cold = Cache::default();
            let (responses, applied) =
                transact(&mut single, &mut cold, index, std::slice::from_ref(&command));
            prop_assert_eq!(&responses[0], &expected, "entry {}: {:?}", index, command);
            let tenant = command.tenant.as_ref().map_or("", TenantId::as_str);
            let now = model.tenant(tenant);
            let changed = now.feed.back().is_some_and(|c| c.revision == index)
                || now.pods.feed.back().is_some_and(|c| c.revision == index);
            prop_assert!(applied.pods_changed || applied.machines.is_empty());
            prop_assert_eq!(applied.touched.len(), usize::from(changed));
            let credential_changed = !expected.replayed
                && matches!(
                    expected.outcome,
                    Outcome::CredentialSet { changed: true, .. } | Outcome::CredentialDeleted { .. }
                );
            prop_assert_eq!(applied.credentials.len(), usize::from(credential_changed));
            if at % 100 == 0 {
                assert_same(&single, &model);
            }
            answers.push(expected);
            commands.push(command);
        }
        assert_same(&single, &model);

        // Two more replicas apply the log in other batches, and keep their caches.
        for mut cuts in [cuts.into_iter().collect::<Vec<_>>(), vec![commands.len()]] {
            let (mut batched, mut cache) = (MemoryState::new(), Cache::default());
            let mut batched_answers = Vec::new();
            let mut done = 0;
            while done < commands.len() {
                let end = commands.len().min(done + cuts.pop().expect("enough cuts"));
                let (responses, ..) =
                    transact(&mut batched, &mut cache, done as u64 + 1, &commands[done..end]);
                batched_answers.extend(responses);
                done = end;
            }
            prop_assert!(batched == single, "the same bytes, digest and all");
            prop_assert!(batched_answers == answers, "the same answers");
        }
    }
}
