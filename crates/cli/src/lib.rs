//! The command line of Pi: `pi`.
//!
//! `root` parses the command line, and `commands` dispatches it to one of five parts:
//!
//! | part | has | may use |
//! |---|---|---|
//! | `resources` | kubectl's verbs, such as `get`, `apply` and `wait` | `secrets`, `credentials` |
//! | `secrets` | what only `pi secret` does, such as `update` and `rotate` | |
//! | `cluster` | what an operator does to regions and machines | `credentials` |
//! | `credentials` | `pi credential` and `pi auth` | |
//! | `integrate` | `pi integrate` | |
//!
//! Only `root`, `complete` and `commands` stand above the parts. All other modules are shared, and
//! use no part (`xtask/tests/tidy/parts.rs`). `config` merges the command line with the environment
//! and the configuration file. A command opens a `session` with one or several regions. It reads
//! them through `session::fanout`, and changes them through `runner`. `object`, `output` and
//! `print` turn the responses into text, which `printer` writes. Payloads come from `payload`, and
//! manifests from `manifest`.
//!
//! **Invariants:**
//! - Standard output carries only data. Notes, warnings and errors go to standard error, and errors
//!   always through `Context::error`.
//! - Passwords, payloads and keys have types that are wiped on drop and have no `Debug`. No message
//!   quotes one.
//! - No control character reaches a terminal (`context.rs`), and free text in a suggested command
//!   is quoted. Both use `pi_types::terminal`.
//! - `pi cluster deploy` and `restore` run the program `pi-region`, locally and over `ssh`
//!   (`cluster/machines/pi_region.rs`). Linking its code would put RocksDB and
//!   decryption into the client.

#![warn(unreachable_pub)]

mod args;
mod changes;
mod cluster;
mod commands;
mod complete;
pub mod config;
mod context;
mod credentials;
mod empty;
mod failure;
mod hint;
mod input;
mod integrate;
mod jsonpath;
mod key_output;
pub mod manifest;
mod object;
mod output;
mod payload;
mod print;
mod printer;
mod prompt;
mod release;
mod resources;
mod root;
mod runner;
mod secrets;
mod session;
mod unsupported;
mod user_file;

use std::env::ArgsOs;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::CommandFactory as _;
use pi_sync::{Cluster, KubeClient};

use crate::commands::Command;
use crate::context::Context;
use crate::failure::{EXIT_OK, EXIT_USAGE, Failure};
use crate::hint::CommandLine;
use crate::root::Cli;

/// Runs `pi` with the process's streams and environment.
pub fn main(args: ArgsOs) -> ExitCode {
    // The process will hold keys and payloads. Hardening is best effort: without it, `pi` is no
    // less safe than the user's other programs.
    let _ = pi_runtime::process::harden();
    complete::complete_if_requested();

    let mut cx = Context::process();
    cx.printer.start_thread();
    let code = run(Vec::from_iter(args), &mut cx);
    cx.printer.flush();
    ExitCode::from(code)
}

/// Runs a command line, prints its errors, and returns the exit code.
fn run(args: Vec<OsString>, cx: &mut Context) -> u8 {
    let words = Vec::from_iter(args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()));
    cx.typed = CommandLine::new(&words, &Cli::command()).into();

    let has_controls = words.iter().any(|word| word.contains(pi_types::terminal::is_control));
    let outcome = match root::parse(args.clone()) {
        Ok(cli) => {
            for option in cli.unused {
                cx.warn(&format!("--{option} has no effect on this command"));
            }
            cx.global = cli.global;
            cx.dry_run = cli.dry_run;
            let command = async {
                let outcome = commands::run(cli.command, Cli::command, cx).await;
                // The report of a change must reach its reader, unless the user insists.
                if cx.changes.has_any() {
                    cx.changes.protect(cx.printer.flushed()).await;
                }
                // After `protect`, only the runtime can end the process at a signal.
                cx.printer.flushed().await;
                outcome
            };
            config::check_path(cx)
                .and_then(|()| cli.target.check(cx))
                .and_then(|()| session::block_on(command))
        }
        Err(error) => match root::better_message(&error).or_else(|| root::meant_command(&error, &args)) {
            Some(text) => Err(Failure::usage(text)),
            // clap would repeat an invalid argument unescaped.
            None if has_controls && error.use_stderr() => {
                cx.note(error.to_string().trim_end());
                return EXIT_USAGE;
            }
            None => {
                // clap prints help and version to standard output.
                let _ = error.print();
                return if error.use_stderr() { EXIT_USAGE } else { EXIT_OK };
            }
        },
    };

    let mut output = cx.check_output();
    if cx.changes.has_any() {
        output = output.map_err(|failure| failure.advise("This has not stopped any change"));
    }

    let failures = Vec::from_iter([outcome, output].into_iter().filter_map(Result::err));
    for failure in failures.iter().filter(|failure| !failure.is_silent()) {
        cx.error(None, failure);
    }
    failures.first().map_or(EXIT_OK, |failure| cx.changes.exit_code(failure))
}

/// Runs the command line `pi sync …` against `kubernetes` until it fails, without signals,
/// environment variables or output. `tests/sim` uses it to run the sync in simulated time.
#[doc(hidden)]
pub async fn sync_into(kubernetes: KubeClient, args: Vec<OsString>) -> Result<(), String> {
    let cli = root::parse(args).map_err(|error| error.to_string())?;
    let Command::Sync(args) = &cli.command else { return Err("expected `pi sync`".to_owned()) };

    let mut cx = Context::default();
    cx.global = cli.global;
    let cluster = async { Ok(Cluster::with_client(kubernetes)) };
    commands::sync::sync(args, &cx, cluster).await.map_err(|failure| failure.to_string())
}
