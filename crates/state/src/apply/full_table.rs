//! A region remembers each recent request with its answer, for retries (`requests.rs`). This file
//! decides which requests still run when a tenant's table of them is full.
//!
//! No remembered request can be evicted early to make room, because its retry would run a second
//! time. So once the region's log format (its feature level) is [`REQUEST_RESERVES`], two kinds of
//! requests may exceed the limit:
//!
//! - Each credential has a reserve of [`REQUESTS_RESERVED_PER_CREDENTIAL`] requests in ten minutes.
//! - A request that only revokes or erases always runs. Its answer is remembered if it removed
//!   something. That bounds the number of such answers, because each thing that it removes
//!   was added by a request within the limits.
//!
//! The table is shared by all credentials of the tenant. Without these exceptions, one leaked
//! credential could fill it, and so block the request that disables this credential.

use pi_types::credential::AccessKeyId;
use pi_types::limits::{
    CREDENTIALS_PER_TENANT_MAX, REQUEST_AGE_MS_MAX, REQUESTS_PER_TENANT_MAX, REQUESTS_RESERVED_PER_CREDENTIAL,
};

use super::requests::Allowance;
use super::{Stop, Txn, require};
use crate::CommandKind::{DeleteCredential, DeleteSecret, SetCredentialDisabled, SetHistory, UpdateSecret};
use crate::keys::records::Reserve;
use crate::keys::{CREDENTIALS, RESERVES, VERSIONS};
use crate::{Caller, Command, Fatal, REQUEST_RESERVES, Reject};

/// When a tenant's table reaches this size, reserves are refused too. Only a tenant that keeps
/// replacing its credentials, and so gets fresh reserves, reaches it.
const REQUESTS_WITH_RESERVES_MAX: u32 = 2 * REQUESTS_PER_TENANT_MAX;

// A request is remembered for up to 11 minutes, because its id may be dated one minute ahead. That
// time can overlap three ten-minute periods, so the table may hold three reserves of a credential.
const _: () = assert!(
    REQUESTS_PER_TENANT_MAX + CREDENTIALS_PER_TENANT_MAX * 3 * REQUESTS_RESERVED_PER_CREDENTIAL
        <= REQUESTS_WITH_RESERVES_MAX,
    "all credentials of a tenant can use their reserves"
);

impl Txn<'_> {
    /// Decides on a request whose tenant's table is full. It uses the credential's reserve if any
    /// is left. Otherwise it runs only if all that it does is to remove something. Its answer is
    /// then stored only if it did (`Allowance::IfChanged`).
    pub(super) fn allowance_beyond_limit(&mut self, command: &Command) -> Result<Allowance, Stop> {
        require(self.header.log_format >= REQUEST_RESERVES, Reject::RequestTableFull)?;

        if let Caller::Credential(id) = command.caller
            && self.tenant(command.tenant.as_ref())?.requests < REQUESTS_WITH_RESERVES_MAX
            && self.reserve(id)?.used < REQUESTS_RESERVED_PER_CREDENTIAL
        {
            return Ok(Allowance::Reserve(id));
        }

        require(self.only_removes(command)?, Reject::RequestTableFull)?;
        Ok(Allowance::IfChanged)
    }

    /// Counts one request against a credential's reserve.
    pub(super) fn use_reserve(&mut self, id: AccessKeyId) -> Result<(), Fatal> {
        // The request may have deleted its own credential.
        if !self.overlay.contains(CREDENTIALS, id)? {
            return Ok(());
        }
        let reserve = self.reserve(id)?;
        self.overlay.put(RESERVES, id, &Reserve { used: reserve.used + 1, ..reserve })
    }

    /// How much of its reserve a credential has used in the current period. A period starts with
    /// its first request and lasts ten minutes. `abs_diff` also ends it if the clock was set back
    /// further than that.
    fn reserve(&mut self, id: AccessKeyId) -> Result<Reserve, Fatal> {
        let now_ms = self.now_ms;
        let is_current = |it: &Reserve| it.since_ms.abs_diff(now_ms) <= REQUEST_AGE_MS_MAX.unsigned_abs();
        let current = self.overlay.get(RESERVES, id)?.filter(is_current);
        Ok(current.unwrap_or(Reserve { since_ms: now_ms, used: 0 }))
    }

    /// Whether the command can change the state only by removing something. An update that purges
    /// earlier payloads counts even with new content, if there is one to erase.
    fn only_removes(&mut self, command: &Command) -> Result<bool, Fatal> {
        Ok(match (&command.kind, &command.tenant) {
            (SetCredentialDisabled { disabled: true, .. } | DeleteCredential { .. }, _)
            | (SetHistory { enabled: false } | DeleteSecret { purge: true, .. }, _)
            | (UpdateSecret { purge: true, payload: None, labels: None, annotations: None, .. }, _) => true,
            (UpdateSecret { purge: true, namespace, name, .. }, Some(tenant)) => {
                self.overlay.contains(VERSIONS, (tenant, namespace, name))?
            }
            _ => false,
        })
    }
}
