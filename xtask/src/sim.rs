//! `cargo xtask sim`: long simulation runs. The test suite has a short one (`tests/sim`).

use std::process::Command;

use anyhow::Result;

use crate::step;

/// Builds everything and runs `pi-sim`.
///
/// # Errors
/// The build failed, or the run had a violation or too little activity.
pub fn run(args: &[String]) -> Result<()> {
    step::build(&["--bins"])?;
    step::run("simulation", Command::new(step::bin_dir("debug")?.join("pi-sim")).args(args))
}
