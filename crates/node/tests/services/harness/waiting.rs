//! Waits for conditions, without depending on the machine's speed.

use std::fmt::Debug;
use std::time::Duration;

use pi_proto::status::{Details, decode};
pub use pi_test_support::{retry, wait_for};
use tonic::Status;

/// Ends a test whose event never comes. It outlasts a request that waits for its whole deadline.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Repeats `call` until it is refused with this reason.
pub async fn wait_for_refusal<T: Debug, F: Future<Output = Result<T, Status>>>(
    reason: &str,
    call: impl FnMut() -> F,
) -> Details {
    let has_reason = |status: &Status| decode(status).reason.as_deref() == Some(reason);
    let refused = wait_for(&format!("answer {reason}"), call, |it| it.as_ref().is_err_and(has_reason)).await;
    decode(&refused.unwrap_err())
}

/// Fails if `work` takes more than `ticks` sleeps of 10 ms. The nodes run on the test's runtime, so
/// a busy machine delays the ticks as it delays the nodes.
pub async fn within_ticks<T>(ticks: u32, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    for _ in 0..ticks {
        if let Ok(value) = tokio::time::timeout(Duration::from_millis(10), &mut work).await {
            return value;
        }
    }
    panic!("not done after {ticks} ticks");
}
