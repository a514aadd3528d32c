//! Benchmark results: medians, ratios and the Markdown table.

use std::fmt::Write;

use serde::Serialize;

use crate::args::{Load, Operation};
use crate::figures::{Spread, digits, median};
use crate::load::Measured;
use crate::machine::Machine;

/// Share of one core above which the load process may have been the bottleneck.
const LOAD_SHARE_MAX: f64 = 0.9;
/// Share of the machine above which other processes may have distorted the result.
const FOREIGN_SHARE_MAX: f64 = 0.05;

/// Everything measured in one run.
#[derive(Serialize)]
pub struct Report {
    pub machine: Machine,
    /// The name and version of each program of a peer.
    pub versions: Vec<String>,
    pub idle: Vec<Idle>,
    pub cases: Vec<Case>,
    pub timed: Vec<Timed>,
    pub scenarios: Vec<crate::scenarios::Table>,
}

/// The CPU usage of a system before any load.
#[derive(Serialize)]
pub struct Idle {
    pub system: &'static str,
    /// The sum over its servers.
    pub cores: f64,
}

/// Timings of an action that was repeated on an otherwise idle cluster.
#[derive(Serialize)]
pub struct Timed {
    pub system: &'static str,
    pub what: &'static str,
    /// The duration of each repetition.
    pub milliseconds: Vec<f64>,
    /// Mean CPU time of the client process.
    pub cpu_ms: Option<f64>,
}

impl Timed {
    /// An action of Pi Secrets, without a repetition yet.
    pub const fn new(what: &'static str) -> Self {
        Self { system: "pi", what, milliseconds: Vec::new(), cpu_ms: None }
    }

    /// The shortest, the median and the longest duration. The median is the table's p50.
    pub fn spread(&self) -> Spread {
        Spread { median: self.quantile(0.5), ..Spread::of(self.milliseconds.clone()) }
    }

    /// The nearest-rank quantile.
    fn quantile(&self, share: f64) -> f64 {
        let mut sorted = self.milliseconds.clone();
        sorted.sort_by(f64::total_cmp);
        let rank = (sorted.len() as f64 * share).ceil() as usize;
        sorted.get(rank.saturating_sub(1)).copied().unwrap_or(f64::NAN)
    }
}

/// One operation with one number of clients.
#[derive(Serialize)]
pub struct Case {
    pub operation: Operation,
    pub clients: usize,
    /// The rounds of each system, by name. The others are compared with the first.
    pub systems: Vec<(&'static str, Vec<Round>)>,
}

/// One round of one system.
#[derive(Serialize)]
pub struct Round {
    pub measured: Measured,
    pub parts: Vec<Part>,
    /// CPU time of all other processes, including the idle systems under test.
    pub foreign_cpu_seconds: f64,
    /// CPU time of each other system under test. Unlike [`Idle`], it includes work that is left
    /// from that system's last load.
    pub idle_cpu_seconds: Vec<(&'static str, f64)>,
}

/// One server process in one round.
#[derive(Serialize)]
pub struct Part {
    pub part: String,
    /// False for a gateway or an API server, which keeps no data.
    pub node: bool,
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
}

impl Round {
    /// CPU time of all server processes for one operation, in milliseconds.
    fn cpu_ms(&self) -> f64 {
        let cpu: f64 = self.parts.iter().map(|part| part.cpu_seconds).sum();
        cpu * 1_000.0 / self.measured.operations as f64
    }

    /// Resident memory of a node, averaged over the nodes, in units of 10^6 bytes.
    fn node_megabytes(&self) -> f64 {
        let nodes: Vec<f64> =
            self.parts.iter().filter(|part| part.node).map(|part| part.resident_bytes as f64).collect();
        nodes.iter().sum::<f64>() / nodes.len() as f64 / 1e6
    }

    /// The progress line, with each process's CPU time in microseconds per operation.
    pub fn line(&self, system: &str, load: &Load, round: usize) -> String {
        let m = &self.measured;
        let mut line = format!(
            "{} {} clients, round {}: {system:<12} {:>8.0} ops/s  p50 {:.2}  p99 {:.2} ms  CPU µs/op:",
            load.operation.as_str(),
            load.clients,
            round + 1,
            m.per_second,
            m.p50_ms,
            m.p99_ms,
        );
        for part in &self.parts {
            let us = part.cpu_seconds * 1e6 / m.operations as f64;
            let _ = write!(line, " {} {us:.0}", part.part);
        }
        let _ = write!(
            line,
            "  load {:.0}  others {:.0} % of a core",
            m.load_cpu_seconds * 1e6 / m.operations as f64,
            self.foreign_cpu_seconds / m.seconds * 100.0
        );
        if m.failures > 0 {
            let _ = write!(line, "  {} FAILED: {}", m.failures, m.first_failure.as_deref().unwrap_or("?"));
        }
        line
    }
}

/// The columns after case, clients and system, with their widths. A ratio refers to the preceding
/// column: the first system's figure divided by this system's.
const COLUMNS: [(&str, usize); 9] = [
    ("ops/s", 5),
    ("ratio (min–max)", 19),
    ("p50 ms", 6),
    ("p90 ms", 6),
    ("p99 ms", 6),
    ("max ms", 6),
    ("CPU ms/op", 9),
    ("ratio (min–max)", 16),
    ("MB/node", 7),
];

type Cells = [Option<String>; COLUMNS.len()];

/// One line of the table.
fn row(case: &str, clients: usize, system: &str, cells: Cells) -> String {
    let mut row = format!("\n| {case:<24} | {clients:>7} | {system:<14} |");
    for ((_, width), cell) in COLUMNS.into_iter().zip(cells) {
        let _ = write!(row, " {:>width$} |", cell.unwrap_or_default());
    }
    row
}

impl Case {
    /// The number of failed operations and the first error, if any failed.
    fn failures(&self) -> Option<String> {
        let rounds =
            || self.systems.iter().flat_map(|(name, rounds)| rounds.iter().map(move |round| (name, round)));
        let count: u64 = rounds().map(|(_, round)| round.measured.failures).sum();
        let first = rounds().find_map(|(name, round)| Some((name, round.measured.first_failure.as_ref()?)));
        first.map(|(name, first)| format!("{count} operations failed; the first of them, {name}: {first}"))
    }

    /// The rows of all systems: medians of their rounds.
    fn rows(&self) -> String {
        let mut rows = String::new();
        for (at, (name, rounds)) in self.systems.iter().enumerate() {
            let of = |figure: fn(&Round) -> f64| Some(digits(median(rounds.iter().map(figure).collect())));
            let ratio = |figure| (at > 0).then(|| ratio(&self.systems[0].1, rounds, figure).to_string());
            let cells = [
                of(|round| round.measured.per_second),
                ratio(|round| round.measured.per_second),
                of(|round| round.measured.p50_ms),
                of(|round| round.measured.p90_ms),
                of(|round| round.measured.p99_ms),
                of(|round| round.measured.max_ms),
                of(Round::cpu_ms),
                ratio(Round::cpu_ms),
                of(Round::node_megabytes),
            ];
            rows += &row(self.operation.as_str(), self.clients, name, cells);
        }
        rows
    }
}

/// The per-round ratios. Unlike a ratio of medians, their median cancels out noise that lasts
/// longer than a round.
fn ratio(ours: &[Round], theirs: &[Round], figure: fn(&Round) -> f64) -> Spread {
    Spread::of(ours.iter().zip(theirs).map(|(ours, theirs)| figure(ours) / figure(theirs)).collect())
}

impl Report {
    /// Whether every operation succeeded and something was measured.
    pub fn valid(&self) -> bool {
        let something =
            |(_, rounds): &(&str, Vec<Round>)| rounds.iter().all(|round| round.measured.operations > 0);
        self.cases.iter().all(|case| case.failures().is_none() && case.systems.iter().all(something))
            && self.scenarios.iter().all(crate::scenarios::Table::valid)
    }

    /// The table, in Markdown.
    pub fn table(&self) -> String {
        let mut table = format!("| {:<24} | {:>7} | {:<14} |", "case", "clients", "system");
        let mut line = format!("\n|{0:-<26}|{0:->8}:|{0:-<16}|", "");
        for (column, width) in COLUMNS {
            let _ = write!(table, " {column:>width$} |");
            let _ = write!(line, "{:->width$}:|", "", width = width + 1);
        }
        table += &line;
        for case in &self.cases {
            table += &match case.failures() {
                Some(failures) => {
                    format!("\n| {} | {} | INVALID: {failures} |", case.operation.as_str(), case.clients)
                }
                None => case.rows(),
            };
        }
        for timed in &self.timed {
            let [p50, p90, p99, max] = [0.5, 0.9, 0.99, 1.0].map(|share| Some(digits(timed.quantile(share))));
            let what = format!("{}, {} times", timed.what, timed.milliseconds.len());
            table += &row(
                &what,
                1,
                timed.system,
                [None, None, p50, p90, p99, max, timed.cpu_ms.map(digits), None, None],
            );
        }
        table
    }

    /// How much CPU time each system took before any load. `None` for a run without a load.
    pub fn idle_usage(&self) -> Option<String> {
        let usages =
            Vec::from_iter(self.idle.iter().map(|it| format!("{} {:.1}", it.system, it.cores * 100.0)));
        (!usages.is_empty())
            .then(|| format!("Idle CPU before any load, in % of one core: {}.", usages.join(", ")))
    }

    /// Warnings about the validity of the results.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if !self.valid() {
            remarks
                .push("INVALID: operations failed, or none was done. The figures mean nothing.".to_owned());
        }
        let rounds: Vec<&Round> =
            self.cases.iter().flat_map(|case| &case.systems).flat_map(|(_, rounds)| rounds).collect();
        let cores = self.machine.cores as f64;
        let foreign = rounds.iter().map(|round| round.foreign_cpu_seconds / round.measured.seconds / cores);
        let foreign = median(foreign.collect());
        if foreign > FOREIGN_SHARE_MAX {
            remarks.push(format!(
                "NOISY: other processes took {:.0} % of the machine (median of rounds); believe ratios only.",
                foreign * 100.0
            ));
        }
        for case in &self.cases {
            for (name, rounds) in &case.systems {
                let share =
                    median(rounds.iter().map(|r| r.measured.load_cpu_seconds / r.measured.seconds).collect());
                if share > LOAD_SHARE_MAX {
                    remarks.push(format!(
                        "{} {} clients, {name}: the load process took {:.0} % of a core; the server may do more.",
                        case.operation.as_str(),
                        case.clients,
                        share * 100.0
                    ));
                }
            }
        }
        remarks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{report, round};

    #[test]
    fn ratios_are_of_neighbouring_rounds() {
        // A disturbed second round: the medians' ratio would be 1.0.
        let ours = vec![round(200.0, 0), round(50.0, 0), round(100.0, 0)];
        let theirs = vec![round(100.0, 0), round(25.0, 0), round(100.0, 0)];
        assert_eq!(ratio(&ours, &theirs, |round| round.measured.per_second).median, 2.0);
        let table = report(ours, theirs).table();
        let etcd = table.lines().last().expect("etcd's row");
        assert!(
            etcd.starts_with(
                "| create                   |      64 | etcd           |   100 |    2.00 (1.00–2.00) |"
            ),
            "{table}"
        );
    }

    #[test]
    fn memory_is_per_node_and_cpu_covers_all_servers() {
        let round = round(1_000.0, 0);
        assert_eq!(round.node_megabytes(), 20.0);
        assert!((round.cpu_ms() - 0.3).abs() < 1e-9);
    }

    #[test]
    fn timed_actions_get_their_own_rows() {
        let mut timed = Timed { system: "vault", ..Timed::new("leader killed") };
        timed.milliseconds = (1..=100).rev().map(f64::from).collect();
        assert_eq!([0.5, 0.9, 1.0].map(|share| timed.quantile(share)), [50.0, 90.0, 100.0]);
        let report = Report { timed: vec![timed], cases: vec![], ..report(vec![], vec![]) };
        let table = report.table();
        let cells: Vec<&str> = table.lines().last().expect("a row").split('|').map(str::trim).collect();
        assert_eq!(cells.join("|"), "|leader killed, 100 times|1|vault|||50.0|90.0|99.0|100||||");
    }

    #[test]
    fn all_lines_of_the_table_have_one_width() {
        let table = report(vec![round(25_000.0, 0)], vec![round(1_000.0, 0)]).table();
        let widths: Vec<usize> = table.lines().map(|line| line.chars().count()).collect();
        assert_eq!(widths, [widths[0]; 4], "{table}");
    }

    #[test]
    fn json_has_the_idle_time_of_other_systems_in_each_round() {
        let ours = Round { idle_cpu_seconds: vec![("etcd", 0.5)], ..round(1.0, 0) };
        let json = serde_json::to_string(&report(vec![ours], vec![])).expect("JSON");
        assert!(json.contains(r#""idle_cpu_seconds":[["etcd",0.5]]"#), "{json}");
    }

    #[test]
    fn idle_usage_is_also_shown_for_a_single_system() {
        let mut report = report(vec![], vec![]);
        assert_eq!(report.idle_usage(), None);

        report.idle.push(Idle { system: "pi", cores: 0.025 });
        assert_eq!(
            report.idle_usage().as_deref(),
            Some("Idle CPU before any load, in % of one core: pi 2.5.")
        );
    }

    #[test]
    fn one_failed_operation_makes_the_case_invalid() {
        let bad = report(vec![round(100.0, 1)], vec![round(100.0, 0)]);
        assert!(!bad.valid());
        assert!(
            bad.table().contains("INVALID: 1 operations failed; the first of them, pi: status: UNAVAILABLE")
        );
        assert!(report(vec![round(100.0, 0)], vec![round(100.0, 0)]).valid());
        assert!(!report(vec![round(0.0, 0)], vec![round(100.0, 0)]).valid(), "nothing was measured");
    }
}
