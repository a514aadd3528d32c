//! Lists tenants, and prints a note for a new one, which may be a typo. Regions cannot refuse it: a
//! tenant exists as soon as a credential names it. A region that fails the lookup is ignored.
//! Also removes a tenant's quotas, which would otherwise keep it in the list.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pi_client::Client;
use pi_client::admin::{ListTenantsRequest, SetQuotaRequest, SetQuotaResponse, Tenant};
use pi_types::TenantId;
use pi_types::limits::{PODS_QUOTA_DEFAULT, SECRETS_QUOTA_DEFAULT};

use super::fetch::stored;
use crate::context::Context;
use crate::failure::Result;
use crate::session::{Completion, PAGE_SIZE, Region, Session, all_pages};

/// A tenant that has no credential in the session's regions.
pub(crate) struct NewTenant {
    name: TenantId,
    regions: String,
}

impl NewTenant {
    /// `None` if a region has a credential of `tenant`, or if no region responds.
    pub(crate) async fn find(session: &Session, tenant: &TenantId) -> Option<Self> {
        let ask = async |region| (region, stored(region, Some(tenant)).await);
        let mut answers: FuturesUnordered<_> = session.regions().map(ask).collect();

        let mut without = BTreeSet::new();
        while let Some((region, answer)) = answers.next().await {
            match answer {
                Ok(credentials) if credentials.is_empty() => _ = without.insert(region.name.as_str()),
                Ok(_) => return None,
                Err(_) => {}
            }
        }
        if without.is_empty() {
            return None;
        }

        let regions = Vec::from_iter(without).join(", ");
        Some(Self { name: tenant.clone(), regions })
    }

    /// Like [`Self::find`], for a command that has already listed the tenants of `regions`.
    pub(crate) fn among<'a>(
        mut known: impl Iterator<Item = &'a Tenant>,
        tenant: &TenantId,
        regions: String,
    ) -> Option<Self> {
        // Only credentials count: a tenant with only a quota may come from an earlier typo.
        let is_new = !known.any(|it| it.name == tenant.as_str() && it.credentials > 0);
        is_new.then(|| Self { name: tenant.clone(), regions })
    }

    pub(crate) fn report(&self, cx: &Context) {
        let Self { name, regions } = self;
        cx.note(&format!(
            "note: tenant \"{name}\" is new in {regions}. To see all tenants: `pi get tenants`"
        ));
    }
}

/// Reads a region's tenants, ordered by name. A tenant's user gets only its own.
pub(crate) async fn list(region: Region<'_>) -> Result<Vec<Tenant>> {
    all_pages(async |page_token| {
        let request = ListTenantsRequest { region: region.to_string(), page_size: PAGE_SIZE, page_token };
        let page = region.read(Client::list_tenants, request).await?;
        Ok((page.tenants, page.next_page_token))
    })
    .await
}

/// The request that removes a tenant's own quotas.
pub(crate) fn default_quotas(region: Region<'_>, tenant: &TenantId) -> SetQuotaRequest {
    SetQuotaRequest {
        region: region.to_string(),
        tenant: tenant.to_string(),
        secrets_max: Some(SECRETS_QUOTA_DEFAULT),
        pods_max: Some(PODS_QUOTA_DEFAULT),
    }
}

/// Removes a tenant's own quotas, and warns if they still keep it in the list.
pub(crate) async fn reset_quotas(
    region: Region<'_>,
    tenant: &TenantId,
    completion: Completion,
) -> Result<SetQuotaResponse> {
    let answer = region.change(completion, Client::set_quota, default_quotas(region, tenant)).await?;

    // Stored data: a region below log format 11 stores the defaults as the tenant's own quotas.
    let is_left_over = |it: &Tenant| it.name == tenant.as_str() && it.credentials == 0;
    let is_unused = answer.secrets_used == 0 && answer.pods_used == 0;
    if is_unused && list(region).await.is_ok_and(|all| all.iter().any(is_left_over)) {
        region.warn(&format!(
            "tenant {tenant} has the default quotas, but stays in the list of tenants, because the upgrade of \
             {region} is not finalized. Repeat the command when it is"
        ));
    }
    Ok(answer)
}
