//! Reads CPU time and resident memory from `/proc`.

use anyhow::{Context, Result};

/// `sysconf(_SC_CLK_TCK)`: 100 on every Linux that Rust supports (`USER_HZ` is part of the kernel's
/// interface).
const TICKS_PER_SECOND: f64 = 100.0;

/// User and system time a process took since it started, all its threads together.
pub fn cpu_seconds(pid: u32) -> Result<f64> {
    user_and_system(&pid.to_string(), 14)
}

/// The time that a process' present threads have run. It is exact enough for a single request.
pub fn thread_seconds(pid: u32) -> Result<f64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .with_context(|| format!("process {pid} has exited"))?;
    // A thread can end before its file is read.
    let stats =
        threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok());
    let nanoseconds = stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok());
    Ok(nanoseconds.sum::<u64>() as f64 / 1e9)
}

/// User and system time of this process' children that have ended.
pub fn children_cpu_seconds() -> Result<f64> {
    user_and_system("self", 16)
}

/// The sum of fields `field` and `field + 1` of `/proc/PID/stat` (proc_pid_stat(5)), in seconds.
fn user_and_system(pid: &str, field: usize) -> Result<f64> {
    let stat = read(&format!("/proc/{pid}/stat"))?;
    let parsed = || {
        // The parenthesized name may contain any character. Field 3 follows it.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(field - 3);
        let user: u64 = fields.next()?.parse().ok()?;
        let system: u64 = fields.next()?.parse().ok()?;
        Some((user + system) as f64 / TICKS_PER_SECOND)
    };
    parsed().with_context(|| format!("/proc/{pid}/stat has an unknown form"))
}

/// Resident memory in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    let memory = pi_test_report::memory::of(pid).with_context(|| format!("process {pid} has exited"))?;
    Ok(memory.resident_kib * 1_024)
}

/// CPU time that all processes of the machine took since it started.
pub fn machine_cpu_seconds() -> Result<f64> {
    let stat = read("/proc/stat")?;
    let busy = || {
        // user nice system idle iowait irq softirq steal; guest time is contained in user.
        let line = stat.lines().next()?.strip_prefix("cpu ")?;
        let ticks: Vec<u64> = line.split_whitespace().map_while(|field| field.parse().ok()).collect();
        let idle = ticks.get(3)? + ticks.get(4)?;
        Some((ticks.iter().take(8).sum::<u64>() - idle) as f64 / TICKS_PER_SECOND)
    };
    busy().context("/proc/stat has an unknown form")
}

fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_and_memory_of_this_process_are_read() {
        let read =
            || (cpu_seconds(std::process::id()).expect("own"), machine_cpu_seconds().expect("machine"));
        let (before, began) = (read(), std::time::Instant::now());
        // Reading the times is the work that raises them.
        let mut after = before;
        while after.0 <= before.0 || after.1 <= before.1 {
            assert!(began.elapsed().as_secs() < 60, "work left no trace: {before:?}, then {after:?}");
            after = read();
        }
        assert!(resident_bytes(std::process::id()).expect("memory") > 100_000);
    }

    #[test]
    fn children_count_when_they_have_ended() {
        let before = children_cpu_seconds().expect("none yet");
        let busy = "i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done";
        let status = std::process::Command::new("sh").args(["-c", busy]).status().expect("a shell");
        assert!(status.success());
        assert!(children_cpu_seconds().expect("one") > before, "its work left no trace");
    }

    #[test]
    fn a_process_that_is_gone_is_an_error() {
        // Above the kernel's largest process id (4,194,304).
        assert!(cpu_seconds(5_000_000).is_err());
        assert!(resident_bytes(5_000_000).is_err());
    }
}
