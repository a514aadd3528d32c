//! Checks whether clients can reach the region's nodes.
//!
//! A leader that its peers reach but gateways do not makes the region unavailable. Each new client
//! address is therefore probed ([`Operations::reaches`]), and gateways report to all nodes how they
//! reach each ([`Gateways`]).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_health::health::TOO_SLOW_MS;
use pi_net::{Expected, Security, ServerAuth};
use pi_proto::admin::v1::{GatewayReach, GatewayReport};
use pi_proto::raft::v1::GetMembersRequest;
use pi_raft::{Member, NodeId};
use prost::Message as _;

use crate::operations::Operations;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a report stays valid. Gateways repeat it every second, and a recovered node should soon
/// be eligible to lead.
const REPORT_TTL: Duration = Duration::from_millis(2_500);

const REPORTS_MAX: usize = 64;
const GATEWAYS_MAX: usize = 1_024;
/// A larger [`GatewayReport`] is dropped, because every status repeats it.
const REPORT_BYTES_MAX: usize = 4_096;

/// The last poll of each gateway.
#[derive(Debug, Default)]
pub(crate) struct Gateways(Mutex<BTreeMap<GatewayKey, Poll>>);

/// Distinguishes gateways, which can share a certificate and an IP address.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GatewayKey {
    Id(u64),
    /// For gateways of 0.4.0 and earlier, which send no id.
    Connection(Option<SocketAddr>),
}

#[derive(Debug)]
struct Poll {
    at: Instant,
    out_of_reach: BTreeSet<NodeId>,
    round_trip_ms: BTreeMap<NodeId, u64>,
    report: Option<GatewayReport>,
}

impl Gateways {
    pub(crate) fn note(&self, remote: Option<SocketAddr>, name: String, request: &GetMembersRequest) {
        let gateway = match request.gateway_id {
            0 => GatewayKey::Connection(remote),
            id => GatewayKey::Id(id),
        };

        let mut polls = self.0.lock();
        polls.retain(|from, poll| *from != gateway && poll.at.elapsed() < REPORT_TTL);
        if polls.len() < GATEWAYS_MAX {
            let out_of_reach = request.out_of_reach.iter().copied().take(REPORTS_MAX).collect();
            let round_trips = request.round_trip_ms.iter().take(REPORTS_MAX);
            let round_trip_ms = round_trips.map(|(id, ms)| (*id, *ms)).collect();
            let loaded = request.loaded.as_ref().filter(|it| it.encoded_len() <= REPORT_BYTES_MAX);
            let report = loaded.map(|loaded| GatewayReport { name, loaded: Some(loaded.clone()) });
            polls.insert(gateway, Poll { at: Instant::now(), out_of_reach, round_trip_ms, report });
        }
    }

    /// What the gateways have loaded, without repetitions.
    pub(crate) fn reports(&self) -> Vec<GatewayReport> {
        let polls = self.0.lock();
        let current = polls.values().filter(|poll| poll.at.elapsed() < REPORT_TTL);
        let mut reports = Vec::new();
        for report in current.filter_map(|poll| poll.report.as_ref()) {
            if reports.len() < REPORTS_MAX && !reports.contains(report) {
                reports.push(report.clone());
            }
        }
        reports
    }

    /// Counts the polls that have not expired. `me` is this node.
    pub(crate) fn reach(&self, me: NodeId) -> GatewayReach {
        let mut reach = GatewayReach::default();
        let mut round_trips_ms = BTreeMap::<NodeId, Vec<u64>>::new();
        for poll in self.0.lock().values().filter(|poll| poll.at.elapsed() < REPORT_TTL) {
            // A gateway's polls may arrive although it gets no answers.
            reach.reaching += u32::from(!poll.out_of_reach.contains(&me));
            for id in &poll.out_of_reach {
                *reach.missing.entry(*id).or_default() += 1;
            }
            for (id, ms) in poll.round_trip_ms.iter().filter(|(id, _)| !poll.out_of_reach.contains(id)) {
                round_trips_ms.entry(*id).or_default().push(*ms);
            }
        }

        // The lower median, so that a node counts as far only if most gateways say so.
        for (id, mut all_ms) in round_trips_ms {
            all_ms.sort_unstable();
            let median_ms = all_ms[(all_ms.len() - 1) / 2];
            reach.round_trip_ms.insert(id, median_ms);

            // The median hides the others, whose requests time out as if they missed the node.
            let hidden = all_ms.iter().filter(|ms| **ms >= median_ms.saturating_add(TOO_SLOW_MS));
            for _ in hidden {
                *reach.missing.entry(id).or_default() += 1;
                reach.reaching = reach.reaching.saturating_sub(u32::from(id == me));
            }
        }
        reach
    }
}

/// Recent reports from gateways, such as their outdated seeds.
#[derive(Debug, Default)]
pub(crate) struct Reports<T>(Mutex<BTreeMap<T, Instant>>);

impl<T: Clone + Ord> Reports<T> {
    pub(crate) fn note(&self, reports: &[T]) {
        let mut reported = self.0.lock();
        reported.retain(|_, at| at.elapsed() < REPORT_TTL);
        reported.extend(reports.iter().map(|report| (report.clone(), Instant::now())));
        while reported.len() > REPORTS_MAX {
            reported.pop_last();
        }
    }

    /// The reports that have not expired.
    pub(crate) fn current(&self) -> Vec<T> {
        let reported = self.0.lock();
        reported
            .iter()
            .filter(|(_, at)| at.elapsed() < REPORT_TTL)
            .map(|(report, _)| report.clone())
            .collect()
    }
}

/// Why a node was not found at its client address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProbeError {
    /// The port is closed, the name does not resolve, or a different server answers.
    #[error("{0}")]
    WrongAddress(String),
    /// The connection timed out. A firewall may block other nodes but not gateways.
    #[error("no answer within {} s", CONNECT_TIMEOUT.as_secs())]
    TimedOut,
}

impl Operations {
    /// Connects to a client address, and checks by the certificate that node `id` answers.
    pub(crate) async fn reaches(&self, id: NodeId, address: &str) -> Result<(), ProbeError> {
        let cluster = &self.core.identity().cluster;
        let region = self.core.region();
        let security = &self.local.security;
        let expected = match security {
            Security::Plaintext => ServerAuth::Name,
            _ => ServerAuth::Peer(Expected::node(cluster, region, id)),
        };
        let wrong_address = |why: String| ProbeError::WrongAddress(why);
        let connector = security.connector(expected).map_err(|error| wrong_address(error.to_string()))?;
        match tokio::time::timeout(CONNECT_TIMEOUT, connector.connect(address)).await {
            Ok(connected) => connected.map(drop).map_err(|error| wrong_address(error.to_string())),
            Err(_) => Err(ProbeError::TimedOut),
        }
    }

    /// Whether node `id` runs at `member`'s Raft address, but has its client listener there.
    pub(crate) async fn has_client_listener_at_raft_address(&self, id: NodeId, member: &Member) -> bool {
        self.reaches(id, &member.raft_address).await.is_ok() && self.network.is_turned_away(id, member).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_gateway_counts_once_with_its_last_poll() {
        let gateways = Gateways::default();
        let polls: [(u16, &[NodeId]); 5] = [(1, &[3]), (1, &[]), (2, &[2, 2]), (2, &[2, 2]), (3, &[1, 2])];
        for (port, out_of_reach) in polls {
            let round_trip_ms = [(3, u64::from(port) * 100)].into();
            let request =
                GetMembersRequest { out_of_reach: out_of_reach.into(), round_trip_ms, ..Default::default() };
            gateways.note(Some(([127, 0, 0, 1], port).into()), String::new(), &request);
        }

        let (missing, round_trip_ms) = ([(1, 1), (2, 2)].into(), [(3, 200)].into());
        assert_eq!(gateways.reach(1), GatewayReach { reaching: 2, missing, round_trip_ms });
    }

    #[test]
    fn a_gateway_that_polls_over_several_connections_counts_once() {
        let gateways = Gateways::default();
        for (port, gateway_id) in [(1, 7), (2, 7), (3, 8), (4, 7)] {
            let request = GetMembersRequest { gateway_id, ..Default::default() };
            gateways.note(Some(([127, 0, 0, 1], port).into()), String::new(), &request);
        }
        assert_eq!(gateways.reach(1).reaching, 2);
    }

    #[test]
    fn a_gateway_that_is_much_farther_than_most_counts_as_missing_the_node() {
        let gateways = Gateways::default();
        for (port, ms) in [(1, 2), (2, 3_300)] {
            let round_trip_ms = [(1, ms), (2, 3_300)].into();
            let request = GetMembersRequest { round_trip_ms, ..Default::default() };
            gateways.note(Some(([127, 0, 0, 1], port).into()), String::new(), &request);
        }

        let (missing, round_trip_ms) = ([(1, 1)].into(), [(1, 2), (2, 3_300)].into());
        assert_eq!(gateways.reach(1), GatewayReach { reaching: 1, missing, round_trip_ms });
        assert_eq!(gateways.reach(2).reaching, 2);
    }

    #[test]
    fn a_gateways_report_expires() {
        let reports = Reports::default();
        reports.note(&[2, 3]);
        assert_eq!(reports.current(), [2, 3]);
        reports.0.lock().insert(2, Instant::now().checked_sub(REPORT_TTL).unwrap());
        assert_eq!(reports.current(), [3]);
    }
}
