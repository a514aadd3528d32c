//! The alarms about issuers of OIDC tokens, as a pure function of the nodes' statuses.

use std::collections::BTreeSet;

use pi_proto::admin::v1::{Alarm, IssuerStatus, StatusResponse};
use pi_proto::alarm::{Name, alarm};
use pi_raft::NodeId;
use pi_types::duration::span;

use crate::Inspection;

const MANUAL: &str = "/usr/share/doc/pi-secrets/operating/oidc.md";

pub(crate) fn alarms(seen: &Inspection) -> Vec<Alarm> {
    let of_nodes = seen.answering().flat_map(|(id, status)| {
        status.issuers.iter().filter_map(move |issuer| check_keys(issuer, id, seen.now_ms))
    });
    check_settings(seen).into_iter().chain(of_nodes).collect()
}

fn check_keys(issuer: &IssuerStatus, id: NodeId, now_ms: i64) -> Option<Alarm> {
    let IssuerStatus { name, failure, keys_end_ms, .. } = issuer;
    if failure.is_empty() {
        return None;
    }

    let (kind, effect) = match keys_end_ms.saturating_sub(now_ms) {
        left_ms @ 1.. => {
            (Name::IssuerUnreachable, format!("The cached signing keys expire in {}", span(left_ms)))
        }
        _ => (Name::IssuerKeysMissing, "The node rejects this issuer's tokens".to_owned()),
    };
    let text = format!("node {id} cannot get the signing keys of token issuer {name}: {failure}. {effect}");
    Some(alarm(
        kind,
        id,
        text,
        format!(
            "check that the token issuer is up and reachable from the node, and that the node's [[issuers]] \
             settings are correct. If the issuer answers 401, replace the token in its token_file: a \
             Kubernetes token stops working when its signing key is withdrawn or its Secret is deleted \
             ({MANUAL})"
        ),
    ))
}

fn check_settings(seen: &Inspection) -> Option<Alarm> {
    let settings = |status: &StatusResponse| -> BTreeSet<String> {
        status.issuers.iter().map(|issuer| format!("{} = {}", issuer.name, issuer.settings)).collect()
    };
    let all: BTreeSet<_> = seen.answering().flat_map(|(_, status)| settings(status)).collect();
    let (id, lacking) = seen
        .answering()
        .find_map(|(id, status)| Some((id, all.difference(&settings(status)).next()?.clone())))?;

    let text = format!(
        "authentication may fail, because the nodes have different [[issuers]] settings. Another node has \
         a token issuer that is missing or different on node {id}: {lacking}"
    );
    let remedy = format!(
        "configure the same token issuers ([[issuers]]) on every node, then {} ({MANUAL})",
        seen.setup.deliver()
    );
    Some(alarm(Name::IssuersDiffer, 0, text, remedy))
}
