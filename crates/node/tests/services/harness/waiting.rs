//! Waits for conditions, without depending on the machine's speed.

use std::fmt::Debug;
use std::time::Duration;

use pi_proto::status::{Details, decode};
use tonic::Status;

/// Ends a test whose event never comes. It outlasts a request that waits for its whole deadline.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Repeats `get` until its value is wanted, and returns that value.
pub async fn wait_for<T: Debug, F: Future<Output = T>>(
    what: &str,
    mut get: impl FnMut() -> F,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    for _ in 0..1_200 {
        let value = get().await;
        if is_wanted(&value) {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the node did not {what} within 60 s: {:?}", get().await);
}

/// Repeats `attempt` until it succeeds.
pub async fn retry<T: Debug, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    attempt: impl FnMut() -> F,
) -> T {
    wait_for(what, attempt, Result::is_ok).await.unwrap()
}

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
