//! Reads the records of a file in RocksDB's log format: a write-ahead log or a manifest.
//!
//! A file consists of 32 KiB blocks of fragments. A record is one fragment, or spans fragments in
//! consecutive blocks. The end of a block is padding if no header fits there. A fragment is:
//!
//! | bytes | field |
//! |--:|---|
//! | 4 | masked CRC-32C of kind and content |
//! | 2 | length of the content |
//! | 1 | kind |
//! | 4 | log number; only in recycled files, which this store does not use |
//! | … | content |

use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::files::at;

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// The kinds of fragments that form records. Other kinds carry RocksDB's own metadata.
mod kind {
    pub(super) const WHOLE: u8 = 1;
    pub(super) const FIRST: u8 = 2;
    pub(super) const MIDDLE: u8 = 3;
    pub(super) const LAST: u8 = 4;
    /// Added to the kind in a recycled file.
    pub(super) const RECYCLED: u8 = 4;
}

/// The result of reading the next record.
#[derive(Debug)]
pub(super) enum NextRecord<'a> {
    Record(&'a [u8]),
    /// The end of the file, after a complete record.
    End,
    /// A record that never reached the disk, or only in part.
    Unwritten,
    /// Corruption that RocksDB reports.
    Damaged,
    /// Corruption that RocksDB would not report: it would drop the rest of the file, or hang.
    Unreported,
}

/// The result of parsing a fragment. The failures correspond to those of [`NextRecord`].
enum Fragment {
    Intact {
        kind: u8,
        content: Range<usize>,
    },
    Unwritten,
    /// The fragment's length reaches beyond the end of the file.
    TooLong,
    Damaged,
    Unreported,
}

/// A record reader that keeps one block and one record in memory.
pub(super) struct Records {
    file: File,
    path: PathBuf,
    block: Vec<u8>,
    /// Where the next block begins in the file.
    next_block: u64,
    /// Whether `block` is the last one.
    is_last: bool,
    /// The read position within `block`.
    read: usize,
    record: Vec<u8>,
    record_end: u64,
}

impl Records {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(at("open", path))?;
        let mut records = Records {
            file,
            path: path.to_owned(),
            block: Vec::with_capacity(BLOCK_BYTES),
            next_block: 0,
            is_last: false,
            read: 0,
            record: Vec::new(),
            record_end: 0,
        };
        records.read_block()?;
        Ok(records)
    }

    /// The file offset after the last complete record that was read.
    pub(super) fn record_end(&self) -> u64 {
        self.record_end
    }

    /// The error for corruption after the last complete record.
    pub(super) fn damaged(&self) -> Error {
        let place = format!("{} after byte {}", self.path.display(), self.record_end);
        Error::corrupt(place, "checksum mismatch")
    }

    /// Reads the next record. After a defect, call [`Records::skip`] before reading on.
    pub(super) fn next(&mut self) -> Result<NextRecord<'_>> {
        self.record.clear();
        let mut in_record = false;
        loop {
            if BLOCK_BYTES - self.read < HEADER_BYTES && !self.is_last {
                self.read_block()?;
            }
            if BLOCK_BYTES - self.read < HEADER_BYTES || self.read == self.block.len() {
                return Ok(if in_record { NextRecord::Unwritten } else { NextRecord::End });
            }
            let (kind, content) = match self.fragment(self.read) {
                Fragment::Intact { kind, content } => (kind, content),
                Fragment::Unwritten => return Ok(NextRecord::Unwritten),
                // Intact fragments follow, so the length is corrupt and the file is not truncated.
                Fragment::TooLong if self.next_intact(self.read + 1).is_some() => {
                    return Ok(NextRecord::Unreported);
                }
                Fragment::TooLong => return Ok(NextRecord::Unwritten),
                Fragment::Damaged => return Ok(NextRecord::Damaged),
                Fragment::Unreported => return Ok(NextRecord::Unreported),
            };
            self.read = content.end;
            let part = if is_recycled(kind) { kind - kind::RECYCLED } else { kind };
            match (part, in_record) {
                (kind::WHOLE | kind::FIRST, false) | (kind::MIDDLE | kind::LAST, true) => {
                    self.record.extend_from_slice(&self.block[content]);
                }
                (kind::WHOLE..=kind::LAST, _) | (_, true) => return Ok(NextRecord::Damaged),
                (_, false) => {}
            }
            in_record = matches!(part, kind::FIRST | kind::MIDDLE);
            if !in_record {
                self.record_end = self.next_block - BLOCK_BYTES as u64 + self.read as u64;
            }
            if matches!(part, kind::WHOLE | kind::LAST) {
                return Ok(NextRecord::Record(&self.record));
            }
        }
    }

    /// Skips a defect. Resumes where intact fragments run to the end of the block's data, or else
    /// at the next block. Requiring the whole run rules out content that resembles a fragment.
    pub(super) fn skip(&mut self) -> Result<()> {
        match self.next_intact(self.read) {
            Some(at) => self.read = at,
            None if self.is_last => self.read = self.block.len(),
            None => self.read_block()?,
        }
        Ok(())
    }

    /// The first offset from which intact fragments run to the end of the block's data.
    fn next_intact(&self, from: usize) -> Option<usize> {
        (from..self.block.len()).find(|at| self.is_intact_from(*at))
    }

    fn is_intact_from(&self, from: usize) -> bool {
        let mut at = from;
        while BLOCK_BYTES - at >= HEADER_BYTES && at < self.block.len() {
            match self.fragment(at) {
                Fragment::Intact { content, .. } => at = content.end,
                _ => return at > from && is_zero(&self.block[at..]),
            }
        }
        at > from
    }

    fn fragment(&self, at: usize) -> Fragment {
        let Some(header) = self.block.get(at..at + HEADER_BYTES) else { return Fragment::Unwritten };
        let checksum = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
        let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
        let kind = header[6];

        // RocksDB treats this as the end of the block, regardless of the checksum.
        if length == 0 && kind == 0 {
            return Fragment::Unwritten;
        }

        let begin = at + HEADER_BYTES + if is_recycled(kind) { 4 } else { 0 };
        let end = begin + length;
        let checked = at + HEADER_BYTES - 1;
        if self.block.get(checked..end).is_some_and(|checked| masked_crc(checked) == checksum) {
            return Fragment::Intact { kind, content: begin..end };
        }

        // The checksum does not match. Find out whether a crash or damage explains that.
        if self.was_never_written(at..end) {
            return Fragment::Unwritten;
        }
        if is_recycled(kind) {
            return Fragment::Unreported;
        }
        if end <= self.block.len() || !self.is_last {
            return Fragment::Damaged;
        }
        // The checksum omits the length. If the rest of the file matches it, the length is corrupt.
        if masked_crc(&self.block[checked..]) == checksum { Fragment::Unreported } else { Fragment::TooLong }
    }

    /// Whether the fragment touches a sector that is all zeros from the fragment's start on. A lost
    /// write leaves zeros up to the end of the sector, even beyond the fragment.
    fn was_never_written(&self, fragment: Range<usize>) -> bool {
        let mut from = fragment.start;
        while from < fragment.end.min(self.block.len()) {
            let to = (from + 1).next_multiple_of(SECTOR_BYTES).min(self.block.len());
            if is_zero(&self.block[from..to]) {
                return true;
            }
            from = to;
        }
        false
    }

    fn read_block(&mut self) -> Result<()> {
        self.block.clear();
        let mut block = (&self.file).take(BLOCK_BYTES as u64);
        let len = block.read_to_end(&mut self.block).map_err(at("read", &self.path))?;
        self.is_last = len < BLOCK_BYTES;
        self.next_block += BLOCK_BYTES as u64;
        self.read = 0;
        Ok(())
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Whether this kind belongs to a recycled file, and so has a log number in its header.
fn is_recycled(kind: u8) -> bool {
    matches!(kind, 5..=8 | 11 | 131)
}

/// RocksDB masks its CRCs, because a CRC over data that contains CRCs is weak.
fn masked_crc(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}
