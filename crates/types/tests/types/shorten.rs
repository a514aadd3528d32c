//! Tests the shortening of oversized payloads.

use pi_types::docker_config::{Keyring, shorten, write};

use crate::credential;

/// The registry, username and password of each credential.
fn credentials(payload: &[u8], images: &[&str]) -> Vec<(String, String, String)> {
    let keyring = Keyring::parse([payload]).unwrap();
    let of = |image: &&str| {
        let found = keyring.lookup(image);
        (
            found[0].expose_registry_key().to_owned(),
            found[0].username().to_owned(),
            found[0].password().to_owned(),
        )
    };
    images.iter().map(of).collect()
}

#[test]
fn kubectls_form_falls_back_to_auth_alone_and_then_to_the_shorter_form() {
    for (length, form, kept) in [
        (1_800, "with \"auth\" alone", r#"{"auths":{"gcr.io":{"email":"a@b","auth":"#),
        (2_950, "with \"auth\" alone", r#"{"auths":{"gcr.io":{"email":"a@b","auth":"#),
        (3_900, "without duplicate passwords", r#"{"auths":{"gcr.io":{"username":"AWS","password":"#),
    ] {
        let password = "x".repeat(length);
        let long = write(&credential("gcr.io", "AWS", &password, Some("a@b")));
        assert!(long.len() > 4_096, "{length}");
        let short = shorten(&long).unwrap_or_else(|why| panic!("{length}: {why}"));
        assert_eq!(short.form, form, "{length}");
        let text = std::str::from_utf8(&short.bytes).unwrap();
        assert!(text.starts_with(kept) && text.contains("a@b"), "{length}: {}", &text[..80]);
        let expected = ("gcr.io".to_owned(), "AWS".to_owned(), password);
        assert_eq!(credentials(&short.bytes, &["gcr.io/a"]), [expected]);
    }
}

#[test]
fn a_password_full_of_escapes_is_shorter_in_auth() {
    let password = "\u{1}".repeat(800);
    let long = format!(
        r#"{{"auths":{{"a.io":{{"username":"u","password":"{}"}}}},"HttpHeaders":{{"a":"b"}}}}"#,
        "\\u0001".repeat(800)
    );
    let short = shorten(long.as_bytes()).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(credentials(&short.bytes, &["a.io/x"])[0].2, password);
    assert!(std::str::from_utf8(&short.bytes).unwrap().ends_with(r#""HttpHeaders":{"a":"b"}}"#));
}

#[test]
fn only_white_space_is_removed_if_that_suffices() {
    let short = r#"{"auths":{"a.io":{"username":"u","password":"p","auth":"dTpw"}}}"#;
    let long = short.replace(',', &format!(",\n{}", " ".repeat(4_000)));
    let shortened = shorten(long.as_bytes()).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!((shortened.form, &shortened.bytes[..]), ("without whitespace", short.as_bytes()));
}

#[test]
fn fields_that_contradict_auth_are_kept() {
    let entry = |password: &str| format!(r#"{{"username":"u","password":"{password}","auth":"dTpw"}}"#);
    let document = format!(r#"{{"auths":{{"a.io":{},"b.io":{}}}}}"#, entry(&"x".repeat(5_000)), entry("p"));
    assert!(shorten(document.as_bytes()).is_err());
    let document = document.replace(&"x".repeat(5_000), &"x".repeat(3_990));
    let short = shorten(document.as_bytes()).unwrap_or_else(|why| panic!("{why}"));
    let text = std::str::from_utf8(&short.bytes).unwrap();
    assert!(text.contains("xxx") && text.ends_with(r#""b.io":{"auth":"dTpw"}}}"#), "{}", &text[4_000..]);
}

#[test]
fn the_error_reports_sizes_and_the_largest_part() {
    let refused = |bytes: &[u8]| shorten(bytes).err().map(|it| it.to_string()).unwrap_or_default();
    let long = write(&credential("gcr.io", "AWS", &"x".repeat(4_096), None));
    assert_eq!(
        refused(&long),
        "payload: has 9627 bytes (4149 when minified), but the limit is 4096 bytes. The largest entry is \
         auths[\"gcr.io\"], with 4128 bytes"
    );
    let once = format!(r#"{{"auths":{{"a.io":{{"username":"u","password":"{}"}}}}}}"#, "0".repeat(4_096));
    assert_eq!(
        refused(once.as_bytes()),
        "payload: has 4145 bytes, but the limit is 4096 bytes. The largest entry is auths[\"a.io\"], with 4126 bytes"
    );
    let other = format!(r#"{{"auths":{{"a.io":{{"auth":"dTpw"}}}},"proxies":"{}"}}"#, "x".repeat(5_000));
    assert!(
        refused(other.as_bytes()).ends_with(". The largest field is \"proxies\", with 5002 bytes"),
        "{}",
        refused(other.as_bytes())
    );
    assert_eq!(refused(&[b'x'; 5_000]), "payload: has 5000 bytes, but the limit is 4096 bytes");
}

#[test]
fn a_form_of_exactly_the_limit_is_short_enough() {
    let compact = |bytes: usize| {
        let (start, end) = (r#"{"auths":{"r.io":{"email":""#, r#""}}}"#);
        format!("{start}{}{end}", "x".repeat(bytes - start.len() - end.len()))
    };
    let shortened = shorten(format!(" {}", compact(4_096)).as_bytes()).unwrap();
    assert_eq!(*shortened.bytes, compact(4_096).as_bytes());

    let reason = shorten(compact(4_097).as_bytes()).err().unwrap().reason;
    assert!(reason.starts_with("has 4097 bytes, but the limit is 4096 bytes"), "{reason}");
}
