//! Tests image names and payload summaries.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use pi_types::Payload;
use pi_types::docker_config::{ImageName, Summary};
use proptest::prelude::*;

fn read(text: &str) -> Option<String> {
    text.parse::<ImageName>().ok().map(|image| image.to_string())
}

#[test]
fn an_image_has_one_name_however_it_is_spelled() {
    let digest = format!("sha256:{}", "0a".repeat(32));
    for (spellings, name) in [
        (
            vec![
                "alpine",
                "alpine:3.20",
                "library/alpine",
                "docker.io/alpine",
                "index.docker.io/library/alpine:3",
            ],
            "docker.io/library/alpine",
        ),
        (vec!["team/app", "docker.io/team/app"], "docker.io/team/app"),
        (vec!["https://index.docker.io/v1/", "index.docker.io", "docker.io", "docker.io/"], "docker.io"),
        (vec!["r.example.com", "https://r.example.com", "http://r.example.com/v2/"], "r.example.com"),
        (vec!["r.example.com:5000", "https://r.example.com:5000/"], "r.example.com:5000"),
        (
            vec!["r.example.com/a/b", "r.example.com/a/b:1.2", "https://r.example.com/a/b"],
            "r.example.com/a/b",
        ),
        (vec!["localhost:5000/app:1", "localhost:5000/app"], "localhost:5000/app"),
        (vec!["[::1]:5000/app:1", "https://[::1]:5000/app"], "[::1]:5000/app"),
        (vec!["nas:5000/", "https://nas:5000"], "nas:5000/"),
        (vec!["nas:5000"], "docker.io/library/nas"),
        (vec!["nas:5000/app", "https://nas:5000/app"], "nas:5000/app"),
        (vec!["https://nas/app"], "nas/app/"),
    ] {
        for spelling in spellings {
            assert_eq!(read(spelling).as_deref(), Some(name), "{spelling}");
            assert_eq!(read(name).as_deref(), Some(name), "its own name");
        }
    }
    assert_eq!(read(&format!("r.example.com/app:1@{digest}")).as_deref(), Some("r.example.com/app"));
    assert_eq!(ImageName::from_server("nas:5000").unwrap().to_string(), "nas:5000/");
    assert_eq!(ImageName::from_server("r.example.com/team/app").unwrap().as_str(), "r.example.com/team/app");
}

#[test]
fn invalid_image_names_are_refused_without_being_quoted() {
    let long = format!("r.example.com/{}", "a".repeat(250));
    for text in [
        "",
        " ",
        "/",
        "https://",
        "r.example.com//app",
        "r.example.com/App",
        "r.example.com:port/app",
        "r.example.com/app:",
        "bob:hunter2@r.example.com/app",
        "https://bob:hunter2@r.example.com/",
        "r.example.com/app@sha256:hunter2",
        "r.example.com/app?hunter2",
        "[::1/app",
        "[hunter2]/app",
        "*.example.com",
        &long[..],
    ] {
        let invalid = text.parse::<ImageName>().unwrap_err();
        assert_eq!(invalid.field, "image", "{text}");
        assert!(!invalid.reason.contains("hunter2"), "{text}: {invalid}");
    }
}

fn summary(entries: &[(&str, &str)]) -> Summary {
    let entries: Vec<_> = entries
        .iter()
        .map(|(key, password)| format!(r#"{key:?}:{{"username":"bob","password":{password:?}}}"#))
        .collect();
    let payload = format!(r#"{{"auths":{{{}}}}}"#, entries.join(","));
    Payload::new(payload.into_bytes()).unwrap().summary()
}

#[test]
fn a_summary_lists_registries_without_passwords() {
    let entries = [
        ("https://index.docker.io/v1/", "x"),
        ("r.example.com:5000/team", "x"),
        ("*.example.com", "x"),
        ("https://bob:hunter2@quay.io/a", "x"),
        ("hunter2", "x"),
        ("http://[::1]:5000", "x"),
        ("quay.io/a?hunter2", "x"),
    ];
    let expected = [
        "https://index.docker.io/v1/",
        "r.example.com:5000/team",
        "*.example.com",
        "quay.io/a",
        "[::1]:5000",
    ];
    assert_eq!(summary(&entries).registries(), expected);
    let names: Vec<String> = (0..70).map(|number| format!("r{number}.io")).collect();
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), "x")).collect();
    assert_eq!(summary(&many).registries(), &names[..64]);
}

fn jwt(claims: &str) -> String {
    format!("{}.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256"}"#), URL_SAFE_NO_PAD.encode(claims))
}

#[test]
fn only_jwts_and_ecr_passwords_have_an_expiry_time() {
    let ecr = STANDARD.encode(
        r#"{"payload":"AAAA","datakey":"BBBB","version":"2","type":"DATA_KEY","expiration":1790000000}"#,
    );
    let ends = |password: &str| summary(&[("quay.io", password)]).expire_time_ms();
    assert_eq!(ends(&ecr), Some(1_790_000_000_000));
    assert_eq!(ends(ecr.trim_end_matches('=')), Some(1_790_000_000_000));
    for (claims, expected) in [
        (r#"{"exp":1790000001,"sub":"x"}"#, Some(1_790_000_001_000)),
        (r#"{"exp":1790000001.5}"#, Some(1_790_000_001_500)),
        (r#"{"exp":"soon"}"#, None),
        (r#"{"exp":-1}"#, None),
        (r#"{"exp":0}"#, None),
        (r#"{"exp":1e300}"#, None),
        (r#"{"exp":1,"exp":2}"#, None),
        (r#"{"expiration":1790000000}"#, None),
        ("[1790000001]", None),
    ] {
        assert_eq!(ends(&jwt(claims)), expected, "{claims}");
    }
    for password in ["dckr_pat_abc", "a.b.c", "..", "e30=", "1790000000"] {
        assert_eq!(ends(password), None, "{password}");
    }
    let (early, late) = (jwt(r#"{"exp":1790000000}"#), jwt(r#"{"exp":1790000009}"#));
    let all = summary(&[("a.io", &late), ("b.io", "never"), ("c.io", &early)]);
    assert_eq!(all.expire_time_ms(), Some(1_790_000_000_000), "the earliest expiry");
}

#[test]
fn a_summary_keeps_to_its_bounds() {
    let name = || "r.example.com".to_owned();
    assert!(Summary::new(vec![name(); 64], Some(1)).is_ok());
    assert!(Summary::new(vec![name(); 65], None).is_err());
    assert!(Summary::new(vec![String::new()], None).is_err());
    assert!(Summary::new(vec!["a".repeat(254)], None).is_err());
    assert!(Summary::new(vec![], Some(0)).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn image_parsing_never_panics_and_names_round_trip(
        text in prop_oneof![any::<String>(), "(https?://)?[a-z0-9.:\\[\\]-]{0,12}(/[a-z0-9._:@-]{0,6}){0,3}"],
    ) {
        for image in [text.parse::<ImageName>(), ImageName::from_server(&text)].into_iter().flatten() {
            prop_assert_eq!(image.as_str().parse::<ImageName>(), Ok(image.clone()));
            prop_assert!(image.as_str().starts_with(image.host()));
        }
    }

    #[test]
    fn no_password_makes_its_summary_panic(password in "[ -~]{1,60}|[A-Za-z0-9+/=_-]{0,20}(\\.[A-Za-z0-9_-]{0,20}){2}") {
        prop_assume!(!password.is_empty());
        prop_assert!(summary(&[("quay.io", &password)]).expire_time_ms().is_none_or(|time| time > 0));
    }
}

#[test]
fn a_common_mistake_in_an_image_name_is_named() {
    for (image, mistake) in [
        ("r.example.com:5000/MyOrg/web:v1", "lower case"),
        ("Nginx", "lower case"),
        ("https://r.example.com/web", "must not start with http"),
        ("r.example.com/web:${TAG}", "variable"),
        ("r.example.com/web:v1 ", "spaces"),
        ("R.example.com/web:", "is empty"),
        ("r.example.com/web:feature/Login", "a tag must consist of"),
        ("r.example.com/web:V1@sha256:abc", "digest"),
        ("r.example.com//web", "expected [REGISTRY"),
    ] {
        let why = ImageName::why_invalid(image);
        assert!(why.contains(mistake), "{image}: {why}");
    }

    let refusal = "r.example.com/MyOrg/web".parse::<ImageName>().unwrap_err().to_string();
    assert!(refusal.ends_with("must be in lower case") && !refusal.contains("MyOrg"), "{refusal}");
}

#[test]
fn a_name_shows_whether_it_is_a_registry_and_whether_it_is_on_the_hub() {
    for (text, is_registry, is_on_hub) in [
        ("alpine", false, true),
        ("https://index.docker.io/v1/", true, true),
        ("r.io", true, false),
        ("nas/", true, false),
        ("r.io/a", false, false),
    ] {
        let name: ImageName = text.parse().unwrap();
        assert_eq!((name.is_registry(), name.is_on_hub()), (is_registry, is_on_hub), "{text}");
    }
}

#[test]
fn each_part_of_a_name_may_have_exactly_its_limit() {
    let name = |bytes: usize| format!("r.io/{}", "a".repeat(bytes - "r.io/".len()));
    let tag = |bytes| format!("r.io/a:{}", "1".repeat(bytes));
    let port = |digits| format!("r.io:{}/a", "1".repeat(digits));
    let digest = |digits| format!("r.io/a@sha256:{}", "1".repeat(digits));

    for (valid, invalid) in
        [(name(255), name(256)), (tag(128), tag(129)), (port(5), port(6)), (digest(32), digest(31))]
    {
        assert!(valid.parse::<ImageName>().is_ok(), "{valid}");
        assert!(invalid.parse::<ImageName>().is_err(), "{invalid}");
    }
}

#[test]
fn a_decoded_summary_is_validated() {
    let decode = |registries: Vec<String>, expire_time_ms: Option<i64>| {
        minicbor::decode::<Summary>(&minicbor::to_vec((registries, expire_time_ms)).unwrap()).ok()
    };
    let registries = |count| vec!["r.io".to_owned(); count];

    let full = decode(registries(64), Some(1)).unwrap();
    assert_eq!((full.registries().len(), full.expire_time_ms()), (64, Some(1)));
    assert_eq!([decode(registries(65), None), decode(registries(1), Some(0))], [None, None]);
}
