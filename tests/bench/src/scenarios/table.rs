//! The result of a case: named figures of each round, shown as medians with their range.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use super::generate::Tally;
use crate::figures::{Spread, digits};

/// The figures of one system in one round.
#[derive(Default, Serialize)]
pub struct Round {
    figures: Vec<(String, f64)>,
    /// Circumstances that a reader of the figures must know.
    remarks: Vec<String>,
    /// Why the figures are invalid.
    errors: Vec<String>,
}

impl Round {
    pub fn add(&mut self, name: impl Into<String>, value: f64) {
        self.figures.push((name.into(), value));
    }

    pub fn remark(&mut self, text: impl Into<String>) {
        self.remarks.push(text.into());
    }

    pub fn invalidate(&mut self, error: String) {
        self.errors.push(error);
    }

    /// Makes the round invalid if an operation of `load` failed, or none succeeded.
    pub fn require_success(&mut self, load: &str, tally: &Tally) {
        if let Some(first) = tally.first_failure() {
            self.invalidate(format!("{load}: {} operations failed. The first: {first}", tally.failed()));
        } else if tally.successes == 0 {
            self.invalidate(format!("{load}: no operation finished in the measured time"));
        }
    }

    /// The progress line.
    pub fn line(&self) -> String {
        let figures = self.figures.iter().map(|(name, value)| format!("{name} {}", rounded(*value)));
        figures.chain(self.errors.iter().cloned()).collect::<Vec<_>>().join("; ")
    }

    /// A figure that only some rounds have, such as a reason of refusals, is 0 in the others.
    fn figure(&self, name: &str) -> f64 {
        self.figures.iter().find(|(own, _)| own == name).map_or(0.0, |(_, value)| *value)
    }
}

/// The rounds of one case.
#[derive(Serialize)]
pub struct Table {
    title: String,
    systems: Vec<(&'static str, Vec<Round>)>,
}

impl Table {
    pub(super) fn new(title: &str, systems: impl IntoIterator<Item = &'static str>) -> Self {
        Self { title: title.to_owned(), systems: systems.into_iter().map(|name| (name, vec![])).collect() }
    }

    pub(super) fn add(&mut self, system: usize, round: Round) {
        self.systems[system].1.push(round);
    }

    /// Whether every operation that had to succeed did.
    pub fn valid(&self) -> bool {
        self.rounds().all(|(_, round)| round.errors.is_empty())
    }

    fn rounds(&self) -> impl Iterator<Item = (&str, &Round)> {
        self.systems.iter().flat_map(|(name, rounds)| rounds.iter().map(move |round| (*name, round)))
    }

    /// The median of the rounds' ratios of the first system to the second. Rounds in which the
    /// second has 0 are skipped.
    fn ratio(&self, name: &str) -> Option<String> {
        let [(_, ours), (_, theirs)] = self.systems.as_slice() else { return None };
        let ratios = ours.iter().zip(theirs).map(|(ours, theirs)| ours.figure(name) / theirs.figure(name));
        Some(median_and_range(ratios.filter(|ratio| ratio.is_finite()).collect()))
    }
}

/// Markdown, with a row for each figure, followed by the remarks.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut columns: Vec<&str> = self.systems.iter().map(|(name, _)| *name).collect();
        columns.extend((columns.len() == 2).then_some("ratio"));
        writeln!(f, "| {} | {} |", self.title, columns.join(" | "))?;
        writeln!(f, "|---|{}", "--:|".repeat(columns.len()))?;

        let mut shown = BTreeSet::new();
        let names = self.rounds().flat_map(|(_, round)| &round.figures).map(|(name, _)| name);
        for name in names.filter(|name| shown.insert(*name)) {
            let cell = |rounds: &[Round]| median_and_range(rounds.iter().map(|it| it.figure(name)).collect());
            let cells = self.systems.iter().map(|(_, rounds)| cell(rounds)).chain(self.ratio(name));
            writeln!(f, "| {name} | {} |", cells.collect::<Vec<_>>().join(" | "))?;
        }

        let mut notes = BTreeSet::new();
        for (system, round) in self.rounds() {
            notes.extend(round.errors.iter().map(|error| format!("INVALID, {system}: {error}")));
            notes.extend(round.remarks.iter().map(|remark| format!("{system}: {remark}")));
        }
        notes.iter().try_for_each(|note| write!(f, "\n{note}"))
    }
}

/// Empty without values.
fn median_and_range(values: Vec<f64>) -> String {
    if values.is_empty() {
        return String::new();
    }
    let Spread { min, median, max } = Spread::of(values);
    let median = rounded(median);
    if min == max { median } else { format!("{median} ({} to {})", rounded(min), rounded(max)) }
}

/// At least three digits. Whole numbers have no decimals.
pub(super) fn rounded(value: f64) -> String {
    if value.fract() == 0.0 { format!("{value:.0}") } else { digits(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(systems: [&[f64]; 2]) -> Table {
        let mut table = Table::new("pull", ["pi", "build"]);
        for (index, values) in systems.into_iter().enumerate() {
            for value in values {
                let mut round = Round::default();
                round.add("pulls/s", *value);
                table.add(index, round);
            }
        }
        table
    }

    #[test]
    fn a_ratio_is_the_median_of_the_ratios_within_rounds() {
        // The ratio of the medians would be 1.
        let text = table([&[200.0, 50.0, 100.0], &[100.0, 25.0, 100.0]]).to_string();
        let expected = "| pull | pi | build | ratio |\n|---|--:|--:|--:|\n\
                        | pulls/s | 100 (50 to 200) | 100 (25 to 100) | 2 (1 to 2) |\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_missing_figure_is_zero_and_has_no_ratio() {
        let mut table = table([&[1.5], &[3.0]]);
        table.systems[0].1[0].add("refused", 7.0);
        assert!(table.to_string().ends_with("| pulls/s | 1.50 | 3 | 0.500 |\n| refused | 7 | 0 |  |\n"));
    }

    #[test]
    fn an_error_makes_the_table_invalid_and_a_remark_does_not() {
        let mut table = table([&[1.0], &[1.0]]);
        table.systems[0].1[0].remark("slow");
        assert!(table.valid());
        table.systems[1].1[0].invalidate("refused".to_owned());
        assert!(!table.valid());
        assert!(table.to_string().ends_with("\nINVALID, build: refused\npi: slow"));
    }

    #[test]
    fn the_median_of_an_even_number_is_the_midpoint() {
        assert_eq!(median_and_range(vec![4.0, 1.0, 2.0, 3.0]), "2.50 (1 to 4)");
    }
}
