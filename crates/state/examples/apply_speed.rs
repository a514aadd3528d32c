//! Measures creates per second on one core, with the state in memory:
//! `cargo run --release -p pi-state --example apply_speed`.
//!
//! The load is 1,000 tenants and sealed payloads of 284 bytes (256 of plaintext), with 1 or 64
//! entries per transaction, with and without credentials. In "window filling" no request has
//! expired yet. In "window full" each create also evicts one, as in a busy region.
//!
//! Rates use CPU time, so a busy machine distorts them little. The share of `apply` excludes
//! writing to the map, which stands in for the storage.

use std::error::Error;
use std::time::Instant;

use pi_state::memory::MemoryState;
use pi_state::{Cache, Caller, Command, CommandKind, NewCredential, Outcome, SealedPayload, Txn};
use pi_types::credential::{AccessKeyId, Grant, PublicKey, Roles};
use pi_types::{Annotations, Labels, Namespace, RequestId, SeedId, TenantId, Uid};

const TENANTS: u64 = 1_000;
const CREATES: u64 = 200_000;
const START_MS: i64 = 1_700_000_000_000;

fn main() -> Result<(), Box<dyn Error>> {
    for (what, step_ms_per_100) in [("window filling", 1), ("window full", 1_000)] {
        for (batch, credentials) in [(1, false), (1, true), (64, false), (64, true)] {
            let (total, applying) = run(step_ms_per_100, batch, credentials)?;
            let creates = CREATES as f64;
            let by = if credentials { "credential" } else { "insecure" };
            println!(
                "{what:>14}, {batch:>2} a transaction, {by:>10}: {:>7.0} creates per CPU second, {:.2} us each, {:.0} % of it apply",
                creates / total.cpu,
                1e6 * total.cpu / creates,
                100.0 * applying / total.wall,
            );
        }
    }
    Ok(())
}

/// Durations in seconds.
struct Took {
    wall: f64,
    cpu: f64,
}

/// Applies the creates. Returns the total duration, and the wall-clock seconds spent in `apply`.
fn run(step_ms_per_100: i64, batch: usize, credentials: bool) -> Result<(Took, f64), Box<dyn Error>> {
    let mut state = MemoryState::new();
    let mut commands = Vec::new();
    for tenant in 0..TENANTS {
        commands.push(command(
            tenant,
            tenant,
            START_MS,
            CommandKind::SetQuota { secrets_max: Some(1_000_000), pods_max: None },
        )?);
    }
    if credentials {
        for tenant in 0..TENANTS {
            let grant = Grant::Tenant { tenant: format!("tenant-{tenant}").parse()?, roles: Roles::ALL };
            let new = NewCredential {
                access_key_id: access_key(tenant),
                public_key: PublicKey::from_bytes([7; 32]),
                principal: "bench".parse()?,
                grant,
            };
            let put = command(tenant, CREATES + TENANTS + tenant, START_MS, CommandKind::PutCredential(new))?;
            commands.push(Command { tenant: None, ..put });
        }
    }
    let before = commands.len() as u64;
    apply(&mut state, 1, &commands, batch)?;
    let mut creates = Vec::new();
    for number in 0..CREATES {
        let time_ms = START_MS + number as i64 * step_ms_per_100 / 100;
        let kind = CommandKind::CreateSecret {
            namespace: Namespace::default(),
            name: format!("registry-{number}").parse()?,
            labels: Labels::from_map([("app".to_owned(), "shop".to_owned())].into())?,
            annotations: Annotations::default(),
            payload: SealedPayload {
                sealed: vec![7; 284],
                plaintext_bytes: 256,
                uid: uid(number),
                generation: 1,
                seed_id: SeedId::NONE,
                summary: None,
            },
        };
        let tenant = number % TENANTS;
        let create = command(tenant, TENANTS + number, time_ms, kind)?;
        let caller = if credentials { Caller::Credential(access_key(tenant)) } else { Caller::Insecure };
        creates.push(Command { caller, ..create });
    }
    let (start, cpu_start) = (Instant::now(), cpu_seconds()?);
    let (created, applying) = apply(&mut state, before + 1, &creates, batch)?;
    let total = Took { wall: start.elapsed().as_secs_f64(), cpu: cpu_seconds()? - cpu_start };
    assert_eq!(created, CREATES, "every create succeeds");
    Ok((total, applying))
}

/// Applies commands from index `first`. Returns the number of creates, and the seconds spent
/// excluding storage.
fn apply(
    state: &mut MemoryState,
    first: u64,
    commands: &[Command],
    batch: usize,
) -> Result<(u64, f64), Box<dyn Error>> {
    let mut applying = 0.0;
    let mut index = first;
    let (mut created, mut cache) = (0, Cache::default());
    for chunk in commands.chunks(batch) {
        let start = Instant::now();
        let mut txn = Txn::begin_with(state, cache)?;
        for command in chunk {
            let response = txn.apply(index, command)?;
            created += u64::from(matches!(response.outcome, Outcome::Created { .. }));
            index += 1;
        }
        let applied = txn.finish()?;
        cache = applied.cache;
        applying += start.elapsed().as_secs_f64();
        state.absorb(applied.ops);
    }
    Ok((created, applying))
}

fn command(tenant: u64, number: u64, time_ms: i64, kind: CommandKind) -> Result<Command, Box<dyn Error>> {
    let tenant: TenantId = format!("tenant-{tenant}").parse()?;
    let mut id = [0; 16];
    id[..6].copy_from_slice(&time_ms.to_be_bytes()[2..]);
    id[6] = 0x70;
    id[8..].copy_from_slice(&number.to_be_bytes());
    id[8] = 0x80;
    Ok(Command {
        time_ms,
        tenant: Some(tenant),
        principal: "bench".parse()?,
        caller: Caller::Insecure,
        request_id: RequestId::from_bytes(&id)?,
        kind,
    })
}

/// The CPU time of this thread. Linux only.
fn cpu_seconds() -> Result<f64, Box<dyn Error>> {
    let schedstat = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanoseconds: u64 = schedstat.split(' ').next().ok_or("an empty schedstat")?.parse()?;
    Ok(nanoseconds as f64 / 1e9)
}

fn access_key(number: u64) -> AccessKeyId {
    let mut random = [0; 20];
    random.iter_mut().enumerate().for_each(|(at, digit)| *digit = (number >> (5 * at).min(63)) as u8);
    AccessKeyId::from_random(random)
}

fn uid(number: u64) -> Uid {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    Uid::from_bytes(bytes)
}
