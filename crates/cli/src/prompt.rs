//! Asks for a password or a key on the terminal, without echo. `rpassword` reads and edits the
//! line. This file discards the further lines of a paste, which the shell would otherwise run.

use std::fs::File;
use std::io::{self, Read as _};

use pi_types::terminal::escaped;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

use crate::failure::{Failure, Result};

/// How long the prompt waits for a second line, in tenths of a second.
const SECOND_LINE_WAIT: u8 = 3;
/// The pause that ends a paste of several lines, in tenths of a second. A slow link delivers a
/// paste in pieces.
const PASTE_END_WAIT: u8 = 20;

/// Reads one line, and refuses a paste of several. `remedy` is the advice for that error.
pub(crate) fn hidden_line(question: &str, remedy: &str) -> Result<Zeroizing<String>> {
    let line = read(question).map_err(|cause| match cause.kind() {
        io::ErrorKind::Interrupted => Failure::local("interrupted by Ctrl-C. Nothing was changed"),
        _ => Failure::local(format!("cannot prompt on the terminal: {}", pi_client::plain(&cause))),
    })?;
    line.ok_or_else(|| {
        Failure::local(format!(
            "the input has several lines, but the prompt takes only one. Nothing was changed. {remedy}"
        ))
    })
}

/// Returns `None` if the input has several lines.
fn read(question: &str) -> io::Result<Option<Zeroizing<String>>> {
    let terminal = Terminal::without_echo()?;
    let line = rpassword::prompt_password(escaped(question)).map(Zeroizing::new);

    let begins_key = line.as_ref().is_ok_and(|line| line.trim() == "{" || line.starts_with("-----BEGIN "));
    if begins_key || terminal.discard_input(SECOND_LINE_WAIT)? {
        while terminal.discard_input(PASTE_END_WAIT)? {}
        return Ok(None);
    }
    line.map(Some)
}

/// The process's terminal. It gets its earlier modes back on drop.
struct Terminal {
    file: File,
    earlier: Termios,
}

impl Terminal {
    /// Opens the terminal and turns off echo. After the first line, `rpassword` restores the modes
    /// that it found. If echo were on in those, the rest of a pasted key would appear on screen.
    fn without_echo() -> io::Result<Self> {
        let file = File::open("/dev/tty")?;
        let terminal = Self { earlier: tcgetattr(&file)?, file };
        terminal.set_modes(SECOND_LINE_WAIT)?;
        Ok(terminal)
    }

    /// Turns off echo and line buffering. A read then ends after `wait` tenths of a second.
    ///
    /// Ctrl-C becomes input, because its signal would end the process with these modes still set.
    /// A shell such as dash would then read the end of its input, and exit.
    fn set_modes(&self, wait: u8) -> io::Result<()> {
        let mut modes = self.earlier.clone();
        modes.local_modes -= LocalModes::ECHO | LocalModes::ECHONL | LocalModes::ICANON | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 0;
        modes.special_codes[SpecialCodeIndex::VTIME] = wait;
        Ok(tcsetattr(&self.file, OptionalActions::Now, &modes)?)
    }

    /// Reads and discards input. Returns true as soon as it reads a character that is neither a
    /// space nor a control character. Returns false if the input first pauses for `wait` tenths of
    /// a second. Fails at Ctrl-C.
    fn discard_input(&self, wait: u8) -> io::Result<bool> {
        self.set_modes(wait)?;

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
