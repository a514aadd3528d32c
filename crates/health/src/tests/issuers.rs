//! Inspections of regions that have an issuer of OIDC tokens.

use pi_proto::admin::v1::IssuerStatus;

use super::*;

/// Three nodes with the same healthy issuer, and `change` applied to the issuers of node 2.
pub(super) fn changed(change: impl FnOnce(&mut Vec<IssuerStatus>)) -> Inspection {
    let (name, settings) = ("github".to_owned(), "https://a.example".to_owned());
    let healthy = IssuerStatus { name, settings, keys_end_ms: NOW_MS + DAY_MS, ..Default::default() };

    let mut seen = three();
    seen.nodes.iter_mut().for_each(|node| node.status.as_mut().unwrap().issuers.push(healthy.clone()));
    change(&mut seen.nodes[1].status.as_mut().unwrap().issuers);
    seen
}

/// Node 2 cannot fetch the keys, and uses the last ones until `keys_end_ms`.
pub(super) fn failing(keys_end_ms: i64) -> Inspection {
    changed(|it| it[0] = IssuerStatus { failure: "status 503".to_owned(), keys_end_ms, ..it[0].clone() })
}
