//! `pi-kubelet`: command line, logging and signals around the library.

use std::process::ExitCode;

use clap::Parser;
use pi_kubelet::config::{Config, ENV_PREFIX};
use pi_runtime::config::{self, Source};
use pi_runtime::{console, reload, server};

/// Pulls the images of the pods on this machine, using each pod's image pull secrets.
#[derive(Parser)]
#[command(name = "pi-kubelet", version)]
struct Arguments {
    #[command(flatten)]
    source: Source,
    /// Socket of a container runtime (CRI) to pull images with. Default: the built-in puller.
    #[arg(long, value_name = "unix:///PATH")]
    cri: Option<String>,
}

fn main() -> ExitCode {
    server::exit_code("pi-kubelet", run(Arguments::parse()))
}

fn run(Arguments { source, cri }: Arguments) -> anyhow::Result<()> {
    let dump_config = source.dump_config;
    let load = move || source.load(ENV_PREFIX).map(|config: Config| config.with_cri_option(cri.clone()));
    let config = load()?;
    if dump_config {
        console::print(config::dump(&config));
        return Ok(());
    }
    let level = server::prepare("pi-kubelet", &config.log)?;
    server::run(Some(1), async |shutdown| {
        reload::on_hangup(&config, &["log.level"], load, move |new| level.set(&new.log))?;
        pi_kubelet::run(config, shutdown).await
    })
}
