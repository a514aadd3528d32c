//! Tests the choice of one credential for an image, and the index that finds the candidates.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_types::docker_config::{Age, Catalog, ImageName, Offer, Personal, Rank, Summary, same_registry};
use proptest::prelude::*;

const NOW_MS: i64 = 2_000_000;

/// A payload of `(registry, username)` entries. Users whose names begin with `expired` have an
/// expired password.
fn payload(entries: &[(&str, &str)]) -> String {
    let entry = |(key, name): &(&str, &str)| {
        let exp = if name.starts_with("expired") { 1_000 } else { 3_000 };
        let password = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(format!(r#"{{"exp":{exp}}}"#)));
        match *name {
            "<token>" => format!(r#""{key}":{{"identitytoken":"{password}"}}"#),
            _ => format!(r#""{key}":{{"username":"{name}","password":"{password}"}}"#),
        }
    };
    format!(r#"{{"auths":{{{}}}}}"#, entries.iter().map(entry).collect::<Vec<_>>().join(","))
}

/// Names run against ages, so that an order by name fails the tests.
fn age(number: usize) -> Age {
    Age { create_time_ms: number as i64, name: format!("s{}", 9 - number).parse().unwrap() }
}

fn catalog(secrets: &[(&str, &str)]) -> Catalog {
    let mut catalog = Catalog::default();
    for (number, entry) in secrets.iter().enumerate() {
        catalog.insert(age(number), Some(&Summary::of(payload(&[*entry]).as_bytes())), &Personal::default());
    }
    catalog
}

/// The offers of secrets with one entry each, given oldest first. The best offer is the last.
fn offers(secrets: &[(&str, &str)], image: &ImageName) -> Vec<Offer> {
    let offer = |(number, entry): (usize, &(&str, &str))| {
        Offer::of(payload(&[*entry]).as_bytes(), &Personal::default(), &age(number), image, NOW_MS)
    };
    let mut offers: Vec<Offer> = secrets.iter().enumerate().filter_map(offer).collect();
    offers.sort_by(|a, b| a.rank.cmp(&b.rank));
    offers
}

/// The chosen username, or `-`.
fn chosen(secrets: &[(&str, &str)], image: &str) -> String {
    let best = offers(secrets, &image.parse().unwrap()).pop();
    best.map_or("-".to_owned(), |offer| offer.username.to_string())
}

#[test]
fn each_step_of_the_rule_decides_before_the_next_and_is_explained() {
    for (older, newer, image, user, reason) in [
        (("r.io/a", "<token>"), ("r.io", "expired"), "r.io/a/x", "expired", "has an identity token"),
        (("r.io", "<token>"), ("r.io", "b"), "r.io", "<token>", "it is older than secret \"s8\""),
        (("r.io/a", "expired"), ("r.io", "b"), "r.io/a/x", "b", "of secret \"s9\" has expired"),
        (("r.io", "expired-1"), ("r.io", "expired-2"), "r.io/x", "expired-1", "it is older"),
        (("r.io", "a"), ("*.io/a", "b"), "r.io/a/x", "b", "a more specific registry path"),
        (("r.io/a", "a"), ("*.io", "b"), "r.io/a-b/x", "b", "only part of a path segment"),
        (("r.io/a", "a"), ("r.io/a-", "b"), "r.io/a-b/x", "b", "a more specific registry path"),
        (("*.io", "a"), ("r.io", "b"), "r.io/x", "b", "has only a wildcard"),
        (("https://r.io/a/", "a"), ("r.io/a", "b"), "r.io/a/x", "a", "it is older"),
        (("https://index.docker.io/v1/", "a"), ("docker.io", "b"), "alpine", "a", "it is older"),
        (("r.io/a", "a"), ("r.io", "b"), "r.io", "b", "covers only one repository path"),
        (("r.io/a", "a"), ("r.io/longer", "b"), "r.io", "a", "it is older"),
    ] {
        let offers = offers(&[older, newer], &image.parse().unwrap());
        let [second, best] = offers.as_slice() else { panic!("{older:?} and {newer:?} match {image}") };
        assert_eq!(best.username.as_str(), user, "{older:?} {newer:?} {image}");
        let explained =
            best.rank.advantage_over(&second.rank, &format!("secret \"{}\"", second.rank.secret()));
        assert!(explained.contains(reason), "{explained}");
    }
}

#[test]
fn a_path_that_ends_inside_a_name_is_the_last_resort() {
    let secrets = [("r.io/team", "team"), ("r.io/team/v2", "v2"), ("r.io/ops/", "ops")];
    for (image, user) in [
        ("r.io/team", "team"),
        ("r.io/team/app:1", "team"),
        ("r.io/team-b/app", "team"),
        ("r.io/team/v20/app", "team"),
        ("r.io/ops-b/app", "-"),
        ("r.io/tea/app", "-"),
        ("r.io/team/v2/app", "v2"),
    ] {
        assert_eq!(chosen(&secrets, image), user, "{image}");
    }
}

#[test]
fn every_spelling_of_a_registry_matches_its_images_and_no_others() {
    let hub = ["https://index.docker.io/v1/", "docker.io", "registry-1.docker.io", "oci://Docker.io:443"];
    let other = ["r.io", "R.io", "r.io:443", "oci://r.io/", "https://r.io/v2", "HTTP://r.io/v1/"];
    let hub_images = ["https://index.docker.io/v1/", "alpine", "registry-1.docker.io/team/app"];
    let other_images = ["r.io", "r.io:443/app", "R.IO/app"];
    for (keys, own, foreign) in [(&hub[..], hub_images, other_images), (&other[..], other_images, hub_images)]
    {
        for key in keys {
            assert!(same_registry(key, keys[0]), "{key}");
            own.iter().for_each(|image| assert_eq!(chosen(&[(key, "u")], image), "u", "{key} {image}"));
            for image in foreign.iter().chain(&["r.io:5000/app", "localhost", "nas:5000/", "x.r.io/app"]) {
                assert_eq!(chosen(&[(key, "u")], image), "-", "{key} {image}");
            }
        }
    }
}

#[test]
fn within_a_secret_an_unexpired_entry_wins_and_then_the_images_spelling() {
    let chosen = |entries: &[(&str, &str)], image: &str| {
        let offer = Offer::of(
            payload(entries).as_bytes(),
            &Personal::default(),
            &age(0),
            &image.parse().unwrap(),
            NOW_MS,
        );
        offer.unwrap().username.to_string()
    };
    assert_eq!(chosen(&[("r.io", "expired"), ("https://r.io", "fresh")], "r.io"), "fresh");
    let spellings = [("https://r.io", "scheme"), ("r.io:443", "port"), ("r.io", "plain"), ("r.io/", "later")];
    assert_eq!(chosen(&spellings, "r.io/app"), "plain");
    assert_eq!(chosen(&spellings, "r.io:443/app"), "port");
}

#[test]
fn only_secrets_that_can_match_are_candidates() {
    let names = |catalog: &Catalog, image: &str| {
        let ranks = catalog.candidates(&image.parse().unwrap());
        ranks.iter().map(|rank| rank.secret().as_str()).collect::<Vec<_>>().join(" ")
    };
    let mut catalog =
        catalog(&[("r.io", "a"), ("q.io", "a"), ("r.io/a", "a"), ("*.io", "a"), ("r.io/b", "a")]);
    assert_eq!(names(&catalog, "r.io/a/x"), "s7 s9 s6");
    assert_eq!(names(&catalog, "r.com/a/x"), "");

    catalog.remove(&age(2).name);
    catalog.insert(age(0), None, &Personal::default());
    assert_eq!(names(&catalog, "r.com/a/x"), "s9", "a secret without a summary may match anything");
    assert_eq!(names(&catalog, "r.io/a/x"), "s9 s6");
}

#[test]
fn an_overlap_names_the_secret_that_is_chosen() {
    let catalog = catalog(&[("r.io", "a"), ("q.io/team", "a"), ("*.example.com", "a")]);
    for (key, expected) in [
        ("https://r.io:443/", "secret \"s9\" also has a login for https://r.io:443/"),
        ("r.io/team", "Images under r.io/team use the login in secret \"s4\""),
        ("q.io", "Images under q.io/team use the login in secret \"s8\""),
        ("a.example.com", "overlaps with *.example.com in secret \"s7\""),
        ("*.io", "Images under q.io/team use the login in secret \"s8\""),
        ("q.io/team-b", ""),
        ("p.io", ""),
    ] {
        let warning: String = catalog.overlaps(&age(5), &[key.to_owned()]).collect();
        assert!(warning.contains(expected) && warning.is_empty() == expected.is_empty(), "{key}: {warning}");
    }
    assert_eq!(catalog.overlaps(&age(0), &["r.io".to_owned()]).count(), 0, "its own registry");
}

#[test]
fn the_search_for_overlaps_compares_a_bounded_number_of_addresses() {
    let overlaps = |patterns: usize, key: &str| {
        let mut catalog = catalog(&[("*z.example.com", "a")]);
        for number in 0..patterns {
            let age = Age { create_time_ms: 1, name: format!("p{number}").parse().unwrap() };
            catalog.insert(
                age,
                Some(&Summary::new(vec![format!("*.{number}.example.com")], None).unwrap()),
                &Personal::default(),
            );
        }
        catalog.overlaps(&age(5), &[key.to_owned()]).count()
    };
    assert_eq!([overlaps(300, "xyz.example.com"), overlaps(1_000, "xyz.example.com")], [1, 0]);
    assert_eq!(overlaps(1_000, "*z.example.com"), 1, "an equal address needs no comparison");
}

#[test]
fn a_pattern_is_not_tried_on_a_label_that_no_host_can_have() {
    let image = |bytes| format!("{}.io/app", "a".repeat(bytes));
    assert_eq!([63, 64].map(|bytes| chosen(&[("*.io", "u")], &image(bytes))), ["u", "-"]);
}

#[test]
fn a_list_of_personal_logins_is_read_only_as_far_as_a_payload_can_have_entries() {
    let is_listed =
        |others| Personal::parse(&format!("{}https://R.io", "q.io,".repeat(others))).contains("r.io");
    assert_eq!([0, 200, 800].map(is_listed), [true, true, false]);
}

#[test]
fn a_personal_login_is_no_candidate_and_hides_no_shared_login_of_its_secret() {
    let bytes = payload(&[("r.io", "alice"), ("*.io", "team"), ("q.com", "alice")]);
    let personal = Personal::parse("https://R.io, q.com");
    let chosen = |image: &str| {
        let offer = Offer::of(bytes.as_bytes(), &personal, &age(0), &image.parse().unwrap(), NOW_MS);
        offer.map(|it| it.username.to_string())
    };
    assert_eq!([chosen("r.io/app"), chosen("q.com/app")], [Some("team".to_owned()), None]);

    let mut catalog = Catalog::default();
    catalog.insert(age(0), Some(&Summary::of(bytes.as_bytes())), &personal);
    assert!(catalog.candidates(&"q.com/app".parse().unwrap()).is_empty());
    assert_eq!(catalog.overlaps(&age(5), &["q.com".to_owned()]).count(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    /// A search relies on this when it skips a secret, or stops early.
    #[test]
    fn every_offer_comes_from_a_candidate_that_ranks_at_least_as_high(
        keys in prop::collection::vec("(https://|oci://)?(a|A|\\*|a[ab]|a\\[ab\\])(\\.io|\\.\\*)?(:443|:1)?(/[ab]{1,2}){0,2}", 1..8),
        server in "(a|ab)(\\.io)?(:443|:1)?(/[ab]{1,2}){0,2}",
    ) {
        let secrets: Vec<_> = keys.iter().map(|key| (key.as_str(), "u")).collect();
        let image = ImageName::from_server(&server).unwrap();
        let candidates = catalog(&secrets).candidates(&image);
        for offer in offers(&secrets, &image) {
            let is_its_bound = |it: &Rank| it.secret() == offer.rank.secret() && *it >= offer.rank;
            prop_assert!(candidates.iter().any(is_its_bound), "{:?}", offer.rank);
        }
    }
}

#[test]
fn a_secret_is_known_to_match_only_if_its_summary_lists_the_registry() {
    let age = |name: &str| Age { create_time_ms: 0, name: name.parse().unwrap() };
    let mut catalog = Catalog::default();
    assert!(catalog.is_empty());
    catalog.insert(
        age("listed"),
        Some(&Summary::new(vec!["r.io".to_owned()], None).unwrap()),
        &Personal::default(),
    );
    catalog.insert(age("older"), None, &Personal::default());
    assert!(!catalog.is_empty());

    let candidates = catalog.candidates(&"r.io/app".parse().unwrap());
    let known: Vec<_> = candidates.iter().map(|it| (it.secret().as_str(), it.is_known_to_match())).collect();
    assert_eq!(known, [("older", false), ("listed", true)]);
}

#[test]
fn a_login_has_expired_at_its_expiry_time() {
    // The claims of the password are `{"exp":7}`.
    let payload = br#"{"auths":{"r.io":{"username":"bob","password":"a.eyJleHAiOjd9.c"}}}"#;
    let age = Age { create_time_ms: 0, name: "a".parse().unwrap() };
    let rank = |now_ms| {
        Offer::of(payload, &Personal::default(), &age, &"r.io/app".parse().unwrap(), now_ms).unwrap().rank
    };
    assert!(rank(6_999) > rank(7_000) && rank(7_000) == rank(7_001));
}
