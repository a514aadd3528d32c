//! The fake gateway's `Members` service. `us-central1` is healthy, and `eu-west1` has one node
//! down. `mixed` and `not-final` are being upgraded. Adding a node takes several steps, one of
//! which fails as during an election.

use pi_proto::admin::v1::members_server::Members;
use pi_proto::admin::v1::*;
use pi_proto::reason;
use pi_proto::status::status;
use tonic::{Code, Request, Response, Status};

use crate::fake::{Fake, Reply};

fn node(id: u64, last_log_index: u64) -> NodeReport {
    let status = StatusResponse {
        node_id: id,
        version: "0.1.0".into(),
        role: if id == 1 { "leader" } else { "follower" }.into(),
        term: 3,
        last_log_index,
        applied_index: last_log_index,
        disk_free_bytes: 120 << 30,
        audit: Some(AuditStatus { state: "working".into(), ..AuditStatus::default() }),
        seal: Some(SealStatus { state: "healthy".into(), ..SealStatus::default() }),
        ..StatusResponse::default()
    };
    NodeReport {
        member: Some(Member {
            id,
            raft_address: format!("h{id}:7102"),
            client_address: format!("h{id}:7101"),
        }),
        voter: true,
        status: Some(status),
        silence: String::new(),
    }
}

fn no_leader() -> Status {
    status(Code::Unavailable, reason::NO_LEADER, "no leader", &[]).not_proposed(None).build()
}

impl Fake {
    /// Returns the scripted response for the next step of a membership change.
    fn step(&self, validate_only: bool) -> Result<MemberChange, Status> {
        let change = |done, step: &str, behind| MemberChange {
            done,
            step: step.into(),
            behind,
            voters: vec![1, 2, 3, 4],
            failure_tolerance: 1,
        };
        let mut steps = self.steps.lock().unwrap();
        if validate_only {
            return Ok(change(false, "node 4 receives the log, without a vote", 0));
        }
        *steps += 1;
        match *steps {
            1 => Ok(change(false, "node 4 receives the log, without a vote", 0)),
            2 => Ok(change(false, "node 4 catches up, 5000 log entries to go", 5_000)),
            3 => Err(no_leader()),
            _ => Ok(change(true, "node 4 gets a vote", 0)),
        }
    }
}

#[tonic::async_trait]
impl Members for Fake {
    async fn inspect_region(&self, request: Request<InspectRegionRequest>) -> Reply<InspectRegionResponse> {
        let region = request.into_inner().region;
        let mut answer = InspectRegionResponse {
            region: region.clone(),
            answered_by: 1,
            leader_id: 1,
            term: 3,
            nodes: vec![node(1, 100), node(2, 100), node(3, 90)],
            failure_tolerance: 1,
            ..InspectRegionResponse::default()
        };
        if region == "eu-west1" {
            answer.failure_tolerance = 0;
            answer.nodes[1].status = None;
            answer.nodes[1].silence = "connection refused".into();
            answer.alarms = vec![Alarm {
                warning: false,
                name: "NODE_SILENT".into(),
                node_id: 2,
                text: "node 2 does not answer: connection refused".into(),
                remedy: "start it".into(),
            }];
        }
        let builds = match region.as_str() {
            "mixed" => vec![("0.1.0", 5), ("0.2.0", 7), ("0.3.0", 7)],
            "not-final" => vec![("0.3.0", 7); 3],
            "final" => vec![("0.1.0", 5); 3],
            _ => Vec::new(),
        };
        let statuses = answer.nodes.iter_mut().flat_map(|node| &mut node.status);
        for (status, (version, log_format)) in statuses.zip(builds) {
            status.version = version.into();
            status.log_format = log_format;
            status.region_log_format = 5;
        }
        Ok(Response::new(answer))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Reply<FinalizeUpgradeResponse> {
        let log_format = if request.get_ref().region == "not-final" { 7 } else { 5 };
        Ok(Response::new(FinalizeUpgradeResponse { log_format }))
    }

    async fn reserve_node(&self, _: Request<ReserveNodeRequest>) -> Reply<ReserveNodeResponse> {
        Ok(Response::new(ReserveNodeResponse { node_id: 4 }))
    }

    async fn add_node(&self, request: Request<AddNodeRequest>) -> Reply<AddNodeResponse> {
        let change = Some(self.step(request.get_ref().validate_only)?);
        Ok(Response::new(AddNodeResponse { change }))
    }

    async fn remove_node(&self, _: Request<RemoveNodeRequest>) -> Reply<RemoveNodeResponse> {
        let text = "region us-central1 could stop: 1 of 2 voters";
        Err(status(Code::FailedPrecondition, reason::QUORUM_AT_RISK, text, &[]).build())
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Reply<TransferLeaderResponse> {
        Ok(Response::new(TransferLeaderResponse { leader_id: request.get_ref().node_id.max(2) }))
    }

    async fn undrain_node(&self, _: Request<UndrainNodeRequest>) -> Reply<UndrainNodeResponse> {
        Err(Status::unimplemented("tested against real nodes"))
    }

    async fn move_node(&self, _: Request<MoveNodeRequest>) -> Reply<MoveNodeResponse> {
        Err(Status::unimplemented("tested against real nodes"))
    }

    async fn drain_node(&self, _: Request<DrainNodeRequest>) -> Reply<DrainNodeResponse> {
        Ok(Response::new(DrainNodeResponse { leader_id: 2 }))
    }
}
