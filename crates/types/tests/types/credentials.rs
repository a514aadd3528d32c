//! Tests what a credential's grant yields: its caller, its restrictions and their limits.

use pi_types::authorize::{Action, Caller, Decision, NoPods, Resource, decide_here};
use pi_types::credential::{
    AccessKeyId, CredentialRecord, Grant, PublicKey, RawRestrictions, Role, Roles, Scope,
};
use pi_types::limits::{CREDENTIAL_CLAIMS_BYTES_MAX, CREDENTIAL_CLAIMS_MAX, CREDENTIAL_NAMESPACES_MAX};
use pi_types::{Invalid, Uid};

fn grant(roles: &str, raw: RawRestrictions) -> Result<Grant, Invalid> {
    Grant::for_tenant("acme".parse().unwrap(), roles.parse().unwrap(), raw)
}

fn caller(grant: Grant) -> Caller {
    Caller::from(&CredentialRecord {
        access_key_id: AccessKeyId::from_random([0; 20]),
        public_key: PublicKey::NONE,
        principal: "ci".parse().unwrap(),
        grant,
        disabled: false,
        created_ms: 0,
        creator: None,
    })
}

fn in_namespaces(names: &[&str]) -> RawRestrictions {
    RawRestrictions { namespaces: names.iter().map(|&name| name.into()).collect(), ..Default::default() }
}

fn with_claims(claims: impl IntoIterator<Item = (String, String)>) -> RawRestrictions {
    RawRestrictions {
        issuer: Some("github".into()),
        claims: claims.into_iter().collect(),
        ..Default::default()
    }
}

fn expiring(time_ms: i64) -> RawRestrictions {
    RawRestrictions { expire_time_ms: Some(time_ms), ..Default::default() }
}

#[test]
fn a_caller_reaches_only_the_namespaces_of_its_credential() {
    let of_token = RawRestrictions { namespace_from_token: true, ..with_claims([]) };
    for (raw, expected) in [
        (RawRestrictions::default(), [true, true]),
        (expiring(7), [true, true]),
        (in_namespaces(&["dev", "test"]), [true, false]),
        (of_token, [false, false]),
    ] {
        let caller = caller(grant("pull", raw).unwrap());
        let reached = ["dev", "prod"].map(|namespace| caller.reaches(&namespace.parse().unwrap()));
        assert_eq!(reached, expected, "{caller:?}");
    }

    let limited = caller(grant("pull", in_namespaces(&["test", "dev"])).unwrap());
    assert_eq!(limited.namespaces().unwrap().to_string(), "dev,test");
}

#[test]
fn without_pods_a_kubelet_reports_on_none() {
    let kubelet = caller(Grant::Kubelet { node_name: "m1".parse().unwrap(), region: "eu".parse().unwrap() });
    let pod = Resource::Pod { tenant: &"acme".parse().unwrap(), uid: Some(Uid::from_bytes([7; 16])) };
    assert_eq!(decide_here(&kubelet, Action::SetPodStatus, &pod, &NoPods), Decision::Deny);
}

#[test]
fn a_tenant_manages_no_credential_of_the_region() {
    let manager = caller(grant("admin,manage", RawRestrictions::default()).unwrap());
    for action in [Action::CreateCredential, Action::ListCredentials, Action::ListTenants] {
        assert_eq!(decide_here(&manager, action, &Resource::Region, &NoPods), Decision::Deny, "{action:?}");
    }
}

#[test]
fn a_refusal_can_name_the_least_role_that_allows_the_action() {
    for (action, role) in [
        (Action::CreateSecret, Some(Role::Writer)),
        (Action::ListVersions, Some(Role::MetadataReader)),
        (Action::AccessSecret, Some(Role::Accessor)),
        (Action::AccessImage, Some(Role::Puller)),
        (Action::CreateCredential, Some(Role::Manager)),
        (Action::SetQuota, None),
        (Action::GetCaller, None),
    ] {
        assert_eq!(action.role(), role, "{action:?}");
    }
}

#[test]
fn a_credential_is_expired_from_its_expiry_time_on() {
    let expiring = grant("pull", expiring(7_000)).unwrap();
    assert_eq!(expiring.expire_time_ms(), Some(7_000));
    assert_eq!([6_999, 7_000, 7_001].map(|now_ms| expiring.is_expired(now_ms)), [false, true, true]);

    for lasting in [Grant::Operator, grant("pull", in_namespaces(&["dev"])).unwrap()] {
        assert!(!lasting.is_expired(i64::MAX), "{lasting:?}");
    }
}

#[test]
fn a_grant_shows_its_tenant_roles_and_binding() {
    let claims = [("sub".to_owned(), "job".to_owned())];
    let bound = grant("read,pull", with_claims(claims.clone())).unwrap();
    assert_eq!((bound.tenant().unwrap().as_str(), bound.roles()), ("acme", "read,pull".parse().unwrap()));
    assert_eq!(bound.restrictions().unwrap().scope(), &Scope::All);

    let binding = bound.binding().unwrap();
    assert_eq!((binding.issuer().as_str(), binding.claims()), ("github", &claims.into()));

    let operator = Grant::Operator;
    assert_eq!((operator.tenant(), operator.roles(), operator.binding()), (None, Roles::NONE, None));
}

#[test]
fn new_roles_keep_the_restrictions_and_must_not_undo_them() {
    let dev = || in_namespaces(&["dev"]);
    let change = |grant: Grant, roles: &str| grant.with_roles(roles.parse().unwrap());
    assert_eq!(change(grant("pull", dev()).unwrap(), "write"), grant("write", dev()));

    assert_eq!(change(grant("pull", dev()).unwrap(), "admin").unwrap_err().field, "roles");
    assert_eq!(change(Grant::Operator, "pull").unwrap_err().field, "roles");
}

#[test]
fn restrictions_of_exactly_each_limit_fit_and_one_more_does_not() {
    let namespaces = |count| in_namespaces(&vec!["dev"; count]);
    let claims = |count| with_claims((0..count).map(|at| (format!("c{at}"), "x".to_owned())));
    let claim_bytes = |bytes: usize| with_claims([("sub".to_owned(), "x".repeat(bytes - "sub".len()))]);

    type OfSize<'a> = &'a dyn Fn(usize) -> RawRestrictions;
    let limits: [(OfSize<'_>, usize, &str); 3] = [
        (&namespaces, CREDENTIAL_NAMESPACES_MAX, "namespaces"),
        (&claims, CREDENTIAL_CLAIMS_MAX, "claims"),
        (&claim_bytes, CREDENTIAL_CLAIMS_BYTES_MAX, "claims"),
    ];
    for (of_size, limit, field) in limits {
        assert!(grant("pull", of_size(limit)).is_ok(), "{limit} {field}");
        assert_eq!(grant("pull", of_size(limit + 1)).unwrap_err().field, field);
    }
}

#[test]
fn a_public_key_keeps_its_bytes() {
    assert_eq!(PublicKey::from_bytes([7; 32]).as_bytes(), &[7; 32]);
}

#[test]
fn each_random_byte_selects_a_character_by_its_lowest_five_bits() {
    let key = AccessKeyId::from_random(std::array::from_fn(|at| 250_u8.wrapping_add(at as u8)));
    assert_eq!(key.as_str(), "PIAK234567ABCDEFGHIJKLMN");
}

#[test]
fn the_empty_set_of_roles_is_shown_as_none() {
    assert_eq!(Roles::NONE.to_string(), "none");
}
