//! Derives the duration of each test from the output of its program.
//!
//! The stable test harness prints no durations. But it starts the tests in the order of its list,
//! and the next one whenever it has printed a result.

use std::collections::BTreeMap;
use std::time::Duration;

/// The tests of one running program. All times count from its start.
pub struct Timing {
    /// The tests that wait for a thread, in the harness's order.
    waiting: std::vec::IntoIter<String>,
    /// When each running test was started.
    running: BTreeMap<String, Duration>,
    /// The name and duration of each finished test.
    pub finished: Vec<(String, Duration)>,
}

impl Timing {
    /// A program that has just started the first of its `tests` on each of its `threads`.
    pub fn new(tests: Vec<String>, threads: usize) -> Self {
        let mut waiting = tests.into_iter();
        let running = waiting.by_ref().take(threads).map(|test| (test, Duration::ZERO)).collect();
        Self { waiting, running, finished: Vec::new() }
    }

    /// Takes a line that the program has printed at the time `now`.
    pub fn read(&mut self, line: &str, now: Duration) {
        let Some((test, _)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) else {
            return;
        };
        let test = test.trim_end_matches(" - should panic");
        let Some((test, started)) = self.running.remove_entry(test) else { return };

        self.finished.push((test, now - started));
        self.running.extend(self.waiting.next().map(|next| (next, now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_counts_from_the_result_that_freed_its_thread() {
        let mut timing = Timing::new(["a", "b", "c"].map(str::to_owned).to_vec(), 2);
        for (line, second) in [
            ("test b ... ok", 2),
            ("test by_hand ... ignored", 3),
            ("test a has been running for over 60 seconds", 60),
            ("test c - should panic ... ok", 62),
            ("test a ... FAILED", 70),
        ] {
            timing.read(line, Duration::from_secs(second));
        }

        let seconds = timing.finished.iter().map(|(test, took)| (test.as_str(), took.as_secs()));
        assert_eq!(Vec::from_iter(seconds), [("b", 2), ("c", 60), ("a", 70)]);
    }
}
