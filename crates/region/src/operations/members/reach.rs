//! Checks whether clients can reach the region's nodes.
//!
//! A leader that its peers reach but gateways do not makes the region unavailable. Each new client
//! address is therefore probed ([`Operations::reaches`]), and gateways report unreachable nodes to
//! all other nodes ([`Reports`]).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_net::{Expected, Security, ServerAuth};
use pi_raft::NodeId;

use crate::operations::Operations;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a report stays valid. Gateways repeat it every second, and a recovered node should soon
/// be eligible to lead.
const REPORT_TTL: Duration = Duration::from_millis(2_500);

const REPORTS_MAX: usize = 64;

/// Recent reports from gateways, such as the ids of unreachable nodes.
#[derive(Debug, Default)]
pub struct Reports<T>(Mutex<BTreeMap<T, Instant>>);

impl<T: Clone + Ord> Reports<T> {
    pub fn note(&self, reports: &[T]) {
        let mut reported = self.0.lock();
        reported.retain(|_, at| at.elapsed() < REPORT_TTL);
        reported.extend(reports.iter().map(|report| (report.clone(), Instant::now())));
        while reported.len() > REPORTS_MAX {
            reported.pop_last();
        }
    }

    /// The reports that have not expired.
    pub fn current(&self) -> Vec<T> {
        let reported = self.0.lock();
        reported.iter().filter(|(_, at)| at.elapsed() < REPORT_TTL).map(|(it, _)| it.clone()).collect()
    }
}

/// Why a node was not found at its client address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreached {
    /// The port is closed, the name does not resolve, or a different server answers.
    #[error("{0}")]
    WrongAddress(String),
    /// The connection timed out. A firewall may block other nodes but not gateways.
    #[error("no answer within {} s", CONNECT_TIMEOUT.as_secs())]
    TimedOut,
}

impl Operations {
    /// Connects to a client address, and checks by the certificate that node `id` answers.
    pub async fn reaches(&self, id: NodeId, address: &str) -> Result<(), Unreached> {
        let (cluster, region) = (&self.core.identity().cluster, self.core.region());
        let security = &self.local.security;
        let expected = match security {
            Security::Plaintext => ServerAuth::Name,
            _ => ServerAuth::Peer(Expected::node(cluster, region, id)),
        };
        let wrong_address = |why: String| Unreached::WrongAddress(why);
        let connector = security.connector(expected).map_err(|error| wrong_address(error.to_string()))?;
        match tokio::time::timeout(CONNECT_TIMEOUT, connector.connect(address)).await {
            Ok(connected) => connected.map(drop).map_err(|error| wrong_address(error.to_string())),
            Err(_) => Err(Unreached::TimedOut),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateways_report_expires() {
        let reports = Reports::default();
        reports.note(&[2, 3]);
        assert_eq!(reports.current(), [2, 3]);
        reports.0.lock().insert(2, Instant::now().checked_sub(REPORT_TTL).unwrap());
        assert_eq!(reports.current(), [3]);
    }
}
