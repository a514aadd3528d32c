//! A clock for tests that combine real sockets with short timeouts.

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

thread_local! {
    /// Alive while this thread's runtime ignores pauses. One thread may run several tests in turn.
    static RUNNING: RefCell<Weak<()>> = const { RefCell::new(Weak::new()) };
}

/// Makes tokio's clock follow real time, except while the test's thread does not run. A pause of
/// the machine then cannot use up a short timeout. The runtime must have a single thread.
/// Further calls on the same runtime do nothing.
pub fn ignore_pauses() {
    const STEP_MAX: Duration = Duration::from_millis(10);

    if RUNNING.with_borrow(Weak::strong_count) > 0 {
        return;
    }
    let running = Arc::new(());
    RUNNING.set(Arc::downgrade(&running));

    tokio::time::pause();
    let (tick, mut ticks) = tokio::sync::mpsc::channel(1);
    // While a blocking task runs, tokio does not skip ahead to its next timer.
    tokio::task::spawn_blocking(move || {
        while tick.blocking_send(()).is_ok() {
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    tokio::spawn(async move {
        let _running = running;
        let mut last = Instant::now();
        while ticks.recv().await.is_some() {
            let step = last.elapsed().min(STEP_MAX);
            last = Instant::now();
            tokio::time::advance(step).await;
        }
    });
}
