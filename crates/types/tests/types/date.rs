//! Tests the date that a login is given: which entries get it, and what reads it.

use pi_types::docker_config::{
    Age, Keyring, Logins, NoSingleLogin, Offer, Personal, Summary, check, differ_only_in_dates,
    removed_dates, with_date, write,
};
use serde_json::{Value, json};

use crate::credential;

const DATE: &str = "2030-01-01T00:00:00Z";
const DATE_MS: i64 = 1_893_456_000_000;
const IGNORED: &str = "Pi ignores this \"secrets.pi/expires\", so no list or alert warns of it. In the login's \
     entry, write a time in UTC in exactly this form: \"2030-03-01T00:00:00Z\"";

fn payload(auths: &Value) -> Vec<u8> {
    json!({ "auths": auths }).to_string().into_bytes()
}

fn dated(password: &str, date: impl Into<Value>) -> Value {
    json!({"username": "bob", "password": password, "secrets.pi/expires": date.into()})
}

fn undated(password: &str) -> Value {
    json!({"username": "bob", "password": password})
}

fn expiry(auths: &Value) -> Option<i64> {
    Summary::of(&payload(auths)).expire_time_ms()
}

#[test]
fn the_summary_has_the_earliest_time_of_all_dates_and_tokens() {
    // The claims are {"exp":1900000000}.
    let token = "e30.eyJleHAiOjE5MDAwMDAwMDB9.c2ln";
    assert_eq!(expiry(&json!({"a.io": dated(token, DATE)})), Some(DATE_MS));
    assert_eq!(expiry(&json!({"a.io": dated(token, "2040-01-01T00:00:00Z")})), Some(1_900_000_000_000));
    assert_eq!(expiry(&json!({"a.io": undated(token), "b.io": dated("pw", DATE)})), Some(DATE_MS));

    for (date, seconds) in [
        ("1970-01-01T00:00:01Z", 1),
        ("2000-02-29T12:00:00Z", 951_825_600),
        ("2028-12-31T23:59:59Z", 1_861_919_999),
        ("2100-03-01T00:00:00Z", 4_107_542_400),
        ("9999-12-31T23:59:59Z", 253_402_300_799),
    ] {
        assert_eq!(expiry(&json!({"a.io": dated("pw", date)})), Some(seconds * 1_000), "{date}");
    }
}

#[test]
fn a_malformed_or_misplaced_date_is_stored_with_a_warning_that_shows_the_form() {
    let texts = [
        "",
        "2030-01-01",
        "2030-00-01T00:00:00Z",
        "2030-13-01T00:00:00Z",
        "2030-01-00T00:00:00Z",
        "2100-02-29T00:00:00Z",
        "2030-01-01T24:00:00Z",
        "1970-01-01T00:00:00Z",
        "0000-02-01T00:00:00Z",
        "+030-01-01T00:00:00Z",
    ];
    for date in texts.map(Value::from).into_iter().chain([json!(DATE_MS), json!(null), json!({})]) {
        let auths = json!({"a.io": dated("pw", date)});
        assert_eq!(expiry(&auths), None, "{auths}");
        assert_eq!(check(&payload(&auths)).unwrap(), [format!("payload.auths[\"a.io\"]: {IGNORED}")]);
    }

    let misplaced = json!({"auths": {"a.io": undated("pw")}, "secrets.pi/expires": DATE}).to_string();
    assert_eq!(check(misplaced.as_bytes()).unwrap(), [format!("payload: {IGNORED}")]);
    assert_eq!(check(&payload(&json!({"a.io": dated("pw", "2030-03-01T00:00:00Z")}))), Ok(Vec::new()));
}

#[test]
fn a_date_that_has_passed_only_loses_a_tie() {
    let offer = |bytes: &[u8]| {
        let age = Age { create_time_ms: 1, name: "db".parse().unwrap() };
        Offer::of(bytes, &Personal::default(), &age, &"a.io/app".parse().unwrap(), DATE_MS + 1).unwrap()
    };
    let bytes = payload(&json!({"a.io": dated("pw", DATE)}));

    assert_eq!(offer(&bytes).expire_time_ms, None);
    assert!(offer(&bytes).rank < offer(&payload(&json!({"a.io": undated("pw")}))).rank);
    assert!(offer(&bytes).rank > offer(&payload(&json!({"*.io": undated("pw")}))).rank);
    assert_eq!(Keyring::parse([&bytes[..]]).unwrap().lookup("a.io/app")[0].expire_time_ms(), None);
}

#[test]
fn a_date_reaches_only_the_spellings_of_a_registry_that_have_the_same_login() {
    let others = json!({"a.io:443": undated("other"), "a.io/team": undated("pw"), "b.io": undated("pw")});
    let all = |login: Value| {
        let mut auths = others.clone();
        (auths["a.io"], auths["https://a.io"]) = (login.clone(), login);
        json!({ "auths": auths })
    };
    let before = all(undated("pw")).to_string().into_bytes();

    let after = with_date(&before, Some("a.io"), Some(DATE)).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&after).unwrap(), all(dated("pw", DATE)));
    assert!(
        matches!(with_date(&before, None, Some(DATE)), Err(NoSingleLogin::Several(all)) if all.len() == 5)
    );
    assert!(matches!(with_date(&before, Some("c.io"), Some(DATE)), Err(NoSingleLogin::Missing(_))));
}

#[test]
fn a_payload_keeps_its_bytes_unless_a_date_changes() {
    let escaped = write(&credential("a.io", "bob", "<pw>", None));
    assert_eq!(with_date(&escaped, None, None).unwrap(), escaped);

    let plain = write(&credential("a.io", "bob", "pw", None));
    let dated = with_date(&plain, None, Some(DATE)).unwrap();
    assert_eq!(with_date(&dated, None, None).unwrap(), plain);
}

#[test]
fn an_identity_token_keeps_its_date_in_dockers_form() {
    let token = with_date(&write(&credential("a.io", "<token>", "t", None)), None, Some(DATE)).unwrap();
    let mut logins = Logins::default();
    logins.merge(&Logins::parse(&token).unwrap());
    assert_eq!(Summary::of(&logins.to_payload().unwrap()).expire_time_ms(), Some(DATE_MS));
}

#[test]
fn only_a_login_that_stays_without_its_date_is_reported() {
    let old = payload(&json!({
        "a.io": dated("pw", DATE), "b.io": dated("pw", DATE), "gone.io": dated("pw", DATE), "canary": dated("pw", DATE)
    }));
    let new = json!({"https://a.io": undated("pw"), "b.io": dated("new", DATE), "canary": undated("new")});
    assert_eq!(removed_dates(&old, &payload(&new)), [Some("a.io".to_owned()), None]);
}

#[test]
fn payloads_differ_only_in_dates_if_every_login_stays() {
    let old = payload(&json!({"a.io": undated("pw"), "b.io": undated("other")}));
    let redated = dated("pw", DATE);

    for (auths, expected) in [
        (json!({"a.io": redated, "b.io": undated("other")}), true),
        (json!({"a.io": undated("pw"), "b.io": undated("other")}), false),
        (json!({"a.io": dated("new", DATE), "b.io": undated("other")}), false),
        (json!({"a.io": redated, "b.io": undated("new")}), false),
        (json!({"a.io": redated, "c.io": undated("other")}), false),
        (json!({"a.io": redated}), false),
    ] {
        let new = payload(&auths);
        assert_eq!(
            [differ_only_in_dates(&old, &new), differ_only_in_dates(&new, &old)],
            [expected; 2],
            "{auths}"
        );
    }
    assert!(!differ_only_in_dates(b"not JSON", &old));
}
