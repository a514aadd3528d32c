//! A short chaos run for the test suite.

use std::collections::BTreeSet;
use std::process::Command;

use pi_chaos::nemesis::Kind;
use pi_chaos::run::Plan;
use pi_dev::bin_dir;
use pi_test_support::privileges::may_not_inspect;

#[test]
fn guarantees_hold_under_the_main_faults_and_some_drawn_by_a_seed() {
    // To cut a link, the proxies must see which node owns a connection.
    if let Some(reason) = may_not_inspect() {
        return pi_test_report::skip(reason);
    }

    let seed = pi_test_report::seed(1);
    let faults: Vec<String> = Plan::bounded(seed).faults.into_iter().map(Kind::name).collect();
    pi_test_report::note(&format!("the seed selects: {}", faults.join(", ")));

    // A child process gets its own mount namespace, so its disks vanish when it exits.
    let mut chaos = Command::new(bin_dir().unwrap().join("pi-chaos"));
    chaos.args(["--bounded", "--seed", &seed.to_string()]);
    let output = chaos.output().unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    pi_test_report::forward_skips(&stdout);
    assert!(output.status.success(), "to repeat the run: cargo xtask test --all --seed {seed} run::");
    assert!(stdout.lines().last().is_some_and(|line| line.starts_with("chaos: passed; ")));
}

#[test]
fn the_seed_decides_the_faults_and_a_hundred_seeds_cover_every_kind() {
    assert_eq!(Plan::bounded(7).faults, Plan::bounded(7).faults);

    let drawn: BTreeSet<Kind> = (0..100).flat_map(|seed| Plan::bounded(seed).faults).collect();
    assert_eq!(drawn, BTreeSet::from(Kind::ALL));
}
