//! How a trail is kept: sizes, ages, bounds.

use std::path::PathBuf;
use std::time::Duration;

use crate::forward::Forward;

/// Bounds of [`Options::segment_bytes`]: room for some hundred records; what a scan at start reads in a second.
pub const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 256 * 1024..=256 * 1024 * 1024;

/// How a trail is kept.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory; made with mode 0700 when it is missing.
    pub dir: PathBuf,
    /// A segment (a file) holds at most so many bytes; within [`SEGMENT_BYTES`].
    pub segment_bytes: u64,
    /// A segment is closed when its first record is so old, if not before.
    pub segment_age: Duration,
    /// The oldest segments are deleted while all of them have more bytes; `None`: never for that reason.
    pub keep_bytes: Option<u64>,
    /// Segments closed so long ago are deleted; `None`: never for that reason.
    pub keep_age: Option<Duration>,
    /// So many closed segments are kept beside the open one; `None`: as many as there are.
    pub keep_segments: Option<u64>,
    /// Records that may wait for the writer. An access beyond it is refused, another record dropped and counted.
    pub queue_records_max: usize,
    /// Denials of callers recorded per second; the others are counted in one record each second. So that nobody without
    /// a credential can fill the disk or push history out of retention.
    pub denials_per_second_max: u32,
    /// How often a failed trail is tried again, and housekeeping done.
    pub retry_every: Duration,
    /// How long the writer collects records before a sync, unless a caller waits for one of them.
    pub linger: Duration,
    /// The trail takes no room that would leave fewer bytes free on its disk.
    pub leave_free_bytes: u64,
    /// Where records are also sent.
    pub forward: Option<Forward>,
}

impl Options {
    /// The defaults, in this directory.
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
        }
    }
}
