//! The steps that the `main` of every server shares.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use pi_types::phrases::error_prefix;

use crate::shutdown::{self, CLOSING_MAX, Shutdown};
use crate::{console, process, telemetry};

/// How long the exit waits for blocking threads. It is part of [`CLOSING_MAX`].
const BLOCKED_MAX: Duration = Duration::from_secs(2);

/// Hardens the process and starts logging. Call it once, before starting any thread.
pub fn prepare(program: &'static str, log: &telemetry::Log) -> anyhow::Result<telemetry::Level> {
    process::harden()?;
    let level = telemetry::init(program, log)?;
    process::warn_if_root();
    process::raise_file_limit();
    Ok(level)
}

/// Runs `serve` on a [new runtime](crate::build), with a token that SIGTERM and SIGINT trigger.
///
/// The process then ends within [`CLOSING_MAX`], unless a [supervisor](crate::tasks::Supervisor)
/// takes more time to drain its tasks.
pub fn run(
    worker_threads: Option<usize>,
    serve: impl AsyncFnOnce(Shutdown) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let runtime = crate::build(worker_threads).context("cannot start the async runtime")?;
    let shutdown = shutdown::on_signals().context("cannot install signal handlers")?;
    shutdown.exit_within(CLOSING_MAX);
    let result = runtime.block_on(serve(shutdown.clone()));

    // After a failed start, the exit needs its time limit too.
    shutdown.trigger();
    runtime.shutdown_timeout(BLOCKED_MAX);
    result
}

/// The exit code for a program's result. Prints an error, with its causes, to stderr.
pub fn exit_code(program: &str, result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result.and_then(|()| console::check()) else { return ExitCode::SUCCESS };
    console::eprint(format!("{}{error:#}\n", error_prefix(program)));
    ExitCode::FAILURE
}
