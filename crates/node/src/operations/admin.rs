//! `pi.admin.v1.Admin`. Quotas are set here. `bootstrap`, `status`, `backup` and `history` serve
//! the rest.

use pi_proto::admin::v1::admin_server::Admin;
use pi_proto::admin::v1::{
    BackupRequest, BackupResponse, BootstrapRequest, BootstrapResponse, GetHistoryRequest,
    GetHistoryResponse, ReportBackupRequest, ReportBackupResponse, SetHistoryRequest, SetHistoryResponse,
    SetQuotaRequest, SetQuotaResponse, StatusRequest, StatusResponse,
};
use pi_state::query::Usage;
use pi_state::{CommandKind, Outcome, query};
use pi_types::TenantId;
use pi_types::authorize::Action;
use pi_types::limits::{PODS_QUOTA_MAX, SECRETS_QUOTA_MAX};
use serde_json::json;
use tonic::Request;

use super::Operations;
use crate::core::{Call, Reply, check_retry, serve};
use crate::listing::Messages;
use crate::validate::Fields;
use crate::{Failure, Result};

#[tonic::async_trait]
impl Admin for Operations {
    type BackupStream = Messages<BackupResponse>;

    async fn bootstrap(&self, request: Request<BootstrapRequest>) -> Reply<BootstrapResponse> {
        serve!(self, request, Action::Bootstrap, form_region)
    }

    async fn set_quota(&self, request: Request<SetQuotaRequest>) -> Reply<SetQuotaResponse> {
        serve!(self, request, Action::SetQuota, change_quota)
    }

    async fn status(&self, request: Request<StatusRequest>) -> Reply<StatusResponse> {
        let (call, _) = self.core.admit(request, Action::ReadStatus).await?;
        self.core.reply(&call, self.node_status()).await
    }

    async fn backup(&self, request: Request<BackupRequest>) -> Reply<Self::BackupStream> {
        serve!(self, request, Action::Backup, stream_backup)
    }

    async fn report_backup(&self, request: Request<ReportBackupRequest>) -> Reply<ReportBackupResponse> {
        serve!(self, request, Action::ReportBackup, record_backup)
    }

    async fn get_history(&self, request: Request<GetHistoryRequest>) -> Reply<GetHistoryResponse> {
        serve!(self, request, Action::ReadStatus, history_setting)
    }

    async fn set_history(&self, request: Request<SetHistoryRequest>) -> Reply<SetHistoryResponse> {
        serve!(self, request, Action::SetHistory, switch_history)
    }
}

impl Operations {
    async fn change_quota(&self, call: &mut Call, request: SetQuotaRequest) -> Result<SetQuotaResponse> {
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
            fields.refuse("secrets_max", "Required value: set secrets_max, pods_max or both");
        }
        let tenant = fields.finish(|| tenant)?;
        call.notes.tenant = Some(tenant.clone());
        call.detail(json!({ "secrets_max": secrets_max, "pods_max": pods_max }));
        let kind = CommandKind::SetQuota { secrets_max, pods_max };
        let response = self.core.propose(call, Some(&tenant), kind).await?;
        let Outcome::QuotaSet { used, quota } = response.outcome else {
            return Err(Failure::UnexpectedOutcome);
        };
        check_retry(!response.replayed || secrets_max.is_none_or(|wanted| wanted == quota))?;
        // The state machine's outcome has no pod figures, so read them from this node's state,
        // which has applied the command. A retry therefore gets the current ones.
        let Usage { used: pods_used, quota: pods_max } =
            query::pod_usage(&*self.core.replica().read_stale(), &tenant)?;
        let revision = response.revision;
        call.revision = Some(revision);
        Ok(SetQuotaResponse { secrets_used: used, secrets_max: quota, revision, pods_used, pods_max })
    }
}
