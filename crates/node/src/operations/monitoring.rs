//! The monitoring endpoints: `/readyz` (here), `/metrics` (`gauges`) and gRPC `health`. The tasks
//! in `survey` and `totals` collect values that are too expensive to compute at each scrape.

mod credentials;
mod gauges;
pub(crate) mod health;
pub(crate) mod survey;
pub(crate) mod totals;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_health::health::has_stalled_disk;
use pi_net::monitor::CheckResult::{Unready, Warning};
use pi_net::monitor::count::Leaders;
use pi_net::monitor::{Check, CheckResult, Monitored};
use pi_proto::alarm::Name;
use pi_runtime::shutdown::Shutdown;
use pi_state::query::Totals;
use prometheus_client::registry::Registry;

use self::survey::Survey;
use self::totals::Expiry;
use super::Operations;
use super::condition::Room;
use crate::metrics::Metrics;

/// How long ago a majority may have confirmed this leader. `health` asks every half second.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Monitoring {
    node: Arc<Operations>,
    metrics: Arc<Metrics>,
    shutdown: Shutdown,
    leaders: Leaders,
    totals: Mutex<Totals>,
    expiry: Mutex<Expiry>,
    survey: Mutex<Survey>,
}

impl Monitoring {
    pub(crate) fn new(node: Arc<Operations>, metrics: Arc<Metrics>, shutdown: Shutdown) -> Self {
        Self {
            node,
            metrics,
            shutdown,
            leaders: Leaders::default(),
            totals: Mutex::default(),
            expiry: Mutex::default(),
            survey: Mutex::default(),
        }
    }

    fn membership(&self) -> CheckResult {
        if self.survey.lock().removed {
            Unready("the node was removed from its region; stop it")
        } else if self.node.core.replica().members().nodes.contains_key(&self.node.core.node_id()) {
            CheckResult::Passed
        } else {
            Unready(
                "the node belongs to no region yet. With a cluster file, run `pi cluster deploy -f FILE`; a \
                 node that lost its disk needs a new id there. Without one, run `pi cluster add-node`, or `pi \
                 cluster replace-node` after a lost disk. Run `pi cluster form` only to create a new region",
            )
        }
    }

    /// A disruption budget must not count a member that lacks a seed, or evictions could restart
    /// the last nodes that have it in memory. If no node has all seeds, the members stay ready:
    /// otherwise no machine could be drained, and a trial restore would take the region for dead.
    fn seeds(&self) -> Option<CheckResult> {
        let is_unready = !self.node.local.sealing.has_all_seeds()
            && !self.survey.lock().has_nothing_to_protect
            && self.membership() == CheckResult::Passed;
        is_unready.then_some(Unready(
            "the node lacks an encryption seed that other nodes may have only in memory. Restart no other \
             node, and see `pi cluster status` (/usr/share/doc/pi-secrets/operating/sealing.md)",
        ))
    }

    fn leadership(&self) -> CheckResult {
        let core = &self.node.core;
        match core.replica().leader() {
            _ if self.survey.lock().count(Name::NoQuorum) > 0 => Unready(
                "most of the region's voters do not answer; start them, or set raft.moved if their \
                 addresses changed",
            ),
            None => Unready(
                "no leader is known; check that the region was formed and that a majority of its nodes is \
                 running",
            ),
            Some(id) if id == core.node_id() && !core.confirmed_within(CONFIRMED_WITHIN) => {
                Unready("this node is the leader, but has not heard from a majority of the nodes recently")
            }
            Some(_) => CheckResult::Passed,
        }
    }
}

impl Monitored for Monitoring {
    fn counted(&self) -> &Registry {
        &self.metrics.registry
    }

    fn measure(&self) -> Result<Registry, String> {
        gauges::measure(self)
    }

    fn checks(&self) -> Vec<Check> {
        let node = self.node.condition();
        let drained = "the node is drained; restart or undrain it";
        let bad_files = "cannot load the certificate files; see the node's log";
        let disk_full = "out of disk space on this node, or on most of the region's nodes \
             (/usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up)";
        let cannot_seal = "cannot encrypt new payloads: the key provider is unhealthy or an \
                           encryption seed is missing \
                           (/usr/share/doc/pi-secrets/operating/sealing.md)";
        let cannot_open = "cannot decrypt payloads: the key provider is unhealthy or an encryption seed is missing \
             (/usr/share/doc/pi-secrets/operating/sealing.md)";
        let cannot_audit = "cannot write the audit trail, so no payload is returned \
             (/usr/share/doc/pi-secrets/operating/audit.md)";
        let stalls = "a disk is stalled: an fsync takes 1 s or more \
             (/usr/share/doc/pi-secrets/reference/alarms.md#slow-parts)";
        vec![
            Check::new("running", self.shutdown.is_requested().then_some(Unready("the node is stopping"))),
            Check::new("in service", node.is_drained.then_some(Unready(drained))),
            Check { name: "member".to_owned(), result: self.membership() },
            Check::new(
                "certificate",
                node.has_expired_certificate
                    .then_some(Unready("the certificate has expired; replace its files")),
            ),
            Check::new("certificate files", node.certificate_failure.is_some().then_some(Warning(bad_files))),
            Check { name: "leader".to_owned(), result: self.leadership() },
            Check::new("seeds", self.seeds()),
            // With a full disk or no KMS a node still lists and deletes, and the other nodes may
            // have the same problem. It therefore stays in service.
            Check::new("disk", (node.room != Room::Enough).then_some(Warning(disk_full))),
            Check::new("disk syncs", has_stalled_disk(&node.speed).then_some(Warning(stalls))),
            Check::new("payloads sealed", (!node.seal.seals).then_some(Warning(cannot_seal))),
            Check::new("payloads open", (!node.seal.opens).then_some(Warning(cannot_open))),
            Check::new("audit trail", (!node.audits()).then_some(Warning(cannot_audit))),
        ]
    }
}
