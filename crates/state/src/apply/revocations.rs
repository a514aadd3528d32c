//! Keeps the latest signed revocation of each credential, for the regions that have missed it.
//!
//! The record lives as long as its credential, so it needs no limit and no expiry. Enabling or
//! deleting the credential *withdraws* the revocation, and keeps its time. Another region may still
//! have that revocation, and its copy must not disable the credential again.
//!
//! **Invariant:** a revocation's time is compared only with those of other revocations, never with
//! a clock.

use pi_types::TenantId;
use pi_types::credential::AccessKeyId;
use pi_types::revocation::Revocation;

use super::Txn;
use crate::Fatal;
use crate::keys::records::Revoked;
use crate::keys::{REVOCATIONS, REVOKED_UP_TO};
use crate::overlay::Overlay;

impl Txn<'_> {
    pub(super) fn last_revoked_ms(&mut self, id: AccessKeyId) -> Result<Option<i64>, Fatal> {
        Ok(self.overlay.get(REVOCATIONS, id)?.map(|it| it.time_ms))
    }

    pub(super) fn record_revocation(&mut self, revocation: &Revocation) -> Result<(), Fatal> {
        let revoked = Revoked { time_ms: revocation.time_ms, signed: revocation.to_bytes() };
        self.overlay.put(REVOCATIONS, revocation.access_key_id, &revoked)
    }

    /// A manifest can create a deleted credential again, with the same access key. So the tenant
    /// remembers the revocation's time for its next credentials.
    pub(super) fn delete_revocation(
        &mut self,
        tenant: Option<&TenantId>,
        id: AccessKeyId,
    ) -> Result<(), Fatal> {
        let Some(time_ms) = self.last_revoked_ms(id)? else { return Ok(()) };
        self.overlay.delete(REVOCATIONS, id)?;

        let Some(tenant) = tenant else { return Ok(()) };
        let latest_ms = self.overlay.get(REVOKED_UP_TO, tenant)?.map_or(time_ms, |it| it.max(time_ms));
        self.overlay.put(REVOKED_UP_TO, tenant, &latest_ms)
    }

    pub(super) fn inherit_revocation_time(
        &mut self,
        tenant: &TenantId,
        id: AccessKeyId,
    ) -> Result<(), Fatal> {
        let Some(time_ms) = self.overlay.get(REVOKED_UP_TO, tenant)? else { return Ok(()) };
        self.overlay.put(REVOCATIONS, id, &Revoked::withdrawn(time_ms))
    }
}

impl Overlay<'_> {
    /// Must accompany each write that enables a credential, which includes those of a restore.
    pub(crate) fn withdraw_revocation(&mut self, id: AccessKeyId) -> Result<(), Fatal> {
        match self.get(REVOCATIONS, id)? {
            Some(Revoked { time_ms, signed }) if !signed.is_empty() => {
                self.put(REVOCATIONS, id, &Revoked::withdrawn(time_ms))
            }
            _ => Ok(()),
        }
    }
}
