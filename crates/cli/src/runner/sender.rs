//! Sends the changes of one region, and decides when to give up on the rest.
//!
//! Each item has a *lane*. The items of one lane are sent in order, and lanes run concurrently.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;

use futures::{StreamExt as _, stream};
use pi_client::reason;
use serde_json::Value;

use super::Done;
use super::results::Results;
use crate::args::Format;
use crate::failure::{Failure, Result, Tally};
use crate::session::Region;
use crate::session::fanout::IN_FLIGHT_MAX;

/// A region's remaining changes are dropped after this many quota errors in a row. The region
/// remembers each request id, and thousands of refusals would use up the tenant's limit for those.
const OVER_QUOTA_MAX: usize = 100;

/// Why a region gets no further change.
#[derive(Clone, Copy, PartialEq)]
enum Stop {
    Interrupted,
    Unavailable,
    TooManyChanges,
    OverQuota,
}

impl Stop {
    /// The stop that one failure causes.
    fn after(failure: &Failure) -> Option<Stop> {
        if failure.is(reason::REQUEST_TABLE_FULL) {
            Some(Stop::TooManyChanges)
        } else {
            failure.is_outage().then_some(Stop::Unavailable)
        }
    }

    fn text(self, region: Region<'_>) -> String {
        match self {
            Stop::Interrupted => "interrupted".to_owned(),
            Stop::Unavailable => format!("stopped, because region {region} is unavailable"),
            Stop::TooManyChanges => "stopped at the limit for recent changes".to_owned(),
            Stop::OverQuota => format!("stopped after {OVER_QUOTA_MAX} quota errors in a row"),
        }
    }
}

/// The changes of one command in one region.
pub(crate) struct Sender<'a> {
    pub region: Region<'a>,
    results: RefCell<Results<'a>>,
    has_begun: Cell<bool>,
    stop: Cell<Option<Stop>>,
    /// The number of quota errors in a row.
    over_quota: Cell<usize>,
    /// The number of items that the region has not got because of the stop.
    left: Cell<usize>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(region: Region<'a>, format: Option<Format>, tally: &'a RefCell<Tally>) -> Self {
        Self {
            region,
            results: RefCell::new(Results::new(region, format, tally)),
            has_begun: Cell::new(false),
            stop: Cell::new(None),
            over_quota: Cell::new(0),
            left: Cell::new(0),
        }
    }

    /// Changes the items, each of which comes with its position in the output. An item that returns
    /// `None` is neither printed nor counted.
    pub(crate) async fn send<I, K: Ord, D: Into<Option<Done>>>(
        &self,
        items: impl IntoIterator<Item = (usize, I)>,
        lane_of: impl Fn(&I) -> K,
        change: impl AsyncFn(I) -> Result<D>,
    ) {
        let send_in_order = async |lane: Vec<(usize, I)>| {
            for (position, item) in lane {
                if self.has_stopped() {
                    self.count_unsent(1);
                } else {
                    self.record(position, change(item).await.map(Into::into));
                }
            }
        };

        // The first item goes alone, so that a region that is down leaves only one outcome unknown.
        let mut items = items.into_iter().peekable();
        if let Some(first) = items.next_if(|_| !self.has_begun.replace(true)) {
            Box::pin(send_in_order(vec![first])).await;
        }

        let mut lanes = BTreeMap::<K, Vec<_>>::new();
        for (position, item) in items {
            lanes.entry(lane_of(&item)).or_default().push((position, item));
        }

        // Earlier items start first, because later results wait for theirs.
        let mut lanes = Vec::from_iter(lanes.into_values());
        lanes.sort_by_key(|lane| lane[0].0);
        stream::iter(lanes).for_each_concurrent(IN_FLIGHT_MAX, send_in_order).await;
    }

    /// Adds items that are never sent to those that the stop has left unchanged.
    pub(crate) fn count_unsent(&self, count: usize) {
        self.left.update(|left| left + count);
    }

    /// Whether the region gets no further change.
    pub(crate) fn has_stopped(&self) -> bool {
        if self.region.cx().changes.is_interrupted() {
            self.stop.set(Some(Stop::Interrupted));
        }
        self.stop.get().is_some()
    }

    fn record(&self, position: usize, outcome: Result<Option<Done>>) {
        self.region.session.has_progressed.set(true);
        let failure = outcome.as_ref().err();

        // Concurrent changes meet the same outage, limit or signal. One error reports it for all.
        let shares_the_stop = |it: &Failure| it.is_interrupt() || Stop::after(it).is_some();
        if self.has_stopped() && failure.is_some_and(|it| shares_the_stop(it) && !it.may_have_happened()) {
            return self.count_unsent(1);
        }

        let is_over_quota =
            failure.is_some_and(|it| it.is(reason::QUOTA_EXCEEDED) || it.is(reason::POD_QUOTA_EXCEEDED));
        self.over_quota.update(|count| if is_over_quota { count + 1 } else { 0 });
        let over_quota = (self.over_quota.get() >= OVER_QUOTA_MAX).then_some(Stop::OverQuota);
        self.stop.update(|stop| stop.or(failure.and_then(Stop::after)).or(over_quota));

        let mut results = self.results.borrow_mut();
        results.add(position, outcome);
        if self.has_stopped() {
            results.print_waiting();
        }
    }

    /// Awaits `work`, and then prints the remaining results. Returns the objects for `-o`.
    ///
    /// After a signal, no result waits for an earlier one, because a second Ctrl-C ends the process
    /// without further output.
    pub(super) async fn finish(&self, work: impl Future<Output = ()>) -> Vec<Value> {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            () = self.region.cx().changes.interrupted() => {
                self.results.borrow_mut().print_waiting();
                work.await;
            }
            () = &mut work => {}
        }

        let mut results = self.results.borrow_mut();
        results.print_waiting();
        if let (Some(stop), left @ 1..) = (self.stop.get(), self.left.get()) {
            let rest = if left == 1 {
                "1 further object was".to_owned()
            } else {
                format!("{left} further objects were")
            };
            results.print_failure(Failure::local(format!("{}. {rest} not changed", stop.text(self.region))));
        }
        results.take_objects()
    }
}
