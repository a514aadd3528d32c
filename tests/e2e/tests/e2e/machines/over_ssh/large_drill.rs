//! A drill with more secrets than a rehearsal reads at a time. It prints the time and the memory
//! for `docs/benchmarks.md`, at the sizes in `PI_DRILL_SECRETS`.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::join_all;
use pi_e2e::generated::{ONE_NODE, THREE_NODES};
use pi_e2e::ssh::Machines;
use pi_e2e::{Exit, assert_has, request};
use serde_json::json;

use super::{back_up, client_of, formed, run};

/// Gives a payload almost the largest size.
const PASSWORD_BYTES: usize = 4_000;

/// A region remembers at most 65,536 recent requests of one tenant.
const TENANTS: [&str; 4] = ["one", "two", "three", "four"];

/// The peak resident memory of a process of a drill, in kB.
fn peak_of(process: &Path) -> Option<u64> {
    let arguments = fs::read_to_string(process.join("cmdline")).ok()?;
    ["--rehears", "large.pibackup"].iter().find(|word| arguments.contains(*word))?;

    let pid = process.file_name()?.to_str()?.parse().ok()?;
    Some(pi_test_report::memory::of(pid)?.peak_kib)
}

/// Runs a drill. Returns its output, and the largest sum of its processes' peaks on both machines.
async fn measured_drill(machines: &Machines) -> (String, u64) {
    let mut drill =
        std::pin::pin!(run(machines, "restore -r us-central1 large.pibackup --drill", Exit::Success));
    let mut peak = 0;
    loop {
        if let Ok(printed) = tokio::time::timeout(Duration::from_millis(20), &mut drill).await {
            return (printed, peak);
        }
        let processes = fs::read_dir("/proc").unwrap().flatten();
        peak = peak.max(processes.filter_map(|process| peak_of(&process.path())).sum());
    }
}

#[tokio::test]
async fn a_drill_opens_many_secrets() {
    // Only a measurement needs a whole region, and repeats each drill.
    let (sizes, nodes, runs) = match std::env::var("PI_DRILL_SECRETS") {
        Ok(sizes) => (sizes, THREE_NODES, 3),
        Err(_) => ("300".to_owned(), ONE_NODE, 1),
    };

    let Some((machines, _)) = formed(nodes).await else { return };
    let clients = join_all(TENANTS.map(|tenant| client_of(&machines, tenant))).await;
    let login = json!({"username": "bob", "password": "p".repeat(PASSWORD_BYTES)});
    let payload = &json!({"auths": {"r.example.com": login}}).to_string();

    let mut stored = 1;
    for size in sizes.split(',') {
        let size: usize = size.parse().unwrap();
        let store = async |index: usize| {
            _ = request::store(&clients[index % clients.len()], &format!("s{index}"), payload.clone().into())
                .await
        };
        futures::stream::iter(stored..size).for_each_concurrent(32, &store).await;
        stored = size;
        back_up(&machines, "large.pibackup").await;

        let megabytes = machines.cluster.path("large.pibackup").metadata().unwrap().len() / 1_000_000;
        for _ in 0..runs {
            let begun = Instant::now();
            let (printed, peak) = measured_drill(&machines).await;
            assert_has(&printed, &[&format!("opened {size} secret(s)")]);
            println!(
                "{size} secrets, {megabytes} MB: {:.1?}, {} MB of memory",
                begun.elapsed(),
                peak * 1024 / 1_000_000
            );
        }
    }
}
