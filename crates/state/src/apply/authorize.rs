//! Authorizes a command against the state at its position in the log.
//!
//! The node that proposed the command has already checked the permission table
//! ([`pi_types::authorize`]), but the credential may since have been disabled or deleted, have
//! expired or lost a role. A refusal here writes nothing and is not stored for retries, so the
//! request can be retried once the credential is enabled.
//!
//! This check runs before idempotency, so a revoked caller cannot fetch a stored answer.

use std::sync::Arc;

use pi_types::authorize::{self, Action, Decision, Pods, Resource, decide_here};
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, NodeName};
use pi_types::{Namespace, SecretName, TenantId, Uid};

use super::self_service::is_self_service;
use super::{Stop, Txn, invalid, require};
use crate::CommandKind::*;
use crate::Proposers::{Kubelets, Nodes, Users, UsersAndNodes};
use crate::keys::BOUND_PODS;
use crate::{Caller, Command, CommandKind, Reject};

/// The cache of callers is cleared when it reaches this size, which is about 1 MB.
const CALLERS_MAX: usize = 4_096;

/// A decoded credential, and its holder as the authorization table sees it.
pub(crate) type CachedCaller = Arc<(CredentialRecord, authorize::Caller)>;

impl Txn<'_> {
    /// Refuses the command unless its caller may run it.
    pub(super) fn authorize(&mut self, command: &Command) -> Result<(), Stop> {
        // A command must name a tenant unless it is region-wide. The exception is self-service: a
        // change of a credential is region-wide, but names the tenant whose user makes it.
        match (&command.tenant, command.kind.is_region_wide()) {
            (None, false) => return invalid("tenant", "Required value"),
            (Some(_), true) if is_self_service(command) => {}
            (Some(_), true) => return invalid("tenant", "a region-wide command must not specify a tenant"),
            (Some(_), false) | (None, true) => {}
        }

        // Only a credential has a record to check. A node that acts by itself, and a user with an
        // unsigned token (`Insecure`), may run the commands that list their kind as `proposers`.
        match (command.caller, command.kind.properties().proposers) {
            (Caller::Credential(id), _) => self.authorize_credential(id, command),
            (Caller::Insecure, Users | UsersAndNodes) | (Caller::Node, Nodes | UsersAndNodes) => Ok(()),
            (Caller::Insecure, Nodes | Kubelets) | (Caller::Node, Users | Kubelets) => {
                Err(Reject::NotPermitted.into())
            }
        }
    }

    fn authorize_credential(&mut self, id: AccessKeyId, command: &Command) -> Result<(), Stop> {
        let (credential, caller) = &*self.caller(id)?;
        require(!credential.disabled, Reject::CallerDisabled)?;
        if let Some(expire_time_ms) = credential.grant.expire_time_ms() {
            let ago_ms = command.time_ms.saturating_sub(expire_time_ms);
            require(ago_ms < 0, Reject::CallerExpired { ago_ms })?;
        }

        // The command must be within the credential's namespaces and permissions.
        require(
            namespace(&command.kind).is_none_or(|namespace| caller.reaches(namespace)),
            Reject::NotPermitted,
        )?;
        let (action, resource) = permission(command).ok_or(Reject::NotPermitted)?;
        // Answers are stored for retries by principal (the caller's name), so it must be its own.
        require(credential.principal == command.principal, Reject::NotPermitted)?;

        // A kubelet may report only on pods that are bound to its machine.
        let is_bound = match (&command.kind, &command.tenant, &credential.grant) {
            (SetPodStatus { uid, .. }, Some(tenant), Grant::Kubelet { node_name, .. }) => {
                self.overlay.contains(BOUND_PODS, (node_name, tenant, *uid))?
            }
            _ => false,
        };

        // The state has only its own region's credentials, so a kubelet's region needs no check.
        // `DenyAsAbsent` answers "not found", so that the caller does not learn what exists.
        match (decide_here(caller, action, &resource, &ThisPod { is_bound }), resource) {
            (Decision::Allow, _) => Ok(()),
            (Decision::Deny, _) => Err(Reject::NotPermitted.into()),
            (Decision::DenyAsAbsent, Resource::Pod { .. }) => Err(Reject::PodNotFound.into()),
            (Decision::DenyAsAbsent, _) => Err(Reject::NotFound.into()),
        }
    }

    /// Reads a caller through the cache, because a region has few callers and many commands.
    pub(super) fn caller(&mut self, id: AccessKeyId) -> Result<CachedCaller, Stop> {
        if let Some(cached) = self.cache.callers.get(&id) {
            return Ok(Arc::clone(cached));
        }
        let credential = self.credential(id)?.ok_or(Reject::CallerUnknown)?;
        let caller = authorize::Caller::from(&credential);
        if self.cache.callers.len() >= CALLERS_MAX {
            self.cache.callers.clear();
        }
        Ok(Arc::clone(self.cache.callers.entry(id).or_insert(Arc::new((credential, caller)))))
    }
}

/// The one pod that a command is about.
struct ThisPod {
    /// Whether it is bound to the calling kubelet's machine.
    is_bound: bool,
}

impl Pods for ThisPod {
    /// No command reads a secret.
    fn uses_secret(&self, _: &NodeName, _: &TenantId, _: &Namespace, _: &SecretName, _: Uid) -> bool {
        false
    }

    fn bound_to(&self, _: &NodeName, _: &TenantId, _: Uid) -> bool {
        self.is_bound
    }
}

/// The namespace that a command acts in. The match has no wildcard, so that each new command must
/// be classified.
fn namespace(kind: &CommandKind) -> Option<&Namespace> {
    match kind {
        CreateSecret { namespace, .. }
        | UpdateSecret { namespace, .. }
        | DeleteSecret { namespace, .. }
        | Reseal { namespace, .. }
        | DropVersion { namespace, .. }
        | DeletePod { namespace, .. }
        | SetPodStatus { namespace, .. }
        | PlacePod { namespace, .. } => Some(namespace),
        CreatePod(new) => Some(&new.namespace),
        RollbackSecret(rollback) => Some(&rollback.namespace),
        SetQuota { .. }
        | SetHistory { .. }
        | ReportBackup { .. }
        | PutCredential(_)
        | ApplyCredential { .. }
        | SetCredentialDisabled { .. }
        | SetCredentialRoles { .. }
        | DeleteCredential { .. }
        | PutSeed { .. }
        | RetireSeed { .. }
        | AuditHead { .. }
        | RegisterMachine { .. }
        | DeleteMachine { .. }
        | ReserveNode { .. }
        | RaiseFormat { .. } => None,
    }
}

/// The permission that a credential needs for the command; `None` if only a node may run it.
fn permission(command: &Command) -> Option<(Action, Resource<'_>)> {
    let tenant = command.tenant.as_ref();
    let secret = |namespace, name| Some(Resource::Secret { tenant: tenant?, namespace, name, pod_uid: None });
    let pod = |uid| Some(Resource::Pod { tenant: tenant?, uid });
    let region = Resource::Region;
    let credentials = tenant.map_or(region, Resource::Tenant);
    Some(match &command.kind {
        CreateSecret { namespace, name, .. } => (Action::CreateSecret, secret(namespace, name)?),
        UpdateSecret { namespace, name, .. } => (Action::UpdateSecret, secret(namespace, name)?),
        DeleteSecret { namespace, name, .. } => (Action::DeleteSecret, secret(namespace, name)?),
        RollbackSecret(it) => (Action::RollbackSecret, secret(&it.namespace, &it.name)?),
        SetHistory { .. } => (Action::SetHistory, region),
        ReportBackup { .. } => (Action::ReportBackup, region),
        SetQuota { .. } => (Action::SetQuota, Resource::Tenant(tenant?)),
        PutCredential(_) | ApplyCredential { .. } => (Action::CreateCredential, credentials),
        SetCredentialDisabled { .. } | SetCredentialRoles { .. } => (Action::ChangeCredential, credentials),
        DeleteCredential { .. } => (Action::DeleteCredential, credentials),
        PutSeed { .. } | RetireSeed { .. } => (Action::RotateKey, region),
        CreatePod(_) => (Action::CreatePod, pod(None)?),
        DeletePod { .. } => (Action::DeletePod, pod(None)?),
        SetPodStatus { uid, .. } => (Action::SetPodStatus, pod(Some(*uid))?),
        RegisterMachine { node_name, .. } => (Action::RegisterNode, Resource::Node(node_name)),
        DeleteMachine { .. } => (Action::DeleteNode, region),
        ReserveNode { .. } | RaiseFormat { .. } => (Action::ChangeMembership, region),
        Reseal { .. } | DropVersion { .. } | AuditHead { .. } | PlacePod { .. } => return None,
    })
}
