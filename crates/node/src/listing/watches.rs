//! Limits the number of watches on this node, and the memory of their unsent messages.
//!
//! At a limit, a new watch ends the oldest one of a caller or tenant that has more than its fair
//! share, which *displaces* it. A `Holder` is a caller, and its `Group` a tenant or a machine.
//! Tenants and machines have separate limits, so neither can displace the other's watches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_proto::problem::{self, Kind};
use pi_runtime::shutdown::Shutdown;
use pi_types::authorize::Caller;
use pi_types::limits::MACHINE_WATCHES_MAX;
use pi_types::shares::{Bounds, Group, Holder, Reached, Room, Shares, Ticket};
use tokio::sync::SetOnce;

use crate::config::Limits;
use crate::{Failure, Result};

/// A kubelet needs one watch, but its earlier ones may not have ended yet.
const WATCHES_PER_MACHINE_MAX: usize = 4;

/// Unsent messages are counted in whole units of this size. So a watch with less, which the number
/// of watches bounds, is never ended for it.
pub(super) const UNIT_BYTES: usize = 4 * 1024;
/// The budget for the unsent messages of a [`Pool`].
const UNSENT_UNITS_MAX: usize = 32 * 1024 * 1024 / UNIT_BYTES;

/// Set when a watch loses its permit, to the error that ends it.
type Displaced = Arc<SetOnce<Kind>>;
type Table = Mutex<Shares<Displaced>>;

/// The counters and settings that all watches of a node share.
pub(crate) struct Watches {
    max: usize,
    per_tenant_max: usize,
    of_tenants: Pool,
    of_machines: Pool,
    pub(super) progress_every: Duration,
    pub(super) shutdown: Shutdown,
}

/// The watches that can displace each other.
#[derive(Default)]
struct Pool {
    open: Table,
    /// An entry for each unit of the messages that wait for their watchers.
    unsent: Table,
}

/// Counts as one watch until it is dropped or displaced.
pub(crate) struct WatchPermit {
    holder: Holder,
    ticket: Ticket,
    /// This watch's entries in [`Pool::unsent`].
    unsent: Vec<Ticket>,
    displaced: Displaced,
    pub(super) watches: Arc<Watches>,
}

impl Watches {
    pub(crate) fn new(limits: &Limits, shutdown: Shutdown) -> Arc<Self> {
        Arc::new(Self {
            max: limits.watches_max,
            per_tenant_max: limits.watches_per_tenant_max,
            of_tenants: Pool::default(),
            of_machines: Pool::default(),
            progress_every: Duration::from_millis(limits.watch_progress_ms),
            shutdown,
        })
    }

    pub(crate) fn enter(self: &Arc<Self>, caller: &Caller) -> Result<WatchPermit> {
        let holder = Holder::of(caller);
        let (tenant, bounds) = match &holder.group {
            Group::Tenant(tenant) => (Some(tenant), Bounds { table: self.max, group: self.per_tenant_max }),
            Group::Machine(_) | Group::Region => {
                (None, Bounds { table: MACHINE_WATCHES_MAX, group: WATCHES_PER_MACHINE_MAX })
            }
        };
        let error = |reached| match reached {
            Reached::Table => Kind::NodeWatchesFull(bounds.table as u64),
            Reached::Group => Kind::TenantWatchesFull(problem::Limit {
                tenant: tenant.map(ToString::to_string),
                limit: bounds.group as u64,
            }),
        };

        let mut open = self.pool(&holder).open.lock();
        match open.make_room(&holder, bounds) {
            Room::Free => {}
            // A tenant's limit displaces only its own watches, so the error names no other tenant.
            Room::Taken(other, reached) => _ = other.set(error(reached)),
            Room::Full(reached) => return Err(error(reached).into()),
        }

        let displaced = Displaced::default();
        let ticket = open.insert(&holder, Arc::clone(&displaced));
        Ok(WatchPermit { holder, ticket, unsent: Vec::new(), displaced, watches: Arc::clone(self) })
    }

    fn pool(&self, holder: &Holder) -> &Pool {
        if matches!(holder.group, Group::Tenant(_)) { &self.of_tenants } else { &self.of_machines }
    }
}

impl WatchPermit {
    /// Records how many bytes of messages wait for this watch's watcher. Beyond the budget, the
    /// largest caller of the largest tenant loses the watch that has waited longest.
    pub(super) fn set_unsent(&mut self, bytes: usize) {
        let units = bytes / UNIT_BYTES;
        if units == 0 && self.unsent.is_empty() {
            return;
        }

        let mut table = self.watches.pool(&self.holder).unsent.lock();
        for ticket in self.unsent.drain(..) {
            table.remove(&self.holder, ticket);
        }
        self.unsent.extend((0..units).map(|_| table.insert(&self.holder, Arc::clone(&self.displaced))));

        while table.entries() > UNSENT_UNITS_MAX
            && let Some(loser) = table.largest().and_then(|largest| table.remove_oldest(&largest))
        {
            _ = loser.set(Kind::SlowWatcher(()));
        }
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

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
        self.set_unsent(0);
        self.watches.pool(&self.holder).open.lock().remove(&self.holder, self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(tenant: &str) -> Caller {
        let (tenant, name) = (tenant.parse().unwrap(), "ci".parse().unwrap());
        Caller::Tenant { tenant, name, roles: pi_auth::Roles::ALL, namespaces: None }
    }

    fn kubelet(number: usize) -> Caller {
        Caller::Kubelet {
            node_name: format!("m{number}").parse().unwrap(),
            name: "kubelet".parse().unwrap(),
            region: "eu".parse().unwrap(),
        }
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

    #[test]
    fn all_machines_and_all_tenants_watches_fit_together() {
        let limits = Limits::default();
        let watches = Watches::new(&limits, Shutdown::new());
        let of_machines = (0..2 * pi_types::limits::MACHINES_MAX).map(|number| kubelet(number / 2));
        let of_tenants = (0..limits.watches_max).map(|number| user(&format!("t{number}")));

        let permits = Vec::from_iter(of_machines.chain(of_tenants).map(|it| watches.enter(&it).unwrap()));
        assert!(permits.iter().all(|permit| permit.check().is_ok()));
        assert!(permits.len() < limits.streams_per_connection_max as usize);
    }

    #[test]
    fn beyond_the_budget_the_tenant_with_the_most_unsent_data_loses_its_oldest() {
        const QUARTER: usize = UNSENT_UNITS_MAX * UNIT_BYTES / 4;
        let watches = Watches::new(&Limits::default(), Shutdown::new());
        let mut permits = ["small", "large", "large", "large"].map(|it| watches.enter(&user(it)).unwrap());
        permits.iter_mut().for_each(|permit| permit.set_unsent(QUARTER));
        assert!(permits.iter().all(|permit| permit.check().is_ok()));

        // The first watch of `large` is read, and gets further messages.
        permits[1].set_unsent(QUARTER);
        watches.enter(&user("new")).unwrap().set_unsent(UNIT_BYTES);
        let ends = permits.each_ref().map(|permit| kind(permit.check()));
        assert_eq!(ends, [None, None, Some(Kind::SlowWatcher(())), None]);

        drop(permits);
        assert_eq!(watches.of_tenants.unsent.lock().entries(), 0);
    }

    #[test]
    fn unsent_data_of_machines_ends_no_watch_of_a_tenant() {
        let watches = Watches::new(&Limits::default(), Shutdown::new());
        let of_machine = |number| {
            let mut permit = watches.enter(&kubelet(number)).unwrap();
            permit.set_unsent(8 * UNIT_BYTES);
            permit
        };
        let of_machines = Vec::from_iter((0..UNSENT_UNITS_MAX / 8).map(of_machine));

        let mut of_tenant = watches.enter(&user("acme")).unwrap();
        of_tenant.set_unsent(48 * UNIT_BYTES);
        assert_eq!(kind(of_tenant.check()), None);
        assert!(of_machines.iter().all(|permit| permit.check().is_ok()));
    }
}
