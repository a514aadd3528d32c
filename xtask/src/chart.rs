//! `cargo xtask chart`: the region's Helm chart on a real Kubernetes cluster (`tests/e2e/src/bin`).

use std::process::Command;

use anyhow::Result;

use crate::{setup, step};

/// Builds everything and runs `pi-chart`.
///
/// # Errors
/// The build or a stage failed.
pub fn run(args: &[String]) -> Result<()> {
    setup::tools::kubernetes()?;
    step::build(&["--bins"])?;
    let mut program = Command::new(step::bin_dir("debug")?.join("pi-chart"));
    step::run("chart", program.args(args).current_dir(step::root()))
}
