//! Measures the CPU cost of applying creates on RocksDB, and of reading the secrets back: `cargo
//! run --release -p pi-storage --example creates [DIRECTORY]`.
//!
//! It creates 150,000 secrets for 1,000 tenants like `pi-bench`, ten per transaction and without a
//! log. CPU time depends little on other load. Use a directory on the disk that a node would use.

use std::error::Error;
use std::path::Path;

use pi_raft::store::Store;
use pi_raft::types::{LogId, StoredMembership};
use pi_state::{Cache, Caller, Command, CommandKind, Outcome, SealedPayload, Txn, query};
use pi_storage::marker::{Expect, Marker};
use pi_storage::rocks::{Options, RocksStore};
use pi_types::{Annotations, Labels, Namespace, RequestId, SeedId, TenantId, Uid};

const TENANTS: u64 = 1_000;
const CREATES: u64 = 150_000;
const BATCH: u64 = 10;
/// Operations per measurement.
const WINDOW: u64 = 10_000;
const START_MS: i64 = 1_700_000_000_000;

fn main() -> Result<(), Box<dyn Error>> {
    let root = std::env::args().nth(1).map_or_else(std::env::temp_dir, Into::into).join("pi-storage-creates");
    let (cluster, region) = ("c1".parse()?, "r1".parse()?);
    RocksStore::format(&root, &Marker::new(&cluster, &region, 1))?;
    let done = RocksStore::open(&root, &Expect::new(&cluster, &region, 1), Options::default())
        .map_err(Into::into)
        .and_then(|store| measure(&store));
    std::fs::remove_dir_all(&root)?;
    done
}

fn measure(store: &RocksStore) -> Result<(), Box<dyn Error>> {
    let (mut cache, mut index) = (Cache::default(), 0);
    let mut apply = |commands: &[Command]| -> Result<(), Box<dyn Error>> {
        let reader = store.reader();
        let mut txn = Txn::begin_with(&*reader, std::mem::take(&mut cache))?;
        for command in commands {
            index += 1;
            let outcome = txn.apply(index, command)?.outcome;
            assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
        }
        let done = txn.finish()?;
        store.commit(&done.ops, LogId::new(1.into(), index), &StoredMembership::default())?;
        cache = done.cache;
        Ok(())
    };
    for tenant in 0..TENANTS {
        let quota = CommandKind::SetQuota { secrets_max: Some(1_000_000), pods_max: None };
        apply(&[command(tenant, tenant, quota)?])?;
    }
    let (mut applying, mut background) = (Vec::new(), Vec::new());
    for window in 0..CREATES / WINDOW {
        let creates =
            (0..WINDOW).map(|number| create(window * WINDOW + number)).collect::<Result<Vec<_>, _>>()?;
        let before = cpu()?;
        creates.chunks(BATCH as usize).try_for_each(&mut apply)?;
        let after = cpu()?;
        applying.push(after.0 - before.0);
        background.push(after.1 - before.1);
    }
    let mut reading = Vec::new();
    for window in 0..CREATES / WINDOW {
        let before = cpu()?.0;
        for number in 0..WINDOW {
            // Read the oldest secrets, which have been flushed to files, in scattered order.
            let number = (window + number * 7_919) % WINDOW;
            let (tenant, name) = (tenant_of(number)?, format!("registry-{number}").parse()?);
            let found = query::payload(&*store.reader(), &tenant, &Namespace::default(), &name)?;
            assert!(found.is_some(), "{name} was created");
        }
        reading.push(cpu()?.0 - before);
    }
    print("applied", applying);
    print("flushed and compacted, behind it", background);
    print("read", reading);
    Ok(())
}

fn print(what: &str, mut seconds: Vec<f64>) {
    seconds.sort_by(f64::total_cmp);
    let micros = |seconds: f64| 1e6 * seconds / WINDOW as f64;
    let mean = seconds.iter().sum::<f64>() / seconds.len() as f64;
    println!("{what:<34} {:>6.1} µs a secret, at least {:.1}", micros(mean), micros(seconds[0]));
}

fn create(number: u64) -> Result<Command, Box<dyn Error>> {
    let mut uid = [0; 16];
    uid[..8].copy_from_slice(&number.to_be_bytes());
    let payload = SealedPayload {
        sealed: vec![7; 333],
        plaintext_bytes: 256,
        uid: Uid::from_bytes(uid),
        generation: 1,
        seed_id: SeedId::NONE,
        summary: None,
    };
    let kind = CommandKind::CreateSecret {
        namespace: Namespace::default(),
        name: format!("registry-{number}").parse()?,
        labels: Labels::default(),
        annotations: Annotations::default(),
        payload,
    };
    command(number, TENANTS + number, kind)
}

/// Scatters consecutive entries over the tenants.
fn tenant_of(number: u64) -> Result<TenantId, Box<dyn Error>> {
    Ok(format!("tenant-{}", number * 619 % TENANTS).parse()?)
}

fn command(number: u64, request: u64, kind: CommandKind) -> Result<Command, Box<dyn Error>> {
    let time_ms = START_MS + i64::try_from(request)? / 5;
    let mut id = [0; 16];
    id[..6].copy_from_slice(&time_ms.to_be_bytes()[2..]);
    // Imitates the random part of a UUIDv7.
    id[6..14].copy_from_slice(&request.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    (id[6], id[8]) = (0x70 | id[6] & 0x0f, 0x80 | id[8] & 0x3f);
    Ok(Command {
        time_ms,
        tenant: Some(tenant_of(number)?),
        principal: "bench".parse()?,
        caller: Caller::Insecure,
        request_id: RequestId::from_bytes(&id)?,
        kind,
    })
}

/// The CPU seconds of this thread, and of all other threads of the process. Linux only.
fn cpu() -> Result<(f64, f64), Box<dyn Error>> {
    let seconds = |path: &Path| -> Result<f64, Box<dyn Error>> {
        let schedstat = std::fs::read_to_string(path)?;
        let nanoseconds: u64 = schedstat.split(' ').next().ok_or("an empty schedstat")?.parse()?;
        Ok(nanoseconds as f64 / 1e9)
    };
    let own = seconds(Path::new("/proc/thread-self/schedstat"))?;
    let tasks = std::fs::read_dir("/proc/self/task")?;
    let all: f64 = tasks.map(|task| seconds(&task?.path().join("schedstat"))).sum::<Result<_, _>>()?;
    Ok((own, all - own))
}
