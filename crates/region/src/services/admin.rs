//! `pi.admin.v1.Admin`: forming the region, quotas, status. For operators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_audit::State;
use pi_auth::authorize::Action;
use pi_proto::admin::v1::admin_server::Admin;
use pi_proto::admin::v1::{
    AuditHead, AuditStatus, BackupRequest, BootstrapRequest, BootstrapResponse, Member as WireMember,
    SetQuotaRequest, SetQuotaResponse, StatusRequest, StatusResponse,
};
use pi_raft::codec::command_format;
use pi_raft::store::Store;
use pi_raft::{BootstrapError, GroupId, Member, NodeId};
use pi_state::{CommandKind, Outcome, query};
use pi_transport::Identified;
use pi_types::TenantId;
use pi_types::limits::{PODS_QUOTA_MAX, SECRETS_QUOTA_MAX};
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};

use super::backup::Pieces;
use super::{Node, repeated};
use crate::address::is_reachable;
use crate::audit::anchor::anchors;
use crate::call::Call;
use crate::failure::Failure;
use crate::validate::Fields;

/// How long forming the region waits for the configured operator to be stored, and for the first seed.
const FORMED_WAIT: Duration = Duration::from_secs(2);
/// How often it asks the nodes whether they have that seed.
const SEED_CHECK_EVERY: Duration = Duration::from_millis(50);
/// More first members than any region should have.
const MEMBERS_MAX: usize = 9;

/// The service.
pub struct AdminService<S: Store>(pub Arc<Node<S>>);

#[tonic::async_trait]
impl<S: Store> Admin for AdminService<S> {
    async fn bootstrap(
        &self,
        request: Request<BootstrapRequest>,
    ) -> Result<Response<BootstrapResponse>, Status> {
        let call = self.0.admit(&request, &request.get_ref().region, Action::Bootstrap).await?;
        let result = self.0.bootstrap(&call, request.into_inner()).await;
        call.answer(result).await
    }

    async fn set_quota(
        &self,
        request: Request<SetQuotaRequest>,
    ) -> Result<Response<SetQuotaResponse>, Status> {
        let mut call = self.0.admit(&request, &request.get_ref().region, Action::SetQuota).await?;
        let result = self.0.set_quota(&mut call, request.into_inner()).await;
        call.answer(result).await
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let call = self.0.admit(&request, &request.get_ref().region, Action::ReadStatus).await?;
        call.answer(self.0.status()).await
    }

    type BackupStream = Pieces;

    async fn backup(&self, request: Request<BackupRequest>) -> Result<Response<Pieces>, Status> {
        let call = self.0.admit(&request, &request.get_ref().region, Action::Backup).await?;
        call.answer(self.0.backup(&call).await).await
    }
}

impl<S: Store> Node<S> {
    async fn set_quota(
        &self,
        call: &mut Call,
        request: SetQuotaRequest,
    ) -> Result<SetQuotaResponse, Failure> {
        let mut fields = Fields::default();
        let tenant: Option<TenantId> = fields.take(request.tenant.parse());
        let SetQuotaRequest { secrets_max, pods_max, .. } = request;
        for (field, wanted, most) in
            [("secrets_max", secrets_max, SECRETS_QUOTA_MAX), ("pods_max", pods_max, PODS_QUOTA_MAX)]
        {
            if let Some(wanted) = wanted.filter(|wanted| *wanted > most) {
                fields.refuse(field, format!("Invalid value: {wanted}: must be 0 to {most}"));
            }
        }
        if (secrets_max, pods_max) == (None, None) {
            fields.refuse("secrets_max", "Required value: this one or pods_max, or both");
        }
        fields.finish()?;
        let tenant = tenant.ok_or_else(|| Failure::invalid("tenant", "Required value"))?;
        call.about_tenant(&tenant);
        call.sets(serde_json::json!({ "secrets_max": secrets_max, "pods_max": pods_max }));
        let command = self.command(call, &tenant, CommandKind::SetQuota { secrets_max, pods_max })?;
        let response = self.propose(call, command).await?;
        let Outcome::QuotaSet { used, quota } = response.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };
        if response.replayed {
            repeated::same(secrets_max.is_none_or(|wanted| wanted == quota))?;
        }
        // This node has applied it. A retry is told what holds now.
        let pods = self.found(query::pod_usage(&*self.replica.read_stale(), &tenant))?;
        Ok(SetQuotaResponse {
            secrets_used: used,
            secrets_max: quota,
            revision: response.revision,
            pods_used: pods.used,
            pods_max: pods.quota,
        })
    }

    async fn bootstrap(&self, call: &Call, request: BootstrapRequest) -> Result<BootstrapResponse, Failure> {
        let members = read_members(request.members, self.identity.node_id)?;
        if !self.replica.members().nodes.is_empty() {
            return Err(Failure::AlreadyBootstrapped);
        }
        let members = self.identify(members).await?;
        let formed = async {
            self.replica.bootstrap(members).await.map_err(|error| match error {
                BootstrapError::AlreadyBootstrapped => Failure::AlreadyBootstrapped,
                BootstrapError::NotAMember { node_id } => {
                    Failure::invalid("members", format!("must contain the node that is asked, {node_id}"))
                }
                BootstrapError::Stopped => Failure::ShuttingDown,
            })?;
            tracing::info!(region = %self.identity.region, "region formed");
            // So that the configured operator's next request is not an unknown one's. Without a majority it takes longer.
            let until = call.deadline.min(Instant::now() + FORMED_WAIT);
            self.operator.stored(until).await;
            // Until then `pi cluster status` would show alarms about sealing.
            _ = tokio::time::timeout_at(until.into(), self.all_have_a_seed()).await;
            Ok(BootstrapResponse {})
        };
        call.carry_out(formed).await
    }

    async fn all_have_a_seed(&self) {
        let has_seed = |status: &StatusResponse| status.seal.as_ref().is_some_and(|it| it.seals && it.opens);
        while !self.inspect().await.answering().all(|(_, status)| has_seed(status)) {
            tokio::time::sleep(SEED_CHECK_EVERY).await;
        }
    }

    /// Learns which store each first member has, so that the membership can name it: a member that comes back with
    /// another one is refused by the others (`pi_transport`'s identity). All must be there; nothing is formed otherwise.
    async fn identify(&self, members: BTreeMap<NodeId, Member>) -> Result<BTreeMap<NodeId, Member>, Failure> {
        let own = self.identity.node_id;
        let mut asked = JoinSet::new();
        for (id, member) in members {
            let (network, store) = (self.network.clone(), self.store);
            asked.spawn(async move {
                let answer = if id == own {
                    let (client_address, log_format) = (String::new(), command_format());
                    Ok(Identified { store, formed: false, client_address, log_format })
                } else {
                    network.identify(id, &member).await
                };
                (id, member, answer)
            });
        }
        let mut known = BTreeMap::new();
        let mut absent = Vec::new();
        let mut formed = false;
        let mut log_format = u32::MAX;
        for (id, member, answer) in asked.join_all().await {
            match answer {
                Ok(answer) => {
                    formed |= answer.formed;
                    log_format = log_format.min(answer.log_format);
                    known.insert(id, Member { store: answer.store, ..member });
                }
                Err(why) => absent.push(format!("node {id} at {}: {why}", member.raft_address)),
            }
        }
        if formed {
            return Err(Failure::AlreadyBootstrapped);
        }
        if !absent.is_empty() {
            return Err(Failure::MembersAbsent(absent));
        }
        let tried = known.iter().map(|(id, member)| async move {
            let unreached = self.reaches(*id, &member.client_address).await.err()?;
            Some(format!("node {id} at {}: {unreached}", member.client_address))
        });
        let unreached: Vec<_> = join_all(tried).await.into_iter().flatten().collect();
        if !unreached.is_empty() {
            return Err(Failure::ClientsUnserved(unreached));
        }
        known.values_mut().for_each(|member| member.log_format = log_format);
        Ok(known)
    }

    /// What this node knows of itself and the group.
    pub(crate) fn status(&self) -> Result<StatusResponse, Failure> {
        let status = self.replica.status().map_err(Failure::Status)?;
        let heads = self.found(anchors(&*self.replica.read_stale()))?;
        let members = status.members;
        let (voters, learners): (Vec<_>, Vec<_>) =
            members.nodes.iter().partition(|(id, _)| members.voters.contains(id));
        let wire =
            |list: Vec<(&NodeId, &Member)>| list.into_iter().map(|(id, m)| wire_member(*id, m)).collect();
        Ok(StatusResponse {
            cluster: self.identity.cluster.to_string(),
            region: self.identity.region.to_string(),
            node_id: self.identity.node_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            role: status.role.as_str().to_owned(),
            term: members.term,
            leader_id: members.leader.unwrap_or_default(),
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            purged_index: status.purged_index,
            voters: wire(voters),
            learners: wire(learners),
            state_digest: status.state_digest.iter().map(|byte| format!("{byte:02x}")).collect(),
            revision: status.revision,
            audit: Some(audit_status(self.audit.trail())),
            audit_heads: heads.into_iter().map(wire_head).collect(),
            seal: Some(self.seal_status()),
            disk_free_bytes: self.replica.store().free_bytes().map_err(Failure::Status)?,
            certificate_end_ms: self.own.certificate_end_ms(),
            drained: self.is_drained(),
            group_id: Some(self.group())
                .filter(|id| *id != GroupId::UNKNOWN)
                .map_or_else(String::new, |id| id.to_string()),
            last_backup_ms: self.backups.last_ms(),
            log_format: command_format(),
            region_log_format: self.replica.log_format(),
            clock_ms: self.clock.shown_ms(),
            out_of_reach: self.own.out_of_reach.lately(),
            certificate_failure: self.own.security().failure().unwrap_or_default(),
            backup_failure: self.backups.failure(),
            changes_refused: self.own.refused.cause().unwrap_or_default(),
            outdated_seeds: self.own.outdated_seeds.lately(),
        })
    }
}

fn wire_head(anchor: pi_audit::Anchor) -> AuditHead {
    AuditHead {
        node_id: anchor.node,
        sequence: anchor.head.sequence,
        hash: anchor.head.hash.to_string(),
        time_ms: anchor.time_ms,
    }
}

fn audit_status(trail: &pi_audit::Audit) -> AuditStatus {
    let status = trail.status();
    let (state, failing_since_ms, cause) = match status.state {
        State::Off => ("off", 0, String::new()),
        State::Working => ("working", 0, String::new()),
        State::Failing { since_ms, cause } => ("failing", since_ms, cause),
    };
    AuditStatus {
        state: state.to_owned(),
        cause,
        failing_since_ms,
        no_reserve: status.no_reserve.unwrap_or_default(),
        sequence: status.head.sequence,
        hash: status.head.hash.to_string(),
    }
}

pub(super) fn wire_member(id: NodeId, member: &Member) -> WireMember {
    let Member { raft_address, client_address, .. } = member.clone();
    WireMember { id, raft_address, client_address }
}

/// The first members: ids and addresses each their own, the answering node among them.
///
/// # Errors
/// [`Failure::Invalid`] with all that is wrong.
pub fn read_members(list: Vec<WireMember>, own: NodeId) -> Result<BTreeMap<NodeId, Member>, Failure> {
    let mut fields = Fields::default();
    if list.is_empty() || list.len() > MEMBERS_MAX {
        let description = format!("must have 1 to {MEMBERS_MAX} members, has {}; 3 is usual", list.len());
        return Err(Failure::invalid("members", description));
    }
    let mut members = BTreeMap::new();
    let mut addresses = BTreeSet::new();
    for (at, member) in list.into_iter().enumerate() {
        if member.id == 0 || member.id > i64::MAX as u64 {
            fields
                .refuse(format!("members[{at}].id"), "must be 1 to 2^63-1, never used before in this region");
        }
        for (field, address) in
            [("raft_address", &member.raft_address), ("client_address", &member.client_address)]
        {
            let field = format!("members[{at}].{field}");
            if !is_reachable(address) {
                fields.refuse(
                    field.clone(),
                    "must be host:port that others reach, with a port from 1 to 65535",
                );
            }
            if !addresses.insert(address.clone()) {
                fields.refuse(field, "Duplicate value: every listener has an address of its own");
            }
        }
        let WireMember { id, raft_address, client_address } = member;
        if members.insert(id, Member { raft_address, client_address, ..Member::default() }).is_some() {
            fields.refuse(format!("members[{at}].id"), format!("Duplicate value: {id}"));
        }
    }
    if !members.contains_key(&own) {
        fields.refuse("members", format!("must contain the node that is asked, {own}"));
    }
    fields.finish()?;
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, raft: &str, client: &str) -> WireMember {
        WireMember { id, raft_address: raft.into(), client_address: client.into() }
    }

    fn fields(list: Vec<WireMember>) -> Vec<String> {
        match read_members(list, 1) {
            Err(Failure::Invalid(violations)) => violations.into_iter().map(|v| v.field).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn all_that_is_wrong_with_members_is_told_at_once() {
        assert_eq!(fields(vec![]), ["members"]);
        assert_eq!(
            fields(vec![member(0, "h", "h:0"), member(2, "h:1", "h:1")]),
            [
                "members[0].id",
                "members[0].raft_address",
                "members[0].client_address",
                "members[1].client_address",
                "members"
            ]
        );
        assert_eq!(fields(vec![member(1, "a:1", "a:2"), member(1, "b:1", "b:2")]), ["members[1].id"]);
    }

    #[test]
    fn three_good_members_pass() {
        let list = (1..=3).map(|id| member(id, &format!("h{id}:1"), &format!("[::1]:{id}"))).collect();
        assert_eq!(read_members(list, 1).unwrap().len(), 3);
    }
}
