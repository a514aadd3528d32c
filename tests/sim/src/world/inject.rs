//! Begins and ends a world's faults. `crate::faults` says what each of them means.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::Context as _;
use pi_chaos::check::{Rule, Violation};
use pi_raft::StoreId;
use pi_storage::memory::MemoryStore;
use rand::Rng as _;
use turmoil::Sim;

use super::{GATEWAY, State, World};
use crate::damage::{CUT, Condition, Damage};
use crate::disk::Trap;
use crate::faults::{Fault, FaultKind, Pick};
use crate::hosts::{self, DiskPart};
use crate::network::{self, machine};
use crate::operator::Order;
use crate::{full_log, seeded, streams};

/// Added to the last byte of a machine's address when it moves.
const MOVED_BY: u8 = 100;

impl World<'_> {
    /// Starts a fault. Returns false if it does not apply in the current state.
    pub(super) fn begin(&mut self, fault: Fault) -> bool {
        let region = fault.region;
        let members = self.members(region);
        let leader = self.leader(region);
        let which = |pick| match pick {
            Pick::Member(position) => members[position % members.len()],
            Pick::Leader => leader.unwrap_or(members[0]),
        };
        let after = |pick, distance: usize| {
            let position = members.iter().position(|at| *at == which(pick)).unwrap_or_default();
            members[(position + distance) % members.len()]
        };
        let name = self.sites[region][0].machine.region.clone();

        match fault.what {
            FaultKind::Kill(node) => self.stop(region, which(node), false),
            FaultKind::KillAll => members.iter().for_each(|at| self.stop(region, *at, false)),
            FaultKind::CutPower(node) => self.stop(region, which(node), true),
            FaultKind::CutAllPower => members.iter().for_each(|at| self.stop(region, *at, true)),
            FaultKind::CutVoter(node) => {
                self.sites[region][which(node)].machine.disk.set_trap(Trap::Set);
                // Force an election. If the voter is the leader, it is simply killed.
                leader.into_iter().for_each(|leader| self.stop(region, leader, false));
            }
            FaultKind::RunOnly(running) => {
                let stopped = members.iter().zip(running).filter(|(_, runs)| !runs);
                stopped.for_each(|(at, _)| self.stop(region, *at, false));
            }
            FaultKind::CutOff(node) => self.cut(region, which(node), |sim, a, b| sim.partition(a, b)),
            FaultKind::Depose => {
                let Some(leader) = leader else { return false };
                self.cut(region, leader, |sim, a, b| sim.partition(a, b));
                members.iter().filter(|at| **at != leader).for_each(|at| self.restart(region, *at));
            }
            FaultKind::Mute(node) => self.cut(region, which(node), |sim, a, b| sim.partition_oneway(a, b)),
            FaultKind::Deafen(node) => self.cut(region, which(node), |sim, a, b| sim.partition_oneway(b, a)),
            FaultKind::Hold(node) => self.cut(region, which(node), |sim, a, b| sim.hold(a, b)),
            FaultKind::CutLink(node, distance) => {
                let (own, other) = (self.ip(region, which(node)), self.ip(region, after(node, distance)));
                self.sim.partition(own, other);
                self.note_round_trip(own, other, CUT);
            }
            FaultKind::LoseLarge(node) => self.cut(region, which(node), |_, a, b| {
                streams::lose_large_packets(a, b);
                streams::lose_large_packets(b, a);
            }),
            FaultKind::LoseLargeTo(node, distance) => {
                let (own, other) = (self.ip(region, which(node)), self.ip(region, after(node, distance)));
                streams::lose_large_packets(own, other);
                self.note_round_trip(own, other, CUT);
            }
            FaultKind::Hide(node) => {
                let own = self.ip(region, which(node));
                self.sim.partition(machine(GATEWAY), own);
                self.note_round_trip(machine(GATEWAY), own, CUT);
            }
            FaultKind::Slow(latency) => {
                for (a, b) in self.links(region) {
                    self.sim.set_link_max_message_latency(a, b, latency);
                }
            }
            FaultKind::FarNodes(time) => self.slow_down(self.links(region), time),
            FaultKind::FarNode(node, time) => {
                self.slow_down(self.links_of(region, self.ip(region, which(node))), time);
            }
            FaultKind::FarGateway(time) => self.slow_down(self.links_of(region, machine(GATEWAY)), time),
            FaultKind::FarFromGateway(node, time) => {
                self.slow_down(vec![(machine(GATEWAY), self.ip(region, which(node)))], time);
            }
            FaultKind::Starve(node, period) => self.starve(region, which(node), period),
            FaultKind::StarveAll(period) => members.iter().for_each(|at| self.starve(region, *at, period)),
            FaultKind::SlowDisk(node, part, time) => {
                self.sites[region][which(node)].machine.slow_down(part, time);
            }
            FaultKind::SlowDisks(time) => {
                members.iter().for_each(|at| self.sites[region][*at].machine.slow_down(DiskPart::Both, time));
            }
            FaultKind::FailDisk(node) => self.sites[region][which(node)].machine.disk.fail(),
            FaultKind::FillDisks => {
                members.iter().for_each(|at| self.sites[region][*at].machine.disk.set_free(1024 * 1024));
            }
            FaultKind::FillDisk(node, mib) => {
                self.sites[region][which(node)].machine.disk.set_free(mib << 20)
            }
            FaultKind::SetClock(node, ms) => {
                seeded::set_clock(self.sites[region][which(node)].machine.clock, ms)
            }
            FaultKind::SetClocks(right, ms) => {
                let wrong = members.iter().filter(|at| **at != which(right));
                wrong.for_each(|at| seeded::set_clock(self.sites[region][*at].machine.clock, ms));
            }
            FaultKind::SetAllClocks(ms) => seeded::set_all_clocks(ms),
            FaultKind::LoseKms(node) => {
                hosts::set_kms(self.sites[region][which(node)].machine.clock, false);
                self.restart(region, which(node));
            }
            FaultKind::KillGateway => self.sim.crash(machine(GATEWAY)),
            FaultKind::Transfer => self.orders.submit(Order::Transfer(name)),
            FaultKind::RotateKey => self.orders.submit(Order::RotateKey(name)),
            // One change of members at a time.
            FaultKind::Replace(node) => return self.orders.is_idle() && self.replace(region, which(node)),
            FaultKind::Wipe(node) => return self.orders.is_idle() && self.wipe(region, which(node)),
            FaultKind::Move(node) => return self.orders.is_idle() && self.relocate(region, &[which(node)]),
            FaultKind::MoveAll => return self.orders.is_idle() && self.relocate(region, &members),
            FaultKind::FillLogs => self.fill_logs(region),
            FaultKind::Rebootstrap(how) => self.rebootstrap(region, how),
        }
        true
    }

    /// Ends a fault that [`World::begin`] has started, and all others of its kind in the region.
    pub(super) fn end(&mut self, fault: Fault) {
        let region = fault.region;
        let sites = &self.sites[region];
        let gateway_links = self.links_of(region, machine(GATEWAY));

        match fault.what {
            FaultKind::Kill(_)
            | FaultKind::KillAll
            | FaultKind::CutPower(_)
            | FaultKind::CutAllPower
            | FaultKind::CutVoter(_)
            | FaultKind::RunOnly(_) => {
                sites.iter().for_each(|site| site.machine.disk.set_trap(Trap::None));
                (0..sites.len()).for_each(|at| self.start(region, at));
            }
            FaultKind::CutOff(_)
            | FaultKind::CutLink(..)
            | FaultKind::Depose
            | FaultKind::Mute(_)
            | FaultKind::Deafen(_) => self.links(region).into_iter().for_each(|(a, b)| self.sim.repair(a, b)),
            FaultKind::Hold(_) => self.links(region).into_iter().for_each(|(a, b)| self.sim.release(a, b)),
            FaultKind::LoseLarge(_) | FaultKind::LoseLargeTo(..) => streams::deliver_large_packets(),
            FaultKind::Starve(..) | FaultKind::StarveAll(_) => streams::end_starvation(),
            FaultKind::Hide(_) => gateway_links.into_iter().for_each(|(a, b)| self.sim.repair(a, b)),
            FaultKind::Slow(_)
            | FaultKind::FarNodes(_)
            | FaultKind::FarNode(..)
            | FaultKind::FarFromGateway(..)
            | FaultKind::FarGateway(_) => {
                for (a, b) in self.links(region).into_iter().chain(gateway_links) {
                    self.sim.set_link_latency(a, b, Duration::ZERO);
                    self.sim.set_link_max_message_latency(a, b, self.latency);
                }
            }
            FaultKind::SlowDisk(..) | FaultKind::SlowDisks(_) => {
                sites.iter().for_each(|site| site.machine.heal_disks());
            }
            FaultKind::FillDisks | FaultKind::FillDisk(..) => {
                sites.iter().for_each(|site| site.machine.disk.set_free(u64::MAX))
            }
            FaultKind::SetAllClocks(_) => seeded::set_all_clocks(0),
            FaultKind::SetClock(..) | FaultKind::SetClocks(..) => {
                sites.iter().for_each(|site| seeded::set_clock(site.machine.clock, 0));
            }
            FaultKind::LoseKms(_) => sites.iter().for_each(|site| hosts::set_kms(site.machine.clock, true)),
            FaultKind::KillGateway => self.restart_gateway(),
            FaultKind::Wipe(_) => {
                let wiped = self.members(region).into_iter().find(|at| sites[*at].is_wiped);
                wiped.into_iter().for_each(|at| _ = self.replace(region, at));
            }
            FaultKind::Move(_) | FaultKind::MoveAll => {
                let moved = sites.iter().filter(|site| has_moved(site.machine.address));
                moved.for_each(|site| self.orders.submit(Order::Move(site.machine.clone())));
            }
            FaultKind::FailDisk(_)
            | FaultKind::Transfer
            | FaultKind::RotateKey
            | FaultKind::Replace(_)
            | FaultKind::FillLogs
            | FaultKind::Rebootstrap(_) => {}
        }
    }

    /// The condition of a region in which no fault has ended yet.
    pub(super) fn damage(&self, region: usize) -> Damage {
        let members = self.members(region);
        let round_trip = |a, b| self.round_trips.get(&(a, b)).copied().unwrap_or_default();
        let id = |at: usize| self.sites[region][at].machine.id();

        let condition = |at: usize| {
            let (site, own) = (&self.sites[region][at], self.ip(region, at));
            let others = members.iter().filter(|other| **other != at);
            Condition {
                is_down: site.state == State::Down,
                is_wiped: site.is_wiped,
                lacks_kms: !hosts::has_kms(site.machine.clock),
                is_full: site.machine.disk.free() < u64::MAX,
                sync_time: site.machine.sync_time(),
                starved_period: streams::starved_period(own),
                gateway_round_trip: round_trip(machine(GATEWAY), own),
                round_trips: others.map(|to| (id(*to), round_trip(own, self.ip(region, *to)))).collect(),
            }
        };
        Damage(members.iter().map(|at| (id(*at), condition(*at))).collect())
    }

    fn ip(&self, region: usize, at: usize) -> IpAddr {
        machine(self.sites[region][at].machine.address)
    }

    /// The machines of a region that are on the network, except `own`.
    fn peers(&self, region: usize, own: IpAddr) -> Vec<IpAddr> {
        let connected = self.sites[region].iter().filter(|site| site.is_connected);
        connected.map(|site| machine(site.machine.address)).filter(|ip| *ip != own).collect()
    }

    /// The links from `own` to the machines of a region.
    fn links_of(&self, region: usize, own: IpAddr) -> Vec<(IpAddr, IpAddr)> {
        self.peers(region, own).into_iter().map(|other| (own, other)).collect()
    }

    /// The links between the machines of a region, in both directions.
    fn links(&self, region: usize) -> Vec<(IpAddr, IpAddr)> {
        let all = self.peers(region, machine(GATEWAY));
        all.into_iter().flat_map(|own| self.links_of(region, own)).collect()
    }

    /// Applies `cut` to each link between a machine and the others of its region.
    fn cut(&mut self, region: usize, at: usize, cut: impl Fn(&mut Sim<'_>, IpAddr, IpAddr)) {
        for (own, other) in self.links_of(region, self.ip(region, at)) {
            cut(&mut self.sim, own, other);
            self.note_round_trip(own, other, CUT);
        }
    }

    fn starve(&self, region: usize, at: usize, period: Duration) {
        streams::starve(self.ip(region, at), self.sites[region][at].machine.id(), period);
    }

    fn slow_down(&mut self, links: Vec<(IpAddr, IpAddr)>, round_trip: Duration) {
        for (a, b) in links {
            network::set_round_trip(&self.sim, a, b, round_trip);
            self.note_round_trip(a, b, round_trip);
        }
    }

    /// Remembers the worst round trip of a link, for [`World::damage`].
    fn note_round_trip(&mut self, a: IpAddr, b: IpAddr, time: Duration) {
        for link in [(a, b), (b, a)] {
            let worst = self.round_trips.entry(link).or_default();
            *worst = time.max(*worst);
        }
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

    /// Restarts nodes at new addresses, as `docs/reference/members.md` describes. Returns false if
    /// a node of the region has moved before.
    fn relocate(&mut self, region: usize, moving: &[usize]) -> bool {
        if self.sites[region].iter().any(|site| has_moved(site.machine.address)) {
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
