//! Sets a tenant's quotas of secrets and pods, on behalf of an operator. `secrets.rs` and `pods.rs`
//! enforce them.

use pi_types::TenantId;
use pi_types::limits::{PODS_QUOTA_DEFAULT, PODS_QUOTA_MAX, SECRETS_QUOTA_DEFAULT, SECRETS_QUOTA_MAX};

use super::{Handled, Txn, invalid};
use crate::{Outcome, REMOVABLE_QUOTAS};

impl Txn<'_> {
    /// Sets the given quotas. A quota below the current use deletes nothing, but refuses creates.
    /// Setting the default removes the tenant's own quota.
    ///
    /// Users see their quotas, so a change advances the region's revision. No watch reports it.
    pub(super) fn set_quota(
        &mut self,
        tenant: &TenantId,
        secrets: Option<u32>,
        pods: Option<u32>,
    ) -> Handled {
        let quotas = [("secrets_max", secrets, SECRETS_QUOTA_MAX), ("pods_max", pods, PODS_QUOTA_MAX)];
        for (field, quota, limit) in quotas {
            if let Some(quota) = quota.filter(|quota| *quota > limit) {
                return invalid(field, format!("the quota must be at most {limit}, but is {quota}"));
            }
        }

        let keeps_defaults = self.header.log_format < REMOVABLE_QUOTAS;
        let own = |quota: Option<u32>, default| quota.filter(|quota| keeps_defaults || *quota != default);

        let record = self.tenant(Some(tenant))?;
        let before = (record.secrets_quota(), record.pods_quota());
        record.secrets_max = own(secrets.or(record.secrets_max), SECRETS_QUOTA_DEFAULT);
        record.pods_max = own(pods.or(record.pods_max), PODS_QUOTA_DEFAULT);

        let used = record.secrets;
        let quota = record.secrets_quota();
        if (quota, record.pods_quota()) != before {
            self.move_revision();
        }
        Ok(Outcome::QuotaSet { used, quota })
    }
}
