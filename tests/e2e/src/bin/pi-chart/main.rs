//! `cargo xtask chart`: operates the Helm chart `pi-secrets` on a real Kubernetes cluster, with the
//! commands of its guides, under continuous pulls and writes.
//!
//! `site.rs` is the operator's directory, `guide.rs` finds the commands, and `stages.rs` has the
//! steps and checks. A full run takes too long for CI, which only runs `region_chart.rs`.
//!
//! xtask passes the tools in variables: `PI_ARGOCD_BIN` is the directory of Argo CD, and
//! `PI_HELM_BIN` that of another Helm. `PI_RELEASED_BIN_DIR` and `PI_RELEASED_SOURCE` have the
//! previous release.

mod argo;
mod background;
mod backups;
mod bucket;
mod by_hand;
mod company;
mod failures;
mod gitops;
mod guide;
mod keys;
mod kills;
mod kms;
mod previous;
mod pulls;
mod regions;
mod restores;
mod site;
mod stages;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context as _, Result};
use pi_e2e::{KubeCluster, Sandbox};

use self::site::{Release, Site};
use self::stages::SERIES;

/// Keeps the cluster after the last stage or a failure.
const KEEP: &str = "--keep";

/// The records that the guide asks for: patterns of host names, and their Services.
const DNS_RECORDS: [(&str, &str); 4] = [
    ("pi.example.com", "pi-gateway.pi"),
    ("eu.pi.example.com", "pi-gateway.pi-eu"),
    ("(pi-node-[0-9]+).us.nodes.example.com", "{1}-external.pi"),
    ("(pi-node-[0-9]+).eu.nodes.example.com", "{1}-external.pi-eu"),
];

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<bool> {
    let (keep, chosen): (Vec<_>, Vec<_>) = std::env::args().skip(1).partition(|argument| argument == KEEP);
    let chosen = Vec::from_iter(chosen.iter().map(String::as_str));
    let series = SERIES.into_iter().find(|series| chosen.iter().all(|name| series.contains(name)));
    let series = series.with_context(|| {
        let known = SERIES.map(|series| series.join(" ")).join("\n  ");
        format!("no series has the stages {chosen:?}. Choose them from one of these lines:\n  {known}")
    })?;
    let Some(sandbox) = Sandbox::current() else { return Ok(Sandbox::run_this_program()?.success()) };

    let installation = series[0];
    let is_whole_series = chosen.is_empty() || (chosen == [installation] && keep.is_empty());
    let rest = if is_whole_series { series } else { &chosen };
    let names = [installation].into_iter().chain(rest.iter().copied().filter(|name| *name != installation));
    let release = if installation == "previous" { previous::release()? } else { Release::of_checkout()? };

    tokio::runtime::Runtime::new()?.block_on(async {
        let cluster = KubeCluster::start(&sandbox, &DNS_RECORDS).await?;
        let mut site = Site::new(&cluster, release).await?;
        let passed = run_stages(&mut site, names).await;

        if !keep.is_empty() {
            site.hand_over().await?;
        }
        Ok(passed)
    })
}

/// The path in one of the variables that xtask sets.
fn path_in(variable: &str) -> Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set. Run `cargo xtask chart`"))
}

/// Stops at the first stage that fails.
async fn run_stages(site: &mut Site<'_>, names: impl Iterator<Item = &str>) -> bool {
    for name in names {
        println!("==== {name}");
        let started = Instant::now();
        if let Err(error) = stages::run(name, site).await {
            println!("FAILED {name}: {error:#}\n{}", site.describe().await);
            return false;
        }
        println!("ok {name} ({} s)", started.elapsed().as_secs());
    }
    true
}
