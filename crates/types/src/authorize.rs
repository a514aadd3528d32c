//! Who may do what: one pure table of (caller, action, resource), deny by default.
//!
//! Responsible for the decision and nothing else: no IO, no clock, no policy of its own. Who the caller is was proven before
//! (`pi_auth::jwt`, `pi_auth::tls`); which pods run where, the replicated state knows and tells through [`Pods`]. The same
//! function decides in the service (reads, and writes before they are proposed) and in `apply` (writes, again).
//!
//! The decision never depends on whether the resource exists, nor on another tenant's data: a refusal tells nothing but
//! what the caller's own credential says. [`Decision::DenyAsAbsent`] is for what belongs to another tenant: the answer
//! must be the one for a thing that does not exist.
//!
//! The whole table is written out in `authorize/table.txt`, which a test compares with what [`decide`] says.
//!
//! **Invariant:** an operator, a gateway and a node never touch a tenant's secret; a kubelet accesses only what pods
//! bound to it name; nobody reaches another tenant.

#[cfg(test)]
mod tests;

use crate::credential::{CredentialRecord, Grant, NodeName, Role, Roles};
use crate::{Namespace, PrincipalName, RegionName, SecretName, TenantId, Uid};

/// Who asks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Caller {
    /// Nobody: a request without a credential.
    Anonymous,
    /// A user of one tenant.
    Tenant {
        /// Owns the secrets.
        tenant: TenantId,
        /// Which of the tenant's credentials.
        name: PrincipalName,
        /// What it may do.
        roles: Roles,
    },
    /// The kubelet of one machine.
    Kubelet {
        /// Which credential.
        name: PrincipalName,
        /// The machine.
        node_name: NodeName,
        /// The only region that serves it.
        region: RegionName,
    },
    /// Runs regions.
    Operator {
        /// Which operator.
        name: PrincipalName,
    },
    /// A gateway, by its certificate.
    Gateway {
        /// Which gateway.
        name: PrincipalName,
    },
    /// A node, by its certificate.
    Node {
        /// The region it is a node of.
        region: RegionName,
        /// Which node.
        id: u64,
    },
}

impl From<&CredentialRecord> for Caller {
    /// Ignores `disabled`: the verifier refuses such a credential, and `apply` must look itself.
    fn from(record: &CredentialRecord) -> Self {
        let name = record.principal.clone();
        match record.grant.clone() {
            Grant::Tenant { tenant, roles } => Self::Tenant { tenant, name, roles },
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

            /// The action in records and metrics; never renamed.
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
    /// Reads a payload.
    AccessSecret "access_secret" => "access the payload of secrets",
    /// Asks which credential pulls an image.
    AccessImage "access_image" => "ask for the credential of an image",
    /// Lists metadata.
    ListSecrets "list_secrets" => "list secrets",
    /// Changes a secret.
    UpdateSecret "update_secret" => "update secrets",
    /// Deletes a secret.
    DeleteSecret "delete_secret" => "delete secrets",
    /// Follows changes of metadata.
    WatchSecrets "watch_secrets" => "watch secrets",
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
    /// Reports what became of a pod.
    SetPodStatus "set_pod_status" => "report the status of pods",
    /// Announces a machine.
    RegisterNode "register_node" => "register a machine",
    /// Says that a machine lives.
    Heartbeat "heartbeat" => "report the heartbeat of a machine",
    /// Follows the pods bound to a machine, and the metadata of the secrets they name.
    WatchNode "watch_node" => "watch the pods of a machine",
    /// Lists machines.
    ListNodes "list_nodes" => "list machines",
    /// Deletes a machine that is gone for good.
    DeleteNode "delete_node" => "delete machines",
    /// Lists the regions. Public.
    ListRegions "list_regions" => "list regions",
    /// Reads the region's health and the caller's own quota.
    GetRegion "get_region" => "read the region's state",
    /// Forms the region's group.
    Bootstrap "bootstrap" => "bootstrap the region",
    /// Sets a tenant's quota.
    SetQuota "set_quota" => "set quotas",
    /// Reads a node's status.
    ReadStatus "read_status" => "read the node's status",
    /// Makes a credential, of any kind.
    CreateCredential "create_credential" => "create credentials",
    /// Lists credentials, without their secret keys.
    ListCredentials "list_credentials" => "list credentials",
    /// Disables a credential, enables it, or changes its roles.
    ChangeCredential "change_credential" => "change credentials",
    /// Deletes a credential.
    DeleteCredential "delete_credential" => "delete credentials",
    /// Replaces the region's seed and seals every payload anew.
    RotateKey "rotate_key" => "rotate the region's key",
    /// Adds, removes and promotes nodes, hands leadership over.
    ChangeMembership "change_membership" => "change the region's members",
    /// Takes a backup, payloads sealed.
    Backup "backup" => "back up the region",
    /// The Raft protocol between the nodes of one region.
    Raft "raft" => "take part in the region's consensus",
    /// Learns the region's members and leader in order to route.
    GetMembers "get_members" => "read the region's members",
    /// Passes on requests of users, each with its own credential.
    Forward "forward" => "forward requests",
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
enum Who {
    /// Needs no credential.
    Anyone,
    /// A tenant's user with this role, on the tenant's own resources.
    User(Role),
    /// A kubelet, on its own machine, that machine's pods and the secrets that they name.
    Kubelet,
    Operator,
    Gateway,
    Node,
}

impl Action {
    /// The table of permissions. Everything that it does not list is denied. A row lists the
    /// least role first.
    const fn rule(self) -> (On, &'static [Who]) {
        use {Action::*, Role::*, Who::*};
        match self {
            CreateSecret | UpdateSecret | DeleteSecret => (On::Secret, &[User(Writer)]),
            GetSecret => (On::Secret, &[User(MetadataReader)]),
            AccessSecret => (On::Secret, &[User(Accessor), Kubelet]),
            AccessImage => (On::Tenant, &[User(Puller)]),
            ListSecrets | WatchSecrets | ListPods | WatchPods => (On::Tenant, &[User(MetadataReader)]),
            CreatePod | DeletePod => (On::Pod, &[User(Writer)]),
            GetPod => (On::Pod, &[User(MetadataReader)]),
            SetPodStatus => (On::Pod, &[Kubelet]),
            RegisterNode | Heartbeat | WatchNode => (On::Node, &[Kubelet]),
            ListNodes | DeleteNode | Bootstrap | ReadStatus | RotateKey | ChangeMembership | Backup => {
                (On::Region, &[Operator])
            }
            ListRegions => (On::Region, &[Anyone]),
            GetRegion => {
                (On::Region, &[User(MetadataReader), User(Writer), User(Accessor), Kubelet, Operator])
            }
            SetQuota => (On::Tenant, &[Operator]),
            CreateCredential | ChangeCredential | DeleteCredential => (On::TenantOrRegion, &[Operator]),
            // Operators create a tenant's credentials; the tenant only sees them.
            ListCredentials => (On::TenantOrRegion, &[User(Admin), Operator]),
            Raft => (On::Region, &[Node]),
            GetMembers | Forward => (On::Region, &[Gateway]),
        }
    }

    /// The least role that allows a tenant's user the action, if any does.
    pub const fn role(self) -> Option<Role> {
        match self.rule() {
            (_, [Who::User(role), ..]) => Some(*role),
            _ => None,
        }
    }
}

/// What is to be acted on. The node builds it from the request; for a tenant's request, `tenant` is the caller's own
/// unless the request names another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The region as a whole.
    Region,
    /// All that a tenant has of the kind that the action names; or its quota.
    Tenant(&'a TenantId),
    /// One secret, present or absent.
    Secret {
        /// Owns it.
        tenant: &'a TenantId,
        /// Where.
        namespace: &'a Namespace,
        /// Which.
        name: &'a SecretName,
        /// The pod for which a kubelet asks; `None` from anybody else.
        pod_uid: Option<Uid>,
    },
    /// One pod, present or absent.
    Pod {
        /// Owns it.
        tenant: &'a TenantId,
        /// Which life of it; a kubelet must say, users need not.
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

/// What the node authorizer must know of pods; answered from replicated state.
pub trait Pods {
    /// Whether the pod with this uid is bound to this machine, is this tenant's, is in this namespace and names this
    /// secret among its pull secrets.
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

/// The answer of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// Go on.
    Allow,
    /// PERMISSION_DENIED, before anything about the resource is looked at.
    Deny,
    /// The very answer for a resource that does not exist.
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
    let is_foreign = match caller {
        Caller::Kubelet { region, .. } | Caller::Node { region, .. } => region != here,
        Caller::Anonymous | Caller::Tenant { .. } | Caller::Operator { .. } | Caller::Gateway { .. } => false,
    };
    // Elsewhere a kubelet or node is nobody.
    decide_here(if is_foreign { &Caller::Anonymous } else { caller }, action, resource, pods)
}

/// [`decide`], for who knows that the caller is of this region, if it is of one: the state machine, which keeps its own
/// region's credentials only.
pub fn decide_here(caller: &Caller, action: Action, resource: &Resource<'_>, pods: &dyn Pods) -> Decision {
    let (kind, allowed) = action.rule();
    // A resource of the wrong kind is a bug in the service.
    if !resource.is(kind) {
        return Decision::Deny;
    }
    for who in allowed {
        return match (who, caller) {
            // The role comes first: without it, the answer does not depend on the resource's owner.
            (Who::User(role), Caller::Tenant { tenant, roles, .. }) if roles.allow(*role) => {
                for_tenant(tenant, action, resource)
            }
            (Who::Kubelet, Caller::Kubelet { node_name, .. }) => for_kubelet(node_name, resource, pods),
            (Who::Anyone, _)
            | (Who::Operator, Caller::Operator { .. })
            | (Who::Gateway, Caller::Gateway { .. })
            | (Who::Node, Caller::Node { .. }) => Decision::Allow,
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
