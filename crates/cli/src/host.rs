//! Access to environment variables, standard streams, input files and the clock. Commands receive a
//! [`Host`], so that tests can substitute the environment and streams.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Read, Write};
use std::path::PathBuf;

use pi_types::terminal::{escaped, escaped_lines};
use zeroize::Zeroizing;

use crate::failure::{Failure, Result};
use crate::typed;

/// Maximum size of a password or credential read from stdin or a file. It is far above the payload
/// limit, but keeps a wrong file from exhausting memory.
pub(crate) const SECRET_INPUT_BYTES_MAX: u64 = 64 * 1024;

/// Environment variables, standard streams and the time.
pub(crate) struct Host {
    vars: BTreeMap<String, String>,
    stdin: Box<dyn Read + Send>,
    stdin_is_terminal: bool,
    out: Box<dyn Write + Send>,
    out_is_terminal: bool,
    err: Box<dyn Write + Send>,
    /// The texts that [`Host::warn_once`] has written.
    warned: BTreeSet<String>,
    is_completing: bool,
}

impl Host {
    /// Uses the real process. Skips non-UTF-8 variables, which cannot be valid settings.
    pub(crate) fn process() -> Host {
        Host {
            vars: std::env::vars_os()
                .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
                .collect(),
            stdin: Box::new(std::io::stdin()),
            stdin_is_terminal: std::io::stdin().is_terminal(),
            out: Box::new(std::io::stdout()),
            out_is_terminal: std::io::stdout().is_terminal(),
            err: Box::new(std::io::stderr()),
            warned: BTreeSet::new(),
            is_completing: false,
        }
    }

    /// Discards notes and warnings, which would garble the command line during shell completion.
    pub(crate) fn without_notes(self) -> Host {
        Host { err: Box::new(std::io::sink()), is_completing: true, ..self }
    }

    /// Whether the shell has started this process to complete a word.
    pub(crate) const fn is_completing(&self) -> bool {
        self.is_completing
    }

    /// A host without variables and without a terminal.
    pub(crate) fn with(stdin: Box<dyn Read + Send>, err: Box<dyn Write + Send>) -> Host {
        Host {
            vars: BTreeMap::new(),
            stdin,
            stdin_is_terminal: false,
            out: Box::new(std::io::sink()),
            out_is_terminal: false,
            err,
            warned: BTreeSet::new(),
            is_completing: false,
        }
    }

    /// Returns an environment variable. An empty value counts as unset.
    pub(crate) fn var(&self, name: &str) -> Option<&str> {
        self.vars.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(crate) fn home(&self) -> Option<PathBuf> {
        self.var("HOME").map(PathBuf::from)
    }

    /// Whether stdin is a terminal, so that the user can be prompted.
    pub(crate) fn interactive(&self) -> bool {
        self.stdin_is_terminal
    }

    /// Whether stdout is a terminal, and not a pipe or a file that a program will read.
    pub(crate) fn prints_to_terminal(&self) -> bool {
        self.out_is_terminal
    }

    /// Prompts on the terminal. Returns true for `y` or `yes`.
    pub(crate) fn confirm(&mut self, question: &str) -> bool {
        let _ = write!(self.err, "{} [y/N] ", escaped(question));
        let _ = self.err.flush();
        let mut answer = Vec::new();
        let mut byte = [0];
        // Read byte by byte, so that input after the newline is not consumed.
        while answer.len() < 16 && self.stdin.read(&mut byte).is_ok_and(|count| count == 1) && byte != *b"\n"
        {
            answer.push(byte[0].to_ascii_lowercase());
        }
        matches!(answer.trim_ascii(), b"y" | b"yes")
    }

    /// The time in milliseconds since the Unix epoch. Used only for display.
    pub(crate) fn now_ms(&self) -> i64 {
        jiff::Timestamp::now().as_millisecond()
    }

    /// Reads stdin to the end. Fails if it has more than `bytes_max` bytes.
    pub(crate) fn read_stdin(&mut self, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>> {
        if self.stdin_is_terminal {
            self.note("note: reading from the terminal, so your input is visible. Press Ctrl-D to finish");
        }
        read_bounded(&mut self.stdin, bytes_max, "standard input")
    }

    /// Writes data to standard output: unchanged for a program, and with control characters escaped
    /// for a terminal.
    pub(crate) fn print(&mut self, data: impl AsRef<[u8]>) -> Result {
        let data = data.as_ref();
        let shown = self.out_is_terminal.then(|| {
            // A payload may have been saved on Windows.
            let text = Zeroizing::new(String::from_utf8_lossy(data).replace("\r\n", "\n"));
            Zeroizing::new(escaped_lines(&text).into_owned())
        });
        let data = shown.as_ref().map_or(data, |text| text.as_bytes());
        self.out.write_all(data).and_then(|()| self.out.flush()).map_err(Failure::Output)
    }

    /// Writes text for people to standard output. Control characters are always escaped, because a
    /// pager or a CI log passes them on.
    pub(crate) fn text(&mut self, text: &str) -> Result {
        self.print(escaped_lines(text).as_bytes())
    }

    /// Writes one line of text to standard output.
    pub(crate) fn line(&mut self, line: String) -> Result {
        self.text(&(line + "\n"))
    }

    /// Writes lines of text to standard output.
    pub(crate) fn lines(&mut self, lines: impl Iterator<Item = String>) -> Result {
        self.print(lines.map(|line| escaped(&line).into_owned() + "\n").collect::<String>())
    }

    /// Writes a line to standard error and ignores write errors. Adds this run's connection options
    /// to any `pi` command that the line suggests.
    pub(crate) fn note(&mut self, line: &str) {
        self.show(&typed::with_connection(line));
    }

    /// Like [`Host::note`], but changes no command in the text.
    pub(crate) fn show(&mut self, text: &str) {
        let _ = writeln!(self.err, "{}", escaped_lines(text));
    }

    /// Writes a warning to standard error.
    pub(crate) fn warn(&mut self, text: &str) {
        self.note(&format!("Warning: {text}"));
    }

    /// Writes a warning unless this run has already written it.
    pub(crate) fn warn_once(&mut self, text: &str) {
        if self.warned.insert(text.to_owned()) {
            self.warn(text);
        }
    }
}

/// Reads to the end, and fails after `bytes_max` bytes. `what` names the source in errors.
fn read_bounded(from: &mut dyn Read, bytes_max: u64, what: &str) -> Result<Zeroizing<Vec<u8>>> {
    // Preallocate enough for a credential, because growing leaves unwiped copies in freed memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(16 * 1024));
    from.take(bytes_max + 1).read_to_end(&mut bytes).map_err(unreadable(what))?;
    if bytes.len() as u64 > bytes_max {
        return Err(Failure::local(format!("{what} exceeds the limit of {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Reads a whole file of at most `bytes_max` bytes.
pub(crate) fn read_file(path: &std::path::Path, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>> {
    let shown = path.display().to_string();
    read_bounded(&mut std::fs::File::open(path).map_err(unreadable(&shown))?, bytes_max, &shown)
}

/// Makes the error for a file or stream that cannot be read.
pub(crate) fn unreadable(name: impl std::fmt::Display) -> impl Fn(std::io::Error) -> Failure {
    move |cause| Failure::local(format!("error reading {name}: {}", pi_client::plain(&cause)))
}
