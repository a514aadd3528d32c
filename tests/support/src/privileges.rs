//! What this process may do. Root in a container often lacks these capabilities.

const CAP_SYS_PTRACE: u32 = 19;
const CAP_SYS_ADMIN: u32 = 21;

/// The reason why this process cannot mount or create namespaces, if any.
pub fn may_not_mount() -> Option<&'static str> {
    lacks(CAP_SYS_ADMIN).then_some("this process may not mount: run as root, outside of a container")
}

/// The reason why this process cannot see the open files and I/O counters of our programs, if any.
/// They hide those from their own user, together with their memory.
pub fn may_not_inspect() -> Option<&'static str> {
    lacks(CAP_SYS_PTRACE)
        .then_some("this process may not inspect others: run as root, outside of a container")
}

fn lacks(capability: u32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or(0);
    effective & (1 << capability) == 0
}
