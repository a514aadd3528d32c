//! Deliberate bugs that show whether the simulation's checks work. `tests/sim/README.md` lists the
//! rule that must catch each.
//!
//! These bugs are in the simulated disks. Bugs in the product's own code are patches in
//! `tests/sim/planted`, which `cargo xtask planted` applies to a copy of the source.

use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use clap::ValueEnum;
use pi_raft::store::StateView;
use pi_raft::types::SnapshotMeta;
use pi_state::{Fatal, Read, Visit};

use crate::blocking::HANGS;
use crate::faults::{Fault, FaultKind};
use crate::hosts::DiskPart;
use crate::theme::Theme;

/// The first byte of a remembered request's key (`crates/state/src/keys/request.rs`).
const REQUEST_KEYS: u8 = 0x05;
/// The stored number of a method that the load of secrets never calls.
const DELETE_POD: u8 = 10;

static PLANTED: OnceLock<Bug> = OnceLock::new();

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Bug {
    ForgetsRequests,
    AppendsUnsynced,
    VotesUnsynced,
    PurgesEarly,
    SnapshotsMisdated,
    ForgetsAnswers,
    HidesStalls,
    DropsRecords,
}

impl Bug {
    /// Gives this process the bug.
    pub fn plant(self) {
        PLANTED.get_or_init(|| self);
    }

    /// The kind of world in which the bug shows most often.
    pub fn theme(self) -> Theme {
        if self == Self::HidesStalls { Theme::Lasting } else { Theme::Busy }
    }

    /// Whether the bug can show with these faults. A search skips all other worlds.
    pub fn can_show(self, faults: &[Fault]) -> bool {
        let hangs = |fault: &Fault| matches!(fault.what, FaultKind::SlowDisk(_, DiskPart::Audit, HANGS));
        self != Self::HidesStalls || faults.iter().any(hangs)
    }

    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(&self)
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// A state that loses remembered requests or their answers, if one of these bugs is planted.
pub struct Forgetful(pub Arc<dyn Read + Send + Sync>);

impl Read for Forgetful {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        Ok(match (self.0.get(key)?, key, PLANTED.get()) {
            (_, [REQUEST_KEYS, ..], Some(Bug::ForgetsRequests)) => None,
            (Some(mut record), [REQUEST_KEYS, ..], Some(Bug::ForgetsAnswers)) => {
                // The record is a CBOR array that starts with the method. With another method
                // there, a retry is refused instead of getting its first answer.
                record[1] = DELETE_POD;
                Some(record)
            }
            (value, ..) => value,
        })
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        self.0.scan(from, to, visit)
    }
}

/// A snapshot that claims to end one entry earlier than it does.
pub struct Misdated {
    view: Box<dyn StateView>,
    meta: SnapshotMeta,
}

impl Misdated {
    pub fn new(view: Box<dyn StateView>) -> Self {
        let mut meta = view.meta().clone();
        if let Some(last) = &mut meta.last_log_id {
            last.index = last.index.saturating_sub(1);
        }
        Self { view, meta }
    }
}

impl StateView for Misdated {
    fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    fn totals(&self) -> io::Result<(u64, [u8; 16])> {
        self.view.totals()
    }

    fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()> {
        self.view.visit(visit)
    }
}
