//! Records a run's history in memory for the checkers, and in a file that survives a crashed run.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use parking_lot::{Mutex, MutexGuard};

use crate::history::{Call, CallResult, Fault, Feed, Line, Response};

/// A complete history.
#[derive(Default)]
pub struct Records {
    /// Every call, in order of completion.
    pub calls: Vec<Call>,
    /// Every tenant's change feed.
    pub feeds: Vec<Feed>,
    /// Every fault.
    pub faults: Vec<Fault>,
}

/// Collects the history from concurrent clients.
pub struct Recorder {
    started: Instant,
    kept: Mutex<(Records, BufWriter<File>)>,
    /// For each region, the latest start time of any acknowledged change.
    served: Vec<AtomicU64>,
}

impl Recorder {
    /// Begins the history of a run in a new file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn begin(file: &Path, seed: u64, regions: &[String]) -> Result<Self> {
        let out = File::create(file).with_context(|| format!("cannot write {}", file.display()))?;
        let recorder = Self {
            started: Instant::now(),
            kept: Mutex::new((Records::default(), BufWriter::new(out))),
            served: regions.iter().map(|_| AtomicU64::new(0)).collect(),
        };
        write(&mut recorder.lock().1, &Line::Run { seed, regions: regions.to_vec() });
        Ok(recorder)
    }

    /// Microseconds since the run began.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records a call.
    pub fn call(&self, call: Call) {
        if let CallResult::Answered(response) = &call.end
            && response.changed_at().is_some()
        {
            self.served[usize::from(call.place.region)].fetch_max(call.invoked_us, Ordering::Relaxed);
        }
        let line = Line::Call(call);
        let mut kept = self.lock();
        write(&mut kept.1, &line);
        if let Line::Call(call) = line {
            kept.0.calls.push(call);
        }
    }

    /// Records a tenant's change feed.
    pub fn feed(&self, feed: Feed) {
        let mut kept = self.lock();
        write(&mut kept.1, &Line::Feed(feed.clone()));
        kept.0.feeds.push(feed);
    }

    /// Records a fault that is over.
    pub fn fault(&self, fault: Fault) {
        let mut kept = self.lock();
        write(&mut kept.1, &Line::Fault(fault.clone()));
        kept.0.faults.push(fault);
    }

    /// Whether a region acknowledged a change that was requested after `since_us`.
    #[must_use]
    pub fn served_since(&self, region: usize, since_us: u64) -> bool {
        self.served[region].load(Ordering::Relaxed) > since_us
    }

    /// Flushes the file and returns the history.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn end(self) -> Result<Records> {
        let (records, mut out) = self.kept.into_inner();
        out.flush().context("the history's file")?;
        Ok(records)
    }

    fn lock(&self) -> MutexGuard<'_, (Records, BufWriter<File>)> {
        self.kept.lock()
    }
}

impl Records {
    /// Reads a history file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn read(file: &Path) -> Result<Self> {
        let text =
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut records = Self::default();
        for (number, line) in (1..).zip(text.lines()) {
            let line = serde_json::from_str(line);
            match line.with_context(|| format!("{}:{number} is not a valid history line", file.display()))? {
                Line::Run { .. } => {}
                Line::Call(call) => records.calls.push(call),
                Line::Feed(feed) => records.feeds.push(feed),
                Line::Fault(fault) => records.faults.push(fault),
            }
        }
        Ok(records)
    }

    /// Counts the calls whose result matches `how`.
    pub fn ended(&self, how: impl Fn(&CallResult) -> bool) -> usize {
        self.calls.iter().filter(|call| how(&call.end)).count()
    }

    /// When changes of a region were acknowledged, in order.
    #[must_use]
    pub fn acknowledged_us(&self, region: u8) -> Vec<u64> {
        let changed = |call: &&Call| {
            call.place.region == region
                && matches!(&call.end, CallResult::Answered(response) if Response::changed_at(response).is_some())
        };
        let mut times: Vec<u64> = self.calls.iter().filter(changed).map(|call| call.returned_us).collect();
        times.sort_unstable();
        times
    }
}

/// Ignores errors so that the run continues. [`Recorder::end`] reports a full disk.
fn write(out: &mut BufWriter<File>, line: &Line) {
    if serde_json::to_writer(&mut *out, line).is_ok() {
        let _ = out.write_all(b"\n");
    }
}
