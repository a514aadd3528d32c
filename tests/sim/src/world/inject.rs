//! Begins and ends a world's faults. `crate::faults` says what each of them means.
//!
//! A fault may do something once when it begins, has [`Effect`]s while it lasts, and may need an
//! operator when it ends.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::Context as _;
use pi_chaos::check::{Rule, Violation};
use pi_raft::StoreId;
use pi_storage::memory::MemoryStore;
use rand::RngExt as _;

use super::effects::{Effect, OnLink, OnNode};
use super::{GATEWAY, State, World, kubelet_host};
use crate::disk::Trap;
use crate::faults::{Fault, FaultKind, KubeletFault, Pick};
use crate::full_log;
use crate::hosts::DiskPart;
use crate::network::machine;
use crate::operator::Order;

/// Added to the last byte of a machine's address when it moves.
const MOVED_BY: u8 = 100;

/// A fault that has begun and not ended.
pub(super) struct Present {
    pub fault: Fault,
    pub effects: Vec<Effect>,
}

/// A sender and a receiver.
type Link = (IpAddr, IpAddr);

impl World<'_> {
    /// Starts a fault, unless it does not apply in the current state.
    pub(super) fn begin(&mut self, fault: Fault) {
        if fault.what.changes_members() && self.is_changing_members(fault.region) {
            return;
        }

        // This comes first, because stopping a node can change which one counts as the leader.
        let effects = self.effects_of(fault);
        if self.strike(fault) {
            tracing::info!(region = fault.region, what = ?fault.what, "a fault begins");
            effects.iter().for_each(|effect| self.apply(*effect));
            self.present.push(Present { fault, effects });
        }
    }

    /// Ends a fault that was taken out of `present`. All other faults continue.
    pub(super) fn end(&mut self, Present { fault, effects }: &Present) {
        tracing::info!(region = fault.region, what = ?fault.what, "a fault ends");
        self.lift(effects);

        let sites = &self.sites[fault.region];
        match fault.what {
            FaultKind::Wipe(_) => {
                let wiped = self.members(fault.region).into_iter().find(|at| sites[*at].is_wiped);
                wiped.into_iter().for_each(|at| _ = self.replace(fault.region, at));
            }
            FaultKind::Move(_) | FaultKind::MoveAll => {
                let moved = sites.iter().filter(|site| has_moved(site.machine.address));
                moved.for_each(|site| self.orders.submit(Order::Move(site.machine.clone())));
            }
            _ => {}
        }
    }

    /// Whether the operator is at work, or will be. Operators make one change of members at a time.
    fn is_changing_members(&self, region: usize) -> bool {
        let mut faults = self.present.iter().map(|present| present.fault);
        !self.orders.is_idle() || faults.any(|fault| fault.region == region && fault.what.changes_members())
    }

    /// Does what a fault does once. Returns false if it does not apply in the current state.
    fn strike(&mut self, Fault { region, what, .. }: Fault) -> bool {
        let members = self.members(region);
        let name = self.sites[region][0].machine.region.clone();

        match what {
            FaultKind::CutPower(node) => self.stop(region, self.pick(region, node), true),
            FaultKind::CutAllPower => members.iter().for_each(|at| self.stop(region, *at, true)),
            FaultKind::CutVoter(node) => {
                self.sites[region][self.pick(region, node)].machine.disk.set_trap(Trap::Set)
            }
            FaultKind::Depose => {
                let Some(leader) = self.leader(region) else { return false };
                members.iter().filter(|at| **at != leader).for_each(|at| self.restart(region, *at));
            }
            FaultKind::FailDisk(node) => self.sites[region][self.pick(region, node)].machine.disk.fail(),
            FaultKind::LoseKms(node) => self.restart(region, self.pick(region, node)),
            FaultKind::Transfer => self.orders.submit(Order::Transfer(name)),
            FaultKind::RotateKey => self.orders.submit(Order::RotateKey(name)),
            FaultKind::Replace(node) => return self.replace(region, self.pick(region, node)),
            FaultKind::Wipe(node) => return self.wipe(region, self.pick(region, node)),
            FaultKind::Move(node) => return self.relocate(region, &[self.pick(region, node)]),
            FaultKind::MoveAll => return self.relocate(region, &members),
            FaultKind::Resize { leaving, pause } => self.resize(region, leaving, pause),
            FaultKind::FillLogs => self.fill_logs(region),
            FaultKind::Rebootstrap(how) => self.rebootstrap(region, how),
            FaultKind::Kubelet(index, KubeletFault::Wipe) => self.wipe_kubelet(index),
            FaultKind::Kubelet(index, KubeletFault::Delete) => {
                self.orders.submit(Order::DeleteMachine(name, self.kubelets[index].name.clone()));
            }
            _ => {}
        }
        true
    }

    /// What a fault that begins now does until it ends.
    fn effects_of(&self, Fault { region, what, .. }: Fault) -> Vec<Effect> {
        let members = self.members(region);
        let on =
            |nodes: &[usize], what| Vec::from_iter(nodes.iter().map(|&at| Effect::Node { region, at, what }));
        let on_node = |node, what| on(&[self.pick(region, node)], what);

        let gateway = machine(GATEWAY);
        let ip = |node| self.ip(region, self.pick(region, node));
        let to_peers = |node| self.links_of(region, ip(node));
        let to_peer = |node, distance| [(ip(node), self.ip(region, self.pick_after(region, node, distance)))];

        match what {
            FaultKind::Kill(node) | FaultKind::CutPower(node) => on_node(node, OnNode::Down),
            FaultKind::KillAll | FaultKind::CutAllPower => on(&members, OnNode::Down),
            // Killing the leader forces an election.
            FaultKind::CutVoter(node) => {
                [on_node(node, OnNode::Trapped), on(self.leader(region).as_slice(), OnNode::Down)].concat()
            }
            FaultKind::RunOnly(running) => {
                let stopped = members.iter().zip(running).filter(|(_, runs)| !runs);
                stopped.flat_map(|(at, _)| on(&[*at], OnNode::Down)).collect()
            }
            FaultKind::Starve(node, period) => on_node(node, OnNode::Starved(period)),
            FaultKind::StarveAll(period) => on(&members, OnNode::Starved(period)),
            FaultKind::LoseKms(node) => on_node(node, OnNode::NoKms),
            FaultKind::KillGateway => vec![Effect::GatewayDown],

            FaultKind::CutOff(node) => both_ways(&to_peers(node), OnLink::Drops),
            FaultKind::Depose => both_ways(&to_peers(Pick::Leader), OnLink::Drops),
            FaultKind::Mute(node) => along(&to_peers(node), OnLink::Drops),
            FaultKind::Deafen(node) => against(&to_peers(node), OnLink::Drops),
            FaultKind::Hold(node) => along(&to_peers(node), OnLink::Holds),
            FaultKind::CutLink(node, distance) => both_ways(&to_peer(node, distance), OnLink::Drops),
            FaultKind::LoseLarge(node) => both_ways(&to_peers(node), OnLink::DropsLarge),
            FaultKind::LoseLargeTo(node, distance) => along(&to_peer(node, distance), OnLink::DropsLarge),
            FaultKind::Hide(node) => both_ways(&[(gateway, ip(node))], OnLink::Drops),
            FaultKind::Slow(latency) => along(&self.links(region), OnLink::Jitter(latency)),
            FaultKind::FarNodes(time) => along(&self.links(region), OnLink::RoundTrip(time)),
            FaultKind::FarNode(node, time) => along(&to_peers(node), OnLink::RoundTrip(time)),
            FaultKind::FarGateway(time) => along(&self.links_of(region, gateway), OnLink::RoundTrip(time)),
            FaultKind::FarFromGateway(node, time) => along(&[(gateway, ip(node))], OnLink::RoundTrip(time)),

            FaultKind::SlowDisk(node, part, time) => on_node(node, OnNode::SyncTime(part, time)),
            FaultKind::SlowDisks(time) => on(&members, OnNode::SyncTime(DiskPart::Both, time)),
            FaultKind::FillDisk(node, mib) => on_node(node, OnNode::FreeBytes(mib << 20)),
            FaultKind::FillDisks => on(&members, OnNode::FreeBytes(1 << 20)),

            FaultKind::SetClock(node, ms) => on_node(node, OnNode::Skew(ms)),
            FaultKind::SetClocks(right, ms) => {
                let wrong = members.iter().filter(|at| **at != self.pick(region, right));
                wrong.flat_map(|at| on(&[*at], OnNode::Skew(ms))).collect()
            }
            FaultKind::SetAllClocks(ms) => vec![Effect::AllClocks(ms)],

            FaultKind::Kubelet(index, what) => on_kubelet(kubelet_host(index), what),
            FaultKind::FailDisk(_)
            | FaultKind::Transfer
            | FaultKind::RotateKey
            | FaultKind::Replace(_)
            | FaultKind::Wipe(_)
            | FaultKind::Move(_)
            | FaultKind::MoveAll
            | FaultKind::Resize { .. }
            | FaultKind::FillLogs
            | FaultKind::Rebootstrap(_) => Vec::new(),
        }
    }

    /// The index of the machine that `node` selects.
    fn pick(&self, region: usize, node: Pick) -> usize {
        let members = self.members(region);
        match node {
            Pick::Member(position) => members[position % members.len()],
            Pick::Leader => self.leader(region).unwrap_or(members[0]),
        }
    }

    /// The index of the member that is `distance` positions after `node`.
    fn pick_after(&self, region: usize, node: Pick, distance: usize) -> usize {
        let position = self.members(region).iter().position(|at| *at == self.pick(region, node));
        self.pick(region, Pick::Member(position.unwrap_or_default() + distance))
    }

    pub(super) fn ip(&self, region: usize, at: usize) -> IpAddr {
        machine(self.sites[region][at].machine.address)
    }

    /// The machines of a region that are on the network, except `own`.
    fn peers(&self, region: usize, own: IpAddr) -> Vec<IpAddr> {
        let connected = self.sites[region].iter().filter(|site| site.is_connected);
        connected.map(|site| machine(site.machine.address)).filter(|ip| *ip != own).collect()
    }

    /// The links from `own` to the machines of a region.
    fn links_of(&self, region: usize, own: IpAddr) -> Vec<Link> {
        self.peers(region, own).into_iter().map(|other| (own, other)).collect()
    }

    /// The links between the machines of a region, in both directions.
    fn links(&self, region: usize) -> Vec<Link> {
        let all = self.peers(region, machine(GATEWAY));
        all.into_iter().flat_map(|own| self.links_of(region, own)).collect()
    }

    fn fill_logs(&mut self, region: usize) {
        let leader = self.leader(region).and_then(|at| self.sites[region][at].machine.disk.live());
        (0..self.nodes).for_each(|at| self.stop(region, at, false));

        let machines = self.sites[region][..self.nodes].iter().map(|site| &site.machine);
        let filled = leader.context("the region has no leader").and_then(|it| full_log::write(&it, machines));
        if let Err(error) = filled {
            self.found.push(Violation::of_region(Rule::Fault, region, format!("{error:#}")));
        }
        (0..self.nodes).for_each(|at| self.start(region, at));
    }

    /// Orders the replacement of a member. Returns false if no spare machine is left.
    fn replace(&mut self, region: usize, at: usize) -> bool {
        let Some(new) = self.start_spare(region) else { return false };
        self.orders.submit(Order::Add { new, replaces: self.sites[region][at].machine.id() });
        true
    }

    /// Orders two more nodes, and then the removal of the machines with the indexes `leaving`.
    fn resize(&mut self, region: usize, leaving: [usize; 2], pause: Duration) {
        let spares = [self.start_spare(region), self.start_spare(region)];
        let grow = spares.into_iter().flatten().map(|new| Order::Add { new, replaces: 0 });
        let shrink = leaving.map(|at| Order::Remove(self.sites[region][at].machine.clone()));
        self.orders.submit_in_turn(grow.chain(shrink).flat_map(|step| [Order::Wait(pause), step]).collect());
    }

    fn wipe_kubelet(&mut self, index: usize) {
        self.sim.crash(kubelet_host(index));
        if let Err(error) = self.kubelets[index].wipe() {
            self.found.push(Violation::of_region(Rule::Fault, 0, format!("cannot wipe a kubelet: {error}")));
        }
    }

    /// Restarts a node with an empty disk. Returns false if the region need not survive that,
    /// because it lacks a voter or has already lost a disk.
    fn wipe(&mut self, region: usize, at: usize) -> bool {
        let sites = &self.sites[region];
        let members = self.members(region);
        let lost = sites[at].machine.id();
        let knows_all = |other: &usize| {
            *other != at && sites[*other].machine.disk.electors_without(lost) == self.nodes - 1
        };
        let is_redundant = members.iter().any(knows_all) && members.iter().all(|it| !sites[*it].is_wiped);
        if !is_redundant || sites.iter().all(|site| site.state != State::Spare) {
            return false;
        }

        self.stop(region, at, false);
        let empty = MemoryStore::with_id(StoreId::from_bytes(self.rng.random()));
        self.sites[region][at].machine.disk.exchange(empty);
        self.sites[region][at].is_wiped = true;
        self.start(region, at);
        true
    }

    /// Restarts nodes at new addresses, as `docs/operating/scaling.md` describes. Returns false if
    /// a node of the region has moved before, or another fault keeps one of them down.
    fn relocate(&mut self, region: usize, moving: &[usize]) -> bool {
        let is_repeated = self.sites[region].iter().any(|site| has_moved(site.machine.address));
        if is_repeated || moving.iter().any(|at| self.is_kept_down(region, *at)) {
            return false;
        }

        let mut moved = Vec::new();
        for at in moving {
            self.stop(region, *at, false);
            let site = &mut self.sites[region][*at];
            site.machine.address = Ipv4Addr::from_bits(site.machine.address.to_bits() + u32::from(MOVED_BY));
            site.is_connected = false;
            moved.push(format!("{}={}", site.machine.id(), site.machine.raft_address()));
        }

        if moving.len() > 1 {
            moving.iter().for_each(|at| self.sites[region][*at].machine.raft.moved.clone_from(&moved));
            self.restart_gateway();
        }
        moving.iter().for_each(|at| self.start(region, *at));
        true
    }
}

fn has_moved(address: Ipv4Addr) -> bool {
    address.octets()[3] > MOVED_BY
}

fn on_kubelet(host: IpAddr, what: KubeletFault) -> Vec<Effect> {
    let to_gateway = [(host, machine(GATEWAY))];
    match what {
        KubeletFault::Kill | KubeletFault::Wipe => vec![Effect::KubeletDown(host)],
        KubeletFault::CutOff => both_ways(&to_gateway, OnLink::Drops),
        KubeletFault::Pause => along(&to_gateway, OnLink::Holds),
        KubeletFault::Delete => Vec::new(),
    }
}

fn along(links: &[Link], what: OnLink) -> Vec<Effect> {
    links.iter().map(|&(from, to)| Effect::Link { from, to, what }).collect()
}

fn against(links: &[Link], what: OnLink) -> Vec<Effect> {
    links.iter().map(|&(to, from)| Effect::Link { from, to, what }).collect()
}

fn both_ways(links: &[Link], what: OnLink) -> Vec<Effect> {
    [along(links, what), against(links, what)].concat()
}
