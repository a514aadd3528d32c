//! Metrics that nodes and gateways share: request counts, latencies and leader changes.
//!
//! A request costs two clock reads, a lookup, an atomic addition and a short lock. A time series is
//! created by its first request.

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

/// The names of gRPC status codes, indexed by code.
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
/// Replaces unregistered label values, so that callers cannot create time series.
const OTHER: &str = "other";

/// Request counts by one label and gRPC code, and latencies by that label.
#[derive(Debug)]
pub struct Requests {
    label: &'static str,
    counts: Family<Labels<2>, Counter>,
    durations: Family<Labels<1>, Histogram>,
    indexes: HashMap<String, usize>,
    /// One entry for each registered label value, then one for [`OTHER`].
    kinds: Vec<Series>,
}

/// The lazily created time series of one label value.
#[derive(Debug, Default)]
struct Series {
    value: String,
    codes: [OnceLock<Counter>; CODES.len()],
    duration: OnceLock<Histogram>,
}

impl Requests {
    /// Registers `requests_total{LABEL, code}` and `request_duration_seconds{LABEL}`. `values` are
    /// the label's allowed values.
    pub fn new(
        registry: &mut Registry,
        label: &'static str,
        values: impl IntoIterator<Item = String>,
    ) -> Arc<Self> {
        let histogram: fn() -> Histogram = || Histogram::new(SECONDS);
        let counts = Family::default();
        let durations = Family::new_with_constructor(histogram);
        let help =
            format!("Requests by {label} and gRPC code; CANCELLED means the client canceled or disconnected");
        registry.register("requests", help, Family::clone(&counts));
        let help = format!("Request latency by {label}; for streams, the time to the first message");
        registry.register_with_unit("request_duration", help, Unit::Seconds, Family::clone(&durations));
        Self::from_values(label, counts, durations, values)
    }

    /// A counter for one more label value, which shares these already registered metrics.
    pub fn with_value(&self, value: &str) -> Arc<Self> {
        Self::from_values(self.label, self.counts.clone(), self.durations.clone(), [value.to_owned()])
    }

    fn from_values(
        label: &'static str,
        counts: Family<Labels<2>, Counter>,
        durations: Family<Labels<1>, Histogram>,
        values: impl IntoIterator<Item = String>,
    ) -> Arc<Self> {
        let values = values.into_iter().chain([OTHER.to_owned()]);
        let kinds: Vec<_> = values.map(|value| Series { value, ..Series::default() }).collect();
        let indexes = kinds.iter().enumerate().map(|(at, kind)| (kind.value.clone(), at)).collect();
        Arc::new(Self { label, counts, durations, indexes, kinds })
    }

    /// Starts timing a request with this label value.
    #[must_use]
    pub fn begin(self: &Arc<Self>, value: &str) -> Running {
        let kind = self.indexes.get(value).copied().unwrap_or(self.kinds.len() - 1);
        Running { requests: Arc::clone(self), kind, started: Instant::now(), code: Code::Cancelled }
    }
}

/// A request in progress. Dropping it without [`Running::end`] counts the request as cancelled.
#[derive(Debug)]
pub struct Running {
    requests: Arc<Requests>,
    kind: usize,
    started: Instant,
    code: Code,
}

impl Running {
    /// Counts the request with this status code.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Requests { label, counts, durations, kinds, .. } = &*self.requests;
        let Series { value, codes, duration } = &kinds[self.kind];
        let code = self.code as usize;
        let seconds = self.started.elapsed().as_secs_f64();
        let labels = || [(*label, value.clone()), ("code", CODES[code].to_owned())];
        codes[code].get_or_init(|| counts.get_or_create_owned(&labels())).inc();
        duration.get_or_init(|| durations.get_or_create_owned(&[(*label, value.clone())])).observe(seconds);
    }
}

/// Counts the leader changes that this process observes in a region.
#[derive(Debug, Default)]
pub struct Leaders {
    /// The id of the last known leader, or 0.
    last: AtomicU64,
    changes: AtomicU64,
}

impl Leaders {
    /// Records the current leader. 0 means unknown, and does not count as a change.
    pub fn observe(&self, leader: u64) {
        if leader != 0 {
            let before = self.last.swap(leader, Ordering::Relaxed);
            self.changes.fetch_add(u64::from(before != 0 && before != leader), Ordering::Relaxed);
        }
    }

    /// The number of changes so far.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}
