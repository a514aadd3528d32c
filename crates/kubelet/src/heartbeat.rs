//! Registers the machine, sends heartbeats, and renews the kubelet's lease.
//!
//! The lease is the time in which the kubelet may pull and report: three quarters of the region's
//! heartbeat timeout (`grace`), counted from the sending of the last answered heartbeat. So the
//! kubelet stops before the region considers the machine lost, or accepts another kubelet for it.

use std::sync::Arc;
use std::time::Duration;

use pi_client::{CallOptions, Error, nodes, reason};
use pi_runtime::backoff::Backoff;
use pi_runtime::random;
use tokio::time::{Instant, sleep, sleep_until};

use crate::context::{Context, is_new_error};

/// Bounds of a heartbeat's deadline.
const CALL_MIN: Duration = Duration::from_secs(1);
const CALL_MAX: Duration = Duration::from_secs(10);
/// Delays between attempts to register. Short, so that a successor soon replaces a stopped kubelet.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Registers and sends heartbeats, and starts over if the region rejects this run. Never returns.
pub(crate) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let Context { config, client, instance, .. } = &*context;
    let mut delays = Backoff::new(RETRY_MIN, RETRY_MAX, 2.0, 0.5)?.iter(random::generator());
    let mut last_error = None;
    loop {
        let request = nodes::RegisterRequest {
            region: String::new(),
            node_name: config.node_name.to_string(),
            labels: config.labels.clone(),
            pods_max: config.pods_max,
            instance: instance.id.to_string(),
            ended: instance.ended().iter().map(ToString::to_string).collect(),
            place: instance.place.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        match client.register_machine(request, CallOptions::default()).await {
            Ok(answer) => {
                last_error = None;
                delays.reset();
                tracing::info!(node_name = %config.node_name, "registered this machine in the region");
                if let Err(error) = instance.registered() {
                    tracing::warn!(%error, "cannot write the lock file");
                }
                let interval = Duration::from_millis(answer.heartbeat_ms.max(1).into());
                send_heartbeats(&context, interval, &mut last_error).await;
            }
            Err(error) => {
                failed(&context, &error, &mut last_error);
                sleep(delays.next_delay()).await;
            }
        }
    }
}

/// Returns when the region does not know the machine, or another kubelet acts for it.
async fn send_heartbeats(context: &Context, mut interval: Duration, last_error: &mut Option<String>) {
    let node_name = context.config.node_name.to_string();
    let instance = context.instance.id.to_string();
    let request = nodes::HeartbeatRequest { region: String::new(), node_name, instance };
    loop {
        let sent = Instant::now();
        let deadline = Some(interval.clamp(CALL_MIN, CALL_MAX));
        match context.client.heartbeat(request.clone(), CallOptions { deadline, ..Default::default() }).await
        {
            Ok(answer) => {
                interval = Duration::from_millis(answer.heartbeat_ms.max(1).into());
                let grace = Duration::from_millis(answer.grace_ms.into());
                context.lease.send_replace(Some(sent + grace * 3 / 4));
                if last_error.take().is_some() {
                    tracing::info!("the region is reachable again");
                }
            }
            Err(error) => match error.reason() {
                Some(reason::MACHINE_NOT_FOUND) => return,
                Some(reason::MACHINE_TAKEN) => return failed(context, &error, last_error),
                _ => failed(context, &error, last_error),
            },
        }
        sleep_until(sent + interval).await;
    }
}

/// Logs a failed call, and ends the lease if another kubelet acts for the machine.
fn failed(context: &Context, error: &Error, last_error: &mut Option<String>) {
    if error.reason() == Some(reason::MACHINE_TAKEN) {
        context.lease.send_replace(None);
    }
    if is_new_error(last_error, error) {
        tracing::warn!(%error, "the region did not acknowledge this pi-kubelet's heartbeat");
        if error.reason() == Some(reason::UNAUTHENTICATED) {
            tracing::warn!(
                credential = %context.config.credential.display(),
                "this pi-kubelet's credential was rejected. Ask an operator to check it with `pi credential \
                 list` and to replace the credential file"
            );
        }
    }
}
