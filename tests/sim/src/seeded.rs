//! Makes time and randomness deterministic for the whole process.
//!
//! std, tokio, `rand`, `uuid` and hash maps all call libc's `clock_gettime` and `getrandom`. This
//! file overrides both at link time. Until [`begin`] is called, they make the real system calls.

#![expect(unsafe_code, reason = "takes the place of two functions of libc")]

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

static SIMULATED: AtomicBool = AtomicBool::new(false);
static ELAPSED_NS: AtomicU64 = AtomicU64::new(0);
static RANDOM: AtomicU64 = AtomicU64::new(0);

/// When every simulation begins: 2026-01-01T00:00:00Z.
const BEGIN_S: u64 = 1_767_225_600;
/// The initial monotonic time. It is not 0, so that code can subtract from an `Instant`.
const UPTIME_S: u64 = 86_400;

/// Switches the process to simulated time and seeded randomness.
pub fn begin(seed: u64) {
    RANDOM.store(seed, Relaxed);
    SIMULATED.store(true, Relaxed);
}

/// Sets the simulated time since the start.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED_NS.store(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX), Relaxed);
}

/// The simulated time since the start.
#[must_use]
pub fn elapsed() -> Duration {
    Duration::from_nanos(ELAPSED_NS.load(Relaxed))
}

/// The maximum number of nodes with their own clock.
pub const CLOCKS: usize = 16;

/// Each node's clock skew.
static SKEWS_MS: [AtomicI64; CLOCKS] = [const { AtomicI64::new(0) }; CLOCKS];

/// A skew that applies to all clocks, including those of clients and gateways.
static ALL_MS: AtomicI64 = AtomicI64::new(0);

/// Sets the skew of all clocks; 0 removes it.
pub fn set_all_clocks(skew_ms: i64) {
    ALL_MS.store(skew_ms, Relaxed);
}

/// Sets the skew of a node's clock; 0 removes it.
pub fn set_clock(node: usize, skew_ms: i64) {
    SKEWS_MS[node].store(skew_ms, Relaxed);
}

/// A node's clock.
#[must_use]
pub fn clock(node: usize) -> fn() -> i64 {
    fn of<const NODE: usize>() -> i64 {
        pi_runtime::time::now_ms() + SKEWS_MS[NODE].load(Relaxed)
    }
    let clocks: [fn() -> i64; CLOCKS] = [
        of::<0>, of::<1>, of::<2>, of::<3>, of::<4>, of::<5>, of::<6>, of::<7>, of::<8>, of::<9>, of::<10>,
        of::<11>, of::<12>, of::<13>, of::<14>, of::<15>,
    ];
    clocks[node]
}

/// Overrides libc's function with simulated time.
///
/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if !SIMULATED.load(Relaxed) {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int };
    }
    let wall = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let begin = if wall { BEGIN_S.saturating_add_signed(ALL_MS.load(Relaxed) / 1_000) } else { UPTIME_S };
    let now = elapsed() + Duration::from_secs(begin);
    let now = libc::timespec { tv_sec: now.as_secs() as libc::time_t, tv_nsec: now.subsec_nanos().into() };
    // SAFETY: the caller guarantees that `time` is valid for writes.
    unsafe { time.write(now) };
    0
}

/// Overrides libc's function with seeded randomness.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(
    buffer: *mut libc::c_void,
    length: libc::size_t,
    flags: libc::c_uint,
) -> libc::ssize_t {
    if !SIMULATED.load(Relaxed) {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as libc::ssize_t };
    }
    let buffer = buffer.cast::<u8>();
    for start in (0..length).step_by(8) {
        for (at, byte) in (start..length).zip(next().to_le_bytes()) {
            // SAFETY: `at < length`, and the caller guarantees `length` writable bytes.
            unsafe { buffer.add(at).write(byte) };
        }
    }
    length as libc::ssize_t
}

/// SplitMix64.
fn next() -> u64 {
    const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
    let mut bits = RANDOM.fetch_add(STEP, Relaxed).wrapping_add(STEP);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ (bits >> 31)
}
