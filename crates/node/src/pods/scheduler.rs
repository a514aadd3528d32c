//! Binds waiting pods to machines, and marks or releases the pods of lost and deleted machines.
//!
//! Runs only on the leader. The state machine checks each decision again ([`Placement`]), so a
//! deposed leader or an old view does no harm. The pure function [`plan`] chooses the machine.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pi_state::query::BoundPod;
use pi_state::{CommandKind, Header, MachineMeta, Placement, query};
use pi_types::credential::NodeName;
use pi_types::limits::MACHINES_MAX;
use pi_types::pod::Phase;
use tokio::time::sleep;

use super::PodService;
use super::plan::{Candidate, Decision, plan};
use crate::Result;
use crate::core::{Core, View};

/// How often the scheduler checks for machines that became live or lost.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit on concurrent proposals. It is low, to leave capacity for users' writes.
const PROPOSALS_MAX: usize = 32;
/// Pending pods per query.
const PAGE: usize = 500;
/// Pending pods per round.
const WAITING_MAX: usize = 10_000;

/// The inputs of a round. While they are unchanged, no pods are read.
#[derive(PartialEq)]
struct Inputs {
    revision: u64,
    live: HashSet<NodeName>,
    lost: HashSet<NodeName>,
}

pub(crate) async fn run(machines: Arc<PodService>) -> anyhow::Result<()> {
    let mut changed = machines.core.replica().pods_changed();
    let mut settled = None;
    loop {
        if machines.core.leads() {
            changed.borrow_and_update();
            settled = machines.core.stop_if_fatal(round(&machines, settled).await).unwrap_or_default();
        } else {
            machines.heartbeats.forget();
            settled = None;
        }
        tokio::select! {
            () = sleep(CHECK_EVERY) => {}
            Ok(()) = changed.changed() => {}
        }
    }
}

/// Decides and proposes. Returns its inputs, or `None` if a proposal failed and must be retried.
async fn round(context: &PodService, settled: Option<Inputs>) -> Result<Option<Inputs>> {
    let heartbeats = context.heartbeats();
    let view = context.core.replica().read_stale();
    let machines = query::machines(&*view, None, MACHINES_MAX)?;

    let names = || machines.iter().map(|machine| &machine.name);
    let inputs = Inputs {
        live: names().filter(|name| heartbeats.is_live(name, context.grace)).cloned().collect(),
        lost: names().filter(|name| heartbeats.is_lost(name, context.grace)).cloned().collect(),
        revision: Header::read(&*view)?.revision,
    };

    if settled.as_ref() == Some(&inputs) {
        return Ok(settled);
    }
    let decisions = decide(view, machines, &inputs)?;
    Ok(propose(&context.core, decisions).await.then_some(inputs))
}

fn decide(view: View, machines: Vec<MachineMeta>, inputs: &Inputs) -> Result<Vec<Decision>> {
    let Inputs { live, lost, .. } = inputs;
    let mut waiting: Vec<BoundPod> = Vec::new();
    loop {
        let page = query::unbound_pods(&*view, waiting.last().map(|last| &last.place), PAGE)?;
        let complete = page.len() < PAGE;
        waiting.extend(page);
        if complete || waiting.len() >= WAITING_MAX {
            break;
        }
    }

    // The pods of a deleted machine are released. Those of a lost one are only marked, because its
    // kubelet may return.
    let mut decisions = Vec::new();
    for MachineMeta { name, deleted_ms, .. } in &machines {
        if deleted_ms.is_none() && !lost.contains(name) {
            continue;
        }
        for BoundPod { place, pod } in query::pods_of_machine(&*view, name, None)? {
            let placement = match pod.status.phase {
                _ if deleted_ms.is_some() => Placement::Released(name.clone()),
                Phase::Pending | Phase::Running => Placement::Lost(name.clone()),
                Phase::Succeeded | Phase::Failed | Phase::Unknown => continue,
            };
            decisions.push(Decision { place, uid: pod.uid, placement });
        }
    }

    // Place the pending pods on the remaining machines.
    let mut candidates: Vec<Candidate> = machines
        .into_iter()
        .filter(|machine| machine.deleted_ms.is_none())
        .map(|machine| Candidate { is_live: live.contains(&machine.name), machine })
        .collect();
    decisions.extend(plan(waiting, &mut candidates));
    Ok(decisions)
}

/// Returns whether every decision was applied or rejected. A rejection means that the state has
/// changed, and that change starts another round.
async fn propose(core: &Core, decisions: Vec<Decision>) -> bool {
    let mut rest = decisions.into_iter();
    let mut running = FuturesUnordered::new();
    let mut done = true;
    loop {
        while running.len() < PROPOSALS_MAX {
            let Some(Decision { place, uid, placement }) = rest.next() else { break };
            let namespace = place.namespace;
            let name = place.name;
            let kind = CommandKind::PlacePod { namespace, name, uid, placement };
            running.push(core.propose_as_node(Some(place.tenant), kind, Instant::now() + PROPOSE_TIMEOUT));
        }
        match running.next().await {
            Some(Ok(_)) => {}
            Some(Err(error)) => {
                tracing::debug!(%error, "cannot schedule a pod; retrying");
                done = false;
                // The remaining proposals would fail too. The next round decides them again.
                rest = Vec::new().into_iter();
            }
            None => return done,
        }
    }
}
