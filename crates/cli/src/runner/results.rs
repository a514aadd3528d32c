//! Counts and prints one region's results in the order of their items, whatever the order in which
//! the changes were sent. Failures go to standard error, and are printed as they happen.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;

use serde_json::Value;

use super::Done;
use crate::args::Format;
use crate::failure::{Result, Tally};
use crate::session::Region;

/// The result of one item. `None` is neither printed nor counted.
type Outcome = Result<Option<Done>>;

pub(super) struct Results<'a> {
    region: Region<'a>,
    format: Option<Format>,
    /// Shared by all regions.
    tally: &'a RefCell<Tally>,
    /// The position of the first item without a result.
    next: usize,
    /// The results of later items, by position. `None` has nothing left to print.
    waiting: BTreeMap<usize, Option<Done>>,
    /// The output for `-o json` and `-o yaml`, which is printed at the end.
    objects: Vec<Value>,
}

impl<'a> Results<'a> {
    pub(super) fn new(region: Region<'a>, format: Option<Format>, tally: &'a RefCell<Tally>) -> Self {
        Self { region, format, tally, next: 0, waiting: BTreeMap::new(), objects: Vec::new() }
    }

    /// Prints a failure immediately, and a success as soon as all earlier items have a result.
    pub(super) fn add(&mut self, position: usize, outcome: Outcome) {
        let done = outcome.unwrap_or_else(|failure| {
            self.print(Err(failure));
            None
        });

        self.waiting.insert(position, done);
        while let Some(done) = self.waiting.remove(&self.next) {
            self.next += 1;
            self.print(Ok(done));
        }
    }

    /// Awaits an item's change. Ctrl-C does not cancel the change's reads, and a second Ctrl-C ends
    /// the process, so the first one prints the results that wait.
    pub(super) async fn await_change<T>(&mut self, change: impl Future<Output = T>) -> T {
        let mut change = pin!(change);
        tokio::select! {
            biased;
            outcome = &mut change => return outcome,
            () = self.region.cx().changes.interrupt.notified() => self.print_waiting(),
        }
        change.await
    }

    /// Prints the results that wait for earlier items, because those may never be sent.
    pub(super) fn print_waiting(&mut self) {
        for done in std::mem::take(&mut self.waiting).into_values() {
            self.print(Ok(done));
        }
    }

    pub(super) fn print(&mut self, outcome: Outcome) {
        let (cx, label) = (self.region.cx(), self.region.label());
        let done = outcome.transpose().and_then(|outcome| self.tally.borrow_mut().record(cx, label, outcome));
        self.objects.extend(done.and_then(|done| done.print(label, self.format, cx)));
    }

    /// Prints the remaining results, and returns the objects for `-o`.
    pub(super) fn into_objects(mut self) -> Vec<Value> {
        self.print_waiting();
        self.objects
    }
}
