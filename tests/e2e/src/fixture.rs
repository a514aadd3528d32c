//! Shares one running fixture, such as a cluster, between concurrent tests.

use std::sync::{Arc, Weak};

use anyhow::{Result, bail};
use tokio::sync::Mutex;

/// A fixture that runs only while a test uses it, because idle servers take CPU time from all other
/// tests. If it fails to start, later tests fail immediately instead of each waiting for it again.
pub struct SharedFixture<T> {
    state: Mutex<State<T>>,
}

enum State<T> {
    /// The reference is dead while no test uses the fixture.
    Usable(Weak<T>),
    /// The error of the start, with its causes.
    Failed(String),
}

impl<T> SharedFixture<T> {
    /// A fixture that has not started yet.
    pub const fn new() -> Self {
        Self { state: Mutex::const_new(State::Usable(Weak::new())) }
    }

    /// The running fixture. `start` is awaited only if none runs.
    ///
    /// # Errors
    /// This start or an earlier one failed.
    pub async fn get(&self, start: impl Future<Output = Result<T>>) -> Result<Arc<T>> {
        let mut state = self.state.lock().await;
        match &*state {
            State::Failed(cause) => bail!("the shared fixture did not start for an earlier test: {cause}"),
            State::Usable(weak) if let Some(running) = weak.upgrade() => return Ok(running),
            State::Usable(_) => {}
        }

        let started = start.await.map(Arc::new);
        *state = match &started {
            Ok(running) => State::Usable(Arc::downgrade(running)),
            Err(error) => State::Failed(format!("{error:#}")),
        };
        started
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[tokio::test]
    async fn tests_share_the_fixture_until_the_last_one_drops_it() {
        let fixture = SharedFixture::new();
        let first = fixture.get(async { Ok("first start") }).await.unwrap();
        let concurrent = fixture.get(async { Ok("second start") }).await.unwrap();
        assert_eq!(*concurrent, "first start");

        drop((first, concurrent));
        assert_eq!(*fixture.get(async { Ok("third start") }).await.unwrap(), "third start");
    }

    #[tokio::test]
    async fn after_a_failed_start_later_tests_fail_without_another_start() {
        let fixture = SharedFixture::new();
        fixture.get(async { Err(anyhow!("no free port").context("no cluster")) }).await.unwrap_err();

        let later = fixture.get(async { Ok("second start") }).await.unwrap_err();
        assert_eq!(
            later.to_string(),
            "the shared fixture did not start for an earlier test: no cluster: no free port"
        );
    }
}
