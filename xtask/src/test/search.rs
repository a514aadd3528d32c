//! `cargo xtask search`: runs the tests that have a seed with new seeds, until one fails.
//!
//! Other runs use recorded seeds, so that a commit always has the same result. The option
//! `--busy` is in [`busy`].

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use lexopt::prelude::*;

use super::program::Program;
use super::{Options, busy, runner, select};
use crate::setup::{self, Purpose};
use crate::step::{self, Profile};
use crate::summary::Summary;

/// The tests that have a seed, other than properties. Each runs alone.
const SEEDED: [(&str, &str); 7] = [
    ("the model", "model::answers_and_state_are_those_of_the_model"),
    ("malformed input", "malformed::random_fields_after_a_valid_region_break_no_server"),
    (
        "edits of the cluster file",
        "generate::edits::random_edits_restarts_and_interruptions_keep_one_reachable_region",
    ),
    (
        "failed calls of ssh",
        "over_ssh::failed_calls::a_failed_call_is_reported_and_repeating_the_command_finishes_it",
    ),
    ("the simulation", "guarantees_hold_in_random_worlds"),
    ("chaos", "run::guarantees_hold_under_the_main_faults_and_some_drawn_by_a_seed"),
    ("planted bugs", "every_planted_bug_is_caught"),
];

/// Runs each kind of test once, and then in turn until the time is over.
///
/// # Errors
/// The build or a test failed. The error has the command that repeats the failure.
pub fn run(args: &[String]) -> Result<()> {
    if let Some(position) = args.iter().position(|arg| arg == "--busy") {
        return busy::run(&[&args[..position], &args[position + 1..]].concat());
    }

    let time = parse(args)?;
    setup::run(Purpose::Test)?;
    let programs = Program::build_all(Profile::Optimised)?;
    let kinds = kinds()?;

    let begun = Instant::now();
    let mut runs = 0;
    for (kind, filters) in kinds.iter().cycle() {
        if runs >= kinds.len() && begun.elapsed() >= time {
            break;
        }

        // Hash keys are the standard library's only source of randomness.
        let seed = RandomState::new().hash_one(runs) >> 32;
        eprintln!("\n==> {kind} with the seed {seed}");
        let options = Options { all: true, filters: filters.clone(), seed: Some(seed), show_output: false };
        let mut summary = Summary::default();
        runner::run(select(&programs, &options)?, &mut summary)?;
        runs += 1;

        let failed: Vec<&str> = summary.failed_tests().collect();
        if !summary.has_passed() {
            println!("{summary}");
            let tests = if failed.is_empty() { filters.join(" ") } else { failed.join(" ") };
            bail!("the seed {seed} fails. To repeat that: cargo xtask test --all --seed {seed} {tests}");
        }
    }

    println!("search: passed; {runs} runs with new seeds in {}", step::minutes_and_seconds(begun.elapsed()));
    Ok(())
}

fn parse(args: &[String]) -> Result<Duration> {
    let mut minutes: Option<u32> = None;
    let mut parser = lexopt::Parser::from_args(args);
    while let Some(arg) = parser.next()? {
        match arg {
            Long("minutes") => minutes = Some(parser.value()?.parse()?),
            _ => bail!(arg.unexpected()),
        }
    }
    let minutes = minutes.ok_or(lexopt::Error::from("give --minutes or --busy"))?;
    Ok(Duration::from_mins(minutes.into()))
}

/// Each kind of test with the filters that select it.
fn kinds() -> Result<Vec<(&'static str, Vec<String>)>> {
    let mut grep = Command::new("grep");
    grep.args(["-rlF", "--include=*.rs", "proptest! {", "crates"]).current_dir(step::root());
    let mut properties = Vec::new();
    for file in String::from_utf8(step::output(&mut grep)?)?.lines() {
        properties.extend(properties_in(&fs::read_to_string(step::root().join(file))?));
    }

    let mut kinds = vec![("properties", properties)];
    kinds.extend(SEEDED.map(|(kind, test)| (kind, vec![test.to_owned()])));
    Ok(kinds)
}

/// The names of the tests with parameters, which only `proptest!` allows.
fn properties_in(source: &str) -> Vec<String> {
    let signatures =
        source.split("#[test]").skip(1).filter_map(|test| test.split_once("fn ")?.1.split_once('('));
    let with_parameters = signatures.filter(|(_, parameters)| !parameters.starts_with(')'));
    with_parameters.map(|(name, _)| name.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_the_properties_and_no_other_test() {
        let source = "#[test]\nfn plain() {}\nproptest! {\n#[test]\nfn drawn(\nbyte in any::<u8>()) {}\n}";
        assert_eq!(properties_in(source), ["drawn"]);
        assert!(kinds().unwrap()[0].1.contains(&"both_stores_behave_identically".to_owned()));
    }

    #[test]
    fn every_seeded_test_of_the_search_exists() {
        for (_, test) in SEEDED {
            let definition = format!("fn {}(", test.rsplit("::").next().unwrap());
            let mut grep = Command::new("grep");
            grep.args(["-rqF", "--include=*.rs", &definition, "crates", "tests"]).current_dir(step::root());
            assert!(grep.status().unwrap().success(), "{test} was renamed");
        }
    }
}
