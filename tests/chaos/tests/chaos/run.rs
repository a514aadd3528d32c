//! A short chaos run for the test suite.

use std::process::Command;

use pi_dev::bin_dir;

#[test]
fn every_promise_holds_while_nodes_die_stand_still_and_are_cut_off() {
    // A child process gets its own mount namespace, so its disks vanish when it exits.
    let mut chaos = Command::new(bin_dir().unwrap().join("pi-chaos"));
    chaos.arg("--bounded");
    if let Ok(seed) = std::env::var("PI_CHAOS_SEED") {
        chaos.args(["--seed", &seed]);
    }
    let output = chaos.output().expect("cargo build --workspace --bins has been run");
    let said = String::from_utf8_lossy(&output.stdout);
    println!("{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "again, with the same choices: PI_CHAOS_SEED as in the last line");
    assert!(said.lines().last().is_some_and(|line| line.starts_with("chaos: passed; ")));
}
