//! `pi-gateway`: command line, logging and signals around the library.

use std::process::ExitCode;

use clap::Parser;
use pi_gateway::Server;
use pi_gateway::config::{Config, ENV_PREFIX};
use pi_runtime::config::Source;
use pi_runtime::{config, console, reload, server};

/// Faster than the system allocator for many small allocations. `pi-region` uses it too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The Pi Secrets gateway: accepts client requests and forwards each one to its region.
#[derive(Parser)]
#[command(name = "pi-gateway", version)]
struct Arguments {
    #[command(flatten)]
    source: Source,
}

fn main() -> ExitCode {
    server::exit_code("pi-gateway", run(Arguments::parse()))
}

fn run(arguments: Arguments) -> anyhow::Result<()> {
    let config: Config = arguments.source.load(ENV_PREFIX)?;
    config.check()?;
    if arguments.source.dump_config {
        console::print(config::dump(&config));
        return Ok(());
    }
    let level = server::prepare("pi-gateway", &config.log)?;
    server::run(Some(config.worker_threads), async |shutdown| {
        let server = Server::bind(config.clone()).await?;
        let load = move || arguments.source.load(ENV_PREFIX);
        let apply = server.reloader();
        reload::on_hangup(&config, &["log.level", "proxy_protocol_from", "regions"], load, move |new| {
            level.set(&new.log);
            apply(new);
        })?;
        server.run(shutdown).await
    })
}
