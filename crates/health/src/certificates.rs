//! The alarm `CERTIFICATE_ENDS`, for nodes and for the gateways that poll them.

use std::collections::BTreeMap;

use pi_net::Expiry;
use pi_proto::admin::v1::{Alarm, StatusResponse};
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
    // Compatibility with 0.3.0: its nodes report no time for the warning.
    let end_ms = Some(status.certificate_end_ms).filter(|end_ms| *end_ms != 0)?;
    let expiry = match status.certificate_warn_ms {
        0 => Expiry::ending_at(end_ms),
        warn_ms => Expiry { end_ms, warn_ms },
    };

    expiry.is_near(now_ms).then(|| {
        let text = text("node", &id.to_string(), end_ms.saturating_sub(now_ms));
        let command = format!("`pi-region cert node --region {region} --node-id {id} …`");
        alarm(Name::CertificateEnds, id, text, remedy(region.setup, &command))
    })
}

/// One alarm for each gateway that has reported to a node that its certificate expires soon.
pub(crate) fn check_gateways(seen: &Inspection) -> Vec<Alarm> {
    let reports = seen.answering().flat_map(|(_, status)| &status.gateway_certificate_end_ms);
    let of_gateway = |(name, end_ms): (&String, &i64)| {
        let text = text("gateway", name, end_ms.saturating_sub(seen.now_ms));
        // A gateway reports only its earliest expiry, so the advice covers both its certificates.
        let of_cluster = remedy(seen.setup, &format!("`pi-region cert gateway --name {name} …`"));
        let advice = format!(
            "{of_cluster}. If `tls.user_certificate` expires, first replace that file and `tls.user_key` with \
             new ones from their own CA"
        );
        alarm(Name::CertificateEnds, 0, text, advice)
    };
    reports.collect::<BTreeMap<_, _>>().into_iter().map(of_gateway).collect()
}

fn text(kind: &str, name: &str, left_ms: i64) -> String {
    let when = if left_ms > 0 {
        format!("expires in {}", span(left_ms))
    } else {
        let ago = span(left_ms.saturating_neg());
        format!("expired {ago} ago. New connections fail, and the {kind} would fail to restart")
    };
    format!(
        "a TLS certificate on {kind} {name} {when}. Check both the {kind} certificate and the CA certificate"
    )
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
