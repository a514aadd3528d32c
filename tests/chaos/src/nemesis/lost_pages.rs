//! Simulates a power cut on disks that reorder writes: later unsynced pages of the write-ahead log
//! survive while earlier ones are zeroed. The nodes must restart and serve.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use pi_dev::{Process, Role};
use pi_test_support::kernel::SyscallFaults;
use rand::RngExt;
use rand::rngs::SmallRng;
use rustix::process::Signal;

use super::Target;

const PAGE_BYTES: u64 = 4_096;

pub(super) async fn pages(target: &mut Target, region: &str) -> Result<String> {
    let all = target.rng.random_bool(0.5);
    let nodes = if all { target.nodes(region) } else { vec![target.leader_or_any(region).await?] };
    let processes: Vec<Process> =
        nodes.iter().map(|node| target.cluster.process(Role::Region, region, *node).clone()).collect();
    // Slow syncs leave more data unsynced.
    let sync_takes = Duration::from_millis(target.rng.random_range(0..400));
    for node in &nodes {
        target.set_faults(region, *node, SyscallFaults { sync_takes, ..SyscallFaults::default() })?;
    }
    tokio::time::sleep(sync_takes.mul_f64(target.rng.random_range(1.0..3.0))).await;
    for process in &processes {
        process.signal(Signal::KILL)?;
    }
    for node in &nodes {
        target.cluster.kill(Role::Region, region, *node).await?;
    }
    let (mut unsynced, mut lost) = (0, 0);
    for process in &processes {
        for log in logs(&process.dir.join("data/db"))? {
            let kernels = target.kernels.as_ref().context("the nodes do not preload kernel.c")?;
            if let Some(synced) = kernels.synced_bytes(&process.dir, &log)? {
                let of = lose(&log, synced, &mut target.rng)?;
                (unsynced, lost) = (unsynced + of.0, lost + of.1);
            }
        }
    }
    let held = target.hold(Duration::from_millis(100)).await;
    for node in &nodes {
        target.set_faults(region, *node, SyscallFaults::default())?;
        target.cluster.start(Role::Region, region, *node)?;
    }
    Ok(format!("nodes {nodes:?} were dead for {held:.1?} and lost {lost} of {unsynced} unsynced pages"))
}

/// The write-ahead logs of a database.
fn logs(db: &Path) -> Result<Vec<PathBuf>> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(db)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            logs.push(path);
        }
    }
    logs.sort();
    Ok(logs)
}

/// Zeroes random pages after offset `synced`, and sometimes truncates the file. Returns the numbers
/// of unsynced and of zeroed pages.
fn lose(log: &Path, synced: u64, rng: &mut SmallRng) -> Result<(u64, u64)> {
    let file = OpenOptions::new().write(true).open(log)?;
    let end = file.metadata()?.len();
    let (mut at, mut pages, mut lost) = (synced, 0, 0);
    let share = rng.random();
    while at < end {
        let next = (at + 1).next_multiple_of(PAGE_BYTES).min(end);
        pages += 1;
        if rng.random_bool(share) {
            file.write_all_at(&vec![0; usize::try_from(next - at)?], at)?;
            lost += 1;
        }
        at = next;
    }
    if synced < end && rng.random_bool(0.2) {
        file.set_len(rng.random_range(synced..end))?;
    }
    Ok((pages, lost))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn synced_bytes_are_never_lost() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("000009.log");
        let mut all_lost = 0;
        for seed in 0..200 {
            fs::write(&log, [1; 20_000]).unwrap();
            let (pages, lost) = lose(&log, 5_000, &mut SmallRng::seed_from_u64(seed)).unwrap();
            let left = fs::read(&log).unwrap();
            assert!(left.len() >= 5_000 && left[..5_000].iter().all(|byte| *byte == 1));
            assert_eq!(pages, 4);
            assert!(lost > 0 || left.iter().all(|byte| *byte == 1));
            all_lost += lost;
        }
        assert!((200..600).contains(&all_lost), "{all_lost}");
    }
}
