//! Finds the records of a tenant or of one of its secrets in a trail, and the times up to which
//! some may be missing.
//!
//! There is no index. The files are read in large chunks, a substring search finds the candidate
//! lines, and only those are parsed. A search can stop after any chunk, and continue from its
//! [`Position`], so the node keeps nothing between two pages.
//!
//! **Invariant:** only a record's parsed members decide whether it matches, and no record belongs
//! to two tenants.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use jiff::Timestamp;
use memchr::memmem::{self, Finder};
use memchr::{memchr, memrchr};
use pi_runtime::time::now_ms;
use serde::{Deserialize, Deserializer};

use crate::chain::LINE_BYTES_MAX;
use crate::files::{Segment, segments};
use crate::names::{self, Names};

/// Small enough to stay in the processor's cache while it is searched for each substring.
const CHUNK_BYTES: usize = 256 * 1024;
/// The longest substring that `memchr` searches for with vector instructions alone.
const NEEDLE_BYTES_MAX: usize = 32;
/// The end of one record and the start of the next.
const BETWEEN_RECORDS: &[u8] = b"}\n{\"seq\":";
/// A refusal is written up to a second after its time (`refusals.rs`), and so after later records.
const DISORDER_MS: i64 = 1_000;
/// How much earlier than its last record a file's modification time can be.
const FILE_TIME_ERROR_MS: i64 = 2_000;
/// Gives a search a tenth of a processor that another thread also wants.
const NICENESS: i32 = 10;

/// What to search for, and where.
#[derive(Clone, Copy)]
pub struct Query<'a> {
    /// The trail's directory.
    pub dir: &'a Path,
    /// The number of a record that the writer has already synced. The trail must reach it.
    pub written: u64,
    /// How the node names secrets at present. Names in the clear are always found too.
    pub names: &'a Names,
    /// The tenant whose records are wanted.
    pub tenant: &'a str,
    /// The namespace and the name of a secret. `None` finds all of the tenant's records.
    pub secret: Option<(&'a str, &'a str)>,
    /// Earlier records are left out. In milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// Records from this time on are left out.
    pub until_ms: i64,
}

/// Where a search continues. The default is its start. Any value is safe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The number in the segment's file name.
    pub segment: u64,
    /// The offset in that segment.
    pub offset: u64,
    /// The number of the last record that was read; 0 before the first.
    pub sequence: u64,
}

/// Why records may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    /// They are older than the first record that the node has ever written.
    BeforeFirstStart,
    /// They are older than the trail's oldest record.
    BeforeTrail,
    /// The writer dropped them, or their lines were deleted or damaged.
    Lost,
    /// Their names were hashed with another key.
    OtherKey,
}

/// The result of one part of a search, apart from its records.
#[derive(Debug, Default)]
pub struct Page {
    /// `None` at the end of the trail.
    pub next: Option<Position>,
    /// The times up to which records may be missing, if they are not before [`Query::since_ms`].
    pub missing: BTreeMap<Missing, i64>,
    /// The bytes that this page has searched.
    pub searched_bytes: u64,
    /// The bytes that are left.
    pub remaining_bytes: u64,
}

/// The members of a record that a search needs. An absent text is empty.
#[derive(Debug, Deserialize)]
pub struct Record<'a> {
    seq: u64,
    /// Milliseconds since the Unix epoch.
    #[serde(rename = "time", deserialize_with = "milliseconds")]
    pub time_ms: i64,
    #[serde(borrow)]
    principal: Option<Text<'a>>,
    /// See [`crate::Event::access_key`].
    #[serde(default)]
    pub access_key: &'a str,
    /// See [`crate::Event::client`].
    #[serde(default)]
    pub client: &'a str,
    /// See [`crate::Event::action`].
    pub action: &'a str,
    /// See [`crate::Event::resource`].
    #[serde(default, borrow)]
    pub resource: Resource<'a>,
    /// See [`crate::Event::outcome`].
    pub outcome: &'a str,
    /// See [`crate::Event::dry_run`].
    #[serde(default)]
    pub dry_run: bool,
    /// See [`crate::Event::generation`].
    #[serde(default)]
    pub generation: u64,
    /// See [`crate::Event::detail`].
    #[serde(default)]
    pub detail: Detail,
}

/// A string that is copied only if it has an escape. serde would always copy an `Option<Cow>`.
#[derive(Debug, Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a record's `resource` that a search needs.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Resource<'a> {
    tenant: &'a str,
    /// See [`crate::Resource::secret`].
    pub secret: Option<&'a str>,
    /// See [`crate::Resource::namespace`].
    pub namespace: &'a str,
    /// See [`crate::Resource::name`].
    pub name: &'a str,
    /// See [`crate::Resource::credential`].
    pub credential: &'a str,
}

/// The members of a record's `detail` that a search needs.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Detail {
    /// Whether the change erases the secret's earlier payloads.
    pub purge: bool,
    /// The claims that name the caller's job or pod.
    pub workload: BTreeMap<String, String>,
    /// For a record that counts refused requests: their number by outcome.
    pub outcomes: BTreeMap<String, u64>,
    cut_kept_in: Option<String>,
    previous_names_fingerprint: Option<String>,
}

impl<'a> Record<'a> {
    fn parse(line: &'a [u8]) -> Option<Self> {
        serde_json::from_str(str::from_utf8(line).ok()?).ok()
    }

    /// The caller's name; empty if it was not authenticated.
    pub fn principal(&self) -> &str {
        self.principal.as_ref().map_or("", |text| &text.0)
    }

    /// The tenant that may see the record. A tenant's request belongs to that tenant, even if it
    /// names another one.
    fn owner(&self) -> &str {
        let caller = self.principal().strip_prefix("tenant:").and_then(|it| it.split_once('/'));
        caller.map_or(self.resource.tenant, |(tenant, _)| tenant)
    }
}

fn milliseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let time: Timestamp = <&str>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)?;
    Ok(time.as_millisecond())
}

/// Lets all other threads run before the calling one. It cannot be undone.
pub fn lower_thread_priority() {
    // On Linux, this call concerns only the thread. If it is forbidden, the search still works.
    _ = rustix::process::nice(NICENESS);
}

/// Searches from `from`, and passes each matching record to `found`. Blocks until the trail
/// ends, or until `should_stop` returns true after a chunk.
pub fn page(
    query: Query<'_>,
    from: Position,
    should_stop: impl Fn() -> bool,
    mut found: impl FnMut(Record<'_>),
) -> io::Result<Page> {
    let mut all = match segments(query.dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    let from = if from == Position::default() { start(&all, query.since_ms) } else { from };
    all.retain(|segment| segment.first >= from.segment);
    let offset_in = |segment: &Segment| if segment.first == from.segment { from.offset } else { 0 };
    let total_bytes: u64 = all.iter().map(|it| it.bytes.saturating_sub(offset_in(it))).sum();

    let mut scan = Scan::new(query, from.sequence);
    let mut buffer = vec![0; CHUNK_BYTES];
    for segment in &all {
        let file = match File::open(&segment.path) {
            // The numbers of the following records show the gap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };

        let mut offset = offset_in(segment);
        while offset < segment.bytes {
            if scan.page.searched_bytes > 0 && should_stop() {
                let next = Some(Position { segment: segment.first, offset, sequence: scan.sequence });
                let remaining_bytes = total_bytes.saturating_sub(scan.page.searched_bytes);
                return Ok(Page { next, remaining_bytes, ..scan.page });
            }

            let read = file.read_at(&mut buffer, offset)?;
            let chunk = match memrchr(b'\n', &buffer[..read]) {
                Some(end) => &buffer[..=end],
                // The last line is torn, or still being written.
                None if read < CHUNK_BYTES => break,
                None => &buffer,
            };
            scan.search(chunk, &mut found);
            offset += chunk.len() as u64;
        }
    }

    if scan.sequence < query.written {
        scan.note(Missing::Lost, now_ms());
    }
    Ok(scan.page)
}

/// Skips the segments that were last written before `since_ms`, except for their last record. Its
/// number shows whether a segment is missing after it.
fn start(all: &[Segment], since_ms: i64) -> Position {
    let is_old = |segment: &&Segment| {
        Timestamp::try_from(segment.modified)
            .is_ok_and(|it| it.as_millisecond() + FILE_TIME_ERROR_MS < since_ms)
    };
    all.iter().take_while(is_old).last().map_or_else(Position::default, |segment| Position {
        segment: segment.first,
        offset: segment.bytes.saturating_sub(2 * LINE_BYTES_MAX as u64),
        sequence: 0,
    })
}

/// The state of one page.
struct Scan<'a> {
    query: Query<'a>,
    hash: Option<String>,
    fingerprint: String,
    /// Each finds a superset of the lines of one kind.
    finders: Vec<(Candidate, Finder<'static>)>,
    /// See [`Position::sequence`].
    sequence: u64,
    page: Page,
}

/// The kinds of records that a search needs. A record matches as at most one of them.
#[derive(Clone, Copy)]
enum Candidate {
    HashedName,
    ClearName,
    OfTenant,
    AboutTrail,
}

impl<'a> Scan<'a> {
    fn new(query: Query<'a>, sequence: u64) -> Self {
        let finder =
            |text: &str| Finder::new(&text.as_bytes()[..text.len().min(NEEDLE_BYTES_MAX)]).into_owned();
        let hash =
            query.secret.and_then(|(namespace, name)| query.names.hashed(query.tenant, namespace, name));
        let wanted = match query.secret {
            Some((_, name)) => (Candidate::ClearName, finder(&format!("\"name\":\"{name}\""))),
            None => (Candidate::OfTenant, finder(query.tenant)),
        };
        let mut finders = vec![(Candidate::AboutTrail, finder("\"audit_")), wanted];
        finders.extend(hash.as_deref().map(|hash| (Candidate::HashedName, finder(hash))));
        Self { query, hash, fingerprint: query.names.fingerprint(), finders, sequence, page: Page::default() }
    }

    /// Searches a chunk of whole lines.
    fn search(&mut self, chunk: &[u8], found: &mut impl FnMut(Record<'_>)) {
        let mut is_damaged = false;
        let mut missing = Vec::new();
        for (candidate, finder) in &self.finders {
            for line in lines_with(finder, chunk) {
                match (Record::parse(line), candidate) {
                    (None, _) => is_damaged = true,
                    (Some(record), Candidate::AboutTrail) => {
                        missing.extend(self.missing_before(&record).map(|why| (why, record.time_ms)));
                    }
                    (Some(record), _) if self.matches(&record, *candidate) => found(record),
                    (Some(_), _) => {}
                }
            }
        }

        missing.into_iter().for_each(|(why, until_ms)| self.note(why, until_ms));
        match self.last_if_consecutive(chunk) {
            Some(last) if !is_damaged => self.sequence = last,
            _ => self.find_gaps(chunk),
        }
        self.page.searched_bytes += chunk.len() as u64;
    }

    fn matches(&self, record: &Record<'_>, candidate: Candidate) -> bool {
        let Query { tenant, since_ms, until_ms, .. } = self.query;
        let Resource { secret, namespace, name, .. } = record.resource;
        let is_named = match (candidate, secret) {
            (Candidate::HashedName, Some(_)) => secret == self.hash.as_deref(),
            (Candidate::ClearName, None) => Some((namespace, name)) == self.query.secret,
            (Candidate::OfTenant, _) => true,
            _ => false,
        };
        is_named && record.owner() == tenant && (since_ms..until_ms).contains(&record.time_ms)
    }

    /// What a record about the trail itself reports as missing.
    fn missing_before(&self, record: &Record<'_>) -> Option<Missing> {
        let Detail { cut_kept_in, previous_names_fingerprint: previous, .. } = &record.detail;
        // A search of the whole tenant finds records whatever their key is.
        let is_other_key =
            |it: &String| self.query.secret.is_some() && *it != self.fingerprint && it != names::CLEAR;
        match record.action {
            "audit_lost" | "audit_differs_from_anchor" => Some(Missing::Lost),
            "audit_started" | "audit_recovered" if cut_kept_in.is_some() => Some(Missing::Lost),
            "audit_started" | "audit_recovered" if previous.as_ref().is_some_and(is_other_key) => {
                Some(Missing::OtherKey)
            }
            _ => None,
        }
    }

    /// The number of the chunk's last record, if the chunk has as many records as that needs.
    fn last_if_consecutive(&self, chunk: &[u8]) -> Option<u64> {
        let lines = chunk.strip_suffix(b"\n")?;
        let last = Record::parse(&lines[memrchr(b'\n', lines).map_or(0, |at| at + 1)..])?.seq;
        let count = u64::from(chunk.starts_with(b"{\"seq\":"))
            + memmem::find_iter(chunk, BETWEEN_RECORDS).count() as u64;
        (self.sequence > 0 && self.sequence.checked_add(count) == Some(last)).then_some(last)
    }

    /// Parses every line, to find the records whose predecessor is missing.
    fn find_gaps(&mut self, chunk: &[u8]) {
        for Record { seq, time_ms, .. } in chunk.split(|byte| *byte == b'\n').filter_map(Record::parse) {
            match self.sequence {
                0 if seq == 1 => self.note(Missing::BeforeFirstStart, time_ms),
                0 => self.note(Missing::BeforeTrail, time_ms + DISORDER_MS),
                last if last.checked_add(1) != Some(seq) => self.note(Missing::Lost, time_ms + DISORDER_MS),
                _ => {}
            }
            self.sequence = seq;
        }
    }

    fn note(&mut self, why: Missing, until_ms: i64) {
        if until_ms >= self.query.since_ms {
            let known = self.page.missing.entry(why).or_default();
            *known = until_ms.max(*known);
        }
    }
}

/// The lines of `chunk` in which `finder` finds its substring, without their newlines.
fn lines_with<'a>(finder: &'a Finder<'_>, mut chunk: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    std::iter::from_fn(move || {
        let at = finder.find(chunk)?;
        let begin = memrchr(b'\n', &chunk[..at]).map_or(0, |newline| newline + 1);
        let end = at + memchr(b'\n', &chunk[at..])?;
        let line = &chunk[begin..end];
        chunk = &chunk[end..];
        Some(line)
    })
}
