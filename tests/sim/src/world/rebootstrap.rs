//! Restores or recovers a region, as `docs/operating/backups.md` describes. The commands' checks
//! and files are left out, because they need RocksDB.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use pi_chaos::check::{Rule, Violation};
use pi_raft::store::Store as _;
use pi_raft::{GroupId, Member, StoreId, rebootstrap};
use pi_storage::memory::MemoryStore;
use rand::RngExt as _;

use super::{State, World};
use crate::faults::RebootstrapKind;
use crate::hosts::Machine;
use crate::invariants::Invariants;
use crate::operator::Order;

impl World<'_> {
    /// Begins a new group on the region's first machine, with the data of the leader.
    pub(super) fn rebootstrap(&mut self, region: usize, how: RebootstrapKind) {
        let source = self.leader(region).and_then(|at| self.sites[region][at].machine.disk.live());
        (0..self.nodes).for_each(|at| self.stop(region, at, false));
        self.invariants[region] = Invariants::default();

        let first = self.sites[region][0].machine.clone();
        let id = StoreId::from_bytes(self.rng.random());
        match source.context("the region has no leader").and_then(|it| start_new_group(&it, &first, id, how))
        {
            Ok(store) => first.disk.exchange(store),
            Err(error) => self.found.push(Violation::of_region(Rule::Fault, region, format!("{error:#}"))),
        }

        for at in 1..self.nodes {
            if how == RebootstrapKind::Restore {
                let empty = MemoryStore::with_id(StoreId::from_bytes(self.rng.random()));
                self.sites[region][at].machine.disk.exchange(empty);
            } else if let Some(new) = self.start_spare(region) {
                self.sites[region][at].state = State::Gone;
                self.orders.submit(Order::Add { new, replaces: 0 });
            }
        }
        self.sites[region].iter().for_each(|site| site.machine.disk.forget_former());
        (0..self.nodes).for_each(|at| self.start(region, at));
    }
}

/// A store with the id `id` that holds the state of `source`, and the start of a new group.
fn start_new_group(
    source: &MemoryStore,
    node: &Machine,
    id: StoreId,
    how: RebootstrapKind,
) -> Result<MemoryStore> {
    let store = Arc::new(MemoryStore::with_id(id));
    store.join_group(GroupId::from_bytes(uuid::Uuid::now_v7().into_bytes()))?;

    let view = source.freeze()?;
    let applied = view.meta().last_log_id.context("the leader has applied nothing")?;
    let (keys, digest) = view.totals()?;
    let mut receiver = store.receive()?;
    view.visit(&mut |key, value| receiver.put(key, value))?;
    store.install(receiver.finish(view.meta().clone(), keys, digest)?)?;
    store.purge(applied)?;

    // As in a backup, the stores of the former voters are of no use.
    let before = view.meta().last_membership.membership().nodes();
    let members = before.filter(|(member, _)| how == RebootstrapKind::Restore || **member == node.id());
    let members = members.map(|(member, addresses)| {
        let store = if *member == node.id() { id } else { StoreId::UNKNOWN };
        (*member, Member { store, ..addresses.clone() })
    });
    rebootstrap::run(store.clone(), node.id(), members.collect())?;
    Ok(store.fork())
}
