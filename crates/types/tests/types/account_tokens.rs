//! The tokens that Docker saves beside Docker Hub's login are stored, but are no logins.

use pi_types::docker_config::{
    Age, Catalog, Keyring, Login, Logins, Offer, OpaqueLogin, Personal, Summary, is_account_token,
};
use pi_types::{DEFAULT_SERVER, Payload};

use crate::credential;

const ACCESS: &str = "https://index.docker.io/v1/access-token";
const REFRESH: &str = "https://index.docker.io/v1/refresh-token";
/// A JWT with the claims `{"exp":1000}`.
const EXPIRED: &str = "e30.eyJleHAiOjEwMDB9.c2ln";

/// A payload with both tokens, and the password "pw" for each of `registries`.
fn with_tokens(registries: &[&str]) -> Vec<u8> {
    let mut logins = vec![credential(ACCESS, "al", EXPIRED, None), credential(REFRESH, "al", "r..id", None)];
    logins.extend(registries.iter().map(|registry| credential(registry, "al", "pw", None)));
    Login::write_all(&logins).to_vec()
}

fn age() -> Age {
    Age { create_time_ms: 1, name: "hub".parse().unwrap() }
}

#[test]
fn only_two_paths_of_docker_hub_hold_account_tokens() {
    for key in
        [ACCESS, REFRESH, "index.docker.io/v1/access-token/", "Registry-1.docker.io:443/v1//refresh-token"]
    {
        assert!(is_account_token(key), "{key}");
    }
    for key in [DEFAULT_SERVER, "r.test/v1/access-token", "docker.io/team/access-token", "docker.io/my-token"]
    {
        assert!(!is_account_token(key), "{key}");
    }
}

#[test]
fn account_tokens_are_stored_with_a_warning_and_without_metadata() {
    // The tokens are accepted with and without a login.
    for registries in [&[DEFAULT_SERVER][..], &[]] {
        let bytes = with_tokens(registries);
        let (payload, warnings) = Payload::with_warnings(bytes.clone()).unwrap();

        assert_eq!(payload.expose(), bytes);
        assert!(matches!(&warnings[..], [a, b] if a.contains(ACCESS) && b.contains(REFRESH)), "{warnings:?}");
        assert_eq!(payload.summary().registries(), registries);
        assert_eq!(payload.summary().expire_time_ms(), None);
        assert_eq!(payload.summary(), Summary::of(&bytes));
    }
}

#[test]
fn account_tokens_are_not_served_tested_or_compared() {
    for image in [DEFAULT_SERVER, REFRESH, "docker.io/refresh-token/x", "access-tokens/x"] {
        let password = |registries: &[&str]| {
            let offer =
                Offer::of(&with_tokens(registries), &Personal::default(), &age(), &image.parse().unwrap(), 0);
            offer.map(|offer| offer.password.to_string())
        };
        assert_eq!(password(&[]), None, "{image}");
        assert_eq!(password(&[DEFAULT_SERVER]).as_deref(), Some("pw"), "{image}");
    }

    let tokens = with_tokens(&[]);
    assert_eq!(Keyring::parse([tokens.as_slice()]).unwrap().entries().count(), 0);
    assert_eq!(Logins::parse(&tokens).unwrap().iter().count(), 0);
    assert!(OpaqueLogin::all_of(&tokens).unwrap().is_empty());
}

#[test]
fn account_tokens_are_removed_with_docker_hubs_login() {
    let mut logins = Logins::parse(&with_tokens(&["r.test"])).unwrap();

    assert!(logins.remove("r.test") && !logins.is_empty());
    assert!(logins.remove("docker.io") && logins.is_empty());
}

#[test]
fn an_old_summary_keeps_its_account_tokens_in_storage_but_not_for_readers() {
    let old = Summary::new(vec![ACCESS.into(), "r.test".into()], Some(1_000)).unwrap();
    let stored: Summary = minicbor::decode(&minicbor::to_vec(&old).unwrap()).unwrap();
    assert_eq!(stored.registries(), [ACCESS, "r.test"]);
    assert_eq!(stored.expire_time_ms(), Some(1_000));

    let mut catalog = Catalog::default();
    catalog.insert(age(), Some(&stored), &Personal::default());
    assert!(catalog.candidates(&DEFAULT_SERVER.parse().unwrap()).is_empty());
    assert_eq!(stored.without_account_tokens(), Summary::new(vec!["r.test".into()], None).unwrap());

    let ordinary = Summary::new(vec!["r.test".into()], Some(1_000)).unwrap();
    assert_eq!(ordinary.clone().without_account_tokens(), ordinary);
}
