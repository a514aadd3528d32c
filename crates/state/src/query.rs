//! Reads of the state.
//!
//! A query reads only what it returns, except for lists with a selector, [`deleted`], [`totals`],
//! [`expiries()`], [`RegistryCount`] and [`verify_digest`]. A query of several steps needs a view
//! that does not change meanwhile; see the storage contract in `pi-raft`.

mod expiries;
mod feed;
mod history;
mod inventory;
mod pods;
mod region;
mod registry;
mod secrets;
mod tenants;

use pi_types::{Namespace, PrincipalName, RequestId, SecretName, Selector, TenantId};

use crate::keys::tenant::Tenant;
use crate::keys::{END, FIRST, Name, REQUESTS, Range, TENANTS, Table};
use crate::{Command, DigestCheck, Fatal, Read, Response};

pub use crate::keys::records::{AuditHead, ChangeKind, NodeIds};
pub use expiries::*;
pub use feed::*;
pub use history::*;
pub use inventory::*;
pub use pods::*;
pub use region::*;
pub use registry::*;
pub use secrets::*;
pub use tenants::*;

/// The full name of a secret or a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectPath<N> {
    /// The owner.
    pub tenant: TenantId,
    /// The namespace.
    pub namespace: Namespace,
    /// The name within the namespace.
    pub name: N,
}

impl<N> ObjectPath<N> {
    fn key(&self) -> (&TenantId, &Namespace, &N) {
        (&self.tenant, &self.namespace, &self.name)
    }
}

/// Selects a page of a tenant's secrets or pods, ordered by namespace and name.
#[derive(Clone, Debug)]
pub struct ListQuery<'a, N = SecretName> {
    /// The owner.
    pub tenant: &'a TenantId,
    /// `None` lists all namespaces.
    pub namespace: Option<&'a Namespace>,
    /// Filters by labels.
    pub selector: &'a Selector,
    /// The last item of the previous page.
    pub after: Option<(Namespace, N)>,
    /// The maximum number of items.
    pub limit: usize,
}

fn list_range<N: Name, V>(table: Table<(TenantId, Namespace, N), V>, query: &ListQuery<'_, N>) -> Range {
    let after = query.after.as_ref().map(|(namespace, name)| table.key((query.tenant, namespace, name)));
    table.under(query.tenant, query.namespace).after(after)
}

/// How much of its quota a tenant uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The tenant's number of secrets or pods, across all namespaces.
    pub used: u32,
    /// The maximum number allowed.
    pub quota: u32,
}

/// Sums over all tenants, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Tenants that have a secret or a pod.
    pub tenants: u64,
    /// Secrets.
    pub secrets: u64,
    /// Pods.
    pub pods: u64,
    /// Tenants that have as many secrets as their quota allows.
    pub full_of_secrets: u64,
    /// Tenants that have as many pods as their quota allows.
    pub full_of_pods: u64,
}

/// Sums over all tenants. It reads every tenant's record, so do not call it for each request.
pub fn totals(state: &dyn Read) -> Result<Totals, Fatal> {
    let mut totals = Totals::default();
    TENANTS.all().each(state, |key, value| {
        let record @ Tenant { secrets, pods, .. } = TENANTS.decode(key, value)?;
        totals.tenants += u64::from(secrets > 0 || pods > 0);
        totals.secrets += u64::from(secrets);
        totals.pods += u64::from(pods);
        totals.full_of_secrets += u64::from(secrets > 0 && secrets >= record.secrets_quota());
        totals.full_of_pods += u64::from(pods > 0 && pods >= record.pods_quota());
        Ok(())
    })?;
    Ok(totals)
}

/// Recomputes the whole state's checksum, for comparison with [`crate::Header::digest`].
pub fn verify_digest(state: &dyn Read) -> Result<[u8; 16], Fatal> {
    let mut check = DigestCheck::default();
    Range { from: FIRST.to_vec(), to: END.to_vec() }.each(state, |key, value| check.add(key, value))?;
    Ok(check.digest())
}

/// Whether an answer is stored for the command's request id. If so, the command is a retry, and
/// applying it would not run it again.
pub fn is_answered(state: &dyn Read, command: &Command) -> Result<bool, Fatal> {
    REQUESTS.contains(state, command.request_key())
}

/// The remembered answer to a request, marked as replayed.
pub fn stored_response(
    state: &dyn Read,
    tenant: Option<&TenantId>,
    principal: &PrincipalName,
    request_id: &RequestId,
) -> Result<Option<Response>, Fatal> {
    Ok(REQUESTS.get(state, (*request_id, tenant, principal))?.map(|request| request.replay()))
}

fn read_tenant(state: &dyn Read, tenant: &TenantId) -> Result<Tenant, Fatal> {
    Ok(TENANTS.get(state, Some(tenant))?.unwrap_or_default())
}
