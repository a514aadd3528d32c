//! Reads the known expiry times of the credentials in secrets, for metrics.

use pi_types::TenantId;

use crate::keys::tenant::Feed;
use crate::keys::{SECRETS, TENANTS, secret};
use crate::store::{Fatal, Read};

/// The expiry times of one tenant's secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantExpiries {
    /// The owner.
    pub tenant: TenantId,
    /// The region's revision when a secret of the tenant last changed.
    pub revision: u64,
    /// One item per secret with a known expiry time, ordered by namespace and name.
    pub expiries: Vec<SecretExpiry>,
}

/// The earliest expiry among a secret's credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretExpiry {
    /// When the payload was stored, in milliseconds since 1970. If the region kept no history then,
    /// it is when the secret last changed. The metrics count the credential's lifetime from it.
    pub since_ms: i64,
    /// When the credential expires, in milliseconds since 1970.
    pub expire_time_ms: i64,
}

/// The expiry times of each tenant whose secrets changed after `after_revision`. Reads every
/// tenant's record, and all secrets of the changed tenants.
pub fn expiries(state: &dyn Read, after_revision: u64) -> Result<Vec<TenantExpiries>, Fatal> {
    TENANTS.all().take(state, usize::MAX, |key, value| {
        // A tenant's record has the revision of the last change of its secrets, for watches.
        let revision = TENANTS.decode(key, value)?.bounds(Feed::Secrets).last;
        if revision <= after_revision {
            return Ok(None);
        }
        // The record without a tenant belongs to the region itself, which has no secrets.
        let Some(tenant) = TENANTS.decode_key(key)? else { return Ok(None) };
        let expiries = SECRETS.under(&tenant, None).take(state, usize::MAX, |key, value| {
            let (secret, payload) = secret::decode(key, value)?;
            let since_ms = payload.origin.map_or(secret.update_time_ms, |origin| origin.time_ms);

            // The *summary* has a payload's registries and earliest expiry, unencrypted.
            // Stored data: summaries up to 0.6.0 also cover the account's session tokens that
            // Docker saves beside a login. No pull uses those, so a summary that lists one has no
            // reliable expiry.
            let expire_time_ms =
                secret.summary.and_then(|summary| summary.without_account_tokens().expire_time_ms());
            Ok(expire_time_ms.map(|expire_time_ms| SecretExpiry { since_ms, expire_time_ms }))
        })?;
        Ok(Some(TenantExpiries { tenant, revision, expiries }))
    })
}
