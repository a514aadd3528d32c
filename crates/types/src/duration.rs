//! Parses durations as kubectl and other Go programs do, such as `1m30s` and `1.5h`, and
//! formats them for messages.

use std::time::Duration;

const SECOND_NS: u128 = 1_000_000_000;

/// Go's units in nanoseconds, and days. Go accepts both the micro sign and the Greek letter mu.
const UNITS: [(&str, u128); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND_NS),
    ("m", 60 * SECOND_NS),
    ("h", 3_600 * SECOND_NS),
    ("d", 86_400 * SECOND_NS),
];

/// Later digits of a fraction are worth less than a nanosecond in every unit.
const FRACTION_DIGITS_MAX: usize = 18;

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotADuration {
    /// The text does not consist of numbers with units.
    #[error("expected a duration such as 30s or 1m30s (units: ms, s, m, h, d)")]
    Malformed,
    /// The text begins with a minus sign.
    #[error("must not be negative")]
    Negative,
    /// The duration exceeds Go's limit.
    #[error("must be shorter than 292 years")]
    TooLong,
}

/// Parses a sequence of decimal numbers, each with a unit. Only `0` needs no unit.
pub fn parse(text: &str) -> Result<Duration, NotADuration> {
    let mut rest = match text.trim_prefix('+') {
        "" => return Err(NotADuration::Malformed),
        "0" => return Ok(Duration::ZERO),
        negative if negative.starts_with('-') => return Err(NotADuration::Negative),
        unsigned => unsigned,
    };

    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total_ns: u128 = 0;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (_, unit_ns) = UNITS.iter().find(|(name, _)| *name == unit).ok_or(NotADuration::Malformed)?;
        total_ns = total_ns.saturating_add(scale(number, *unit_ns)?);
        rest = tail;
    }

    let total_ns = i64::try_from(total_ns).map_err(|_| NotADuration::TooLong)?;
    Ok(Duration::from_nanos(total_ns.unsigned_abs()))
}

/// Multiplies a text of digits and dots by `unit_ns`.
fn scale(number: &str, unit_ns: u128) -> Result<u128, NotADuration> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || (whole.is_empty() && fraction.is_empty()) {
        return Err(NotADuration::Malformed);
    }

    let value = |digits: &str| {
        digits.bytes().fold(0_u128, |sum, digit| sum.saturating_mul(10).saturating_add((digit - b'0').into()))
    };
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
    let fraction_ns = value(fraction) * unit_ns / 10_u128.pow(fraction.len() as u32);
    Ok(value(whole).saturating_mul(unit_ns).saturating_add(fraction_ns))
}

/// Formats a duration in the largest unit of which it has at least two.
pub fn span(ms: i64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} minutes", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
