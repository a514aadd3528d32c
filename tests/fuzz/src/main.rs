//! `pi-fuzz`: long runs of one target or all. Started by `cargo xtask fuzz`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use pi_fuzz::cost::{self, Costliest, RATIO_MAX};
use pi_fuzz::driver::{Limit, run};
use pi_fuzz::targets;

/// Runs fuzz targets for a time; a finding ends the run with exit code 1 and is written into the
/// corpus.
#[derive(Parser)]
#[command(name = "pi-fuzz")]
struct Arguments {
    /// The target to run. Default: all, in sequence.
    target: Option<String>,
    /// Search for the costliest valid requests. Exits with 1 if one costs 10 times an ordinary one.
    #[arg(long)]
    cost: bool,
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
    let time = Duration::from_secs(arguments.seconds);

    let names: Vec<_> = if arguments.cost {
        cost::all().map(|case| case.name).collect()
    } else {
        targets::all().iter().map(|target| target.name).collect()
    };
    if !names.iter().any(|name| wanted(name)) {
        eprintln!("error: no such target; there are: {}", names.join(", "));
        return ExitCode::from(2);
    }
    if arguments.cost {
        return search_costs(cost::all().filter(|case| wanted(case.name)), seed, time);
    }

    for target in targets::all().into_iter().filter(|target| wanted(target.name)) {
        match run(&target, &arguments.corpus, seed, Limit::Time(time)) {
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

/// Searches each case for `time`, and prints the costliest input of each size.
fn search_costs(cases: impl Iterator<Item = &'static cost::Case>, seed: u64, time: Duration) -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    for case in cases {
        let sizes = case.sizes();
        let limit = Limit::Time(time.div_f64(sizes.len() as f64));
        for size in sizes {
            let Costliest { template, time, ordinary, ratio } = case.search(size, seed, limit);
            println!("{}, {size} bytes: {ratio:.1} times ({time:.0?} against {ordinary:.0?})", case.name);
            println!("    {template:?}");
            if ratio > RATIO_MAX {
                eprintln!("error: this request costs more than {RATIO_MAX} times an ordinary one");
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}
