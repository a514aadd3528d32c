//! `pi-gateway`: command line, logging and signals around the library.

use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use pi_gateway::Server;
use pi_gateway::config::{Config, ENV_PREFIX};
use pi_runtime::config::Source;
use pi_runtime::{config, process, reload, shutdown, telemetry};

/// See the one of `pi-region`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Routes requests to the regions that they name.
#[derive(Parser)]
#[command(name = "pi-gateway", version)]
struct Arguments {
    #[command(flatten)]
    source: Source,
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("pi-gateway: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> anyhow::Result<()> {
    let config: Config = arguments.source.load(ENV_PREFIX)?;
    config.check()?;
    if arguments.source.dump_config {
        print!("{}", config::dump(&config));
        return Ok(());
    }
    process::harden()?;
    let level = telemetry::init("pi-gateway", &config.log)?;
    process::warn_of_root();
    let runtime = pi_runtime::build(Some(config.worker_threads)).context("starting the runtime")?;
    runtime.block_on(async {
        let shutdown = shutdown::on_signals().context("installing signal handlers")?;
        let server = Server::bind(config.clone()).await?;
        let (load, set_seeds) = (move || arguments.source.load(ENV_PREFIX), server.seed_setter());
        reload::on_hangup(&config, &["log.level", "regions.seeds"], load, move |new| {
            level.set(&new.log);
            set_seeds(new);
        })?;
        server.run(shutdown).await
    })
}
