//! The permission table: a pure function of caller, action and resource that denies by default.
//!
//! `pi-auth` authenticates the caller first, and the replicated state supplies pod bindings through
//! [`Pods`]. Services check every request here, and the state machine rechecks writes at apply.
//!
//! A decision never depends on whether the resource exists or on another tenant's data, so a
//! refusal reveals neither. Another tenant's resource gets [`Decision::DenyAsAbsent`].
//!
//! The table decides by roles. A credential may also be limited to namespaces, which services and
//! the state machine check with [`Caller::reaches`].
//!
//! `authorize/table.txt` lists every decision, and a test compares it with [`decide`].
//!
//! Gateways and nodes are not callers here: their certificates decide what they may call. Listing
//! the regions needs no permission.
//!
//! **Invariant:** operators have no permission for secrets, except to count those for one registry
//! ([`Action::ListRegistryUsers`]). A kubelet accesses only the secrets that its pods name. A
//! tenant never reaches another tenant.

#[cfg(test)]
mod tests;

use crate::credential::{CredentialRecord, Grant, Namespaces, NodeName, Role, Roles, Scope};
use crate::{Namespace, PrincipalName, RegionName, SecretName, TenantId, Uid};

/// The authenticated sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Caller {
    /// A request without a credential.
    Anonymous,
    /// A user of one tenant.
    Tenant {
        /// The user's tenant.
        tenant: TenantId,
        /// The credential's principal.
        name: PrincipalName,
        /// The user's roles.
        roles: Roles,
        /// The namespaces in which the user may act. `None` means all.
        namespaces: Option<Namespaces>,
    },
    /// The kubelet of one machine.
    Kubelet {
        /// The credential's principal.
        name: PrincipalName,
        /// The machine.
        node_name: NodeName,
        /// The only region that accepts this kubelet.
        region: RegionName,
    },
    /// An operator, who administers regions.
    Operator {
        /// The operator's name.
        name: PrincipalName,
    },
}

impl Caller {
    /// The namespaces that the caller is limited to, if it is limited.
    pub const fn namespaces(&self) -> Option<&Namespaces> {
        if let Self::Tenant { namespaces, .. } = self { namespaces.as_ref() } else { None }
    }

    /// Whether the caller's scope includes this namespace.
    pub fn reaches(&self, namespace: &Namespace) -> bool {
        self.namespaces().is_none_or(|namespaces| namespaces.contains(namespace))
    }
}

impl From<&CredentialRecord> for Caller {
    /// Ignores `disabled` and the expiry time, which the token verifier and the state machine each
    /// check themselves. If the credential takes its namespace from an OIDC token, the caller
    /// starts with no namespace, because the record lacks the token.
    fn from(record: &CredentialRecord) -> Self {
        let name = record.principal.clone();
        match record.grant.clone() {
            Grant::Tenant { tenant, roles } => Self::Tenant { tenant, name, roles, namespaces: None },
            Grant::Restricted { tenant, roles, restrictions } => {
                let namespaces = match restrictions.scope() {
                    Scope::All => None,
                    Scope::Only(namespaces) => Some(namespaces.clone()),
                    Scope::OfToken => Some(Namespaces::default()),
                };
                Self::Tenant { tenant, name, roles, namespaces }
            }
            Grant::Kubelet { node_name, region } => Self::Kubelet { name, node_name, region },
            Grant::Operator => Self::Operator { name },
        }
    }
}

macro_rules! actions {
    ($($(#[$doc:meta])* $action:ident $record_name:literal => $words:literal,)*) => {
        /// What a caller wants to do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Action { $($(#[$doc])* $action,)* }

        impl Action {
            /// Every action, for tests that must not miss one.
            pub const ALL: &[Self] = &[$(Self::$action),*];

            /// The name in audit records and metrics. It must never change.
            pub const fn record_name(self) -> &'static str {
                match self { $(Self::$action => $record_name,)* }
            }

            /// The action in words, for error texts: "may not …".
            pub const fn words(self) -> &'static str {
                match self { $(Self::$action => $words,)* }
            }
        }
    };
}

actions! {
    /// Creates a secret.
    CreateSecret "create_secret" => "create secrets",
    /// Reads metadata of one secret.
    GetSecret "get_secret" => "read secrets",
    /// Lists the metadata of one secret's payloads. It is recorded as a read of the secret.
    ListVersions "get_secret" => "read secrets",
    /// Reads a payload.
    AccessSecret "access_secret" => "access the payload of secrets",
    /// Reads the credential that matches an image.
    AccessImage "access_image" => "get the registry login for an image",
    /// Lists metadata.
    ListSecrets "list_secrets" => "list secrets",
    /// Changes a secret.
    UpdateSecret "update_secret" => "update secrets",
    /// Deletes a secret.
    DeleteSecret "delete_secret" => "delete secrets",
    /// Returns a secret to an earlier payload, or restores a deleted one.
    RollbackSecret "rollback_secret" => "roll back secrets",
    /// Follows changes of metadata.
    WatchSecrets "watch_secrets" => "watch secrets",
    /// Lists the credentials that fetched a secret.
    ListReaders "list_readers" => "list who has read a secret",
    /// Searches the audit trails for the records of a tenant.
    SearchAudit "search_audit" => "search the audit trail",
    /// Creates a pod.
    CreatePod "create_pod" => "create pods",
    /// Reads one pod.
    GetPod "get_pod" => "read pods",
    /// Lists pods.
    ListPods "list_pods" => "list pods",
    /// Deletes a pod.
    DeletePod "delete_pod" => "delete pods",
    /// Follows changes of pods.
    WatchPods "watch_pods" => "watch pods",
    /// Reports a pod's status.
    SetPodStatus "set_pod_status" => "report the status of pods",
    /// Registers a machine.
    RegisterNode "register_node" => "register a machine",
    /// Sends a machine's heartbeat.
    Heartbeat "heartbeat" => "send heartbeats for a machine",
    /// Follows the pods bound to a machine, and the metadata of the secrets they name.
    WatchNode "watch_node" => "watch the pods of a machine",
    /// Lists machines.
    ListNodes "list_nodes" => "list machines",
    /// Deletes a decommissioned machine.
    DeleteNode "delete_node" => "delete machines",
    /// Reads the region's health and the caller's own quota.
    GetRegion "get_region" => "read the region's state",
    /// Forms the region's Raft group.
    Bootstrap "bootstrap" => "bootstrap the region",
    /// Sets a tenant's quota.
    SetQuota "set_quota" => "set quotas",
    /// Lists tenants with their quotas.
    ListTenants "list_tenants" => "list tenants",
    /// Counts each tenant's secrets for one registry, without their names or payloads.
    ListRegistryUsers "list_registry_users" => "list the tenants that use a registry",
    /// Decides whether the region keeps earlier payloads.
    SetHistory "set_history" => "turn secret history on or off",
    /// Reads a node's status.
    ReadStatus "read_status" => "read the node's status",
    /// Creates a credential of any kind.
    CreateCredential "create_credential" => "create credentials",
    /// Lists credentials, without their secret keys.
    ListCredentials "list_credentials" => "list credentials",
    /// Disables a credential, enables it, or changes its roles.
    ChangeCredential "change_credential" => "change credentials",
    /// Deletes a credential.
    DeleteCredential "delete_credential" => "delete credentials",
    /// Reads the caller's own credential.
    GetCaller "get_caller" => "read its own credential",
    /// Replaces the region's encryption seed and encrypts every payload again.
    RotateKey "rotate_key" => "rotate the region's key",
    /// Adds, removes and promotes nodes, or transfers leadership.
    ChangeMembership "change_membership" => "change the region's members",
    /// Takes a backup, in which payloads stay encrypted.
    Backup "backup" => "back up the region",
    /// Tells the region that one of its backups is stored.
    ReportBackup "report_backup" => "report a backup",
}

/// The kind of resource that an action applies to.
enum On {
    Secret,
    Pod,
    Node,
    Tenant,
    Region,
    /// Credentials belong to a tenant, or to the region for kubelets and operators.
    TenantOrRegion,
}

/// A kind of caller that may perform an action.
#[derive(Clone, Copy)]
enum CallerKind {
    /// A tenant's user with this role, on the tenant's own resources.
    User(Role),
    /// A tenant's user with any roles.
    AnyUser,
    /// A kubelet, on its own machine, that machine's pods and the secrets that they name.
    Kubelet,
    Operator,
}

impl Action {
    /// The table of permissions. Everything that it does not list is denied. A row lists the
    /// least role first.
    const fn rule(self) -> (On, &'static [CallerKind]) {
        use {Action::*, CallerKind::*, Role::*};
        match self {
            CreateSecret | UpdateSecret | DeleteSecret | RollbackSecret => (On::Secret, &[User(Writer)]),
            GetSecret => (On::Secret, &[User(MetadataReader)]),
            // `pi secret update` can reuse the stored payload's registry, and then looks up that
            // payload's author in the versions. So the role `access` may list them too.
            ListVersions => (On::Secret, &[User(MetadataReader), User(Accessor)]),
            AccessSecret => (On::Secret, &[User(Accessor), Kubelet]),
            AccessImage => (On::Tenant, &[User(Puller)]),
            ListSecrets | WatchSecrets | ListPods | WatchPods => (On::Tenant, &[User(MetadataReader)]),
            ListReaders | SearchAudit => (On::Tenant, &[User(Auditor)]),
            CreatePod | DeletePod => (On::Pod, &[User(Writer)]),
            GetPod => (On::Pod, &[User(MetadataReader)]),
            SetPodStatus => (On::Pod, &[Kubelet]),
            RegisterNode | Heartbeat | WatchNode => (On::Node, &[Kubelet]),
            ListNodes | DeleteNode | Bootstrap | ReadStatus | RotateKey | ChangeMembership | Backup => {
                (On::Region, &[Operator])
            }
            GetRegion => {
                (On::Region, &[User(MetadataReader), User(Writer), User(Accessor), Kubelet, Operator])
            }
            SetQuota => (On::Tenant, &[Operator]),
            SetHistory | ListRegistryUsers | ReportBackup => (On::Region, &[Operator]),
            // The state machine also keeps a tenant's changes within the caller's own rights.
            CreateCredential | ChangeCredential | DeleteCredential => {
                (On::TenantOrRegion, &[User(Manager), Operator])
            }
            ListCredentials => (On::TenantOrRegion, &[User(Auditor), User(Manager), Operator]),
            ListTenants => (On::TenantOrRegion, &[User(Admin), User(Manager), Operator]),
            GetCaller => (On::Region, &[AnyUser, Kubelet, Operator]),
        }
    }

    /// The least role that allows a tenant's user the action, if any does.
    pub const fn role(self) -> Option<Role> {
        match self.rule() {
            (_, [CallerKind::User(role), ..]) => Some(*role),
            _ => None,
        }
    }
}

/// The object of an action. `tenant` is the caller's own, unless the request names another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The region as a whole.
    Region,
    /// A tenant's quota, or its whole collection of secrets, pods or credentials.
    Tenant(&'a TenantId),
    /// One secret, which need not exist.
    Secret {
        /// The owner.
        tenant: &'a TenantId,
        /// The secret's namespace.
        namespace: &'a Namespace,
        /// The secret's name.
        name: &'a SecretName,
        /// The pod for which a kubelet needs the secret; `None` for other callers.
        pod_uid: Option<Uid>,
    },
    /// One pod, which need not exist.
    Pod {
        /// The owner.
        tenant: &'a TenantId,
        /// The pod's uid. Required only from kubelets.
        uid: Option<Uid>,
    },
    /// One machine.
    Node(&'a NodeName),
}

impl Resource<'_> {
    fn is(&self, kind: On) -> bool {
        match self {
            Self::Region => matches!(kind, On::Region | On::TenantOrRegion),
            Self::Tenant(_) => matches!(kind, On::Tenant | On::TenantOrRegion),
            Self::Secret { .. } => matches!(kind, On::Secret),
            Self::Pod { .. } => matches!(kind, On::Pod),
            Self::Node(_) => matches!(kind, On::Node),
        }
    }
}

/// The lookups in the replicated state that are needed to authorize a kubelet.
pub trait Pods {
    /// Whether the pod with this uid is bound to this machine, is this tenant's, is in this
    /// namespace and names this secret among its pull secrets.
    fn uses_secret(
        &self,
        node: &NodeName,
        tenant: &TenantId,
        namespace: &Namespace,
        secret: &SecretName,
        pod_uid: Uid,
    ) -> bool;

    /// Whether the pod with this uid is this tenant's and bound to this machine.
    fn bound_to(&self, node: &NodeName, tenant: &TenantId, pod_uid: Uid) -> bool;
}

/// A region without pods.
#[derive(Clone, Copy, Debug)]
pub struct NoPods;

impl Pods for NoPods {
    fn uses_secret(&self, _: &NodeName, _: &TenantId, _: &Namespace, _: &SecretName, _: Uid) -> bool {
        false
    }

    fn bound_to(&self, _: &NodeName, _: &TenantId, _: Uid) -> bool {
        false
    }
}

/// The result of an authorization check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// The request may proceed.
    Allow,
    /// Return PERMISSION_DENIED without reading the resource.
    Deny,
    /// Return exactly the error that a missing resource would get.
    DenyAsAbsent,
}

/// Decides whether `caller` may do `action` to `resource` in the region `here`.
pub fn decide(
    caller: &Caller,
    action: Action,
    resource: &Resource<'_>,
    here: &RegionName,
    pods: &dyn Pods,
) -> Decision {
    // A kubelet has no permissions outside its own region.
    let is_foreign = matches!(caller, Caller::Kubelet { region, .. } if region != here);
    decide_here(if is_foreign { &Caller::Anonymous } else { caller }, action, resource, pods)
}

/// [`decide`] without the region check. The state machine uses it, because it stores only its own
/// region's credentials.
pub fn decide_here(caller: &Caller, action: Action, resource: &Resource<'_>, pods: &dyn Pods) -> Decision {
    let (kind, allowed) = action.rule();
    // A resource of the wrong kind is a bug in the service.
    if !resource.is(kind) {
        return Decision::Deny;
    }
    for who in allowed {
        return match (who, caller) {
            // The role comes first: without it, the answer does not depend on the resource's owner.
            (CallerKind::User(role), Caller::Tenant { tenant, roles, .. }) if roles.allow(*role) => {
                for_tenant(tenant, action, resource)
            }
            (CallerKind::Kubelet, Caller::Kubelet { node_name, .. }) => {
                for_kubelet(node_name, resource, pods)
            }
            (CallerKind::AnyUser, Caller::Tenant { .. })
            | (CallerKind::Operator, Caller::Operator { .. }) => Decision::Allow,
            _ => continue,
        };
    }
    Decision::Deny
}

fn for_tenant(own: &TenantId, action: Action, resource: &Resource<'_>) -> Decision {
    let owner = match *resource {
        Resource::Tenant(tenant) | Resource::Secret { tenant, .. } | Resource::Pod { tenant, .. } => tenant,
        Resource::Region if action == Action::GetRegion => return Decision::Allow,
        Resource::Region | Resource::Node(_) => return Decision::Deny,
    };
    match action {
        _ if owner == own => Decision::Allow,
        // "Not found" would make no sense as the answer to a create.
        Action::CreateSecret | Action::CreatePod => Decision::Deny,
        Action::CreateCredential | Action::ChangeCredential | Action::DeleteCredential => Decision::Deny,
        _ => Decision::DenyAsAbsent,
    }
}

/// Never answers [`Decision::DenyAsAbsent`]: a kubelet must not learn what else exists.
fn for_kubelet(node: &NodeName, resource: &Resource<'_>, pods: &dyn Pods) -> Decision {
    let is_allowed = match *resource {
        Resource::Secret { tenant, namespace, name, pod_uid } => {
            pod_uid.is_some_and(|uid| pods.uses_secret(node, tenant, namespace, name, uid))
        }
        Resource::Pod { tenant, uid } => uid.is_some_and(|uid| pods.bound_to(node, tenant, uid)),
        Resource::Node(named) => named == node,
        Resource::Region => true,
        Resource::Tenant(_) => false,
    };
    if is_allowed { Decision::Allow } else { Decision::Deny }
}
