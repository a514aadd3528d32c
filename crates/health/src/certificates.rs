//! The alarm `CERTIFICATE_ENDS`, for nodes and for the gateways that poll them.

use std::collections::BTreeMap;

use pi_net::Expiry;
use pi_proto::admin::v1::{Alarm, Loaded, StatusResponse};
use pi_proto::alarm::{Name, alarm};
use pi_raft::NodeId;
use pi_types::duration::span;

use crate::Inspection;
use crate::advice::{Region, Setup};

pub(crate) fn check_node(
    status: &StatusResponse,
    id: NodeId,
    region: Region<'_>,
    now_ms: i64,
) -> Option<Alarm> {
    // Without TLS, the expiry is 0.
    let end_ms = Some(status.certificate_end_ms).filter(|end_ms| *end_ms != 0)?;
    let expiry = Expiry { end_ms, warn_ms: status.certificate_warn_ms };

    expiry.is_near(now_ms).then(|| {
        let text = text("node", &id.to_string(), end_ms.saturating_sub(now_ms), status.loaded.as_ref());
        let command = format!("`pi-region cert node --region {region} --node-id {id} …`");
        alarm(Name::CertificateEnds, id, text, remedy(region.setup, &command))
    })
}

/// One alarm for each gateway that has reported to a node that its certificate expires soon.
pub(crate) fn check_gateways(seen: &Inspection) -> Vec<Alarm> {
    let reports = seen.answering().flat_map(|(_, status)| &status.gateway_certificate_end_ms);
    let of_gateway = |(name, end_ms): (&String, &i64)| {
        let mut gateways = seen.answering().flat_map(|(_, status)| &status.gateways);
        let loaded = gateways.find(|it| it.name == *name).and_then(|it| it.loaded.as_ref());
        let text = text("gateway", name, end_ms.saturating_sub(seen.now_ms), loaded);
        // A gateway reports only its earliest expiry, so the advice covers both its certificates.
        let of_cluster = remedy(seen.setup, &format!("`pi-region cert gateway --name {name} …`"));
        let advice = format!(
            "{of_cluster}. If it is in `tls.user_certificate`, first get a new chain and key from their own CA, \
             or remove a cross-signed root that no client needs"
        );
        alarm(Name::CertificateEnds, 0, text, advice)
    };
    reports.collect::<BTreeMap<_, _>>().into_iter().map(of_gateway).collect()
}

fn text(kind: &str, name: &str, left_ms: i64, loaded: Option<&Loaded>) -> String {
    let when = if left_ms > 0 {
        format!("expires in {}", span(left_ms))
    } else {
        let ago = span(left_ms.saturating_neg());
        format!("expired {ago} ago. New connections fail, and the {kind} may fail to restart")
    };
    // An expiry may have no name.
    let which = match loaded.filter(|it| !it.first_to_expire.is_empty()) {
        Some(loaded) => format!("It is {}", loaded.first_to_expire),
        None => format!("Check both the {kind} certificate and the CA certificate"),
    };
    format!("a TLS certificate on {kind} {name} {when}. {which}")
}

fn remedy(setup: Setup, single_command: &str) -> String {
    let renew = match setup {
        Setup::SingleCommands => &format!("run {single_command}"),
        Setup::ClusterFile | Setup::Chart => setup.deliver(),
    };
    format!(
        "to renew it without a restart, {renew}. An expiring CA must be replaced \
         (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)"
    )
}
