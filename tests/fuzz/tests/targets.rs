//! A bounded run of every fuzz target: its corpus, then a fixed number of mutations.

use std::path::PathBuf;

use pi_fuzz::driver::{Limit, run};
use pi_fuzz::targets;

/// The mutated inputs of each target.
const INPUTS: u64 = 10_000;
/// Fewer outcomes mean that a target is stuck.
const OUTCOMES_MIN: usize = 3;

fn corpus() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("corpus")
}

#[test]
fn no_input_makes_a_decoder_panic_hang_or_contradict_itself() {
    let seed = pi_test_report::seed(1);
    let mut findings = Vec::new();
    for target in targets::all() {
        // A stack overflow aborts the process, and its message shows only the thread's name.
        let thread = std::thread::Builder::new().name(format!("{} with seed {seed}", target.name));
        let fuzzing = thread.spawn(move || run(&target, &corpus(), seed, Limit::Inputs(INPUTS)));

        match fuzzing.expect("a thread").join().expect("the driver catches panics") {
            Ok(done) => {
                println!("{}: {} inputs, {} outcomes", target.name, done.runs, done.outcomes);
                assert!(done.outcomes >= OUTCOMES_MIN, "{} explored nothing: {done:?}", target.name);
            }
            Err(finding) => findings.push(finding.to_string()),
        }
    }
    assert!(findings.is_empty(), "\n  {}", findings.join("\n  "));
}

#[test]
fn target_names_are_unique_and_every_corpus_has_a_target() {
    let names: Vec<_> = targets::all().iter().map(|target| target.name).collect();
    let unique: std::collections::BTreeSet<_> = names.iter().copied().collect();
    assert_eq!(unique.len(), names.len());
    for entry in std::fs::read_dir(corpus()).expect("the corpus") {
        let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
        assert!(unique.contains(name.as_str()), "corpus/{name} belongs to no target");
    }
}
