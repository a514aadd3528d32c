//! What is counted as it happens: requests, with how long they took, and changes of leader.
//!
//! A request costs two reads of the clock, a look-up, an atomic addition and a short lock. Time series begin to exist with
//! their first request.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use tonic::Code;

/// Names and values of labels.
pub type Labels<const N: usize> = [(&'static str, String); N];

/// gRPC's names, by number.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
/// Bounds of the histogram, in seconds: from a read in memory to the longest usual deadline.
const SECONDS: [f64; 13] = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];
/// The value of whatever was not announced, so that no caller makes time series.
const OTHER: &str = "other";

/// Requests by one label and their gRPC code, and how long they took by that label.
#[derive(Debug)]
pub struct Requests {
    label: &'static str,
    counts: Family<Labels<2>, Counter>,
    durations: Family<Labels<1>, Histogram>,
    indexes: HashMap<String, usize>,
    /// One for each value of the label, then one for all others.
    kinds: Vec<Series>,
}

/// The time series of one value, as far as they exist.
#[derive(Debug, Default)]
struct Series {
    value: String,
    codes: [OnceLock<Counter>; CODES.len()],
    duration: OnceLock<Histogram>,
}

impl Requests {
    /// Registers `requests_total{LABEL, code}` and `request_duration_seconds{LABEL}`, for these values of the label.
    pub fn new(
        registry: &mut Registry,
        label: &'static str,
        values: impl IntoIterator<Item = String>,
    ) -> Arc<Self> {
        let histogram: fn() -> Histogram = || Histogram::new(SECONDS);
        let counts = Family::default();
        let durations = Family::new_with_constructor(histogram);
        let help = format!("Requests by {label} and gRPC code; CANCELLED: the caller left");
        registry.register("requests", help, Family::clone(&counts));
        let help = format!("Time until the answer, or a stream's first part, by {label}");
        registry.register_with_unit("request_duration", help, Unit::Seconds, Family::clone(&durations));
        let values = values.into_iter().chain([OTHER.to_owned()]);
        let kinds: Vec<_> = values.map(|value| Series { value, ..Series::default() }).collect();
        let indexes = kinds.iter().enumerate().map(|(at, kind)| (kind.value.clone(), at)).collect();
        Arc::new(Self { label, counts, durations, indexes, kinds })
    }

    /// A request begins.
    #[must_use]
    pub fn begin(self: &Arc<Self>, value: &str) -> Running {
        let kind = self.indexes.get(value).copied().unwrap_or(self.kinds.len() - 1);
        Running { requests: Arc::clone(self), kind, begun: Instant::now(), code: Code::Cancelled }
    }
}

/// A request that was not answered yet. It is counted when this is dropped: as cancelled, unless it ended before.
#[derive(Debug)]
pub struct Running {
    requests: Arc<Requests>,
    kind: usize,
    begun: Instant,
    code: Code,
}

impl Running {
    /// The request was answered with this code.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Requests { label, counts, durations, kinds, .. } = &*self.requests;
        let Series { value, codes, duration } = &kinds[self.kind];
        let (code, seconds) = (self.code as usize, self.begun.elapsed().as_secs_f64());
        let labels = || [(*label, value.clone()), ("code", CODES[code].to_owned())];
        codes[code].get_or_init(|| counts.get_or_create_owned(&labels())).inc();
        duration.get_or_init(|| durations.get_or_create_owned(&[(*label, value.clone())])).observe(seconds);
    }
}

/// Counts how often another node leads a region than before, as seen from here.
#[derive(Debug, Default)]
pub struct Leaders {
    /// The last one known; 0 before the first.
    last: AtomicU64,
    changes: AtomicU64,
}

impl Leaders {
    /// This node leads; 0 when none is known, which is no change yet.
    pub fn saw(&self, leader: u64) {
        if leader != 0 {
            let before = self.last.swap(leader, Ordering::Relaxed);
            self.changes.fetch_add(u64::from(before != 0 && before != leader), Ordering::Relaxed);
        }
    }

    /// How often so far.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}
