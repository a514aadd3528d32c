//! Adds up the results of a search of the audit trails. A node adds its records, the leader adds
//! the nodes' pages, and `pi` adds the leader's pages.
//!
//! **Invariant:** a record is either counted in a row, or covered by a gap.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use prost::Message as _;

use crate::secrets::v1::audit_gap::Cause;
use crate::secrets::v1::{AuditEvent, AuditGap, AuditRow, ListAuditRowsResponse};

/// The most rows of a result.
pub const ROWS_MAX: usize = 4_096;
/// The most bytes of a result's events, so that a page fits into a message of a gateway's relay.
const EVENT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The rows and gaps that a search has found so far.
#[derive(Debug, Default)]
pub struct Findings {
    /// By encoded event. Grows to twice the limits before it is trimmed.
    rows: HashMap<Vec<u8>, Occurrences>,
    event_bytes: usize,
    /// The latest time for each cause and node.
    gaps: BTreeMap<(i32, u64), i64>,
    /// A buffer, so that counting a known event allocates nothing.
    key: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Occurrences {
    count: u64,
    first_time_ms: i64,
    last_time_ms: i64,
}

impl Findings {
    /// Counts one record.
    pub fn add_record(&mut self, event: &AuditEvent, time_ms: i64) {
        self.add(event, Occurrences { count: 1, first_time_ms: time_ms, last_time_ms: time_ms });
    }

    /// Notes that records up to `until_ms` may be missing.
    pub fn add_gap(&mut self, cause: Cause, node_id: u64, until_ms: i64) {
        self.extend_gap(AuditGap { cause: cause.into(), node_id, until_ms });
    }

    /// Adds the rows and gaps of a page.
    pub fn add_page(&mut self, page: ListAuditRowsResponse) {
        for AuditRow { event, count, first_time_ms, last_time_ms } in page.rows {
            self.add(&event.unwrap_or_default(), Occurrences { count, first_time_ms, last_time_ms });
        }
        page.gaps.into_iter().for_each(|gap| self.extend_gap(gap));
    }

    /// A page with the rows and gaps, and without token or progress.
    pub fn into_page(mut self) -> ListAuditRowsResponse {
        let row = |(key, Occurrences { count, first_time_ms, last_time_ms }): (Vec<u8>, _)| AuditRow {
            event: AuditEvent::decode(&*key).ok(),
            count,
            first_time_ms,
            last_time_ms,
        };
        let rows = self.take_latest().into_iter().map(row).collect();
        let gap = |((cause, node_id), until_ms)| AuditGap { cause, node_id, until_ms };
        ListAuditRowsResponse { rows, gaps: self.gaps.into_iter().map(gap).collect(), ..Default::default() }
    }

    fn extend_gap(&mut self, AuditGap { cause, node_id, until_ms }: AuditGap) {
        let known = self.gaps.entry((cause, node_id)).or_default();
        *known = until_ms.max(*known);
    }

    fn add(&mut self, event: &AuditEvent, more: Occurrences) {
        self.key.clear();
        event.encode(&mut self.key).expect("a Vec grows as needed");
        if let Some(known) = self.rows.get_mut(&self.key) {
            known.count = known.count.saturating_add(more.count);
            known.first_time_ms = known.first_time_ms.min(more.first_time_ms);
            known.last_time_ms = known.last_time_ms.max(more.last_time_ms);
            return;
        }

        self.event_bytes += self.key.len();
        self.rows.insert(self.key.clone(), more);
        if self.rows.len() > 2 * ROWS_MAX || self.event_bytes > 2 * EVENT_BYTES_MAX {
            let latest = self.take_latest();
            self.event_bytes = latest.iter().map(|(key, _)| key.len()).sum();
            self.rows.extend(latest);
        }
    }

    /// Removes all rows, and returns the latest ones that fit. The others become a gap.
    fn take_latest(&mut self) -> Vec<(Vec<u8>, Occurrences)> {
        let mut rows = Vec::from_iter(self.rows.drain());
        rows.sort_unstable_by(|a, b| {
            (Reverse(a.1.last_time_ms), &a.0).cmp(&(Reverse(b.1.last_time_ms), &b.0))
        });

        let mut bytes = 0;
        let fitting = rows.iter().take(ROWS_MAX).take_while(|(key, _)| {
            bytes += key.len();
            bytes <= EVENT_BYTES_MAX
        });
        let kept = fitting.count();
        if let Some((_, dropped)) = rows.get(kept) {
            self.add_gap(Cause::TooManyRows, 0, dropped.last_time_ms);
        }
        rows.truncate(kept);
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(principal: String) -> AuditEvent {
        AuditEvent { principal, ..AuditEvent::default() }
    }

    #[test]
    fn equal_events_share_a_row_across_pages_in_any_order() {
        let mut all = Findings::default();
        for (times, until_ms) in [([5, 2], 7), ([9, 3], 4)] {
            let mut page = Findings::default();
            times.into_iter().for_each(|time_ms| page.add_record(&event("ci".into()), time_ms));
            page.add_gap(Cause::RecordsLost, 1, until_ms);
            all.add_page(page.into_page());
        }

        let page = all.into_page();
        let row = AuditRow { event: Some(event("ci".into())), count: 4, first_time_ms: 2, last_time_ms: 9 };
        assert_eq!(page.rows, [row]);
        assert_eq!(page.gaps, [AuditGap { cause: Cause::RecordsLost.into(), node_id: 1, until_ms: 7 }]);
    }

    #[test]
    fn too_many_or_too_large_rows_leave_the_latest_and_a_gap_that_covers_the_rest() {
        for (records, width, kept) in [(3 * ROWS_MAX, 8, ROWS_MAX), (1_000, 8_189, 256)] {
            let mut findings = Findings::default();
            for number in 1..=records {
                findings.add_record(&event(format!("{number:width$}")), number as i64);
                assert!(findings.rows.len() <= 2 * kept);
            }

            let page = findings.into_page();
            assert_eq!((page.rows.len(), page.rows[0].last_time_ms), (kept, records as i64));
            assert_eq!(
                (page.gaps[0].cause(), page.gaps[0].until_ms),
                (Cause::TooManyRows, (records - kept) as i64)
            );
        }
    }
}
