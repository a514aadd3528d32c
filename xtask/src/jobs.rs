//! Limits cargo's concurrent jobs to what fits into memory. By itself, cargo starts one for each
//! thread of the CPU, and the groups of RocksDB (`.cargo/c++`) need over 10 GiB together.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Cargo's variable for the number of jobs.
pub const VARIABLE: &str = "CARGO_BUILD_JOBS";
const MIB: u64 = 1 << 20;
/// The compiler of one group needs 0.9 to 2 GiB, and the largest runs of rustc over 1 GiB.
const BYTES_PER_JOB: u64 = 1536 * MIB;

/// The number of threads that this process can run in parallel.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The jobs for builds in `workspace`, or `None` if memory suffices or the user has set a number.
pub fn limit(workspace: &Path) -> Option<usize> {
    static LIMIT: OnceLock<Option<usize>> = OnceLock::new();
    *LIMIT.get_or_init(|| {
        if is_set_by_user(workspace) {
            return None;
        }

        let bytes = available_bytes(Path::new("/"))?;
        let jobs = jobs_within(bytes, cores())?;
        eprintln!(
            "Building with {jobs} of {} jobs, because {} MiB of memory are available. To change that, set {VARIABLE}.",
            cores(),
            bytes / MIB
        );
        Some(jobs)
    })
}

fn jobs_within(bytes: u64, cores: usize) -> Option<usize> {
    let jobs = usize::try_from(bytes / BYTES_PER_JOB).ok()?.max(1);
    (jobs < cores).then_some(jobs)
}

/// Also looks into cargo's configuration files, which [`VARIABLE`] would override. Stable cargo has
/// no command that prints a setting.
fn is_set_by_user(workspace: &Path) -> bool {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let dirs = workspace.ancestors().map(|dir| dir.join(".cargo")).chain(home);
    let files = dirs.flat_map(|dir| [dir.join("config.toml"), dir.join("config")]);

    std::env::var_os(VARIABLE).is_some() || files.flat_map(fs::read_to_string).any(|text| sets_jobs(&text))
}

fn sets_jobs(configuration: &str) -> bool {
    let mut keys = configuration.lines().filter_map(|line| Some(line.split_once('=')?.0.trim()));
    keys.any(|key| key == "jobs" || key == "build.jobs")
}

/// The available memory of the system at `root`, or the limit of a container if that is lower.
fn available_bytes(root: &Path) -> Option<u64> {
    let read = |file: &str| fs::read_to_string(root.join(file)).ok();
    let meminfo = read("proc/meminfo")?;
    let available = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kibibytes: u64 = available.trim_end_matches("kB").trim().parse().ok()?;

    let cgroup_files = ["sys/fs/cgroup/memory.max", "sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let limits = cgroup_files.into_iter().filter_map(|file| read(file)?.trim().parse().ok());
    limits.chain([kibibytes * 1024]).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * MIB;

    #[test]
    fn only_a_machine_with_little_memory_for_its_cores_is_limited() {
        assert_eq!(jobs_within(9 * GIB, 16), Some(6));
        assert_eq!(jobs_within(GIB, 4), Some(1));
        assert_eq!(jobs_within(24 * GIB, 16), None);
    }

    #[test]
    fn jobs_in_cargos_configuration_are_noticed() {
        assert!(sets_jobs("[build]\n  jobs = 2\n") && sets_jobs("build.jobs=-1"));
        assert!(!sets_jobs("[build]\n# jobs = 2\n[alias]\nb = 'build --jobs=2'"));
    }

    #[test]
    fn the_limit_of_a_container_counts_if_it_is_below_the_available_memory() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        assert_eq!(available_bytes(root), None);

        fs::create_dir(root.join("proc")).unwrap();
        fs::create_dir_all(root.join("sys/fs/cgroup")).unwrap();
        fs::write(root.join("proc/meminfo"), "MemFree:  1 kB\nMemAvailable:   8388608 kB\n").unwrap();
        for (limit, expected) in [("max\n", 8 * GIB), ("4294967296\n", 4 * GIB), ("99999999999\n", 8 * GIB)] {
            fs::write(root.join("sys/fs/cgroup/memory.max"), limit).unwrap();
            assert_eq!(available_bytes(root), Some(expected), "{limit}");
        }
    }
}
