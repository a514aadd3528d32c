//! `cargo xtask <task>`: development tasks for setup, checks, tests and packaging, one per module.

mod bench;
mod chaos;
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
mod sim;
mod stages;
mod static_clients;
mod step;
mod summary;
mod target;
mod test;
mod verify;

use std::process::ExitCode;

use setup::Purpose::{Build, Cluster, Demo, Test};

const USAGE: &str = "\
Usage: cargo xtask <TASK>

Tasks:
  dev [-- ARGS…]      build, start a two-region cluster on this machine and show it at work
                      (ARGS go to `pi-dev up`, such as --dir DIR)
  test                the quick tests; reuses the build of dev, needs no root
  test --all          every check and test, as in CI, with optimised servers
  test [--all] [--nocapture] [--seed N] FILTER…
                      only the tests with FILTER in their name; N replaces their recorded seeds
  search --minutes N  properties, model, simulation and chaos with new seeds
  search --busy [--all] [FILTER…]
                      beside busy loops: the quick tests three times, or all tests once
  compat              programs, .proto files and Rust API against the previous release
  compat COMMIT|DIR   old and new programs together, and a rolling upgrade from that release
  verify              read-only checks: format, repository rules, workflows, dependencies, lints
  advisories          check the dependencies against RustSec's database, which it downloads
  fix                 format and apply the lints' suggestions
  package [--clients | --tuned] [--target ARCH]… [--out DIR] [--bin-dir DIR]…
                      release build, then Debian packages, tarball, static clients, image,
                      charts and SBOM (docs/install.md)
  cross arm64|macos   test the packages for arm64 in an emulator, or compile the clients for macOS
  bench [-- ARGS…]    release build, then the benchmark beside other systems (docs/benchmarks.md)
  fuzz [TARGET] [--cost] [--seconds N] [--seed N]
                      fuzz the decoders with libFuzzer, N seconds each (tests/fuzz).
                      --cost searches for the costliest valid requests instead
  chaos [--minutes N] [--seed N] [--fault NAME]
                      a cluster under load and faults, every answer checked (tests/chaos)
  chart [--keep] [--helm3] [STAGE…]
                      the region's Helm chart on a real Kubernetes, under load (tests/README.md)
  sim [--seeds N] [--first-seed S] [--planted BUG]
                      simulated worlds, one a seed, every answer checked (docs/testing.md)
  planted [--dir DIR] [NAME…]
                      patch bugs into a copy of the source; the simulation must catch each
  mutants [ARGS…]     the share of cargo-mutants' changes that the tests catch (tests/README.md)
  setup               install what all tasks need (Debian, as root), or say what to install

Each task first installs what it needs. Set CARGO_TARGET_DIR to keep the build outside the checkout.";

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let task = args.next().unwrap_or_default();
    let rest: Vec<String> = args.filter(|arg| arg != "--").collect();
    let done = match task.as_str() {
        "dev" => setup::run(Demo).and_then(|()| dev::run(&rest)),
        "test" => test::run(&rest),
        "search" => test::search::run(&rest),
        "compat" => setup::run(Demo).and_then(|()| test::run_against_release(&rest)),
        "verify" => setup::run(Build).and_then(|()| verify::run()),
        "advisories" => verify::advisories(),
        "fix" => setup::run(Build).and_then(|()| verify::fix()),
        "package" => package::run(&rest),
        "cross" => cross::run(&rest),
        "bench" => setup::run(Build).and_then(|()| bench::run(&rest)),
        "fuzz" => setup::run(Build).and_then(|()| fuzz::run(&rest)),
        "chaos" => setup::run(Test).and_then(|()| chaos::run(&rest)),
        "chart" => setup::run(Cluster).and_then(|()| chart::run(&rest)),
        "sim" => setup::run(Build).and_then(|()| sim::run(&rest)),
        "planted" => setup::run(Build).and_then(|()| planted::run(&rest)),
        "mutants" => setup::run(Build).and_then(|()| mutants::run(&rest)),
        "setup" => setup::run(Test).and_then(|()| setup::tools::kubernetes()),
        "" | "help" | "-h" | "--help" => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        other => {
            eprintln!("error: unknown task {other:?}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
