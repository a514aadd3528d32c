//! A stub that replaces the published crate `base2histogram` through `[patch.crates-io]`.
//!
//! openraft records batch sizes in histograms that only its `runtime-stats` feature can show. We
//! leave that feature off, yet the published crate keeps 26 MiB of tables in each process.
//!
//! The stub omits the methods that `runtime-stats` needs, so enabling the feature fails the build
//! instead of reporting statistics that are always zero.

use std::marker::PhantomData;

/// A histogram that discards all values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// An empty histogram.
    #[must_use]
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Ignores `_value`.
    pub fn record(&mut self, _value: u64) {}

    /// Ignores `_value` and `_count`.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns all zeros.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles that openraft formats. They are always zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PercentileStats {
    /// The number of recorded values.
    pub samples: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p99_9: u64,
}

impl std::fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("not recorded")
    }
}

/// A chart of several histograms that is never drawn.
#[derive(Debug, Clone, Copy, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// An empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self
    }

    /// Returns the chart unchanged.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
