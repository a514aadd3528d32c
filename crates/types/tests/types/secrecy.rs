//! Tests that secret types cannot be printed, and that messages never quote a credential.

use std::fmt::{Debug, Display};

use pi_types::docker_config::{Entry, Keyring, Login, check, shorten};
use pi_types::document::Node;
use pi_types::{Payload, limits};

/// Fails to compile if `$type` implements `$trait`, because `Probe<_>` is then ambiguous.
macro_rules! assert_lacks {
    ($type:ty: $($trait:path),+) => {
        $({
            trait Probe<Marker> {
                fn probe() {}
            }
            struct HasIt;
            impl<T: ?Sized> Probe<()> for T {}
            impl<T: ?Sized + $trait> Probe<HasIt> for T {}
            <$type as Probe<_>>::probe();
        })+
    };
}

#[test]
fn secret_types_cannot_be_printed_serialized_or_compared() {
    assert_lacks!(Payload: Debug, Display, serde::Serialize, minicbor::Encode<()>, PartialEq, Clone);
    assert_lacks!(Login: Debug, Display, serde::Serialize, minicbor::Encode<()>, PartialEq, Clone);
    assert_lacks!(Keyring: Debug, Display, serde::Serialize, minicbor::Encode<()>, PartialEq, Clone);
    assert_lacks!(Entry: Debug, Display, serde::Serialize, minicbor::Encode<()>, PartialEq, Clone);
}

const CANARY: &str = "hunter2canary";
/// `bob:hunter2canary` in base64.
const CANARY_BASE64: &str = "Ym9iOmh1bnRlcjJjYW5hcnk=";

#[test]
fn errors_and_warnings_never_show_the_content() {
    let documents = [
        CANARY.to_owned(),
        format!("\"{CANARY}\""),
        format!("{{\"auths\": \"{CANARY}\"}}"),
        format!("{{\"auths\": {{\"quay.io\": \"{CANARY}\"}}}}"),
        format!("{{\"auths\": {{\"quay.io\": {{\"auth\": \"{CANARY}\"}}}}}}"),
        format!("{{\"auths\": {{\"quay.io\": {{\"auth\": \"{CANARY_BASE64}=\"}}}}}}"),
        format!(
            "{{\"auths\": {{\"quay.io\": {{\"auth\": \"{CANARY_BASE64}\", \"password\": \"{CANARY}x\"}}}}}}"
        ),
        format!(
            "{{\"auths\": {{\"quay.io\": {{\"auth\": \"{CANARY_BASE64}\", \"username\": \"{CANARY}\"}}}}}}"
        ),
        format!("{{\"auths\": {{\"quay.io\": {{\"password\": \"{CANARY}\", \"username\": []}}}}}}"),
        format!("{{\"auths\": {{\"quay.io\": {{\"password\": \"{CANARY}\", \"password\": \"{CANARY}\"}}}}}}"),
        format!("{{\"auths\": {{\"quay.io\": {{\"{CANARY}\": 1, \"{CANARY}\": 2}}}}}}"),
        format!("{{\"auths\": {{\"https://bob:{CANARY}@quay.io\": {{\"auth\": \"{CANARY_BASE64}\"}}}}}}"),
        format!("{{\"auths\": {{\"https://bob:{CANARY}@quay.io\": {{}}}}}}"),
        format!("{{\"auths\": {{\"{CANARY}\": {{}}}}}}"),
        format!("{{\"auths\": {{\"bob:{CANARY}\": {{}}}}}}"),
        format!("{{\"auths\": {{\"eyJhbGciOiJFZERTQSJ9.{}{CANARY}.c2ln\": {{}}}}}}", "A".repeat(60)),
        format!("{{\"{CANARY}\": 1, \"{CANARY}\": 2}}"),
        format!("{{\"auths\": {{}}, \"HttpHeaders\": {{\"{CANARY}\": [\"{CANARY}\"]}}}}"),
        format!("{{\"auths\": {{\"Quay.io\": {{\"password\": \"{CANARY}\", \"email\": \"{CANARY}\"}}}}}} "),
        format!("{{\"auths\": {{\"quay.io\": {{\"password\": \"{CANARY}"),
        format!("{{\"auths\": {{\"quay.io\": {{\"password\": {CANARY}}}}}}}"),
    ];
    for document in &documents {
        let output = match check(document.as_bytes()) {
            Ok(warnings) => warnings.join("\n"),
            Err(invalid) => format!("{invalid} {invalid:?}"),
        };
        assert!(!output.is_empty(), "{document} gets an error or a warning");
        assert!(!output.contains(CANARY) && !output.contains(CANARY_BASE64), "{document}: {output}");
        let refusal = Keyring::parse([document.as_bytes()]).err().map(|invalid| invalid.to_string());
        assert!(!refusal.unwrap_or_default().contains(CANARY));
    }
}

#[test]
fn a_password_in_a_registry_key_is_never_shown() {
    let host = Some("127.0.0.1:5000");
    for (key, shown) in [
        (format!("https://bob:{CANARY}@127.0.0.1:5000"), host),
        (format!("bob:a@{CANARY}@127.0.0.1:5000/v2"), host),
        (format!("127.0.0.1:5000?token={CANARY}"), host),
        (format!("127.0.0.1:5000#{CANARY}"), host),
        (format!("https://bob:1/{CANARY}@127.0.0.1:5000"), None),
        (format!("https://bob:1/{CANARY}#x@127.0.0.1:5000"), None),
        (format!("{CANARY}.a?x@127.0.0.1:5000"), None),
    ] {
        let entry = format!(r#""{key}":{{"auth":"Ym9iOnB3"}}"#);
        let document = |entries: &str| format!(r#"{{"auths":{{{entries}}}}}"#).into_bytes();
        let (payload, mut messages) = Payload::with_warnings(document(&entry)).unwrap();
        let keyring = Keyring::parse([payload.expose()]).unwrap();
        assert_eq!(keyring.entries().next().unwrap().shown_registry().as_deref(), shown, "{key}");
        assert_eq!(payload.summary().registries(), shown.as_slice(), "{key}");

        for entries in [format!("{entry},{entry}"), format!(r#""{key}":{{"auth":"","auth":""}}"#)] {
            let duplicated = document(&entries);
            messages.push(check(&duplicated).unwrap_err().to_string());
            messages.push(serde_json::from_slice::<Node>(&duplicated).unwrap().duplicate_key().unwrap());
        }
        let oversized = document(&format!(r#""{key}":{{"email":"{}"}}"#, "x".repeat(5_000)));
        messages.push(shorten(&oversized).err().unwrap().to_string());
        assert!(!messages.concat().contains(CANARY), "{messages:?}");
    }
}

#[test]
fn an_oversized_payload_is_refused_without_being_shown() {
    let refusal = Payload::new(CANARY.repeat(limits::PAYLOAD_BYTES_MAX).into_bytes()).err().unwrap();
    assert!(!refusal.to_string().contains(CANARY));
}
