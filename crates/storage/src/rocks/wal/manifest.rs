//! Reads RocksDB's manifest. Every open checks its records for corruption. If a write-ahead log has
//! a hole, the manifest also shows which logs are replayed and how far each was synced.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use super::decode::Decoder;
use super::records::{NextRecord, Records};
use crate::error::{Error, Result};
use crate::files::{at, read_small};

/// RocksDB's tags for the fields of a manifest record.
mod tag {
    pub(super) const COMPARATOR: u64 = 1;
    pub(super) const LOG_NUMBER: u64 = 2;
    pub(super) const NEXT_FILE: u64 = 3;
    pub(super) const LAST_SEQUENCE: u64 = 4;
    pub(super) const COMPACTED_TO: u64 = 5;
    pub(super) const DELETED_FILE: u64 = 6;
    pub(super) const PREVIOUS_LOG: u64 = 9;
    pub(super) const FIRST_LOG: u64 = 10;
    pub(super) const NEW_FILE: u64 = 103;
    pub(super) const FAMILY: u64 = 200;
    pub(super) const FAMILY_ADDED: u64 = 201;
    pub(super) const FAMILY_DROPPED: u64 = 202;
    pub(super) const LAST_FAMILY: u64 = 203;
    pub(super) const GROUP: u64 = 300;
    /// Fields with a higher tag are length-prefixed, so unknown ones can be skipped.
    pub(super) const OPTIONAL: u64 = 1 << 13;
    pub(super) const LOG_SYNCED: u64 = OPTIONAL + 7;
}

/// The manifest's information about write-ahead logs.
#[derive(Debug, Default)]
pub(crate) struct Manifest {
    /// For each column family, the first log with unflushed changes.
    logs: BTreeMap<u64, u64>,
    first_log: u64,
    /// The sequence number of the last change when the manifest was written.
    pub(super) last_sequence: u64,
    /// The synced length of each log in bytes, by the log's number.
    synced: BTreeMap<u64, u64>,
}

/// Refuses a manifest with damage that RocksDB would not report. A missing one is left to RocksDB.
pub(crate) fn check_manifest(db: &Path) -> Result<()> {
    let Some(path) = manifest_path(db).ok().filter(|path| path.exists()) else { return Ok(()) };
    let mut records = Records::open(&path)?;
    loop {
        match records.next()? {
            NextRecord::Record(_) => {}
            NextRecord::Unreported => return Err(records.damaged()),
            NextRecord::End | NextRecord::Unwritten | NextRecord::Damaged => return Ok(()),
        }
    }
}

/// The path of the database's current manifest.
pub(crate) fn manifest_path(db: &Path) -> Result<PathBuf> {
    let current = db.join("CURRENT");
    let name = read_small(&current).map_err(at("read", &current))?;
    Ok(db.join(OsStr::from_bytes(name.trim_ascii())))
}

impl Manifest {
    pub(crate) fn read(db: &Path) -> Result<Self> {
        let path = manifest_path(db)?;
        let mut records = Records::open(&path)?;
        // The default column family exists without a record that adds it.
        let mut manifest = Manifest { logs: [(0, 0)].into(), ..Manifest::default() };
        while let NextRecord::Record(record) = records.next()? {
            let why = "the RocksDB manifest has a record that this release does not support";
            manifest.apply(record).ok_or_else(|| Error::corrupt(path.display(), why))?;
        }
        Ok(manifest)
    }

    /// The numbers of the logs that a flush began or that were closed, including obsolete ones.
    pub(crate) fn named_logs(&self) -> impl Iterator<Item = u64> {
        self.logs.values().chain(self.synced.keys()).copied()
    }

    /// The first log that an open replays. Older logs are fully flushed.
    pub(super) fn first_log(&self) -> u64 {
        self.first_log.max(self.logs.values().copied().min().unwrap_or(0))
    }

    /// The length of a log that is known to be synced. RocksDB records it only for closed logs.
    pub(super) fn synced(&self, log: u64) -> u64 {
        self.synced.get(&log).copied().unwrap_or(0)
    }

    fn apply(&mut self, record: &[u8]) -> Option<()> {
        let mut record = Decoder(record);
        let mut family = 0;
        let mut log = None;
        let mut dropped = false;
        while !record.is_empty() {
            match record.number()? {
                tag::LOG_NUMBER => log = Some(record.number()?),
                tag::LAST_SEQUENCE => self.last_sequence = record.number()?,
                tag::FIRST_LOG => self.first_log = record.number()?,
                tag::FAMILY => family = record.number()?,
                tag::FAMILY_DROPPED => dropped = true,
                tag::LOG_SYNCED => self.log_synced(record.bytes()?)?,
                tag::NEXT_FILE | tag::PREVIOUS_LOG | tag::LAST_FAMILY | tag::GROUP => drop(record.number()?),
                tag::COMPARATOR | tag::FAMILY_ADDED => drop(record.bytes()?),
                tag::COMPACTED_TO => drop((record.number()?, record.bytes()?)),
                tag::DELETED_FILE => drop((record.number()?, record.number()?)),
                tag::NEW_FILE => skip_new_file(&mut record)?,
                tag if tag > tag::OPTIONAL => drop(record.bytes()?),
                _ => return None,
            }
        }
        if dropped {
            self.logs.remove(&family);
        } else if let Some(log) = log {
            self.logs.insert(family, log);
        }
        Some(())
    }

    fn log_synced(&mut self, bytes: &[u8]) -> Option<()> {
        const SYNCED_BYTES: u64 = 2;
        let mut bytes = Decoder(bytes);
        let log = bytes.number()?;
        if bytes.number()? == SYNCED_BYTES {
            let synced = self.synced.entry(log).or_default();
            *synced = bytes.number()?.max(*synced);
        }
        Some(())
    }
}

/// Skips the fields that describe a new table file.
fn skip_new_file(record: &mut Decoder<'_>) -> Option<()> {
    const END: u64 = 1;
    let _level = record.number()?;
    let _number = record.number()?;
    let _size = record.number()?;
    let _smallest = record.bytes()?;
    let _largest = record.bytes()?;
    let _first = record.number()?;
    let _last = record.number()?;
    while record.number()? != END {
        record.bytes()?;
    }
    Some(())
}
