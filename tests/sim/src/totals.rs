//! Adds up the results of many seeds, and decides whether enough has happened in them.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::coverage::Situation;
use crate::theme::Theme;
use crate::world::Summary;

/// A situation must occur at least once for every so many worlds of a theme. The usual rates are
/// several times as high, so that a short run does not miss one by chance.
const SITUATIONS_MIN: [(Situation, usize, Theme); 10] = [
    (Situation::Overlap, 2, Theme::Brief),
    (Situation::PowerCutInSync, 30, Theme::Brief),
    (Situation::ResizedAmidFaults, 20, Theme::Resized),
    (Situation::CreatorChecked, 3, Theme::Resized),
    (Situation::DatesChecked, 3, Theme::Resized),
    (Situation::SecretMissing, 3, Theme::Pods),
    (Situation::PullRefused, 5, Theme::Pods),
    (Situation::MachineLost, 30, Theme::Pods),
    (Situation::MachinesFull, 30, Theme::Pods),
    (Situation::WatchResumed, 3, Theme::Pods),
];

/// Totals over all seeds.
#[derive(Default)]
pub struct Total {
    pub seeds: usize,
    worlds: BTreeMap<Theme, usize>,
    reached: BTreeMap<Situation, usize>,
    fired: BTreeMap<String, usize>,
    calls: usize,
    answered: usize,
    unknown: usize,
    leader_changes: usize,
    snapshots: usize,
    simulated_ms: u64,
    /// The seeds for which [`Theme::is_loaded`] holds, and their simulated time.
    loaded_seeds: usize,
    loaded_ms: u64,
    pub failed: Vec<Summary>,
}

impl Total {
    pub fn add(&mut self, summary: Summary) {
        self.seeds += 1;
        self.calls += summary.calls;
        self.answered += summary.answered;
        self.unknown += summary.unknown;
        self.leader_changes += summary.leader_changes;
        self.snapshots += summary.snapshots;
        self.simulated_ms += summary.simulated_ms;

        let theme = Theme::of(summary.seed);
        *self.worlds.entry(theme).or_default() += 1;
        if theme.is_loaded() {
            self.loaded_seeds += 1;
            self.loaded_ms += summary.simulated_ms;
        }

        for (situation, times) in &summary.reached {
            *self.reached.entry(*situation).or_default() += times;
        }
        for (fault, times) in &summary.fired {
            *self.fired.entry(fault.clone()).or_default() += times;
        }
        if !summary.violations.is_empty() {
            self.failed.push(summary);
        }
    }

    /// The activity minimums that were missed, which make the run invalid.
    fn missing(&self) -> Vec<String> {
        let least = [
            ("seeds", self.seeds, 1),
            ("answered calls", self.answered, 10 * self.seeds + 90 * self.loaded_seeds),
            ("unknown outcomes", self.unknown, self.loaded_seeds),
            ("leader changes", self.leader_changes, self.loaded_seeds),
            // One per simulated minute, because short runs have few.
            ("snapshots", self.snapshots, usize::try_from(self.loaded_ms / 60_000).unwrap_or(usize::MAX)),
            // One more kind for every 50 loaded seeds, up to 30.
            ("kinds of faults", self.fired.len(), (self.loaded_seeds / 50).min(30)),
        ];
        let least = least.map(|(what, found, least)| (what.to_owned(), found, least));
        let situations = SITUATIONS_MIN.map(|(situation, once_in, theme)| {
            let found = self.reached.get(&situation).copied().unwrap_or_default();
            (format!("{situation:?}"), found, self.worlds.get(&theme).map_or(0, |worlds| worlds / once_in))
        });

        let missing = least.into_iter().chain(situations).filter(|(_, found, least)| found < least);
        missing.map(|(what, found, least)| format!("{what}: {found} of at least {least}")).collect()
    }
}

/// Prints the totals and the verdict. Returns whether the run has passed.
pub fn report(total: &Total, first: u64, begun: Instant) -> bool {
    let worlds: Vec<_> = total.worlds.iter().map(|(theme, count)| format!("{theme} {count}")).collect();
    let reached: Vec<_> = total.reached.iter().map(|(what, times)| format!("{what:?} {times}")).collect();
    let faults: Vec<_> = total.fired.iter().map(|(name, times)| format!("{name} {times}")).collect();
    println!(
        "\n{} calls, {} answered, {} changes of unknown outcome; {} leader changes, {} snapshots taken from others\n\
         worlds: {}\nfaults: {}\nreached: {}\n{:.0} simulated seconds in {:.0} s",
        total.calls,
        total.answered,
        total.unknown,
        total.leader_changes,
        total.snapshots,
        worlds.join(", "),
        faults.join(", "),
        reached.join(", "),
        total.simulated_ms as f64 / 1e3,
        begun.elapsed().as_secs_f64()
    );
    let missing = total.missing();
    missing.iter().for_each(|missing| println!("too little: {missing}"));
    let verdict = match (total.failed.len(), missing.len()) {
        (0, 0) => "passed".to_owned(),
        (0, missing) => format!("invalid: {missing} thing(s) happened too seldom"),
        (failed, _) => format!("FAILED, {failed} seed(s)"),
    };
    println!("sim: {verdict}; {} seeds from {first}, {} calls", total.seeds, total.calls);
    total.failed.is_empty() && missing.is_empty()
}
