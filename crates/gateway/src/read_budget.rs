//! Keeps one busy connection from delaying the others.
//!
//! HTTP/2 reads a connection until it is empty, and starts a task for each request. A flood would
//! put a thousand tasks ahead of every step of another client's request. So a connection has a
//! *read budget*: after a fixed number of bytes, it lets the other tasks run. The rest waits in the
//! kernel, and slows its sender.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size of about 25 requests that read a secret, or of 6 that create one.
const BUDGET_BYTES: usize = 2 * 1024;

/// The bytes that a connection may still read before other tasks run.
#[derive(Clone, Default)]
pub(crate) struct ReadBudget(Arc<AtomicUsize>);

impl ReadBudget {
    /// Limits the reads from `stream`. They make progress only within [`ReadBudget::serve`].
    pub(crate) fn limit<S>(&self, stream: S) -> Limited<S> {
        Limited { stream, budget: self.clone() }
    }

    /// Runs the future that reads the limited stream, with a new budget for each poll.
    pub(crate) async fn serve<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| {
            self.0.store(BUDGET_BYTES, Relaxed);
            connection.as_mut().poll(cx)
        })
        .await
    }
}

/// A stream whose reads count against a [`ReadBudget`].
pub(crate) struct Limited<S> {
    stream: S,
    budget: ReadBudget,
}

impl<S: AsyncRead + Unpin> AsyncRead for Limited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let left = self.budget.0.load(Relaxed);
        if left == 0 {
            // Yield: this task runs again after the other tasks that are ready.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let mut part = ReadBuf::new(buf.initialize_unfilled_to(left.min(buf.remaining())));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let read = part.filled().len();
        buf.advance(read);
        self.budget.0.store(left - read, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Limited<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_reads_of_a_busy_connection() {
        let sent: Vec<u8> = (0..10 * BUDGET_BYTES).map(|at| (at % 251) as u8).collect();
        let budget = ReadBudget::default();
        let mut stream = budget.limit(sent.as_slice());
        let mut received = Vec::new();

        let mut polls = 0;
        {
            let reading = pin!(stream.read_to_end(&mut received));
            let mut serving = pin!(budget.serve(reading));
            let counting = poll_fn(|cx| {
                polls += 1;
                serving.as_mut().poll(cx)
            });
            counting.await.unwrap();
        }

        assert_eq!(received, sent);
        assert_eq!(polls, 11, "one for each budget, and one for the end of the stream");
    }
}
