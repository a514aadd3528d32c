//! Compares the state machine with a naive model over random *histories* (sequences of commands),
//! in every *log format* (the region's feature level, which an operator raises after an upgrade).
//!
//! | file | job |
//! |---|---|
//! | `step.rs` | one named step per command |
//! | `generate.rs` | how often each step and value is chosen |
//! | `propose.rs` | turns a step into a command for the current state |
//! | `naive.rs` | the model |
//! | `replicas.rs` | applies a history to the model and to three replicas |
//! | `compare.rs` | compares every query with the model |
//! | `coverage.rs` | the cases that a run must have exercised |
//!
//! On failure, proptest removes the steps that do not matter and prints the rest. It saves the seed
//! in `model.proptest-regressions`, and later runs try those seeds first. Commit that file.

mod compare;
mod coverage;
mod generate;
mod naive;
mod propose;
mod replicas;
mod step;

use std::cell::RefCell;

use coverage::Coverage;
use proptest::test_runner::{Config, FileFailurePersistence, TestRunner};

/// The newest log format. Histories start in, and are raised to, every format up to this one.
const NEWEST_FORMAT: u32 = pi_state::REPLACED_LOGINS;

const COMMANDS_PER_HISTORY: usize = 1_000;
const HISTORIES: u32 = 30;
/// The number of histories if `PI_TEST_FULL` is set, as in the optimised `cargo xtask test --all`.
const HISTORIES_FULL: u32 = 140;
/// How many histories are added at a time while a required case is missing.
const HISTORIES_EXTRA: u32 = 2;
/// A required case that is missing after this many histories counts as unreachable. The rarest
/// case occurs in 3 % of all histories. A case that occurs in 1 % would be missed once in 500
/// million runs.
const HISTORIES_MAX: u32 = 2_000;
const SHRINK_MS_MAX: u32 = 60_000;

#[test]
fn answers_and_state_are_those_of_the_model() {
    let is_full = std::env::var_os("PI_TEST_FULL").is_some();
    let mut histories = if is_full { HISTORIES_FULL } else { HISTORIES };
    let mut seeds = TestRunner::default();
    let coverage = RefCell::new(Coverage::default());
    run(histories, &mut seeds, &coverage);

    // A run can miss a rare case by chance. It then continues, so that only a real gap fails it.
    while !coverage.borrow().missing().is_empty() && histories < HISTORIES_MAX {
        run(HISTORIES_EXTRA, &mut seeds, &coverage);
        histories += HISTORIES_EXTRA;
    }

    let coverage = coverage.into_inner();
    println!("{histories} histories; {coverage}");
    let missing = coverage.missing();
    assert!(missing.is_empty(), "{histories} histories never exercised: {missing:#?}");
}

#[test]
fn the_model_knows_the_newest_log_format() {
    assert_eq!(NEWEST_FORMAT, pi_state::NEWEST_FORMAT, "add the rules of the new format to the model");
}

/// Checks the saved histories and `histories` new ones. Panics at the first that fails.
fn run(histories: u32, seeds: &mut TestRunner, coverage: &RefCell<Coverage>) {
    let config = Config {
        cases: histories,
        source_file: Some(file!()),
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("proptest-regressions"))),
        max_shrink_iters: 2 * COMMANDS_PER_HISTORY as u32,
        max_shrink_time: SHRINK_MS_MAX,
        ..Config::default()
    };
    let mut runner = TestRunner::new_with_rng(config, seeds.new_rng());

    let check = |history| replicas::check(&history, &mut coverage.borrow_mut());
    if let Err(failure) = runner.run(&generate::history(), check) {
        panic!("{failure}");
    }
}
