//! `pi.nodes.v1.Nodes`: kubelets register, send heartbeats and report on pods, and operators list
//! and delete machines. A kubelet may act only for its own machine and the pods bound to it.

use pi_proto::nodes::v1::nodes_server::Nodes;
use pi_proto::nodes::v1::{
    DeleteRequest, DeleteResponse, HeartbeatRequest, HeartbeatResponse, ListRequest, ListResponse, Node,
    RegisterRequest, RegisterResponse, ReportPodRequest, ReportPodResponse, WatchRequest, WatchResponse,
};
use pi_proto::problem::{self, Kind};
use pi_runtime::time::{millis, now_ms};
use pi_state::{CommandKind, KubeletMeta, NewKubelet, Outcome, Reject, query};
use pi_types::Uid;
use pi_types::authorize::{Action, Decision, Resource};
use pi_types::credential::NodeName;
use tonic::Request;

use super::requests::Register;
use super::{PodService, requests};
use crate::core::{Call, Reply, View, serve};
use crate::listing::Messages;
use crate::validate::{Target, validated};
use crate::{Failure, Result};

#[tonic::async_trait]
impl Nodes for PodService {
    type WatchStream = Messages<WatchResponse>;

    async fn register(&self, request: Request<RegisterRequest>) -> Reply<RegisterResponse> {
        serve!(self, request, Action::RegisterNode, register_machine)
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Reply<HeartbeatResponse> {
        serve!(self, request, Action::Heartbeat, take_heartbeat)
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Reply<Self::WatchStream> {
        serve!(self, request, Action::WatchNode, watch_machine)
    }

    async fn report_pod(&self, request: Request<ReportPodRequest>) -> Reply<ReportPodResponse> {
        serve!(self, request, Action::SetPodStatus, set_pod_status)
    }

    async fn list(&self, request: Request<ListRequest>) -> Reply<ListResponse> {
        serve!(self, request, Action::ListNodes, list_machines)
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Reply<DeleteResponse> {
        serve!(self, request, Action::DeleteNode, delete_machine)
    }
}

impl PodService {
    async fn register_machine(&self, call: &mut Call, request: RegisterRequest) -> Result<RegisterResponse> {
        let Register { node_name, labels, pods_max, kubelet, ended } = Register::read(request)?;
        call.about_machine(&node_name);
        self.authorize_machine(call, &node_name)?;

        // Claim the machine in memory first, which fences off the previous kubelet.
        let view = self.core.view(call).await?;
        let acting = query::machine(&*view, &node_name)?.and_then(|machine| machine.kubelet);
        let instance = kubelet.instance;
        let instead_of = acting.as_ref().map(|acting| acting.instance);
        if self.heartbeats().claim(&node_name, instance, &ended, instead_of, self.grace).is_err() {
            return Err(self.taken(&node_name, acting));
        }

        let kubelet = Some(NewKubelet { instead_of, ..kubelet });
        let kind = CommandKind::RegisterMachine { node_name, labels, pods_max, kubelet };
        let Outcome::MachineSet { machine, .. } = self.core.propose(call, None, kind).await?.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };

        // Registering counts as a heartbeat. The applied command proves that this node led.
        let HeartbeatResponse { heartbeat_ms, grace_ms } = self.beat(&machine.name, instance)?;
        Ok(RegisterResponse { heartbeat_ms, grace_ms })
    }

    /// Linearizable, so that a deposed leader acknowledges no heartbeat.
    async fn take_heartbeat(&self, call: &mut Call, request: HeartbeatRequest) -> Result<HeartbeatResponse> {
        let (node_name, instance) = requests::instance_of(&request.node_name, &request.instance)?;
        call.about_machine(&node_name);
        self.authorize_machine(call, &node_name)?;
        self.check_acting(&self.core.view(call).await?, &node_name, instance)?;
        self.beat(&node_name, instance)
    }

    fn beat(&self, machine: &NodeName, instance: Uid) -> Result<HeartbeatResponse> {
        let noted = self.heartbeats().beat(machine, instance, self.grace);
        noted.map_err(|_| Failure::Rejected(Reject::MachineTaken))?;
        let grace_ms = u32::try_from(self.grace.as_millis()).unwrap_or(u32::MAX);
        Ok(HeartbeatResponse { heartbeat_ms: grace_ms / 4, grace_ms })
    }

    /// Checks that the machine is registered, and that `instance` is its current kubelet process.
    pub(super) fn check_acting(&self, view: &View, name: &NodeName, instance: Uid) -> Result<()> {
        let machine = query::machine(&**view, name)?.filter(|machine| machine.deleted_ms.is_none());
        let acting = machine.and_then(|machine| machine.kubelet).ok_or(Kind::MachineNotRegistered(()))?;
        if acting.instance == instance { Ok(()) } else { Err(self.taken(name, Some(acting))) }
    }

    /// The error for a kubelet whose machine belongs to another instance.
    fn taken(&self, name: &NodeName, acting: Option<KubeletMeta>) -> Failure {
        // The other instance has just claimed the machine and is not in the log yet.
        let Some(kubelet) = acting else { return Failure::Rejected(Reject::MachineTaken) };
        let active_ms = u64::try_from(now_ms().saturating_sub(kubelet.since_ms)).unwrap_or_default();

        // Safe to quote: `place` (where it runs) and `version` were validated when it registered.
        let other = problem::Kubelet {
            machine: Some(self.liveness(name)),
            place: kubelet.place,
            version: kubelet.version,
            instance: kubelet.instance.to_string(),
            active_s: active_ms / 1_000,
        };
        Kind::MachineTakenBy(other).into()
    }

    /// A machine's last heartbeat and its timeout, for errors.
    fn liveness(&self, name: &NodeName) -> problem::Machine {
        problem::Machine {
            name: name.to_string(),
            heartbeat_age_s: self.heartbeats().heartbeat_age(name).as_secs(),
            heartbeat_timeout_s: self.grace.as_secs(),
        }
    }

    /// The state machine checks the permission at the report's place in the log. The check here
    /// saves a log entry for a report on another machine's pod, and audits it as denied.
    async fn set_pod_status(&self, call: &mut Call, request: ReportPodRequest) -> Result<ReportPodResponse> {
        let (tenant, Target { namespace, name }, uid, report) = requests::report_pod(request)?;
        call.notes.tenant = Some(tenant.clone());
        call.about_pod(&namespace, &name);

        let view = self.core.view(call).await?;
        self.core.authorize_by_pods(call, &view, &Resource::Pod { tenant: &tenant, uid: Some(uid) })?;

        let kind = CommandKind::SetPodStatus { namespace, name, uid, report: Box::new(report) };
        match self.core.propose(call, Some(&tenant), kind).await?.outcome {
            Outcome::PodSet { changed, .. } => Ok(ReportPodResponse { changed }),
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    async fn list_machines(&self, call: &mut Call, request: ListRequest) -> Result<ListResponse> {
        let size = validated(|fields| {
            fields.page_size(request.page_size, "must not be negative (0 selects the default of 100)")
        })?;
        let after = (!request.after.is_empty()).then(|| requests::node_name(&request.after)).transpose()?;

        // One extra row shows whether another page follows.
        let machines = query::machines(&*self.core.view(call).await?, after.as_ref(), size + 1)?;
        let more = machines.len() > size;
        let heartbeats = self.heartbeats();

        let nodes = machines.into_iter().take(size).map(|machine| Node {
            ready: machine.deleted_ms.is_none() && heartbeats.is_live(&machine.name, self.grace),
            silent_ms: millis(heartbeats.heartbeat_age(&machine.name)),
            kubelet_since_ms: machine.kubelet.as_ref().map(|kubelet| kubelet.since_ms).unwrap_or_default(),
            place: machine.kubelet.as_ref().map(|kubelet| kubelet.place.clone()).unwrap_or_default(),
            version: machine.kubelet.map(|kubelet| kubelet.version).unwrap_or_default(),
            deleted: machine.deleted_ms.is_some(),
            name: machine.name.to_string(),
            labels: machine.labels.into(),
            pods_max: machine.pods_max,
            pods: machine.pods,
            register_time_ms: machine.registered_ms,
        });
        Ok(ListResponse { nodes: nodes.collect(), more })
    }

    /// Proposes even if the machine does not exist, because a retry must get the first answer.
    async fn delete_machine(&self, call: &mut Call, request: DeleteRequest) -> Result<DeleteResponse> {
        let node_name = requests::node_name(&request.node_name)?;
        call.about_machine(&node_name);

        // Unless forced, delete only a machine whose kubelet has timed out.
        let machine = query::machine(&*self.core.view(call).await?, &node_name)?;
        let may_live = machine.is_some_and(|machine| machine.deleted_ms.is_none())
            && !self.heartbeats().is_lost(&node_name, self.grace);
        if may_live && !request.force {
            return Err(Kind::MachineAlive(self.liveness(&node_name)).into());
        }

        match self.core.propose(call, None, CommandKind::DeleteMachine { node_name }).await?.outcome {
            Outcome::MachineDeleted { machine } => Ok(DeleteResponse { pods: machine.pods }),
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    pub(super) fn authorize_machine(&self, call: &Call, node_name: &NodeName) -> Result<()> {
        match self.core.decide(call, &Resource::Node(node_name)) {
            Decision::Allow => Ok(()),
            Decision::Deny | Decision::DenyAsAbsent => Err(call.denied()),
        }
    }
}
