//! The dates and durations that `--expires`, `--since` and `--until` take.

use std::time::Duration;

use jiff::Timestamp;
use pi_types::duration;

/// A time as the user gave it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Moment {
    At(Timestamp),
    After(Duration),
}

impl Moment {
    /// A time of day needs a zone, so that it means the same on every machine.
    pub(crate) fn parse(text: &str) -> Option<Moment> {
        timestamp(text).map(Moment::At).or_else(|| duration_with_weeks(text).map(Moment::After))
    }

    /// Parses the value of an option whose duration counts back from now.
    pub(crate) fn parse_past(text: &str) -> Result<Moment, &'static str> {
        match Moment::parse(text) {
            Some(Moment::After(Duration::ZERO)) => Err("must be longer than 0, such as 7d"),
            Some(moment) => Ok(moment),
            None => Err(
                "expected a duration such as 12h or 30d, or a date such as 2026-03-01 or 2026-03-01T12:00:00Z",
            ),
        }
    }

    /// Like [`Self::time_ms`], but a duration counts back from now. Never before the Unix epoch.
    pub(crate) fn past_ms(self, now_ms: i64) -> i64 {
        let time_ms = match self {
            Moment::At(time) => time.as_millisecond(),
            Moment::After(age) => now_ms.saturating_sub_unsigned(pi_runtime::time::millis(age)),
        };
        time_ms.max(0) / 1_000 * 1_000
    }

    /// Milliseconds since the Unix epoch. Rounds down to seconds, so that the time that `pi` shows
    /// is exact.
    pub(crate) fn time_ms(self, now_ms: i64) -> Option<i64> {
        let time = match self {
            Moment::At(time) => time,
            Moment::After(life) => Timestamp::from_millisecond(now_ms).ok()?.checked_add(life).ok()?,
        };
        Some(time.as_second() * 1_000)
    }
}

/// Parses RFC 3339, a plain date, or a date, a time and a zone with spaces between them.
fn timestamp(text: &str) -> Option<Timestamp> {
    let standard = match Vec::from_iter(text.split_whitespace())[..] {
        [date] if date.len() == "2030-03-01".len() => format!("{date}T00:00:00Z"),
        [date, time, "UTC"] => format!("{date}T{time}Z"),
        [date, time, offset] if offset.starts_with(['+', '-']) => format!("{date}T{time}{offset}"),
        _ => text.to_owned(),
    };
    standard.parse().ok()
}

/// Parses a duration that may begin with weeks, such as `2w` or `1w3d`. [`duration::parse`] must
/// not accept them, because it also checks files that Kubernetes' kubelet reads.
fn duration_with_weeks(text: &str) -> Option<Duration> {
    let Some((weeks, rest)) = text.split_once('w') else { return duration::parse(text).ok() };
    if weeks.contains(char::is_alphabetic) {
        return None;
    }

    let weeks = duration::parse(&format!("{weeks}d")).ok()? * 7;
    Some(weeks + duration::parse(&format!("0s{rest}")).ok()?)
}
