//! `cargo xtask <task>`: development tasks for setup, checks, tests and packaging.

mod bench;
mod chart;
mod compat;
mod cross;
mod dev;
mod fuzz;
mod jobs;
mod mutants;
mod package;
mod planted;
mod rustdoc;
mod setup;
mod stages;
mod static_clients;
mod step;
mod summary;
mod target;
mod test;
mod verify;

use std::process::ExitCode;

use anyhow::Result;

use self::setup::Purpose::{Build, Cluster, Demo, Test};

/// The help. [`usage_of`] finds a task's lines by their indentation.
const USAGE: &str = "\
Usage: cargo xtask <TASK>

Tasks:
  dev [-- ARGS…]      build, start a two-region cluster on this machine and show it at work
                      (ARGS go to `pi-dev up`, such as --dir DIR)
  test                the quick tests; reuses the build of dev, needs no root
  test --all          every check and test of CI, with optimised servers
  test [--all] [--nocapture] [--seed N] FILTER…
                      only the tests with FILTER in their name; N replaces their recorded seeds
  search --minutes N  properties, model, simulation and chaos with new seeds
  search --busy [--all] [FILTER…]
                      beside busy loops: the quick tests three times, or those of CI once
  prerelease          what CI leaves out: compat, the guides' second pass and the benchmark's cases
  compat              programs, .proto files and Rust API against the previous release
  compat COMMIT|DIR   old and new programs together, and a rolling upgrade from that release
  verify              check format, repository rules, workflows, scripts, dependencies and lints
  advisories          check the dependencies against RustSec's database, which it downloads
  fix                 format and apply the lints' suggestions
  package [--clients | --tuned] [--target ARCH]… [--out DIR] [--bin-dir DIR]…
                      release build, then Debian packages, tarball, static clients, image,
                      charts and SBOM (docs/install.md)
      --clients       only the archive with static `pi` and plugins, which needs no RocksDB
      --tuned         faster servers, by profile-guided optimisation; takes over twice as long
      --target ARCH   amd64, arm64 or macos; default: this machine. One image holds all targets
      --bin-dir DIR   pack the programs in DIR instead of making a release build; one for each target
      --out DIR       where the packages go; default: target/packages
  cross arm64|macos   test the packages for arm64 in an emulator, or compile the clients for macOS
  bench [-- ARGS…]    release build, then the benchmark beside other systems (docs/benchmarks.md)
                      (ARGS go to `pi-bench`, and `-- --help` lists them after the build)
  fuzz [TARGET] [--cost] [--seconds N] [--seed N]
                      fuzz the decoders with libFuzzer, N seconds each (tests/fuzz).
                      --cost searches for the costliest valid requests instead
  chaos [--minutes N] [--seed N] [--fault NAME]
                      a cluster under load and faults, every answer checked (tests/chaos)
                      (`-- --help` lists all options of `pi-chaos` after the build)
  chart [--keep] [--helm3] [STAGE…]
                      the region's Helm chart on a real Kubernetes, under load (tests/README.md)
  sim [--seeds N] [--first-seed S] [--planted BUG]
                      simulated worlds, one a seed, every answer checked (docs/testing.md)
                      (`-- --help` lists all options of `pi-sim` after the build)
  planted [--dir DIR] [NAME…]
                      patch bugs into a copy of the source; the simulation must catch each
  mutants [ARGS…]     the share of cargo-mutants' changes that the tests catch (tests/README.md)
  setup               install what all tasks need (Debian, as root), or say what to install

Each task first installs what it needs. Set CARGO_TARGET_DIR to keep the build outside the checkout.";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let task = args.first().map_or("help", String::as_str);
    if task == "help" || is_help(task) {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let Some(usage) = usage_of(task) else {
        eprintln!("error: unknown task {task:?}\n\n{USAGE}");
        return ExitCode::from(2);
    };

    // After `--`, the help option is meant for the program that the task starts.
    if args.iter().take_while(|arg| *arg != "--").any(|arg| is_help(arg)) {
        println!("{usage}");
        return ExitCode::SUCCESS;
    }

    // `--` does not end the options, so that `test -- --nocapture` works as it does with Cargo.
    let rest: Vec<String> = args[1..].iter().filter(|arg| *arg != "--").cloned().collect();
    match run(task, &rest) {
        Ok(()) => return ExitCode::SUCCESS,
        Err(error) if error.is::<lexopt::Error>() => eprintln!("error: {error}\n\n{usage}"),
        Err(error) => eprintln!("error: {error:#}"),
    }
    ExitCode::FAILURE
}

fn run(task: &str, rest: &[String]) -> Result<()> {
    match task {
        "dev" => setup::run(Demo).and_then(|()| dev::run(rest)),
        "test" => test::run(rest),
        "search" => test::search::run(rest),
        "prerelease" => test::prerelease::run(),
        "compat" => setup::run(Demo).and_then(|()| test::run_against_release(rest)),
        "verify" => setup::run(Build).and_then(|()| verify::run()),
        "advisories" => verify::advisories(),
        "fix" => setup::run(Build).and_then(|()| verify::fix()),
        "package" => package::run(rest),
        "cross" => cross::run(rest),
        "bench" => setup::run(Build).and_then(|()| bench::run(rest)),
        "fuzz" => fuzz::run(rest),
        "chaos" => setup::run(Test).and_then(|()| step::run_optimised("chaos", "pi-chaos", rest)),
        "chart" => setup::run(Cluster).and_then(|()| chart::run(rest)),
        "sim" => setup::run(Build).and_then(|()| step::run_optimised("simulation", "pi-sim", rest)),
        "planted" => planted::run(rest),
        "mutants" => setup::run(Build).and_then(|()| mutants::run(rest)),
        "setup" => setup::run(Test).and_then(|()| setup::tools::for_tests()),
        _ => unreachable!("the help lists the task {task}, but no code runs it"),
    }
}

fn is_help(arg: &str) -> bool {
    arg == "--help" || arg == "-h"
}

/// The part of [`USAGE`] about `task`, or `None` if there is no such task.
fn usage_of(task: &str) -> Option<String> {
    let mut is_selected = false;
    let lines = USAGE.lines().filter(|line| line.starts_with("  ")).filter(|line| {
        if !line.starts_with("   ") {
            is_selected = line.split_whitespace().next() == Some(task);
        }
        is_selected
    });
    let lines = Vec::from_iter(lines).join("\n");
    (!lines.is_empty()).then(|| format!("Usage: cargo xtask\n{lines}"))
}
