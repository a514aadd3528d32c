//! A cancellation token for graceful shutdown, and the thread that triggers it at a signal.
//!
//! **Invariant:** that thread waits for no disk and no other thread. It therefore ends the process
//! on time even if the runtime, a destructor or the log hangs.

use std::io;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a server may take to close its files and exit, once it has no more requests to finish.
pub const CLOSING_MAX: Duration = Duration::from_secs(4);
/// The longest wait for a log line, whose file may be on the disk that hangs.
const LOGGING_MAX: Duration = Duration::from_millis(250);

/// Exit code when a second signal cuts the orderly shutdown short: 128 + SIGINT, as shells report
/// it.
const EXIT_SECOND_SIGNAL: i32 = 130;
const EXIT_TIMED_OUT: i32 = 1;

/// A shutdown token. Clones are cheap and share their state. Triggering is permanent.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
    /// The time that is left for the exit. Only the token of [`on_signals`] has one.
    exit_time: Option<watch::Sender<Duration>>,
}

impl Shutdown {
    /// Creates an untriggered token.
    pub fn new() -> Self {
        Self::default()
    }

    /// A token that this one triggers, but not the reverse. For stopping components in stages.
    pub fn child(&self) -> Self {
        Self { token: self.token.child_token(), exit_time: None }
    }

    /// Requests shutdown. Idempotent.
    pub fn trigger(&self) {
        self.token.cancel();
    }

    /// Whether shutdown was requested.
    pub fn is_requested(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Ends the process with exit code 1 if it still runs after `time`, which replaces any earlier
    /// limit. The time begins now, or at the request to shut down if that comes later.
    ///
    /// Has an effect only on the token of [`on_signals`] and its clones.
    pub fn exit_within(&self, time: Duration) {
        if let Some(exit_time) = &self.exit_time {
            exit_time.send_replace(time);
        }
    }

    /// Resolves once shutdown is requested. The future is `'static`, so a server can own it.
    pub fn requested(&self) -> impl Future<Output = ()> + Send + 'static {
        self.token.clone().cancelled_owned()
    }

    /// Runs `work` to its end, or drops it and returns `None` when shutdown is requested.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.token.run_until_cancelled(work).await
    }

    /// Sleeps and returns true, or returns false as soon as shutdown is requested.
    pub async fn sleep(&self, duration: Duration) -> bool {
        self.run(tokio::time::sleep(duration)).await.is_some()
    }
}

/// A token that SIGTERM and SIGINT trigger. A second signal exits immediately with code 130.
pub fn on_signals() -> io::Result<Shutdown> {
    let (exit_time, limit) = watch::channel(Duration::MAX);
    let shutdown = Shutdown { token: CancellationToken::new(), exit_time: Some(exit_time) };

    let (report, installed) = sync_channel(1);
    let shared = shutdown.clone();
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let watched = crate::build(Some(1)).and_then(|runtime| {
            runtime.block_on(async {
                let (terminate, interrupt) =
                    (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
                _ = report.send(Ok(()));
                let code = tokio::select! {
                    () = second_signal(&shared, terminate, interrupt) => EXIT_SECOND_SIGNAL,
                    () = time_is_up(&shared, limit) => EXIT_TIMED_OUT,
                };
                // `std::process::exit` would run RocksDB's destructors, which wait for its threads.
                signal_hook::low_level::exit(code)
            })
        });
        _ = report.send(watched);
    })?;

    installed.recv().map_err(io::Error::other)??;
    Ok(shutdown)
}

/// Triggers `shutdown` at a signal. Returns at a signal that arrives during the shutdown.
async fn second_signal(shutdown: &Shutdown, mut terminate: Signal, mut interrupt: Signal) {
    loop {
        let name = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        if shutdown.is_requested() {
            return log(move || {
                tracing::warn!(signal = name, "received a second signal: exiting immediately")
            });
        }
        log(move || {
            tracing::info!(signal = name, "shutting down");
            crate::notify::report("STOPPING=1");
        });
        shutdown.trigger();
    }
}

/// Returns when the shutdown has exceeded the time of [`Shutdown::exit_within`].
async fn time_is_up(shutdown: &Shutdown, mut limit: watch::Receiver<Duration>) {
    shutdown.requested().await;
    let requested = Instant::now();
    loop {
        let time = *limit.borrow_and_update();
        if !matches!(timeout(time, limit.changed()).await, Ok(Ok(()))) {
            break;
        }
    }

    let seconds = requested.elapsed().as_secs_f64();
    log(move || {
        tracing::error!("the shutdown is stuck after {seconds:.1} s: exiting. Check whether a disk hangs")
    });
}

/// Writes a log line on another thread, and waits for it at most [`LOGGING_MAX`].
fn log(line: impl FnOnce() + Send + 'static) {
    let (written, done) = sync_channel(1);
    _ = thread::Builder::new().spawn(move || {
        line();
        _ = written.send(());
    });
    _ = done.recv_timeout(LOGGING_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clones_share_the_trigger_but_a_child_does_not_trigger_its_parent() {
        let shutdown = Shutdown::new();
        let (clone, child) = (shutdown.clone(), shutdown.child());
        child.trigger();
        assert!(child.is_requested() && !shutdown.is_requested());
        shutdown.trigger();
        clone.requested().await;
        assert!(clone.is_requested());
    }

    #[tokio::test(start_paused = true)]
    async fn the_exit_time_begins_at_the_request_and_can_be_replaced() {
        let (exit_time, limit) = watch::channel(Duration::MAX);
        let shutdown = Shutdown { token: CancellationToken::new(), exit_time: Some(exit_time) };
        let seconds = Duration::from_secs;
        let started = Instant::now();
        let stop = async {
            shutdown.exit_within(seconds(4));
            tokio::time::sleep(seconds(100)).await;
            shutdown.trigger();
            tokio::time::sleep(seconds(3)).await;
            shutdown.exit_within(seconds(20));
            shutdown.child().exit_within(Duration::ZERO);
        };
        tokio::join!(time_is_up(&shutdown, limit), stop);
        assert_eq!(started.elapsed(), seconds(123));
    }

    #[tokio::test]
    async fn a_request_interrupts_a_sleep_and_prevents_later_work() {
        let shutdown = Shutdown::new();
        assert!(shutdown.sleep(Duration::ZERO).await);
        let (slept, ()) =
            tokio::join!(shutdown.sleep(Duration::from_secs(600)), async { shutdown.trigger() });
        assert!(!slept);
        assert_eq!(shutdown.run(async {}).await, None);
    }
}
