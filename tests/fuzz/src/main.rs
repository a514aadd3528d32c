//! `pi-fuzz`: long runs of one target or all. Started by `cargo xtask fuzz`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use pi_fuzz::driver::{Limit, run};
use pi_fuzz::targets;

/// Runs fuzz targets for a time; a finding ends the run with exit code 1 and is written into the
/// corpus.
#[derive(Parser)]
#[command(name = "pi-fuzz")]
struct Arguments {
    /// The target to run. Default: all, in sequence.
    target: Option<String>,
    /// Seconds per target.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The random seed. Default: the current time.
    #[arg(long)]
    seed: Option<u64>,
    /// Directory of the corpus.
    #[arg(long, default_value = "tests/fuzz/corpus")]
    corpus: PathBuf,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let clock = || std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let seed = arguments.seed.unwrap_or_else(clock);
    let wanted = |name: &str| arguments.target.as_deref().is_none_or(|target| target == name);
    let chosen: Vec<_> = targets::all().into_iter().filter(|target| wanted(target.name)).collect();
    if chosen.is_empty() {
        let names: Vec<_> = targets::all().iter().map(|target| target.name).collect();
        eprintln!("error: no such target; there are: {}", names.join(", "));
        return ExitCode::from(2);
    }
    for target in chosen {
        match run(&target, &arguments.corpus, seed, Limit::Time(Duration::from_secs(arguments.seconds))) {
            Ok(done) => {
                println!("{}: {} inputs, {} outcomes, seed {seed}", target.name, done.runs, done.outcomes)
            }
            Err(finding) => {
                eprintln!("error: {finding}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}
