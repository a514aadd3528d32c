//! `cargo xtask package --tuned`: builds the node and the gateway with profile-guided optimisation.
//!
//! The servers are built twice. The first build counts how often each branch is taken while
//! `pi-bench` loads it. The second one is optimised for those counts, and across crates (link-time
//! optimisation, LTO).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Target, text};
use crate::setup::tools;
use crate::{bench, step};

const SERVERS: [&str; 2] = ["pi-region", "pi-gateway"];
/// The load that the servers are tuned for: single requests, batches, and new connections.
const TRAINING: &str =
    "--skip-etcd --cases create,access,pull --clients 1,64 --rounds 1 --seconds 5 --warmup 0";
/// Options of rustc. Cargo's own setting `lto` would change the hash in each function's symbol, so
/// the counts of the first build, which are stored by symbol, would match no function.
const LTO: [&str; 2] = ["-Clto=fat", "-Cembed-bitcode=yes"];

/// Fails unless this machine can build tuned servers for `target`.
pub fn require_tools(target: Target) -> Result<()> {
    ensure!(
        target.is_native(),
        "--tuned runs the servers, so it needs a machine of the target {}. Leave out --tuned or --target",
        target.name
    );
    for variable in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        ensure!(
            std::env::var_os(variable).is_none(),
            "{variable} would replace the compiler options of --tuned. Run: unset {variable}"
        );
    }
    tools::llvm_profdata().map(drop)
}

/// Builds, trains and rebuilds the servers. Returns their directory.
pub fn build_servers(target: Target) -> Result<PathBuf> {
    let work = empty_dir("training")?;
    let counts = work.join("counts");
    let instrument = format!("-Cprofile-generate={}", counts.display());
    let instrumented = build("build the servers with counters", target, &[&instrument])?;

    let plain = bench::build()?;
    let mut training = Command::new(plain.join("pi-bench"));
    training.env("PI_BIN_DIR", combine(&plain, &instrumented, "training/instrumented")?);
    training.env_remove("LLVM_PROFILE_FILE").args(TRAINING.split(' ')).stdout(std::io::stderr());
    step::run("train the servers", &mut training)?;

    let profile = work.join("servers.profdata");
    let mut merge = Command::new(tools::llvm_profdata()?);
    step::run("merge the counts", merge.args(["merge", "--output"]).arg(&profile).arg(&counts))?;
    require_both_servers(&profile)?;

    let optimise = format!("-Cprofile-use={}", profile.display());
    build("build the tuned servers", target, &[&[optimise.as_str()][..], &LTO].concat())
}

/// Fails unless the busiest functions of `profile` include some of each server. A process writes
/// its counts when it exits normally. Without them, the compiler would optimise for size.
fn require_both_servers(profile: &Path) -> Result<()> {
    let busiest = text(Command::new(tools::llvm_profdata()?).args(["show", "--topn=1000"]).arg(profile))?;
    for name in ["pi_node", "pi_gateway"] {
        ensure!(
            busiest.contains(name),
            "{} has too few counts of the crate {name}: its processes did not exit normally after \
             the training. Repeat the command on an idle machine",
            profile.display()
        );
    }
    Ok(())
}

/// Fills the directory `name` in the target directory with the servers of `servers` and the other
/// programs of `plain`, and returns it.
pub fn combine(plain: &Path, servers: &Path, name: &str) -> Result<PathBuf> {
    let combined = empty_dir(name)?;
    for entry in fs::read_dir(plain)? {
        let name = entry?.file_name();
        let is_server = SERVERS.iter().any(|server| name == *server);
        let program = if is_server { servers } else { plain }.join(&name);
        if program.is_file() {
            fs::hard_link(&program, combined.join(&name))
                .with_context(|| format!("cannot link {} into {}", program.display(), combined.display()))?;
        }
    }
    Ok(combined)
}

/// Builds the servers with further options of rustc, and returns their directory.
fn build(what: &str, target: Target, options: &[&str]) -> Result<PathBuf> {
    // With an explicit target, the options do not apply to macros and build scripts, and the plain
    // build keeps its directory. Cargo adds them to the options in `.cargo/config.toml`.
    let mut build = step::cargo(&["build", "--release", "--locked", "--target", target.triple]);
    build.arg(format!("--config=target.{}.rustflags={options:?}", target.triple));
    step::run(what, build.args(SERVERS.map(|name| format!("--bin={name}"))))?;

    Ok(step::target_dir()?.join(target.triple).join("release"))
}

/// Creates or empties the directory `name` in the target directory.
fn empty_dir(name: &str) -> Result<PathBuf> {
    let dir = step::target_dir()?.join(name);
    step::remove_dir(&dir)?;
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(dir)
}
