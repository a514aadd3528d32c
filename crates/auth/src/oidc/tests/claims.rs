//! Tests what a token's claims select, prove and record, and which claims a credential must bind.

use pi_types::credential::Restrictions;

use super::*;

/// A region with one credential.
struct Only(Arc<CredentialRecord>);

impl Credentials for Only {
    fn lookup(&self, _: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        Some(Arc::clone(&self.0))
    }
}

/// Credential 1, with a change.
fn changed(change: impl FnOnce(&mut CredentialRecord)) -> Only {
    let mut record = Arc::unwrap_or_clone(Records.lookup(&access_key(1)).unwrap());
    change(&mut record);
    Only(Arc::new(record))
}

fn restricted(raw: RawRestrictions) -> Only {
    changed(|it| it.grant = Grant::for_tenant("acme".parse().unwrap(), it.grant.roles(), raw).unwrap())
}

fn binding(claim: &str, value: &str) -> RawRestrictions {
    let claims = [(claim.to_owned(), value.to_owned())].into();
    RawRestrictions { issuer: Some("ci".to_owned()), claims, ..Default::default() }
}

fn namespace_from_token() -> RawRestrictions {
    RawRestrictions { issuer: Some("ci".to_owned()), namespace_from_token: true, ..Default::default() }
}

#[test]
fn a_new_credential_must_bind_an_owner_that_a_token_can_have() {
    for (kind, raw, refused_field) in [
        (Kind::Github, binding("repository_id", "7"), None),
        (Kind::Github, binding("repository_owner_id", "7"), None),
        (Kind::Github, binding("repository_id", "acme/app"), Some("claims")),
        (Kind::Github, binding("repository", "acme/app"), Some("claims")),
        (Kind::Github, namespace_from_token(), Some("namespace_from_token")),
        (Kind::Gitlab, binding("project_id", "7"), None),
        (Kind::Kubernetes, namespace_from_token(), None),
        (Kind::Other, binding("sub", "bob"), None),
        (Kind::Other, binding("email", "bob@example.com"), Some("claims")),
    ] {
        let owner_claims = kind.owner_claims().iter().map(|&claim| claim.to_owned()).collect();
        let node = Node::new(|trust| (trust.kind, trust.owner_claims) = (kind, owner_claims));
        let refusal = node.issuer.trust().check_new(&Restrictions::try_from(raw.clone()).unwrap()).err();
        assert_eq!(refusal.map(|it| it.field).as_deref(), refused_field, "{kind:?}: {raw:?}");
    }
}

#[test]
fn an_audience_selects_its_credential_in_its_cluster_or_region() {
    let node = Node::new(|_| {});
    for (cluster, region, cause) in [
        ("pi", None, None),
        ("pi", Some("us"), None),
        ("pi", Some("eu"), Some("wrong_audience")),
        ("x", None, Some("wrong_audience")),
    ] {
        let region = region.map(|name| name.parse().unwrap());
        let aud = audience(&cluster.parse().unwrap(), region.as_ref(), &access_key(1));
        let refusal = node.verify(&signed(1, json!({ "aud": aud }))).err();
        assert_eq!(refusal.map(|it| it.cause()), cause, "{aud}");
    }
}

#[test]
fn a_service_accounts_token_is_limited_to_its_namespace() {
    let (node, records) =
        (Node::new(|trust| trust.kind = Kind::Kubernetes), restricted(namespace_from_token()));
    let namespace = |sub: &str| {
        let verified = decided(node.verifier.verify(&signed(1, json!({ "sub": sub })), &records, NOW_MS));
        verified.map(|(_, token)| token.namespace.clone())
    };
    assert_eq!(namespace("system:serviceaccount:prod:sync"), Ok("prod".parse().ok()));
    assert!(matches!(namespace("bob"), Err(jwt::Error::InvalidClaim { name: "sub", .. })));
}

#[test]
fn a_verified_token_has_its_expiry_and_the_claims_that_name_its_workload() {
    let claims = json!({ "sub": "job", "run_id": 7, "pipeline_id": "8", "email": "a@b", "kubernetes.io": { "pod": { "name": "web" } } });
    for (kind, label, value) in [
        (Kind::Github, "run", "7"),
        (Kind::Gitlab, "run", "8"),
        (Kind::Kubernetes, "pod", "web"),
        (Kind::Other, "email", "a@b"),
    ] {
        let verified = Node::new(|trust| trust.kind = kind).verify(&signed(1, claims.clone())).unwrap();
        assert_eq!(json!(*verified.workload), json!({ "issuer": "ci", "sub": "job", label: value }));
        assert_eq!(verified.expires_s(), NOW_S + 300);
    }
}

#[test]
fn a_cached_token_is_accepted_only_while_its_credential_and_key_are_unchanged() {
    let (node, token) = (Node::new(|_| {}), signed(1, json!({})));
    let is_cached = |records: &Only| node.verifier.cached(&token, records, NOW_MS).is_some();
    let same = changed(|_| {});
    assert!(!is_cached(&same));

    node.verify(&token).unwrap();
    assert!(is_cached(&same));
    assert!(!is_cached(&changed(|record| record.disabled = true)));
    assert!(!is_cached(&restricted(binding("team", "db"))));

    node.fetch(&[2]);
    assert!(!is_cached(&same));
}

#[test]
fn keys_from_an_earlier_time_verify_tokens_until_their_end() {
    let node = Node::new(|_| {});
    node.issuer.set_keys(key_set(&[2]), NOW_MS + 1);
    assert_eq!(node.issuer.keys_end_ms(), Some(NOW_MS + 1));
    assert!(node.verify(&signed(2, json!({}))).is_ok());
}

#[test]
fn the_holder_can_read_a_token_without_verifying_it() {
    let header = signed(9, json!({ "sub": "system:serviceaccount:prod:sync" }));
    let token = header.strip_prefix("Bearer ").unwrap();
    let expected =
        Unverified { access_key: Some(access_key(1)), namespace: "prod".parse().ok(), lifetime_s: Some(300) };
    assert_eq!(Unverified::read(token), Some(expected));
    assert_eq!(Unverified::describe_audience(token), Some(format!("\"pi/{}\"", access_key(1))));
}

#[test]
fn a_token_is_an_issuers_if_it_names_one_or_selects_a_credential() {
    let node = Node::new(|_| {});
    for (changes, is_issued) in [
        (json!({ "aud": "a", "iss": 7 }), true),
        (json!({ "aud": "a", "iss": null, "sub": "spiffe://example.org/web" }), true),
        (json!({ "iss": null }), true),
        (json!({ "aud": "a", "iss": null }), false),
        (json!({ "kid": access_key(1).as_str() }), false),
    ] {
        let verdict = node.verifier.verify(&signed(1, changes.clone()), &Records, NOW_MS);
        assert_eq!(!matches!(verdict, Verdict::NotOidc), is_issued, "{changes}");
    }
}

#[test]
fn a_token_may_have_exactly_the_size_limit() {
    let node = Node::new(|_| {});
    let padded = |bytes| signed(1, json!({ "typ": "JOSE", "padding": "x".repeat(bytes) }));
    let bytes = |header: &String| header.len() - "Bearer ".len();
    let longest = (24_300..).map(padded).find(|header| bytes(header) >= TOKEN_BYTES_MAX).unwrap();
    assert_eq!(bytes(&longest), TOKEN_BYTES_MAX);

    assert!(node.verify(&longest).is_ok());
    assert_eq!(node.refusal(&format!("{longest}A")), Error::TooLong(TOKEN_BYTES_MAX + 1));
    assert_eq!(Unverified::read(&padded(30_000)["Bearer ".len()..]), None);
}

#[test]
fn an_opaque_token_is_malformed_only_if_it_is_too_long_for_a_secret_key() {
    let node = Node::new(|_| {});
    let is_refused = |token: String| {
        matches!(node.verifier.verify(&format!("Bearer {token}"), &Records, NOW_MS), Verdict::Refused(_))
    };
    assert_eq!([2_048, 2_049].map(|bytes| is_refused("x".repeat(bytes))), [false, true]);
    assert!(!is_refused(format!("x.x.{}", "x".repeat(3_000))));
}

#[test]
fn a_value_that_cannot_match_is_described_by_its_kind() {
    let node = Node::new(|_| {});
    for (team, found) in [
        (json!([null]), "[null]"),
        (json!([[1]]), "[a nested list (which matches no value)]"),
        (json!({}), "an object (which matches no value)"),
        (json!(1e15), "a number that is too large to compare"),
        (json!(999_999_999_999_999.0), "999999999999999"),
        (json!("x".repeat(121)), &format!("\"{}\" (shortened)", "x".repeat(120))),
    ] {
        let expected = Error::ClaimDiffers { name: "team".to_owned(), found: found.to_owned() };
        assert_eq!(node.refusal(&signed(1, json!({ "team": team }))), expected);
    }
}
