//! The reference model's copy of `src/apply/self_service.rs`. A user who manages a tenant's
//! credentials cannot give one more roles or a later expiry than the user's `own` credential has. A
//! new access key must contain a hash of the tenant's name (`marked_for`).

use pi_state::{Caller, Command, CommandKind, Reject};
use pi_types::credential::{AccessKeyId, Grant, Role, Roles};

use super::Model;

impl Model {
    pub(super) fn check_self_service(&self, command: &Command) -> Result<(), Reject> {
        let (Caller::Credential(id), Some(tenant)) = (command.caller, &command.tenant) else { return Ok(()) };
        let own = &self.credentials[&id].grant;
        let stored = |id: &AccessKeyId| match self.credentials.get(id) {
            Some(it) if it.grant.tenant() == Some(tenant) => Ok(&it.grant),
            _ => Err(Reject::CredentialNotFound),
        };

        match &command.kind {
            CommandKind::PutCredential(new) | CommandKind::ApplyCredential { credential: new, .. }
                if new.grant.tenant() != Some(tenant) =>
            {
                beyond(&format!("you can create credentials only for tenant {tenant}"))
            }
            CommandKind::PutCredential(new) | CommandKind::ApplyCredential { credential: new, .. }
                if new.access_key_id.marked_for(tenant) != new.access_key_id =>
            {
                beyond(&format!(
                    "the access key was not generated for tenant {tenant}. Use pi 0.3.0 or later"
                ))
            }
            CommandKind::PutCredential(new) | CommandKind::ApplyCredential { credential: new, .. } => {
                within(own, new.grant.roles(), &new.grant)
            }
            CommandKind::SetCredentialRoles { access_key_id, roles } => {
                within(own, *roles, stored(access_key_id)?)
            }
            CommandKind::SetCredentialDisabled { access_key_id, disabled, .. } => {
                let grant = stored(access_key_id)?;
                if *disabled { Ok(()) } else { within(own, grant.roles(), grant) }
            }
            CommandKind::DeleteCredential { access_key_id, .. } => stored(access_key_id).map(drop),
            _ => Ok(()),
        }
    }
}

fn within(own: &Grant, roles: Roles, other: &Grant) -> Result<(), Reject> {
    let has = |role| own.roles().contains(role);
    if roles.contains(Role::Manager) {
        return beyond("only an operator can give the role manage");
    }
    for role in Role::ALL.into_iter().filter(|role| roles.contains(*role)) {
        if !(has(role) || has(Role::Admin) || (role == Role::Puller && has(Role::Accessor))) {
            return beyond(&format!(
                "you cannot grant the role {}, because your own credential does not have it",
                role.as_str()
            ));
        }
    }
    match (own.expire_time_ms(), other.expire_time_ms()) {
        (None, _) => Ok(()),
        (Some(own), Some(other)) if other <= own => Ok(()),
        _ => beyond("the credential must not outlive your own. Set an earlier time with --expires"),
    }
}

fn beyond(cause: &str) -> Result<(), Reject> {
    Err(Reject::BeyondOwnRights { cause: cause.to_owned() })
}
