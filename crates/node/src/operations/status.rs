//! This node's status, for operators, for its peers and for metrics.

use pi_audit::Anchor;
use pi_health::health::Limits;
use pi_proto::admin::v1::{AuditHead, Loaded, Member as WireMember, StatusResponse};
use pi_raft::codec::command_format;
use pi_raft::{GroupId, Member, NodeId};
use pi_runtime::time::millis;

use super::Operations;
use super::anchor::anchors;
use super::speed::NOTICED_WITHIN;
use crate::{Failure, Result};

impl Operations {
    pub(super) fn node_status(&self) -> Result<StatusResponse> {
        let status = self.core.replica().status().map_err(Failure::Status)?;
        let heads = self.core.stop_if_fatal(anchors(&*self.core.replica().read_stale()))?;
        let members = status.members;
        let group = self.core.group();
        let nodes = members.nodes.iter().map(|(id, member)| wire_member(*id, member));
        let (voters, learners) = nodes.partition(|member| members.voters.contains(&member.id));
        let condition = self.condition();
        let reach = self.gateways.reach(self.core.node_id());
        let expiry = self.local.security.expiry().unwrap_or_default();
        let (outstanding_revocations, outstanding_revocations_omitted) = self.core.outstanding_revocations();
        let status = StatusResponse {
            cluster: self.core.identity().cluster.to_string(),
            region: self.core.region().to_string(),
            node_id: self.core.node_id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            role: status.role.as_str().to_owned(),
            term: members.term,
            leader_id: members.leader.unwrap_or_default(),
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            purged_index: status.purged_index,
            voters,
            learners,
            state_digest: status.state_digest.iter().map(|byte| format!("{byte:02x}")).collect(),
            revision: status.revision,
            audit: Some(condition.audit),
            audit_heads: heads.into_iter().map(wire_head).collect(),
            seal: Some(condition.seal),
            disk_free_bytes: self.core.replica().store().free_bytes().map_err(Failure::Status)?,
            certificate_end_ms: expiry.end_ms,
            certificate_warn_ms: expiry.warn_ms,
            gateway_certificate_end_ms: self.gateways.certificate_ends_ms(),
            drained: condition.is_drained,
            group_id: if group == GroupId::UNKNOWN { String::new() } else { group.to_string() },
            last_backup_ms: self.backups.last_ms(),
            log_format: command_format(),
            region_log_format: self.core.replica().log_format(),
            clock_ms: self.core.clock().system_ms(),
            out_of_reach: reach.missing.keys().copied().collect(),
            certificate_failure: condition.certificate_failure.unwrap_or_default(),
            backup_failure: self.backups.trouble(),
            reported_backups: self.backups.reported()?,
            changes_refused: self.core.refused().cause().unwrap_or_default(),
            outdated_seeds: self.gateways.outdated_contacts(),
            speed: Some(condition.speed),
            gateway_reach: Some(reach),
            abilities: None,
            commit_wait_ms: millis(self.core.replica().elections().commit_wait()),
            just_started: self.started.elapsed() < NOTICED_WITHIN,
            link_failures: self.meters.link_failures().into_iter().collect(),
            issuers: self.core.issuers().status(),
            loaded: Some(self.loaded()),
            gateways: self.gateways.loaded(),
            lost_file: self.local.disk.lost_file.lock().iter().map(|path| path.to_string_lossy()).collect(),
            reverted_followers: self.network.reverted_followers(members.term),
            outstanding_revocations,
            outstanding_revocations_omitted,
        };

        let abilities = self.limits().abilities(&status, self.core.clock().now_ms());
        Ok(StatusResponse { abilities: Some(abilities), ..status })
    }

    /// The node's CAs, and the result of its last configuration reload.
    fn loaded(&self) -> Loaded {
        let security = &self.local.security;
        let (unapplied, cas) = (pi_runtime::reload::unapplied(), security.cas());
        Loaded {
            reload_failure: unapplied.failure.unwrap_or_default(),
            needs_restart: unapplied.needs_restart,
            trusted_cas: cas.trusted,
            signing_cas: cas.signing,
            first_to_expire: security.expiry().and_then(|it| security.name_of(it)).unwrap_or_default(),
        }
    }

    /// The thresholds by which `pi-health` judges the members' disk space and speed.
    pub(super) fn limits(&self) -> Limits {
        let vote_deadline = self.core.replica().elections().timing().vote_deadline();
        Limits { room: self.local.disk.levels(), vote_deadline }
    }
}

fn wire_head(Anchor { node, head, time_ms }: Anchor) -> AuditHead {
    AuditHead { node_id: node, sequence: head.sequence, hash: head.hash.to_string(), time_ms }
}

pub(super) fn wire_member(id: NodeId, member: &Member) -> WireMember {
    let Member { raft_address, client_address, .. } = member.clone();
    WireMember { id, raft_address, client_address }
}
