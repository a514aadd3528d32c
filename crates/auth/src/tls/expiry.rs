//! When a certificate expires, and from when logs, alarms and alerts warn of that.

/// The warning begins when a tenth (1 / `LAST_PART`) of a certificate's lifetime is left.
const LAST_PART: i64 = 10;
/// The warning lasts at least three weeks, unless [`LONGEST_PART`] forbids that.
const WARNING_MS_MIN: i64 = 21 * 86_400_000;
/// The warning lasts at most a quarter (1 / `LONGEST_PART`) of the lifetime. ACME clients renew
/// when a third is left, and a certificate that is renewed on time must cause no warning.
const LONGEST_PART: i64 = 4;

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
        let lifetime_ms = end_ms.saturating_sub(from_ms);
        let warning_ms = (lifetime_ms / LAST_PART).max(WARNING_MS_MIN).min(lifetime_ms / LONGEST_PART);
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

    /// Whether a warning for `all` should name this certificate. The one that ends first may be a
    /// healthy one with a short lifetime, while a later one needs its renewal.
    pub(super) fn explains(self, all: Self, now_ms: i64) -> bool {
        self == all || (self.end_ms == all.end_ms && self.is_near(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const DAY_MS: i64 = 24 * HOUR_MS;

    #[test]
    fn the_warning_of_a_long_lifetime_lasts_a_tenth_and_at_least_three_weeks() {
        let warned_ms = |days: i64| days * DAY_MS - Expiry::of(0, days * DAY_MS).warn_ms;
        assert_eq!([3_650, 1_820, 90, 84].map(warned_ms), [365, 182, 21, 21].map(|days| days * DAY_MS));
    }

    #[test]
    fn the_warning_of_a_short_lifetime_lasts_a_quarter() {
        let warned_ms = |hours: i64| hours * HOUR_MS - Expiry::of(0, hours * HOUR_MS).warn_ms;
        let expected = [16 * 24, 11 * 24 + 6, 40, 6, 0].map(|hours| hours * HOUR_MS);
        assert_eq!([64 * 24, 45 * 24, 160, 24, 0].map(warned_ms), expected);
    }

    #[test]
    fn only_an_overdue_renewal_causes_a_warning() {
        for hours in [24, 160, 45 * 24, 64 * 24, 84 * 24, 90 * 24] {
            let end_ms = hours * HOUR_MS;
            let warns_with = |left_ms: i64| Expiry::of(0, end_ms).is_near(end_ms - left_ms);
            let left_ms = [end_ms, end_ms / 3, end_ms / 5, 0];
            assert_eq!(left_ms.map(warns_with), [false, false, true, true], "{hours} hours");
        }
    }

    #[test]
    fn a_warning_does_not_name_a_healthy_certificate_that_merely_ends_first() {
        let (public, own) =
            (Expiry::of(-30 * DAY_MS, 60 * DAY_MS), Expiry::of(-1_700 * DAY_MS, 120 * DAY_MS));
        let all = public.earliest(own);
        assert!(all.is_near(0));
        assert_eq!([0, 50 * DAY_MS].map(|now_ms| public.explains(all, now_ms)), [false, true]);
    }
}
