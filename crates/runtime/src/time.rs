//! Times and durations in milliseconds.

use std::time::{Duration, UNIX_EPOCH};

/// The system clock, in milliseconds since 1970. Never negative.
pub fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// A duration in whole milliseconds. Saturates.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
