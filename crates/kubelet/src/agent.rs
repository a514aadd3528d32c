//! The main loop: passes events to the planner (`plan.rs`), and starts a task for each action.
//!
//! The result of a task is the planner's next input. The work itself is in `worker.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pi_runtime::time::{millis, now_ms};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::{Instant, sleep_until};

use crate::context::Context;
use crate::metrics::Metrics;
use crate::plan::{Action, Input, Planner, PodKey};
use crate::pull::{Puller, Secret};
use crate::worker::Worker;

/// Capacity of the queue of [`Input::Began`]. Pulls wait while it is full.
const BEGUN_MAX: usize = 64;
/// Minimum interval between updates of the pod gauges, because counting visits every pod.
const COUNT_AFTER: Duration = Duration::from_secs(1);

type Running = BTreeMap<(PodKey, Option<usize>), AbortHandle>;

pub(crate) struct Agent {
    planner: Planner,
    worker: Arc<Worker>,
    metrics: Arc<Metrics>,
    /// Until when the kubelet may pull and report. Each answered heartbeat extends it.
    lease: watch::Receiver<Option<Instant>>,
    /// A fetch returns its payload beside the input, because the planner holds no payloads.
    tasks: JoinSet<(Input, Option<Secret>)>,
    /// The tasks that [`Action::Abandon`] ends: pulls by container, and the report under `None`.
    running: Running,
    begun: mpsc::Receiver<Input>,
    /// When the pod gauges are updated next. `None` if nothing has happened since the last update.
    count_at: Option<Instant>,
    /// The planner's time is the system time at the start plus the monotonic time since then, so
    /// that setting the clock stops no timer.
    started: Instant,
    started_ms: u64,
}

impl Agent {
    pub(crate) fn new(
        context: Arc<Context>,
        planner: Planner,
        puller: Puller,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (begins, begun) = mpsc::channel(BEGUN_MAX);
        Self {
            planner,
            lease: context.lease.subscribe(),
            worker: Arc::new(Worker::new(context, puller, begins)),
            metrics,
            tasks: JoinSet::new(),
            running: BTreeMap::new(),
            begun,
            count_at: None,
            started: Instant::now(),
            started_ms: now_ms().unsigned_abs(),
        }
    }

    /// Returns only if a task panics.
    pub(crate) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) -> anyhow::Result<()> {
        loop {
            // One millisecond later, because the planner's time is rounded down.
            let after_ms = self.planner.due_ms().map(|due_ms| due_ms.saturating_sub(self.started_ms) + 1);
            let due = after_ms.and_then(|ms| self.started.checked_add(Duration::from_millis(ms)));
            let tick_at = due.into_iter().chain(self.lease_end()).min();
            tokio::select! {
                Some(input) = inputs.recv() => self.step(input, None),
                Some(done) = self.tasks.join_next_with_id() => match done {
                    Ok((task, (input, secret))) => {
                        // The planner must see the beginning of a pull before its end.
                        while let Ok(began) = self.begun.try_recv() {
                            self.step(began, None);
                        }
                        if finish(&mut self.running, task, &input) {
                            self.step(input, secret);
                        }
                    }
                    Err(error) if error.is_cancelled() => {}
                    Err(error) => return Err(error.into()),
                },
                Some(began) = self.begun.recv() => self.step(began, None),
                Ok(()) = self.lease.changed() => self.step(Input::Tick, None),
                () = wait_until(tick_at) => self.step(Input::Tick, None),
                () = wait_until(self.count_at) => {
                    let (pods, waiting) = self.planner.counts();
                    self.metrics.pods.set(pods as i64);
                    self.metrics.pods_waiting.set(waiting as i64);
                    self.count_at = None;
                }
            }
        }
    }

    /// The end of the lease, if it is valid now.
    fn lease_end(&self) -> Option<Instant> {
        self.lease.borrow().filter(|end| Instant::now() < *end)
    }

    fn step(&mut self, input: Input, fetched: Option<Secret>) {
        match &input {
            Input::Synced => _ = self.metrics.watching.set(1),
            Input::Broken => _ = self.metrics.watching.set(0),
            Input::Pulled(_, _, result) => self.metrics.pulled(result),
            _ => {}
        }
        self.count_at.get_or_insert(Instant::now() + COUNT_AFTER);

        // The planner gets the lease's state before every input, so it never uses an expired one.
        let may_act = self.lease_end().is_some();
        let was_acting = self.metrics.acting.set(may_act.into()) == 1;
        if may_act && !was_acting {
            let (pods, waiting) = self.planner.counts();
            tracing::info!(
                pods,
                waiting,
                "starting image pulls and pod status reports: the region acknowledged a heartbeat"
            );
        } else if was_acting && !may_act {
            let (pods, _) = self.planner.counts();
            tracing::warn!(
                pods,
                "pausing image pulls and pod status reports, because the region did not acknowledge this \
                 pi-kubelet's heartbeats in time"
            );
        }

        let now_ms = self.started_ms.saturating_add(millis(self.started.elapsed()));
        let mut actions = self.planner.step(now_ms, Input::Acting(may_act));
        actions.extend(self.planner.step(now_ms, input));

        // A fetched payload stays in memory only if the planner still wants that version.
        if let Some(secret) = fetched.filter(|secret| self.planner.holds(&secret.key, secret.version)) {
            self.worker.secrets().insert(secret.key.clone(), Arc::new(secret));
        }
        actions.into_iter().for_each(|action| self.start(action));
    }

    fn start(&mut self, action: Action) {
        let worker = Arc::clone(&self.worker);
        match action {
            Action::Fetch(key, number, pod) => {
                self.tasks.spawn(async move {
                    match worker.fetch(&key, pod).await {
                        Ok(secret) => (Input::Fetched(key, number, Ok(secret.version)), Some(secret)),
                        Err(cause) => (Input::Fetched(key, number, Err(cause)), None),
                    }
                });
            }
            Action::Forget(key) => _ = worker.secrets().remove(&key),
            Action::Check(pull, image_id) => {
                self.tasks.spawn(async move { (worker.check(pull, image_id).await, None) });
            }
            Action::Pull(pull) => {
                let pod = pull.pod.clone();
                let at = pull.container;
                let task =
                    async move { (Input::Pulled(pull.pod.clone(), at, worker.pull(pull).await), None) };
                self.running.insert((pod, Some(at)), self.tasks.spawn(task));
            }
            Action::Report(report) => {
                let key = (report.pod.clone(), None);
                self.running
                    .insert(key, self.tasks.spawn(async move { (worker.report(report).await, None) }));
            }
            Action::Abandon(pod) => {
                let of_pod = (pod.clone(), None)..=(pod, Some(usize::MAX));
                self.running.extract_if(of_pod, |_, _| true).for_each(|(_, task)| task.abort());
            }
        }
    }
}

/// Removes a finished task from `running`. Returns false if the task was abandoned: aborting does
/// not discard a ready result, and the planner would take it for that of a later pull or report.
fn finish(running: &mut Running, task: Id, result: &Input) -> bool {
    let key = match result {
        Input::Pulled(pod, container, _) => (pod.clone(), Some(*container)),
        Input::Reported(pod, _) => (pod.clone(), None),
        _ => return true,
    };
    running.get(&key).is_some_and(|handle| handle.id() == task) && running.remove(&key).is_some()
}

/// Sleeps until `time`, or forever if there is none.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::PullFailure;

    #[tokio::test]
    async fn the_result_of_an_abandoned_task_is_discarded() {
        let pod = PodKey { tenant: "acme".parse().unwrap(), uid: pi_types::Uid::from_bytes([1; 16]) };
        let pulled = Input::Pulled(pod.clone(), 1, Err(PullFailure::new("failed")));
        for (container, result) in [(None, Input::Reported(pod.clone(), Ok(()))), (Some(1), pulled)] {
            let (abandoned, successor) = (tokio::spawn(async {}), tokio::spawn(async {}));
            let mut running = Running::from([((pod.clone(), container), successor.abort_handle())]);
            assert!(!finish(&mut running, abandoned.id(), &result));
            assert!(finish(&mut running, successor.id(), &result));
            assert!(running.is_empty());
        }
    }
}
