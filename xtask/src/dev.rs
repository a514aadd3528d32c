//! `cargo xtask dev`: starts a two-region cluster on this machine and runs a short demonstration.

use std::process::Command;

use anyhow::Result;

use crate::step::{self, Profile};

/// The programs for users and operators.
pub const PROGRAMS: [&str; 7] = [
    "pi",
    "pi-region",
    "pi-gateway",
    "pi-kubelet",
    "pi-dev",
    "docker-credential-pi",
    "pi-credential-provider",
];

/// Builds the programs, then runs `pi-dev up` and `pi-dev demo`.
///
/// # Errors
/// The build, the start or the demonstration failed.
pub fn run(args: &[String]) -> Result<()> {
    let mut targets = vec![Profile::Quick.option()];
    targets.extend(PROGRAMS.into_iter().flat_map(|name| ["--bin", name]));
    step::build(&targets)?;

    let pi_dev = step::bin_dir(Profile::Quick.dir())?.join("pi-dev");
    step::run("start the cluster", Command::new(&pi_dev).args(["up", "--detach"]).args(args))?;
    let dir: Vec<&String> = match args.iter().position(|arg| arg == "--dir") {
        Some(at) => args[at..].iter().take(2).collect(),
        None => args.iter().filter(|arg| arg.starts_with("--dir=")).collect(),
    };
    step::run("demonstration", Command::new(&pi_dev).arg("demo").args(dir))
}
