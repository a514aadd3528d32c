//! Prints a command's results and messages. Unlike `println!` and `eprintln!`, nothing here panics
//! if the stream is closed or full, so a command that changes files always finishes its work.
//!
//! Logs are written by [`crate::telemetry`].

use std::fmt::Display;
use std::io::{self, ErrorKind, Write as _};
use std::sync::OnceLock;

/// The first failure of a write to standard output.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Like `println!`, through [`console::print`](crate::console::print).
#[macro_export]
macro_rules! outln {
    ($($format:tt)+) => {
        $crate::console::print(format!($($format)+) + "\n")
    };
}

/// Like `eprintln!`, through [`console::eprint`](crate::console::eprint).
#[macro_export]
macro_rules! errln {
    ($($format:tt)+) => {
        $crate::console::eprint(format!($($format)+) + "\n")
    };
}

/// Writes to standard output. [`crate::server::exit_code`] reports a failure after the work.
pub fn print(text: impl Display) {
    let mut out = io::stdout().lock();
    if let Err(error) = write!(out, "{text}").and_then(|()| out.flush()) {
        _ = FAILURE.set(error);
    }
}

/// Writes to standard error. Ignores a failure, because no stream is left to report it on.
pub fn eprint(text: impl Display) {
    _ = write!(io::stderr(), "{text}");
}

/// Fails if output was lost, such as on a full disk. A closed pipe is no failure: its reader, such
/// as `head`, does not want the rest.
pub(crate) fn check() -> anyhow::Result<()> {
    match FAILURE.get().filter(|error| error.kind() != ErrorKind::BrokenPipe) {
        Some(error) => {
            anyhow::bail!("the command has finished, but cannot write to standard output: {error}")
        }
        None => Ok(()),
    }
}
