//! Reads a file of RocksDB's log format, record by record: a write-ahead log, or a manifest.
//!
//! A file consists of blocks of 32 KiB, a block of fragments, and a record is one fragment or goes
//! on in those of the next blocks. What is left at the end of a block and too short for a header is
//! not used. A fragment has
//!
//! | bytes | |
//! |--:|---|
//! | 4 | CRC-32C of kind and content, masked |
//! | 2 | length of the content |
//! | 1 | kind |
//! | 4 | number of the log; only in logs that reuse a file, which this store has none of |
//! | … | content |

use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::files::at;

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// What a disk writes as a whole or not at all.
const SECTOR_BYTES: usize = 512;

/// The kinds of fragments that make up records. Others carry what RocksDB notes for itself.
mod kind {
    pub(super) const WHOLE: u8 = 1;
    pub(super) const FIRST: u8 = 2;
    pub(super) const MIDDLE: u8 = 3;
    pub(super) const LAST: u8 = 4;
    /// The four above, in a log that reuses a file, have this added.
    pub(super) const REUSED: u8 = 4;
}

/// What comes next in a file.
#[derive(Debug)]
pub(super) enum Found<'a> {
    /// A record's content.
    Record(&'a [u8]),
    /// The file's end, behind a whole record.
    End,
    /// Something that was never written, or not to its end.
    Unwritten,
    /// Something that was written and is not what it was. RocksDB refuses it.
    Damaged,
    /// The same, but RocksDB would not report it: it drops what follows, or does not return.
    Unreported,
}

/// What lies at a place of a block.
enum Fragment {
    Intact {
        kind: u8,
        content: Range<usize>,
    },
    Unwritten,
    /// Something that is longer than the file.
    TooLong,
    Damaged,
    Unreported,
}

/// A file that is being read, with one block and one record of it in memory.
pub(super) struct Records {
    file: File,
    path: PathBuf,
    block: Vec<u8>,
    /// Where the next block begins in the file.
    next_block: u64,
    /// Whether `block` is the last one.
    is_last: bool,
    /// What of `block` was read.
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

    /// Where the last whole record ends that [`Records::next`] came past.
    pub(super) fn record_end(&self) -> u64 {
        self.record_end
    }

    /// The error of damage behind the last whole record.
    pub(super) fn damaged(&self) -> Error {
        let place = format!("{} behind byte {}", self.path.display(), self.record_end);
        Error::corrupt(place, "a checksum does not match")
    }

    /// Reads on. Behind anything but a record, [`Records::skip`] must be called first.
    pub(super) fn next(&mut self) -> Result<Found<'_>> {
        self.record.clear();
        let mut begun = false;
        loop {
            if BLOCK_BYTES - self.read < HEADER_BYTES && !self.is_last {
                self.read_block()?;
            }
            if BLOCK_BYTES - self.read < HEADER_BYTES || self.read == self.block.len() {
                return Ok(if begun { Found::Unwritten } else { Found::End });
            }
            let (kind, content) = match self.fragment(self.read) {
                Fragment::Intact { kind, content } => (kind, content),
                Fragment::Unwritten => return Ok(Found::Unwritten),
                // If something follows, then the file has its end, and the length is damaged.
                Fragment::TooLong if self.next_intact(self.read + 1).is_some() => {
                    return Ok(Found::Unreported);
                }
                Fragment::TooLong => return Ok(Found::Unwritten),
                Fragment::Damaged => return Ok(Found::Damaged),
                Fragment::Unreported => return Ok(Found::Unreported),
            };
            self.read = content.end;
            let part = if is_reused(kind) { kind - kind::REUSED } else { kind };
            match (part, begun) {
                (kind::WHOLE | kind::FIRST, false) | (kind::MIDDLE | kind::LAST, true) => {
                    self.record.extend_from_slice(&self.block[content]);
                }
                (kind::WHOLE..=kind::LAST, _) | (_, true) => return Ok(Found::Damaged),
                (_, false) => {}
            }
            begun = matches!(part, kind::FIRST | kind::MIDDLE);
            if !begun {
                self.record_end = self.next_block - BLOCK_BYTES as u64 + self.read as u64;
            }
            if matches!(part, kind::WHOLE | kind::LAST) {
                return Ok(Found::Record(&self.record));
            }
        }
    }

    /// Goes on behind what is no record, where fragments follow each other again to the end of what
    /// was written to the block; else with the next block. Content that looks like a fragment is
    /// not taken for one, because something else follows it.
    pub(super) fn skip(&mut self) -> Result<()> {
        match self.next_intact(self.read) {
            Some(at) => self.read = at,
            None if self.is_last => self.read = self.block.len(),
            None => self.read_block()?,
        }
        Ok(())
    }

    /// Where in the block fragments follow each other again.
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
        // RocksDB takes this for the end of the block, whatever the checksum.
        if length == 0 && kind == 0 {
            return Fragment::Unwritten;
        }
        let begin = at + HEADER_BYTES + if is_reused(kind) { 4 } else { 0 };
        let end = begin + length;
        let checked = at + HEADER_BYTES - 1;
        if self.block.get(checked..end).is_some_and(|checked| masked_crc(checked) == checksum) {
            return Fragment::Intact { kind, content: begin..end };
        }
        if self.was_never_written(at..end) {
            return Fragment::Unwritten;
        }
        if is_reused(kind) {
            return Fragment::Unreported;
        }
        if end <= self.block.len() || !self.is_last {
            return Fragment::Damaged;
        }
        // The checksum does not cover the length.
        if masked_crc(&self.block[checked..]) == checksum { Fragment::Unreported } else { Fragment::TooLong }
    }

    /// Whether a sector that a fragment lies in has nothing but zeros from the fragment's begin on.
    /// Whole records are written, so a sector that was not written again ends in zeros, also behind
    /// the fragment.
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

/// Whether a fragment of this kind has the number of its log in the header.
fn is_reused(kind: u8) -> bool {
    matches!(kind, 5..=8 | 11 | 131)
}

/// RocksDB's checksum: masked, so that a checksum of data that contains checksums is as good as
/// any.
fn masked_crc(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}
