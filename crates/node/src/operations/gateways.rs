//! Gateways poll each node for the members, and report their links to the nodes and their problems.
//! The node keeps each gateway's last report, and sums them up in its status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use pi_health::health::TOO_SLOW_MS;
use pi_proto::admin::v1::{GatewayReach, GatewayReport, Loaded};
use pi_proto::raft::v1::GetMembersRequest;
use pi_raft::NodeId;
use prost::Message as _;
use tokio::time::Instant;

/// How long a report stays valid. Gateways repeat it every second, and a recovered node should soon
/// be eligible to lead.
const REPORT_TTL: Duration = Duration::from_millis(2_500);

const REPORTS_MAX: usize = 64;
const GATEWAYS_MAX: usize = 1_024;
/// A larger [`GatewayReport`] is dropped, because every status repeats it.
const REPORT_BYTES_MAX: usize = 4_096;

/// The last poll of each gateway, by its id. Gateways can share a certificate and an IP address.
#[derive(Debug, Default)]
pub(crate) struct GatewayPolls(Mutex<BTreeMap<u64, Poll>>);

#[derive(Debug)]
struct Poll {
    at: Instant,
    /// The name in the gateway's certificate. Empty in plaintext.
    name: String,
    /// The nodes that do not answer this gateway.
    out_of_reach: BTreeSet<NodeId>,
    round_trip_ms: BTreeMap<NodeId, u64>,
    /// Its contacts that lead to no member, if too few work. The API calls them "seeds".
    outdated_contacts: Option<String>,
    /// When its certificate expires, if that is soon.
    certificate_end_ms: Option<i64>,
    loaded: Option<Loaded>,
}

impl Poll {
    /// Keeps a bounded part of `request`.
    fn new(name: String, request: &GetMembersRequest) -> Self {
        let contacts = request.outdated_seeds.join(", ");
        Self {
            at: Instant::now(),
            out_of_reach: request.out_of_reach.iter().copied().take(REPORTS_MAX).collect(),
            round_trip_ms: request
                .round_trip_ms
                .iter()
                .take(REPORTS_MAX)
                .map(|(id, ms)| (*id, *ms))
                .collect(),
            outdated_contacts: (!contacts.is_empty()).then(|| format!("{contacts:.1000}")),
            certificate_end_ms: Some(request.certificate_end_ms).filter(|ms| *ms != 0 && !name.is_empty()),
            loaded: request.loaded.clone().filter(|it| it.encoded_len() <= REPORT_BYTES_MAX),
            name,
        }
    }
}

impl GatewayPolls {
    /// Notes the poll of the gateway `name`.
    pub(crate) fn note(&self, name: String, request: &GetMembersRequest) {
        let gateway = request.gateway_id;
        let mut polls = self.current();
        if polls.len() < GATEWAYS_MAX || polls.contains_key(&gateway) {
            polls.insert(gateway, Poll::new(name, request));
        }
    }

    /// The polls that have not expired.
    fn current(&self) -> MutexGuard<'_, BTreeMap<u64, Poll>> {
        let mut polls = self.0.lock();
        polls.retain(|_, poll| poll.at.elapsed() < REPORT_TTL);
        polls
    }

    /// A part of each poll, without repetitions.
    fn distinct<T: PartialEq>(&self, part: impl Fn(&Poll) -> Option<T>) -> Vec<T> {
        let mut parts = Vec::new();
        for part in self.current().values().filter_map(part) {
            if parts.len() < REPORTS_MAX && !parts.contains(&part) {
                parts.push(part);
            }
        }
        parts
    }

    /// The CAs that each gateway has loaded, and the result of its last configuration reload.
    pub(crate) fn loaded(&self) -> Vec<GatewayReport> {
        self.distinct(|poll| {
            Some(GatewayReport { name: poll.name.clone(), loaded: Some(poll.loaded.clone()?) })
        })
    }

    /// A message for each gateway that has too few working contacts.
    pub(crate) fn outdated_contacts(&self) -> Vec<String> {
        self.distinct(|Poll { name, outdated_contacts, .. }| {
            let contacts = outdated_contacts.as_ref()?;
            let gateway = if name.is_empty() { "a gateway".to_owned() } else { format!("gateway {name}") };
            Some(format!("{gateway} has outdated node addresses in its configuration: {contacts}"))
        })
    }

    /// When the certificates expire that do so soon, by the gateway's name.
    pub(crate) fn certificate_ends_ms(&self) -> BTreeMap<String, i64> {
        let mut ends = self.distinct(|poll| Some((poll.name.clone(), poll.certificate_end_ms?)));
        // Gateways can share a name. The map keeps the last value, so put the earliest expiry last.
        ends.sort_unstable();
        ends.into_iter().rev().collect()
    }

    /// Counts the gateways that reach each node. `me` is this node.
    pub(crate) fn reach(&self, me: NodeId) -> GatewayReach {
        let mut reach = GatewayReach::default();
        let mut round_trips_ms = BTreeMap::<NodeId, Vec<u64>>::new();
        for poll in self.current().values() {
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

            // A gateway far slower than the median times out, so count the node as missing for it.
            let hidden = all_ms.iter().filter(|ms| **ms >= median_ms.saturating_add(TOO_SLOW_MS));
            for _ in hidden {
                *reach.missing.entry(id).or_default() += 1;
                reach.reaching = reach.reaching.saturating_sub(u32::from(id == me));
            }
        }
        reach
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_gateway_counts_once_with_its_last_poll() {
        let gateways = GatewayPolls::default();
        let polls: [(u64, &[NodeId]); 5] = [(1, &[3]), (1, &[]), (2, &[2, 2]), (2, &[2, 2]), (3, &[1, 2])];
        for (gateway_id, out_of_reach) in polls {
            let round_trip_ms = [(3, gateway_id * 100)].into();
            let request = GetMembersRequest {
                gateway_id,
                out_of_reach: out_of_reach.into(),
                round_trip_ms,
                ..Default::default()
            };
            gateways.note(String::new(), &request);
        }

        let (missing, round_trip_ms) = ([(1, 1), (2, 2)].into(), [(3, 200)].into());
        assert_eq!(gateways.reach(1), GatewayReach { reaching: 2, missing, round_trip_ms });
    }

    #[test]
    fn a_gateway_that_is_much_farther_than_most_counts_as_missing_the_node() {
        let gateways = GatewayPolls::default();
        for (gateway_id, ms) in [(1, 2), (2, 3_300)] {
            let round_trip_ms = [(1, ms), (2, 3_300)].into();
            let request = GetMembersRequest { gateway_id, round_trip_ms, ..Default::default() };
            gateways.note(String::new(), &request);
        }

        let (missing, round_trip_ms) = ([(1, 1)].into(), [(1, 2), (2, 3_300)].into());
        assert_eq!(gateways.reach(1), GatewayReach { reaching: 1, missing, round_trip_ms });
        assert_eq!(gateways.reach(2).reaching, 2);
    }

    #[test]
    fn a_gateways_reports_expire_together() {
        let polls = GatewayPolls::default();
        for (gateway_id, certificate_end_ms) in [(1, 500), (2, 900)] {
            let outdated_seeds = vec![format!("old-{gateway_id}:7101")];
            let request =
                GetMembersRequest { gateway_id, certificate_end_ms, outdated_seeds, ..Default::default() };
            polls.note("edge".to_owned(), &request);
        }
        let summary = || {
            (polls.reach(1).reaching, polls.outdated_contacts().len(), polls.certificate_ends_ms()["edge"])
        };
        assert_eq!(summary(), (2, 2, 500));

        polls.current().get_mut(&1).unwrap().at -= REPORT_TTL;
        assert_eq!(summary(), (1, 1, 900));
    }
}
