//! Plumbing without business meaning: configuration sources, hardening of the process, key files,
//! logs, signals, supervised tasks, backoff, and limits on rates and concurrency.
//!
//! Responsible for doing each of these in one way for every binary. What a setting means, what is retried and what is
//! logged is left to the crates that use this one.
//!
//! **Invariant:** only edge functions read the environment or signals (`config::load`, `server`,
//! `telemetry::init`, `shutdown::on_signals`, `reload`, `notify`). Others take them as arguments.

pub mod backoff;
pub mod causes;
pub mod config;
pub mod files;
pub mod notify;
pub mod places;
pub mod process;
pub mod rate;
pub mod reload;
pub mod server;
pub mod shutdown;
pub mod tasks;
pub mod telemetry;
pub mod time;

/// Builds the Tokio runtime of a process.
///
/// `worker_threads` of `Some(1)` gives the current-thread scheduler, which measured best on small machines (no
/// cross-thread wake-ups: a create cost a fifth less CPU); `None` gives half of the machine's cores, at least 1: a server
/// that writes has threads of its own beside the runtime's.
pub fn build(worker_threads: Option<usize>) -> std::io::Result<tokio::runtime::Runtime> {
    let count = worker_threads
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, |cores| cores.get() / 2));
    match count {
        0 | 1 => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(count).enable_all().build(),
    }
}
