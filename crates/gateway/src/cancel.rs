//! Keeps a cancelled request within the limits while a node works on it.
//!
//! hyper drops a request's future when the client cancels or disconnects. A node cannot withdraw a
//! change that it has proposed, or a request on a stream that many share. If the drop freed the
//! request's place in the limits, a client that cancels early could have any number of requests at
//! the node. So `server.rs` wraps each request in a `Cancellable`, which lets the current attempt
//! finish in the background. `forward/` records in `Progress` whether an attempt is under way.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

/// The state that a request shares with its [`Cancellable`].
#[derive(Default)]
pub(crate) struct Progress {
    is_at_node: AtomicBool,
    is_cancelled: AtomicBool,
}

impl Progress {
    /// Records that a node may have the request.
    pub(crate) fn mark_sent(&self) {
        self.is_at_node.store(true, Relaxed);
    }

    /// Records that the gateway no longer waits for a node.
    pub(crate) fn end_attempt(&self) {
        self.is_at_node.store(false, Relaxed);
    }

    pub(crate) fn is_at_node(&self) -> bool {
        self.is_at_node.load(Relaxed)
    }

    /// Whether the client has stopped waiting. The request must then not be retried.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }
}

/// A request's future. If it is dropped while a node has the request, it continues as a task.
pub(crate) struct Cancellable<T: Send + 'static> {
    work: Option<BoxFuture<'static, T>>,
    progress: Arc<Progress>,
}

impl<T: Send + 'static> Cancellable<T> {
    pub(crate) fn new<F: Future<Output = T> + Send + 'static>(work: impl FnOnce(Arc<Progress>) -> F) -> Self {
        let progress = Arc::default();
        Self { work: Some(Box::pin(work(Arc::clone(&progress)))), progress }
    }
}

impl<T: Send + 'static> Future for Cancellable<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.work.as_mut().expect("only the drop takes it").as_mut().poll(cx)
    }
}

impl<T: Send + 'static> Drop for Cancellable<T> {
    fn drop(&mut self) {
        if self.progress.is_at_node()
            && let (Some(work), Ok(runtime)) = (self.work.take(), Handle::try_current())
        {
            self.progress.is_cancelled.store(true, Relaxed);
            runtime.spawn(work);
        }
    }
}
