//! The result of a child process, and the short programs that prepare a test.

use std::fmt;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Output};

use anyhow::{Context as _, Result, ensure};

/// How a process ended. The names are those of `pi`'s exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Success,
    /// The command failed and changed nothing.
    Error,
    /// The command line is invalid.
    Usage,
    /// Some regions, names or documents succeeded and others failed.
    Partial,
    /// A region has an alarm that is more severe than a warning.
    Alarmed,
    /// A change may or may not have been applied.
    Unknown,
    /// Regions have alarms, but only warnings.
    Warned,
    /// A comparison found differences.
    Differs,
    /// An exit code that has no name.
    Other(i32),
    /// The signal that killed the process.
    Signal(i32),
}

/// The released exit codes. They are not imported from `pi`, so that a change there fails tests.
const CODES: [(i32, Exit); 8] = [
    (0, Exit::Success),
    (1, Exit::Error),
    (2, Exit::Usage),
    (3, Exit::Partial),
    (4, Exit::Alarmed),
    (5, Exit::Unknown),
    (6, Exit::Warned),
    (7, Exit::Differs),
];

impl From<ExitStatus> for Exit {
    fn from(status: ExitStatus) -> Self {
        let Some(code) = status.code() else { return Self::Signal(status.signal().expect("a signal")) };
        CODES.into_iter().find(|(number, _)| *number == code).map_or(Self::Other(code), |(_, name)| name)
    }
}

/// Shows the exit code as a number.
impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signal(signal) => write!(f, "signal {signal}"),
            Self::Other(code) => code.fmt(f),
            named => CODES.iter().find(|(_, name)| name == named).expect("it has a number").0.fmt(f),
        }
    }
}

/// The result of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code.
    pub code: Exit,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl CommandOutput {
    /// Asserts the exit code.
    #[track_caller]
    pub fn exits(&self, code: Exit) -> &Self {
        assert_eq!(self.code, code, "{self:#?}");
        self
    }

    /// Asserts success, and returns standard output.
    #[track_caller]
    pub fn succeeded(&self) -> String {
        self.exits(Exit::Success).out.clone()
    }

    /// Asserts success, and that standard output is exactly `out`.
    #[track_caller]
    pub fn prints(&self, out: &str) -> &Self {
        assert_eq!(self.succeeded(), out, "standard error: {}", self.err);
        self
    }

    /// Asserts the exit code, an empty standard output, and that standard error contains `err`.
    #[track_caller]
    pub fn fails(&self, code: Exit, err: &str) -> &Self {
        assert_eq!(self.exits(code).out, "", "standard error: {}", self.err);
        self.reports(err)
    }

    /// Asserts that standard error contains `err`.
    #[track_caller]
    pub fn reports(&self, err: &str) -> &Self {
        assert!(self.err.contains(err), "expected {err:?} in {self:#?}");
        self
    }

    /// Leaves out `pi`'s notes about slow answers, because they depend on the machine's speed.
    #[must_use]
    pub fn without_waiting_notes(self) -> Self {
        let err = self.err.split_inclusive('\n').filter(|line| !is_waiting_note(line)).collect();
        Self { err, ..self }
    }

    /// Standard output, followed by standard error.
    pub fn printed(self) -> String {
        self.out + &self.err
    }

    /// Parses standard output.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }

    /// The lines of standard output, sorted because regions respond in any order.
    pub fn sorted(&self) -> Vec<&str> {
        let mut lines: Vec<&str> = self.out.lines().collect();
        lines.sort_unstable();
        lines
    }
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
        Self { code: output.status.into(), out: text(output.stdout), err: text(output.stderr) }
    }
}

/// Whether this line is the note that `pi` prints while an answer is slow.
pub fn is_waiting_note(line: &str) -> bool {
    line.starts_with("waiting for ") && line.trim_end().ends_with(" to respond")
}

/// Runs a command that must succeed, and returns its standard output.
pub fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {:?}", command.get_program()))?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
