//! Checks, after `pi cluster restart` has restarted a node, that the gateways can open new
//! connections to it. A wrong `client_listen` or a new firewall rule shows only after a node's
//! restart, and does not disturb Raft. Without this check, the command would cut off one node after
//! the other from the clients.
//!
//! **Invariant:** the check fails only if a connection was tried, and has failed, from the machine
//! of every gateway that was seen to serve the region. A failed `ssh` login proves nothing.

use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_cluster_file::Host;

use super::super::dial::{self, Error};
use super::super::gateways::Gateways;
use crate::cluster::file::order;
use crate::cluster::file::region::FileRegion;
use crate::cluster::wait::POLL_EVERY;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// How long a gateway may take to poll a restarted node.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);

/// The routes from the gateways' machines to the nodes of one region.
pub(super) struct Routes<'a> {
    target: &'a FileRegion<'a>,
    gateways: Vec<&'a Host>,
}

/// Whether a gateway's machine can connect to a node.
#[derive(Debug, PartialEq, Eq)]
enum Reach {
    Open,
    /// Has the cause.
    Closed(String),
    Unknown,
}

impl<'a> Routes<'a> {
    pub(super) async fn find<'g: 'a>(
        target: &'a FileRegion<'a>,
        gateways: &mut Gateways<'g>,
        cx: &Context,
    ) -> Self {
        let name = target.region.name.as_str();
        let gateways = gateways.have_served(name).await;
        if gateways.is_empty() {
            cx.warn(&format!(
                "cannot check whether the gateways reach the restarted nodes of {name}, because no gateway of {} \
                 was seen to serve that region",
                target.file.path.display()
            ));
        }
        Self { target, gateways }
    }

    /// Fails if no gateway reaches a node that was just restarted.
    pub(super) async fn check_restarted(&self, id: u64, cx: &Context) -> Result {
        // First wait for the node to report that a gateway polls it. Connecting from the gateways'
        // machines needs `ssh` logins, which a firewall may limit.
        let begun = Instant::now();
        while begun.elapsed() < REPORTED_WITHIN {
            if self.has_gateway(id, cx).await {
                return Ok(());
            }
            tokio::time::sleep(POLL_EVERY).await;
        }

        let Reach::Closed(cause) = self.dial(id, cx).await else { return Ok(()) };

        // The report may be late, and a firewall may admit only the gateway's own process.
        if self.has_gateway(id, cx).await {
            return Ok(());
        }

        let FileRegion { file, region, .. } = self.target;
        let (host, address) = (&region.nodes[&id].host, region.nodes[&id].client_address());
        let (name, path) = (&region.name, file.quoted_path());
        Err(Failure::local(format!(
            "{host}: no gateway can reach node {id} of {name} at {address}: {cause}\n\
             No further server was restarted. Open that port to the gateways, or correct `client_listen` \
             and run `pi cluster deploy -f {path}`. Then repeat the command"
        ))
        .advise(format!(
            "To restart a node by hand: `ssh {host} sudo systemctl restart pi-region` \
             (/usr/share/doc/pi-secrets/reference/machines.md). If this node must stay out of reach, drain \
             and restart the remaining nodes by hand, and check after each that `pi cluster status -r \
             {name}` shows no new alarm. To restart only the gateways: `pi cluster restart -f {path} \
             --gateways`"
        )))
    }

    /// Whether a gateway polls the node. After the node's restart, that needs a new connection.
    async fn has_gateway(&self, id: u64, cx: &Context) -> bool {
        let FileRegion { file, region, .. } = self.target;
        let status = FileRegion::brief_status(file, region, cx).await.flatten();
        status.is_ok_and(|status| order::has_gateway(id, &status))
    }

    async fn dial(&self, id: u64, cx: &Context) -> Reach {
        let FileRegion { file, region, .. } = self.target;
        let address = region.nodes[&id].client_address();
        let attempt = async |host: &&'a Host| {
            let attempt = dial::connect_from(file.machine(host), &address).await.map(drop);
            if let Err(cause @ Error::NoLogin(_)) = &attempt {
                cx.warn_once(&format!(
                    "cannot check whether the gateway on {host} reaches the nodes: {cause}"
                ));
            }
            attempt
        };
        Reach::of(&join_all(self.gateways.iter().map(&attempt)).await)
    }
}

impl Reach {
    /// Combines the attempts of all gateways.
    fn of(attempts: &[Result<(), Error>]) -> Self {
        if attempts.iter().any(Result::is_ok) {
            return Self::Open;
        }

        let have_all_tried = !attempts.iter().any(|it| matches!(it, Err(Error::NoLogin(_))));
        match attempts.first() {
            Some(Err(cause)) if have_all_tried => Self::Closed(cause.to_string()),
            _ => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_out_of_reach_only_if_every_gateway_has_tried_and_failed() {
        let no_route = || Err(Error::Unreachable("no route".to_owned()));
        let no_login = || Err(Error::NoLogin(String::new()));

        assert_eq!(Reach::of(&[no_route(), Err(Error::Refused)]), Reach::Closed("no route".to_owned()));
        assert_eq!(Reach::of(&[no_route(), no_login(), Ok(())]), Reach::Open);
        assert_eq!(Reach::of(&[no_route(), no_login()]), Reach::Unknown);
        assert_eq!(Reach::of(&[]), Reach::Unknown);
    }
}
