//! The dry runs of changes whose requests have no `validate_only`. Each has a method of its own.

use pi_client::{admin, pods, secrets};

use super::Region;
use crate::failure::Result;

/// A change for `--dry-run=server`: the region checks it, and does not make it.
pub(crate) enum DryRunRequest {
    DeleteSecret(secrets::DeleteRequest),
    Purge(secrets::DeleteRequest),
    DeletePod(pods::DeleteRequest),
    DeleteCredential(admin::DeleteCredentialRequest),
    SetQuota(admin::SetQuotaRequest),
    SetHistory(admin::SetHistoryRequest),
}

impl Region<'_> {
    /// Fails as the real change would.
    pub(crate) async fn send_dry_run(self, request: DryRunRequest) -> Result {
        let client = &self.session.client;
        let options = self.within(self.session.settings.read_timeout());
        let refusal = match request {
            DryRunRequest::DeleteSecret(it) => client.dry_run_delete(it, options).await.err(),
            DryRunRequest::Purge(it) => client.dry_run_delete_and_purge(it, options).await.err(),
            DryRunRequest::DeletePod(it) => client.dry_run_delete_pod(it, options).await.err(),
            DryRunRequest::DeleteCredential(it) => client.dry_run_delete_credential(it, options).await.err(),
            DryRunRequest::SetQuota(it) => client.dry_run_set_quota(it, options).await.err(),
            DryRunRequest::SetHistory(it) => client.dry_run_set_history(it, options).await.err(),
        };

        refusal.map_or(Ok(()), |error| Err(self.failure(error)))
    }
}
