//! Lists a region's tenants. No command creates a tenant: it exists while it has a credential, a
//! secret, a pod or a quota of its own.

use std::collections::BTreeSet;

use pi_types::TenantId;

use super::{Usage, read_tenant};
use crate::keys::{Range, TENANT_CREDENTIALS, TENANTS};
use crate::{Fatal, Read};

/// What a tenant has in the region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantSummary {
    /// The tenant.
    pub name: TenantId,
    /// Its secrets and their quota.
    pub secrets: Usage,
    /// Its pods and their quota.
    pub pods: Usage,
    /// The number of its credentials.
    pub credentials: u64,
}

/// The summary of one tenant, which need not exist.
pub fn tenant(state: &dyn Read, name: &TenantId) -> Result<TenantSummary, Fatal> {
    let record = read_tenant(state, name)?;
    Ok(TenantSummary {
        name: name.clone(),
        secrets: Usage { used: record.secrets, quota: record.secrets_quota() },
        pods: Usage { used: record.pods, quota: record.pods_quota() },
        credentials: TENANT_CREDENTIALS.under(name).each(state, |_, _| Ok(()))?,
    })
}

/// Up to `limit` tenants that follow `after` by name, and whether more follow.
pub fn tenants(
    state: &dyn Read,
    after: Option<&TenantId>,
    limit: usize,
) -> Result<(Vec<TenantSummary>, bool), Fatal> {
    // One more from each source shows whether a page follows.
    let wanted = limit.saturating_add(1);
    let mut names = BTreeSet::from_iter(with_credentials(state, after, wanted)?);
    names.extend(with_objects_or_quota(state, after, wanted)?);

    let page = names.iter().take(limit).map(|name| tenant(state, name)).collect::<Result<_, _>>()?;
    Ok((page, names.len() > limit))
}

/// The first `limit` tenants after `after` that have a credential. The index has one key for each
/// credential, sorted by tenant, so only the first key of each tenant yields its name.
fn with_credentials(
    state: &dyn Read,
    after: Option<&TenantId>,
    limit: usize,
) -> Result<Vec<TenantId>, Fatal> {
    let all = TENANT_CREDENTIALS.all();
    let from = after.map_or(all.from, |name| TENANT_CREDENTIALS.under(name).to);

    let mut previous = None;
    Range { from, to: all.to }.take(state, limit, |key, _| {
        let (name, _) = TENANT_CREDENTIALS.decode_key(key)?;
        let is_first = previous.replace(name.clone()).as_ref() != Some(&name);
        Ok(is_first.then_some(name))
    })
}

/// The first `limit` tenants after `after` that have a secret, a pod or a quota of their own. Skips
/// records that remain only for watches and retries after a tenant's objects are deleted.
fn with_objects_or_quota(
    state: &dyn Read,
    after: Option<&TenantId>,
    limit: usize,
) -> Result<Vec<TenantId>, Fatal> {
    // The table's key is an `Option`: `None` is the region's own record, which is not a tenant.
    TENANTS.after(after.map(Some)).take(state, limit, |key, value| {
        let record = TENANTS.decode(key, value)?;
        let exists =
            record.secrets > 0 || record.pods > 0 || record.secrets_max.or(record.pods_max).is_some();
        let tenant = TENANTS.decode_key(key)?;
        Ok(if exists { tenant } else { None })
    })
}
