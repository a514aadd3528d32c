//! `cargo xtask fuzz`: long fuzzing runs. The test suite has short ones (`tests/fuzz`).

use std::process::Command;

use anyhow::Result;

use crate::step;

/// Builds and runs `pi-fuzz` with the checks of the development profile (overflow, debug
/// assertions).
///
/// # Errors
/// The build failed, or there is a finding.
pub fn run(args: &[String]) -> Result<()> {
    step::build(&["--bins"])?;
    let mut fuzz = Command::new(step::bin_dir("debug")?.join("pi-fuzz"));
    step::run("fuzz", fuzz.arg("--corpus").arg(step::root().join("tests/fuzz/corpus")).args(args))
}
