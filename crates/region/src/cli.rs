//! The command line of `pi-region`. All commands except `serve` and `rotate` work offline.

mod audit;
mod backup;
mod cert;
mod describe;
mod pod;
mod seal;
mod setup;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use pi_health::Setup;
use pi_node::config::{Config, ENV_PREFIX, RELOADED, check_changed_files};
use pi_node::node;
use pi_runtime::config::Source;
use pi_runtime::{config, console, errln, process, reload, server};

use self::backup::{OutOfDate, Recover, Restore};
use self::cert::Cert;
use self::describe::Describe;
use self::pod::Pod;
use self::seal::Seal;
use self::setup::{Generate, Install, Rotate};

/// As for `pi`, this code means that a later run can finish the job.
const EXIT_OUT_OF_DATE: u8 = 3;

/// A node of a Pi Secrets region.
#[derive(Debug, Parser)]
#[command(name = "pi-region", version, about, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Writes the keys, certificates and configurations of the cluster in a cluster file.
    ///
    /// Next to the file, it writes `keys/`, one file for each machine in `hosts/`, the
    /// configuration `config` for `pi`, and `prometheus/`. Run it again after each change of the
    /// file: it adds what is missing, renews certificates after half of their lifetime, and never
    /// overwrites a key.
    Generate(Generate),
    /// Installs this machine's file from `pi-region generate`, and starts or reloads its servers.
    ///
    /// It formats only the empty data directory of a new node. It never restarts a node that has
    /// data, and reports the settings that need a restart.
    Install(Install),
    /// Takes one step of replacing the seal keys or the CA of a cluster file.
    ///
    /// Run `add`, `activate` and `retire`, and `pi cluster deploy` after each. A step can be
    /// repeated. It first waits until the running servers have loaded the previous one. `abandon`
    /// takes a step back, and deletes no key.
    Rotate(Rotate),
    /// Formats the data directory of a new node. Refuses a directory that is not empty.
    Init(Source),
    /// Runs the node.
    Serve(Source),
    /// Verifies and inspects the node's audit trail. The node may be running.
    #[command(subcommand)]
    Audit(audit::Command),
    /// Verifies backup files.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Restores a region from a backup, on a node that has never joined it.
    Restore(Restore),
    /// Recovers a region from this node after a majority of its nodes is permanently lost.
    ///
    /// Without --accept-loss, it only prints where this node's Raft log ends and changes nothing.
    Recover(Recover),
    /// Creates a CA, and issues certificates for nodes, gateways and monitoring.
    #[command(subcommand)]
    Cert(Cert),
    /// Generates the key file that protects a region's secrets at rest.
    #[command(subcommand)]
    Seal(Seal),
    /// Runs in the pods of the Helm chart.
    #[command(subcommand)]
    Pod(Pod),
    /// Prints what `pi cluster deploy`, `restore` and `audit` need to know, as JSON.
    #[command(subcommand, hide = true)]
    Describe(Describe),
}

/// Runs the program. On failure, prints the cause to stderr and returns a non-zero exit code.
pub fn main() -> ExitCode {
    let command = pi_runtime::misplaced::parse_arguments::<Cli>().command;
    let reads_backup = matches!(&command, Command::Restore(restore) if restore.reads_stdin());

    let outcome = run(command);
    let is_out_of_date = outcome.as_ref().is_err_and(anyhow::Error::is::<OutOfDate>);

    // Print a refusal first, because the input may never end.
    let code = server::exit_code("pi-region", outcome);
    if reads_backup {
        backup::discard_stdin();
    }
    if is_out_of_date { EXIT_OUT_OF_DATE.into() } else { code }
}

fn load_config(source: &Source) -> Result<Config, config::Error> {
    let mut config = source.load(ENV_PREFIX)?;
    crate::backup::report::expect_from_chart(&mut config)?;
    Ok(config)
}

fn run(command: Command) -> anyhow::Result<()> {
    let source = match &command {
        Command::Init(source) | Command::Serve(source) => source,
        Command::Generate(command) => return print_output(|| command.run()),
        Command::Install(command) => return print_output(|| command.run()),
        Command::Rotate(command) => return print_output(|| command.run()),
        Command::Audit(command) => return print_output(|| command.run()),
        Command::Backup(command) => return print_output(|| command.run()),
        Command::Restore(command) => return print_output(|| command.run()),
        Command::Recover(command) => return print_output(|| command.run()),
        Command::Cert(command) => return print_output(|| command.run()),
        Command::Pod(command) => return print_output(|| command.run()),
        Command::Describe(command) => return print_output(|| command.run()),
        Command::Seal(command) => return print_output(|| command.run()),
    };
    let loaded = load_config(source)?;
    if source.dump_config {
        console::print(config::dump(&loaded));
        return Ok(());
    }
    let setup = source.config.as_deref().map(crate::setup::of).unwrap_or_default();
    let mut config = loaded.check()?;
    config.setup = setup;
    let level = server::prepare("pi-region", &config.plain.log)?;
    let Command::Serve(source) = command else {
        return node::init(&config).inspect_err(|_| {
            if let Err(advice) = crate::backup::check_owner(&config.plain.data_dir) {
                errln!("note: {advice}");
            }
        });
    };
    server::run(config.plain.worker_threads, async move |shutdown| {
        let (issuers, current) = (config.issuers.clone(), config.issuers.subscribe());
        let load = move || {
            let new = load_config(&source)?;
            check_changed_files(&new.issuers, &current.borrow())?;
            Ok(new)
        };
        reload::on_hangup(&config.plain, RELOADED, load, move |new| {
            level.set(&new.log);
            issuers.send_replace(new.issuers.clone());
        })?;
        node::serve(config, shutdown).await
    })
    .inspect_err(|_| {
        // Storage errors suggest commands for a manual setup, which do not fit a cluster file.
        if setup != Setup::SingleCommands {
            errln!(
                "note: this node comes from a cluster file. If it needs other settings or a replacement, edit \
                 that file (/usr/share/doc/pi-secrets/operating/scaling.md)"
            );
        }
    })
}

fn print_output(work: impl FnOnce() -> anyhow::Result<String>) -> anyhow::Result<()> {
    process::harden()?;
    console::print(work()?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn pi_recognizes_the_error_for_an_unknown_argument() {
        for unknown in ["later", "--later"] {
            let error = Cli::command().try_get_matches_from(["pi-region", unknown]).unwrap_err().to_string();
            assert!(error.starts_with(pi_cluster_file::phrases::USAGE_ERROR), "{error}");
        }
    }
}
