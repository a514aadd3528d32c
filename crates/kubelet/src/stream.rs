//! Watches the pods that are bound to this machine, and the secrets that they name.
//!
//! The watch is restarted every `secrets.resync_ms`, which lists everything again. That is the
//! periodic retry for all pods, in one request.

use std::sync::Arc;
use std::time::Duration;

use pi_client::{CallOptions, nodes};
use pi_runtime::backoff::Backoff;
use pi_runtime::random;
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, sleep_until};

use crate::context::{Context, is_new_error};
use crate::plan::Input;
use crate::wire;

/// The Raft group from which the planner has its pods and secrets. Empty until a node names one.
#[derive(Default)]
struct Group(String);

impl Group {
    /// Takes the id in a message of the watch, and returns whether it is that of another group.
    fn changes_to(&mut self, id: &str) -> bool {
        if id.is_empty() {
            return false;
        }
        let before = std::mem::replace(&mut self.0, id.to_owned());
        !before.is_empty() && before != id
    }
}

/// Passes the watch's events to the planner forever. A failed send means that the kubelet stops.
pub(crate) async fn run(context: Arc<Context>, inputs: Sender<Input>) -> anyhow::Result<()> {
    let mut lease = context.lease.subscribe();
    let mut delays = Backoff::default().iter(random::generator());
    let mut last_error = None;
    let mut group = Group::default();
    loop {
        lease.wait_for(Option::is_some).await?;
        let is_resync = tokio::select! {
            is_resync = watch(&context, &inputs, &mut group, &mut last_error) => is_resync,
            () = async { drop(lease.wait_for(Option::is_none).await) } => {
                // The lease is `None`: another kubelet has taken over the machine.
                forget_all(&inputs).await;
                false
            }
        };
        if is_resync { delays.reset() } else { sleep(delays.next_delay()).await }
    }
}

/// Gives the planner an empty listing, so that it drops all pods and secrets.
async fn forget_all(inputs: &Sender<Input>) {
    for input in [Input::Begin, Input::Synced, Input::Broken] {
        let _ = inputs.send(input).await;
    }
}

/// Follows one watch. Returns true when a resync is due, and false when the watch has ended.
async fn watch(
    context: &Context,
    inputs: &Sender<Input>,
    group: &mut Group,
    last_error: &mut Option<String>,
) -> bool {
    let node_name = context.config.node_name.to_string();
    let instance = context.instance.id.to_string();
    let request = nodes::WatchRequest { region: String::new(), node_name, instance };
    let mut stream = match context.client.watch_machine(request, CallOptions::default()) {
        Ok(stream) => stream,
        Err(error) => {
            tracing::error!(%error, "cannot start the pod watch");
            return false;
        }
    };

    // With jitter, so that kubelets that started together do not resync together.
    let interval = Duration::from_millis(context.config.secrets.resync_ms);
    let resync_at = Instant::now() + interval.mul_f64(rand::random_range(0.75..1.0));

    let mut synced = false;
    loop {
        let next = tokio::select! {
            next = stream.next() => next,
            () = sleep_until(resync_at), if synced => return true,
        };
        let input = match next {
            Some(Ok(response)) => {
                // In another group, the same uid and generation can stand for another payload.
                if group.changes_to(&response.group_id) {
                    tracing::info!("the region was restored or recovered; fetching all secrets again");
                    forget_all(inputs).await;
                }
                wire::input(response)
            }
            Some(Err(error)) => {
                if is_new_error(last_error, &error) {
                    tracing::warn!(%error, "the pod watch was interrupted; reconnecting");
                }
                Some(Input::Broken)
            }
            None => {
                let _ = inputs.send(Input::Broken).await;
                return false;
            }
        };

        let Some(input) = input else { continue };
        if matches!(input, Input::Synced) {
            synced = true;
            if last_error.take().is_some() {
                tracing::info!("the pod watch has reconnected");
            }
        }
        let _ = inputs.send(input).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_group_id_is_no_change_and_hides_none() {
        let mut group = Group::default();
        let changes = ["", "a", "", "a", "", "b", "b", "a"].map(|id| group.changes_to(id));
        assert_eq!(changes, [false, false, false, false, false, true, false, true]);
    }
}
