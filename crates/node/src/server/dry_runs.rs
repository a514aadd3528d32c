//! `pi.admin.v1.DryRuns`: marks each request as a dry run, and passes it to the real method.

use std::sync::Arc;

use pi_proto::admin::v1 as admin;
use pi_proto::admin::v1::admin_server::Admin;
use pi_proto::admin::v1::credentials_server::Credentials;
use pi_proto::admin::v1::dry_runs_server::DryRuns;
use pi_proto::pods::v1 as pods;
use pi_proto::pods::v1::pods_server::Pods;
use pi_proto::secrets::v1 as secrets;
use pi_proto::secrets::v1::history_server::History;
use pi_proto::secrets::v1::secrets_server::Secrets;
use tonic::Request;

use crate::core::{DryRun, Reply};
use crate::operations::{Operations, credentials};
use crate::pods::PodService;
use crate::secrets::SecretService;

pub(super) struct DryRunService {
    pub secrets: Arc<SecretService>,
    pub pods: Arc<PodService>,
    pub credentials: Arc<credentials::Credentials>,
    pub admin: Arc<Operations>,
}

#[tonic::async_trait]
impl DryRuns for DryRunService {
    async fn delete_secret(
        &self,
        request: Request<secrets::DeleteRequest>,
    ) -> Reply<secrets::DeleteResponse> {
        Secrets::delete(&*self.secrets, DryRun::mark(request)).await
    }

    async fn delete_and_purge(
        &self,
        request: Request<secrets::DeleteRequest>,
    ) -> Reply<secrets::DeleteResponse> {
        History::delete_and_purge(&*self.secrets, DryRun::mark(request)).await
    }

    async fn delete_pod(&self, request: Request<pods::DeleteRequest>) -> Reply<pods::DeleteResponse> {
        Pods::delete(&*self.pods, DryRun::mark(request)).await
    }

    async fn delete_credential(
        &self,
        request: Request<admin::DeleteCredentialRequest>,
    ) -> Reply<admin::DeleteCredentialResponse> {
        Credentials::delete_credential(&*self.credentials, DryRun::mark(request)).await
    }

    async fn set_quota(&self, request: Request<admin::SetQuotaRequest>) -> Reply<admin::SetQuotaResponse> {
        Admin::set_quota(&*self.admin, DryRun::mark(request)).await
    }

    async fn set_history(
        &self,
        request: Request<admin::SetHistoryRequest>,
    ) -> Reply<admin::SetHistoryResponse> {
        Admin::set_history(&*self.admin, DryRun::mark(request)).await
    }
}
