//! What can go wrong in a run of `pi`, the exit code of each case and the one place that prints errors.
//! Errors of the service are worded in `pi_client::explain`.

use std::fmt;

use pi_client::explain;
use pi_client::settings::Unusable;

/// Exit code: everything asked for was done.
pub const EXIT_OK: u8 = 0;
/// Exit code: nothing asked for was done.
pub const EXIT_ERROR: u8 = 1;
/// Exit code: the command line is wrong; nothing was tried.
pub const EXIT_USAGE: u8 = 2;
/// Exit code: some of it was done (some regions, names or documents), some was not.
pub const EXIT_PARTIAL: u8 = 3;
/// Exit code: a region has an alarm that is a failure.
pub const EXIT_ALARMED: u8 = 4;
/// Exit code: a change may or may not have been made. The error prints the command that completes it.
pub const EXIT_UNKNOWN: u8 = 5;
/// Exit code: regions have alarms, and all of them are warnings.
pub const EXIT_WARNED: u8 = 6;

/// The result of a command, or of a part of it.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// Why a command, or its part in one region, did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The command line is wrong.
    #[error("{0}")]
    Usage(String),
    /// Something on this side: a file, a helper, the configuration. Cause, value and remedy are in the text.
    #[error("{0}")]
    Local(String),
    /// The service answered with an error, or did not answer.
    #[error("{}", explain::text(source, again.as_deref()))]
    Service {
        source: Box<pi_client::Error>,
        /// The command that completes a change whose outcome is unknown.
        again: Option<String>,
    },
    /// One of several documents failed.
    #[error("{place}: {failure}")]
    At { place: String, failure: Box<Failure> },
    /// Standard output or error could not be written.
    #[error("cannot write the output: {0}")]
    Output(#[source] std::io::Error),
    /// Each failure was printed where it happened; only the exit code is left to give.
    #[error("{} of {} failed", .0.failed, .0.failed + .0.done)]
    Counted(Tally),
    /// The status was shown, and has a failure.
    #[error("a region has a failure")]
    Alarmed,
    /// The status was shown, and has warnings only.
    #[error("a region has a warning")]
    Warned,
}

impl From<pi_client::KeyFileError> for Failure {
    fn from(error: pi_client::KeyFileError) -> Failure {
        Failure::Local(error.to_string())
    }
}

impl From<Unusable> for Failure {
    fn from(unusable: Unusable) -> Failure {
        match unusable {
            Unusable::Given(text) => Failure::Usage(text),
            Unusable::Configured(text) => Failure::Local(text),
        }
    }
}

impl Failure {
    /// A wrong command line.
    pub fn usage(text: impl Into<String>) -> Failure {
        Failure::Usage(text.into())
    }

    /// A failure on this side of the connection.
    pub fn local(text: impl Into<String>) -> Failure {
        Failure::Local(text.into())
    }

    /// True when what was asked for may be done all the same: nobody can tell.
    pub fn may_have_happened(&self) -> bool {
        match self {
            Failure::Service { source, .. } => matches!(**source, pi_client::Error::Unknown { .. }),
            Failure::At { failure, .. } => failure.may_have_happened(),
            _ => false,
        }
    }

    /// True when the same request may succeed later: nobody could decide it, or its outcome is unknown.
    pub fn retryable(&self) -> bool {
        matches!(self, Failure::Service { source, .. } if source.retryable())
    }

    /// Whether the service refused with this reason of [`pi_client::reason`].
    pub fn is(&self, reason: &str) -> bool {
        matches!(self, Failure::Service { source, .. } if source.reason() == Some(reason))
    }

    /// The exit code of a run that ended with this.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::Usage(_) => EXIT_USAGE,
            Failure::Counted(Tally { unknown: 1.., .. }) => EXIT_UNKNOWN,
            _ if self.may_have_happened() => EXIT_UNKNOWN,
            Failure::Local(_) | Failure::Service { .. } | Failure::At { .. } | Failure::Output(_) => {
                EXIT_ERROR
            }
            Failure::Counted(Tally { done: 0, .. }) => EXIT_ERROR,
            Failure::Counted(_) => EXIT_PARTIAL,
            Failure::Alarmed => EXIT_ALARMED,
            Failure::Warned => EXIT_WARNED,
        }
    }

    /// True when nothing more is to be printed: it was printed already, or the reader of our output went away.
    pub fn silent(&self) -> bool {
        match self {
            Failure::Counted(_) | Failure::Alarmed | Failure::Warned => true,
            Failure::Output(cause) => cause.kind() == std::io::ErrorKind::BrokenPipe,
            Failure::Usage(_) | Failure::Local(_) | Failure::Service { .. } | Failure::At { .. } => false,
        }
    }
}

impl From<pi_client::Error> for Failure {
    fn from(source: pi_client::Error) -> Failure {
        Failure::Service { source: Box::new(source), again: None }
    }
}

/// How many parts of a command were done and how many failed.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    pub done: usize,
    /// Parts failed (and printed).
    pub failed: usize,
    /// Those of them whose outcome is unknown.
    pub unknown: usize,
}

impl Tally {
    /// The outcome of the whole. The exit code is 5 when an outcome is unknown, 1 when all parts failed, and 3 when
    /// some did.
    pub fn outcome(self) -> Result {
        if self.failed == 0 { Ok(()) } else { Err(Failure::Counted(self)) }
    }
}

/// The text of one error line: `error: …`, with the region it came from when several were asked.
pub fn error_line(region: Option<&str>, failure: &dyn fmt::Display) -> String {
    match region {
        Some(region) => format!("error: {region}: {failure}"),
        None => format!("error: {failure}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_tell_nothing_done_from_partly_done_and_from_unknown() {
        assert!(Tally { done: 2, ..Tally::default() }.outcome().is_ok());
        let code = |done, failed, unknown| {
            Tally { done, failed, unknown }.outcome().expect_err("it failed").exit_code()
        };
        assert_eq!(code(1, 1, 0), EXIT_PARTIAL);
        assert_eq!(code(0, 2, 0), EXIT_ERROR);
        assert_eq!(code(1, 2, 1), EXIT_UNKNOWN);
        assert_eq!(Failure::usage("x").exit_code(), EXIT_USAGE);
        assert_eq!(Failure::local("x").exit_code(), EXIT_ERROR);
    }
}
