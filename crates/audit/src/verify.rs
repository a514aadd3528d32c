//! Proves a trail: nothing changed, cut out, moved or put in between its first and its last record, and what the region's
//! log says of it is so.
//!
//! What can be proven, and by what:
//!
//! - **Between two records that are there**: by the chain. Every line is hashed, every link and number compared, over all
//!   segments.
//! - **That the end is the end**: by the heads committed in the region's log ([`Anchor`]). Records behind the last of them
//!   could have been cut off or rewritten by whoever controls the node; the report names how many there are, and since when.
//! - **That the beginning is the beginning**: by number 1, or by a record of retention that names what was let go.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::chain::{BadLine, Hash, Head, LINE_BYTES_MAX, Link};
use crate::files::segments;

/// A head that the region's log holds: this record of this node had this hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor {
    /// The node.
    pub node: u64,
    /// The record.
    pub head: Head,
    /// When it was proposed, milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// An anchor's form in files: one JSON object a line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AnchorLine {
    node: u64,
    seq: u64,
    hash: String,
    time_ms: i64,
}

impl Anchor {
    /// The line that [`Anchor::read`] reads.
    pub fn line(&self) -> String {
        let Head { sequence, hash } = self.head;
        let line =
            AnchorLine { node: self.node, seq: sequence, hash: hash.to_string(), time_ms: self.time_ms };
        serde_json::to_string(&line).expect("numbers and a string are JSON")
    }

    /// Reads a line.
    pub fn read(line: &str) -> Result<Self, String> {
        let line: AnchorLine = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let hash = Hash::from_hex(line.hash.as_bytes());
        let hash =
            hash.ok_or_else(|| format!("hash: found {:?}, expected 64 hexadecimal digits", line.hash))?;
        Ok(Self { node: line.node, head: Head { sequence: line.seq, hash }, time_ms: line.time_ms })
    }
}

/// What a whole trail proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The node whose trail it is; 0 when there are no records.
    pub node: u64,
    /// Segments.
    pub segments: u64,
    /// Records.
    pub records: u64,
    /// The first record that is there; greater than 1 after retention.
    pub first: u64,
    /// The last one.
    pub head: Head,
    /// The last record that the region's log vouches for; 0 when there is none.
    pub anchored: u64,
    /// When the first record behind that was written, as it says.
    pub unanchored_since: Option<String>,
    /// Bytes behind the last record that are no whole line: a write that was torn or is under way.
    pub torn_bytes: u64,
    /// What the trail says of itself that an auditor should know: what was cut at a start, dropped, refused.
    pub notes: Vec<String>,
}

impl Report {
    /// Records that are proven by the chain alone.
    pub fn unanchored(&self) -> u64 {
        self.head.sequence.saturating_sub(self.anchored.max(self.first.saturating_sub(1)))
    }
}

/// Why a trail proves nothing: where it is broken first.
#[derive(Debug, thiserror::Error)]
pub enum Broken {
    /// No segment is there: another directory, or all of it is gone.
    #[error("{path}: no audit trail is here: expected segments, as in the node's data_dir/audit", path = path.display())]
    NoTrail {
        /// The directory.
        path: PathBuf,
    },
    /// A line is not the one that belongs there.
    #[error("{path}: line {line}: {bad}", path = path.display())]
    Line {
        /// The segment.
        path: PathBuf,
        /// Counted from 1.
        line: u64,
        /// What is wrong.
        bad: BadLine,
    },
    /// A line is of another node, or of another region, than the first.
    #[error("{path}: line {line}: is a record of node {found}, in the trail of node {expected}", path = path.display())]
    Node {
        /// The segment.
        path: PathBuf,
        /// Counted from 1.
        line: u64,
        /// Whose it is.
        found: u64,
        /// Whose it should be.
        expected: u64,
    },
    /// A segment's name and content differ.
    #[error("{path}: begins with record {found}, its name says {named}: a segment was renamed", path = path.display())]
    Name {
        /// The segment.
        path: PathBuf,
        /// Its first record.
        found: u64,
        /// What its name says.
        named: u64,
    },
    /// The first records are missing, and no record of retention says so.
    #[error(
        "{path}: line 1: the trail begins with record {first}, and no record of retention says that what was before \
         it was let go: segments were removed", path = path.display()
    )]
    Beginning {
        /// The first segment.
        path: PathBuf,
        /// Its first record.
        first: u64,
    },
    /// The trail ends before a record that the region's log names.
    #[error(
        "{place}: the trail ends with record {last}, and the region's log has record {anchored} of node {node}: records \
         were cut off at the end"
    )]
    End {
        /// The last segment and line, or the directory.
        place: String,
        /// The last record.
        last: u64,
        /// The record of the log.
        anchored: u64,
        /// The node.
        node: u64,
    },
    /// The region's log has another hash for a record.
    #[error(
        "{path}: line {line}: record {sequence} is not the one that was committed in the region's log: the trail was \
         rewritten", path = path.display()
    )]
    Anchor {
        /// The segment.
        path: PathBuf,
        /// Counted from 1.
        line: u64,
        /// The record.
        sequence: u64,
    },
    /// The trail cannot be read.
    #[error("{path}: cannot be read", path = path.display())]
    Io {
        /// What.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// What is read of a record beyond its place. Members not named here may be anything.
#[derive(Deserialize)]
struct Told {
    time: String,
    node: u64,
    action: String,
    #[serde(default)]
    detail: serde_json::Value,
}

/// A walk over a trail.
struct Walk<'a> {
    anchors: &'a [Anchor],
    report: Report,
    /// What retention let go, as its records say: the last record and its hash.
    let_go: Vec<(u64, Option<Hash>)>,
    /// What the first record follows.
    before_first: Option<Hash>,
    place: Option<(PathBuf, u64)>,
}

/// Verifies the trail in `dir`. Anchors of other nodes are passed over.
pub fn verify(dir: &Path, anchors: &[Anchor]) -> Result<Report, Broken> {
    let report = Report {
        node: 0,
        segments: 0,
        records: 0,
        first: 0,
        head: Head::GENESIS,
        anchored: 0,
        unanchored_since: None,
        torn_bytes: 0,
        notes: Vec::new(),
    };
    let mut walk = Walk { anchors, report, let_go: Vec::new(), before_first: None, place: None };
    let found = segments(dir).map_err(|source| Broken::Io { path: dir.to_owned(), source })?;
    if found.is_empty() && anchors.is_empty() {
        return Err(Broken::NoTrail { path: dir.to_owned() });
    }
    let last = found.len().saturating_sub(1);
    let first_path = found.first().map(|segment| segment.path.clone());
    for (at, segment) in found.into_iter().enumerate() {
        walk.report.segments += 1;
        walk.segment(&segment.path, segment.first, at == last)?;
    }
    walk.finish(dir, first_path)
}

impl Walk<'_> {
    fn segment(&mut self, path: &Path, named: u64, is_last: bool) -> Result<(), Broken> {
        let io = |source| Broken::Io { path: path.to_owned(), source };
        let mut reader = BufReader::with_capacity(256 * 1024, File::open(path).map_err(io)?);
        let mut line = Vec::new();
        for at in 1.. {
            line.clear();
            let limit = LINE_BYTES_MAX as u64 + 1;
            let read = reader.by_ref().take(limit).read_until(b'\n', &mut line).map_err(io)?;
            if read == 0 {
                return Ok(());
            }
            let bad = |bad| Broken::Line { path: path.to_owned(), line: at, bad };
            let Some(content) = line.strip_suffix(b"\n") else {
                if is_last && read < LINE_BYTES_MAX {
                    self.report.torn_bytes = read as u64;
                    return Ok(());
                }
                return Err(bad(BadLine::Malformed));
            };
            if at == 1 {
                let link = Link::read(content).map_err(bad)?;
                if link.sequence != named {
                    return Err(Broken::Name { path: path.to_owned(), found: link.sequence, named });
                }
            }
            self.line(path, at, content)?;
        }
        Ok(())
    }

    fn line(&mut self, path: &Path, at: u64, content: &[u8]) -> Result<(), Broken> {
        let bad = |bad| Broken::Line { path: path.to_owned(), line: at, bad };
        if self.before_first.is_none() {
            let link = Link::read(content).map_err(bad)?;
            self.report.head = Head { sequence: link.sequence - 1, hash: link.prev };
            self.report.first = link.sequence;
            self.before_first = Some(link.prev);
        }
        self.report.head.follow(content).map_err(bad)?;
        self.report.records += 1;
        let head = self.report.head;
        let told: Told = serde_json::from_slice(content).map_err(|_| bad(BadLine::Malformed))?;
        if self.report.node == 0 {
            self.report.node = told.node;
        }
        if self.report.node != told.node {
            let (path, expected) = (path.to_owned(), self.report.node);
            return Err(Broken::Node { path, line: at, found: told.node, expected });
        }
        let mut anchored = false;
        for anchor in self.anchors.iter().filter(|a| a.node == told.node && a.head.sequence == head.sequence)
        {
            if anchor.head.hash != head.hash {
                return Err(Broken::Anchor { path: path.to_owned(), line: at, sequence: head.sequence });
            }
            anchored = true;
        }
        if anchored {
            (self.report.anchored, self.report.unanchored_since) = (head.sequence, None);
        } else if self.report.unanchored_since.is_none() {
            self.report.unanchored_since = Some(told.time.clone());
        }
        self.place = Some((path.to_owned(), at));
        self.hear(&told);
        Ok(())
    }

    /// Notes what the trail says of itself.
    fn hear(&mut self, told: &Told) {
        let (sequence, detail) = (self.report.head.sequence, &told.detail);
        let number = |name: &str| detail[name].as_u64().unwrap_or(0);
        let mut note =
            |text: String| self.report.notes.push(format!("record {sequence}, {}: {text}", told.time));
        match told.action.as_str() {
            "audit_started" | "audit_recovered" => {
                if number("cut_bytes") > 0 {
                    let kept = detail["cut_kept_in"].as_str();
                    let kept =
                        kept.map_or_else(|| "a torn write".to_owned(), |path| format!("kept in {path}"));
                    note(format!(
                        "{} bytes behind the record before were cut off ({kept})",
                        number("cut_bytes")
                    ));
                }
                if !detail["failing_since_ms"].is_null() {
                    let refused = number("accesses_refused");
                    note(format!(
                        "the trail could not be written for a while; {refused} accesses were refused"
                    ));
                }
            }
            "audit_differs_from_anchor" => {
                note(format!(
                    "the region's log had record {} of this trail, and it was not there: it was cut, replaced or rewritten",
                    number("sequence")
                ));
            }
            "audit_lost" => note(format!("{} records were dropped", number("records"))),
            "denials_suppressed" => {
                note(format!("{} denials were not recorded one by one", number("records")))
            }
            "audit_retention" => {
                let hash = detail["hash"].as_str().and_then(|hash| Hash::from_hex(hash.as_bytes()));
                self.let_go.push((number("through"), hash));
            }
            _ => {}
        }
    }

    fn finish(self, dir: &Path, first_path: Option<PathBuf>) -> Result<Report, Broken> {
        let Report { first, head, node, .. } = self.report;
        let explained = first <= 1 && self.before_first.is_none_or(|prev| prev == Head::GENESIS.hash)
            || self.let_go.iter().any(|(through, hash)| {
                // What a record of retention allows to be missing may still be there, when a crash came between.
                *through >= first || *through + 1 == first && *hash == self.before_first
            });
        if !explained {
            return Err(Broken::Beginning { path: first_path.unwrap_or_else(|| dir.to_owned()), first });
        }
        let of_node = self.anchors.iter().filter(|anchor| node == 0 || anchor.node == node);
        if let Some(anchor) =
            of_node.filter(|anchor| anchor.head.sequence > head.sequence).max_by_key(|a| a.head.sequence)
        {
            let place = self.place.map_or_else(
                || dir.display().to_string(),
                |(path, line)| format!("{}: line {line}", path.display()),
            );
            let (last, anchored, node) = (head.sequence, anchor.head.sequence, anchor.node);
            return Err(Broken::End { place, last, anchored, node });
        }
        Ok(self.report)
    }
}
