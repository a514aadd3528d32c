//! What a command gets from its process: the global options, environment variables, standard
//! streams, input files and the clock.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use pi_runtime::files::{read_at_most, read_bounded};
use pi_runtime::misplaced::without_keys;
use pi_types::terminal::{escaped, escaped_lines};
use zeroize::Zeroizing;

use crate::args::{DryRun, GlobalArgs};
use crate::changes::Changes;
use crate::failure::{Cause, Failure, Result};
use crate::hint::{Audience, CommandLine, Hint};
use crate::output::labelled;
use crate::printer::{Printer, Stream};

/// Maximum size of a password or credential read from stdin or a file. It is far above the payload
/// limit, but keeps a wrong file from exhausting memory.
pub(crate) const SECRET_INPUT_BYTES_MAX: u64 = 64 * 1024;

/// Maximum size of the answer to a question, which may be a region's name.
const ANSWER_BYTES_MAX: usize = 128;

/// The surroundings of one command. Copies share the streams, so concurrent work can print.
#[derive(Clone, Default)]
pub(crate) struct Context {
    pub global: GlobalArgs,
    /// The `--dry-run` of the command line, in any position.
    pub dry_run: DryRun,
    pub changes: Arc<Changes>,
    pub printer: Arc<Printer>,
    /// The command line as the user typed it, for the commands that messages suggest.
    pub typed: Rc<CommandLine>,
    /// Whether the shell has started this process to complete a word.
    pub is_completing: bool,
    vars: BTreeMap<String, String>,
    streams: Rc<RefCell<Streams>>,
    stdin_is_terminal: bool,
    out_is_terminal: bool,
    err_is_terminal: bool,
    out_is_file: bool,
}

struct Streams {
    stdin: Box<dyn Read>,
    has_read_stdin: bool,
    /// The texts that [`Context::warn_once`] has written.
    warned: BTreeSet<String>,
}

impl Default for Streams {
    fn default() -> Self {
        Self { stdin: Box::new(io::empty()), has_read_stdin: false, warned: BTreeSet::new() }
    }
}

impl Context {
    /// Uses the real process. Skips non-UTF-8 variables, which cannot be valid settings.
    pub(crate) fn process() -> Context {
        Context {
            vars: std::env::vars_os()
                .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
                .collect(),
            stdin_is_terminal: io::stdin().is_terminal(),
            out_is_terminal: io::stdout().is_terminal(),
            err_is_terminal: io::stderr().is_terminal(),
            out_is_file: out_is_file(),
            ..Context::with(
                Box::new(io::stdin()),
                Printer::new(Box::new(io::stdout()), Box::new(io::stderr())),
            )
        }
    }

    /// Discards notes and warnings, which would garble the command line during shell completion.
    pub(crate) fn completing(global: GlobalArgs) -> Context {
        Context {
            global,
            is_completing: true,
            streams: Rc::default(),
            printer: Arc::default(),
            ..Context::process()
        }
    }

    /// A context without variables and without a terminal.
    pub(crate) fn with(stdin: Box<dyn Read>, printer: Printer) -> Context {
        let streams = Rc::new(Streams { stdin, ..Streams::default() }.into());
        let printer = Arc::new(printer);
        Context { streams, changes: Changes::new(Arc::clone(&printer)).into(), printer, ..Context::default() }
    }

    /// A copy that acts in these regions, or in all if the list is empty.
    pub(crate) fn in_regions(&self, region: Vec<String>) -> Context {
        let global = GlobalArgs { all_regions: region.is_empty(), region, ..self.global.clone() };
        Context { global, ..self.clone() }
    }

    /// A copy that acts as if the command line had `--config` with this file.
    pub(crate) fn with_config(&self, path: PathBuf) -> Context {
        let typed = self.typed.with_config(&path.to_string_lossy()).into();
        Context { global: GlobalArgs { config: Some(path), ..self.global.clone() }, typed, ..self.clone() }
    }

    /// A copy that connects only to this gateway.
    pub(crate) fn with_server(&self, address: String) -> Context {
        Context { global: GlobalArgs { server: Some(address), ..self.global.clone() }, ..self.clone() }
    }

    /// Whether the user chose the regions of this run, so that they do not come from the context.
    pub(crate) fn has_chosen_regions(&self) -> bool {
        !self.global.region.is_empty() || self.global.all_regions || self.var("PI_REGION").is_some()
    }

    /// Whether the user listed the regions of this run, with `-r` or `PI_REGION`.
    pub(crate) fn has_listed_regions(&self) -> bool {
        self.has_chosen_regions() && !self.global.all_regions
    }

    /// Whether an environment variable is set to the empty text.
    pub(crate) fn is_empty_var(&self, name: &str) -> bool {
        self.vars.get(name).is_some_and(String::is_empty)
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

    /// Whether stdout is a regular file.
    pub(crate) fn prints_to_file(&self) -> bool {
        self.out_is_file
    }

    /// Prompts on the terminal. Returns true for `y` or `yes`.
    pub(crate) fn confirm(&self, question: &str) -> bool {
        matches!(self.ask(&format!("{question} [y/N]")).as_str(), "y" | "yes")
    }

    /// Prompts on the terminal. Returns the answer in lower case, without spaces around it.
    pub(crate) fn ask(&self, question: &str) -> String {
        self.printer.print(Stream::Err, format!("{} ", escaped(question)).as_bytes());
        self.printer.flush();

        let stdin = &mut self.streams.borrow_mut().stdin;
        let mut answer = Vec::new();
        let mut byte = [0];
        // Read byte by byte, so that input after the newline is not consumed.
        while answer.len() < ANSWER_BYTES_MAX
            && stdin.read(&mut byte).is_ok_and(|count| count == 1)
            && byte != *b"\n"
        {
            answer.push(byte[0].to_ascii_lowercase());
        }
        String::from_utf8_lossy(answer.trim_ascii()).into_owned()
    }

    /// The time in milliseconds since the Unix epoch. Used only for display.
    pub(crate) fn now_ms(&self) -> i64 {
        jiff::Timestamp::now().as_millisecond()
    }

    /// Reads stdin to the end. Fails if it has more than `bytes_max` bytes.
    pub(crate) fn read_stdin(&self, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>> {
        self.streams.borrow_mut().has_read_stdin = true;
        if self.stdin_is_terminal {
            self.note("note: reading from the terminal, so your input is visible. Press Ctrl-D to finish");
        }
        read_bounded(&mut self.streams.borrow_mut().stdin, bytes_max).map_err(unreadable("standard input"))
    }

    pub(crate) fn has_read_stdin(&self) -> bool {
        self.streams.borrow().has_read_stdin
    }

    /// Writes data to standard output: unchanged for a program, and with control characters escaped
    /// for a terminal. A failure stops no work: [`Context::check_output`] reports it later.
    pub(crate) fn print(&self, data: impl AsRef<[u8]>) {
        let data = data.as_ref();
        let shown = self.out_is_terminal.then(|| {
            // A payload may have been saved on Windows.
            let text = Zeroizing::new(String::from_utf8_lossy(data).replace("\r\n", "\n"));
            Zeroizing::new(escaped_lines(&text).into_owned())
        });
        self.printer.print(Stream::Out, shown.as_ref().map_or(data, |text| text.as_bytes()));
    }

    /// The path in an environment variable. Refuses a file's text, which an error would show.
    pub(crate) fn path_var(&self, name: &str) -> Result<Option<PathBuf>> {
        let Some(path) = self.var(name).map(PathBuf::from) else { return Ok(None) };
        pi_runtime::misplaced::check_path(&path).map_err(|why| Failure::local(format!("{name}: {why}")))?;
        Ok(Some(path))
    }

    /// Fails if a write to standard output has failed since the last check. It blocks until the
    /// output is written, so no request may be in flight.
    pub(crate) fn check_output(&self) -> Result {
        self.printer.flush();
        self.printer.take_error().map_or(Ok(()), |cause| Err(Cause::Output(cause).into()))
    }

    /// Waits until the reader has all output, and returns whether standard output still works.
    /// [`Context::check_output`] then has the error.
    pub(crate) async fn await_reader(&self) -> bool {
        self.printer.flushed().await;
        !self.printer.has_failed()
    }

    /// Runs a command that has no end of its own, and ends it when standard output fails.
    pub(crate) async fn while_output_works(&self, work: impl Future<Output = Result>) -> Result {
        tokio::select! {
            biased;
            cause = self.printer.next_error() => Err(Cause::Output(cause).into()),
            outcome = work => outcome,
        }
    }

    /// Writes text for people to standard output. Control characters are always escaped, because a
    /// pager or a CI log passes them on.
    pub(crate) fn text(&self, text: &str) {
        self.print(escaped_lines(text).as_bytes());
    }

    pub(crate) fn line(&self, line: String) {
        self.text(&(line + "\n"));
    }

    pub(crate) fn lines(&self, lines: impl Iterator<Item = String>) {
        self.print(lines.map(|line| escaped(&line).into_owned() + "\n").collect::<String>());
    }

    /// Writes a line to standard error and ignores write errors. Adds this run's connection options
    /// to any `pi` command in backticks.
    pub(crate) fn note(&self, line: &str) {
        self.note_for(Audience::User, line);
    }

    /// Like [`Context::note`], for a line that may pass a command on to an operator.
    pub(crate) fn note_for(&self, audience: Audience, line: &str) {
        self.show(&self.typed.complete_quoted(line, audience));
    }

    /// Writes `error: [LABEL: ]MESSAGE` and the failure's hint to standard error.
    pub(crate) fn error(&self, label: Option<&str>, failure: &Failure) {
        let message = failure.message(self.changes.no_effect());
        let mut message = self.typed.complete_quoted(&message, failure.audience());
        if let Some(Hint { text, command }) = failure.hint() {
            message += &format!("{text}:\n  {}", self.typed.complete(command, Audience::User));
        }
        self.show(&format!("error: {}", labelled(label, &message)));
    }

    /// Like [`Context::note`], but changes no command in the text.
    pub(crate) fn show(&self, text: &str) {
        let line = format!("{}\n", escaped_lines(&without_keys(&self.changes.corrected(text))));
        self.printer.print(Stream::Err, line.as_bytes());
    }

    /// Like [`Context::note`], but only if standard error is a terminal.
    pub(crate) fn note_on_terminal(&self, line: &str) {
        if self.err_is_terminal {
            self.note(line);
        }
    }

    /// If standard error is a terminal, overwrites its last line with a text of the same length.
    pub(crate) fn show_progress(&self, text: &str) {
        if self.err_is_terminal && !text.is_empty() {
            self.printer.print(Stream::Err, format!("{}\r", escaped(text)).as_bytes());
        }
    }

    /// Erases what [`Context::show_progress`] has written.
    pub(crate) fn erase_progress(&self, text: &str) {
        self.show_progress(&" ".repeat(text.len()));
    }

    pub(crate) fn warn(&self, text: &str) {
        self.note(&format!("Warning: {text}"));
    }

    /// Writes a warning unless this run has already written it.
    pub(crate) fn warn_once(&self, text: &str) {
        if self.streams.borrow_mut().warned.insert(text.to_owned()) {
            self.warn(text);
        }
    }
}

fn out_is_file() -> bool {
    let out = io::stdout().as_fd().try_clone_to_owned().map(std::fs::File::from);
    out.and_then(|file| file.metadata()).is_ok_and(|metadata| metadata.is_file())
}

/// Reads a whole file of at most `bytes_max` bytes.
pub(crate) fn read_file(path: &std::path::Path, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>> {
    read_at_most(path, bytes_max).map_err(unreadable(path.display()))
}

/// Reads the file with a password or a payload that `option` names. A script may have passed the
/// password itself, so an error shows the path only if it exists.
pub(crate) fn read_secret_file(option: &str, path: &std::path::Path) -> Result<Zeroizing<Vec<u8>>> {
    if let Err(cause) = path.symlink_metadata() {
        return Err(unreadable(format_args!("the file in {option}"))(cause)
            .advise("The option's value is not shown, because it may be a password instead of a path"));
    }
    read_file(path, SECRET_INPUT_BYTES_MAX)
}

/// Makes the error for a file or stream that cannot be read.
pub(crate) fn unreadable(name: impl std::fmt::Display) -> impl Fn(io::Error) -> Failure {
    move |cause| {
        let text = format!("error reading {name}: {}", pi_client::plain(&cause));
        if cause.kind() == io::ErrorKind::FileTooLarge {
            Cause::TooLarge(text).into()
        } else {
            Failure::local(text)
        }
    }
}
