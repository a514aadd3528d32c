//! Tests of signing and verifying tokens: refusals, clock skew and caching.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use proptest::prelude::*;

use super::*;
use crate::{AccessKeyId, CredentialRecord, Grant, Roles, SecretKey, credential};

/// November 2026.
const NOW_S: i64 = 1_795_000_000;
const NOW_MS: i64 = NOW_S * 1_000;

#[derive(Clone, Default)]
struct Records(Arc<Mutex<HashMap<AccessKeyId, CredentialRecord>>>);

impl Credentials for Records {
    fn lookup(&self, access_key_id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        self.0.lock().get(access_key_id).cloned().map(Arc::new)
    }
}

impl Records {
    fn change(&self, access_key_id: &AccessKeyId, change: impl FnOnce(&mut CredentialRecord)) {
        change(self.0.lock().get_mut(access_key_id).unwrap());
    }
}

struct Fixture {
    records: Records,
    verifier: Verifier<Records>,
    kid: AccessKeyId,
    secret: SecretKey,
    signer: Signer,
    here: Audience,
}

impl Fixture {
    fn new() -> Self {
        let (kid, secret) = credential::generate().unwrap();
        let record = CredentialRecord {
            access_key_id: kid,
            public_key: secret.public_key(),
            principal: "alice".parse().unwrap(),
            grant: Grant::Tenant { tenant: "acme".parse().unwrap(), roles: Roles::ALL },
            disabled: false,
            created_ms: 0,
            creator: None,
        };
        let records = Records::default();
        records.0.lock().insert(kid, record);
        let here: Audience = "prod/us-central1".parse().unwrap();
        let verifier = Verifier::new(here.clone(), records.clone(), 4);
        let signer = Signer::new(kid, &secret);
        Self { records, verifier, kid, secret, signer, here }
    }

    fn verify(&self, token: &str) -> Result<Verified, Error> {
        self.verifier.verify_token(token, NOW_MS)
    }

    /// Signs these claims with the right key. Returns the cause of the refusal, or "ok".
    fn cause_of(&self, claims: &str) -> &'static str {
        cause(&self.verify(&self.with_claims(claims)))
    }

    fn with_claims(&self, claims: &str) -> String {
        forge(&format!(r#"{{"alg":"EdDSA","typ":"JWT","kid":"{}"}}"#, self.kid), claims, &self.secret)
    }

    fn with_times(&self, iat: i64, exp: i64) -> String {
        self.with_claims(&format!(r#"{{"aud":"prod/us-central1","iat":{iat},"exp":{exp}}}"#))
    }

    fn with_header(&self, header: &str) -> String {
        let claims = format!(r#"{{"aud":"prod/us-central1","iat":{NOW_S},"exp":{}}}"#, NOW_S + 300);
        forge(&header.replace("KID", self.kid.as_str()), &claims, &self.secret)
    }

    fn good(&self) -> String {
        self.signer.sign(&self.here, NOW_MS).expose().to_owned()
    }
}

fn forge(header: &str, claims: &str, secret: &SecretKey) -> String {
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    let signature = secret.key_pair().sign(message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
}

fn cause(result: &Result<Verified, Error>) -> &'static str {
    result.as_ref().err().map_or("ok", Error::cause)
}

#[test]
fn a_valid_token_returns_its_record_and_expiry() {
    let fixture = Fixture::new();
    let header = fixture.signer.authorization(&fixture.here, NOW_MS);
    assert!(header.is_sensitive());
    let verified = fixture.verifier.verify(Some(header.to_str().unwrap()), NOW_MS).unwrap();
    assert_eq!(verified.record.principal.as_str(), "alice");
    assert_eq!(verified.expires_s, NOW_S + LIFETIME_S_MAX);
    assert!(header.len() < 500, "{} bytes", header.len());
}

#[test]
fn the_header_must_be_a_bearer_token() {
    let fixture = Fixture::new();
    let good = fixture.good();
    assert!(fixture.verifier.verify(Some(&format!("bearer {good}")), NOW_MS).is_ok());
    assert_eq!(fixture.verifier.verify(None, NOW_MS), Err(Error::Missing));
    for header in [good.clone(), format!("Basic {good}"), "Bearer".to_owned(), "Bearer ".to_owned()] {
        assert_eq!(cause(&fixture.verifier.verify(Some(&header), NOW_MS)), "malformed", "{header}");
    }
}

#[test]
fn standard_headers_are_accepted_with_one_algorithm() {
    let fixture = Fixture::new();
    for (header, expected) in [
        (r#"{"alg":"EdDSA","typ":"JWT","kid":"KID"}"#, "ok"),
        (r#"{"alg":"EdDSA","kid":"KID"}"#, "ok"),
        (r#"{"alg":"Ed25519","kid":"KID"}"#, "ok"),
        (r#"{"alg":"Ed448","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"EdDSA","kid":"KID","typ":"application/JWT","x5t":"a","own":{}}"#, "ok"),
        (r#"{"alg":"EdDSA","kid":"KID","typ":null}"#, "ok"),
        (r#"{"alg":"EdDSA","kid":"KID","typ":1}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"KID","crit":null}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"KID","b64":false}"#, "malformed"),
        (r#"{"alg":"none","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"None","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"HS256","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"RS256","kid":"KID","x5c":[]}"#, "wrong_algorithm"),
        (r#"{"alg":"ES256","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"eddsa","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"","kid":"KID"}"#, "wrong_algorithm"),
        (r#"{"alg":"EdDSA","alg":"none","kid":"KID"}"#, "malformed"),
        (r#"{"alg":["EdDSA"],"kid":"KID"}"#, "malformed"),
        (r#"{"kid":"KID"}"#, "malformed"),
        (r#"{"alg":"EdDSA"}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"KID","kid":"KID"}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"../KID"}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"PIAKAAAAAAAAAAAAAAAAAAAA"}"#, "unknown_key"),
        (r#"{"alg":"EdDSA","kid":"KID","typ":"at+jwt"}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"KID","crit":["exp"]}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"KID","jwk":{"kty":"OKP"}}"#, "malformed"),
        (r#"{"alg":"EdDSA","kid":"KID"} "#, "ok"),
        (r#"{"alg":"EdDSA","kid":"KID"}x"#, "malformed"),
        (r#"["EdDSA","KID"]"#, "malformed"),
        ("", "malformed"),
        ("null", "malformed"),
    ] {
        assert_eq!(cause(&fixture.verify(&fixture.with_header(header))), expected, "{header}");
    }
}

#[test]
fn standard_claims_are_accepted_and_invalid_ones_refused() {
    let fixture = Fixture::new();
    let times = format!(r#""iat":{NOW_S},"exp":{}"#, NOW_S + 300);
    for (claims, expected) in [
        (format!(r#"{{"aud":"prod/us-central1",{times}}}"#), "ok"),
        (format!(r#"{{"aud":"prod/us-central1",{times},"jti":"one"}}"#), "ok"),
        (format!(r#"{{"aud":"prod/us-central1",{times},"jti":"{}"}}"#, "x".repeat(65)), "ok"),
        (format!(r#"{{"aud":["prod/us-central1"],{times}}}"#), "ok"),
        (format!(r#"{{"aud":"prod/us-central1",{times},"nbf":0}}"#), "ok"),
        (format!(r#"{{"aud":"prod/us-central1",{times},"sub":"root"}}"#), "ok"),
        (format!(r#"{{{times}}}"#), "malformed"),
        (format!(r#"{{"aud":"prod",{times}}}"#), "malformed"),
        (format!(r#"{{"aud":"prod/us-central1/x",{times}}}"#), "malformed"),
        (format!(r#"{{"aud":"*",{times}}}"#), "malformed"),
        (r#"{"aud":"prod/us-central1","exp":1795000300}"#.to_owned(), "malformed"),
        (r#"{"aud":"prod/us-central1","iat":1795000000}"#.to_owned(), "malformed"),
        (r#"{"aud":"prod/us-central1","iat":1795000000,"exp":"1795000300"}"#.to_owned(), "malformed"),
        (r#"{"aud":"prod/us-central1","iat":1795000000.5,"exp":1795000300}"#.to_owned(), "ok"),
        (r#"{"aud":"prod/us-central1","iat":1795000000,"exp":1e99}"#.to_owned(), "malformed"),
        (r#"{"aud":"prod/us-central1","iat":1795000000,"exp":99999999999999999999}"#.to_owned(), "malformed"),
        (format!(r#"{{"aud":["vault","prod/eu-west1","prod/us-central1"],{times}}}"#), "ok"),
        (format!(r#"{{"aud":["vault","prod/eu-west1"],{times}}}"#), "wrong_audience"),
        (format!(r#"{{"aud":[],{times}}}"#), "malformed"),
        (format!(r#"{{"aud":["prod/us-central1",1],{times}}}"#), "malformed"),
        (format!(r#"{{"aud":[["prod/us-central1"]],{times}}}"#), "malformed"),
        (format!(r#"{{"aud":"prod/us-central1",{times},"exp":1795000001}}"#), "malformed"),
        (format!(r#"{{"aud":"prod/us-central1",{times},"nbf":"0"}}"#), "malformed"),
        (r#"["prod/us-central1",1795000000,1795000300]"#.to_owned(), "malformed"),
        ("{}".to_owned(), "malformed"),
        (String::new(), "malformed"),
    ] {
        assert_eq!(fixture.cause_of(&claims), expected, "{claims}");
    }
}

#[test]
fn fractions_and_nbf_never_extend_a_token_also_when_it_is_cached() {
    let fixture = Fixture::new();
    let token = |times: &str| fixture.with_claims(&format!(r#"{{"aud":"prod/us-central1",{times}}}"#));
    let late = token(r#""iat":1795000000.9,"nbf":1.7950001e9,"exp":1795000300.9"#);
    let at = |seconds: i64| cause(&fixture.verifier.verify_token(&late, (NOW_S + seconds) * 1_000));
    assert_eq!([69, 70, 69, 329, 330].map(at), ["not_yet_valid", "ok", "not_yet_valid", "ok", "expired"]);
    let early = token(r#""iat":1795000100,"nbf":0,"exp":1795000200"#);
    assert_eq!(cause(&fixture.verify(&early)), "not_yet_valid");
    let long = token(r#""iat":1795000000.5,"nbf":1795000010,"exp":1795000301.5"#);
    assert_eq!(cause(&fixture.verify(&long)), "wrong_lifetime");
    let error = fixture.verify(&token(r#""exp":1795000300"#)).unwrap_err().to_string();
    assert!(error.contains("claim `iat` is missing"), "{error}");
}

#[test]
fn the_parts_of_a_token_are_strict_base64url() {
    let fixture = Fixture::new();
    let good = fixture.good();
    let [header, claims, signature] = good.split('.').collect::<Vec<_>>().try_into().unwrap();
    for (token, expected) in [
        (format!("{header}.{claims}.{signature}"), "ok"),
        (format!("{header}.{claims}"), "malformed"),
        (format!("{header}.{claims}."), "malformed"),
        (format!("{header}..{signature}"), "bad_signature"),
        (format!(".{claims}.{signature}"), "malformed"),
        (format!("{header}.{claims}.{signature}."), "malformed"),
        (format!("{header}.{claims}.{signature}.{signature}"), "bad_signature"),
        (format!("{header}.{claims}.{signature}="), "malformed"),
        (format!("{header}.{claims}.{}", &signature[1..]), "malformed"),
        (format!("{header}.{claims}.{signature}A"), "malformed"),
        (format!("{header}=.{claims}.{signature}"), "malformed"),
        (format!(" {header}.{claims}.{signature}"), "malformed"),
        (String::new(), "malformed"),
        ("..".to_owned(), "malformed"),
        ("a".repeat(OWN_TOKEN_BYTES_MAX), "malformed"),
        ("a".repeat(OWN_TOKEN_BYTES_MAX + 1), "too_long"),
        ("insecure:acme".to_owned(), "malformed"),
    ] {
        assert_eq!(cause(&fixture.verify(&token)), expected, "{token}");
    }
}

#[test]
fn no_byte_of_a_token_can_be_changed() {
    let fixture = Fixture::new();
    let good = fixture.good();
    assert!(fixture.verify(&good).is_ok());
    for at in 0..good.len() {
        let mut bytes = good.clone().into_bytes();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(bytes).unwrap();
        assert!(fixture.verify(&changed).is_err(), "byte {at}");
    }
}

#[test]
fn a_bad_signature_and_an_unknown_key_have_the_same_message() {
    let fixture = Fixture::new();
    let (other_kid, other_secret) = credential::generate().unwrap();
    let stolen_name = Signer::new(fixture.kid, &other_secret).sign(&fixture.here, NOW_MS);
    let bad = fixture.verify(stolen_name.expose()).unwrap_err();
    let unregistered = Signer::new(other_kid, &other_secret).sign(&fixture.here, NOW_MS);
    let unknown = fixture.verify(unregistered.expose()).unwrap_err();
    assert_eq!((bad.cause(), unknown.cause()), ("bad_signature", "unknown_key"));
    assert_eq!(bad.to_string(), unknown.to_string());
}

#[test]
fn the_access_key_id_can_be_read_from_a_forged_token() {
    let fixture = Fixture::new();
    let (_, other_secret) = credential::generate().unwrap();
    let forged = Signer::new(fixture.kid, &other_secret).sign(&fixture.here, NOW_MS);
    assert_eq!(crate::unverified_key_id(&format!("Bearer {}", forged.expose())), Some(fixture.kid));
    for header in ["", "Bearer x.y.z", "Bearer insecure:acme"] {
        assert_eq!(crate::unverified_key_id(header), None, "{header}");
    }
}

#[test]
fn only_a_valid_signature_reveals_that_a_key_is_disabled() {
    let fixture = Fixture::new();
    fixture.records.change(&fixture.kid, |record| record.disabled = true);
    let (_, other_secret) = credential::generate().unwrap();
    let forged = Signer::new(fixture.kid, &other_secret).sign(&fixture.here, NOW_MS);
    assert_eq!(cause(&fixture.verify(forged.expose())), "bad_signature");
    assert_eq!(cause(&fixture.verify(&fixture.good())), "disabled");
}

#[test]
fn a_token_for_another_region_or_cluster_is_refused_and_both_are_named() {
    let fixture = Fixture::new();
    for audience in ["prod/eu-west1", "test/us-central1"] {
        let token = fixture.signer.sign(&audience.parse().unwrap(), NOW_MS);
        let error = fixture.verify(token.expose()).unwrap_err();
        assert_eq!(error.cause(), "wrong_audience");
        let text = error.to_string();
        assert!(text.contains(audience) && text.contains("prod/us-central1"), "{text}");
    }
}

#[test]
fn time_checks_allow_thirty_seconds_of_clock_skew() {
    let fixture = Fixture::new();
    for (iat, exp, expected) in [
        (0, 300, "ok"),
        (0, 1, "ok"),
        (0, 0, "wrong_lifetime"),
        (0, -1, "wrong_lifetime"),
        (0, 301, "wrong_lifetime"),
        (-300, 1, "wrong_lifetime"),
        (30, 330, "ok"),
        (31, 331, "not_yet_valid"),
        (3_600, 3_601, "not_yet_valid"),
        (-300, 0, "ok"),
        (-329, -29, "ok"),
        (-330, -30, "expired"),
        (-3_600, -3_500, "expired"),
    ] {
        let token = fixture.with_times(NOW_S + iat, NOW_S + exp);
        assert_eq!(cause(&fixture.verify(&token)), expected, "iat {iat} exp {exp}");
    }
    for (iat, exp) in
        [(i64::MIN, i64::MAX), (i64::MAX, i64::MIN), (i64::MIN, i64::MIN + 1), (i64::MAX - 1, i64::MAX)]
    {
        assert!(fixture.verify(&fixture.with_times(iat, exp)).is_err());
    }
    let error = fixture.verify(&fixture.with_times(NOW_S - 400, NOW_S - 100)).unwrap_err();
    assert_eq!(error, Error::Expired { ago_s: 100 });
    let error = fixture.verify(&fixture.with_times(NOW_S + 100, NOW_S + 200)).unwrap_err();
    assert_eq!(error, Error::NotYetValid { ahead_s: 100 });
}

#[test]
fn no_correction_makes_a_token_valid_later_than_an_ordinary_one() {
    let Fixture { signer, verifier, here, .. } = Fixture::new();
    let mut forged = URL_SAFE_NO_PAD.decode(stamp(NOW_MS)).unwrap();
    forged[..8].copy_from_slice(&(NOW_S + 600).to_be_bytes());
    let forged = URL_SAFE_NO_PAD.encode(forged);

    // The clock's error, the correction, and the last second after signing at which the token
    // works.
    for (ahead_s, correction, last_s) in [
        (0, None, Some(329)),
        (600, Some(Correction::Earlier(600)), Some(329)),
        (-600, None, None),
        (-600, Some(Correction::Stamp(stamp(NOW_MS))), Some(329)),
        (-600, Some(Correction::Stamp(stamp(NOW_MS - 200_000))), Some(129)),
        (-700, Some(Correction::Stamp(stamp(NOW_MS))), None),
        (0, Some(Correction::Stamp(stamp(NOW_MS))), Some(329)),
        (0, Some(Correction::Stamp(forged)), Some(329)),
        (0, Some(Correction::Stamp("x".repeat(100_000))), Some(329)),
    ] {
        signer.correct(&here, correction);
        let token = signer.sign(&here, NOW_MS + ahead_s * 1_000);
        let works = |after_s: &i64| verifier.verify_token(token.expose(), NOW_MS + after_s * 1_000).is_ok();
        let seconds = [0, 129, 130, 329, 330, 600, 900];
        assert_eq!(seconds.into_iter().rfind(works), last_s, "{ahead_s} s ahead");
        assert_eq!(works(&0), last_s.is_some(), "{ahead_s} s ahead");
    }
}

#[test]
fn a_cached_token_skips_the_signature_check() {
    let fixture = Fixture::new();
    let good = fixture.good();
    let proof = {
        fixture.verify(&good).unwrap();
        fixture.verifier.cache.lock().get(&verifier::hash(&good)).expect("the token is cached")
    };
    // A planted cache entry admits a wrong signature, which shows that a hit skips that check.
    let unsigned = format!("{}.AAAA", good.rsplit_once('.').unwrap().0);
    assert!(fixture.verify(&unsigned).is_err());
    fixture.verifier.cache.lock().insert(verifier::hash(&unsigned), proof);
    assert!(fixture.verify(&unsigned).is_ok());
}

#[test]
fn the_cache_never_outlives_disabling_deletion_a_new_key_or_expiry() {
    let fixture = Fixture::new();
    let good = fixture.good();
    let warm = || cause(&fixture.verify(&good));
    assert_eq!(warm(), "ok");
    fixture.records.change(&fixture.kid, |record| record.disabled = true);
    assert_eq!(warm(), "disabled");
    fixture.records.change(&fixture.kid, |record| record.disabled = false);
    assert_eq!(warm(), "ok");
    let (_, other) = credential::generate().unwrap();
    fixture.records.change(&fixture.kid, |record| record.public_key = other.public_key());
    assert_eq!(warm(), "bad_signature");
    fixture.records.change(&fixture.kid, |record| record.public_key = fixture.secret.public_key());
    assert_eq!(warm(), "ok");
    let at = |seconds: i64| cause(&fixture.verifier.verify_token(&good, (NOW_S + seconds) * 1_000));
    assert_eq!((at(329), at(330), at(0), at(-31)), ("ok", "expired", "ok", "not_yet_valid"));
    fixture.records.0.lock().clear();
    assert_eq!(warm(), "unknown_key");
}

#[test]
fn a_cached_token_returns_the_current_record() {
    let fixture = Fixture::new();
    let good = fixture.good();
    fixture.verify(&good).unwrap();
    let grant = Grant::Tenant { tenant: "acme".parse().unwrap(), roles: Roles::NONE };
    fixture.records.change(&fixture.kid, |record| record.grant = grant.clone());
    assert_eq!(fixture.verify(&good).unwrap().record.grant, grant);
}

#[test]
fn the_cache_is_bounded_and_holds_no_refused_tokens() {
    let fixture = Fixture::new();
    for ahead in 31..60 {
        assert!(fixture.verify(&fixture.with_times(NOW_S + ahead, NOW_S + 100)).is_err());
    }
    assert_eq!(fixture.verifier.cache.lock().len(), 0);
    for exp in 1..100 {
        assert!(fixture.verify(&fixture.with_times(NOW_S, NOW_S + exp)).is_ok());
    }
    assert!(fixture.verifier.cache.lock().len() <= 8, "twice the capacity");
}

#[test]
fn the_signer_reuses_only_a_fresh_token_for_the_same_region() {
    let fixture = Fixture::new();
    let at = |seconds: i64| fixture.signer.authorization(&fixture.here, NOW_MS + seconds * 1_000);
    let first = at(0);
    assert_eq!(at(179), first);
    let second = at(180);
    assert_ne!(second, first);
    assert_ne!(at(179), second, "one second before it was issued");
    let elsewhere = fixture.signer.authorization(&"prod/eu-west1".parse().unwrap(), NOW_MS);
    assert_ne!(elsewhere, at(0));
    let before = at(0);
    assert_eq!(at(5), before);
    fixture.signer.forget();
    assert_ne!(at(5), before);
}

#[test]
fn the_signers_cache_is_bounded() {
    let fixture = Fixture::new();
    for number in 0..1_000 {
        let audience = format!("prod/region-{number}").parse().unwrap();
        _ = fixture.signer.authorization(&audience, NOW_MS);
        assert!(fixture.signer.cached_count() <= 64);
    }
}

#[test]
fn no_error_quotes_the_token() {
    let fixture = Fixture::new();
    let mut bad = fixture.good();
    bad.truncate(bad.len() - 2);
    let marked = fixture.with_header(r#"{"alg":"MARKER","kid":"KID"}"#);
    for token in [bad, marked, format!("MARKER{}", "x".repeat(3_000)), fixture.with_claims(r#"{"MARKER":1}"#)]
    {
        let error = fixture.verify(&token).unwrap_err();
        for text in [error.to_string(), format!("{error:?}")] {
            assert!(!text.contains("MARKER") && !text.contains(&token[..20]), "{text}");
        }
    }
}

proptest! {
    #[test]
    fn no_bytes_make_the_verifier_panic_or_pass(token in "[A-Za-z0-9_-]{0,80}(\\.[A-Za-z0-9_-]{0,80}){0,4}|.*") {
        let fixture = Fixture::new();
        prop_assert!(fixture.verify(&token).is_err());
        prop_assert!(fixture.verifier.verify(Some(&token), NOW_MS).is_err());
        _ = token.parse::<Audience>();
    }

    #[test]
    fn no_json_signed_by_the_right_key_makes_the_verifier_panic(header in "\\PC{0,60}", claims in "\\PC{0,60}", number in any::<i64>()) {
        let fixture = Fixture::new();
        _ = fixture.verify(&forge(&header, &claims, &fixture.secret));
        prop_assert!(fixture.verify(&fixture.with_claims(&claims)).is_err());
        _ = fixture.verify(&fixture.with_times(number, number.wrapping_add(300)));
    }
}

#[test]
fn a_token_of_exactly_the_size_limit_is_verified_and_cached() {
    let fixture = Fixture::new();
    let times = format!(r#""iat":{NOW_S},"exp":{}"#, NOW_S + 300);
    let padded =
        |bytes| fixture.with_claims(&format!(r#"{{"aud":"prod/us-central1",{times}{:bytes$}}}"#, ""));
    let longest = (1_200..).map(padded).find(|token| token.len() >= OWN_TOKEN_BYTES_MAX).unwrap();
    assert_eq!(longest.len(), OWN_TOKEN_BYTES_MAX);

    let header = format!("Bearer {longest}");
    assert_eq!(fixture.verifier.cached(&header, NOW_MS), None);
    let verified = fixture.verify(&longest).unwrap();
    assert_eq!(fixture.verifier.cached(&header, NOW_MS), Some(verified));
    assert_eq!(codec::parse(&format!("{longest}A")).err(), Some(Error::TooLong));
}

#[test]
fn a_credential_is_refused_from_its_expiry_on_also_with_a_cached_token() {
    let fixture = Fixture::new();
    let raw =
        pi_types::credential::RawRestrictions { expire_time_ms: Some(NOW_MS + 1), ..Default::default() };
    let grant = Grant::for_tenant("acme".parse().unwrap(), Roles::ALL, raw).unwrap();
    fixture.records.change(&fixture.kid, |record| record.grant = grant);

    let good = fixture.good();
    let refusals = [0, 1, 7_001].map(|ms| fixture.verifier.verify_token(&good, NOW_MS + ms).err());
    assert_eq!(
        refusals,
        [None, Some(0), Some(7)].map(|it| it.map(|ago_s| Error::CredentialExpired { ago_s }))
    );
}

#[test]
fn only_a_refusal_that_newer_state_could_reverse_depends_on_the_record() {
    use crate::oidc::Error as Issuer;

    for (error, depends) in [
        (Error::UnknownKey, true),
        (Error::BadSignature, true),
        (Error::Disabled, true),
        (Error::CredentialExpired { ago_s: 1 }, true),
        (Issuer::UnknownIssuer("ci".parse().unwrap()).into(), true),
        (Error::Malformed, false),
        (Error::Expired { ago_s: 1 }, false),
        (Issuer::Expired { ago_s: 1 }.into(), false),
    ] {
        assert_eq!(error.depends_on_record(), depends, "{error:?}");
    }
}
