//! `cargo xtask chart`: the region's Helm chart on a real Kubernetes cluster (`tests/e2e/src/bin`).

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::step::{self, Profile};
use crate::{compat, setup};

const HELM_3: &str = "--helm3";
/// The series that begins with the previous release.
const PREVIOUS: &str = "previous";
/// The arguments of each series of a full run. Each has a cluster of its own.
const FULL_RUN: [&[&str]; 7] =
    [&["install"], &["argo"], &[HELM_3, "trial"], &["kms"], &["company"], &["plain"], &[PREVIOUS]];

/// Builds everything and runs `pi-chart`. Without arguments, it runs every series of stages.
///
/// # Errors
/// The build or a stage failed.
pub fn run(args: &[String]) -> Result<()> {
    setup::tools::kubernetes()?;
    setup::tools::object_store()?;
    let pi_chart = step::optimised_program("pi-chart")?;
    if args.is_empty() {
        return FULL_RUN.iter().try_for_each(|args| run_stages(&pi_chart, args));
    }
    run_stages(&pi_chart, &Vec::from_iter(args.iter().map(String::as_str)))
}

fn run_stages(pi_chart: &Path, args: &[&str]) -> Result<()> {
    let mut program = Command::new(pi_chart);
    program.env("PI_ARGOCD_BIN", setup::tools::argo_cd()?);
    if args.contains(&PREVIOUS) {
        let release = compat::previous_release(Profile::Optimised)?;
        program.env(pi_test_report::RELEASED_BIN_DIR, release.programs());
        program.env("PI_RELEASED_SOURCE", release.source());
    }
    if args.contains(&HELM_3) {
        program.env("PI_HELM_BIN", setup::tools::helm_3()?);
    }
    step::run("chart", program.args(args.iter().filter(|arg| **arg != HELM_3)).current_dir(step::root()))
}
