//! The verifier with an issuer whose fetches the tests control. The end-to-end tests use tokens
//! that another library signs.

mod algorithms;
mod claims;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_types::credential::RawRestrictions;
use serde_json::{Value, json};

use super::*;
use crate::jwt::{self, Credentials};
use crate::{AccessKeyId, CredentialRecord, Grant, PublicKey};

const URL: &str = "https://ci.example";
const NOW_S: i64 = 1_800_000_000;
const NOW_MS: i64 = NOW_S * 1_000;
const KEYS_END_MS: i64 = NOW_MS + 60_000;

/// Credential 1 uses the issuer `ci`, and credential 2 the issuer `other`. Both require `team=web`.
struct Records;

impl Credentials for Records {
    fn lookup(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        let (_, issuer) = [(1, "ci"), (2, "other")].into_iter().find(|(it, _)| access_key(*it) == *id)?;
        let claims = [("team".to_owned(), "web".to_owned())].into();
        let raw = RawRestrictions { issuer: Some(issuer.to_owned()), claims, ..Default::default() };
        Some(Arc::new(CredentialRecord {
            access_key_id: *id,
            public_key: PublicKey::NONE,
            principal: "job".parse().unwrap(),
            grant: Grant::for_tenant("acme".parse().unwrap(), "pull".parse().unwrap(), raw).unwrap(),
            disabled: false,
            created_ms: 0,
            creator: None,
        }))
    }
}

fn access_key(number: u8) -> AccessKeyId {
    AccessKeyId::from_random([number; 20])
}

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

fn key_set(keys: &[u8]) -> KeySet {
    let jwk = |key: &u8| {
        let public = URL_SAFE_NO_PAD.encode(pair(*key).public_key());
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": format!("k{key}"), "x": public })
    };
    KeySet::parse(json!({ "keys": keys.iter().map(jwk).collect::<Value>() }).to_string().as_bytes()).unwrap()
}

/// A header with a token for credential 1. `changes` replaces members, and null removes one.
fn signed(key: u8, changes: Value) -> String {
    let mut header = json!({ "alg": "EdDSA", "kid": format!("k{key}") });
    let audience = format!("pi/{}", access_key(1));
    let mut claims = json!({ "iss": URL, "aud": audience, "team": "web", "iat": NOW_S, "exp": NOW_S + 300 });
    for (name, value) in changes.as_object().unwrap() {
        let is_header = ["alg", "kid", "typ", "jku"].contains(&name.as_str());
        let part = if is_header { &mut header } else { &mut claims }.as_object_mut().unwrap();
        part.insert(name.clone(), value.clone());
        part.retain(|_, value| !value.is_null());
    }

    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("Bearer {message}.{}", URL_SAFE_NO_PAD.encode(pair(key).sign(message.as_bytes())))
}

/// A node that trusts the issuer `ci`, and has fetched its key 1.
struct Node {
    verifier: Verifier,
    trusted: Arc<Trusted>,
    issuer: Arc<Issuer>,
    requests: Arc<AtomicU32>,
}

impl Node {
    fn new(change: impl FnOnce(&mut Trust)) -> Self {
        let mut trust = Trust {
            name: "ci".parse().unwrap(),
            kind: Kind::Other,
            url: URL.to_owned(),
            owner_claims: vec!["team".to_owned()],
            lifetime_max_s: 3_600,
            audiences: Default::default(),
        };
        change(&mut trust);

        let requests = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&requests);
        let issuer = Arc::new(Issuer::new(trust, move || _ = counter.fetch_add(1, Ordering::Relaxed)));
        let trusted = Arc::new(Trusted::default());
        trusted.replace(vec![Arc::clone(&issuer)]);

        let verifier = Verifier::new("pi/us".parse().unwrap(), Arc::clone(&trusted));
        let node = Self { verifier, trusted, issuer, requests };
        node.fetch(&[1]);
        node
    }

    fn fetch(&self, keys: &[u8]) {
        self.issuer.fetch_begins();
        self.issuer.fetch_succeeded(key_set(keys), KEYS_END_MS);
    }

    fn verify(&self, header: &str) -> Result<Arc<VerifiedToken>, jwt::Error> {
        if let Some((_, token)) = self.verifier.cached(header, &Records, NOW_MS) {
            return Ok(token);
        }
        decided(self.verifier.verify(header, &Records, NOW_MS)).map(|(_, token)| token)
    }

    fn refusal(&self, header: &str) -> Error {
        issuers_error(self.verify(header))
    }
}

/// The result for a token that must be recognised as an issuer's.
fn decided(verdict: Verdict) -> Result<(Arc<CredentialRecord>, Arc<VerifiedToken>), jwt::Error> {
    match verdict {
        Verdict::Accepted(proved) => Ok(proved),
        Verdict::Refused(error) => Err(error),
        Verdict::NotOidc => panic!("expected an issuer's token"),
    }
}

fn issuers_error<T>(result: Result<T, jwt::Error>) -> Error {
    match result.err() {
        Some(jwt::Error::Issuer(error)) => error,
        other => panic!("expected a refusal of an issuer's token, got {other:?}"),
    }
}

#[test]
fn only_a_later_successful_fetch_proves_that_a_key_is_not_published() {
    let node = Node::new(|_| {});
    let token = signed(2, json!({}));

    // This fetch may have got its answer before the issuer published the key.
    node.issuer.fetch_begins();
    assert!(matches!(node.refusal(&token), Error::KeysUnavailable(_)));
    assert_eq!(node.requests.load(Ordering::Relaxed), 1);
    node.issuer.fetch_succeeded(key_set(&[1]), KEYS_END_MS);
    assert!(matches!(node.refusal(&token), Error::KeysUnavailable(_)));

    node.issuer.fetch_begins();
    node.issuer.fetch_failed();
    assert!(matches!(node.refusal(&token), Error::KeysUnreachable(_)));
    assert!(node.verify(&signed(1, json!({}))).is_ok());

    node.fetch(&[1]);
    assert!(node.refusal(&token).to_string().contains(r#"does not publish: its `kid` is "k2""#));
    assert_eq!(node.requests.load(Ordering::Relaxed), 4);
    node.fetch(&[1, 2]);
    assert!(node.verify(&token).is_ok());
}

#[test]
fn tokens_of_other_callers_never_cause_a_final_refusal_of_a_new_key() {
    let node = Node::new(|_| {});
    // They even guess the id of the next key.
    let forged = |number: u32| signed(9, json!({ "kid": "k2", "jti": number }));
    assert!(node.refusal(&forged(0)).is_undecided());
    node.fetch(&[1]);
    assert!(!node.refusal(&forged(0)).is_undecided());

    let token = signed(2, json!({}));
    assert!(node.refusal(&token).is_undecided());
    (1..3_000).for_each(|number| assert!(node.refusal(&forged(number)).is_undecided()));
    assert!(node.refusal(&token).is_undecided());
    node.fetch(&[1, 2]);
    assert!(node.verify(&token).is_ok());
}

#[test]
fn a_new_key_without_a_new_id_causes_a_fetch() {
    let node = Node::new(|_| {});
    let unnamed = signed(2, json!({ "kid": null }));
    assert!(matches!(node.refusal(&signed(2, json!({ "kid": "k1" }))), Error::BadSignature(_)));
    assert!(node.refusal(&unnamed).is_undecided());
    assert_eq!(node.requests.load(Ordering::Relaxed), 2);

    node.fetch(&[1, 2]);
    assert!(matches!(node.refusal(&unnamed), Error::NoKeyId(_)));
    node.fetch(&[2]);
    assert!(node.verify(&unnamed).is_ok());
}

#[test]
fn a_verified_token_ends_with_its_key_but_an_outage_is_no_withdrawal() {
    let node = Node::new(|_| {});
    let token = signed(1, json!({}));
    let verified = node.verify(&token).unwrap();

    assert!(verified.check(KEYS_END_MS - 1).is_ok());
    assert!(issuers_error(verified.check(KEYS_END_MS)).is_undecided());
    assert!(issuers_error(decided(node.verifier.verify(&token, &Records, KEYS_END_MS))).is_undecided());
    node.fetch(&[2]);
    assert!(matches!(issuers_error(verified.check(NOW_MS)), Error::KeyWithdrawn(_)));
}

#[test]
fn replacing_or_removing_an_issuer_ends_its_verified_and_cached_tokens() {
    let node = Node::new(|_| {});
    let token = signed(1, json!({}));
    let verified = node.verify(&token).unwrap();
    let other = Node::new(|trust| trust.name = "other".parse().unwrap()).issuer;

    node.trusted.replace(vec![Arc::clone(&other), Arc::clone(&node.issuer)]);
    assert!(verified.check(NOW_MS).is_ok());

    node.trusted.replace(vec![Node::new(|trust| trust.lifetime_max_s = 60).issuer]);
    assert!(matches!(issuers_error(verified.check(NOW_MS)), Error::IssuerChanged(_)));
    assert!(matches!(node.refusal(&token), Error::WrongLifetime { .. }));

    node.trusted.replace(vec![Node::new(|_| {}).issuer]);
    let verified = node.verify(&token).unwrap();
    node.trusted.replace(vec![other]);
    assert!(matches!(issuers_error(verified.check(NOW_MS)), Error::UnknownIssuer(_)));
    assert!(matches!(node.refusal(&token), Error::UnknownIssuer(_)));
}

#[test]
fn an_operators_audience_selects_one_credential_of_the_same_issuer() {
    let assigned = [("api://web", 1), ("api://other", 2), ("api://absent", 3)];
    let node = Node::new(|trust| {
        trust.audiences = assigned.map(|(audience, it)| (audience.to_owned(), access_key(it))).into();
    });
    for audience in [json!("api://web"), json!(["account", "api://web", "api://other"])] {
        let token = signed(1, json!({ "aud": audience }));
        let (record, _) = decided(node.verifier.verify(&token, &Records, NOW_MS)).unwrap();
        assert_eq!(record.access_key_id, access_key(1));
        assert_eq!(node.verifier.assigned_key(&token), Some(access_key(1)));
    }

    for (changes, cause) in [
        (json!({ "aud": "api://web", "team": "db" }), r#"`team` is "db""#),
        (json!({ "aud": "api://web/" }), r#"audience is not accepted: it is "api://web/""#),
        (
            json!({ "aud": "api://web", "iss": "https://b.example" }),
            r#"issuer ci: it is "https://b.example""#,
        ),
        (json!({ "aud": "api://db", "iss": "https://b.example" }), r#"`url` is "https://b.example""#),
        (json!({ "aud": "api://other" }), "does not use this issuer"),
        (json!({ "aud": ["api://absent", "api://web"] }), "does not exist in this region"),
    ] {
        let error = node.refusal(&signed(1, changes)).to_string();
        assert!(error.contains(cause), "{error}");
    }
    let forged = signed(9, json!({ "aud": "api://web", "kid": "k1" }));
    assert!(matches!(node.refusal(&forged), Error::BadSignature(_)));
}

#[test]
fn two_issuers_may_assign_the_same_audience() {
    let assign = |trust: &mut Trust, it| trust.audiences = [("api://web".to_owned(), access_key(it))].into();
    let node = Node::new(|trust| assign(trust, 1));
    let other = Node::new(|trust| {
        (trust.name, trust.url) = ("other".parse().unwrap(), "https://b.example".to_owned());
        assign(trust, 2);
    });
    node.trusted.replace(vec![other.issuer, Arc::clone(&node.issuer)]);

    for (iss, credential) in [(URL, 1), ("https://b.example", 2)] {
        let token = signed(1, json!({ "aud": "api://web", "iss": iss }));
        let (record, _) = decided(node.verifier.verify(&token, &Records, NOW_MS)).unwrap();
        assert_eq!(record.access_key_id, access_key(credential));
    }
}

#[test]
fn a_spiffe_token_without_iss_belongs_to_its_trust_domain() {
    let node = Node::new(|trust| trust.url = "spiffe://example.org".to_owned());
    let token = |subject: &str, iss: Value| signed(1, json!({ "iss": iss, "sub": subject, "typ": "JOSE" }));
    assert!(node.verify(&token("spiffe://example.org/web", Value::Null)).is_ok());

    for (subject, iss) in [
        ("spiffe://example.org.evil/web", Value::Null),
        ("example.org/web", Value::Null),
        ("spiffe://example.org/web", json!(URL)),
        ("spiffe://example.org/web", json!(7)),
    ] {
        assert!(matches!(node.refusal(&token(subject, iss)), Error::WrongIssuer { .. }), "{subject}");
    }
}

#[test]
fn a_refusal_shows_the_tokens_value_and_never_the_required_one() {
    let node = Node::new(|_| {});
    for (changes, cause) in [
        (json!({ "team": ["db", 7] }), r#"`team` is ["db", 7]"#),
        (json!({ "team": null }), "`team` is missing"),
        (json!({ "iss": "https://b.example/" }), r#"it is "https://b.example/""#),
        (json!({ "iss": null }), "issuer ci: it is missing"),
        (json!({ "aud": ["a", "b"] }), r#"it is ["a", "b"], expected pi/us/ACCESS_KEY"#),
        (json!({ "alg": "HS256" }), r#"it is "HS256""#),
        (json!({ "alg": "RS256" }), r#"it is "RS256""#),
        (json!({ "typ": "logout+jwt" }), r#"`typ` is "logout+jwt""#),
        (json!({ "kid": 7 }), "`kid` is 7, but must be a string"),
        (json!({ "jku": "x" }), "must be absent"),
        (json!({ "iat": NOW_S - 900, "exp": NOW_S - 600 }), "expired 600 s ago"),
        (json!({ "nbf": NOW_S + 100 }), "begins in 100 s"),
        (json!({ "padding": "x".repeat(TOKEN_BYTES_MAX) }), "longer than 32768 bytes"),
    ] {
        let error = node.refusal(&signed(1, changes)).to_string();
        assert!(error.contains(cause) && !error.contains("web"), "{error}");
    }
    let opaque = format!("Bearer {}", "x".repeat(3_000));
    assert_eq!(node.verify(&opaque).err(), Some(jwt::Error::Malformed));
}
