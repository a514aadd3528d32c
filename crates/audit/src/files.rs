//! The files of an audit trail: recovery, rotation, preallocation and retention.
//!
//! | file | content |
//! |---|---|
//! | `audit-<first record>.jsonl` | a segment, one record per line; the last segment is open |
//! | `reserve` | preallocated space for the next segment |
//! | `cut-….bytes` | invalid lines that were truncated at startup, kept as evidence |
//! | `forwarded` | the last record that was sent to the log receiver |
//! | `names` | the fingerprint of how the last process named secrets |
//! | `LOCK` | locked by the writing process, and synced to time the disk |
//!
//! `fallocate` preallocates space without changing a file's length, so a segment has no padding. A
//! full disk is detected when preallocation fails, before a record is lost or a read must be
//! refused. The open segment and the reserve each get at least twice the trail's size, from 4 MiB
//! up to a whole segment, so that a rarely used trail stays small.
//!
//! A clean-up job or logrotate can delete, move or truncate the open segment. Writes to it would
//! still succeed, so its path and length are checked around each one.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, BufReader, Write as _};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pi_runtime::files::{create_private, sync_dir};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;

use crate::chain::{Head, Link};
use crate::options::Options;

/// The file with the number and the hash of the last record that was sent to the log receiver.
pub const FORWARDED: &str = "forwarded";
/// The file with the [fingerprint](crate::Names::fingerprint) of the last start.
pub const NAMES: &str = "names";
const PREFIX: &str = "audit-";
const SUFFIX: &str = ".jsonl";
const RESERVE: &str = "reserve";
const LOCK: &str = "LOCK";
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;
/// Initial preallocation of the open segment and of the reserve: about 9,000 records each.
const CAPACITY_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// A segment file's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The number of the first record, from the file name.
    pub first: u64,
    /// The file's path.
    pub path: PathBuf,
    /// The file's length.
    pub bytes: u64,
    /// The file's modification time.
    pub modified: SystemTime,
}

/// Lists the segments in `dir`, oldest first.
pub fn segments(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let digits = name.to_str().and_then(|name| name.strip_circumfix(PREFIX, SUFFIX));
        let Some(first) = digits.and_then(|digits| digits.parse().ok()) else { continue };
        let metadata = match entry.metadata() {
            // Retention has just deleted the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        let bytes = metadata.len();
        let modified = metadata.modified()?;
        found.push(Segment { first, path: entry.path(), bytes, modified });
    }
    found.sort_by_key(|segment| segment.first);
    Ok(found)
}

/// The path of the segment that begins with this record.
pub fn segment_path(dir: &Path, first: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{first:020}{SUFFIX}"))
}

/// Lines that are written together.
#[derive(Debug, Default)]
pub struct Batch {
    /// The number of the first record.
    pub first: u64,
    /// The concatenated lines, each with its newline.
    pub lines: Vec<u8>,
    /// The end offset of each line in `lines`.
    pub ends: Vec<usize>,
}

/// The result of opening a trail.
#[derive(Debug, Default)]
pub struct Opened {
    /// The last valid record.
    pub head: Head,
    /// The number of bytes that were truncated after `head`.
    pub cut_bytes: u64,
    /// A copy of the truncated bytes, if they included whole lines. A torn write rarely does.
    pub cut_kept_in: Option<PathBuf>,
}

/// Segments that retention may delete.
#[derive(Debug)]
pub struct Removal {
    /// The last record in these segments.
    pub through: Head,
    /// The files, oldest first.
    pub files: Vec<PathBuf>,
}

/// The writer's storage. A trait so that tests can inject failures.
pub trait Sink: Send + 'static {
    /// Opens the trail and finds its end. `last_synced` is `None` when a process starts. Records
    /// after it are truncated: they were never acknowledged, and may be incomplete. If the trail
    /// ends before it, the next record after it starts a new segment.
    fn open(&mut self, last_synced: Option<Head>) -> io::Result<Opened>;

    /// Fails with [`io::ErrorKind::NotFound`] if the open segment was deleted, replaced or
    /// truncated.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }

    /// Writes and syncs a batch. Returns whether it started a new segment. After an error, some
    /// lines may be on disk; [`Sink::open`] truncates them.
    fn append(&mut self, batch: &Batch) -> io::Result<bool>;

    /// Creates the reserve if it is missing, and preallocates more as the trail grows. After an
    /// error, writing continues until the preallocated space is full.
    fn reserve(&mut self) -> io::Result<()>;

    /// Finds the segments that retention may delete, up to record `through_max`.
    fn expired(&mut self, now: SystemTime, through_max: u64) -> io::Result<Option<Removal>>;

    /// Deletes segments. After an error, some may have been deleted.
    fn remove(&mut self, removal: &Removal) -> io::Result<()>;

    /// A probe of this storage's disk. By default it does nothing.
    fn probe(&self) -> Probe {
        Box::new(|| Ok(()))
    }
}

/// Writes to a trail's disk and syncs, without changing the trail. It runs beside the writer.
pub type Probe = Box<dyn Fn() -> io::Result<()> + Send + Sync>;

/// The [`Sink`] that stores a trail in a directory.
#[derive(Debug)]
pub struct Files {
    options: Options,
    lock: Option<File>,
    open: Option<OpenSegment>,
    /// The empty, preallocated file that becomes the next segment.
    reserve: Option<Allocated>,
    /// The trail's bytes when it was opened, and those written since.
    written: u64,
}

/// A file, and how many bytes of it the file system has allocated.
#[derive(Debug)]
struct Allocated {
    file: File,
    capacity: u64,
}

impl Allocated {
    /// Opens or creates a file. Keeps its allocation, which a full disk might not grant again.
    fn open(path: &Path, options: &Options) -> io::Result<Self> {
        // In append mode, a write after a truncation leaves the file short, so `check` notices it.
        let file = private().append(true).open(path)?;
        // Rounded down, because the count includes blocks of the file system's own bookkeeping.
        let capacity = (file.metadata()?.blocks() * 512) & !0xffff;
        Ok(Self { file, capacity: capacity.min(options.segment_bytes) })
    }

    fn grow(&mut self, capacity: u64, options: &Options) -> io::Result<()> {
        if capacity <= self.capacity {
            return Ok(());
        }
        // Checked first, because a failed `fallocate` may keep all the remaining free space.
        let disk = fstatvfs(&self.file)?;
        let needed = (capacity - self.capacity).saturating_add(options.leave_free_bytes);
        if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
            let text = format!("the audit disk has less than {} MiB free", needed.div_ceil(1 << 20));
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        preallocate(&self.file, capacity)?;
        self.file.sync_all()?;
        self.capacity = capacity;
        Ok(())
    }
}

#[derive(Debug)]
struct OpenSegment {
    space: Allocated,
    path: PathBuf,
    bytes: u64,
    created: SystemTime,
}

impl OpenSegment {
    fn check(&self) -> io::Result<()> {
        let file = &self.space.file;
        if is_at(file, &self.path) && file.metadata()?.len() == self.bytes {
            return Ok(());
        }
        let text = format!("another program has deleted, moved or truncated {}", self.path.display());
        Err(io::Error::new(io::ErrorKind::NotFound, text))
    }
}

impl Files {
    /// Does not access the disk; [`Sink::open`] does.
    pub fn new(options: Options) -> Self {
        Self { options, lock: None, open: None, reserve: None, written: 0 }
    }

    fn prepare_dir(&mut self) -> io::Result<()> {
        let dir = &self.options.dir;
        if !dir.exists() {
            DirBuilder::new().recursive(true).mode(DIR_MODE).create(dir)?;
        }
        if fs::metadata(dir)?.permissions().mode() & 0o077 != 0 {
            fs::set_permissions(dir, PermissionsExt::from_mode(DIR_MODE))?;
        }
        if self.lock.as_ref().is_none_or(|lock| !is_at(lock, &dir.join(LOCK))) {
            let lock = private().open(dir.join(LOCK))?;
            lock.try_lock().map_err(|error| match error {
                TryLockError::WouldBlock => io::Error::new(
                    io::ErrorKind::ResourceBusy,
                    "the audit trail is locked by another process",
                ),
                TryLockError::Error(error) => error,
            })?;
            self.lock = Some(lock);
        }
        Ok(())
    }

    /// Finds the last valid record, and truncates everything after it. Also returns its segment.
    fn find_end(&self, last_synced: Option<Head>) -> io::Result<(Opened, Option<Segment>)> {
        let mut opened = Opened::default();
        for segment in segments(&self.options.dir)?.into_iter().rev() {
            let scan = Scan::read(&segment, last_synced)?;
            opened.cut_bytes += scan.rest.len() as u64;
            if scan.rest_may_be_evidence {
                opened.cut_kept_in = Some(self.keep(&segment, scan.valid_bytes, &scan.rest)?);
            }

            let Some(head) = scan.last_valid else {
                fs::remove_file(&segment.path)?;
                continue;
            };
            let bytes = scan.valid_bytes as u64;
            if !scan.rest.is_empty() {
                self.truncate(&segment, bytes)?;
            }
            return Ok((Opened { head, ..opened }, Some(Segment { bytes, ..segment })));
        }
        Ok((opened, None))
    }

    fn truncate(&self, segment: &Segment, bytes: u64) -> io::Result<()> {
        let Allocated { file, capacity } = Allocated::open(&segment.path, &self.options)?;
        file.set_len(bytes)?;
        // Truncating also frees the preallocation. `reserve` reports a lack of space.
        _ = preallocate(&file, capacity);
        file.sync_all()
    }

    /// Saves the bytes that are about to be truncated at offset `at`.
    fn keep(&self, segment: &Segment, at: usize, bytes: &[u8]) -> io::Result<PathBuf> {
        // The same offset can be truncated repeatedly, and earlier copies must survive.
        for attempt in 0.. {
            let path = self.options.dir.join(format!("cut-{:020}-{at}-{attempt}.bytes", segment.first));
            match create_private(&path, bytes) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|()| path),
            }
        }
        unreachable!("the loop above ends only by returning")
    }

    /// Makes an existing segment the open one.
    fn resume(&mut self, segment: Segment) -> io::Result<()> {
        let space = Allocated::open(&segment.path, &self.options)?;
        // New records depend on what the previous process wrote but may not have synced.
        space.file.sync_all()?;
        let metadata = space.file.metadata()?;
        let created = metadata.created().or_else(|_| metadata.modified())?;
        self.open = Some(OpenSegment { space, path: segment.path, bytes: segment.bytes, created });

        // A full disk must not prevent opening. The writer retries and logs the failure.
        _ = self.reserve();
        Ok(())
    }

    /// Makes the reserve the open segment.
    fn rotate(&mut self, first: u64) -> io::Result<()> {
        // A reserve that could not grow is still used.
        self.reserve().or_else(|error| if self.has_reserve() { Ok(()) } else { Err(error) })?;
        let path = segment_path(&self.options.dir, first);
        if path.exists() {
            let text = format!("cannot start a new audit segment: {} already exists", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }

        // The reserve becomes the new segment, so a full disk cannot prevent the rotation.
        fs::rename(self.options.dir.join(RESERVE), &path)?;
        let space = self.reserve.take().ok_or_else(|| {
            io::Error::other("cannot start a new audit segment: no disk space is reserved for it")
        })?;
        sync_dir(&self.options.dir)?;

        let opened = OpenSegment { space, path, bytes: 0, created: SystemTime::now() };
        if let Some(closed) = self.open.replace(opened) {
            // Releases the unused preallocation.
            if let Err(error) = closed.space.file.set_len(closed.bytes) {
                tracing::warn!(%error, "cannot release the unused disk space of a closed audit segment");
            }
        }
        Ok(())
    }

    fn has_reserve(&self) -> bool {
        self.reserve.as_ref().is_some_and(|reserve| reserve.capacity > 0)
    }

    /// Whether a line of this length can be appended without rotating.
    fn has_room(&self, bytes: u64) -> bool {
        self.open.as_ref().is_some_and(|open| {
            let aged = open.created.elapsed().unwrap_or_default() >= self.options.segment_age;
            // Without a reserve, an old segment stays open, because no new one could be started.
            open.bytes + bytes <= open.space.capacity && (!aged || open.bytes == 0 || !self.has_reserve())
        })
    }
}

impl Sink for Files {
    fn open(&mut self, last_synced: Option<Head>) -> io::Result<Opened> {
        (self.open, self.reserve) = (None, None);
        self.prepare_dir()?;
        let (opened, last_segment) = self.find_end(last_synced)?;
        self.written = segments(&self.options.dir)?.iter().map(|segment| segment.bytes).sum();

        // The two differ if another program has removed records. The chain then continues after
        // the removed records, in a new segment.
        let end_of_chain = last_synced.unwrap_or(opened.head);
        match last_segment {
            Some(segment) if opened.head == end_of_chain => self.resume(segment)?,
            _ => self.rotate(end_of_chain.sequence + 1)?,
        }
        sync_dir(&self.options.dir)?;
        Ok(opened)
    }

    fn check(&self) -> io::Result<()> {
        self.open.as_ref().map_or(Ok(()), OpenSegment::check)
    }

    fn append(&mut self, batch: &Batch) -> io::Result<bool> {
        let mut from = 0;
        let mut next = 0;
        let mut rotated = false;
        while let Some(end) = batch.ends.get(next) {
            if !self.has_room((end - from) as u64) {
                self.rotate(batch.first + next as u64)?;
                rotated = true;
            }
            let open = self.open.as_mut().ok_or_else(|| io::Error::other("the audit trail is not open"))?;
            let capacity = open.space.capacity.saturating_sub(open.bytes);
            let fit = batch.ends[next..].iter().take_while(|end| (**end - from) as u64 <= capacity).count();
            // A line always fits an empty segment: compare `SEGMENT_BYTES` and `LINE_BYTES_MAX`.
            next += fit.max(1);
            let lines = &batch.lines[from..batch.ends[next - 1]];
            open.space.file.write_all(lines)?;
            open.space.file.sync_data()?;
            open.bytes += lines.len() as u64;
            open.check()?;
            self.written += lines.len() as u64;
            from = batch.ends[next - 1];
        }
        Ok(rotated)
    }

    fn reserve(&mut self) -> io::Result<()> {
        if self.reserve.is_none() {
            let mut reserve = Allocated::open(&self.options.dir.join(RESERVE), &self.options)?;
            if reserve.file.metadata()?.len() > 0 {
                reserve.file.set_len(0)?;
                reserve.capacity = 0;
            }
            self.reserve = Some(reserve);
        }
        let capacity =
            (2 * self.written).next_power_of_two().max(CAPACITY_BYTES_MIN).min(self.options.segment_bytes);
        let open = self.open.iter_mut().map(|open| &mut open.space);
        open.chain(&mut self.reserve).try_for_each(|space| space.grow(capacity, &self.options))
    }

    fn expired(&mut self, now: SystemTime, through_max: u64) -> io::Result<Option<Removal>> {
        let Options { dir, keep_age, keep_segments, keep_bytes, .. } = &self.options;
        let all = segments(dir)?;
        let mut total: u64 = all.iter().map(|segment| segment.bytes).sum();
        let mut through = None;
        let mut files = Vec::new();
        for (oldest, next) in all.iter().zip(all.iter().skip(1)) {
            let too_old =
                keep_age.is_some_and(|age| now.duration_since(oldest.modified).unwrap_or_default() > age);
            let too_many = keep_segments.is_some_and(|keep| (all.len() - files.len() - 1) as u64 > keep);
            let too_large = keep_bytes.is_some_and(|keep| total > keep);
            if !(too_old || too_many || too_large) || next.first.saturating_sub(1) > through_max {
                break;
            }
            // The first record that stays names the last one that is deleted.
            let mut next = BufReader::new(File::open(&next.path)?);
            let Some(link) = Link::read_next(&mut next, &mut Vec::new())? else { break };
            total -= oldest.bytes;
            through = Some(link.before());
            files.push(oldest.path.clone());
        }
        Ok(through.map(|through| Removal { through, files }))
    }

    fn remove(&mut self, removal: &Removal) -> io::Result<()> {
        removal.files.iter().try_for_each(fs::remove_file)?;
        sync_dir(&self.options.dir)
    }

    fn probe(&self) -> Probe {
        let lock = self.options.dir.join(LOCK);
        Box::new(move || {
            // The sync of an unchanged file may not reach the disk.
            let file = private().open(&lock)?;
            file.write_all_at(b"\n", 0)?;
            file.sync_data()
        })
    }
}

/// Options that open a file for reading and writing, or create it with mode 0600.
pub(crate) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
    options
}

/// Whether `path` still leads to the open file.
fn is_at(file: &File, path: &Path) -> bool {
    let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
    fs::metadata(path).is_ok_and(|found| file.metadata().is_ok_and(|open| id(open) == id(found)))
}

/// Preallocates space without changing the file's length. On a file system without `fallocate` the
/// trail still works, but a full disk is not detected in advance.
fn preallocate(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes) {
        Err(Errno::OPNOTSUPP) => {
            tracing::warn!(
                "the file system of audit.dir cannot preallocate disk space; if the disk fills up, \
                 requests to read secrets may fail without warning"
            );
            Ok(())
        }
        result => result.map_err(io::Error::from),
    }
}

/// A segment's content, divided after its last valid record.
struct Scan {
    last_valid: Option<Head>,
    valid_bytes: usize,
    /// The bytes after `last_valid`.
    rest: Vec<u8>,
    /// Whether `rest` has whole lines, and may include records that were acknowledged.
    rest_may_be_evidence: bool,
}

impl Scan {
    /// Reads a segment, and changes nothing. Records after `last_synced` do not count as valid.
    fn read(segment: &Segment, last_synced: Option<Head>) -> io::Result<Self> {
        pi_runtime::files::check_size(&segment.path, 2 * crate::options::SEGMENT_BYTES.end())
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", segment.path.display())))?;
        let mut bytes = fs::read(&segment.path)?;

        // A process that starts does not know which records the previous one acknowledged.
        let acknowledged_max = last_synced.map_or(u64::MAX, |head| head.sequence);
        let (last_valid, valid_bytes) = valid_part(&bytes, segment.first, acknowledged_max);
        let rest = bytes.split_off(valid_bytes);

        let first_of_rest = last_valid.map_or(segment.first, |head| head.sequence + 1);
        let rest_may_be_evidence = first_of_rest <= acknowledged_max && rest.contains(&b'\n');
        Ok(Self { last_valid, valid_bytes, rest, rest_may_be_evidence })
    }
}

/// Returns the last record and the length of a segment's valid prefix.
fn valid_part(bytes: &[u8], first: u64, sequence_max: u64) -> (Option<Head>, usize) {
    let mut head = None;
    let mut valid = 0;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let Some(Ok(link)) = line.strip_suffix(b"\n").map(Link::read) else { break };
        // Only `verify` checks that the first record follows the previous segment.
        let follows = head.map_or(link.sequence == first, |head| link.before() == head);
        if !follows || link.sequence > sequence_max {
            break;
        }
        head = Some(link.head());
        valid += line.len();
    }
    (head, valid)
}
