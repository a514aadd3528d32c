//! When a certificate expires, and from when logs, alarms and alerts warn of that.

/// The warning begins when a tenth (1 / `LAST_PART`) of a certificate's lifetime is left.
const LAST_PART: i64 = 10;
/// The warning begins at least three weeks before the expiry.
const WARNING_MS_MIN: i64 = 21 * 86_400_000;

/// The expiry of one or more certificates. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// When the first certificate expires.
    pub end_ms: i64,
    /// When the first warning begins.
    pub warn_ms: i64,
}

impl Expiry {
    /// The expiry of a certificate with these dates.
    pub fn of(from_ms: i64, end_ms: i64) -> Self {
        let warning_ms = (end_ms.saturating_sub(from_ms) / LAST_PART).max(WARNING_MS_MIN);
        Self { end_ms, warn_ms: end_ms.saturating_sub(warning_ms) }
    }

    /// The expiry of both certificates together.
    #[must_use]
    pub fn earliest(self, other: Self) -> Self {
        Self { end_ms: self.end_ms.min(other.end_ms), warn_ms: self.warn_ms.min(other.warn_ms) }
    }

    /// Whether the warning has begun.
    pub const fn is_near(self, now_ms: i64) -> bool {
        now_ms >= self.warn_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_lasts_a_tenth_of_the_lifetime_and_at_least_three_weeks() {
        const DAY_MS: i64 = 86_400_000;
        let warned_days = |days: i64| days - Expiry::of(0, days * DAY_MS).warn_ms / DAY_MS;
        assert_eq!([3_650, 1_820, 90, 1].map(warned_days), [365, 182, 21, 21]);
    }
}
