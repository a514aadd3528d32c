//! Test helpers: trails with small segments, numbered records, and a sink that fails on demand.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use pi_audit::files::{Batch, Files, Opened, Removal, Sink};
use pi_audit::{Audit, Body, Event, Head, Options, Origin, Resource, State};
use serde::Deserialize;
use serde_json::Value;

/// Small segments, quick retries.
pub fn options(dir: &Path) -> Options {
    Options {
        segment_bytes: 256 * 1024,
        retry_every: Duration::from_millis(20),
        ..Options::new(dir.to_owned())
    }
}

pub fn origin() -> Origin {
    Origin { region: "us-central1".into(), node: 1 }
}

/// Starts a working trail. Retries, because another test's forked child holds locks until it execs.
pub fn start(options: Options) -> Audit {
    for _ in 0..6_000 {
        let audit = Audit::start(options.clone(), origin()).unwrap();
        if audit.status().state == State::Working {
            return audit;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("the trail does not start");
}

/// A record whose request id is a number.
pub fn body(number: usize) -> Body {
    let request_id = format!("0190163d-8694-739b-aea5-{number:012}");
    let event = Event {
        time_ms: 1_795_521_600_000,
        region: "us-central1",
        node: 1,
        principal: Some("tenant:acme/ci"),
        action: "access_secret",
        resource: Resource {
            tenant: Some("acme"),
            secret: Some("h:00112233445566778899aabbccddeeff"),
            ..Resource::default()
        },
        outcome: "OK",
        request_id: Some(&request_id),
        revision: Some(7),
        ..Event::default()
    };
    event.body()
}

/// The fields of a record that tests count. A whole `Value` takes several times as long to parse.
#[derive(Deserialize)]
pub struct Record {
    pub action: String,
    pub principal: Option<String>,
    request_id: Option<String>,
    #[serde(default)]
    pub detail: Value,
}

impl Record {
    /// The number that was passed to [`body`].
    pub fn number(&self) -> Option<usize> {
        self.request_id.as_ref()?.rsplit('-').next()?.parse().ok()
    }
}

/// Extracts the number that was passed to [`body`].
pub fn number(line: &str) -> Option<usize> {
    serde_json::from_str::<Record>(line).ok()?.number()
}

/// A trail's segments, oldest first. It reads only names, because retention may be deleting files.
pub fn segment_paths(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "jsonl"));
    paths.sort();
    paths
}

/// The complete lines of a trail, whose writer may be appending a line or deleting a segment.
pub fn lines(dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for path in segment_paths(dir) {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read.unwrap(),
        };
        let complete = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        lines.extend(str::from_utf8(&bytes[..complete]).unwrap().lines().map(str::to_owned));
    }
    lines
}

/// The records in [`lines`].
pub fn records(dir: &Path) -> Vec<Record> {
    lines(dir).iter().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The actions of a trail's records.
pub fn actions(dir: &Path) -> Vec<String> {
    records(dir).into_iter().map(|record| record.action).collect()
}

pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    pi_test_support::until(what, async || condition()).await;
}

pub async fn until_working(audit: &Audit) {
    until("the trail works", || audit.status().state == State::Working).await;
}

/// Switches and counters of a [`Faulty`] sink.
#[derive(Debug, Default)]
pub struct Faults {
    /// Opening fails.
    pub open: AtomicBool,
    /// Appending fails after half of the bytes were written.
    pub tear: AtomicBool,
    /// Appending fails before anything is written.
    pub append: AtomicBool,
    /// Appending fails although everything was written: a sync that reports an error.
    pub sync: AtomicBool,
    /// The number of batches synced.
    pub syncs: AtomicU64,
    /// Extra delay of each sync, in microseconds.
    pub slow_us: AtomicU64,
}

/// [`Files`] with injected failures.
pub struct Faulty {
    files: Files,
    faults: Arc<Faults>,
}

impl Faulty {
    pub fn new(options: &Options) -> (Self, Arc<Faults>) {
        let faults = Arc::new(Faults::default());
        (Self { files: Files::new(options.clone()), faults: Arc::clone(&faults) }, faults)
    }

    pub fn start(options: Options) -> (Audit, Arc<Faults>) {
        let (sink, faults) = Self::new(&options);
        (Audit::start_on(sink, options, origin()).unwrap(), faults)
    }
}

fn failed() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "injected disk failure")
}

impl Sink for Faulty {
    fn open(&mut self, known: Option<Head>) -> io::Result<Opened> {
        if self.faults.open.load(Ordering::SeqCst) { Err(failed()) } else { self.files.open(known) }
    }

    fn check(&self) -> io::Result<()> {
        self.files.check()
    }

    fn append(&mut self, batch: &Batch) -> io::Result<bool> {
        if self.faults.append.load(Ordering::SeqCst) {
            return Err(failed());
        }
        if self.faults.tear.load(Ordering::SeqCst) {
            let half = batch.lines.len() / 2;
            let torn = Batch { first: batch.first, lines: batch.lines[..half].to_vec(), ends: vec![half] };
            self.files.append(&torn)?;
            return Err(failed());
        }
        let rotated = self.files.append(batch)?;
        self.faults.syncs.fetch_add(1, Ordering::SeqCst);
        std::thread::sleep(Duration::from_micros(self.faults.slow_us.load(Ordering::SeqCst)));
        if self.faults.sync.load(Ordering::SeqCst) { Err(failed()) } else { Ok(rotated) }
    }

    fn reserve(&mut self) -> io::Result<()> {
        self.files.reserve()
    }

    fn expired(&mut self, now: SystemTime, through_max: u64) -> io::Result<Option<Removal>> {
        self.files.expired(now, through_max)
    }

    fn remove(&mut self, removal: &Removal) -> io::Result<()> {
        self.files.remove(removal)
    }
}
