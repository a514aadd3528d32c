//! Generates load, and counts its outcomes.
//!
//! A closed loop sends a request when the previous one is answered, so it slows down with the
//! servers. An open loop follows a schedule. It counts latency from the scheduled time, so a stall
//! shows in every request that it delays.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// An open loop skips a request while this many are unanswered. It is twice the gateway's limit for
/// a region, so that the servers have to refuse requests before the load program skips any.
pub const OUTSTANDING_MAX: usize = 8_192;
/// An open loop that is late sends this many requests before it reads answers.
const SENT_PER_TURN: u64 = 32;
/// The resolution of Tokio's timers.
const TIMER_STEP: Duration = Duration::from_millis(1);
/// The share of its requests that an open loop must send to count as on schedule.
const ON_SCHEDULE: f64 = 0.95;

/// A failed operation.
#[derive(Debug)]
pub struct Failure {
    /// The server's reason, or a short name for a failure without one.
    pub reason: String,
    pub message: String,
}

impl Failure {
    pub fn new(reason: &str, message: impl ToString) -> Self {
        Self { reason: reason.to_owned(), message: message.to_string() }
    }
}

/// The outcome of one operation.
pub type Outcome = Result<(), Failure>;

/// A warmup from `start` to `begin`, and the measured time from `begin` to `end`.
#[derive(Clone, Copy)]
pub struct Window {
    pub start: Instant,
    pub begin: Instant,
    pub end: Instant,
}

impl Window {
    pub fn new(warmup: Duration, measured: Duration) -> Self {
        let start = Instant::now();
        Self { start, begin: start + warmup, end: start + warmup + measured }
    }

    pub fn seconds(&self) -> f64 {
        (self.end - self.begin).as_secs_f64()
    }

    fn contains(&self, time: Instant) -> bool {
        (self.begin..self.end).contains(&time)
    }
}

/// An operation that has ended.
struct Finished {
    scheduled: Instant,
    ended: Instant,
    outcome: Outcome,
}

impl Finished {
    async fn of(scheduled: Instant, operation: impl Future<Output = Outcome>) -> Self {
        let outcome = operation.await;
        Self { scheduled, ended: Instant::now(), outcome }
    }
}

/// The outcomes of one load.
pub struct Tally {
    window: Window,
    /// Successes that ended in the measured time.
    pub successes: u64,
    /// Of the successes that were scheduled in the measured time, even if they ended after it.
    latencies_us: Histogram<u64>,
    /// All operations, including those of the warmup.
    pub operations: u64,
    /// Failures by reason, including those of the warmup.
    pub failures: BTreeMap<String, u64>,
    first_failure: Option<Failure>,
    /// Requests of an open loop that were sent in the measured time.
    sent: u64,
    /// Requests of an open loop that were skipped in the measured time.
    skipped: u64,
}

impl Tally {
    fn new(window: Window) -> Result<Self> {
        Ok(Self {
            window,
            successes: 0,
            // Three significant digits, up to an hour.
            latencies_us: Histogram::new_with_bounds(1, 3_600_000_000, 3)?,
            operations: 0,
            failures: BTreeMap::new(),
            first_failure: None,
            sent: 0,
            skipped: 0,
        })
    }

    fn record(&mut self, Finished { scheduled, ended, outcome }: Finished) {
        self.operations += 1;
        if let Err(failure) = outcome {
            *self.failures.entry(failure.reason.clone()).or_default() += 1;
            self.first_failure.get_or_insert(failure);
            return;
        }

        self.successes += u64::from(self.window.contains(ended));
        if self.window.contains(scheduled) {
            self.latencies_us.saturating_record((ended - scheduled).as_micros() as u64);
        }
    }

    pub fn per_second(&self) -> f64 {
        self.successes as f64 / self.window.seconds()
    }

    pub fn sent_per_second(&self) -> f64 {
        self.sent as f64 / self.window.seconds()
    }

    /// A quantile of the successes' latencies; NaN without a success.
    pub fn latency_ms(&self, quantile: f64) -> f64 {
        if self.latencies_us.is_empty() {
            return f64::NAN;
        }
        self.latencies_us.value_at_quantile(quantile) as f64 / 1_000.0
    }

    pub fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    pub fn first_failure(&self) -> Option<String> {
        self.first_failure.as_ref().map(|first| format!("{}: {}", first.reason, first.message))
    }

    /// Why an open loop did not offer `rate`, if it did not.
    pub fn shortfall(&self, rate: f64) -> Option<String> {
        // One request more or less in a window is rounding.
        let scheduled = rate * self.window.seconds() - 1.0;
        let is_short = |requests: u64| (requests as f64) < scheduled * ON_SCHEDULE;
        if is_short(self.sent + self.skipped) {
            Some("the load program was too slow to keep the rate".to_owned())
        } else if is_short(self.sent) {
            Some(format!("the load program skipped requests while {OUTSTANDING_MAX} were unanswered"))
        } else {
            None
        }
    }
}

/// Keeps `clients` operations in flight. `operation` gets consecutive numbers.
pub async fn closed_loop<F>(window: Window, clients: usize, operation: impl Fn(u64) -> F) -> Result<Tally>
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let mut tally = Tally::new(window)?;
    let mut running = JoinSet::new();
    let mut numbers = 0..;
    loop {
        let free = if Instant::now() < window.end { clients - running.len() } else { 0 };
        for number in numbers.by_ref().take(free) {
            running.spawn(Finished::of(Instant::now(), operation(number)));
        }
        let Some(finished) = running.join_next().await else { return Ok(tally) };
        tally.record(finished?);
    }
}

/// Starts `rate` operations per second, evenly spaced. Each must have a deadline of its own.
pub async fn open_loop<F>(window: Window, rate: f64, operation: impl Fn(u64) -> F) -> Result<Tally>
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let interval = Duration::try_from_secs_f64(rate.recip()).context("the rate of the load is 0")?;
    let mut tally = Tally::new(window)?;
    let mut running = JoinSet::new();
    for number in 0.. {
        let scheduled = window.start + interval.mul_f64(number as f64);
        if scheduled >= window.end {
            break;
        }
        if scheduled > Instant::now() {
            wait_until(scheduled, interval).await?;
        } else if number % SENT_PER_TURN == 0 {
            tokio::task::yield_now().await;
        }
        while let Some(finished) = running.try_join_next() {
            tally.record(finished?);
        }

        let now = Instant::now();
        if now >= window.end {
            break;
        }
        let is_measured = u64::from(window.contains(now));
        if running.len() < OUTSTANDING_MAX {
            running.spawn(Finished::of(scheduled, operation(number)));
            tally.sent += is_measured;
        } else {
            tally.skipped += is_measured;
        }
    }

    while let Some(finished) = running.join_next().await {
        tally.record(finished?);
    }
    Ok(tally)
}

/// Tokio's timers would add up to 2 ms to each latency, so a slow schedule uses a thread's sleep.
async fn wait_until(time: Instant, interval: Duration) -> Result<()> {
    if interval < 2 * TIMER_STEP {
        tokio::time::sleep_until(time).await;
    } else {
        let time = time.into_std();
        let sleep = move || std::thread::sleep(time.saturating_duration_since(std::time::Instant::now()));
        tokio::task::spawn_blocking(sleep).await?;
    }
    Ok(())
}

/// Runs `load` with a thread and a runtime of its own, so that it does not delay the caller.
pub async fn on_own_thread<T: Send + 'static>(
    load: impl AsyncFnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let runtime = pi_runtime::build(Some(1))?;
    let (result, received) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || result.send(runtime.block_on(load())).is_ok());
    received.await.context("the load thread panicked")?
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn throughput_counts_by_the_end_and_latency_by_the_scheduled_time() {
        let window = Window::new(1_000 * MS, 2_000 * MS);
        let mut tally = Tally::new(window).unwrap();
        let mut record = |scheduled: u32, ended: u32, outcome| {
            let [scheduled, ended] = [scheduled, ended].map(|ms| window.start + ms * MS);
            tally.record(Finished { scheduled, ended, outcome });
        };
        record(0, 1_900, Ok(()));
        record(1_500, 1_501, Ok(()));
        record(2_999, 3_001, Ok(()));
        record(0, 1, Err(Failure::new("OVERLOADED", "in the warmup")));
        record(1_500, 2_500, Err(Failure::new("OVERLOADED", "later")));

        assert_eq!((tally.per_second(), tally.operations), (1.0, 5));
        assert_eq!([0.5, 1.0].map(|quantile| tally.latency_ms(quantile)), [1.0, 2.0]);
        assert_eq!(tally.failures, BTreeMap::from([("OVERLOADED".to_owned(), 2)]));
        assert_eq!(tally.first_failure().unwrap(), "OVERLOADED: in the warmup");
    }

    #[test]
    fn a_shortfall_names_its_cause() {
        let shortfall = |sent, skipped| {
            let tally = Tally::new(Window::new(Duration::ZERO, 1_000 * MS)).unwrap();
            Tally { sent, skipped, ..tally }.shortfall(1_000.0)
        };
        assert_eq!(shortfall(960, 0), None);
        assert!(shortfall(500, 100).unwrap().contains("too slow"));
        assert!(shortfall(500, 500).unwrap().contains("skipped"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_of_the_load_program_counts_as_latency() {
        // The clock jumps in the first operation, so the next ones are sent late and end instantly.
        let stall = |number: u64| async move {
            if number == 0 {
                tokio::time::advance(200 * MS).await;
            }
            Ok(())
        };
        let window = Window::new(5 * MS, 995 * MS);
        let tally = open_loop(window, 1_000.0, stall).await.unwrap();
        assert!(tally.latency_ms(1.0) >= 189.0, "{} ms", tally.latency_ms(1.0));
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_loop_does_not_wait_for_answers_but_bounds_them() {
        let window = Window::new(Duration::ZERO, 1_500 * MS);
        let unanswered = move |_| async move {
            tokio::time::sleep_until(window.end).await;
            Ok(())
        };
        let tally = open_loop(window, 100_000.0, unanswered).await.unwrap();
        assert!((2..=OUTSTANDING_MAX as u64).contains(&tally.operations), "{}", tally.operations);
        assert!(tally.shortfall(100_000.0).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_loop_keeps_its_number_of_operations_in_flight() {
        let counts = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
        let operation = |_| {
            let counts = Arc::clone(&counts);
            async move {
                let [running, most] = &*counts;
                most.fetch_max(running.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
                tokio::time::sleep(5 * MS).await;
                running.fetch_sub(1, Ordering::Relaxed);
                Ok(())
            }
        };
        closed_loop(Window::new(Duration::ZERO, 300 * MS), 3, operation).await.unwrap();
        assert_eq!(counts.each_ref().map(|count| count.load(Ordering::Relaxed)), [0, 3]);
    }
}
