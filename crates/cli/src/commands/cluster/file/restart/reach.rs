//! Checks that the gateways can open new connections to a region's nodes. A wrong `client_listen`
//! or a new firewall rule shows only after a node's restart, and does not disturb Raft.
//!
//! **Invariant:** a node counts as out of reach only if every gateway that has served its region
//! has tried to connect.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_cluster_file::Host;

use super::super::dial::{self, Error};
use super::super::gateways::Gateways;
use super::super::order;
use super::super::region::FileRegion;
use crate::commands::cluster::wait::POLL_EVERY;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// How long connections to a restarted node may fail.
const OPENS_WITHIN: Duration = Duration::from_secs(5);

/// The routes from the gateways' machines to the nodes of one region.
pub(super) struct Routes<'a> {
    target: &'a FileRegion<'a>,
    gateways: Vec<&'a Host>,
    /// The gateways' machines that accept no login. Each further attempt could take long.
    without_login: RefCell<BTreeSet<&'a Host>>,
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
        Self { target, gateways, without_login: RefCell::default() }
    }

    /// The nodes that accept no new connection, even if the gateways still have open ones.
    pub(super) async fn closed_nodes(&self, cx: &Context) -> BTreeSet<u64> {
        let mut closed = BTreeSet::new();
        for id in self.target.region.nodes.keys() {
            if let Reach::Closed(_) = self.dial(*id, cx).await {
                closed.insert(*id);
            }
        }
        closed
    }

    /// Fails if no gateway reaches a node that was just restarted.
    pub(super) async fn check_restarted(&self, id: u64, cx: &Context) -> Result {
        let FileRegion { file, region, .. } = self.target;
        let begun = Instant::now();
        let cause = loop {
            match self.dial(id, cx).await {
                Reach::Open | Reach::Unknown => return Ok(()),
                Reach::Closed(cause) if begun.elapsed() >= OPENS_WITHIN => break cause,
                Reach::Closed(_) => tokio::time::sleep(POLL_EVERY).await,
            }
        };

        // A firewall may admit the gateway's process, but no login on its machine.
        let status = FileRegion::brief_status(file, region, cx).await.flatten();
        if status.is_ok_and(|status| order::has_gateway(id, &status)) {
            return Ok(());
        }

        let (host, address) = (&region.nodes[&id].host, region.nodes[&id].client_address());
        Err(Failure::local(format!(
            "{host}: no gateway can reach node {id} of {} at {address}: {cause}\nNo further server was \
             restarted. Open that port to the gateways, or correct `client_listen` and run `pi cluster deploy -f \
             {}`. Then repeat the command. To restart a node by hand: `ssh {host} sudo systemctl restart \
             pi-region` (/usr/share/doc/pi-secrets/reference/machines.md)",
            region.name,
            file.word()
        )))
    }

    async fn dial(&self, id: u64, cx: &Context) -> Reach {
        let FileRegion { file, region, .. } = self.target;
        let address = region.nodes[&id].client_address();
        let attempt = async |host: &&'a Host| {
            if self.without_login.borrow().contains(host) {
                return Err(Error::NoLogin(String::new()));
            }
            let attempt = dial::connect_from(file.machine(host), &address).await.map(drop);
            if let Err(cause @ Error::NoLogin(_)) = &attempt {
                self.without_login.borrow_mut().insert(*host);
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
