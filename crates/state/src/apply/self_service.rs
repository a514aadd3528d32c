//! Prevents privilege escalation when a tenant's user, and not an operator, changes the tenant's
//! API credentials (*self-service*). For example, a user with the roles `read` and `manage` cannot
//! create a credential with `write`. `Txn::execute` runs the check before the command's handler.
//!
//! Such a command names the tenant, so its answer counts against that tenant's limit of answers
//! stored for retries, not against the operators'. `authorize` has already checked the role
//! `manage`, which is never limited to namespaces.
//!
//! **Invariant:** a credential that a tenant creates, enables or gives roles to has no role that
//! the caller lacks, lacks the role `manage`, and expires no later than the caller. Disabling and
//! deleting only remove rights, so they apply to every credential of the tenant.

use pi_types::TenantId;
use pi_types::credential::{AccessKeyId, Grant, Role, Roles};

use super::{Stop, Txn, require};
use crate::CommandKind::{
    ApplyCredential, DeleteCredential, PutCredential, SetCredentialDisabled, SetCredentialRoles,
};
use crate::{Caller, Command, Reject};

/// Whether the command changes a credential on behalf of a tenant.
pub(super) fn is_self_service(command: &Command) -> bool {
    let changes_credential = matches!(
        command.kind,
        PutCredential(_)
            | ApplyCredential { .. }
            | SetCredentialDisabled { .. }
            | SetCredentialRoles { .. }
            | DeleteCredential { .. }
    );
    changes_credential && command.tenant.is_some() && matches!(command.caller, Caller::Credential(_))
}

impl Txn<'_> {
    /// Refuses a tenant's change of a credential that exceeds the caller's rights.
    pub(super) fn check_self_service(&mut self, command: &Command) -> Result<(), Stop> {
        let (true, Some(tenant), Caller::Credential(id)) =
            (is_self_service(command), &command.tenant, command.caller)
        else {
            return Ok(());
        };
        let (caller, _) = &*self.caller(id)?;
        let own = &caller.grant;
        require(own.tenant() == Some(tenant), Reject::NotPermitted)?;

        // `own` is the caller's grant: its tenant, roles and restrictions.
        match &command.kind {
            PutCredential(new) | ApplyCredential { credential: new, .. } => {
                if new.grant.tenant() != Some(tenant) {
                    return beyond(format!("you can create credentials only for tenant {tenant}"));
                }
                // A tenant's access keys contain a hash of its name. Without this check, a tenant
                // could register another tenant's key in a region that lacks it, and receive the
                // secrets that the key's holder stores there.
                if new.access_key_id != new.access_key_id.marked_for(tenant) {
                    return beyond(format!(
                        "the access key was not generated for tenant {tenant}. Use pi 0.3.0 or later"
                    ));
                }
                check_within(own, new.grant.roles(), new.grant.expire_time_ms())
            }
            SetCredentialDisabled { access_key_id, disabled: false, .. } => {
                let grant = self.grant_in(tenant, *access_key_id)?;
                check_within(own, grant.roles(), grant.expire_time_ms())
            }
            SetCredentialRoles { access_key_id, roles } => {
                check_within(own, *roles, self.grant_in(tenant, *access_key_id)?.expire_time_ms())
            }
            SetCredentialDisabled { access_key_id, .. } | DeleteCredential { access_key_id, .. } => {
                // Disabling or deleting requires only that the credential is the tenant's.
                self.grant_in(tenant, *access_key_id).map(drop)
            }
            _ => Err(Reject::NotPermitted.into()),
        }
    }

    /// The grant of one of the tenant's credentials. Any other credential looks absent.
    fn grant_in(&mut self, tenant: &TenantId, id: AccessKeyId) -> Result<Grant, Stop> {
        let grant = self.credential(id)?.map(|credential| credential.grant);
        Ok(grant.filter(|grant| grant.tenant() == Some(tenant)).ok_or(Reject::CredentialNotFound)?)
    }
}

/// Refuses roles or an expiry time that exceed the caller's `own` grant.
fn check_within(own: &Grant, roles: Roles, expire_time_ms: Option<i64>) -> Result<(), Stop> {
    if roles.contains(Role::Manager) {
        return beyond("only an operator can give the role manage");
    }
    let is_lacking = |role: &Role| roles.contains(*role) && !own.roles().allow(*role);
    if let Some(role) = Role::ALL.into_iter().find(is_lacking) {
        return beyond(format!(
            "you cannot grant the role {}, because your own credential does not have it",
            role.as_str()
        ));
    }
    if expire_time_ms.unwrap_or(i64::MAX) > own.expire_time_ms().unwrap_or(i64::MAX) {
        return beyond("the credential must not outlive your own. Set an earlier time with --expires");
    }
    Ok(())
}

fn beyond(cause: impl Into<String>) -> Result<(), Stop> {
    Err(Reject::BeyondOwnRights { cause: cause.into() }.into())
}
