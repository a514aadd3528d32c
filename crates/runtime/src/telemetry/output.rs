//! Writes log lines, and drops them while their reader has stopped.
//!
//! A write to a full pipe or socket blocks. If journald or a container's log driver hangs, the next
//! log line would therefore stop the thread that serves requests.

use std::io::{self, Write};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// How long a line waits for space. After a dropped line, the next ones do not wait.
const WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 250_000_000 };
/// A pipe that is writable takes this much without blocking.
const CHUNK_BYTES: usize = 4_096;

/// Each `write` takes one whole line.
pub(super) struct Output<W> {
    to: W,
    /// The lines that were dropped after the last one that was written.
    dropped: u64,
}

impl<W: Write + AsFd> Output<W> {
    pub(super) fn new(to: W) -> Self {
        Self { to, dropped: 0 }
    }

    /// Returns `false` if the reader has not made room for all of the line.
    fn try_write(&mut self, line: &[u8]) -> io::Result<bool> {
        let wait = if self.dropped == 0 { WAIT } else { Timespec::default() };
        for chunk in line.chunks(CHUNK_BYTES) {
            if poll(&mut [PollFd::new(&self.to, PollFlags::OUT)], Some(&wait)) == Ok(0) {
                return Ok(false);
            }
            self.to.write_all(chunk)?;
        }
        Ok(true)
    }
}

impl<W: Write + AsFd> Write for Output<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.dropped > 0 {
            // JSON suits both formats of the log.
            let note = format!("{{\"level\":\"WARN\",\"dropped_log_lines\":{}}}\n", self.dropped);
            if self.try_write(note.as_bytes())? {
                self.dropped = 0;
            }
        }
        if self.dropped > 0 || !self.try_write(line)? {
            self.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn lines_are_dropped_and_counted_while_the_pipe_is_full() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut output = Output::new(writer);
        let mut lines = 0;
        while output.dropped < 3 {
            output.write_all(&[b'x'; 100]).unwrap();
            lines += 1;
        }

        reader.read_exact(&mut vec![0; (lines - 3) * 100]).unwrap();
        output.write_all(b"next\n").unwrap();

        let expected = "{\"level\":\"WARN\",\"dropped_log_lines\":3}\nnext\n";
        let mut rest = vec![0; expected.len()];
        reader.read_exact(&mut rest).unwrap();
        assert_eq!(String::from_utf8(rest).unwrap(), expected);
    }
}
