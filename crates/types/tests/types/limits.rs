//! Compares `docs/reference/limits.md` with the constants.

use std::collections::BTreeMap;

use pi_types::limits::*;

const SOURCE: &str = include_str!("../../src/limits.rs");
const PAGE: &str = include_str!("../../../../docs/reference/limits.md");

macro_rules! values {
    ($($name:ident),* $(,)?) => {
        BTreeMap::from([$((stringify!($name), i128::try_from($name).unwrap())),*])
    };
}

fn values() -> BTreeMap<&'static str, i128> {
    values![
        PAYLOAD_BYTES_MAX,
        SECRETS_QUOTA_DEFAULT,
        SECRETS_QUOTA_MAX,
        NAME_BYTES_MAX,
        NAMESPACE_BYTES_MAX,
        PRINCIPAL_BYTES_MAX,
        LABELS_MAX,
        LABEL_PREFIX_BYTES_MAX,
        LABEL_NAME_BYTES_MAX,
        LABEL_VALUE_BYTES_MAX,
        ANNOTATIONS_MAX,
        ANNOTATIONS_BYTES_MAX,
        SECRET_REGISTRIES_MAX,
        VERSIONS_PER_NAME_MAX,
        VERSIONS_PER_QUOTA_MAX,
        VERSION_AGE_MS_MAX,
        REPLACED_LOGINS_MAX,
        TOKEN_LIFETIME_MAX_MS,
        IMAGE_NAME_BYTES_MAX,
        IMAGE_SECRETS_NAMED_MAX,
        IMAGE_NAMESPACES_MAX,
        SELECTOR_BYTES_MAX,
        REQUEST_AGE_MS_MAX,
        REQUEST_AHEAD_MS_MAX,
        REQUESTS_PER_TENANT_MAX,
        REQUESTS_RESERVED_PER_CREDENTIAL,
        FEED_EVENTS_PER_TENANT_MAX,
        LIST_PAGE_DEFAULT,
        LIST_PAGE_MAX,
        LIST_PAGE_BYTES_MAX,
        CLIENT_MESSAGE_BYTES_MAX,
        APPEND_BYTES_MAX,
        PEER_MESSAGE_BYTES_MAX,
        SEAL_OVERHEAD_BYTES_MAX,
        SECRET_META_BYTES_MAX,
        CREDENTIALS_MAX,
        REVOCATION_BYTES_MAX,
        REVOCATIONS_OFFERED_MAX,
        CREDENTIALS_PER_TENANT_MAX,
        CREDENTIAL_NAMESPACES_MAX,
        CREDENTIAL_CLAIMS_MAX,
        CREDENTIAL_CLAIMS_BYTES_MAX,
        SEEDS_MAX,
        WRAPPED_SEED_BYTES_MAX,
        AUDIT_HEADS_MAX,
        NODE_IDS_RESERVED_MAX,
        REGION_NODES_MAX,
        POD_MANIFEST_BYTES_MAX,
        PODS_QUOTA_DEFAULT,
        PODS_QUOTA_MAX,
        POD_CONTAINERS_MAX,
        POD_PULL_SECRETS_MAX,
        POD_CONDITIONS_MAX,
        POD_REASON_BYTES_MAX,
        POD_STATUS_BYTES_MAX,
        POD_EVENTS_MAX,
        POD_EVENT_MESSAGE_BYTES_MAX,
        MACHINES_MAX,
        MACHINE_WATCHES_MAX,
        MACHINE_PODS_MAX,
        KUBELET_INFO_BYTES_MAX,
        POD_META_BYTES_MAX,
    ]
}

#[test]
fn every_limit_is_known_to_this_test() {
    let in_source: Vec<&str> = SOURCE
        .lines()
        .filter_map(|line| line.strip_prefix("pub const "))
        .filter_map(|line| line.split(':').next())
        .collect();
    assert_eq!(in_source.len(), values().len(), "{in_source:?}");
    assert!(in_source.iter().all(|name| values().contains_key(name)), "{in_source:?}");
}

#[test]
fn the_page_lists_every_limit_with_its_value() {
    let mut on_page = BTreeMap::new();
    for row in PAGE.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let value = cells[1].replace(',', "").parse::<i128>().unwrap_or_else(|_| panic!("a number: {row}"));
        on_page.insert(cells[0].trim_matches('`'), value);
        assert!(cells.len() == 3 && cells.iter().all(|cell| !cell.is_empty()), "three cells: {row}");
    }
    assert_eq!(on_page, values());
}
