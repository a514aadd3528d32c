//! Binds pending pods to machines, and handles those of deleted and *lost* (timed-out) machines.
//!
//! Runs only on the leader. The state machine checks each decision again ([`Placement`]), so a
//! deposed leader or an old view does no harm. The pure function [`plan`] chooses the machine.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use pi_state::query::BoundPod;
use pi_state::{CommandKind, Header, MachineMeta, Placement, query};
use pi_types::credential::NodeName;
use pi_types::limits::MACHINES_MAX;
use pi_types::pod::Phase;
use tokio::sync::watch;

use super::PodService;
use super::plan::{Candidate, Decision, plan};
use crate::Result;
use crate::core::duty::{Duty, Next};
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
    /// The machines that have sent a heartbeat within the timeout (`grace`).
    live: HashSet<NodeName>,
    lost: HashSet<NodeName>,
}

pub(crate) struct Scheduler {
    service: Arc<PodService>,
    pods: watch::Receiver<u64>,
    /// The inputs of the last round, if it succeeded.
    settled: Option<Inputs>,
}

impl Scheduler {
    pub(crate) fn new(service: Arc<PodService>) -> Self {
        Self { pods: service.core.replica().pods_changed(), service, settled: None }
    }
}

impl Duty for Scheduler {
    const PURPOSE: &str = "schedule pods";

    fn period(&self) -> Duration {
        CHECK_EVERY
    }

    async fn changed(&mut self) {
        _ = self.pods.changed().await;
    }

    async fn lead(&mut self) -> Result<Next> {
        self.settled = Some(round(&self.service, self.settled.take()).await?);
        Ok(Next::Period)
    }

    fn follow(&mut self) -> Result<Next> {
        self.service.heartbeats.forget();
        self.settled = None;
        Ok(Next::Period)
    }
}

/// Decides and proposes. Returns its inputs.
async fn round(context: &PodService, settled: Option<Inputs>) -> Result<Inputs> {
    let heartbeats = context.heartbeats();
    let view = context.core.replica().read_stale();
    let machines = query::machines(&*view, None, MACHINES_MAX)?;

    let names = || machines.iter().map(|machine| &machine.name);
    let inputs = Inputs {
        live: names().filter(|name| heartbeats.is_live(name, context.grace)).cloned().collect(),
        lost: names().filter(|name| heartbeats.is_lost(name, context.grace)).cloned().collect(),
        revision: Header::read(&*view)?.revision,
    };

    if settled.as_ref() != Some(&inputs) {
        propose(&context.core, decide(view, machines, &inputs)?).await?;
    }
    Ok(inputs)
}

fn decide(view: View, machines: Vec<MachineMeta>, inputs: &Inputs) -> Result<Vec<Decision>> {
    let Inputs { live, lost, .. } = inputs;
    let mut waiting: Vec<BoundPod> = Vec::new();
    loop {
        let page = query::unbound_pods(&*view, waiting.last().map(|last| &last.path), PAGE)?;
        let complete = page.len() < PAGE;
        waiting.extend(page);
        if complete || waiting.len() >= WAITING_MAX {
            break;
        }
    }

    // The pods of a deleted machine are released, to be scheduled again. Those of a lost one are
    // only marked as unknown, because its kubelet may return.
    let mut decisions = Vec::new();
    for MachineMeta { name, deleted_ms, .. } in &machines {
        if deleted_ms.is_none() && !lost.contains(name) {
            continue;
        }
        for BoundPod { path, pod } in query::pods_of_machine(&*view, name, None)? {
            let placement = match pod.status.phase {
                _ if deleted_ms.is_some() => Placement::Released(name.clone()),
                Phase::Pending | Phase::Running => Placement::Lost(name.clone()),
                Phase::Succeeded | Phase::Failed | Phase::Unknown => continue,
            };
            decisions.push(Decision { path, uid: pod.uid, placement });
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

/// Succeeds if every decision was applied or rejected. A rejection means that the state has
/// changed, and that change starts another round.
async fn propose(core: &Core, decisions: Vec<Decision>) -> Result<()> {
    let proposals = futures::stream::iter(decisions).map(|Decision { path, uid, placement }| {
        let kind = CommandKind::PlacePod { namespace: path.namespace, name: path.name, uid, placement };
        core.propose_as_node(Some(path.tenant), kind, Instant::now() + PROPOSE_TIMEOUT)
    });

    let mut outcomes = proposals.buffer_unordered(PROPOSALS_MAX);
    while let Some(outcome) = outcomes.next().await {
        outcome?;
    }
    Ok(())
}
