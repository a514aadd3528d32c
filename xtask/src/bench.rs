//! `cargo xtask bench`: compares Pi Secrets with etcd, Vault and Kubernetes on this machine.

use std::process::Command;

use anyhow::Result;

use crate::step;

/// Builds with the release profile and runs `pi-bench`.
///
/// # Errors
/// The build or the benchmark failed.
pub fn run(args: &[String]) -> Result<()> {
    eprintln!("Building the release profile. RocksDB comes out of ccache if it was ever compiled here.");
    // The same programs as in the packages. Not the whole workspace: the simulation enables
    // tokio's paused time, which slows down every clock read.
    let packages = ["region", "gateway", "cli", "plugins", "kubelet", "dev", "bench"];
    let mut build = step::cargo(&["build", "--bins", "--release", "--locked"]);
    step::run("build (release)", build.args(packages.map(|name| format!("--package=pi-{name}"))))?;

    let bin = step::bin_dir("release")?;
    let mut bench = Command::new(bin.join("pi-bench"));
    bench.env("PI_BIN_DIR", &bin).args(args);
    step::run("benchmark", &mut bench)
}
