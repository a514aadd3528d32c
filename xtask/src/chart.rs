//! `cargo xtask chart`: the region's Helm chart on a real Kubernetes cluster (`tests/e2e/src/bin`).

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::step::{self, Profile};
use crate::{compat, setup};

const HELM_3: &str = "--helm3";
/// The stage that begins with the previous release, and so needs a cluster of its own.
const PREVIOUS: &str = "previous";
/// Selects the stages under Argo CD, which need a cluster of their own too.
const ARGO: &str = "argo";

/// Builds everything and runs `pi-chart`. A full run also runs the chart under Argo CD, upgrades
/// the previous release, and repeats the failed upgrades with Helm 3.
///
/// # Errors
/// The build or a stage failed.
pub fn run(args: &[String]) -> Result<()> {
    setup::tools::kubernetes()?;
    setup::tools::object_store()?;
    let pi_chart = step::optimised_program("pi-chart")?;
    run_stages(&pi_chart, args)?;
    if args.is_empty() {
        run_stages(&pi_chart, &[ARGO.to_owned()])?;
        run_stages(&pi_chart, &[PREVIOUS.to_owned()])?;
        run_stages(&pi_chart, &[HELM_3, "trial", "abandoned", "atomic", "refused"].map(str::to_owned))?;
    }
    Ok(())
}

fn run_stages(pi_chart: &Path, args: &[String]) -> Result<()> {
    let mut program = Command::new(pi_chart);
    program.env("PI_ARGOCD_BIN", setup::tools::argo_cd()?);
    if args.iter().any(|arg| arg == PREVIOUS) {
        let release = compat::previous_release(Profile::Optimised)?;
        program.env(pi_test_report::RELEASED_BIN_DIR, release.programs());
        program.env("PI_RELEASED_SOURCE", release.source());
    }
    if args.iter().any(|arg| arg == HELM_3) {
        program.env("PI_HELM_BIN", setup::tools::helm_3()?);
    }
    step::run("chart", program.args(args.iter().filter(|arg| *arg != HELM_3)).current_dir(step::root()))
}
