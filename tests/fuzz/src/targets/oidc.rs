//! Fuzz targets for logins with an issuer: its tokens, its keys and its discovery document.

use std::sync::{Arc, LazyLock};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_auth::jwt::Credentials;
use pi_auth::oidc::{Issuer, KeySet, Kind, Trust, Trusted, Unverified, Verdict, Verifier, keys_url};
use pi_auth::{AccessKeyId, CredentialRecord, Grant, PublicKey};
use pi_types::credential::RawRestrictions;
use serde_json::Value;

use crate::target::{Outcome, Refused, Target};

pub(super) const TARGETS: [Target; 5] = [
    Target {
        name: "issuer_token",
        run: token,
        words: &[b".", b"eyJhbGciOiJub25lIn0"],
        seeds: || vec![TOKEN.into()],
    },
    Target { name: "issuer_claims", run: claims, words: WORDS, seeds: || vec![decoded_token()] },
    Target { name: "issuer_signed", run: signed, words: WORDS, seeds: signed_seeds },
    Target { name: "issuer_keys", run: keys, words: WORDS, seeds: || vec![KEYS.into()] },
    Target { name: "issuer_discovery", run: discovery, words: WORDS, seeds: || vec![DISCOVERY.into()] },
];

const WORDS: &[&[u8]] = &[
    b"\"alg\":\"none\",",
    b"\"crit\":[],",
    b"\"kty\":\"RSA\",",
    b"\"use\":\"enc\",",
    b"\"aud\":[7],",
    b"\"use\":\"jwt-svid\",",
    b"\"typ\":\"JOSE\",",
    b"spiffe://example.org/",
    b"api://web",
    b"\\u001b",
    b"[[]]",
    b"true",
    b"RS256",
    b"null",
    b"1e400",
];
const URL: &str = "https://issuer.example";
const DISCOVERY: &str = r#"{"issuer":"https://issuer.example","jwks_uri":"https://issuer.example/keys"}"#;
const NOW_MS: i64 = 1_795_521_600_000;
/// PyJWT signed [`TOKEN`] with this key, whose private part was discarded.
const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"k","x":"mrSUHcCrrIHcBAxmUEythxNQQWL_dxGvJLaqYA9jngg","y":"47FPHEUKjAZyCbzI4jNW4-8dJ8YNoFfjSzdJ_QK1aN8"}]}"#;
const TOKEN: &str = "eyJhbGciOiJFUzI1NiIsImtpZCI6ImsiLCJ0eXAiOiJKV1QifQ.eyJpc3MiOiJodHRwczovL2lzc3Vlci5leGFtc\
    GxlIiwiYXVkIjpbInBpL3VzLWNlbnRyYWwxL1BJQUtBQUFBQUFBQUFBQUFBQUFBQUFBQSJdLCJzdWIiOiJzeXN0Z\
    W06c2VydmljZWFjY291bnQ6ZGV2OndlYiIsImlhdCI6MTc5NTUyMTYwMCwiZXhwIjoxNzk1NTIyMjAwfQ._5H417\
    uaVmS5Lqo0iG0q8HCZfMqoRTtpw4k2F9abI_DDWbdj_i7nZkv_qXJ5UI3AsXzxgBBtONJYdRePn4Z5oQ";

/// A region's only credential.
struct Only(Arc<CredentialRecord>);

impl Credentials for Only {
    fn lookup(&self, access_key_id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        (*access_key_id == self.0.access_key_id).then(|| Arc::clone(&self.0))
    }
}

impl Only {
    fn new(raw: RawRestrictions) -> Self {
        let raw = RawRestrictions { issuer: Some("k8s".to_owned()), ..raw };
        let grant = Grant::for_tenant("acme".parse().expect("a name"), "pull".parse().expect("a role"), raw);
        Self(Arc::new(CredentialRecord {
            access_key_id: AccessKeyId::from_random([0; 20]),
            public_key: PublicKey::NONE,
            principal: "pods".parse().expect("a name"),
            grant: grant.expect("valid restrictions"),
            disabled: false,
            created_ms: NOW_MS,
            creator: None,
        }))
    }
}

/// A credential for every pod of the issuer's cluster.
static PODS: LazyLock<Only> =
    LazyLock::new(|| Only::new(RawRestrictions { namespace_from_token: true, ..Default::default() }));

/// A credential for the members of the group 7.
static GROUP: LazyLock<Only> = LazyLock::new(|| {
    Only::new(RawRestrictions {
        claims: [("groups".to_owned(), "7".to_owned())].into(),
        ..Default::default()
    })
});

/// The outcome of a token in a region that has these keys of the issuer at `url`.
fn verify_for(credential: &Only, url: &str, token: &str, keys: KeySet) -> Outcome {
    let trust = Trust {
        name: "k8s".parse().expect("a name"),
        kind: Kind::Kubernetes,
        url: url.to_owned(),
        owner_claims: vec!["groups".to_owned()],
        lifetime_max_s: 3_600,
        audiences: [("api://web".to_owned(), credential.0.access_key_id)].into(),
    };
    let issuer = Issuer::new(trust, || {});
    issuer.set_keys(keys, i64::MAX);
    let trusted = Arc::new(Trusted::default());
    trusted.replace(vec![Arc::new(issuer)]);

    let verifier = Verifier::new("pi/us-central1".parse().expect("an audience"), trusted);
    match verifier.verify(&format!("Bearer {token}"), credential, NOW_MS) {
        Verdict::Accepted(_) => Ok(()),
        Verdict::NotOidc => Err("not an issuer's token".into()),
        Verdict::Refused(error) => {
            let text = error.to_string();
            assert!(text.len() < 4_096 && !text.contains(char::is_control), "unsafe to show: {text:?}");
            Err(Refused(text))
        }
    }
}

fn verify(token: &str, keys: KeySet) -> Outcome {
    verify_for(&PODS, URL, token, keys)
}

fn signed_seeds() -> Vec<Vec<u8>> {
    let seed = |groups: &str| {
        let times = r#""iat":1795521600,"exp":1795522200"#;
        format!(r#"{{"sub":"spiffe://example.org/web","aud":["a","api://web"],"groups":{groups},{times}}}"#)
    };
    [r#"["dev",true,7]"#, "7.0", r#""7""#].map(|groups| seed(groups).into_bytes()).into()
}

/// Signs a token with these claims. Returns its verification by a node that has not seen it.
pub(crate) fn signed_token(claims: &[u8]) -> impl Fn() -> Outcome + use<> {
    static PAIR: LazyLock<Ed25519KeyPair> =
        LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a seed"));
    let public = URL_SAFE_NO_PAD.encode(PAIR.public_key());
    let keys = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","use":"jwt-svid","x":"{public}"}}]}}"#);

    let message = [br#"{"alg":"EdDSA"}"#, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(PAIR.sign(message.as_bytes())));
    move || {
        let keys = KeySet::parse(keys.as_bytes()).expect("valid keys");
        verify_for(&GROUP, "spiffe://example.org", &token, keys)
    }
}

/// Signs the input as a token's claims, which reaches the checks behind the signature.
fn signed(claims: &[u8]) -> Outcome {
    signed_token(claims)()?;

    let claims: Value = serde_json::from_slice(claims).expect("accepted claims are JSON");
    let is_member = |group: &Value| group == "7" || group.as_f64() == Some(7.0);
    let groups = &claims["groups"];
    let has_group = is_member(groups) || groups.as_array().is_some_and(|all| all.iter().any(is_member));
    assert!(has_group, "a token without the required group was accepted");
    Ok(())
}

fn token(input: &[u8]) -> Outcome {
    let text = str::from_utf8(input)?;
    _ = Unverified::read(text);

    let outcome = verify(text, KeySet::parse(KEYS.as_bytes()).expect("valid keys"));
    assert_eq!(outcome.is_ok(), text.trim_start_matches(' ') == TOKEN, "only the signed token may verify");
    outcome
}

/// The header and the claims as JSON, on one line each.
fn decoded_token() -> Vec<u8> {
    let parts: Vec<_> =
        TOKEN.split('.').take(2).map(|part| URL_SAFE_NO_PAD.decode(part).expect("base64url")).collect();
    parts.join(&b'\n')
}

/// Mutates the JSON instead of its encoding, which reaches the checks behind the parser.
fn claims(input: &[u8]) -> Outcome {
    let parts: Vec<_> =
        input.splitn(2, |byte| *byte == b'\n').map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
    let (_, signature) = TOKEN.rsplit_once('.').expect("three parts");
    token(format!("{}.{signature}", parts.join(".")).as_bytes())
}

fn keys(input: &[u8]) -> Outcome {
    verify(TOKEN, KeySet::parse(input)?)
}

fn discovery(input: &[u8]) -> Outcome {
    keys_url(input, URL)?;
    Ok(())
}
