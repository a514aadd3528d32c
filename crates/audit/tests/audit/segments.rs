//! Tests rotation, retention and recovery at their exact bounds, on the files without a writer.

use std::path::Path;
use std::time::{Duration, SystemTime};

use pi_audit::files::{Batch, Files, Sink as _, segment_path, segments};
use pi_audit::{Head, Options};

use crate::harness::options;

const SEGMENT_BYTES: u64 = 256 * 1024;
/// The length of every line of these tests, so that 32 fill a segment.
const LINE_BYTES: usize = 8 * 1024;

struct Trail {
    files: Files,
    head: Head,
}

impl Trail {
    fn open(options: Options) -> Self {
        let mut files = Files::new(options);
        let head = files.open(None).unwrap().head;
        Self { files, head }
    }

    /// Appends one batch, and returns whether it started a segment.
    fn append(&mut self, records: usize) -> bool {
        let mut batch = Batch { first: self.head.sequence + 1, ..Batch::default() };
        for _ in 0..records {
            let mut empty = Vec::new();
            self.head.clone().append(br#"{"a":""}"#, &mut empty);
            let body = format!(r#"{{"a":"{}"}}"#, "x".repeat(LINE_BYTES - empty.len()));
            self.head.append(body.as_bytes(), &mut batch.lines);
            batch.ends.push(batch.lines.len());
        }
        self.files.append(&batch).unwrap()
    }

    /// The last record that retention would delete.
    fn expired(&mut self, now: SystemTime, through_max: u64) -> Option<u64> {
        self.files.expired(now, through_max).unwrap().map(|removal| removal.through.sequence)
    }
}

/// The first record and the number of lines of each segment.
fn layout(dir: &Path) -> Vec<(u64, u64)> {
    segments(dir).unwrap().iter().map(|segment| (segment.first, segment.bytes / LINE_BYTES as u64)).collect()
}

#[test]
fn a_segment_is_filled_to_its_last_byte_and_a_batch_may_span_several() {
    let dir = tempfile::tempdir().unwrap();
    let mut trail = Trail::open(options(dir.path()));
    assert_eq!([31, 1, 1, 70].map(|records| trail.append(records)), [false, false, true, true]);
    assert_eq!(layout(dir.path()), [(1, 32), (33, 32), (65, 32), (97, 7)]);
}

#[test]
fn an_old_segment_is_closed_unless_it_is_empty() {
    let dir = tempfile::tempdir().unwrap();
    let mut trail = Trail::open(Options { segment_age: Duration::ZERO, ..options(dir.path()) });
    for _ in 0..2 {
        trail.files.reserve().unwrap();
        trail.append(1);
    }
    assert_eq!(layout(dir.path()), [(1, 1), (2, 1)]);

    trail.append(1);
    assert_eq!(layout(dir.path()), [(1, 1), (2, 2)], "without a reserve, the segment is continued");
}

#[test]
fn retention_deletes_only_what_exceeds_a_limit_and_was_forwarded() {
    let all = u64::MAX;
    // Three closed segments of 32 records, and an open one with 16.
    let total = 3 * SEGMENT_BYTES + SEGMENT_BYTES / 2;
    for (keep_segments, keep_bytes, forwarded, expected) in [
        (Some(3), Some(total), all, None),
        (Some(2), None, all, Some(32)),
        (Some(1), None, all, Some(64)),
        (None, Some(total - 1), all, Some(32)),
        (None, Some(total - SEGMENT_BYTES), all, Some(32)),
        (None, Some(total - SEGMENT_BYTES - 1), all, Some(64)),
        (Some(0), Some(0), all, Some(96)),
        (Some(0), None, 64, Some(64)),
        (Some(0), None, 63, Some(32)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut trail = Trail::open(Options { keep_segments, keep_bytes, ..options(dir.path()) });
        trail.append(112);
        let through = trail.expired(SystemTime::now(), forwarded);
        assert_eq!(through, expected, "{keep_segments:?} segments, {keep_bytes:?} bytes, up to {forwarded}");
    }
}

#[test]
fn a_closed_segment_is_kept_for_exactly_its_age() {
    let (dir, day) = (tempfile::tempdir().unwrap(), Duration::from_secs(86_400));
    let mut trail = Trail::open(Options { keep_age: Some(day), ..options(dir.path()) });
    trail.append(33);

    let end = segments(dir.path()).unwrap()[0].modified + day;
    assert_eq!(trail.expired(end, u64::MAX), None);
    assert_eq!(trail.expired(end + Duration::from_millis(1), u64::MAX), Some(32));
}

#[test]
fn unacknowledged_records_are_cut_without_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let mut trail = Trail::open(options(dir.path()));
    trail.append(2);
    let acknowledged = trail.head;
    trail.append(40);

    let opened = trail.files.open(Some(acknowledged)).unwrap();
    assert_eq!(
        (opened.head, opened.cut_bytes, opened.cut_kept_in),
        (acknowledged, 40 * LINE_BYTES as u64, None)
    );
    assert_eq!(layout(dir.path()), [(1, 2)]);
}

#[test]
fn each_cut_at_the_same_place_keeps_its_own_copy() {
    let dir = tempfile::tempdir().unwrap();
    let mut trail = Trail::open(options(dir.path()));
    let copies = ["first\n", "second\n"].map(|line| {
        std::fs::write(segment_path(dir.path(), 1), line).unwrap();
        trail.files.open(None).unwrap().cut_kept_in.unwrap()
    });
    assert_eq!(copies.map(|path| std::fs::read_to_string(path).unwrap()), ["first\n", "second\n"]);
}

#[test]
fn a_directory_that_others_can_read_is_made_private() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o750)).unwrap();
    Trail::open(options(dir.path()));
    assert_eq!(dir.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn the_defaults_are_the_documented_ones() {
    let Options { segment_bytes, segment_age, keep_bytes, .. } = Options::new("audit".into());
    assert_eq!((segment_bytes, segment_age.as_secs(), keep_bytes), (64 << 20, 86_400, Some(4 << 30)));
    assert_eq!(pi_audit::options::SEGMENT_BYTES, 256 << 10..=256 << 20);
}

#[test]
fn a_segment_is_named_by_its_first_record() {
    assert_eq!(segment_path(Path::new("audit"), 17), Path::new("audit/audit-00000000000000000017.jsonl"));
}
