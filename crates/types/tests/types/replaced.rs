//! The list of a secret's replaced logins: what gets an entry, what may return, and its bytes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_types::docker_config::{HashedLogins, Personal, Replaced, Replacement, fingerprint};
use pi_types::limits::{REPLACED_LOGINS_MAX, TOKEN_LIFETIME_MAX_MS};
use serde_json::json;

const NOW_MS: i64 = 1_800_000_000_000;

/// A secret's payload and list. A payload is written as `ADDRESS=PASSWORD …`.
struct Secret {
    payload: String,
    personal: Personal,
    replaced: Replaced,
}

fn logins(payload: &str) -> HashedLogins {
    let entries = payload.split_whitespace().map(|login| {
        let (address, password) = login.split_once('=').unwrap();
        (address.to_owned(), json!({"username": "bob", "password": password}))
    });
    HashedLogins::of(json!({"auths": serde_json::Map::from_iter(entries)}).to_string().as_bytes())
}

impl Secret {
    /// A secret that has had these payloads in turn.
    fn after(payloads: &[&str]) -> Self {
        let mut secret =
            Secret { payload: String::new(), personal: Personal::default(), replaced: Replaced::default() };
        payloads.iter().for_each(|payload| secret.store(payload));
        secret
    }

    fn store(&mut self, payload: &str) {
        let how = Replacement { time_ms: NOW_MS, by_rotation: false };
        self.replaced.record(&logins(&self.payload), &self.personal, &logins(payload), how);
        self.payload = payload.to_owned();
    }

    fn refuses(&self, payload: &str) -> bool {
        self.replaced.comebacks(&logins(payload), NOW_MS).iter().any(|comeback| !comeback.is_harmless)
    }

    /// Those of the passwords 1 to 4 for the address `a` that may not return.
    fn refused(&self) -> Vec<u8> {
        Vec::from_iter((1..=4).filter(|password| self.refuses(&format!("a={password}"))))
    }
}

fn token(left_ms: i64) -> String {
    format!("a={}", STANDARD.encode(json!({"expiration": (NOW_MS + left_ms) / 1_000}).to_string()))
}

#[test]
fn only_a_shared_login_whose_address_gets_another_one_stays_out() {
    let mut secret = Secret::after(&["a=1 b=1 c=1 d=1"]);
    secret.personal = Personal::parse("c");
    secret.store("a=2 c=2 d=1");

    let refused = ["a=1", "b=1", "c=1", "d=1", "a=2", "b=2", "e=1"].map(|login| secret.refuses(login));
    assert_eq!(refused, [true, false, false, false, false, false, false]);
}

#[test]
fn every_spelling_of_an_address_is_refused() {
    let secret = Secret::after(&["a.test=1 docker.io=1", "https://A.test:443/v2/=2 index.docker.io=2"]);
    for login in ["a.test=1", "http://a.test/=1", "https://index.docker.io/v1/=1", "registry-1.docker.io=1"] {
        assert!(secret.refuses(login), "{login}");
    }
}

#[test]
fn a_login_that_gave_way_to_an_earlier_one_may_return_while_it_is_the_newer_one() {
    let cases: &[(&[&str], &[u8])] = &[
        (&["a=1", "a=2", "a=3"], &[1, 2]),
        (&["a=1", "a=2", "a=1"], &[]),
        (&["a=1", "a=2", "a=1", "a=2"], &[1]),
        (&["a=1", "a=2", "a=3", "a=1"], &[2]),
        (&["a=1", "a=2", "a=1", "a=3"], &[1, 2]),
        (&["a=1", "a=2", "a=3", "a=2", "a=1"], &[]),
        (&["a=1", "a=2", "a=3", "a=2", "a=1", "a=2"], &[1]),
        (&["a=1", "a=2", "a=3", "a=2", "a=1", "a=3"], &[1, 2]),
        (&["a=1 b=1", "a=2 b=1", "a=1 b=1", "a=1 b=2"], &[]),
    ];
    for (payloads, refused) in cases {
        assert_eq!(Secret::after(payloads).refused(), *refused, "{payloads:?}");
    }
}

#[test]
fn only_a_valid_token_that_ends_within_a_day_may_return() {
    let cases = [
        (token(3_600_000), false),
        (token(TOKEN_LIFETIME_MAX_MS), false),
        ("a=ya29.abc".to_owned(), false),
        (token(TOKEN_LIFETIME_MAX_MS + 1_000), true),
        (token(-1_000), true),
    ];
    for (login, is_refused) in cases {
        assert_eq!(Secret::after(&[&login, "a=next"]).refuses(&login), is_refused, "{login}");
    }
}

#[test]
fn a_full_list_forgets_the_oldest_login_of_the_address_with_the_most() {
    let mut secret = Secret::after(&["a=1 b=0", "a=2 b=0"]);
    (1..=40).for_each(|run| secret.store(&format!("a=2 b={run}")));

    assert!(secret.refuses("a=1"));
    let remembered = Vec::from_iter((0..=40).filter(|run| secret.refuses(&format!("b={run}"))));
    assert_eq!(remembered, Vec::from_iter(41 - REPLACED_LOGINS_MAX..40));
}

#[test]
fn a_payload_without_a_list_stays_whole() {
    let mut plaintext = b"{}".to_vec();
    assert!(Replaced::split_off(&mut plaintext).is_none());
    assert_eq!(plaintext, b"{}");

    let mut plaintext = Replaced::default().appended_to(b"{}");
    assert!(Replaced::split_off(&mut plaintext).is_some());
    assert_eq!(*plaintext, b"{}");
}

/// Stored data: these bytes are part of log format 11, and must never change.
#[test]
fn the_stored_bytes_of_a_list_stay_the_same() {
    const STORED: &str = "e30AiC59f/Y9lsCahe2Wv4DNg/CHAAABoxhcUAADHiA6M6asyrQiz1F9UN8K7kA2AAABoxhcUAAB";
    let rotation = Replacement { time_ms: NOW_MS, by_rotation: true };

    let mut plaintext = STANDARD.decode(STORED).unwrap();
    let stored = Replaced::split_off(&mut plaintext).unwrap();
    assert_eq!(plaintext, b"{}");
    assert_eq!(stored.find(&fingerprint("docker.io", "bob", "1")), Some(rotation));

    let mut secret = Secret::after(&["a.test:443/team/=1 docker.io=1", "a.test/team=2 docker.io=1"]);
    let (old, new) = (logins(&secret.payload), logins("a.test/team=1 docker.io=2"));
    secret.replaced.record(&old, &Personal::default(), &new, rotation);
    assert_eq!(STANDARD.encode(secret.replaced.appended_to(b"{}")), STORED);
}
