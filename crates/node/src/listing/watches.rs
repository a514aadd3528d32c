//! Limits the number of watches on this node: in total, per tenant and per machine.
//!
//! At a limit, a new watch ends the oldest one of a caller or tenant that has more than its fair
//! share, which *displaces* it. A `Holder` is a caller, and its `Group` a tenant or a machine.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_proto::problem::{self, Kind};
use pi_runtime::shutdown::Shutdown;
use pi_types::authorize::Caller;
use pi_types::shares::{Bounds, Group, Holder, Reached, Room, Shares, Ticket};
use tokio::sync::SetOnce;

use crate::config::Limits;
use crate::{Failure, Result};

/// A kubelet needs one watch, but its earlier ones may not have ended yet.
const WATCHES_PER_MACHINE_MAX: usize = 4;

/// Set when a watch loses its permit, to the error that ends it.
type Displaced = Arc<SetOnce<Kind>>;

/// The counters and settings that all watches of a node share.
pub(crate) struct Watches {
    max: usize,
    per_tenant_max: usize,
    open: Mutex<Shares<Displaced>>,
    pub(super) progress_every: Duration,
    pub(super) shutdown: Shutdown,
}

/// Counts as one watch until it is dropped or displaced.
pub(crate) struct WatchPermit {
    holder: Holder,
    ticket: Ticket,
    displaced: Displaced,
    pub(super) watches: Arc<Watches>,
}

impl Watches {
    pub(crate) fn new(limits: &Limits, shutdown: Shutdown) -> Arc<Self> {
        let max = limits.watches_max;
        let per_tenant_max = limits.watches_per_tenant_max;
        let progress_every = Duration::from_millis(limits.watch_progress_ms);
        Arc::new(Self { max, per_tenant_max, open: Mutex::default(), progress_every, shutdown })
    }

    pub(crate) fn enter(self: &Arc<Self>, caller: &Caller) -> Result<WatchPermit> {
        let holder = Holder::of(caller);
        let (tenant, group_max) = match &holder.group {
            Group::Tenant(tenant) => (Some(tenant), self.per_tenant_max),
            Group::Machine(_) | Group::Region => (None, WATCHES_PER_MACHINE_MAX),
        };
        let error = |reached| match reached {
            Reached::Table => Kind::NodeWatchesFull(self.max as u64),
            Reached::Group => Kind::TenantWatchesFull(problem::Limit {
                tenant: tenant.map(ToString::to_string),
                limit: group_max as u64,
            }),
        };

        let mut open = self.open.lock();
        match open.make_room(&holder, Bounds { table: self.max, group: group_max }) {
            Room::Free => {}
            // A tenant's limit displaces only its own watches, so the error names no other tenant.
            Room::Taken(other, reached) => _ = other.set(error(reached)),
            Room::Full(reached) => return Err(error(reached).into()),
        }

        let displaced = Displaced::default();
        let ticket = open.insert(&holder, Arc::clone(&displaced));
        Ok(WatchPermit { holder, ticket, displaced, watches: Arc::clone(self) })
    }
}

impl WatchPermit {
    /// Fails if another watch has taken this one's permit.
    pub(super) fn check(&self) -> Result<()> {
        self.displaced.get().map_or(Ok(()), |error| Err(error.clone().into()))
    }

    /// Waits until another watch takes this one's permit.
    pub(super) async fn displaced(&self) -> Failure {
        self.displaced.wait().await.clone().into()
    }
}

impl Drop for WatchPermit {
    fn drop(&mut self) {
        self.watches.open.lock().remove(&self.holder, self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(tenant: &str) -> Caller {
        let (tenant, name) = (tenant.parse().unwrap(), "ci".parse().unwrap());
        Caller::Tenant { tenant, name, roles: pi_auth::Roles::ALL, namespaces: None }
    }

    fn kind<T>(result: Result<T>) -> Option<Kind> {
        if let Err(Failure::Problem(kind)) = result { Some(*kind) } else { None }
    }

    #[test]
    fn watches_are_limited_per_tenant_and_per_node() {
        let limits = Limits { watches_max: 3, watches_per_tenant_max: 2, ..Default::default() };
        let watches = Watches::new(&limits, Shutdown::new());
        let enter = |tenant| watches.enter(&user(tenant));
        let (first, second) = (enter("a").unwrap(), enter("a").unwrap());
        let of_tenant = problem::Limit { tenant: Some("a".to_owned()), limit: 2 };
        assert_eq!(kind(enter("a")), Some(Kind::TenantWatchesFull(of_tenant)));
        let _third = enter("b").unwrap();
        assert_eq!(kind(enter("b")), Some(Kind::NodeWatchesFull(3)));

        // A tenant without a watch gets the permit of the largest tenant's oldest.
        let _fourth = enter("c").unwrap();
        assert_eq!((kind(first.check()), kind(second.check())), (Some(Kind::NodeWatchesFull(3)), None));
        drop(first);
        assert_eq!(kind(enter("d")), Some(Kind::NodeWatchesFull(3)));
        drop(second);
        assert!(enter("d").is_ok());
    }
}
