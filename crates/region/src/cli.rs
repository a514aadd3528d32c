//! The command line of `pi-region`: `init`, `serve`, `audit`, `backup`, `restore`, `recover`, `cert`, `seal`, `--dump-config`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use pi_runtime::config::Source;
use pi_runtime::{config, process, reload, shutdown, telemetry};

use crate::audit;
use crate::backup;
use crate::backup::command::{Recover, Restore};
use crate::cert::Cert;
use crate::config::{Checked, Config, ENV_PREFIX};
use crate::node;
use crate::sealing::command::Seal;

/// How long threads that read or write files may go on when the node has ended.
const BLOCKED_MAX: Duration = Duration::from_secs(5);

/// A node of a Pi Secrets region.
#[derive(Debug, Parser)]
#[command(name = "pi-region", version, about, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Formats the data directory of a new node. Refuses a directory that is not empty.
    Init(Source),
    /// Runs the node.
    Serve(Source),
    /// Works on the node's audit trail, also while it runs.
    #[command(subcommand)]
    Audit(audit::command::Command),
    /// Works on backups, offline.
    #[command(subcommand)]
    Backup(backup::command::Command),
    /// Makes a backup the beginning of the region's new life, on this node. Its data directory must be empty.
    Restore(Restore),
    /// Lets a region whose majority is lost for good go on from this node. Without --accept-loss it only tells what the node has.
    Recover(Recover),
    /// Makes certificates, offline: a certificate authority, and what it issues to nodes and gateways.
    #[command(subcommand)]
    Cert(Cert),
    /// Makes the key file that a region's payloads are sealed under, offline.
    #[command(subcommand)]
    Seal(Seal),
}

/// Runs the program; everything it does ends here, with a cause on stderr and an exit code.
pub fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The chain, once: what was being done, and every cause below.
            eprintln!("pi-region: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> anyhow::Result<()> {
    let source = match &cli.command {
        Command::Init(source) | Command::Serve(source) => source,
        Command::Audit(command) => {
            process::harden()?;
            return audit::command::run(command);
        }
        Command::Backup(backup) => return say(|| backup.run()),
        Command::Restore(restore) => return say(|| restore.run()),
        Command::Recover(recover) => return say(|| recover.run()),
        Command::Cert(cert) => return say(|| cert.run()),
        Command::Seal(seal) => return say(|| seal.run()),
    };
    let loaded: Config = source.load(ENV_PREFIX)?;
    if source.dump_config {
        print!("{}", config::dump(&loaded));
        return Ok(());
    }
    let checked = loaded.check()?;
    process::harden()?;
    let level = telemetry::init("pi-region", &checked.plain.log)?;
    process::warn_of_root();
    match cli.command {
        Command::Serve(source) => serve(checked, source, level),
        _ => node::init(&checked),
    }
}

/// Runs what ends with a text.
fn say(work: impl FnOnce() -> anyhow::Result<String>) -> anyhow::Result<()> {
    process::harden()?;
    print!("{}", work()?);
    Ok(())
}

fn serve(config: Checked, source: Source, level: telemetry::Level) -> anyhow::Result<()> {
    let runtime = pi_runtime::build(config.plain.worker_threads).context("starting the runtime")?;
    let ended = runtime.block_on(async {
        let shutdown = shutdown::on_signals().context("installing signal handlers")?;
        let load = move || source.load(ENV_PREFIX);
        reload::on_hangup(&config.plain, &["log.level"], load, move |new| level.set(&new.log))?;
        node::serve(config, shutdown).await
    });
    // A thread that hangs in a disk, a backup's for example, must not keep the process.
    runtime.shutdown_timeout(BLOCKED_MAX);
    ended
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
