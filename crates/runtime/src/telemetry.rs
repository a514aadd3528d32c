//! Sets up logging to stderr, and the panic hook.
//!
//! Payloads and tokens must never be logged. A panic message can quote any value, so the hook logs
//! a panic's location but not its message.

mod output;

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use self::output::Output;
use crate::config::{Problem, Problems};

/// Overrides [`DEFAULT_FILTER`], in the syntax of [`EnvFilter`].
const FILTER_ENV: &str = "PI_LOG";
/// Quiets openraft. It logs internals at `info`, while our crates already log leaders, terms and
/// snapshots. It also warns at every attempt to reach a peer that is down, hundreds of times per
/// second under load, which `pi-transport` logs once.
const DEFAULT_FILTER: &str = "info,openraft=warn,openraft::core::heartbeat=error,openraft::replication=error,\
                                  openraft::engine::handler::replication_handler=error";

/// The section `[log]` of a server's configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The format of log lines.
    pub format: Format,
    /// The log level or filter. SIGHUP applies a change. Default: the environment variable
    /// `PI_LOG`, or "info".
    pub level: Option<String>,
}

impl Log {
    /// Validates the level.
    pub fn check(&self, problems: &mut Problems) {
        let Some(level) = &self.level else { return };
        // The parser would take a misspelt level for a module's name, and log nothing.
        let is_level = |part: &str| !part.is_empty() && part.parse::<LevelFilter>().is_ok();
        let is_known = |part: &str| part.contains('=') || is_level(part);
        if !level.split(',').all(is_known) || self.filter().is_err() {
            let expected = "error, warn, info, debug, trace, or a filter such as `info,pi_raft=debug`";
            problems.push(Problem::found("log.level", level, expected));
        }
    }

    fn filter(&self) -> anyhow::Result<EnvFilter> {
        filter(match self.level.as_deref() {
            // Only our own crates: the libraries would log every frame.
            Some(level @ ("info" | "debug" | "trace")) => Some(format!("{DEFAULT_FILTER},pi_={level}")),
            Some("warn") => Some(DEFAULT_FILTER.replacen("info", "warn", 1)),
            Some(other) => Some(other.to_owned()),
            None => std::env::var(FILTER_ENV).ok(),
        })
    }
}

/// Changes what a running process logs.
pub struct Level(reload::Handle<EnvFilter, Registry>);

impl Level {
    /// Applies the level of a validated section.
    pub fn set(&self, log: &Log) {
        match log.filter() {
            // Fails only if the subscriber is gone, and a global one never is.
            Ok(filter) => _ = self.0.reload(filter),
            Err(error) => tracing::error!(%error, "cannot change the log level"),
        }
    }
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// One readable line per event.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Limits a log line that clients can cause to one per second.
#[derive(Debug, Default)]
pub struct LogThrottle {
    logged_at: Option<Instant>,
    skipped: u64,
}

impl LogThrottle {
    /// If the line may be logged now, returns how many were skipped since the last one.
    pub fn allow(&mut self) -> Option<u64> {
        if self.logged_at.is_some_and(|at| at.elapsed() < Duration::from_secs(1)) {
            self.skipped += 1;
            return None;
        }
        self.logged_at = Some(Instant::now());
        Some(std::mem::take(&mut self.skipped))
    }
}

/// Starts logging to stderr and installs the panic hook. Once per process, first thing in `main`.
pub fn init(service: &'static str, log: &Log) -> anyhow::Result<Level> {
    let (filter, level) = reload::Layer::new(log.filter()?);
    let filtered = Registry::default().with(filter);
    let output = Mutex::new(Output::new(std::io::stderr()));
    let lines = fmt::layer().with_writer(output).with_ansi(has_colours());
    let set = match log.format {
        Format::Text => filtered.with(lines).try_init(),
        Format::Json => filtered.with(lines.json().flatten_event(true)).try_init(),
    };
    set.map_err(|_| anyhow!("logging is already set up in this process"))?;
    install_panic_hook(service);
    tracing::info!(service, version = env!("CARGO_PKG_VERSION"), pid = std::process::id(), "starting");
    Ok(Level(level))
}

/// Whether the log goes to a terminal on which the user accepts colours.
fn has_colours() -> bool {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    std::io::stderr().is_terminal() && variable("NO_COLOR").is_empty() && variable("TERM") != "dumb"
}

fn filter(found: Option<String>) -> anyhow::Result<EnvFilter> {
    let found = found.filter(|filter| !filter.is_empty()).unwrap_or_else(|| DEFAULT_FILTER.to_owned());
    let expected = "expected a filter such as `info` or `warn,pi_raft=debug`";
    EnvFilter::try_new(&found).map_err(|error| anyhow!("{FILTER_ENV}: found `{found}`, {expected}: {error}"))
}

/// Replaces the default hook, which prints the panic's message. Aborts even in builds that unwind,
/// because a node must not keep running after it has lost a task.
fn install_panic_hook(service: &'static str) {
    std::panic::set_hook(Box::new(move |info| {
        let place = info.location().map_or_else(|| "unknown".to_owned(), ToString::to_string);
        let thread = std::thread::current().name().unwrap_or("unnamed").to_owned();
        let backtrace = std::backtrace::Backtrace::capture();
        tracing::error!(service, place, thread, %backtrace, "panic (the message is withheld because it may contain a secret)");
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_does_not_parse_is_quoted_with_the_expected_form() {
        let error = filter(Some("pi_raft=verbose".to_owned())).unwrap_err().to_string();
        assert!(error.contains("PI_LOG: found `pi_raft=verbose`, expected"), "{error}");
        assert!(filter(None).is_ok() && filter(Some(String::new())).is_ok());
    }
}
