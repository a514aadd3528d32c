//! Parses and formats the `grpc-timeout` header.

use std::time::Duration;

/// The header's name.
pub const HEADER: &str = "grpc-timeout";

/// Reads a `grpc-timeout`: up to 8 digits and a unit.
pub fn parse(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count = digits.iter().fold(0u64, |sum, digit| sum * 10 + u64::from(digit - b'0'));
    Some(match unit {
        b'H' => Duration::from_secs(count * 3_600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

/// Formats a timeout of at least 1 ms. Uses seconds if the milliseconds exceed 8 digits.
pub fn format(timeout: Duration) -> String {
    const COUNT_MAX: u64 = 99_999_999;
    match u64::try_from(timeout.as_millis()) {
        Ok(ms) if ms <= COUNT_MAX => format!("{}m", ms.max(1)),
        _ => format!("{}S", timeout.as_secs().min(COUNT_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_in_every_unit_and_written_in_two() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3_600))),
            ("2M", Some(Duration::from_secs(120))),
            ("3S", Some(Duration::from_secs(3))),
            ("250m", Some(Duration::from_millis(250))),
            ("99999999u", Some(Duration::from_micros(99_999_999))),
            ("5n", Some(Duration::from_nanos(5))),
            ("", None),
            ("S", None),
            ("123456789S", None),
            ("1s", None),
            ("-1S", None),
            ("1.5S", None),
            ("5S ", None),
            ("５S", None),
        ] {
            assert_eq!(parse(text.as_bytes()), expected, "{text}");
        }
        assert_eq!(format(Duration::from_micros(1)), "1m");
        assert_eq!(format(Duration::from_millis(99_999_999)), "99999999m");
        assert_eq!(format(Duration::from_secs(1_000_000)), "1000000S");
        assert_eq!(format(Duration::MAX), "99999999S");
    }
}
