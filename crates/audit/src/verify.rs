//! Verifies that no record of an audit trail was changed, removed, moved or inserted.
//!
//! - **The middle** is verified by the hash chain, across all segments.
//! - **The end** is verified by *anchors*: hashes of records, committed in the region's Raft log.
//!   An attacker who controls the node can remove or rewrite records after the last anchor, so the
//!   report gives their number and the time of the first.
//! - **The start** must be record 1, or a retention record must account for the missing ones.
//!
//! Verification continues after a fault, so that one lost file does not hide later changes.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::chain::{BadLine, Hash, Head, LINE_BYTES_MAX, Link};
use crate::files::segments;

/// Further faults are only counted, because every line of a trail may have one.
const FAULTS_LISTED_MAX: usize = 100;

/// A head of a node's trail that was committed in the region's Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor {
    /// The node that owns the trail.
    pub node: u64,
    /// The record's number and hash.
    pub head: Head,
    /// When the anchor was proposed, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// An anchor's form in files: one JSON object per line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AnchorLine {
    node: u64,
    seq: u64,
    hash: String,
    time_ms: i64,
}

impl Anchor {
    /// Formats the anchor as one line of JSON.
    pub fn line(&self) -> String {
        let Self { node, head, time_ms } = *self;
        let line = AnchorLine { node, seq: head.sequence, hash: head.hash.to_string(), time_ms };
        serde_json::to_string(&line).expect("numbers and a string are JSON")
    }

    /// Parses the output of [`Anchor::line`].
    pub fn read(line: &str) -> Result<Self, String> {
        let line: AnchorLine = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let hash = Hash::from_hex(line.hash.as_bytes());
        let hash =
            hash.ok_or_else(|| format!("invalid hash {:?}: expected 64 hexadecimal digits", line.hash))?;
        Ok(Self { node: line.node, head: Head { sequence: line.seq, hash }, time_ms: line.time_ms })
    }
}

/// The summary of a trail's valid records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The node that owns the trail; 0 if there are no records.
    pub node: u64,
    /// The number of segments.
    pub segments: u64,
    /// The number of records.
    pub records: u64,
    /// The number of the first record; greater than 1 after retention.
    pub first: u64,
    /// The last record.
    pub head: Head,
    /// The last record that matches an anchor, or 0.
    pub anchored: u64,
    /// The timestamp of the first record after `anchored`.
    pub unanchored_since: Option<String>,
    /// The length of an incomplete last line, from a torn or ongoing write.
    pub torn_bytes: u64,
    /// Incidents for the auditor: truncations, dropped records and refused accesses.
    pub notes: Vec<String>,
    /// Whether one of those incidents has dropped or changed records.
    pub has_loss: bool,
}

impl Report {
    /// The number of records after the last anchor, which only the hash chain protects.
    pub fn unanchored(&self) -> u64 {
        self.head.sequence.saturating_sub(self.anchored.max(self.first.saturating_sub(1)))
    }
}

/// Why a trail failed verification. Displays one line for each fault.
#[derive(Debug, Default, thiserror::Error)]
pub struct Damage {
    /// The first faults that were found.
    pub faults: Vec<Broken>,
    /// The number of further faults.
    pub unlisted: u64,
    /// What was verified around the faults.
    pub rest: Box<Report>,
}

impl Damage {
    fn add(&mut self, broken: Broken) {
        if self.faults.len() < FAULTS_LISTED_MAX {
            self.faults.push(broken);
        } else {
            self.unlisted += 1;
        }
    }
}

impl From<Broken> for Damage {
    fn from(broken: Broken) -> Self {
        Self { faults: vec![broken], ..Self::default() }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { records, head, notes, .. } = &*self.rest;
        let mut lines: Vec<_> = self.faults.iter().map(Broken::to_string).collect();

        if self.unlisted > 0 {
            lines.push(format!("{} more fault(s) are not listed", self.unlisted));
        } else if *records > 0 {
            lines.push(format!("no other fault in {records} record(s), up to record {}", head.sequence));
        }
        lines.extend(notes.iter().map(|note| format!("note: {note}")));
        f.write_str(&lines.join("\n"))
    }
}

/// A place at which a trail is broken.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {}{fault}", line.map(|line| format!("line {line}: ")).unwrap_or_default())]
pub struct Broken {
    /// The segment, or the directory.
    pub path: PathBuf,
    /// Counted from 1; `None` if the fault concerns the whole file.
    pub line: Option<u64>,
    /// The kind of damage.
    pub fault: Fault,
}

/// How a trail is broken.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The directory is the wrong one, or all segments were removed.
    #[error("no audit segment files found; a node keeps them in data_dir/audit")]
    NoTrail,
    /// The line does not continue the chain.
    #[error(transparent)]
    Line(#[from] BadLine),
    /// The record names another node than the first record does.
    #[error("expected an audit record of node {1}, but found one of node {0}")]
    Node(u64, u64),
    /// A segment's first record differs from the number in its name.
    #[error(
        "the audit file was renamed: it starts at record {0}, but should start at record {1} according \
         to its name"
    )]
    Name(u64, u64),
    /// The first records are missing, and retention did not delete them.
    #[error("the audit records before record {0} are missing, and the retention policy did not delete them")]
    Beginning(u64),
    /// The trail ends before an anchor.
    #[error(
        "the audit trail was truncated: it ends at record {0}, but the Raft log shows that node {node} \
         wrote record {anchored}", anchored = .1.head.sequence, node = .1.node
    )]
    End(u64, Anchor),
    /// An anchor has another hash for the record.
    #[error("the audit trail was rewritten: record {0} does not match the hash in the Raft log")]
    Anchor(u64),
    /// The file or directory cannot be read.
    #[error("cannot read the audit trail: {0}")]
    Io(io::Error),
}

impl Fault {
    fn at(self, path: &Path, line: Option<u64>) -> Broken {
        Broken { path: path.to_owned(), line, fault: self }
    }
}

/// The members of a record that verification reads. Others may have any value.
#[derive(Deserialize)]
struct Record {
    time: String,
    node: u64,
    action: String,
    #[serde(default)]
    detail: serde_json::Value,
}

/// The state of a verification in progress.
#[derive(Default)]
struct Walk<'a> {
    anchors: &'a [Anchor],
    report: Report,
    damage: Damage,
    /// The number of invalid lines since the last valid one. Each may have been a record.
    invalid_lines: u64,
    /// One entry for each record of retention.
    deleted: Vec<Deletion>,
    /// The head before the first record that is present.
    start: Head,
    /// Segment and line of the last record.
    last: Option<(&'a Path, u64)>,
}

/// Verifies the trail in `dir`. Anchors of other nodes are ignored.
pub fn verify(dir: &Path, anchors: &[Anchor]) -> Result<Report, Damage> {
    let all = segments(dir).map_err(|error| Fault::Io(error).at(dir, None))?;
    if all.is_empty() && anchors.is_empty() {
        return Err(Fault::NoTrail.at(dir, None).into());
    }

    let mut walk = Walk { anchors, ..Walk::default() };
    for (at, segment) in all.iter().enumerate() {
        if let Err(error) = walk.segment(&segment.path, segment.first, at + 1 == all.len()) {
            walk.damage.add(Fault::Io(error).at(&segment.path, None));
        }
    }
    walk.report.segments = all.len() as u64;
    walk.finish(dir, all.first().map_or(dir, |first| &first.path))
}

/// Verifies a trail that arrives line by line, without its files.
pub struct Stream<'a> {
    walk: Walk<'a>,
    name: &'a Path,
    lines: u64,
}

impl<'a> Stream<'a> {
    /// Expects the trail of `node`. Faults have `name` in place of a file.
    pub fn new(name: &'a Path, node: u64, anchors: &'a [Anchor]) -> Self {
        let walk = Walk { anchors, report: Report { node, ..Report::default() }, ..Walk::default() };
        Self { walk, name, lines: 0 }
    }

    /// Checks the next line, with its newline.
    pub fn push(&mut self, line: &[u8]) {
        self.lines += 1;
        self.walk.line(self.name, self.lines, line, None);
    }

    /// Checks the trail's start and end.
    pub fn finish(mut self) -> Result<Report, Damage> {
        if self.lines == 0 {
            self.walk.damage.add(Fault::NoTrail.at(self.name, None));
        }
        self.walk.finish(self.name, self.name)
    }
}

/// The last record that one run of retention deleted.
#[derive(PartialEq, Eq)]
struct Deletion {
    through: u64,
    hash: Option<Hash>,
}

impl<'a> Walk<'a> {
    fn segment(&mut self, path: &'a Path, named: u64, is_last: bool) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(256 * 1024, File::open(path)?);
        let mut line = Vec::new();
        for at in 1.. {
            line.clear();
            reader.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)?;
            // Only the last segment may end within a line.
            let may_be_torn = is_last && line.len() < LINE_BYTES_MAX;
            if !line.ends_with(b"\n") {
                if line.is_empty() || may_be_torn {
                    self.report.torn_bytes = line.len() as u64;
                    break;
                }
                reader.skip_until(b'\n')?;
            }
            self.line(path, at, &line, (at == 1).then_some(named));
        }
        Ok(())
    }

    /// Checks the line number `at` of `path`. `named` is the record that the file's name promises.
    fn line(&mut self, path: &'a Path, at: u64, line: &[u8], named: Option<u64>) {
        let link = match line.strip_suffix(b"\n").map_or(Err(BadLine::Malformed), Link::read) {
            Ok(link) => link,
            Err(bad) => {
                self.damage.add(Fault::Line(bad).at(path, Some(at)));
                self.invalid_lines += 1;
                return;
            }
        };

        if let Some(named) = named.filter(|named| *named != link.sequence) {
            self.damage.add(Fault::Name(link.sequence, named).at(path, None));
        }
        if let Err(bad) = self.advance(link) {
            self.damage.add(Fault::Line(bad).at(path, Some(at)));
        }
        if let Err(fault) = self.record(line) {
            self.damage.add(fault.at(path, Some(at)));
        }
        self.last = Some((path, at));
    }

    /// Checks the start and the end of the trail in `dir`, whose first file is `first`.
    fn finish(self, dir: &Path, first: &Path) -> Result<Report, Damage> {
        let Self { anchors, report, mut damage, invalid_lines, deleted, start, last } = self;

        // After a crash, records that retention meant to delete may still be present.
        let explained = start == Head::GENESIS
            || deleted.contains(&Deletion { through: start.sequence, hash: Some(start.hash) })
            || deleted.iter().any(|deletion| deletion.through > start.sequence);
        if !explained {
            damage.add(Fault::Beginning(report.first).at(first, Some(1)));
        }

        // A truncated chain is still valid. Only an anchor beyond its end reveals the loss.
        let of_node = anchors.iter().filter(|anchor| report.node == 0 || anchor.node == report.node);
        let latest = of_node.max_by_key(|anchor| anchor.head.sequence);
        let end = report.head.sequence.saturating_add(invalid_lines).max(report.anchored);
        if let Some(anchor) = latest.filter(|anchor| anchor.head.sequence > end) {
            let (path, line) = last.unzip();
            damage.add(Fault::End(report.head.sequence, *anchor).at(path.unwrap_or(dir), line));
        }

        if damage.faults.is_empty() { Ok(report) } else { Err(Damage { rest: Box::new(report), ..damage }) }
    }

    /// Checks that a valid line continues the chain. In any case, the chain continues from it.
    fn advance(&mut self, link: Link) -> Result<(), BadLine> {
        let before = std::mem::replace(&mut self.report.head, link.head());
        let invalid_lines = std::mem::take(&mut self.invalid_lines);

        if self.last.is_none() {
            self.report.first = link.sequence;
            // If the first line is invalid, the trail's start is unknown.
            if invalid_lines == 0 {
                self.start = link.before();
            }
            return Ok(());
        }

        // Records that were already reported as invalid lines are no gap.
        let skipped = link.before().sequence.saturating_sub(before.sequence);
        if (1..=invalid_lines).contains(&skipped) { Ok(()) } else { before.check_next(link) }
    }

    /// Checks the content of the record at the head.
    fn record(&mut self, content: &[u8]) -> Result<(), Fault> {
        let report = &mut self.report;
        report.records += 1;
        let Head { sequence, hash } = report.head;

        let record: Record = serde_json::from_slice(content).map_err(|_| BadLine::Malformed)?;
        if report.node != 0 && report.node != record.node {
            return Err(Fault::Node(record.node, report.node));
        }
        report.node = record.node;

        // A rewritten chain is valid too, but its hashes differ from the anchors.
        report.unanchored_since.get_or_insert_with(|| record.time.clone());
        let is_here = |anchor: &&Anchor| anchor.node == record.node && anchor.head.sequence == sequence;
        for anchor in self.anchors.iter().filter(is_here) {
            if anchor.head.hash != hash {
                return Err(Fault::Anchor(sequence));
            }
            (report.anchored, report.unanchored_since) = (sequence, None);
        }

        self.note(&record);
        Ok(())
    }

    /// Collects what records report about the trail itself.
    fn note(&mut self, Record { time, action, detail, .. }: &Record) {
        let sequence = self.report.head.sequence;
        let number = |name: &str| detail[name].as_u64().unwrap_or(0);
        self.report.has_loss |= matches!(action.as_str(), "audit_differs_from_anchor" | "audit_lost");
        let mut note = |text: String| self.report.notes.push(format!("record {sequence}, {time}: {text}"));
        match action.as_str() {
            "audit_started" | "audit_recovered" => {
                if let bytes @ 1.. = number("cut_bytes") {
                    let kept = detail["cut_kept_in"].as_str();
                    let kept =
                        kept.map_or("an incomplete write".to_owned(), |path| format!("kept in {path}"));
                    note(format!(
                        "{bytes} bytes of invalid data were removed from the end of the audit \
                         trail ({kept})"
                    ));
                }
                if !detail["failing_since_ms"].is_null() {
                    let count = number("accesses_refused");
                    note(format!(
                        "the audit trail was temporarily unwritable; {count} requests were refused"
                    ));
                }
            }
            "audit_differs_from_anchor" => note(format!(
                "the audit trail failed a check against the hash in the Raft log: record {} was missing or \
                 modified",
                number("sequence")
            )),
            "audit_lost" => note(format!("{} records were dropped", number("records"))),
            "denials_suppressed" => note(format!(
                "{} denied requests were counted but not recorded individually",
                number("records")
            )),
            "audit_retention" => {
                let hash = detail["hash"].as_str().and_then(|hash| Hash::from_hex(hash.as_bytes()));
                self.deleted.push(Deletion { through: number("through"), hash });
            }
            _ => {}
        }
    }
}
