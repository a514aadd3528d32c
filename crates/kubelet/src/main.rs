//! `pi-kubelet`: command line, logging and signals around the library.

use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use pi_kubelet::config::{Config, ENV_PREFIX};
use pi_runtime::config::Source;
use pi_runtime::{config, process, reload, shutdown, telemetry};

/// Pulls the images of the pods that are bound to this machine, with the secrets that they name.
#[derive(Parser)]
#[command(name = "pi-kubelet", version)]
struct Arguments {
    #[command(flatten)]
    source: Source,
    /// The container runtime that pulls; without it the kubelet pulls by itself.
    #[arg(long, value_name = "unix:///PATH")]
    cri: Option<String>,
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("pi-kubelet: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { source, cri } = arguments;
    let dump_config = source.dump_config;
    let load = move || source.load(ENV_PREFIX).map(|it: Config| Config { cri: cri.clone().or(it.cri), ..it });
    let config = load()?;
    config.check()?;
    if dump_config {
        print!("{}", config::dump(&config));
        return Ok(());
    }
    process::harden()?;
    let level = telemetry::init("pi-kubelet", &config.log)?;
    process::warn_of_root();
    // The one that everything else here uses, for what speaks to registries.
    if rustls::crypto::aws_lc_rs::default_provider().install_default().is_err() {
        anyhow::bail!("another cryptography provider is installed in this process");
    }
    let runtime = pi_runtime::build(Some(1)).context("starting the runtime")?;
    runtime.block_on(async {
        let shutdown = shutdown::on_signals().context("installing signal handlers")?;
        reload::on_hangup(&config, &["log.level"], load, move |new| level.set(&new.log))?;
        pi_kubelet::run(config, shutdown).await
    })
}
