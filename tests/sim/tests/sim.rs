//! The simulation in the test suite: as many seeds as fit into two minutes, and every planted bug.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use pi_dev::bin_dir;

/// Every planted bug, and the rule that must catch it within [`WITHIN_S`].
const PLANTED: [(&str, &str); 11] = [
    ("reads-alone", "StaleRead"),
    ("quota-by-proposer", "OverQuota"),
    ("forgets-requests", "TwoAnswers"),
    ("retries-without-id", "Phantom"),
    ("appends-unsynced", "Consensus"),
    ("votes-unsynced", "Consensus"),
    ("purges-early", "Ended"),
    ("snapshots-misdated", "Replicas"),
    ("forgets-answers", "TwoAnswers"),
    ("seals-nameless", "State"),
    ("reuses-node-ids", "Consensus"),
];
/// Most bugs are caught in seconds. One that shows in every twentieth seed can take minutes.
const WITHIN_S: &str = "600";
/// The minimum number of seeds for a meaningful run.
const SEEDS_MIN: usize = 20;

fn run(program: &Path, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let output =
        output.unwrap_or_else(|error| panic!("{}: {error}; run `cargo xtask test`", program.display()));
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "pi-sim {}", arguments.join(" "));
    stdout
}

/// Debugging a failure means rerunning its seed with logs, possibly next to other runs.
#[test]
fn a_seed_is_deterministic_regardless_of_logging_and_concurrency() {
    let start = |log: Option<&str>| {
        let mut one = Command::new(bin_dir().unwrap().join("pi-sim"));
        one.args(["--one", "7", "--time", "1"]).env_remove("PI_LOG").envs(log.map(|log| ("PI_LOG", log)));
        one.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    };
    let runs: Vec<_> = [None, None, None, None, None, Some("info"), Some("off")].map(start).into();
    let stdout = runs.into_iter().map(|run| {
        let output = run.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stdout).unwrap()
    });
    assert_eq!(stdout.collect::<BTreeSet<_>>().len(), 1, "all runs of a seed must be identical");
}

/// Both parts are one test, because each uses all cores.
#[test]
fn guarantees_hold_in_simulation_and_every_planted_bug_is_caught() {
    let program = bin_dir().unwrap().join("pi-sim");
    let stdout = run(&program, &["--seeds", "100000", "--within", "120"]);
    let seeds = stdout
        .lines()
        .last()
        .and_then(|line| line.strip_prefix("sim: passed; ")?.split(' ').next()?.parse().ok());
    assert!(seeds.is_some_and(|seeds: usize| seeds >= SEEDS_MIN), "{seeds:?} seeds");
    let help = run(&program, &["--help"]).split_whitespace().collect::<String>();
    let tested = PLANTED.map(|(bug, _)| bug).join(",");
    assert!(help.contains(&format!("values:{tested}]")), "PLANTED must list every bug");
    for (bug, rule) in PLANTED {
        let planted = ["--planted", bug, "--caught-as", rule];
        run(&program, &[&planted[..], &["--seeds", "100000", "--within", WITHIN_S]].concat());
    }
}
