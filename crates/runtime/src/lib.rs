//! Infrastructure that all binaries share: configuration, process hardening, key files, logging,
//! signals, supervised tasks, backoff, proxy rules, limits on rates and concurrency, atomic
//! replacement of files ([`partial`]), the output of credential programs ([`program`]), and the
//! chain of an error's causes ([`causes`]).
//!
//! The calling crates decide what a setting means, what to retry and what to log.
//!
//! **Invariants:**
//! - Nothing here knows what a setting, a task or an error means.
//! - Only entry points read the environment or signals (`config::load`, `server`,
//!   `telemetry::init`, `shutdown::on_signals`, `reload`, `notify`). Other functions take
//!   arguments.
//! - A panic aborts the process. Only its location is printed, because its message could quote a
//!   secret.

#![warn(unreachable_pub)]

pub mod backoff;
mod bounded;
pub mod causes;
pub mod config;
pub mod console;
mod directory;
pub mod files;
pub mod git;
pub mod host;
pub mod misplaced;
pub mod notify;
pub mod partial;
pub mod permits;
pub mod platform;
pub mod process;
pub mod program;
pub mod proxy;
pub mod random;
pub mod rate;
pub mod reload;
pub mod server;
pub mod shutdown;
pub mod tasks;
pub mod telemetry;
pub mod time;

/// Builds the Tokio runtime of a process.
///
/// `None` uses half of the cores, which leaves some for a server's storage threads. One thread
/// means the current-thread scheduler. That avoids cross-thread wakeups, and saved a fifth of the
/// CPU time that creating a secret costs on small machines.
pub fn build(worker_threads: Option<usize>) -> std::io::Result<tokio::runtime::Runtime> {
    let count = worker_threads
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, |cores| cores.get() / 2));
    match count {
        0 | 1 => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(count).enable_all().build(),
    }
}
