//! The alarms about servers whose loaded settings, CAs or keys are outdated or differ.

use pi_proto::admin::v1::{Alarm, Loaded};
use pi_proto::alarm::{Name, alarm};
use pi_raft::NodeId;

use crate::{Inspection, Setup};

/// A node or gateway that reports what it has loaded.
#[derive(PartialEq)]
struct Server<'a> {
    /// `None` for a gateway.
    id: Option<NodeId>,
    name: String,
    loaded: &'a Loaded,
}

pub(crate) fn alarms(seen: &Inspection) -> Vec<Alarm> {
    let servers = servers(seen);
    let of = |it: &Server<'_>| {
        [it.check_reload(seen.setup), it.check_restart(seen.setup), it.check_trust(&servers, seen.setup)]
    };
    let of_region = [check_same_cas(&servers, seen.setup), check_seal_keys(seen)];
    servers.iter().flat_map(of).flatten().chain(of_region.into_iter().flatten()).collect()
}

/// A leader encrypts the region's seeds with the first key of its key file. A node without that key
/// cannot decrypt them after a restart. A KMS reports no keys.
fn check_seal_keys(seen: &Inspection) -> Option<Alarm> {
    let nodes = seen.answering().filter_map(|(id, status)| Some((id, &status.seal.as_ref()?.key_ids)));
    let nodes: Vec<_> = nodes.filter(|(_, keys)| !keys.is_empty()).collect();

    nodes.iter().find_map(|(id, keys)| {
        let active = &keys[0];
        let (lacking, _) = nodes.iter().find(|(_, others)| !others.contains(active))?;
        let text = format!(
            "node {id} encrypts with the seal key {active}, which node {lacking} lacks. One of them has an \
             outdated key file"
        );
        let remedy = "restart no node. Give every node the latest key file \
                      (/usr/share/doc/pi-secrets/operating/sealing.md)";
        Some(alarm(Name::SealKeysDiffer, 0, text, remedy))
    })
}

/// A server that missed the retirement of a CA still accepts its stolen certificates.
fn check_same_cas(servers: &[Server<'_>], setup: Setup) -> Option<Alarm> {
    // CA files that a person writes may differ on purpose.
    if setup == Setup::SingleCommands {
        return None;
    }

    let is_shared = |ca: &u64| servers.iter().all(|it| it.loaded.trusted_cas.contains(ca));
    let trusting = servers.iter().filter(|it| !it.loaded.trusted_cas.iter().all(is_shared));
    let names: Vec<_> = trusting.map(|it| it.name.as_str()).collect();

    (!names.is_empty()).then(|| {
        let text = format!(
            "a CA that other servers do not trust is trusted by {}. If it was retired, its certificates still \
             work there",
            names.join(", ")
        );
        let remedy = format!("give every server the latest CA file: {}", setup.deliver());
        alarm(Name::TrustDiffers, 0, text, remedy)
    })
}

fn servers(seen: &Inspection) -> Vec<Server<'_>> {
    let nodes = seen.answering().map(|(id, status)| (Some(id), format!("node {id}"), &status.loaded));
    let gateways = seen.answering().flat_map(|(_, status)| &status.gateways);
    let gateways =
        gateways.map(|it| (None, format!("gateway {}", it.name).trim_end().to_owned(), &it.loaded));

    // Each gateway reports to all nodes, so remove the duplicates.
    let mut servers = Vec::new();
    for (id, name, loaded) in nodes.chain(gateways) {
        let server = loaded.as_ref().map(|loaded| Server { id, name, loaded });
        servers.extend(server.filter(|server| !servers.contains(server)));
    }
    servers
}

impl Server<'_> {
    fn alarm(&self, kind: Name, text: &str, remedy: &str) -> Alarm {
        alarm(kind, self.id.unwrap_or_default(), format!("{} {text}", self.name), remedy)
    }

    fn check_reload(&self, setup: Setup) -> Option<Alarm> {
        let cause = Some(&self.loaded.reload_failure).filter(|cause| !cause.is_empty())?;
        let kept = if self.id.is_some() { "settings, including removed issuers" } else { "settings" };
        let text = format!("refused its new configuration, and keeps its earlier {kept}: {cause}");
        let remedy = format!("do not restart it. Fix the cause, then {}", setup.deliver());
        Some(self.alarm(Name::ReloadRefused, &text, &remedy))
    }

    fn check_restart(&self, setup: Setup) -> Option<Alarm> {
        let Loaded { needs_restart, reload_failure, .. } = self.loaded;
        (!needs_restart.is_empty() && reload_failure.is_empty()).then(|| {
            let text = format!("runs with the earlier values of {}", needs_restart.join(", "));
            let remedy = match setup {
                Setup::ClusterFile => "restart one server at a time: `pi cluster restart -f FILE`",
                _ => "restart one server at a time (/usr/share/doc/pi-secrets/operating/restarting.md)",
            };
            self.alarm(Name::RestartNeeded, &text, remedy)
        })
    }

    /// Whether `peer` reports the CAs of its certificate, and this server trusts none of them.
    fn refuses(&self, peer: &Server<'_>) -> bool {
        let signing = &peer.loaded.signing_cas;
        !signing.is_empty() && !signing.iter().any(|ca| self.loaded.trusted_cas.contains(ca))
    }

    /// Finds peers that distrust this server's CA. Open connections hide that until they break.
    fn check_trust(&self, servers: &[Server<'_>], setup: Setup) -> Option<Alarm> {
        // A gateway with a retired CA has its own alarm, and must not keep a node from the restart
        // that disconnects it. But without another gateway, that restart would cut off all users.
        let has_gateway = servers.iter().any(|it| it.id.is_none() && !self.refuses(it) && !it.refuses(self));
        let is_locked_out = |peer: &Server<'_>| peer.id.is_none() && self.refuses(peer) && has_gateway;

        let peers = servers.iter().filter(|peer| peer.id != self.id && !is_locked_out(peer));
        let refusing = peers.filter(|peer| peer.refuses(self));
        let names: Vec<_> = refusing.map(|peer| peer.name.as_str()).collect();

        (!names.is_empty()).then(|| {
            let text = format!(
                "has a certificate whose CA is not trusted by {}. New connections between them fail",
                names.join(", ")
            );
            let remedy = format!(
                "give every server the latest CA file and certificate: {} \
                 (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md). Stop any gateway that you have \
                 removed from the cluster",
                setup.deliver()
            );
            self.alarm(Name::CertificateRefused, &text, &remedy)
        })
    }
}
