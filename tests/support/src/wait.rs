//! Waits for a condition in the test's own process.

use std::time::Duration;

/// How long a test waits for an event that must happen, however busy the machine is.
pub const HANG_GUARD: Duration = Duration::from_secs(30);

/// Polls a condition until it holds. Panics with `what` after [`HANG_GUARD`].
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(HANG_GUARD, waiting).await.expect(what);
}
