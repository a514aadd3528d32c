//! Generates the random sequences of steps (*histories*) on which the model test compares the state
//! machine with a reference model. `step.rs` explains the steps. Names come from small sets, so
//! that steps collide. The weights make most commands succeed, and `coverage.rs` fails if they make
//! a required case unreachable.

use pi_state::CLOCKS_MAY_GO_BACK;
use pi_types::credential::{Role, Roles};
use pi_types::docker_config::PERSONAL_LOGINS;
use pi_types::pod::Phase;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::step::{
    Clock, Contents, Decision, Entry, Guess, History, Holder, Kubelet, MACHINES, Name, PRINCIPALS, Pairs,
    Path, Payload, PayloadUpdate, Report, Request, Seed, Sender, Step,
};
use super::{COMMANDS_PER_HISTORY, NEWEST_FORMAT};

const MINUTE_MS: i64 = 60_000;
const SEEDS: u8 = 3;
const LABELS: &[Pairs] = &[&[], &[("app", "shop")], &[("app", "bank"), ("tier", "web")]];
const ANNOTATIONS: &[Pairs] = &[
    &[],
    &[("note", "seen")],
    &[(PERSONAL_LOGINS, "a.io")],
    &[("note", "seen"), (PERSONAL_LOGINS, "b.io,a.io")],
];
const MESSAGES: &[Name] = &["a", "b"];

/// The relative weights of the kinds of steps and of callers in one run. In the fields, `history`
/// means the feature that keeps earlier payloads for rollbacks.
#[derive(Clone, Copy, Debug)]
struct Mix {
    starts_with_history: bool,
    secrets: u32,
    history: u32,
    pods: u32,
    placements: u32,
    credentials: u32,
    seeds: u32,
    machines: u32,
    /// The weight of callers of the right kind for their command. Arbitrary callers weigh 7.
    intended_senders: u32,
    restricted_senders: u32,
}

const BALANCED: Mix = Mix {
    starts_with_history: false,
    secrets: 40,
    history: 8,
    pods: 10,
    placements: 20,
    credentials: 10,
    seeds: 6,
    machines: 4,
    intended_senders: 10,
    restricted_senders: 0,
};
/// A tenant's *feed* keeps its last 128 changes of secrets or of pods for watches. It overflows
/// only if most steps are such changes.
const MOSTLY_SECRETS: Mix = Mix { secrets: 500, history: 100, intended_senders: 70, ..BALANCED };
const MOSTLY_PODS: Mix = Mix { secrets: 10, pods: 120, placements: 80, intended_senders: 70, ..BALANCED };
/// With few secrets, seeds become unused and can be retired.
const MOSTLY_OPERATIONS: Mix = Mix {
    secrets: 4,
    history: 2,
    pods: 8,
    placements: 45,
    credentials: 20,
    seeds: 25,
    machines: 15,
    intended_senders: 30,
    ..BALANCED
};
/// Older log formats have neither rollbacks nor restricted credentials.
const ROLLBACKS_AND_RESTRICTIONS: Mix = Mix {
    starts_with_history: true,
    secrets: 150,
    history: 100,
    credentials: 60,
    seeds: 15,
    intended_senders: 60,
    restricted_senders: 8,
    ..BALANCED
};
const MIXES: &[Mix] = &[
    BALANCED,
    BALANCED,
    BALANCED,
    MOSTLY_SECRETS,
    MOSTLY_PODS,
    MOSTLY_OPERATIONS,
    MOSTLY_OPERATIONS,
    ROLLBACKS_AND_RESTRICTIONS,
    ROLLBACKS_AND_RESTRICTIONS,
];

pub fn history() -> impl Strategy<Value = History> {
    select(MIXES).no_shrink().prop_flat_map(history_with)
}

fn history_with(mix: Mix) -> impl Strategy<Value = History> {
    let format = if mix.starts_with_history {
        (pi_state::PAYLOAD_HISTORY..=NEWEST_FORMAT).boxed()
    } else {
        prop_oneof![4 => 0..CLOCKS_MAY_GO_BACK, 2 => CLOCKS_MAY_GO_BACK..=NEWEST_FORMAT].boxed()
    };
    // The flag starts as true and shrinks to false, so shrinking removes entries one by one.
    let entries = vec((prop::bool::weighted(1.0), entry(mix).no_shrink()), COMMANDS_PER_HISTORY);
    let batch_sizes = vec(1..60_usize, 32).no_shrink();

    (format.no_shrink(), entries, batch_sizes).prop_map(|(format, entries, batch_sizes)| {
        let entries = entries.into_iter().filter_map(|(is_kept, entry)| is_kept.then_some(entry));
        History { format, entries: entries.collect(), batch_sizes }
    })
}

fn entry(mix: Mix) -> impl Strategy<Value = Entry> {
    let step = prop_oneof![
        mix.secrets => secret_step(),
        mix.history => history_step(),
        mix.pods => pod_step(),
        mix.placements => placement_step(),
        mix.credentials => credential_step(),
        mix.seeds => seed_step(),
        mix.machines => machine_step(),
        4 => region_step(),
    ];
    (step, sender(mix), request(), clock()).prop_map(|(step, sender, request, clock)| Entry {
        step,
        sender,
        request,
        clock,
    })
}

fn secret_step() -> BoxedStrategy<Step> {
    let create = (path(), select(LABELS), select(ANNOTATIONS), payload()).prop_map(
        |(secret, labels, annotations, payload)| Step::CreateSecret { secret, labels, annotations, payload },
    );

    let replace =
        (guess(), payload()).prop_map(|(generation, payload)| PayloadUpdate::Replace { generation, payload });
    let payload = prop_oneof![
        3 => replace,
        2 => Just(PayloadUpdate::Keep),
        1 => guess().prop_map(|generation| PayloadUpdate::Equal { generation }),
    ];
    let labels = option::of(select(LABELS));
    let annotations = option::weighted(0.3, select(ANNOTATIONS));
    let update =
        (path(), payload, labels, annotations, precondition(), precondition(), purge(), changes_only_dates())
            .prop_map(
                |(
                    secret,
                    payload,
                    labels,
                    annotations,
                    expect_uid,
                    expect_revision,
                    purge,
                    changes_only_dates,
                )| Step::UpdateSecret {
                    secret,
                    payload,
                    labels,
                    annotations,
                    expect_uid,
                    expect_revision,
                    purge,
                    changes_only_dates,
                },
            );

    let delete = (path(), precondition(), precondition(), purge()).prop_map(
        |(secret, expect_uid, expect_revision, purge)| Step::DeleteSecret {
            secret,
            expect_uid,
            expect_revision,
            purge,
        },
    );

    // Quotas are often small enough to be reached, and sometimes close to their limit.
    let secrets_max =
        option::weighted(0.8, prop_oneof![2 => 0..12_u32, 4 => 12..20_u32, 1 => 999_990..1_000_010_u32]);
    let pods_max = option::of(prop_oneof![6 => 0..24_u32, 1 => 9_990..10_010_u32]);
    let quota = (tenant(), secrets_max, pods_max)
        .prop_map(|(tenant, secrets_max, pods_max)| Step::SetQuota { tenant, secrets_max, pods_max });

    prop_oneof![10 => create, 12 => update, 5 => delete, 2 => quota].boxed()
}

fn history_step() -> BoxedStrategy<Step> {
    let roll_back =
        (path(), option::of(0..4_usize), precondition(), guess(), guess(), seed(), changes_only_dates())
            .prop_map(|(secret, back, expect_revision, source, generation, seed, changes_only_dates)| {
                Step::RollbackSecret {
                    secret,
                    back,
                    expect_revision,
                    source,
                    generation,
                    seed,
                    changes_only_dates,
                }
            });

    let drop = (path(), 0..3_usize).prop_map(|(secret, back)| Step::DropVersion { secret, back });

    let set = prop::bool::weighted(0.9).prop_map(|enabled| Step::SetHistory { enabled });

    prop_oneof![10 => roll_back, 1 => drop, 2 => set].boxed()
}

fn changes_only_dates() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.4)
}

fn purge() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.1)
}

fn credential_step() -> BoxedStrategy<Step> {
    // No machine can register before its kubelet has a credential.
    let new_holder = prop_oneof![3 => holder(), 1 => machine().prop_map(Holder::Kubelet)];
    let public_key = prop_oneof![9 => Just(0_u8), 1 => Just(1)];
    let put =
        (new_holder, public_key).prop_map(|(holder, public_key)| Step::PutCredential { holder, public_key });

    let apply = (holder(), holder(), any::<bool>())
        .prop_map(|(holder, like, replace)| Step::ApplyCredential { holder, like, replace });

    let disable = (holder(), prop::bool::weighted(0.35), prop::bool::weighted(0.2))
        .prop_map(|(holder, disabled, force)| Step::SetCredentialDisabled { holder, disabled, force });

    let roles = subsequence(Role::ALL.to_vec(), 0..=Role::ALL.len()).prop_map(Roles::from_iter);
    let set_roles = (holder(), roles).prop_map(|(holder, roles)| Step::SetCredentialRoles { holder, roles });

    let delete = (holder(), prop::bool::weighted(0.2))
        .prop_map(|(holder, force)| Step::DeleteCredential { holder, force });

    prop_oneof![6 => put, 2 => apply, 2 => disable, 1 => set_roles, 1 => delete].boxed()
}

fn seed_step() -> BoxedStrategy<Step> {
    let put = (1..=SEEDS, vec(0..7_u8, 1..=2), guess())
        .prop_map(|(seed, wrapped, expect_active)| Step::PutSeed { seed, wrapped, expect_active });

    let retire = (1..=SEEDS).prop_map(|seed| Step::RetireSeed { seed });

    let reseal = (path(), select(&[0_usize, 0, 0, 1, 2]), guess(), seed(), summary()).prop_map(
        |(secret, back, expect_seed, seed, summary)| Step::Reseal {
            secret,
            back,
            expect_seed,
            seed,
            summary,
        },
    );

    prop_oneof![1 => put, 1 => retire, 3 => reseal].boxed()
}

fn pod_step() -> BoxedStrategy<Step> {
    let node_selector = prop_oneof![5 => Just(LABELS[0]), 1 => Just(LABELS[1])];
    let containers = prop_oneof![9 => 1..=32_u32, 1 => 32..=33_u32];
    let manifest_bytes = prop_oneof![4 => 1..64_usize, 1 => 4_000..5_000_usize];
    let create = (path(), select(LABELS), node_selector, containers, manifest_bytes).prop_map(
        |(pod, labels, node_selector, containers, manifest_bytes)| Step::CreatePod {
            pod,
            labels,
            node_selector,
            containers,
            manifest_bytes,
        },
    );

    let delete = (path(), precondition()).prop_map(|(pod, expect_uid)| Step::DeletePod { pod, expect_uid });

    prop_oneof![3 => create, 2 => delete].boxed()
}

fn placement_step() -> BoxedStrategy<Step> {
    let report =
        (path(), guess(), report()).prop_map(|(pod, uid, report)| Step::SetPodStatus { pod, uid, report });

    let decision = prop_oneof![
        3 => machine().prop_map(|machine| Decision::Bind { machine }),
        1 => select(MESSAGES).prop_map(|why| Decision::Pending { why }),
        1 => guess().prop_map(|machine| Decision::Lost { machine }),
        2 => guess().prop_map(|machine| Decision::Released { machine }),
    ];
    let place =
        (path(), guess(), decision).prop_map(|(pod, uid, decision)| Step::PlacePod { pod, uid, decision });

    prop_oneof![3 => report, 5 => place].boxed()
}

fn report() -> impl Strategy<Value = Report> {
    let phase = select(&[Phase::Pending, Phase::Running, Phase::Running, Phase::Succeeded, Phase::Failed]);
    // Some reports have more events than a pod keeps.
    let events = prop_oneof![9 => vec(0..20_u8, 0..3), 1 => vec(0..20_u8, 30)];

    (option::weighted(0.7, instance()), phase, select(MESSAGES), any::<bool>(), events).prop_map(
        |(instance, phase, message, is_ready, events)| Report { instance, phase, message, is_ready, events },
    )
}

fn machine_step() -> BoxedStrategy<Step> {
    let kubelet = (instance(), 0..3_u8, option::of(instance()))
        .prop_map(|(instance, version, instead_of)| Kubelet { instance, version, instead_of });
    let pods_max = prop_oneof![6 => 0..12_u32, 1 => 10_000..=10_001_u32];
    let register = (machine(), select(LABELS), pods_max, option::weighted(0.8, kubelet)).prop_map(
        |(machine, labels, pods_max, kubelet)| Step::RegisterMachine { machine, labels, pods_max, kubelet },
    );

    let delete = machine().prop_map(|machine| Step::DeleteMachine { machine });

    prop_oneof![5 => register, 2 => delete].boxed()
}

fn region_step() -> BoxedStrategy<Step> {
    let number = || prop_oneof![6 => 0..12_u64, 1 => 12..1_000_000_u64];
    let audit_head = (1..=2_u64, number(), 0..2_u8).prop_map(|(node_id, sequence, hash)| Step::AuditHead {
        node_id,
        sequence,
        hash,
    });

    let reserve = number().prop_map(|above| Step::ReserveNode { above });
    let report = (-60_000..60_000_i64).prop_map(|age_ms| Step::ReportBackup { age_ms });

    // Most formats are old ones, so that a history spends time in each.
    let format = prop_oneof![6 => 0..CLOCKS_MAY_GO_BACK, 1 => CLOCKS_MAY_GO_BACK..=NEWEST_FORMAT];
    let raise = format.prop_map(|format| Step::RaiseFormat { format });

    prop_oneof![3 => audit_head, 2 => reserve, 4 => raise, 3 => report].boxed()
}

fn sender(mix: Mix) -> impl Strategy<Value = Sender> {
    let principal = || select(&PRINCIPALS);
    let restricted = Sender::Credential { holder: Holder::Restricted, principal: Guess::Right };
    prop_oneof![
        mix.intended_senders => principal().prop_map(|principal| Sender::Intended { principal }),
        mix.restricted_senders => Just(restricted),
        5 => (holder(), guess()).prop_map(|(holder, principal)| Sender::Credential { holder, principal }),
        1 => principal().prop_map(|principal| Sender::Insecure { principal }),
        1 => principal().prop_map(|principal| Sender::Node { principal }),
    ]
}

fn request() -> impl Strategy<Value = Request> {
    // The region accepts request ids in a *window* from 10 minutes before to 1 minute after its
    // time.
    let window_edges = &[-10 * MINUTE_MS - 1, -10 * MINUTE_MS, MINUTE_MS, MINUTE_MS + 1];
    let new = |ahead_ms| Request::New { ahead_ms };
    // The window covers about 70 entries, so some of these requests are already evicted.
    let entries_ago = || prop_oneof![2 => 1..40_usize, 1 => 40..200_usize];
    prop_oneof![
        14 => Just(new(0)),
        2 => (-12 * MINUTE_MS..2 * MINUTE_MS).prop_map(new),
        1 => select(window_edges).prop_map(new),
        1 => entries_ago().prop_map(|entries_ago| Request::Reuse { entries_ago }),
        2 => entries_ago().prop_map(|entries_ago| Request::Retry { entries_ago }),
    ]
}

fn clock() -> impl Strategy<Value = Clock> {
    let advance = |ms| Clock::Advance { ms };
    let skew = (-15 * MINUTE_MS..40 * MINUTE_MS, 1..100_usize)
        .prop_map(|(ahead_ms, entries)| Clock::Skew { ahead_ms, entries });
    prop_oneof![
        2_400 => (0..2_000_i64).prop_map(advance),
        480 => (-5_000..5_000_i64).prop_map(advance),
        120 => (0..400_000_i64).prop_map(advance),
        10 => skew,
        // Earlier payloads expire.
        1 => Just(advance(7 * 24 * 60 * MINUTE_MS)),
    ]
}

/// Mostly one tenant, so that its feeds overflow.
fn tenant() -> impl Strategy<Value = Name> {
    select(&["acme", "acme", "acme", "acme", "acme", "acme", "acme-2", "zeta"])
}

/// Some names are prefixes of others, to test the order and ranges of keys.
fn path() -> impl Strategy<Value = Path> {
    (tenant(), select(&["default", "prod"]), select(&["a", "ab", "a-b", "a.b", "b", "c", "d"]))
        .prop_map(|(tenant, namespace, name)| Path { tenant, namespace, name })
}

fn payload() -> impl Strategy<Value = Payload> {
    let bytes = prop_oneof![8 => 1..64_u32, 1 => 4_000..=4_096_u32, 1 => 4_097..5_000_u32];
    (bytes, seed(), summary()).prop_map(|(bytes, seed, summary)| Payload { bytes, seed, summary })
}

fn summary() -> impl Strategy<Value = Option<Contents>> {
    let contents = (0..4_usize, option::weighted(0.8, -MINUTE_MS..60 * MINUTE_MS))
        .prop_map(|(registries, expires_in_ms)| Contents { registries, expires_in_ms });
    option::weighted(0.7, contents)
}

fn seed() -> impl Strategy<Value = Seed> {
    prop_oneof![4 => Just(Seed::Active), 1 => (0..=SEEDS).prop_map(Seed::Number)]
}

fn guess() -> impl Strategy<Value = Guess> {
    prop::bool::weighted(0.85).prop_map(|is_right| if is_right { Guess::Right } else { Guess::Wrong })
}

fn precondition() -> impl Strategy<Value = Option<Guess>> {
    option::weighted(0.3, guess())
}

fn holder() -> impl Strategy<Value = Holder> {
    select(Holder::all())
}

fn machine() -> impl Strategy<Value = Name> {
    select(&MACHINES)
}

/// Mostly the same one of a machine's two kubelets.
fn instance() -> impl Strategy<Value = u64> {
    select(&[1, 1, 1, 2])
}
