//! The dry runs of changes whose requests have no `validate_only`. Each has a method of its own.

use pi_client::{admin, pods, reason, secrets};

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
    /// Compatibility with 0.4.0: for its regions, returns false with a warning.
    pub(crate) async fn send_dry_run(self, request: DryRunRequest) -> Result<bool> {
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

        match refusal {
            None => Ok(true),
            Some(error) if error.reason() == Some(reason::UNKNOWN_METHOD) => {
                self.cx().warn_once(&format!(
                    "region {self} runs a release before 0.5.0, so it did not check that you may make this change"
                ));
                Ok(false)
            }
            Some(error) => Err(self.failure(error)),
        }
    }
}
