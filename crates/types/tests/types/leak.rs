//! Tests which annotations count as revealing a credential.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_types::docker_config::{drop_revealing, write};
use serde_json::json;

use crate::credential;

fn is_dropped(annotation: &str, username: &str, password: &str) -> bool {
    let mut annotations = BTreeMap::from([("key".to_owned(), annotation.to_owned())]);
    let warnings = drop_revealing(&mut annotations, &write(&credential("r.io", username, password, None)));
    assert_eq!(warnings.len() + annotations.len(), 1, "each dropped annotation gets a warning");
    assert!(
        warnings.iter().all(|warning| warning.starts_with("annotation key was dropped because it contains"))
    );
    annotations.is_empty()
}

#[test]
fn a_password_is_found_however_it_is_escaped_or_encoded() {
    for password in ["pw", "hunter2", "a long <pass>word", r#"it's "quoted" \ 100%"#, "{\n \"k\": \"é\"\n}"]
    {
        let payload = String::from_utf8(write(&credential("r.io", "bob", password, None)).to_vec()).unwrap();
        let data = STANDARD.encode(&payload);
        let lines: Vec<_> = data.as_bytes().chunks(20).map(String::from_utf8_lossy).collect();
        let percent: String = password.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let in_url = if password.is_ascii() { percent.as_str() } else { password };
        for annotation in [
            json!({"stringData": {".dockerconfigjson": payload}}).to_string(),
            json!({"data": {".dockerconfigjson": data}}).to_string(),
            STANDARD.encode(json!({"data": {".dockerconfigjson": data}}).to_string()),
            lines.join("\n"),
            json!({"values": json!({"password": password}).to_string()}).to_string(),
            format!("kubectl create secret --docker-password={password} --record"),
            format!("kubectl create secret --docker-password='{}'", password.replace('\'', r"'\''")),
            format!("Authorization: Basic {}", STANDARD.encode(format!("bob:{password}"))),
            format!("https://bob:{in_url}@r.io"),
        ] {
            assert!(is_dropped(&annotation, "bob", password), "{annotation}");
        }
    }
}

#[test]
fn tokens_and_copies_of_earlier_payloads_are_found() {
    assert!(is_dropped("the token is made-up-token", "<token>", "made-up-token"));
    assert!(is_dropped("login made-up-token", "made-up-token", ""));
    assert!(is_dropped(&STANDARD.encode(r#"{"auths":{"r.io":{"auth":"Ym9iOm9sZA=="}}}"#), "bob", "new"));
}

#[test]
fn text_that_only_resembles_a_short_password_is_kept() {
    for (annotation, password) in [
        ("test", "test"),
        ("for the test cluster", "test"),
        ("bob runs the latest tests", "test"),
        ("secrets of r.io", "secret"),
        ("ask bob for the password of r.io", "made-up-password"),
        ("\\ % \\u12 %é \\ué", "x"),
    ] {
        assert!(!is_dropped(annotation, "bob", password), "{annotation}");
    }
}

#[test]
fn a_shorter_password_needs_more_evidence() {
    for (password, annotation, expected) in [
        ("sunshine", "mysunshine1", true),
        ("sunshine", "sun shine", false),
        ("winter", "last winter", true),
        ("winter", "winters", false),
        ("test", "bob:test", true),
        ("test", "password=test", true),
        ("test", "a test", false),
        ("test", "bob:tests", false),
        ("bob", "ask bob", false),
    ] {
        assert_eq!(is_dropped(annotation, "bob", password), expected, "{password} in {annotation}");
    }
}

/// Text whose layers can be removed in hundreds of orders.
fn nested(depth: usize) -> String {
    let escapes = format!("{}%25252525 {} \n", r"\\".repeat(8), r"'\''".repeat(4));
    let inner = if depth == 0 { String::new() } else { STANDARD.encode(nested(depth - 1)) };
    format!("{escapes}{inner} \n{escapes}")
}

#[test]
fn an_annotation_that_exceeds_the_budget_is_dropped_and_the_others_are_kept() {
    let script = "#!/bin/sh\necho 'it'\\''s' 100%25 | tee \"$LOG\"\n";
    let applied = json!({"metadata": {"annotations": {
        "config": json!({"url": "https://r.io/a%2Fb?next=%252F", "script": script}).to_string(),
        "ca": STANDARD.encode("-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n".repeat(8)),
    }}});
    let mut annotations = BTreeMap::from([
        ("a-costly".to_owned(), nested(4).repeat(20)[..4_000].to_owned()),
        ("plain".to_owned(), "some text ".repeat(400)),
        ("usual".to_owned(), applied.to_string()),
    ]);
    let payload = write(&credential("r.io", "bob", "made-up-password", None));

    let warnings = drop_revealing(&mut annotations, &payload);
    assert_eq!(annotations.keys().collect::<Vec<_>>(), ["plain", "usual"]);
    assert!(warnings.len() == 1 && warnings[0].contains("too many nested encodings"), "{warnings:?}");
}

#[test]
fn a_copy_of_an_object_with_a_script_and_an_address_is_searched_up_to_the_size_limit() {
    let script = "#!/bin/sh\necho \"The team web pulls its images with this login\"\n".repeat(50);
    let config = json!({"url": "https://r.io/a%2Fb", "script": script}).to_string();
    let applied = json!({"metadata": {"annotations": {"config": config}}}).to_string();
    assert!((3_500..4_000).contains(&applied.len()), "{}", applied.len());
    assert!(!is_dropped(&applied, "bob", "made-up-password"));
}

#[test]
fn a_short_annotation_with_every_kind_of_escape_is_searched_to_the_end() {
    assert!(!is_dropped(&nested(0), "bob", "made-up-password"));
    assert!(is_dropped(&(nested(0) + "made%2525252Dup-password"), "bob", "made-up-password"));
}

#[test]
fn comparisons_with_many_passwords_count_against_the_budget() {
    let logins =
        (0..100).map(|number| (format!("r{number}"), json!({"password": format!("aa-made-up-{number}")})));
    let payload = json!({"auths": logins.collect::<BTreeMap<_, _>>()}).to_string();
    let warnings = |text: String| drop_revealing(&mut [("key".to_owned(), text)].into(), payload.as_bytes());

    assert_eq!(warnings("a bazaar and a banana ".repeat(180)), [""; 0]);
    assert!(warnings("text ".repeat(700) + "aa-made-up-99")[0].contains("it contains a password"));
    assert!(warnings("a".repeat(4_000))[0].contains("too much text like a password"));
}

#[test]
fn a_password_counts_from_six_bytes_as_a_word_and_from_eight_within_one() {
    for (annotation, password, expected) in [
        ("see abcde.", "abcde", false),
        ("see abcdef.", "abcdef", true),
        ("see xabcdefg.", "abcdefg", false),
        ("see abcdefgx.", "abcdefg", false),
        ("see xabcdefghx.", "abcdefgh", true),
    ] {
        assert_eq!(is_dropped(annotation, "bob", password), expected, "{annotation}");
    }
}

#[test]
fn a_long_username_alone_reveals_nothing() {
    assert!(!is_dropped("owned by robot-account", "robot-account", "pw"));
}

#[test]
fn four_layers_of_encoding_are_removed_and_no_more() {
    let encoded = |layers| (0..layers).fold("hunter2!".to_owned(), |text, _| STANDARD.encode(text));
    assert!(is_dropped(&encoded(4), "bob", "hunter2!"));
    assert!(!is_dropped(&encoded(5), "bob", "hunter2!"));
}

#[test]
fn each_json_escape_is_decoded() {
    for (escaped, password) in [
        (r"first\rsecond", "first\rsecond"),
        (r"first\tsecond", "first\tsecond"),
        (r"first\u00e9second", "firstésecond"),
        (r"first\ésecond", "firstésecond"),
    ] {
        assert!(is_dropped(escaped, "bob", password), "{escaped}");
    }
}

#[test]
fn an_annotation_is_searched_up_to_kubernetes_size_limit() {
    let padded = |bytes: usize| format!("hunter2!{}", " ".repeat(bytes - "hunter2!".len()));
    assert!(is_dropped(&padded(256 * 1024), "bob", "hunter2!"));
    assert!(!is_dropped(&padded(256 * 1024 + 1), "bob", "hunter2!"), "it is refused for its size");
}

#[test]
fn a_long_password_is_found() {
    let password = "0123456789".repeat(200);
    assert!(is_dropped(&format!("token: {password}"), "bob", &password));
}
