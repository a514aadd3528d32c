//! Chooses where blocking work runs: the log writer, and building or installing snapshots.
//!
//! Production uses threads. A simulation runs everything on one thread, so that a run is
//! reproducible. Every thread that this crate starts must depend on this choice.

use std::io;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::sync::oneshot;

/// Runs a piece of blocking work to its end. See [`Threads::simulate`].
type Executor = fn(Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

static SIMULATED: OnceLock<Executor> = OnceLock::new();

/// Where blocking work runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Threads {
    /// On separate threads.
    #[default]
    Real,
    /// Directly on the caller's runtime, which is deterministic if that has one thread.
    Inline,
}

impl Threads {
    /// Passes all later [`Threads::Inline`] work of this process to `executor`, which can suspend
    /// it while a simulated disk is slow. Only the first call has an effect.
    pub fn simulate(executor: Executor) {
        _ = SIMULATED.set(executor);
    }

    /// Runs `work` to its end without blocking the runtime's workers (unless [`Threads::Inline`]).
    /// Also fails if `work` panics or the runtime is shutting down.
    pub async fn blocking<T, F>(self, work: F) -> io::Result<T>
    where
        T: Send + 'static,
        F: FnOnce() -> io::Result<T> + Send + 'static,
    {
        match self {
            Self::Inline => {
                let Some(executor) = SIMULATED.get() else { return work() };
                let (done, result) = oneshot::channel();
                executor(Box::new(move || _ = done.send(work()))).await;
                result.await.map_err(|_| io::Error::other("a background task did not finish"))?
            }
            Self::Real => match tokio::task::spawn_blocking(work).await {
                Ok(result) => result,
                Err(error) => Err(io::Error::other(format!("a background task did not finish: {error}"))),
            },
        }
    }
}
