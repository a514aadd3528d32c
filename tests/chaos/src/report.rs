//! The report of a run. Its last line is the verdict, for scripts.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::check::{Rule, Violation};
use crate::history::{CallResult, Fault, Line, Response};
use crate::nemesis::Kind;
use crate::observer::Observations;
use crate::record::Records;
use crate::run::{Plan, gaps_us};
use crate::timeline;

/// The minimum activity for a run to be valid.
#[derive(Clone, Copy, Debug)]
pub struct Minimums {
    /// Calls that were answered.
    pub answered: usize,
    /// Changes of a region's leader.
    pub leader_changes: usize,
    /// Mutations that ended with an unknown outcome.
    pub unknown: usize,
    /// Snapshots.
    pub snapshots: usize,
    /// Injections of each fault in the plan.
    pub each_fault: usize,
}

/// The statistics and verdict of a run.
pub struct Report {
    seed: u64,
    regions: Vec<String>,
    records: Records,
    lines: Vec<String>,
    /// The violations found.
    pub violations: Vec<Violation>,
    /// The activity minimums that were missed.
    pub missing: Vec<String>,
    evidence: Option<PathBuf>,
}

impl Report {
    pub(crate) fn new(
        plan: &Plan,
        regions: Vec<String>,
        records: Records,
        seen: Observations,
        violations: Vec<Violation>,
    ) -> Self {
        let answered = records.ended(|end| matches!(end, CallResult::Answered(_)));
        let refused = records.ended(|end| matches!(end, CallResult::Answered(Response::Refused(_))));
        let unknown =
            records.calls.iter().filter(|it| it.end == CallResult::Unknown && it.ask.mutates()).count();
        let unavailable = records.ended(|end| *end == CallResult::Unavailable);
        let changes: usize = records.feeds.iter().map(|feed| feed.changes.len()).sum();
        let mut fired: BTreeMap<String, usize> = plan.faults.iter().map(|kind| (kind.name(), 0)).collect();
        for fault in &records.faults {
            *fired.entry(fault.fault.clone()).or_default() += 1;
        }
        let mut missing = Vec::new();
        let mut count = |what: &str, found: usize, least: usize| {
            if found < least {
                missing.push(format!("{what}: {found} of at least {least}"));
            }
        };
        count("answered calls", answered, plan.least.answered);
        count("leader changes", seen.leader_changes(), plan.least.leader_changes);
        count("unknown outcomes", unknown, plan.least.unknown);
        count("snapshots", seen.snapshots.len(), plan.least.snapshots);
        for (fault, times) in &fired {
            count(fault, *times, plan.least.each_fault);
        }
        let mut gaps: Vec<u64> = (0_u8..)
            .zip(&regions)
            .flat_map(|(number, name)| gaps_us(&records, number, Kind::KillLeader, name))
            .collect();
        gaps.sort_unstable();
        let faults: Vec<_> = fired.iter().map(|(name, times)| format!("{name} {times}")).collect();
        let mut lines = vec![
            format!(
                "{} calls of {} tenants: {answered} answered ({refused} refusals), {unknown} changes of unknown outcome, \
                 {unavailable} unavailable; {changes} changes",
                records.calls.len(),
                records.feeds.len()
            ),
            format!(
                "{} leader changes, {} snapshots, replicas compared at {} log indexes",
                seen.leader_changes(),
                seen.snapshots.len(),
                seen.compared.len()
            ),
            format!("faults: {}", faults.join(", ")),
        ];
        if let Some(longest) = gaps.last() {
            let of = |hundredths: usize| gaps[(gaps.len() - 1) * hundredths / 100] as f64 / 1e6;
            lines.push(format!(
                "no change acknowledged around a killed leader, {} times: p50 {:.2} s, p99 {:.2} s, longest {:.2} s",
                gaps.len(),
                of(50),
                of(99),
                *longest as f64 / 1e6
            ));
        }
        Self { seed: plan.seed, regions, records, lines, violations, missing, evidence: None }
    }

    /// Whether there were no violations and enough activity.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.violations.is_empty() && self.missing.is_empty()
    }

    fn broken(&self) -> BTreeMap<Rule, usize> {
        let mut times = BTreeMap::new();
        for violation in &self.violations {
            *times.entry(violation.rule).or_default() += 1;
        }
        times
    }

    /// The first three violations of each rule, since one bug usually causes many.
    fn examples(&self) -> impl Iterator<Item = &Violation> {
        let of = |rule| self.violations.iter().filter(move |violation| violation.rule == rule).take(3);
        self.broken().into_keys().flat_map(of)
    }

    /// Writes the report and the files of [`write_evidence`] to `dir`.
    pub(crate) fn write(&mut self, dir: &Path) -> Result<()> {
        write_evidence(dir, &self.records, &self.regions, self.examples())?;
        self.evidence = Some(dir.to_owned());
        fs::write(dir.join("report"), format!("{self}\n"))?;
        Ok(())
    }
}

/// Writes the timeline and, for each violation, the tenant's history with the concurrent faults.
///
/// # Errors
/// The directory cannot be written.
pub fn write_evidence<'v>(
    dir: &Path,
    records: &Records,
    regions: &[String],
    violations: impl IntoIterator<Item = &'v Violation>,
) -> Result<()> {
    for (number, violation) in violations.into_iter().enumerate() {
        let calls = records.calls.iter().filter(|call| call.place == violation.place);
        let (mut from, mut to) = (u64::MAX, 0);
        let mut lines = vec![violation.to_string()];
        for call in calls {
            (from, to) = (from.min(call.invoked_us), to.max(call.returned_us));
            lines.push(serde_json::to_string(&Line::Call(call.clone()))?);
        }
        for feed in records.feeds.iter().filter(|feed| feed.place == violation.place) {
            lines.extend(feed.changes.iter().filter_map(|change| serde_json::to_string(change).ok()));
        }
        let meanwhile = |fault: &&Fault| fault.to_us >= from && fault.from_us <= to;
        for fault in records.faults.iter().filter(meanwhile) {
            lines.push(serde_json::to_string(&Line::Fault(fault.clone()))?);
        }
        let file = dir.join(format!("violation-{}.jsonl", number + 1));
        fs::write(&file, lines.join("\n") + "\n").with_context(|| format!("{}", file.display()))?;
    }
    fs::write(dir.join("timeline.svg"), timeline::svg(records, regions))?;
    Ok(())
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        for violation in self.examples() {
            writeln!(f, "BROKEN {violation}")?;
        }
        for (rule, times) in self.broken() {
            writeln!(f, "broken: {rule:?}, {times} time(s)")?;
        }
        for missing in &self.missing {
            writeln!(f, "too little: {missing}")?;
        }
        if let Some(dir) = &self.evidence {
            writeln!(f, "history, picture and violations: {}", dir.display())?;
        }
        let verdict = match (self.violations.len(), self.missing.len()) {
            (0, 0) => "passed".to_owned(),
            (0, missing) => format!("invalid: {missing} thing(s) happened too seldom"),
            (broken, _) => format!("FAILED, {broken} violation(s)"),
        };
        write!(
            f,
            "chaos: {verdict}; seed {}, {}, {} calls, {} faults",
            self.seed,
            self.regions.join(" and "),
            self.records.calls.len(),
            self.records.faults.len()
        )
    }
}
