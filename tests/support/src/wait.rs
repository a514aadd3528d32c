//! Waits for a condition in the test's own process.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

/// How long a test waits for an event that must happen, however busy the machine is.
pub const HANG_GUARD: Duration = Duration::from_secs(30);
/// How long a test repeats a request. It outlasts an attempt that waits for its whole deadline.
const ATTEMPTS_GUARD: Duration = Duration::from_secs(120);

/// Polls a condition until it holds. Panics with `what` after [`HANG_GUARD`].
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(HANG_GUARD, waiting).await.expect(what);
}

/// Repeats `get` until its value is wanted, and returns that value. Panics with the last value
/// after two minutes.
pub async fn wait_for<T: Debug, F: Future<Output = T>>(
    what: &str,
    mut get: impl FnMut() -> F,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let give_up = Instant::now() + ATTEMPTS_GUARD;
    loop {
        let value = get().await;
        if is_wanted(&value) {
            return value;
        }
        assert!(Instant::now() < give_up, "the node did not {what} within {ATTEMPTS_GUARD:?}: {value:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Repeats `attempt` until it succeeds, within the limit of [`wait_for`].
pub async fn retry<T: Debug, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    attempt: impl FnMut() -> F,
) -> T {
    wait_for(what, attempt, Result::is_ok).await.unwrap()
}
