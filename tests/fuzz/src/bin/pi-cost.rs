//! `pi-cost`: the search for the costliest requests. Started by `cargo xtask fuzz --cost`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use pi_fuzz::cost::{self, Case, Costliest, Limit, RATIO_MAX};

/// Searches for the costliest valid requests. Exits with 1 if one costs 10 times an ordinary one.
#[derive(Parser)]
#[command(name = "pi-cost")]
struct Arguments {
    /// The case to search. Default: all, in sequence.
    case: Option<String>,
    /// Seconds per case.
    #[arg(long)]
    seconds: u64,
    /// The random seed. Default: the current time.
    #[arg(long)]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let clock = || std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let seed = arguments.seed.unwrap_or_else(clock);

    let is_wanted = |case: &&Case| arguments.case.as_deref().is_none_or(|name| name == case.name);
    let cases: Vec<_> = cost::all().filter(is_wanted).collect();
    if cases.is_empty() {
        let names: Vec<_> = cost::all().map(|case| case.name).collect();
        eprintln!("error: no such case; there are: {}", names.join(", "));
        return ExitCode::from(2);
    }
    search_costs(&cases, seed, Duration::from_secs(arguments.seconds))
}

/// Searches each case for `time`, and prints the costliest input of each size.
fn search_costs(cases: &[&Case], seed: u64, time: Duration) -> ExitCode {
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
