//! The settings of an audit trail: rotation, retention and limits.

use std::path::PathBuf;
use std::time::Duration;

use crate::destination::Destination;

/// Allowed values of [`Options::segment_bytes`]: from a few hundred records up to what the scan at
/// startup reads in a second.
pub const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 256 * 1024..=256 * 1024 * 1024;

/// The settings of an audit trail.
#[derive(Clone, Debug)]
pub struct Options {
    /// The trail's directory. Created with mode 0700 if missing.
    pub dir: PathBuf,
    /// Maximum size of a segment file, within [`SEGMENT_BYTES`].
    pub segment_bytes: u64,
    /// The age at which the open segment is rotated.
    pub segment_age: Duration,
    /// Maximum total size of the segments. The oldest are deleted first.
    pub keep_bytes: Option<u64>,
    /// How long a closed segment is kept.
    pub keep_age: Option<Duration>,
    /// Maximum number of closed segments.
    pub keep_segments: Option<u64>,
    /// Capacity of the writer's queue. When it is full, payload reads are refused, and other
    /// records are dropped and counted.
    pub queue_records_max: usize,
    /// Maximum number of denials recorded per second; the excess is only counted. Prevents
    /// unauthenticated clients from filling the disk or pushing history out of retention.
    pub denials_per_second_max: u32,
    /// Interval between retries after a failure, and between idle maintenance runs.
    pub retry_every: Duration,
    /// How long the writer collects records before a sync, unless a caller waits for one of them.
    pub linger: Duration,
    /// Preallocation leaves at least this many bytes free on the disk.
    pub leave_free_bytes: u64,
    /// Where records are also sent.
    pub forward: Option<Forward>,
    /// The [fingerprint](crate::Names::fingerprint) of the names, for the record `audit_started`.
    pub names_fingerprint: Option<String>,
    /// The fingerprint of the previous start, if it is known. With it, that one record shows a
    /// change of the key, even if a search skips the previous start or retention has deleted it.
    pub previous_names_fingerprint: Option<String>,
}

/// Where records are forwarded to.
#[derive(Clone, Debug)]
pub struct Forward {
    /// The receiver.
    pub destination: Destination,
    /// Whether retention keeps a segment until all its records are delivered.
    pub holds_retention: bool,
}

impl Options {
    /// The default settings for a trail in `dir`.
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            segment_bytes: 64 * 1024 * 1024,
            segment_age: Duration::from_secs(24 * 3_600),
            keep_bytes: Some(4 * 1024 * 1024 * 1024),
            keep_age: None,
            keep_segments: None,
            queue_records_max: 16_384,
            denials_per_second_max: 100,
            retry_every: Duration::from_secs(1),
            linger: Duration::from_millis(10),
            leave_free_bytes: 0,
            forward: None,
            names_fingerprint: None,
            previous_names_fingerprint: None,
        }
    }
}
