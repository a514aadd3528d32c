//! `cargo xtask dev`: starts a two-region cluster on this machine and runs a short demonstration.

use std::process::Command;

use anyhow::Result;

use crate::step;

/// The packages of the programs that a cluster consists of.
const PROGRAMS: [&str; 5] = ["pi-cli", "pi-region", "pi-gateway", "pi-kubelet", "pi-dev"];

/// Builds the programs, then runs `pi-dev up` and `pi-dev demo`.
///
/// # Errors
/// The build, the start or the demonstration failed.
pub fn run(args: &[String]) -> Result<()> {
    step::announce_slow_build();
    let mut build = step::cargo(&["build", "--profile=quick", "--locked", "--bins"]);
    step::run("build", build.args(PROGRAMS.map(|name| format!("--package={name}"))))?;
    let pi_dev = step::bin_dir("quick")?.join("pi-dev");
    step::run("start the cluster", Command::new(&pi_dev).args(["up", "--detach"]).args(args))?;
    let dir: Vec<&String> = match args.iter().position(|arg| arg == "--dir") {
        Some(at) => args[at..].iter().take(2).collect(),
        None => args.iter().filter(|arg| arg.starts_with("--dir=")).collect(),
    };
    step::run("demonstration", Command::new(&pi_dev).arg("demo").args(dir))
}
