//! Identifies this run of the kubelet, and proves that earlier runs have ended.
//!
//! A region lets only one run of the kubelet act for a machine. A new run must wait for the
//! heartbeat timeout, unless it can prove that its predecessor has ended. Holding the file lock
//! that the predecessor held is such a proof. So the lock file's first line identifies the lock
//! itself (boot, device and inode). The other lines are the ids of the runs that have held it,
//! beginning with the last one that the region accepted.
//!
//! **Invariant:** a run counts as ended only if it recorded a clean shutdown, or held the lock on
//! this very file during this boot. A copy of the directory or a machine image proves nothing.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use pi_types::Uid;
use pi_types::limits::KUBELET_INFO_BYTES_MAX;

/// Maximum number of runs in the file, as many as a region accepts. On overflow, the first and the
/// latest runs are kept.
const RUNS_MAX: usize = 16;
/// Enough for [`RUNS_MAX`] runs.
const FILE_BYTES_MAX: u64 = 4_096;
/// Replaces the lock's identity in the first line after a clean shutdown.
const ENDED: &str = "ended";

/// This run of the kubelet. Holds the data directory's lock until it is dropped.
pub(crate) struct Instance {
    pub id: Uid,
    /// Where this run is, as `pi machine list` shows it to operators: `HOST:DIRECTORY`.
    pub place: String,
    file: File,
    lock_id: String,
    /// The runs in the file. The last is this one.
    runs: Mutex<Vec<Uid>>,
}

impl Instance {
    /// Locks a directory for a new run. Fails if another kubelet runs there.
    pub(crate) fn begin(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join("lock");
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.with_context(|| format!("cannot open {}", path.display()))?;
        if file.try_lock().is_err() {
            bail!(
                "another pi-kubelet is running in directory {} (it holds the lock file {})",
                dir.display(),
                path.display()
            );
        }
        Self::with(file, place(dir)).with_context(|| format!("cannot use {}", path.display()))
    }

    fn with(file: File, place: String) -> io::Result<Self> {
        let id = Uid::from_bytes(rand::random());
        let mut before = Vec::new();
        (&file).take(FILE_BYTES_MAX).read_to_end(&mut before)?;
        let lock_id = lock_id(&file, id)?;
        let mut runs = ended(&String::from_utf8_lossy(&before), &lock_id);
        runs.push(id);
        if runs.len() > RUNS_MAX {
            runs.remove(1);
        }
        let this = Self { id, place, file, lock_id, runs: Mutex::new(runs) };
        this.write(&this.lock_id, &this.runs.lock())?;
        Ok(this)
    }

    /// The runs that have certainly ended. The region may still consider one of them active.
    pub(crate) fn ended(&self) -> Vec<Uid> {
        self.runs.lock().iter().filter(|run| **run != self.id).copied().collect()
    }

    /// Forgets the earlier runs after the region has accepted this one. A failure is harmless: the
    /// file then names more runs than necessary.
    pub(crate) fn registered(&self) -> io::Result<()> {
        let mut runs = self.runs.lock();
        *runs = vec![self.id];
        self.write(&self.lock_id, &runs)
    }

    /// Records an orderly end, so that the next run need not wait even on another machine or boot.
    pub(crate) fn end(&self) -> io::Result<()> {
        self.write(ENDED, &self.runs.lock())?;
        self.file.sync_all()
    }

    /// Writes `place` (the lock's identity, or [`ENDED`]) and `runs` in one write, so that a killed
    /// process leaves the old or the new content. If it misses the truncation, the leftover lines
    /// only name runs that have ended.
    fn write(&self, place: &str, runs: &[Uid]) -> io::Result<()> {
        let mut text = format!("{place}\n");
        text.extend(runs.iter().map(|run| format!("{run}\n")));
        self.file.write_all_at(text.as_bytes(), 0)?;
        self.file.set_len(text.len() as u64)
    }
}

/// The runs in the file content `before`, if its first line proves that they have ended.
fn ended(before: &str, lock_id: &str) -> Vec<Uid> {
    let mut lines = before.lines();
    let have_ended = lines.next().is_some_and(|place| place == ENDED || place == lock_id);
    if have_ended { lines.filter_map(|line| line.parse().ok()).take(RUNS_MAX).collect() } else { Vec::new() }
}

/// Identifies the lock by boot id, device and inode. Without a boot id it uses `run`, so that no
/// other run matches.
fn lock_id(file: &File, run: Uid) -> io::Result<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot = boot.map_or_else(|_| run.to_string(), |boot| boot.trim().to_owned());
    let metadata = file.metadata()?;
    Ok(format!("{boot} {}:{}", metadata.dev(), metadata.ino()))
}

fn place(dir: &Path) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let text = format!("{}:{}", host.trim(), dir.display()).replace(char::is_control, "?");
    crate::plan::clip(&text, KUBELET_INFO_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_knows_that_earlier_runs_in_its_directory_have_ended() {
        let dir = tempfile::tempdir().unwrap();
        let first = Instance::begin(dir.path()).unwrap();
        assert_eq!(first.ended(), []);
        assert!(Instance::begin(dir.path()).is_err(), "one at a time");
        // Two runs are killed before they register.
        let (one, two) = (first.id, {
            drop(first);
            Instance::begin(dir.path()).unwrap().id
        });
        let third = Instance::begin(dir.path()).unwrap();
        assert_eq!(third.ended(), [one, two]);
        third.registered().unwrap();
        assert_eq!(third.ended(), []);
        let three = third.id;
        drop(third);
        assert_eq!(Instance::begin(dir.path()).unwrap().ended(), [three]);
    }

    #[test]
    fn a_copied_lock_file_counts_only_after_a_clean_shutdown() {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (from, to) = (dir.path().join("lock"), copy.path().join("lock"));
        let runs = Instance::begin(dir.path()).unwrap();
        std::fs::copy(&from, &to).unwrap();
        assert_eq!(Instance::begin(copy.path()).unwrap().ended(), [], "the original may be running");
        runs.end().unwrap();
        std::fs::copy(&from, &to).unwrap();
        assert_eq!(Instance::begin(copy.path()).unwrap().ended(), [runs.id]);
    }

    #[test]
    fn a_lock_file_from_another_boot_or_inode_proves_nothing() {
        let run = "0190163d-8694-739b-aea5-966c26f8ad91";
        assert_eq!(ended(&format!("a 1:2\n{run}\n"), "a 1:2").len(), 1);
        for before in
            [format!("b 1:2\n{run}\n"), format!("a 1:3\n{run}\n"), format!("\n{run}\n"), String::new()]
        {
            assert_eq!(ended(&before, "a 1:2"), [], "{before}");
        }
        assert_eq!(ended(&format!("ended\nwhat\n{run}\n{run}"), "a 1:2").len(), 2);
    }

    #[test]
    fn a_full_lock_file_keeps_the_first_and_the_latest_runs() {
        let dir = tempfile::tempdir().unwrap();
        let first = Instance::begin(dir.path()).unwrap().id;
        let mut last = first;
        for _ in 0..40 {
            last = Instance::begin(dir.path()).unwrap().id;
        }
        let ended = Instance::begin(dir.path()).unwrap().ended();
        assert_eq!((ended.len(), ended.first(), ended.last()), (RUNS_MAX - 1, Some(&first), Some(&last)));
    }
}
