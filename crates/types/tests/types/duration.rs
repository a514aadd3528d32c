//! Tests durations against the rules of Go's `time.ParseDuration`.

use pi_types::duration::{NotADuration, parse};

#[test]
fn durations_are_read_as_by_go() {
    for (text, ns) in [
        ("0", 0),
        ("0s", 0),
        ("+5s", 5_000_000_000),
        ("1m30s", 90_000_000_000),
        ("30s1m", 90_000_000_000),
        ("1.5h", 5_400_000_000_000),
        (".5s", 500_000_000),
        ("5.s", 5_000_000_000),
        ("1ms2us3µs4ns", 1_005_004),
        ("0.3333333333333333333333333h", 1_199_999_999_999),
        ("1d", 86_400_000_000_000),
    ] {
        assert_eq!(parse(text).map(|it| it.as_nanos()), Ok(ns), "{text}");
    }
}

#[test]
fn other_texts_are_refused() {
    for text in ["", "+", "5", "s", ".s", "1.2.3s", "1m30", "1 s", "1S", "1w", "1é", "1s-1s"] {
        assert_eq!(parse(text), Err(NotADuration::Malformed), "{text}");
    }
    assert_eq!(parse("-1s"), Err(NotADuration::Negative));
    assert_eq!(parse("2562048h"), Err(NotADuration::TooLong));
    assert_eq!(parse(&format!("{}h1s", "9".repeat(99))), Err(NotADuration::TooLong));
}

#[test]
fn a_span_has_the_largest_unit_of_which_it_has_two() {
    for (seconds, text) in [
        (119, "119 s"),
        (120, "2 minutes"),
        (7_199, "119 minutes"),
        (7_200, "2 hours"),
        (172_799, "47 hours"),
        (172_800, "2 days"),
    ] {
        assert_eq!(pi_types::duration::span(seconds * 1_000 + 999), text);
    }
}
