//! What is really wrong in a region with lasting faults. [`crate::service`] judges the region's
//! answers and alarms by it.

use std::collections::BTreeMap;
use std::time::Duration;

use pi_client::admin::Alarm;

/// The slowest sync, the longest round trip between nodes, and the longest one from a gateway with
/// which a region must serve (`docs/operating/sizing.md`).
pub const SYNC_MAX: Duration = Duration::from_millis(500);
pub const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);
pub const GATEWAY_ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// The longest period of which a node may run only a fifth.
pub const STARVED_PERIOD_MAX: Duration = Duration::from_millis(120);

/// The round trip of a link that is cut or loses large packets, in one direction or both.
pub const CUT: Duration = Duration::MAX;

/// The condition of a region's voters, by id.
#[derive(Clone, Debug, Default)]
pub struct Damage(pub BTreeMap<u64, Condition>);

/// The faults of one node. A time of zero means that the part is healthy.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    pub is_down: bool,
    pub is_wiped: bool,
    pub lacks_kms: bool,
    pub is_full: bool,
    /// The sync time of the log or of the audit trail, whichever is longer.
    pub sync_time: Duration,
    /// The period of which the node runs only a fifth.
    pub starved_period: Duration,
    pub gateway_round_trip: Duration,
    /// By the id of the other node.
    pub round_trips: BTreeMap<u64, Duration>,
}

impl Condition {
    /// Whether the gateway can ask this node for the region's status.
    fn answers_gateway(&self) -> bool {
        !self.is_down && !self.is_wiped && self.gateway_round_trip <= GATEWAY_ROUND_TRIP_MAX
    }

    fn is_healthy(&self) -> bool {
        let is_fast = self.sync_time <= SYNC_MAX && self.starved_period <= STARVED_PERIOD_MAX;
        self.answers_gateway() && !self.lacks_kms && !self.is_full && is_fast
    }

    fn round_trip(&self, to: u64) -> Duration {
        self.round_trips.get(&to).copied().unwrap_or_default()
    }

    fn has_bad_link(&self) -> bool {
        !self.gateway_round_trip.is_zero() || self.round_trips.values().any(|time| !time.is_zero())
    }
}

impl Damage {
    /// Whether a majority of the voters is healthy and connected, so that the region must serve.
    #[must_use]
    pub fn is_tolerable(&self) -> bool {
        // All sets of healthy nodes that are close to each other.
        let mut groups = vec![Vec::new()];
        for (id, node) in self.0.iter().filter(|(_, node)| node.is_healthy()) {
            let is_close = |other: &u64| node.round_trip(*other) <= ROUND_TRIP_MAX;
            let joined = groups.iter().filter(|group: &&Vec<u64>| group.iter().all(is_close));
            groups.extend(joined.map(|group| [group.as_slice(), &[*id]].concat()).collect::<Vec<_>>());
        }
        groups.iter().any(|group| group.len() > self.0.len() / 2)
    }

    /// Whether node `from` has good links to node `to`, directly or through one other node.
    fn reaches(&self, from: u64, to: u64) -> bool {
        let is_good = |a: u64, b: u64| self.0[&a].round_trip(b) <= ROUND_TRIP_MAX;
        let running = self.0.iter().filter(|(_, node)| !node.is_down && !node.is_wiped);
        running.map(|(id, _)| *id).any(|via| is_good(from, via) && is_good(via, to))
    }

    /// Whether any node can report the region's status through the gateway.
    #[must_use]
    pub fn allows_status(&self) -> bool {
        self.0.values().any(Condition::answers_gateway)
    }

    /// Whether the part that `alarm` names is at fault. `None` if it names no part, as `NO_LEADER`
    /// does. `reporter` is the node that raised it.
    #[must_use]
    pub fn confirms(&self, alarm: &Alarm, reporter: u64) -> Option<bool> {
        let node = self.0.get(&alarm.node_id)?;
        let has_slow_disk = !node.sync_time.is_zero();
        let is_starved = !node.starved_period.is_zero();
        Some(match alarm.name.as_str() {
            "NODE_SILENT" => node.is_down || node.is_wiped || !self.reaches(reporter, alarm.node_id),
            "DATA_LOST" => node.is_wiped,
            "SLOW_DISK" | "AUDIT_FAILS" => has_slow_disk,
            "SLOW_LINK" | "LINK_DOWN" => node.has_bad_link(),
            "SLOW_NODE" => is_starved,
            "DISK_FULL" | "DISK_LOW" => node.is_full,
            "SEAL_FAILS" => node.lacks_kms,
            "UNFIT_TO_LEAD" => {
                has_slow_disk || is_starved || node.has_bad_link() || node.is_full || node.lacks_kms
            }
            _ => return None,
        })
    }
}
