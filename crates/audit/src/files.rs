//! Where a trail lies, and how room is kept for it.
//!
//! | file | is |
//! |---|---|
//! | `audit-<number of its first record>.jsonl` | a segment: records, one a line; the last one is open |
//! | `reserve` | room for the next segment, taken from the file system in advance |
//! | `cut-….bytes` | whole lines that were no valid records and were cut off at a start, kept for whoever investigates |
//! | `forwarded` | the cursor of [`crate::forward`] |
//! | `LOCK` | held while a process writes |
//!
//! Room is taken by `fallocate` without making the file longer: what lies in a segment is text to its end, and a full
//! disk is met when the reserve is made, while room is still left, not when an access waits.
//! The open segment and the reserve each hold at least twice the trail's size, from 4 MiB up to a
//! whole segment, so that a trail that is hardly used takes little.
//!
//! [`Sink`] is what the writer needs of all this, so that tests can put failures in between.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, BufReader};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pi_runtime::files::{create_private, sync_dir};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;

use crate::chain::{Head, Link};
use crate::options::Options;

const PREFIX: &str = "audit-";
const SUFFIX: &str = ".jsonl";
const RESERVE: &str = "reserve";
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;
/// The room of each of an empty trail's two files: about 9,000 records.
const ROOM_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// A segment as it lies on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The number of its first record, as its name says.
    pub first: u64,
    /// The file.
    pub path: PathBuf,
    /// Its bytes.
    pub bytes: u64,
    /// When it was last written.
    pub modified: SystemTime,
}

/// The segments of a directory in the order of their records.
pub fn segments(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let digits = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX));
        let Some(first) = digits.and_then(|digits| digits.parse().ok()) else { continue };
        let metadata = entry.metadata()?;
        let (bytes, modified) = (metadata.len(), metadata.modified()?);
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
    /// The number of the first one.
    pub first: u64,
    /// All of them, each with its newline.
    pub lines: Vec<u8>,
    /// Where each ends in `lines`.
    pub ends: Vec<usize>,
}

/// What a trail was found to be when it was opened.
#[derive(Debug, Default)]
pub struct Opened {
    /// Its last record.
    pub head: Head,
    /// How many bytes after that record were cut off.
    pub cut_bytes: u64,
    /// Where those bytes are kept, if they included whole lines. A torn write rarely does.
    pub cut_kept_in: Option<PathBuf>,
}

/// Segments that retention lets go.
#[derive(Debug)]
pub struct Removal {
    /// The last record in them.
    pub through: Head,
    /// The files, oldest first.
    pub files: Vec<PathBuf>,
}

/// What the writer needs of the disk.
pub trait Sink: Send + 'static {
    /// Opens the trail and finds its end. With `known`, records behind that one are cut off too: they were written but
    /// never acknowledged, and what a failed sync left of them is anybody's guess.
    fn open(&mut self, known: Option<Head>) -> io::Result<Opened>;

    /// Writes lines and syncs them. Answers whether a segment was begun for them.
    /// After an error, some lines may be on disk; [`Sink::open`] cuts them off.
    fn append(&mut self, batch: &Batch) -> io::Result<bool>;

    /// Makes the reserve if there is none, and takes more room as the trail grows.
    /// After an error, writing continues until the open segment is full.
    fn reserve(&mut self) -> io::Result<()>;

    /// What retention lets go now, of the records up to number `through_max`.
    fn expired(&mut self, now: SystemTime, through_max: u64) -> io::Result<Option<Removal>>;

    /// Deletes it.
    /// After an error, some files may be gone.
    fn remove(&mut self, removal: &Removal) -> io::Result<()>;
}

/// The trail in its directory.
#[derive(Debug)]
pub struct Files {
    options: Options,
    lock: Option<File>,
    open: Option<OpenSegment>,
    /// The reserve, empty, its room taken.
    reserve: Option<Allocated>,
    /// The trail's bytes when it was opened, and those written since.
    written: u64,
}

/// A file, and how many bytes of it the file system has allocated.
#[derive(Debug)]
struct Allocated {
    file: File,
    room: u64,
}

impl Allocated {
    /// Opens or creates a file. It keeps the room it has: a full disk might not give it again.
    fn open(path: &Path, options: &Options) -> io::Result<Self> {
        let file = private().open(path)?;
        // Rounded down, because the count includes blocks of the file system's own bookkeeping.
        let room = (file.metadata()?.blocks() * 512) & !0xffff;
        Ok(Self { file, room: room.min(options.segment_bytes) })
    }

    fn grow(&mut self, room: u64, options: &Options) -> io::Result<()> {
        if room <= self.room {
            return Ok(());
        }
        // Checked first, because a failed `fallocate` may keep all the room that was left.
        let disk = fstatvfs(&self.file)?;
        let needed = (room - self.room).saturating_add(options.leave_free_bytes);
        if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
            let text = format!("less than {} MiB are free on its disk", needed.div_ceil(1 << 20));
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        take_room(&self.file, room)?;
        self.file.sync_all()?;
        self.room = room;
        Ok(())
    }
}

#[derive(Debug)]
struct OpenSegment {
    space: Allocated,
    bytes: u64,
    begun: SystemTime,
}

impl Files {
    /// Nothing is touched before [`Sink::open`].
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
        if self.lock.is_none() {
            let lock = private().open(dir.join("LOCK"))?;
            lock.try_lock().map_err(|error| match error {
                TryLockError::WouldBlock => {
                    io::Error::new(io::ErrorKind::ResourceBusy, "another process writes this audit trail")
                }
                TryLockError::Error(error) => error,
            })?;
            self.lock = Some(lock);
        }
        Ok(())
    }

    /// Finds the last valid record, and cuts off what is behind it.
    fn find_end(&self, known: Option<Head>) -> io::Result<(Opened, Option<Segment>)> {
        let mut opened = Opened::default();
        for segment in segments(&self.options.dir)?.into_iter().rev() {
            let bytes = fs::read(&segment.path)?;
            let (head, valid) = valid_part(&bytes, segment.first, known);
            let rest = &bytes[valid..];
            opened.cut_bytes += rest.len() as u64;
            // Unacknowledged records can be discarded, but lines found at a start may be evidence.
            if known.is_none() && rest.contains(&b'\n') {
                opened.cut_kept_in = Some(self.keep(&segment, valid, rest)?);
            }
            let Some(head) = head else {
                fs::remove_file(&segment.path)?;
                continue;
            };
            if !rest.is_empty() {
                let Allocated { file, room } = Allocated::open(&segment.path, &self.options)?;
                file.set_len(valid as u64)?;
                // Cutting frees the room behind the end, too. If it is gone, `reserve` reports that.
                _ = take_room(&file, room);
                file.sync_all()?;
            }
            return Ok((Opened { head, ..opened }, Some(Segment { bytes: valid as u64, ..segment })));
        }
        Ok((opened, None))
    }

    fn keep(&self, segment: &Segment, at: usize, bytes: &[u8]) -> io::Result<PathBuf> {
        // The same place may be cut more than once; nothing is overwritten.
        for attempt in 0.. {
            let path = self.options.dir.join(format!("cut-{:020}-{at}-{attempt}.bytes", segment.first));
            match create_private(&path, bytes) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|()| path),
            }
        }
        unreachable!("the loop above ends only by returning")
    }

    /// Makes the reserve the open segment.
    fn rotate(&mut self, first: u64) -> io::Result<()> {
        // A reserve that could not grow is still used.
        self.reserve().or_else(|error| if self.has_reserve() { Ok(()) } else { Err(error) })?;
        let path = segment_path(&self.options.dir, first);
        if path.exists() {
            let text = format!("{} exists, and is not continued", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        fs::rename(self.options.dir.join(RESERVE), path)?;
        let space = self.reserve.take().ok_or_else(|| io::Error::other("there is no reserve"))?;
        sync_dir(&self.options.dir)?;
        if let Some(closed) = self.open.replace(OpenSegment { space, bytes: 0, begun: SystemTime::now() }) {
            // Gives back the room behind its end; without that it is only wasted.
            if let Err(error) = closed.space.file.set_len(closed.bytes) {
                tracing::warn!(%error, "a closed audit segment keeps its unused room");
            }
        }
        Ok(())
    }

    fn has_reserve(&self) -> bool {
        self.reserve.as_ref().is_some_and(|reserve| reserve.room > 0)
    }

    /// Whether the open segment takes another line of so many bytes.
    fn has_room(&self, bytes: u64) -> bool {
        self.open.as_ref().is_some_and(|open| {
            let aged = open.begun.elapsed().unwrap_or_default() >= self.options.segment_age;
            // Without a reserve, an old segment is continued: closing it would refuse accesses.
            open.bytes + bytes <= open.space.room && (!aged || open.bytes == 0 || !self.has_reserve())
        })
    }
}

impl Sink for Files {
    fn open(&mut self, known: Option<Head>) -> io::Result<Opened> {
        (self.open, self.reserve) = (None, None);
        self.prepare_dir()?;
        let (opened @ Opened { head, .. }, segment) = self.find_end(known)?;
        if let Some(known) = known.filter(|known| *known != head) {
            let text =
                format!("record {} is no longer there; the last one is {}", known.sequence, head.sequence);
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        self.written = segments(&self.options.dir)?.iter().map(|segment| segment.bytes).sum();
        match segment {
            None => self.rotate(head.sequence + 1)?,
            Some(segment) => {
                let space = Allocated::open(&segment.path, &self.options)?;
                // What a process before this one wrote and did not sync is built upon from here on.
                space.file.sync_all()?;
                let metadata = space.file.metadata()?;
                let begun = metadata.created().or_else(|_| metadata.modified())?;
                self.open = Some(OpenSegment { space, bytes: segment.bytes, begun });
                // On a full disk the trail opens with the room it has. The writer reports the rest.
                _ = self.reserve();
            }
        }
        sync_dir(&self.options.dir)?;
        Ok(opened)
    }

    fn append(&mut self, batch: &Batch) -> io::Result<bool> {
        let (mut from, mut next, mut rotated) = (0, 0, false);
        while let Some(end) = batch.ends.get(next) {
            if !self.has_room((end - from) as u64) {
                self.rotate(batch.first + next as u64)?;
                rotated = true;
            }
            let open = self.open.as_mut().ok_or_else(|| io::Error::other("the audit trail is not open"))?;
            let room = open.space.room.saturating_sub(open.bytes);
            let fit = batch.ends[next..].iter().take_while(|end| (**end - from) as u64 <= room).count();
            // A line longer than a segment cannot be: see `options::SEGMENT_BYTES` and `chain::LINE_BYTES_MAX`.
            next += fit.max(1);
            let lines = &batch.lines[from..batch.ends[next - 1]];
            open.space.file.write_all_at(lines, open.bytes)?;
            open.space.file.sync_data()?;
            open.bytes += lines.len() as u64;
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
                reserve.room = 0;
            }
            self.reserve = Some(reserve);
        }
        let room = (2 * self.written).next_power_of_two().max(ROOM_BYTES_MIN).min(self.options.segment_bytes);
        let open = self.open.iter_mut().map(|open| &mut open.space);
        open.chain(&mut self.reserve).try_for_each(|space| space.grow(room, &self.options))
    }

    fn expired(&mut self, now: SystemTime, through_max: u64) -> io::Result<Option<Removal>> {
        let Options { dir, keep_age, keep_segments, keep_bytes, .. } = &self.options;
        let all = segments(dir)?;
        let mut total: u64 = all.iter().map(|segment| segment.bytes).sum();
        let (mut through, mut files) = (None, Vec::new());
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
}

/// Opens for reading and writing, makes it when it is missing, for the owner alone.
pub(crate) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
    options
}

/// Takes room for a file from the file system, without making the file longer. On a file system that cannot, nothing is
/// taken: the trail works, and a full disk is met only when it is full.
fn take_room(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes) {
        Err(Errno::OPNOTSUPP) => {
            tracing::warn!(
                "the file system of audit.dir cannot reserve room; a full disk may stop accesses at once"
            );
            Ok(())
        }
        result => result.map_err(io::Error::from),
    }
}

/// The last of the valid records with which a segment begins, and their bytes.
fn valid_part(bytes: &[u8], first: u64, known: Option<Head>) -> (Option<Head>, usize) {
    let (mut head, mut valid) = (None, 0);
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let Some(Ok(link)) = line.strip_suffix(b"\n").map(Link::read) else { break };
        // Only `verify` checks that the first record follows the previous segment.
        let follows = head.map_or(link.sequence == first, |head| link.before() == head);
        if !follows || known.is_some_and(|known| link.sequence > known.sequence) {
            break;
        }
        head = Some(link.head());
        valid += line.len();
    }
    (head, valid)
}
