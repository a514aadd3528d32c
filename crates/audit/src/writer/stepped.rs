//! A writer without a thread, for the simulation, which decides when each batch is written.

use std::io;
use std::sync::atomic::Ordering;

use super::thread::{Writer, take};
use super::{Audit, Handle, Origin, Queue};
use crate::files::Sink;
use crate::options::Options;

/// The writer of a trail that [`Audit::start_stepped`] started.
pub struct Stepper<S> {
    writer: Writer<S>,
    items: Queue,
}

impl Audit {
    /// Like [`Audit::start_on`], but the caller runs the writer: after each call of `wake`, and
    /// periodically for the records that no caller waits for.
    pub fn start_stepped<S: Sink>(
        sink: S,
        options: Options,
        origin: Origin,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<(Self, Stepper<S>)> {
        let (handle, writer, items) = Handle::open(sink, options, origin)?;
        writer.shared.lingering.store(true, Ordering::Relaxed);
        Ok((Self::new(handle, Box::new(wake)), Stepper { writer, items }))
    }
}

impl<S: Sink> Stepper<S> {
    /// Writes the queued records as one batch. Returns `None` when the trail has stopped.
    pub fn step(mut self) -> Option<Self> {
        let mut batch = Vec::new();
        let stopped = self.items.try_recv().ok().and_then(|first| take(first, &mut batch, &self.items));
        self.writer.write(&mut batch);

        let Some(stopped) = stopped else {
            self.writer.maintain();
            return Some(self);
        };
        self.writer.end();
        _ = stopped.send(());
        None
    }
}
