//! Limits the audit records of refused requests per second, and counts the rest by caller.
//!
//! A written record cannot be taken back. So only the first quarter of a second's records is
//! written immediately. The others are held until the second ends, in a table of limited size. When
//! it is full, a new record displaces one of the caller that holds the most.
//!
//! **Invariant:** each refusal is either recorded or counted under its caller's name.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use pi_types::shares::{Bounds, Holder, Room, Shares};

use crate::record::Body;

/// One in this many of a second's records is written immediately.
const IMMEDIATE_PART: usize = 4;

/// A refused request.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The tenant and caller whose share of the limit the record uses.
    pub holder: Holder,
    /// The caller's name in records; `None` if it is not authenticated.
    pub principal: Option<String>,
    /// The reason of the refusal.
    pub outcome: String,
}

/// The numbers of refusals without a record, by principal and outcome.
pub(crate) type Counts = BTreeMap<Option<String>, BTreeMap<String, u64>>;

/// The refusals of the current second, and the counts that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    second_ends: Option<Instant>,
    written: usize,
    held: Shares<(Refusal, Body)>,
    counts: Counts,
}

impl Refusals {
    /// Records or counts a refusal. Returns the records that must be written now.
    pub(crate) fn add(
        &mut self,
        now: Instant,
        per_second: usize,
        refusal: Refusal,
        body: impl FnOnce() -> Body,
    ) -> Vec<Body> {
        let mut due = self.take_due(now);
        self.second_ends.get_or_insert(now + Duration::from_secs(1));

        let immediate_max = per_second.div_ceil(IMMEDIATE_PART);
        if self.written < immediate_max {
            self.written += 1;
            due.push(body());
            return due;
        }

        match self.held.make_room(&refusal.holder, Bounds::for_table(per_second - immediate_max)) {
            Room::Free => {}
            Room::Taken((displaced, _), _) => self.count(displaced),
            Room::Full(_) => {
                self.count(refusal);
                return due;
            }
        }
        self.held.insert(&refusal.holder.clone(), (refusal, body()));
        due
    }

    pub(crate) fn count(&mut self, Refusal { principal, outcome, .. }: Refusal) {
        *self.counts.entry(principal).or_default().entry(outcome).or_default() += 1;
    }

    /// When [`Self::take_due`] must be called next.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.second_ends
    }

    /// The held records, if their second has ended.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Body> {
        if self.second_ends.is_some_and(|end| now >= end) { self.end_second() } else { Vec::new() }
    }

    /// Ends the current second, and returns its held records.
    pub(crate) fn end_second(&mut self) -> Vec<Body> {
        (self.second_ends, self.written) = (None, 0);
        std::mem::take(&mut self.held).into_items().map(|(_, body)| body).collect()
    }

    pub(crate) fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Event;

    fn body(principal: &str) -> Body {
        Event { principal: Some(principal), ..Event::default() }.body()
    }

    /// `caller` is `TENANT/NAMESPACE`.
    fn refuse(refusals: &mut Refusals, now: Instant, caller: &str, times: usize) -> Vec<Body> {
        let (tenant, namespace) = caller.split_once('/').unwrap();
        let holder = Holder::for_namespace(tenant.parse().unwrap(), namespace.parse().unwrap());
        let refusal = Refusal { holder, principal: Some(caller.to_owned()), outcome: "DENIED".to_owned() };
        (0..times).flat_map(|_| refusals.add(now, 100, refusal.clone(), || body(caller))).collect()
    }

    fn counted(caller: &str, count: u64) -> Counts {
        Counts::from([(Some(caller.to_owned()), BTreeMap::from([("DENIED".to_owned(), count)]))])
    }

    #[test]
    fn a_caller_that_is_alone_gets_the_whole_limit_in_each_second() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        assert_eq!(refuse(&mut refusals, now, "acme/dev", 1_000).len(), 25);
        assert_eq!(refusals.take_due(now), []);
        assert_eq!(refusals.take_counts(), counted("acme/dev", 900));

        let later = refusals.due_at().unwrap();
        assert_eq!(refuse(&mut refusals, later, "acme/dev", 1).len(), 75 + 1);
        assert_eq!(refusals.take_counts(), Counts::new());
    }

    #[test]
    fn a_flood_hides_no_refusal_of_another_tenant_or_namespace() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let flood = [("acme/dev", 1_000), ("zeta/dev", 20), ("acme/prod", 20), ("acme/dev", 1_000)];
        let mut records = flood.map(|(caller, times)| refuse(&mut refusals, now, caller, times)).concat();
        records.extend(refusals.end_second());

        let records_of = |caller| records.iter().filter(|it| **it == body(caller)).count();
        assert_eq!(["acme/dev", "zeta/dev", "acme/prod"].map(records_of), [60, 20, 20]);
        assert_eq!(refusals.take_counts(), counted("acme/dev", 2_000 - 60));
    }
}
