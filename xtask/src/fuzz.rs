//! `cargo xtask fuzz`: runs the targets of `tests/fuzz` under libFuzzer, or the search for the
//! costliest request.
//!
//! The instrumented build is in `target/fuzz/build`. Each target keeps its growing corpus and its
//! last finding in `target/fuzz/TARGET`.

use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};
use lexopt::prelude::*;

use crate::setup::{self, Purpose, tools};
use crate::step;

/// The time for each target, without `--seconds`.
const SECONDS: u32 = 60;
/// Listeners accept 256 KiB, but larger inputs reach no new code.
const INPUT_BYTES_MAX: u32 = 16 * 1024;
/// A slower input is a finding, since decoders are linear and inputs are small.
const INPUT_SECONDS_MAX: u32 = 10;

struct Options {
    /// The only target, or the only case of `--cost`.
    name: Option<String>,
    cost: bool,
    seconds: u32,
    seed: Option<NonZeroU32>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self { name: None, cost: false, seconds: SECONDS, seed: None };
        let mut parser = lexopt::Parser::from_args(args);
        while let Some(arg) = parser.next()? {
            match arg {
                Long("cost") => options.cost = true,
                // For libFuzzer, 0 means no time limit, or a random seed.
                Long("seconds") => options.seconds = parser.value()?.parse::<NonZeroU32>()?.get(),
                Long("seed") => options.seed = Some(parser.value()?.parse()?),
                Value(name) if options.name.is_none() => options.name = Some(name.string()?),
                _ => bail!(arg.unexpected()),
            }
        }
        Ok(options)
    }
}

/// Fuzzes one target, or all in sequence.
///
/// # Errors
/// The build failed, or there is a finding.
pub fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    setup::run(Purpose::Build)?;
    if options.cost {
        return search_costs(&options);
    }

    let work = step::target_dir()?.join("fuzz");
    let fuzzer = build(&work.join("build"))?;
    let names = String::from_utf8(step::output(Command::new(&fuzzer).env("PI_FUZZ_EXPORT", &work))?)?;
    let mut names: Vec<&str> = names.lines().collect();
    if let Some(name) = options.name.as_deref() {
        ensure!(names.contains(&name), "no target {name}; there are: {}", names.join(", "));
        names = vec![name];
    }

    names.iter().try_for_each(|name| fuzz(&fuzzer, name, &work.join(name), &options))
}

/// Builds `pi-fuzz` with coverage counters, overflow checks and debug assertions. Returns its path.
fn build(dir: &Path) -> Result<PathBuf> {
    let host = String::from_utf8(step::output(step::rustc().arg("--print=host-tuple"))?)?;
    let host = host.trim_end();

    // Sanitizers need a nightly toolchain, and our code has no `unsafe`.
    let mut build = Command::new(tools::cargo_fuzz()?);
    build.args(["build", "pi-fuzz", "--fuzz-dir=tests/fuzz", "--features=libfuzzer", "--sanitizer=none"]);
    build.args(["--target", host, "--target-dir"]).arg(dir).current_dir(step::root());

    // With `cfg(fuzzing)`, some dependencies would skip checks that the product makes.
    build.arg("--no-cfg-fuzzing");

    // cargo-fuzz knows only the profiles `dev` and `release`, and the latter compiles slowly. So
    // `dev` gets the level of `optimised`. Instrumented functions are inlined only within a codegen
    // unit.
    build.args(["--dev", "--codegen-units=1"]);
    build.env("CARGO_PROFILE_DEV_OPT_LEVEL", "1").env("CARGO_INCREMENTAL", "0");

    step::announce_slow_build();
    step::run("build (cargo fuzz)", &mut build)?;
    Ok(dir.join(host).join("debug/pi-fuzz"))
}

/// Runs one target. `dir` has its seeds and its dictionary.
fn fuzz(fuzzer: &Path, name: &str, dir: &Path, options: &Options) -> Result<()> {
    let committed = step::root().join("tests/fuzz/corpus").join(name);
    fs::create_dir_all(&committed)?;
    let finding = dir.join("finding");
    if finding.exists() {
        fs::remove_file(&finding)?;
    }

    // libFuzzer reads both directories, and adds new inputs to the first.
    let mut command = Command::new(fuzzer);
    command.env("PI_FUZZ_TARGET", name).current_dir(dir).arg("corpus").arg(&committed);
    command.args(["-dict=dictionary", "-exact_artifact_path=finding"]);
    command.args(["-verbosity=0", "-print_funcs=0", "-print_final_stats=1"]);
    command.arg(format!("-max_total_time={}", options.seconds));
    command.arg(format!("-max_len={INPUT_BYTES_MAX}")).arg(format!("-timeout={INPUT_SECONDS_MAX}"));
    command.args(options.seed.map(|seed| format!("-seed={seed}")));
    let result = step::run(&format!("fuzz {name}"), &mut command);

    // The message includes the input, because a workflow keeps only its log.
    let Ok(input) = fs::read(&finding) else { return result };
    bail!(
        "{name} fails on the input \"{}\"\nKeep it as a test, and commit it with the fix:\n  cp {} {}",
        input.escape_ascii(),
        finding.display(),
        committed.join("regression-NAME").display()
    )
}

/// Runs `pi-cost`, without instrumentation because it measures time.
fn search_costs(options: &Options) -> Result<()> {
    let mut search = Command::new(step::optimised_program("pi-cost")?);
    search.args(&options.name).arg(format!("--seconds={}", options.seconds));
    step::run("search for costly requests", search.args(options.seed.map(|seed| format!("--seed={seed}"))))
}
