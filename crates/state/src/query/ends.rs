//! When the credentials in secrets end, as far as they tell.

use pi_types::TenantId;

use crate::keys::tenant::Feed;
use crate::keys::{SECRETS, TENANTS, secret};
use crate::store::{Fatal, Read};

/// When the credentials of a tenant's secrets end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantEnds {
    /// Whose.
    pub tenant: TenantId,
    /// The region's revision when a secret of the tenant last changed.
    pub revision: u64,
    /// Of the secrets that tell it, in the order of namespace and name.
    pub ends: Vec<End>,
}

/// When the first credential of a secret ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// When the secret last changed, in milliseconds since 1970.
    pub since_ms: i64,
    /// When the credential ends.
    pub end_ms: i64,
}

/// Of each tenant whose secrets changed after a revision; 0: of all. Reads the record of every tenant, and the secrets of
/// those.
pub fn ends(state: &dyn Read, after_revision: u64) -> Result<Vec<TenantEnds>, Fatal> {
    TENANTS.all().take(state, usize::MAX, |key, value| {
        let revision = TENANTS.decode(key, value)?.bounds(Feed::Secrets).last;
        if revision <= after_revision {
            return Ok(None);
        }
        let Some(tenant) = TENANTS.decode_key(key)? else { return Ok(None) };
        let ends = SECRETS.under(&tenant, None).take(state, usize::MAX, |key, value| {
            let secret = secret::decode_meta(key, value)?;
            let end_ms = secret.summary.and_then(|summary| summary.expire_time_ms());
            Ok(end_ms.map(|end_ms| End { since_ms: secret.update_time_ms, end_ms }))
        })?;
        Ok(Some(TenantEnds { tenant, revision, ends }))
    })
}
