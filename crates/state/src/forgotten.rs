//! A region stores each request's answer for 10 minutes, so that a retry does not run twice. A
//! request id contains its time. This file tracks the time spans of evicted ("forgotten") ids.
//!
//! An evicted request must never run again, so every unknown request id from these spans is
//! refused. With correct clocks and steady traffic there is one span, which grows at its end.
//!
//! Clocks that jump ahead start a second span, in the future. Once they are corrected, new requests
//! fall into the *gap* between the two spans, and must be accepted. To *close* a gap is to merge
//! its two spans. That keeps the list short, but refuses every id from the gap, so it should wait
//! until the real time has passed the gap.
//!
//! The length of the later span shows when that is. Suppose the clocks jump from 12:00 to 13:00.
//! When the new span has grown to 14:00, they have run for an hour, so the real time is at least
//! 13:00. A gap is therefore closed when the span after it is as long as the gap.

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

/// Gaps up to this length (10 minutes) are closed immediately. Most are just pauses between two
/// requests. If clocks jumped over the gap, the real time has normally passed it already, because
/// the first request after the jump was stored for 10 minutes before its eviction. At worst,
/// closing the gap refuses correct requests for 10 minutes.
const GAP_MS_MIN: i64 = 600_000;
/// Above this number of spans the oldest gap is closed, because its time has most likely passed.
const SPANS_MAX: usize = 32;

/// Sorted, disjoint, inclusive spans in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forgotten(Vec<(i64, i64)>);

impl Forgotten {
    /// All requests that were made up to a time.
    pub(crate) fn up_to(time_ms: i64) -> Self {
        Self(vec![(0, time_ms.max(0))])
    }

    /// Whether a request made at this time may have been forgotten.
    pub(crate) fn contains(&self, time_ms: i64) -> bool {
        self.0.iter().any(|(from, to)| (*from..=*to).contains(&time_ms))
    }

    /// Records the eviction of a request that was made at this time.
    pub(crate) fn add(&mut self, time_ms: i64) {
        let spans = &mut self.0;
        // Extend the span before this time if it is near, or start a new span. `at` is its index.
        let next = spans.partition_point(|(from, _)| *from <= time_ms);
        let at = match next.checked_sub(1) {
            Some(before) if time_ms <= spans[before].1 => return,
            Some(before) if time_ms - spans[before].1 <= GAP_MS_MIN => {
                spans[before].1 = time_ms;
                before
            }
            _ => {
                spans.insert(next, (time_ms, time_ms));
                next
            }
        };
        // The span may now be near the next one.
        if spans.get(at + 1).is_some_and(|(from, _)| from - time_ms <= GAP_MS_MIN) {
            self.close(at);
        }
        // Close each earlier gap that is no longer than the span after it. Later gaps stay open,
        // because clocks that were corrected may not have reached their time yet.
        for gap in (0..at).rev() {
            let gap_start = self.0[gap].1;
            let (from, to) = self.0[gap + 1];
            if from - gap_start <= to - from {
                self.close(gap);
            }
        }
        while self.0.len() > SPANS_MAX {
            self.close(0);
        }
    }

    /// Merges the span at index `gap` with the next one.
    fn close(&mut self, gap: usize) {
        let (_, to) = self.0.remove(gap + 1);
        self.0[gap].1 = to;
    }
}

/// Stored as one flat, ascending list of times.
impl<C> Encode<C> for Forgotten {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.array(2 * self.0.len() as u64)?;
        self.0.iter().try_for_each(|(from, to)| e.i64(*from)?.i64(*to)?.ok())
    }
}

impl<C> Decode<'_, C> for Forgotten {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        let times: Vec<i64> = decoder.decode()?;
        match times.as_chunks() {
            (spans, []) if times.is_sorted() => {
                Ok(Self(spans.iter().map(|&[from, to]| (from, to)).collect()))
            }
            _ => Err(decode::Error::message(
                "invalid record of expired request ids: its timestamps are out of order",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 24 * 60 * MINUTE;

    /// Adds a time every `step` ms, for `length` ms.
    fn run(forgotten: &mut Forgotten, from: i64, length: i64, step: i64) {
        for time in (from..=from + length).step_by(usize::try_from(step).unwrap()) {
            forgotten.add(time);
        }
    }

    #[test]
    fn correct_clocks_keep_the_spans_merged() {
        for step in [1_000, 5 * MINUTE] {
            let mut forgotten = Forgotten::default();
            run(&mut forgotten, DAY, DAY, step);
            assert!(forgotten.0.len() <= 2, "{forgotten:?}");
            assert!(forgotten.contains(DAY) && forgotten.contains(2 * DAY - 6 * MINUTE));
            assert!(!forgotten.contains(2 * DAY + 1));
        }
    }

    #[test]
    fn a_period_with_clocks_ahead_leaves_the_times_before_it_usable() {
        let mut forgotten = Forgotten::default();
        run(&mut forgotten, DAY, DAY, 1_000);
        // The clocks are a day ahead for half an hour.
        run(&mut forgotten, 3 * DAY, 30 * MINUTE, 5 * MINUTE);
        assert!(!forgotten.contains(2 * DAY + 1_000), "{forgotten:?}");
        // The clocks are corrected, and a day passes.
        run(&mut forgotten, 2 * DAY + 31 * MINUTE, DAY - 45 * MINUTE, 1_000);
        assert!(!forgotten.contains(3 * DAY - 12 * MINUTE), "the gap is still open: {forgotten:?}");
        assert!(forgotten.contains(3 * DAY + 15 * MINUTE));
        run(&mut forgotten, 3 * DAY + 31 * MINUTE, 6 * MINUTE, 1_000);
        assert_eq!(forgotten.0, [(DAY, 3 * DAY + 37 * MINUTE)]);
    }

    #[test]
    fn clocks_that_jump_ahead_twice_leave_both_gaps_usable() {
        let mut forgotten = Forgotten::default();
        run(&mut forgotten, DAY, DAY, 1_000);
        // The clocks are an hour ahead for two minutes, then a day ahead.
        run(&mut forgotten, 2 * DAY + 60 * MINUTE, 2 * MINUTE, 1_000);
        run(&mut forgotten, 3 * DAY, MINUTE, 1_000);
        for minutes in [14, 50, 70, 1_000] {
            assert!(!forgotten.contains(2 * DAY + minutes * MINUTE), "{minutes}: {forgotten:?}");
        }
    }

    #[test]
    fn a_gap_closes_when_the_next_span_is_as_long() {
        let mut forgotten = Forgotten::default();
        forgotten.add(DAY);
        run(&mut forgotten, DAY + 60 * MINUTE, 59 * MINUTE, 1_000);
        assert!(!forgotten.contains(DAY + 30 * MINUTE));
        forgotten.add(DAY + 120 * MINUTE);
        assert!(forgotten.contains(DAY + 30 * MINUTE));
    }

    #[test]
    fn spans_stay_bounded_and_sorted_and_lose_no_time() {
        let mut forgotten = Forgotten::default();
        let mut added = Vec::new();
        let mut time = 1_i64;
        for step in 0..2_000_i64 {
            // Pseudo-random times from a Lehmer generator.
            time = time * 48_271 % 2_147_483_647;
            let at = time * (1 + step % 7) * 1_000;
            forgotten.add(at);
            added.push(at);
            assert!(forgotten.0.len() <= SPANS_MAX);
            assert!(forgotten.0.is_sorted_by(|one, next| one.1 < next.0), "{forgotten:?}");
        }
        assert!(added.iter().all(|at| forgotten.contains(*at)));
        assert_eq!(codec::decode(&codec::encode(&forgotten)), Some(forgotten));
        assert_eq!(codec::decode::<Forgotten>(&codec::encode(&[1])), None);
        assert_eq!(codec::decode::<Forgotten>(&codec::encode(&[2, 1])), None);
    }
}
