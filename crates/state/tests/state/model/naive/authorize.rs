//! The reference model's permissions: which caller may send which command. A test compares its
//! answers with the state machine's. A caller has a credential, is a node that acts by itself, or
//! is `Insecure`: it has an unsigned token, which the proposing node has already authorized.

use pi_state::{Caller, Command, CommandKind, Reject};
use pi_types::TenantId;
use pi_types::credential::{Grant, NodeName, Role, Roles, Scope};

use super::Model;

/// The kind of caller that a command is meant for.
#[derive(Clone, Copy, PartialEq)]
enum Audience {
    User,
    Operator,
    Kubelet,
    Node,
}

fn audience(kind: &CommandKind) -> Audience {
    use CommandKind::*;
    match kind {
        CreateSecret { .. } | UpdateSecret { .. } | DeleteSecret { .. } | CreatePod(_) | DeletePod { .. } => {
            Audience::User
        }
        RollbackSecret(_) => Audience::User,
        SetQuota { .. }
        | SetHistory { .. }
        | PutCredential(_)
        | ApplyCredential { .. }
        | SetCredentialDisabled { .. }
        | SetCredentialRoles { .. }
        | DeleteCredential { .. }
        | PutSeed { .. }
        | RetireSeed { .. }
        | DeleteMachine { .. }
        | ReportBackup { .. }
        | ReserveNode { .. }
        | RaiseFormat { .. } => Audience::Operator,
        SetPodStatus { .. } | RegisterMachine { .. } => Audience::Kubelet,
        Reseal { .. } | DropVersion { .. } | AuditHead { .. } | PlacePod { .. } => Audience::Node,
    }
}

fn may_write(role: Role) -> bool {
    match role {
        Role::Admin | Role::Writer => true,
        Role::MetadataReader | Role::Accessor | Role::Puller | Role::Auditor | Role::Manager => false,
    }
}

impl Model {
    pub(super) fn authorize(&self, command: &Command) -> Result<(), Reject> {
        let audience = audience(&command.kind);
        let id = match &command.caller {
            Caller::Insecure => return permit(matches!(audience, Audience::User | Audience::Operator)),
            Caller::Node => return permit(audience == Audience::Node || node_may_operate(&command.kind)),
            Caller::Credential(id) => id,
        };

        let credential = self.credentials.get(id).ok_or(Reject::CallerUnknown)?;
        if credential.disabled {
            return Err(Reject::CallerDisabled);
        }
        if let Some(end_ms) = credential.grant.expire_time_ms().filter(|end_ms| *end_ms <= command.time_ms) {
            return Err(Reject::CallerExpired { ago_ms: command.time_ms - end_ms });
        }
        permit(credential.principal == command.principal)?;

        match &credential.grant {
            Grant::Operator => permit(audience == Audience::Operator),
            Grant::Kubelet { node_name, .. } => permit(self.kubelet_may(node_name, command)),
            Grant::Tenant { tenant, roles } => authorize_user(tenant, *roles, command),
            Grant::Restricted { tenant, roles, restrictions } => {
                permit(is_in_scope(restrictions.scope(), &command.kind))?;
                authorize_user(tenant, *roles, command)
            }
        }
    }

    fn kubelet_may(&self, node: &NodeName, command: &Command) -> bool {
        match &command.kind {
            CommandKind::RegisterMachine { node_name, .. } => node_name == node,
            CommandKind::SetPodStatus { uid, .. } => self
                .pods_of(node)
                .iter()
                .any(|(place, pod)| Some(&place.tenant) == command.tenant.as_ref() && pod.uid == *uid),
            _ => false,
        }
    }
}

/// The operators' commands that a node may send too.
fn node_may_operate(kind: &CommandKind) -> bool {
    match kind {
        CommandKind::PutCredential(new) => new.grant == Grant::Operator,
        CommandKind::PutSeed { .. } | CommandKind::RetireSeed { .. } => true,
        _ => false,
    }
}

fn is_in_scope(scope: &Scope, kind: &CommandKind) -> bool {
    use CommandKind::*;
    let namespace = match kind {
        CreateSecret { namespace, .. }
        | UpdateSecret { namespace, .. }
        | DeleteSecret { namespace, .. }
        | DeletePod { namespace, .. } => namespace,
        CreatePod(new) => &new.namespace,
        RollbackSecret(rollback) => &rollback.namespace,
        _ => return true,
    };
    match scope {
        Scope::All => true,
        Scope::Only(namespaces) => namespaces.as_slice().contains(namespace),
        // The namespace is in the caller's OIDC token, which the state machine never sees.
        Scope::OfToken => false,
    }
}

fn authorize_user(tenant: &TenantId, roles: Roles, command: &Command) -> Result<(), Reject> {
    use CommandKind::{
        ApplyCredential, DeleteCredential, PutCredential, SetCredentialDisabled, SetCredentialRoles,
    };
    if let PutCredential(_)
    | ApplyCredential { .. }
    | SetCredentialDisabled { .. }
    | SetCredentialRoles { .. }
    | DeleteCredential { .. } = command.kind
    {
        return permit(roles.contains(Role::Manager) && command.tenant.as_ref() == Some(tenant));
    }

    permit(audience(&command.kind) == Audience::User)?;
    permit(Role::ALL.into_iter().any(|role| roles.contains(role) && may_write(role)))?;

    // Another tenant's secrets and pods look as if they did not exist.
    match command.kind {
        _ if command.tenant.as_ref() == Some(tenant) => Ok(()),
        CommandKind::CreateSecret { .. } | CommandKind::CreatePod(_) => Err(Reject::NotPermitted),
        CommandKind::DeletePod { .. } => Err(Reject::PodNotFound),
        _ => Err(Reject::NotFound),
    }
}

fn permit(is_allowed: bool) -> Result<(), Reject> {
    if is_allowed { Ok(()) } else { Err(Reject::NotPermitted) }
}
