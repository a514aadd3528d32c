//! One watch for each tenant of `soak`, and the check that it receives each change exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::{Mutex, MutexGuard};
use pi_client::secrets::WatchRequest;
use pi_client::secrets::watch_response::Kind;
use pi_client::{CallOptions, Client, Credential, Watch};
use pi_dev::Cluster;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::target::REGION;

/// A watch is closed and resumed at this interval, so that a leak for each watch would show.
const RESUME_EVERY: Duration = Duration::from_secs(20);
/// How long the last changes may take to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Matches acknowledged changes with delivered ones. Either may come first.
#[derive(Default)]
struct Ledger {
    /// Acknowledgements minus deliveries, by tenant and revision. Matched changes are removed.
    unmatched: BTreeMap<(usize, u64), i64>,
    delivered: u64,
    /// Why watches ended.
    errors: Vec<String>,
}

impl Ledger {
    fn acknowledge(&mut self, tenant: usize, revision: u64) {
        self.add((tenant, revision), 1);
    }

    fn deliver(&mut self, tenant: usize, revision: u64) {
        self.delivered += 1;
        self.add((tenant, revision), -1);
    }

    fn add(&mut self, change: (usize, u64), count: i64) {
        let balance = self.unmatched.remove(&change).unwrap_or_default() + count;
        if balance != 0 {
            self.unmatched.insert(change, balance);
        }
    }

    fn problems(&self) -> Vec<String> {
        let missed = self.unmatched.values().filter(|balance| **balance > 0).count();
        let surplus = self.unmatched.len() - missed;

        let mut problems = self.errors.clone();
        problems.extend((missed > 0).then(|| format!("watches missed {missed} acknowledged changes")));
        problems.extend(
            (surplus > 0).then(|| format!("watches received {surplus} repeated or unacknowledged changes")),
        );
        problems
    }
}

/// The running watches. Dropping this ends them.
pub struct Watches {
    ledger: Arc<Mutex<Ledger>>,
    _tasks: JoinSet<()>,
}

impl Watches {
    /// Returns when each watch has received its tenant's current state.
    pub async fn start(cluster: &Cluster, credentials: &[Credential]) -> Result<Self> {
        let ledger = Arc::new(Mutex::default());
        let mut tasks = JoinSet::new();
        for (tenant, credential) in credentials.iter().enumerate() {
            let client = cluster.client_with(cluster.gateways(), Some(credential.clone()), REGION)?;
            let mut watch = client.watch(WatchRequest::default(), CallOptions::default())?;
            while watch.next().await.context("the watch ended")??.kind() != Kind::Synced {}

            let ledger = Arc::clone(&ledger);
            tasks.spawn(async move {
                let Err(error) = follow(&client, watch, tenant, &ledger).await;
                lock(&ledger).errors.push(format!("a watch failed: {error:#}"));
            });
        }
        Ok(Self { ledger, _tasks: tasks })
    }

    /// Records that the region acknowledged a change.
    pub fn acknowledged(&self, tenant: usize, revision: u64) {
        lock(&self.ledger).acknowledge(tenant, revision);
    }

    /// The number of changes that the watches have received.
    pub fn delivered(&self) -> u64 {
        lock(&self.ledger).delivered
    }

    /// Waits for the last changes, and returns the problems of the whole run.
    pub async fn finish(&self) -> Vec<String> {
        let until = Instant::now() + ARRIVAL_TIMEOUT;
        while !lock(&self.ledger).unmatched.is_empty() && Instant::now() < until {
            sleep(Duration::from_millis(20)).await;
        }
        lock(&self.ledger).problems()
    }
}

async fn follow(
    client: &Client,
    mut watch: Watch,
    tenant: usize,
    ledger: &Mutex<Ledger>,
) -> Result<std::convert::Infallible> {
    loop {
        let resume_at = Instant::now() + RESUME_EVERY;
        while let Ok(event) = timeout_at(resume_at, watch.next()).await {
            let event = event.context("the watch ended")??;
            if matches!(event.kind(), Kind::Created | Kind::Updated | Kind::Deleted) {
                lock(ledger).deliver(tenant, event.revision);
            }
        }
        let request =
            WatchRequest { resume_token: watch.resume_token().to_owned(), ..WatchRequest::default() };
        watch = client.watch(request, CallOptions::default())?;
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_match_in_either_order() {
        let mut ledger = Ledger::default();
        ledger.acknowledge(0, 1);
        ledger.deliver(0, 1);
        ledger.deliver(0, 2);
        ledger.acknowledge(0, 2);
        assert!(ledger.problems().is_empty() && ledger.unmatched.is_empty());
    }

    #[test]
    fn missed_repeated_and_misdirected_changes_are_problems() {
        let mut ledger = Ledger::default();
        ledger.acknowledge(0, 1);
        ledger.deliver(1, 1);
        ledger.acknowledge(0, 2);
        ledger.deliver(0, 2);
        ledger.deliver(0, 2);
        assert_eq!(
            ledger.problems(),
            [
                "watches missed 1 acknowledged changes",
                "watches received 2 repeated or unacknowledged changes"
            ]
        );
    }
}
