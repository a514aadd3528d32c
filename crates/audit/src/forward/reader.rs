//! Reads consecutive records from the audit files (segments), while others append and delete.

use std::fs::File;
use std::io::{self, BufReader, Seek as _, SeekFrom};
use std::path::Path;

use crate::chain::{Head, Link};
use crate::files::{Segment, segments};

/// A batch ends at this size. Bounds memory, and what is repeated after a failed delivery.
const BATCH_BYTES: usize = 256 * 1024;

/// The position just after a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) head: Head,
    /// The segment's first record and an offset in it, if known. Saves searching the segment.
    at: Option<(u64, u64)>,
}

impl Position {
    pub(super) const fn after(head: Head) -> Self {
        Self { head, at: None }
    }
}

/// One or more records without a gap.
pub(super) struct Records {
    pub(super) start: Position,
    pub(super) end: Position,
    pub(super) lines: Vec<u8>,
}

/// Reads the records after `from`, up to number `synced`. Skips deleted and damaged ones.
pub(super) fn read(dir: &Path, from: Position, synced: u64) -> io::Result<Option<Records>> {
    let all = segments(dir)?;
    let started = all.partition_point(|segment| segment.first.saturating_sub(1) <= from.head.sequence);
    let rest = &all[started.saturating_sub(1)..];
    rest.iter().find_map(|segment| read_segment(segment, from, synced).transpose()).transpose()
}

fn read_segment(segment: &Segment, from: Position, synced: u64) -> io::Result<Option<Records>> {
    let mut offset = from.at.filter(|(first, _)| *first == segment.first).map_or(0, |(_, offset)| offset);
    let mut file = BufReader::new(File::open(&segment.path)?);
    file.seek(SeekFrom::Start(offset))?;
    let position = |head, offset| Position { head, at: Some((segment.first, offset)) };
    let mut found = None;
    let mut line = Vec::new();
    loop {
        let begin = offset;
        let link = Link::read_next(&mut file, &mut line)?;
        offset += line.len() as u64;
        if line.is_empty() {
            return Ok(found);
        }
        let wanted = |link: &Link| link.sequence > from.head.sequence && link.sequence <= synced;
        let Some(link) = link.filter(wanted) else { continue };
        let start = position(link.before(), begin);
        let records = found.get_or_insert_with(|| Records { start, end: start, lines: Vec::new() });
        if records.end.head != start.head {
            return Ok(found);
        }
        records.lines.extend_from_slice(&line);
        records.end = position(link.head(), offset);
        if link.sequence == synced || records.lines.len() >= BATCH_BYTES {
            return Ok(found);
        }
    }
}
