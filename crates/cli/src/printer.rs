//! Writes standard output and standard error from a thread of their own. `context` prepares the
//! text.
//!
//! A command has one thread for all its requests. If that thread waited for a pager or a paused
//! terminal, the requests' deadlines would pass with their answers unread.
//!
//! **Invariant:** both streams share one queue, so a terminal shows them in the order of printing.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use zeroize::Zeroizing;

/// Printing blocks while more than this waits for its reader. A bulk command would need over a
/// million results for that.
const UNWRITTEN_BYTES_MAX: usize = 128 * 1024 * 1024;

#[derive(Clone, Copy)]
pub(crate) enum Stream {
    Out,
    Err,
}

/// The output streams of one command.
pub(crate) struct Printer {
    out: Mutex<Box<dyn Write + Send>>,
    err: Mutex<Box<dyn Write + Send>>,
    state: Mutex<State>,
    /// Wakes the threads that wait for a change of `state`.
    changed: Condvar,
    /// Wakes the tasks that wait for a write.
    wrote: Notify,
}

#[derive(Default)]
struct State {
    has_thread: bool,
    queue: VecDeque<(Stream, Zeroizing<Vec<u8>>)>,
    /// The bytes in `queue`, and those that are being written.
    unwritten_bytes: usize,
    /// Why standard output has failed. Nothing more is written to it.
    out_error: Option<io::Error>,
}

impl Default for Printer {
    fn default() -> Self {
        Self::new(Box::new(io::sink()), Box::new(io::sink()))
    }
}

impl Printer {
    /// A printer that writes on the caller's thread, until [`Self::start_thread`].
    pub(crate) fn new(out: Box<dyn Write + Send>, err: Box<dyn Write + Send>) -> Self {
        Self {
            out: out.into(),
            err: err.into(),
            state: Mutex::default(),
            changed: Condvar::new(),
            wrote: Notify::new(),
        }
    }

    /// Starts the thread, unless the process may have no further one. The process must then call
    /// [`Self::flush`] before it exits.
    pub(crate) fn start_thread(self: &Arc<Self>) {
        let printer = Arc::clone(self);
        let thread = std::thread::Builder::new().spawn(move || {
            loop {
                printer.changed.wait_while(&mut printer.state.lock(), |state| state.queue.is_empty());
                printer.write_next();
            }
        });
        self.state.lock().has_thread = thread.is_ok();
    }

    pub(crate) fn print(&self, stream: Stream, data: &[u8]) {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.unwritten_bytes > UNWRITTEN_BYTES_MAX);
        state.unwritten_bytes += data.len();
        state.queue.push_back((stream, data.to_vec().into()));
        self.changed.notify_all();

        if !state.has_thread {
            drop(state);
            self.write_next();
        }
    }

    fn write_next(&self) {
        let Some((stream, data)) = self.state.lock().queue.pop_front() else { return };
        let write = |sink: &Mutex<Box<dyn Write + Send>>| {
            let mut sink = sink.lock();
            sink.write_all(&data).and_then(|()| sink.flush())
        };

        match stream {
            Stream::Out if self.has_failed() => {}
            Stream::Out => {
                let error = write(&self.out).err();
                self.state.lock().out_error = error;
            }
            Stream::Err => _ = write(&self.err),
        }

        self.state.lock().unwritten_bytes -= data.len();
        self.changed.notify_all();
        self.wrote.notify_waiters();
    }

    /// Blocks until everything is written. No request may be in flight.
    pub(crate) fn flush(&self) {
        self.changed.wait_while(&mut self.state.lock(), |state| state.unwritten_bytes > 0);
    }

    /// Like [`Self::flush`], but gives up after `time`.
    pub(crate) fn flush_within(&self, time: Duration) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| state.unwritten_bytes > 0, time);
    }

    /// Like [`Self::flush`], but lets other tasks run.
    pub(crate) async fn flushed(&self) {
        self.find(|state| (state.unwritten_bytes == 0).then_some(())).await;
    }

    /// Whether [`Self::take_error`] would return an error.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.lock().out_error.is_some()
    }

    /// Returns the error of standard output, if it has had one since the last call.
    pub(crate) fn take_error(&self) -> Option<io::Error> {
        self.state.lock().out_error.take()
    }

    /// Waits until standard output fails, and takes the error.
    pub(crate) async fn next_error(&self) -> io::Error {
        self.find(|state| state.out_error.take()).await
    }

    /// Calls `look` now and after each write, until it returns a value.
    async fn find<T>(&self, look: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            let wrote = self.wrote.notified();
            if let Some(found) = look(&mut self.state.lock()) {
                return found;
            }
            wrote.await;
        }
    }
}
