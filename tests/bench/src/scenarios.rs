//! The cases beyond throughput. They measure only Pi Secrets, and each starts its own clusters.
//!
//! - `pull`, `lookup`, `overload`, `flood`, `soak`, `audit`: one case each.
//! - `scale`, `watches`, `lists`, `bulk`, `waiting`, `first_pull`: the cases that compare a large
//!   size with a small one.
//! - `tenants`, `crowd`, `client`, `plugin`, `user`: credentials, and the ways to call with them.
//! - `manifests`, `relay`: the input of commands, and their distance from the gateway.
//! - `generate`: closed-loop and open-loop load.
//! - `meter`, `table`: the servers' resources, and the results.

mod audit;
mod bulk;
mod client;
mod crowd;
mod first_pull;
mod flood;
mod generate;
mod lists;
mod lookup;
mod manifests;
mod meter;
mod overload;
mod plugin;
mod pull;
mod relay;
mod scale;
mod soak;
mod table;
mod tenants;
mod user;
mod waiting;
mod watches;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use pi_dev::{Cluster, Spec, bin_dir};
use pi_runtime::config::key_value;

use self::generate::Window;
use self::overload::Operation;
use self::table::Round;
pub use self::table::Table;
use crate::args::{Case, Run};
use crate::peers::Programs;
use crate::servers::{Pi, Variant};

/// The options of these cases.
#[derive(Args, Clone)]
pub struct Options {
    /// How many plugin processes `pull` runs concurrently.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub pullers: u16,
    /// An environment variable for the plugin; repeat for several.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub plugin_env: Vec<(String, String)>,
    /// The load of `overload` and `flood`, as a multiple of the measured capacity.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=20))]
    pub factor: u8,
    /// The deadline of each request of `overload` and `flood`. The default is that of the plugins.
    #[arg(long, default_value_t = 4_000, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub deadline_ms: u64,
    /// The duration of `soak`.
    #[arg(long, default_value_t = 30.0)]
    pub minutes: f64,
    /// Operations per second of `soak`, and pulls per second of `audit`.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(20..=2_000))]
    pub rate: u32,
    /// The requests that `flood` floods with.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Operation::Creates, Operation::Accesses])]
    pub floods: Vec<Operation>,
    /// The tenants of `tenants`.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    pub tenants: u32,
    /// The regions of `regions`.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u8).range(2..=32))]
    pub regions: u8,
    /// The open watches of `watches`.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub watches: u16,
    /// The items of each kind that `lists` lists.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(10..=5_000))]
    pub items: u16,
    /// The size of the trail that `audit` searches, in units of 10^6 bytes.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u16).range(1..=20_000))]
    pub trail_mb: u16,
    /// The objects of each command of `bulk`.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u16).range(10..=5_000))]
    pub objects: u16,
    /// The waiting pods of `waiting`.
    #[arg(long, default_value_t = 9_000, value_parser = clap::value_parser!(u16).range(10..=9_900))]
    pub waiting: u16,
    /// The secrets in other namespaces than that of `first-pull`.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u16).range(10..=60_000))]
    pub others: u16,
}

/// A running cluster, and the directory of its build's programs.
struct Subject {
    /// The column in the table.
    name: &'static str,
    cluster: Cluster,
    programs: PathBuf,
}

/// Checks the options whose limits depend on the cases.
pub fn check(run: &Run) -> Result<()> {
    if run.cases.contains(&Case::Soak) {
        soak::with_snapshots(run)?;
    }
    Ok(())
}

/// Measures the cases of this module that `run` names. After an error, the caller stops the
/// clusters in `dir`.
pub async fn measure(run: &Run, dir: &Path, programs: &Programs) -> Result<Vec<Table>> {
    let mut tables = Vec::new();
    for case in &run.cases {
        let measured = match case {
            Case::Pull => on_new_clusters(run, dir, pull::measure).await,
            Case::SecondRegion => large_and_small(run, dir, pull::with_second_region, pull::measure).await,
            Case::Lookup => on_new_clusters(run, dir, lookup::measure).await,
            Case::Overload => on_new_clusters(run, dir, overload::measure).await,
            Case::Flood => on_new_clusters(run, dir, flood::measure).await,
            Case::Soak => on_new_clusters(&soak::with_snapshots(run)?, dir, soak::measure).await,
            Case::Tenants => large_and_small(run, dir, |_, _| {}, scale::tenants).await,
            Case::Regions => large_and_small(run, dir, scale::with_regions(run), scale::regions).await,
            Case::Watches => on_new_clusters(&watches::with_room(run), dir, watches::measure).await,
            Case::Lists => lists::measure(run, dir).await,
            Case::Audit => on_new_clusters(&audit::with_whole_trail(run), dir, audit::measure).await,
            Case::Bulk => bulk::measure(run, dir, programs).await,
            Case::Waiting => large_and_small(run, dir, |_, _| {}, waiting::measure).await,
            Case::FirstPull => large_and_small(run, dir, |_, _| {}, first_pull::measure).await,
            _ => continue,
        };
        tables.extend(measured?);
    }
    Ok(tables)
}

async fn on_new_clusters(
    run: &Run,
    dir: &Path,
    case: impl AsyncFnOnce(&[Subject], &Run) -> Result<Vec<Table>>,
) -> Result<Vec<Table>> {
    let mut builds = vec![("pi", Variant::Measured, bin_dir()?)];
    builds.extend(run.build.clone().map(|programs| ("build", Variant::Build, programs)));
    on_clusters(run, dir, builds, |_, _| {}, case).await
}

/// Runs a case on two clusters of this build, the large one first. `adjust` sets their sizes.
async fn large_and_small(
    run: &Run,
    dir: &Path,
    adjust: impl Fn(Variant, &mut Spec),
    case: impl AsyncFnOnce(&[Subject], &Run) -> Result<Vec<Table>>,
) -> Result<Vec<Table>> {
    let sizes = vec![("large", Variant::Measured, bin_dir()?), ("small", Variant::Small, bin_dir()?)];
    on_clusters(&crowd::with_high_rate(run), dir, sizes, adjust, case).await
}

async fn on_clusters(
    run: &Run,
    dir: &Path,
    clusters: Vec<(&'static str, Variant, PathBuf)>,
    adjust: impl Fn(Variant, &mut Spec),
    case: impl AsyncFnOnce(&[Subject], &Run) -> Result<Vec<Table>>,
) -> Result<Vec<Table>> {
    ensure!(!run.insecure, "--insecure applies only to create, access, mixed, list and failover");
    let mut subjects = Vec::new();
    for (name, variant, programs) in clusters {
        let cluster = Pi::start_with(dir, run, variant, |spec| adjust(variant, spec)).await?.cluster;
        subjects.push(Subject { name, cluster, programs });
    }
    let tables = case(&subjects, run).await?;
    Pi::stop(dir).await?;

    // The next case must start with empty clusters. `--keep` still keeps these.
    let finished = tempfile::Builder::new().prefix("finished-").tempdir_in(dir)?.keep();
    for subject in subjects {
        let data = &subject.cluster.spec().dir;
        std::fs::rename(data, finished.join(subject.name))
            .with_context(|| format!("cannot move {}", data.display()))?;
    }
    Ok(tables)
}

/// Measures every subject in each round, and starts each round with a different one. `round` gets
/// the indexes of the subject and of the round.
async fn in_rounds(
    title: &str,
    subjects: &[Subject],
    run: &Run,
    round: impl AsyncFn(usize, usize) -> Result<Round>,
) -> Result<Table> {
    let mut table = Table::new(title, subjects.iter().map(|subject| subject.name));
    for number in 0..run.rounds as usize {
        for turn in 0..subjects.len() {
            let index = (turn + number) % subjects.len();
            let measured = round(index, number).await?;
            eprintln!("  {title}, round {}, {}: {}", number + 1, subjects[index].name, measured.line());
            table.add(index, measured);
        }
    }
    Ok(table)
}

/// The sizes of the clusters of [`large_and_small`], for the cases that compare with a tenth.
fn with_a_tenth(large: u16) -> [usize; 2] {
    [large, large / 10].map(usize::from)
}

/// The clients of a closed loop.
fn clients(run: &Run) -> usize {
    run.clients.iter().copied().max().unwrap_or(1)
}

/// The warmup and the measured time of one load, starting immediately.
fn window(run: &Run) -> Window {
    Window::new(Duration::from_secs_f64(run.warmup), Duration::from_secs_f64(run.seconds))
}
