//! Injects system call faults into single nodes: a skewed clock, and slow, hanging or failing
//! syncs.
//!
//! Nodes preload `kernel.c`, which reads its settings from a per-node file that survives restarts.
//! In the same file it records how much of each data file was synced, for simulated power cuts.
//! A node is named by its directory, `DIR/REGION/NODE`.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::preload;

/// A sync that lasts until the fault is cleared.
pub const HANGS: Duration = Duration::from_secs(3_600);
/// Size of the settings, which precede the table of synced lengths.
const SETTINGS_BYTES: u64 = 32;
/// Slots in the table of synced lengths. Must match `kernel.c`.
const FILES: u64 = 8_192;

/// The faults of one node; none by default.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyscallFaults {
    /// How many seconds the time of day is ahead.
    pub clock_ahead_s: i64,
    /// Extra latency of each sync.
    pub sync_takes: Duration,
    /// Whether every sync fails with `EIO`.
    pub syncs_fail: bool,
    /// The files whose syncs have the extra latency.
    pub slow_files: Files,
}

/// A part of a node's files. The order must match `kernel.c`.
#[derive(Clone, Copy, Debug, Default)]
pub enum Files {
    /// Every file.
    #[default]
    All,
    /// The audit trail.
    Audit,
    /// Everything but the audit trail.
    Store,
}

/// Controls the preloaded library of every node.
pub struct Kernels {
    /// The program that the cluster must start for its nodes.
    pub program: PathBuf,
    dir: PathBuf,
}

impl Kernels {
    /// Compiles the library in a cluster's directory, and wraps the program `pi_region`.
    pub fn new(cluster_dir: &Path, pi_region: &Path) -> Result<Self> {
        let dir = cluster_dir.join("kernel");
        fs::create_dir_all(&dir)?;

        let setup = format!(
            "# COMMAND --config DIR/REGION/NODE/config.toml ...\n\
             node=${{3%/config.toml}}\n\
             region=${{node%/*}}\n\
             export PI_KERNEL=\"{dir}/${{region##*/}}-${{node##*/}}.faults\"\n\
             [ -s \"$PI_KERNEL\" ] || head -c {SETTINGS_BYTES} /dev/zero >\"$PI_KERNEL\"\n",
            dir = dir.display(),
        );
        let program = preload::wrapper(&preload::shifted_clock(&dir, 0)?, pi_region, &setup)?;
        Ok(Self { program, dir })
    }

    /// Sets the faults of a node that has been started before.
    pub fn set_faults(&self, node_dir: &Path, faults: SyscallFaults) -> Result<()> {
        write(&self.file_of(node_dir), faults)
    }

    /// Clears the faults of all nodes.
    pub fn heal(&self) -> Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let file = entry?.path();
            if file.extension().is_some_and(|extension| extension == "faults") {
                write(&file, SyscallFaults::default())?;
            }
        }
        Ok(())
    }

    /// The synced length of a node's file; `None` if another file overwrote its slot.
    pub fn synced_bytes(&self, node_dir: &Path, file: &Path) -> Result<Option<u64>> {
        let inode = fs::metadata(file)?.ino();
        let notes = fs::File::open(self.file_of(node_dir))?;
        let mut note = [0; 8];
        notes.read_exact_at(&mut note, SETTINGS_BYTES + inode % FILES * 8)?;

        let note = u64::from_ne_bytes(note);
        let is_its_own = note == 0 || note >> 32 == inode & u64::from(u32::MAX);
        Ok(is_its_own.then_some(note & u64::from(u32::MAX)))
    }

    fn file_of(&self, node_dir: &Path) -> PathBuf {
        let name = |level| node_dir.iter().nth_back(level).unwrap_or_default().display();
        self.dir.join(format!("{}-{}.faults", name(1), name(0)))
    }
}

/// Writes in place, because the node has the file mapped.
fn write(path: &Path, faults: SyscallFaults) -> Result<()> {
    let settings = [
        faults.clock_ahead_s * 1_000_000_000,
        i64::try_from(faults.sync_takes.as_micros())?,
        i64::from(faults.syncs_fail),
        faults.slow_files as i64,
    ];
    let file = fs::OpenOptions::new().write(true).open(path).with_context(|| path.display().to_string())?;
    Ok(file.write_all_at(&settings.map(i64::to_ne_bytes).concat(), 0)?)
}
