//! Asks for a password or a key on the terminal, without echo. `rpassword` reads and edits the
//! line. This file discards the further lines of a paste, which the shell would otherwise run.

use std::fs::File;
use std::io::{self, Read, Write as _};

use pi_types::terminal::escaped;
use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::failure::{Failure, Result};

/// How long the prompt waits for a second line, in tenths of a second.
const SECOND_LINE_WAIT: u8 = 3;
/// The pause that ends a paste of several lines, in tenths of a second. A slow link delivers a
/// paste in pieces.
const PASTE_END_WAIT: u8 = 20;
/// The byte that a terminal sends for Ctrl-C.
const CTRL_C: u8 = 3;

/// Reads one line, and refuses a paste of several. `remedy` is the advice for that error.
pub(crate) fn hidden_line(question: &str, remedy: &str, cx: &Context) -> Result<Zeroizing<String>> {
    cx.printer.flush();
    let line = read(question).map_err(|cause| match cause.kind() {
        io::ErrorKind::Interrupted => Failure::local("interrupted by Ctrl-C").no_effect(),
        _ => Failure::local(format!("cannot prompt on the terminal: {}", pi_client::plain(&cause))),
    })?;
    line.ok_or_else(|| {
        Failure::local("the input has several lines, but the prompt takes only one")
            .no_effect()
            .advise(remedy)
    })
}

/// Returns `None` if the input has several lines.
fn read(question: &str) -> io::Result<Option<Zeroizing<String>>> {
    let terminal = Terminal::without_echo()?;
    let line = terminal.read_line(question);

    if line.as_ref().is_err_and(|cause| cause.kind() == io::ErrorKind::Interrupted) {
        // Restore the terminal's modes before the signal ends the process.
        drop(terminal);
        kill_process(getpid(), Signal::INT)?;
        return line.map(Some);
    }

    let begins_key = line.as_ref().is_ok_and(|line| line.trim() == "{" || line.starts_with("-----BEGIN "));
    if begins_key || terminal.discard_input(SECOND_LINE_WAIT)? {
        while terminal.discard_input(PASTE_END_WAIT)? {}
        return Ok(None);
    }
    line.map(Some)
}

/// The terminal's input, which fails at Ctrl-C. If `rpassword` saw that key, it would end the
/// process while echo is off.
struct UntilCtrlC(File);

impl Read for UntilCtrlC {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        if buffer[..count].contains(&CTRL_C) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        Ok(count)
    }
}

/// The process's terminal. It gets its earlier modes back on drop.
struct Terminal {
    file: File,
    earlier: Termios,
}

impl Terminal {
    /// Opens the terminal and turns off echo. It stays off after the first line, or the rest of a
    /// pasted key would appear on screen.
    fn without_echo() -> io::Result<Self> {
        let file = File::options().read(true).write(true).open("/dev/tty")?;
        let terminal = Self { earlier: tcgetattr(&file)?, file };
        terminal.set_modes(None)?;
        Ok(terminal)
    }

    /// Prints the question, and reads the answer's first line. Fails at Ctrl-C.
    fn read_line(&self, question: &str) -> io::Result<Zeroizing<String>> {
        let mut input = UntilCtrlC(self.file.try_clone()?);
        let config = rpassword::ConfigBuilder::new().input_reader(&mut input).build();
        let line = rpassword::prompt_password_with_config(escaped(question), config).map(Zeroizing::new);

        writeln!(&self.file)?;
        line
    }

    /// Turns off echo and line buffering. A read then ends after `wait` tenths of a second. With
    /// `None`, it waits for input.
    ///
    /// Ctrl-C becomes input, because its signal would end the process with these modes still set.
    /// A shell such as dash would then read the end of its input, and exit.
    fn set_modes(&self, wait: Option<u8>) -> io::Result<()> {
        let mut modes = self.earlier.clone();
        modes.local_modes -= LocalModes::ECHO | LocalModes::ECHONL | LocalModes::ICANON | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = u8::from(wait.is_none());
        modes.special_codes[SpecialCodeIndex::VTIME] = wait.unwrap_or(0);
        Ok(tcsetattr(&self.file, OptionalActions::Now, &modes)?)
    }

    /// Reads and discards input. Returns true as soon as it reads a character that is neither a
    /// space nor a control character. Returns false if the input first pauses for `wait` tenths of
    /// a second. Fails at Ctrl-C.
    fn discard_input(&self, wait: u8) -> io::Result<bool> {
        self.set_modes(Some(wait))?;

        let mut buffer = Zeroizing::new([0; 1024]);
        loop {
            let count = (&self.file).read(&mut *buffer)?;
            if buffer[..count].contains(&self.earlier.special_codes[SpecialCodeIndex::VINTR]) {
                return Err(io::ErrorKind::Interrupted.into());
            }

            let has_text = buffer[..count].iter().any(|byte| *byte != b' ' && !byte.is_ascii_control());
            if has_text || count == 0 {
                return Ok(has_text);
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = tcsetattr(&self.file, OptionalActions::Now, &self.earlier);
    }
}
