//! Tests of what a restore takes from later records.

use pi_types::credential::PublicKey;

use super::Origin::{OtherGroup, OtherRegion, OwnGroup};
use super::*;

const BACKUP_MS: i64 = 1_000;

fn id(number: u8) -> AccessKeyId {
    AccessKeyId::from_random(std::array::from_fn(|at| if at == 0 { number % 32 } else { number / 32 }))
}

fn operator(number: u8) -> CredentialRecord {
    CredentialRecord {
        access_key_id: id(number),
        public_key: PublicKey::from_bytes([number; 32]),
        principal: "bob".parse().unwrap(),
        grant: Grant::Operator,
        disabled: false,
        created_ms: 1,
        creator: Some(id(9)),
    }
}

/// A credential of the tenant acme with `rights`: its roles, and restrictions such as `ns=dev`.
fn user(rights: &str) -> CredentialRecord {
    let mut words = rights.split(' ');
    let roles = words.next().unwrap().parse().unwrap();
    let mut raw = RawRestrictions::default();
    for (name, value) in words.map(|word| word.split_once('=').unwrap()) {
        match name {
            "ns" => raw.namespaces.push(value.to_owned()),
            "until" => raw.expire_time_ms = value.parse().ok(),
            "issuer" => raw.issuer = Some(value.to_owned()),
            claim => _ = raw.claims.insert(claim.to_owned(), value.to_owned()),
        }
    }
    CredentialRecord { grant: Grant::for_tenant("acme".parse().unwrap(), roles, raw).unwrap(), ..operator(0) }
}

fn disabled(record: CredentialRecord) -> CredentialRecord {
    CredentialRecord { disabled: true, ..record }
}

fn newer(record: CredentialRecord) -> CredentialRecord {
    CredentialRecord { created_ms: BACKUP_MS + 1, ..record }
}

fn source(origin: Origin, records: impl IntoIterator<Item = CredentialRecord>) -> Source {
    Source { origin, records: records.into_iter().collect() }
}

/// The restored credentials, if operator 1 acts.
fn restored(backup: impl IntoIterator<Item = CredentialRecord>, sources: &[Source]) -> Vec<CredentialRecord> {
    keep(&backup.into_iter().collect(), BACKUP_MS, sources, &[id(1)]).credentials.into_values().collect()
}

#[test]
fn only_the_backups_own_group_shows_a_deletion() {
    let other_holder = CredentialRecord { public_key: PublicKey::NONE, ..user("pull") };
    for origin in [OwnGroup, OtherGroup, OtherRegion] {
        let after = |later| restored([user("pull")], &[source(origin, later)]);
        assert_eq!(after(Some(disabled(user("pull")))), [disabled(user("pull"))]);
        for later in [None, Some(other_holder.clone())] {
            assert_eq!(after(later)[0].disabled, origin == OwnGroup);
        }
    }
}

#[test]
fn a_credential_keeps_the_rights_that_both_records_have() {
    for (before, later, both) in [
        ("pull,write", "pull,read", Some("pull")),
        ("access", "pull", Some("pull")),
        ("pull", "admin", Some("pull")),
        ("admin", "admin,read", Some("admin")),
        ("admin,manage", "read ns=dev", Some("read ns=dev")),
        ("pull ns=a ns=b until=9", "pull ns=b ns=c", Some("pull ns=b until=9")),
        ("pull until=9", "pull until=5", Some("pull until=5")),
        ("pull issuer=ci sub=a", "pull issuer=ci ref=b", Some("pull issuer=ci sub=a ref=b")),
        ("write", "read", None),
        ("pull ns=a", "pull ns=b", None),
        ("pull issuer=ci sub=a", "pull issuer=ci sub=b", None),
        ("pull issuer=ci sub=a", "pull issuer=other sub=a", None),
    ] {
        let expected = [both.map_or_else(|| disabled(user(before)), user)];
        let after = |origin| restored([user(before)], &[source(origin, [newer(user(later))])]);
        assert_eq!(after(OwnGroup), expected, "{before} and {later}");
        assert_eq!(after(OtherRegion), expected, "{before} and {later}");
        assert_eq!(after(OtherGroup), [user(before)]);
    }

    let later = source(OwnGroup, [disabled(user("pull"))]);
    assert_eq!(restored([user("admin")], &[later]), [disabled(user("pull"))]);
}

#[test]
fn another_regions_earlier_restrictions_do_not_count() {
    let later = source(OtherRegion, [user("pull ns=eu")]);
    assert_eq!(restored([user("pull,write ns=us")], &[later]), [user("pull ns=us")]);
}

#[test]
fn a_later_revoked_credential_is_added_within_its_tenants_limit() {
    let later = [disabled(user("pull")), disabled(operator(2)), operator(3)];
    assert_eq!(restored([], &[source(OtherGroup, later.clone())]), later[..2]);
    assert_eq!(restored([], &[source(OtherRegion, later.clone())]), later[1..2]);

    let full = (100..164).map(|number| CredentialRecord { access_key_id: id(number), ..user("pull") });
    assert!(!restored(full, &[source(OtherGroup, later.clone())]).contains(&later[0]));

    let records = Records { deleted_operators: [id(2), id(3)].into(), ..Records::default() };
    let after =
        keep(&Records::from_iter([operator(2)]), BACKUP_MS, &[Source { origin: OtherGroup, records }], &[]);
    assert!(after.credentials[&id(2)].disabled);
    assert_eq!(after.deleted_operators, [id(3)].into());
}

#[test]
fn the_acting_operator_follows_the_newest_source_and_is_not_spared() {
    let (on, off) = (|| operator(1), || disabled(operator(1)));
    for (backup, sources, expected) in [
        (None, vec![source(OtherRegion, [on()])], on()),
        (Some(off()), vec![source(OwnGroup, [on()])], on()),
        (Some(on()), vec![source(OwnGroup, [off()]), source(OtherGroup, [on()])], on()),
        (Some(on()), vec![source(OtherRegion, [on()]), source(OwnGroup, [off()])], off()),
        (Some(on()), vec![source(OtherRegion, [on()]), source(OwnGroup, [])], off()),
        // The region was formed again, with the revoked operator in its configuration.
        (Some(off()), vec![source(OtherGroup, [newer(on())])], off()),
    ] {
        assert_eq!(restored(backup, &sources), [expected], "{sources:?}");
    }
}

#[test]
fn listed_records_survive_the_exchange() {
    let sources = [source(OtherRegion, [user("pull ns=dev until=9"), disabled(operator(1))])];
    assert_eq!(exchange::decode(&exchange::encode(&sources)).unwrap(), sources);
}
