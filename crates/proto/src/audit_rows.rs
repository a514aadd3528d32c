//! Adds up the results of a search of the audit trails. A node adds its records, the leader adds
//! the nodes' pages, and `pi` adds the leader's pages.
//!
//! **Invariant:** a record is either counted in a row, or covered by a gap.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use prost::Message as _;

use crate::secrets::v1::audit_gap::Cause;
use crate::secrets::v1::{AuditEvent, AuditGap, AuditRow, ListAuditRowsResponse};

/// The most rows of a result.
pub const ROWS_MAX: usize = 4_096;
/// The most bytes of a result's events, so that a page fits into a message of a gateway's relay.
const EVENT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The claims of a workload that name a single job or pod.
const JOB_CLAIMS: [&str; 4] = ["run", "job", "pod", "pod_uid"];

/// The rows and gaps that a search has found so far.
#[derive(Debug, Default)]
pub struct Findings {
    /// By encoded event. Grows to twice the limits before it is trimmed.
    rows: HashMap<Vec<u8>, Occurrences>,
    event_bytes: usize,
    /// The latest gap of each cause and node.
    gaps: BTreeMap<(i32, u64), AuditGap>,
    /// A buffer, so that counting a known event allocates nothing.
    key: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Occurrences {
    count: u64,
    first_time_ms: i64,
    last_time_ms: i64,
}

/// Which rows stay if not all fit: those of lower rank, and within a rank the latest. So a single
/// read with a stolen key outlasts any number of ordinary jobs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The latest row of its kind. Events of a kind differ only in job, pod and generation.
    Latest {
        has_job: bool,
        /// Whether only its claims distinguish it from a later row. With some issuers, each job has
        /// its own `sub`, and so its own kind.
        differs_only_in_claims: bool,
        has_claims: bool,
    },
    Repeated,
}

/// Ranks encoded events, which must come with the latest first.
#[derive(Default)]
struct Ranking {
    kinds: HashSet<Vec<u8>>,
    kinds_without_claims: HashSet<Vec<u8>>,
}

impl Ranking {
    fn rank(&mut self, event: &[u8]) -> Rank {
        let mut kind = AuditEvent { generation: 0, ..AuditEvent::decode(event).unwrap_or_default() };
        let has_claims = !kind.workload.is_empty();
        let has_job = JOB_CLAIMS.iter().any(|claim| kind.workload.contains_key(*claim));

        kind.workload.retain(|claim, _| !JOB_CLAIMS.contains(&claim.as_str()));
        if !self.kinds.insert(kind.encode_to_vec()) {
            return Rank::Repeated;
        }

        kind.workload.clear();
        let is_new = self.kinds_without_claims.insert(kind.encode_to_vec());
        Rank::Latest { has_job, differs_only_in_claims: has_claims && !is_new, has_claims }
    }
}

impl Findings {
    /// Counts one record.
    pub fn add_record(&mut self, event: &AuditEvent, time_ms: i64) {
        self.add_counted(event, 1, time_ms);
    }

    /// Adds requests that one record has only counted.
    pub fn add_counted(&mut self, event: &AuditEvent, count: u64, time_ms: i64) {
        self.add(event, Occurrences { count, first_time_ms: time_ms, last_time_ms: time_ms });
    }

    /// Notes that records up to `until_ms` may be missing.
    pub fn add_gap(&mut self, cause: Cause, node_id: u64, until_ms: i64) {
        self.extend_gap(AuditGap { cause: cause.into(), node_id, until_ms, is_first_start: false });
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
        let rows = self.take_fitting().into_iter().map(row).collect();
        ListAuditRowsResponse { rows, gaps: self.gaps.into_values().collect(), ..Default::default() }
    }

    /// Adds a gap, unless a later one has the same cause and node.
    pub fn extend_gap(&mut self, gap: AuditGap) {
        let known = self.gaps.entry((gap.cause, gap.node_id)).or_insert(gap);
        if gap.until_ms > known.until_ms {
            *known = gap;
        }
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
            let kept = self.take_fitting();
            self.event_bytes = kept.iter().map(|(key, _)| key.len()).sum();
            self.rows.extend(kept);
        }
    }

    /// Removes all rows, and returns those that fit, the latest first. The others become a gap.
    fn take_fitting(&mut self) -> Vec<(Vec<u8>, Occurrences)> {
        let mut rows = Vec::from_iter(self.rows.drain());
        sort_by_time(&mut rows);

        let mut ranking = Ranking::default();
        let mut ranked = Vec::from_iter(rows.into_iter().map(|row| (ranking.rank(&row.0), row)));
        ranked.sort_by_key(|(rank, _)| *rank);

        let mut kept = Vec::new();
        let mut bytes = 0;
        for (_, (key, occurrences)) in ranked {
            bytes += key.len();
            if kept.len() < ROWS_MAX && bytes <= EVENT_BYTES_MAX {
                kept.push((key, occurrences));
            } else {
                self.add_gap(Cause::TooManyRows, 0, occurrences.last_time_ms);
            }
        }
        sort_by_time(&mut kept);
        kept
    }
}

/// Puts the latest row first.
fn sort_by_time(rows: &mut [(Vec<u8>, Occurrences)]) {
    rows.sort_unstable_by(|a, b| (Reverse(a.1.last_time_ms), &a.0).cmp(&(Reverse(b.1.last_time_ms), &b.0)));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(principal: String) -> AuditEvent {
        AuditEvent { principal, ..AuditEvent::default() }
    }

    fn read(address: &str, claims: &[(&str, &str)]) -> AuditEvent {
        // Every token has an issuer. A key has no claims.
        let issuer = claims.first().map(|_| &("issuer", "ci"));
        let workload = claims
            .iter()
            .chain(issuer)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        AuditEvent { client_address: address.to_owned(), workload, ..event("ci".into()) }
    }

    /// Checks that the `rare` events outlast many later ones, in a node's pages and in their sum.
    #[track_caller]
    fn assert_outlast(rare: &[AuditEvent], ordinary: impl Fn(&str) -> AuditEvent) {
        const LAST_MS: i64 = 13_000;
        let (mut first, mut second) = (Findings::default(), Findings::default());
        rare.iter().for_each(|event| first.add_record(event, 1));
        for time_ms in 2..=LAST_MS {
            let page = if time_ms < 9_000 { &mut first } else { &mut second };
            page.add_record(&ordinary(&time_ms.to_string()), time_ms);
        }
        second.add_page(first.into_page());
        let ListAuditRowsResponse { rows, gaps, .. } = second.into_page();

        for event in rare {
            assert!(rows.iter().any(|row| row.event.as_ref() == Some(event)), "{event:?}");
        }
        assert!(rows.len() == ROWS_MAX && rows.is_sorted_by_key(|row| Reverse(row.last_time_ms)));
        assert_eq!(gaps[0].until_ms, LAST_MS - (ROWS_MAX - rare.len()) as i64);
    }

    #[test]
    fn an_event_that_differs_in_more_than_job_pod_and_generation_keeps_its_row() {
        let job = read("known", &[("job", "0")]);
        let rare = [
            read("strange", &[]),
            read("strange", &[("job", "0")]),
            read("known", &[("job", "0"), ("repository", "other")]),
            AuditEvent { outcome: "PERMISSION_DENIED".into(), ..job.clone() },
            AuditEvent { action: "delete_secret".into(), ..job },
        ];
        assert_outlast(&rare, |id| read("known", &[("run", id), ("job", id)]));
        assert_outlast(&rare, |id| read("known", &[("pod", id), ("pod_uid", id)]));
        assert_outlast(&rare, |id| AuditEvent { generation: id.parse().unwrap(), ..read("known", &[]) });
    }

    #[test]
    fn keys_and_people_outlast_jobs_that_all_differ() {
        let rare = [read("known", &[]), read("strange", &[("email", "bob@example.com")])];
        assert_outlast(&rare, |id| read(id, &[("job", id)]));
        assert_outlast(&rare, |id| read("known", &[("sub", id)]));
        assert_outlast(&rare[..1], |id| read(id, &[("sub", id)]));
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
        assert_eq!(
            page.gaps,
            [AuditGap { cause: Cause::RecordsLost.into(), node_id: 1, until_ms: 7, is_first_start: false }]
        );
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
