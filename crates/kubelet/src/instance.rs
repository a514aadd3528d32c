//! Which run of the kubelet this is, and which earlier ones have certainly ended.
//!
//! A region lets one run of a machine's kubelet act, and another one only when that was silent for long enough. Who comes after
//! another one in the same directory need not wait: it has the lock that the other one held. So the lock file says where it lies,
//! and names the runs that had the lock since the last one that the region took.
//!
//! **Invariant:** a run is taken for ended only if it said so itself at its end, or held the lock on this very file since this
//! machine was booted. A copy of the directory proves nothing: not beside the original, not in a machine's image.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, bail};
use pi_types::Uid;
use pi_types::limits::KUBELET_WORDS_BYTES_MAX;

/// Runs that a file names: as many as a region takes. Of more that it never answered, the first and the last are kept.
const RUNS_MAX: usize = 16;
/// More than a file with so many has.
const FILE_BYTES_MAX: u64 = 4_096;
/// Stands where the lock would lie, when the last run has ended in order.
const ENDED: &str = "ended";

/// This run; it has the lock for as long as it is there.
pub struct Instance {
    pub id: Uid,
    /// For operators: `HOST:DIRECTORY`.
    pub place: String,
    file: File,
    /// Where the lock lies: of which boot of which machine, and which file there.
    lock_id: String,
    /// Those that the file names, this one at the end.
    runs: Mutex<Vec<Uid>>,
}

impl Instance {
    /// Locks a directory for a new run. Fails if another kubelet runs there.
    pub fn begin(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join("lock");
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.with_context(|| format!("cannot open {}", path.display()))?;
        if file.try_lock().is_err() {
            bail!("another pi-kubelet runs in {} (it holds {})", dir.display(), path.display());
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
        this.write(&this.lock_id, &this.runs())?;
        Ok(this)
    }

    fn runs(&self) -> MutexGuard<'_, Vec<Uid>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The runs that have certainly ended, one of which the region may take for the one that acts.
    pub fn ended(&self) -> Vec<Uid> {
        self.runs().iter().filter(|run| **run != self.id).copied().collect()
    }

    /// Forgets the earlier runs after the region has accepted this one. A failure is harmless: the
    /// file then names more runs than necessary.
    pub fn registered(&self) -> io::Result<()> {
        let mut runs = self.runs();
        *runs = vec![self.id];
        self.write(&self.lock_id, &runs)
    }

    /// Records an orderly end, so that the next run need not wait even on another machine or boot.
    pub fn end(&self) -> io::Result<()> {
        self.write(ENDED, &self.runs())?;
        self.file.sync_all()
    }

    /// In one call, so that a process that is killed leaves the old or the new; what is left of a longer one behind it says
    /// nothing that was not true.
    fn write(&self, place: &str, runs: &[Uid]) -> io::Result<()> {
        let mut text = format!("{place}\n");
        text.extend(runs.iter().map(|run| format!("{run}\n")));
        self.file.write_all_at(text.as_bytes(), 0)?;
        self.file.set_len(text.len() as u64)
    }
}

/// The runs that a file names, if who holds its lock here knows that they have ended.
fn ended(before: &str, lock_id: &str) -> Vec<Uid> {
    let mut lines = before.lines();
    let have_ended = lines.next().is_some_and(|place| place == ENDED || place == lock_id);
    if have_ended { lines.filter_map(|line| line.parse().ok()).take(RUNS_MAX).collect() } else { Vec::new() }
}

/// Where a lock lies. A machine that does not say when it was booted gives a place that is nowhere else.
fn lock_id(file: &File, run: Uid) -> io::Result<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot = boot.map_or_else(|_| run.to_string(), |boot| boot.trim().to_owned());
    let metadata = file.metadata()?;
    Ok(format!("{boot} {}:{}", metadata.dev(), metadata.ino()))
}

fn place(dir: &Path) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let text = format!("{}:{}", host.trim(), dir.display()).replace(char::is_control, "?");
    crate::plan::clip(&text, KUBELET_WORDS_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_comes_next_in_a_directory_knows_that_those_before_have_ended() {
        let dir = tempfile::tempdir().unwrap();
        let first = Instance::begin(dir.path()).unwrap();
        assert_eq!(first.ended(), []);
        assert!(Instance::begin(dir.path()).is_err(), "one at a time");
        // Killed before the region answered, and so was the next.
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
    fn a_copy_of_a_directory_knows_of_nobody_unless_its_kubelet_had_ended_in_order() {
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
    fn another_boot_of_the_machine_proves_nothing_and_neither_does_nonsense() {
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
    fn a_kubelet_that_the_region_never_answers_remembers_the_first_run_and_the_last_ones() {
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
