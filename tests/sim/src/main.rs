//! `pi-sim`, a deterministic simulation: the real regions, gateway and clients run with simulated
//! time, network and disks, driven by a seed. Started by `cargo xtask sim`.
//!
//! Each seed runs in its own process, because time and randomness are replaced process-wide
//! ([`seeded`]). [`world`] executes a run with the seed's [`theme`] and [`faults`]. [`invariants`],
//! [`service`], [`pods`] and `pi_chaos::check` verify it. [`scenarios`] are scripted runs that
//! measure the times which the documents promise.

mod audit;
mod blocking;
mod coverage;
mod damage;
mod disk;
mod faults;
mod full_log;
mod hosts;
mod invariants;
mod issuer;
mod kubelet;
mod network;
mod operator;
mod planted;
mod pods;
mod promises;
mod scenarios;
mod seeded;
mod service;
mod streams;
mod theme;
mod totals;
mod world;

use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use clap::Parser;
use parking_lot::Mutex;

use planted::Bug;
use scenarios::Scenario;
use theme::{Theme, Variant};
use totals::Total;
use world::{Plan, Summary};

/// The servers' allocator, which needs less CPU time than the system's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of seeds that run twice to check determinism.
const RERUN_SEEDS: usize = 3;
/// Prefix of the violation that reports nondeterminism.
const DIFFER: &str = "two runs differ";
/// The start of the violation of a run that a node's panic has ended.
const NODE_PANICKED: &str = "Ended: a node aborted";
/// Number of failures that are shrunk and saved with their history.
const EXAMPLES: usize = 3;
/// Seeds that once failed.
const REGRESSIONS: &str = include_str!("../regressions");

/// Simulates the service once per seed and checks every response. Exits with 0 only if there were
/// no violations and enough activity.
#[derive(Clone, Parser)]
#[command(name = "pi-sim")]
struct Arguments {
    /// The number of seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed. Default: the current time.
    #[arg(long)]
    first_seed: Option<u64>,
    /// Starts no further seed after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    within: Option<u64>,
    /// Runs only the seeds with this kind of world.
    #[arg(long)]
    theme: Option<Theme>,
    /// Runs only the seeds with this variant of a lasting world.
    #[arg(long, conflicts_with_all = ["theme", "planted"])]
    variant: Option<Variant>,
    /// Simulated seconds during which short faults are injected; twice as many for the themes
    /// `resized` and `pods`.
    #[arg(long, default_value_t = 8.0, value_name = "SECONDS")]
    time: f64,
    /// Seeds to run concurrently. Default: the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Plants a bug in the simulated disks, and exits with 0 if it is caught.
    #[arg(long, value_name = "BUG")]
    planted: Option<Bug>,
    /// Exits with 0 only if this rule, such as `StaleRead`, catches a bug: the one of `--planted`,
    /// or one that was patched into the product.
    #[arg(long, value_name = "RULE")]
    caught_as: Option<String>,
    /// Directory for the files of failed runs. Default: `sim-failures` in the temporary directory.
    #[arg(long)]
    out: Option<PathBuf>,
    /// Runs only this seed, in this process, and prints the result as a line of JSON.
    #[arg(long, value_name = "SEED")]
    one: Option<u64>,
    /// Injects only the first COUNT faults of a seed.
    #[arg(long, value_name = "COUNT")]
    faults: Option<usize>,
    /// Runs a script instead of the seed's faults, and prints the simulated time of each step.
    #[arg(long, value_name = "NAME", requires = "one")]
    scenario: Option<Scenario>,
}

impl Arguments {
    /// Whether the run has a deliberate bug, and so must find a violation.
    fn expects_violation(&self) -> bool {
        self.planted.is_some() || self.caught_as.is_some()
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = match arguments.one {
        Some(seed) => one(&arguments, seed),
        None => all(&arguments),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("sim: no verdict: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs one seed in this process.
fn one(arguments: &Arguments, seed: u64) -> Result<bool> {
    if let Some(bug) = arguments.planted {
        bug.plant();
    }
    if std::env::var_os("PI_LOG").is_some() {
        // Use another thread: a thread draws its hash keys when it creates its first map, and this
        // thread's keys must come from the seed.
        let init = || pi_runtime::telemetry::init("pi-sim", &Default::default()).map(drop);
        thread::scope(|scope| scope.spawn(init).join()).map_err(|_| anyhow!("cannot set up logging"))??;
    }
    if let Some(scenario) = arguments.scenario {
        for (step, time) in scenario.run(seed)? {
            println!("{} ms: {step}", time.as_millis());
        }
        return Ok(true);
    }
    let plan = Plan {
        seed,
        time: Duration::from_secs_f64(arguments.time),
        faults_max: arguments.faults.unwrap_or(usize::MAX),
        out: arguments.out.clone(),
    };
    let summary = world::run(&plan)?;
    println!("{}", serde_json::to_string(&summary)?);
    Ok(summary.violations.is_empty())
}

/// Runs a seed in a child process. A panic counts as a violation.
fn run(arguments: &Arguments, seed: u64, faults: Option<usize>, out: Option<&PathBuf>) -> Result<Summary> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--one", &seed.to_string(), "--time", &arguments.time.to_string()]);
    if let Some(faults) = faults {
        command.args(["--faults", &faults.to_string()]);
    }
    if let Some(bug) = &arguments.planted {
        command.args(["--planted", &bug.to_string()]);
    }
    if let Some(out) = out {
        command.arg("--out").arg(out);
    }
    let output = command.stdin(Stdio::null()).output().context("starting a run")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if let Some(summary) = stdout.lines().last().and_then(|line| serde_json::from_str(line).ok()) {
        return Ok(summary);
    }
    let cause = String::from_utf8_lossy(&output.stderr);
    let cause: Vec<_> =
        cause.lines().chain(stdout.lines()).filter(|line| !line.trim().is_empty()).take(6).collect();

    // A panic in Raft would abort a real node. Any other crash may be the simulation's own.
    let is_of_node =
        cause.first().is_some_and(|line| line.contains("panicked at") && line.contains("/openraft-"));
    let what = if is_of_node { NODE_PANICKED } else { "the run ended" };
    let ended = format!("{what} with {}: {}", output.status, cause.join(" | "));
    Ok(Summary { seed, violations: vec![ended], ..Summary::default() })
}

fn all(arguments: &Arguments) -> Result<bool> {
    let clock = || std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let first = arguments.first_seed.unwrap_or_else(clock);
    let jobs = arguments.jobs.unwrap_or_else(|| thread::available_parallelism().map_or(1, Into::into));

    // A search that names its first seed knows where the bug shows, and starts there.
    let skips_regressions = arguments.expects_violation() && arguments.first_seed.is_some();
    let regressions = if skips_regressions { "" } else { REGRESSIONS };
    let known = regressions.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok());
    let theme = arguments.theme.or(arguments.planted.map(Bug::theme));
    let is_wanted = |&seed: &u64| {
        let time = Duration::from_secs_f64(arguments.time);
        theme.is_none_or(|theme| theme == Theme::of(seed))
            && arguments.variant.is_none_or(|variant| Some(variant) == Variant::of(seed))
            && arguments.planted.is_none_or(|bug| bug.can_show(&faults::draw(seed, time).0))
    };
    let new = (0..).map(|at| first.wrapping_add(at)).filter(is_wanted).take(arguments.seeds.try_into()?);
    let seeds: Vec<u64> = known.filter(is_wanted).chain(new).collect();
    println!("sim: {} seed(s) from {first}, {jobs} at a time", seeds.len());
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let (total, reported_minutes) = (Mutex::new(Total::default()), AtomicU64::new(0));
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(seed) = seeds.get(at) else { return };
                    if arguments.within.is_some_and(|most| begun.elapsed().as_secs() >= most) {
                        return;
                    }
                    let summary = run(arguments, *seed, arguments.faults, None).and_then(|summary| {
                        let is_rerun = at < RERUN_SEEDS && !arguments.expects_violation();
                        if is_rerun { rerun(arguments, summary) } else { Ok(summary) }
                    });
                    let summary = summary.unwrap_or_else(|error| Summary {
                        seed: *seed,
                        violations: vec![format!("{error:#}")],
                        ..Summary::default()
                    });
                    for violation in summary.violations.iter().take(3) {
                        println!("seed {seed}: BROKEN {violation}");
                    }
                    let mut total = total.lock();
                    total.add(summary);
                    let minutes = begun.elapsed().as_secs() / 60;
                    if reported_minutes.fetch_max(minutes, Ordering::Relaxed) < minutes {
                        println!("     {minutes} min: {} seeds, {} failed", total.seeds, total.failed.len());
                    }
                    // Stop at the first seed that catches the planted bug.
                    if arguments.expects_violation() && caught(arguments, &total).is_some() {
                        next.store(seeds.len(), Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let total = total.into_inner();
    if arguments.expects_violation() {
        return Ok(report_planted(arguments, &total, begun));
    }
    let by_itself = |it: &&Summary| it.violations.iter().any(|broken| !broken.starts_with(DIFFER));
    for summary in total.failed.iter().filter(by_itself).take(EXAMPLES) {
        shrink(arguments, summary)?;
    }
    Ok(totals::report(&total, first, begun))
}

/// Reruns a seed and compares the traces, because failures must be reproducible.
fn rerun(arguments: &Arguments, mut first: Summary) -> Result<Summary> {
    let second = run(arguments, first.seed, arguments.faults, None)?;
    if first.trace != second.trace {
        first.violations.push(format!("{DIFFER}: {} and {}", first.trace, second.trace));
    }
    Ok(first)
}

/// Bisects for the shortest failing prefix of a seed's faults, and saves that run's files.
fn shrink(arguments: &Arguments, failed: &Summary) -> Result<()> {
    let root = arguments.out.clone().unwrap_or_else(|| std::env::temp_dir().join("sim-failures"));
    let (mut least, mut most) = (0, failed.faults);
    while least < most {
        let middle = (least + most) / 2;
        let fails = !run(arguments, failed.seed, Some(middle), None)?.violations.is_empty();
        if fails { most = middle } else { least = middle + 1 }
    }
    let out = root.join(failed.seed.to_string());
    let summary = run(arguments, failed.seed, Some(most), Some(&out))?;
    println!("\nseed {} fails with its first {most} of {} faults:", failed.seed, failed.faults);
    summary.violations.iter().take(5).for_each(|violation| println!("  {violation}"));
    println!("  history, picture and violations: {}", out.display());
    println!(
        "  again: {} --one {} --faults {most} --time {}   (PI_LOG=info for the nodes' logs)",
        std::env::current_exe()?.display(),
        failed.seed,
        arguments.time
    );
    Ok(())
}

/// The lowest seed that caught a planted bug, and its violation. Runs that crashed before checking
/// don't count, unless a node panicked.
fn caught<'a>(arguments: &Arguments, total: &'a Total) -> Option<(u64, &'a String)> {
    let has_panicked = |summary: &Summary| summary.violations.iter().any(|it| it.starts_with(NODE_PANICKED));
    let checked = total.failed.iter().filter(|summary| !summary.trace.is_empty() || has_panicked(summary));
    let broken = checked.flat_map(|it| it.violations.iter().map(|broken| (it.seed, broken)));
    let rule = arguments.caught_as.as_deref().unwrap_or_default();
    broken.filter(|(_, broken)| broken.starts_with(rule)).min_by_key(|(seed, _)| *seed)
}

/// Prints the verdict. `xtask/src/planted.rs` reads the seed from it.
fn report_planted(arguments: &Arguments, total: &Total, begun: Instant) -> bool {
    let took = begun.elapsed().as_secs_f64();
    let caught = caught(arguments, total);
    match caught {
        Some((seed, broken)) => println!(
            "sim: the bug was caught by seed {seed}, after {} seeds and {took:.0} s: {broken}",
            total.seeds
        ),
        None => println!("sim: the bug was NOT caught in {} seeds and {took:.0} s", total.seeds),
    }
    caught.is_some()
}
