//! A short chaos run for the test suite.

use std::process::Command;

use pi_dev::bin_dir;

#[test]
fn guarantees_hold_under_kills_pauses_and_partitions() {
    // A child process gets its own mount namespace, so its disks vanish when it exits.
    let mut chaos = Command::new(bin_dir().unwrap().join("pi-chaos"));
    chaos.arg("--bounded");
    if let Ok(seed) = std::env::var("PI_CHAOS_SEED") {
        chaos.args(["--seed", &seed]);
    }
    let output = chaos.output().expect("cargo build --workspace --bins has been run");
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "to repeat the run, set PI_CHAOS_SEED to the seed in the last line");
    assert!(stdout.lines().last().is_some_and(|line| line.starts_with("chaos: passed; ")));
}
