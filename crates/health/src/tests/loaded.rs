//! Regions whose nodes report what they have loaded.

use pi_proto::admin::v1::Loaded;

use super::speeds::status;
use super::three;
use crate::{Inspection, Setup};

/// Node 2 trusts a CA that node 1 does not.
pub(super) fn with_extra_ca(setup: Setup) -> Inspection {
    Inspection { setup, ..changed(|it| it.trusted_cas.push(8)) }
}

/// The key files of the nodes 1 and 2 have these keys. Node 3 is too old to report its own.
pub(super) fn with_seal_keys(first: &[&str], second: &[&str]) -> Inspection {
    let mut seen = three();
    for (id, keys) in [(1, first), (2, second)] {
        status(&mut seen, id).seal.as_mut().unwrap().key_ids = keys.iter().map(|&key| key.into()).collect();
    }
    seen
}

/// Node 1 is healthy, node 2 has the change, and node 3 is too old to report.
pub(super) fn changed(change: impl FnOnce(&mut Loaded)) -> Inspection {
    let healthy = Loaded { trusted_cas: vec![7], signing_cas: vec![7], ..Loaded::default() };
    let mut seen = three();
    status(&mut seen, 1).loaded = Some(healthy.clone());
    change(status(&mut seen, 2).loaded.insert(healthy));
    seen
}
