//! Decides whether new claims will get volumes: from a storage class that creates them, or from
//! those that an administrator has prepared.

use serde_json::Value;

use super::quota::amount;
use crate::cluster::workload::{items, name_of, text};

/// The provisioner of a storage class that only groups prepared volumes.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// Whether a storage class creates a volume for each claim.
pub(super) fn creates_volumes(class: &Value) -> bool {
    class["provisioner"] != NO_PROVISIONER
}

/// How many of the `claims`, which differ only in their names, find no match among `volumes`.
pub(super) fn missing(claims: &[Value], volumes: &[Value]) -> usize {
    let can_bind = |volume: &Value, claim: &Value| {
        let (offered, wanted) = (&volume["spec"], &claim["spec"]);
        let reserved = &offered["claimRef"];
        let is_free = reserved.is_null() || (reserved["name"] == name_of(claim) && reserved["uid"].is_null());

        is_free
            && text(&offered["storageClassName"]) == text(&wanted["storageClassName"])
            && amount(&offered["capacity"]["storage"]) >= amount(&wanted["resources"]["requests"]["storage"])
            && items(&wanted["accessModes"]).all(|mode| items(&offered["accessModes"]).any(|it| it == mode))
    };

    let matching = volumes.iter().filter(|volume| claims.iter().any(|claim| can_bind(volume, claim)));
    claims.len().saturating_sub(matching.count())
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_matches_if_it_is_free_large_enough_and_of_the_class() {
        let spec = json!({"storageClassName": "local", "accessModes": ["ReadWriteOnce"]});
        let mut claim = json!({"metadata": {"name": "data-pi-node-4-0"}, "spec": spec});
        claim["spec"]["resources"] = json!({"requests": {"storage": "20Gi"}});

        for (field, value, expected) in [
            ("claimRef", Value::Null, 0),
            ("claimRef", json!({"name": "data-pi-node-4-0"}), 0),
            ("claimRef", json!({"name": "data-pi-node-4-0", "uid": "of-a-deleted-claim"}), 1),
            ("claimRef", json!({"name": "data-pi-node-1-0"}), 1),
            ("capacity", json!({"storage": "20G"}), 1),
            ("storageClassName", json!("other"), 1),
            ("accessModes", json!(["ReadOnlyMany"]), 1),
        ] {
            let mut volume = json!({"spec": spec});
            volume["spec"]["capacity"] = json!({"storage": "1Ti"});
            volume["spec"][field] = value;
            assert_eq!(missing(from_ref(&claim), from_ref(&volume)), expected, "{volume}");
        }
    }
}
