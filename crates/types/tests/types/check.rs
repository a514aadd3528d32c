//! Tests the errors and warnings of payload validation.

use pi_types::docker_config::{Keyring, check, untestable};
use pi_types::{DEFAULT_SERVER, Invalid, Payload};

/// A document, and the field and a part of the reason with which it is refused.
const REFUSED: &[(&str, &str, &str)] = &[
    ("", "payload", "not valid JSON"),
    ("hello", "payload", "is not valid JSON, at line 1 column 1"),
    ("{\"auths\":", "payload", "not valid JSON"),
    ("{\"auths\":{}} x", "payload", "not valid JSON"),
    ("\u{feff}{}", "payload", "not valid JSON"),
    ("[]", "payload", "must be a JSON object, but is a list"),
    ("null", "payload", "must be a JSON object, but is null"),
    (r#""auths""#, "payload", "must be a JSON object, but is a string"),
    ("1", "payload", "must be a JSON object, but is a number"),
    ("{}", "payload.auths", "Required value"),
    (r#"{"auths":null}"#, "payload.auths", "Required value"),
    (r#"{"auths":{}}"#, "payload.auths", "at least one entry"),
    (r#"{"auths":[]}"#, "payload.auths", "must be a JSON object, but found a list"),
    (r#"{"quay.io":{"auth":"Ym9iOnB3"}}"#, "payload.auths", r#"wrap it in {"auths": …}"#),
    // The credentials are in a credential store.
    (r#"{"credsStore":"desktop"}"#, "payload.auths", "--from-docker-config"),
    (r#"{"credHelpers":{"quay.io":"x"}}"#, "payload.auths", "--from-docker-config"),
    (r#"{"auths":{},"credsStore":"desktop"}"#, "payload.auths", "--from-docker-config"),
    (
        r#"{"auths":{"https://index.docker.io/v1/":{}},"credsStore":"desktop"}"#,
        r#"payload.auths["https://index.docker.io/v1/"]"#,
        "--from-docker-config",
    ),
    // Entries without a credential.
    (r#"{"auths":{"quay.io":{}}}"#, r#"payload.auths["quay.io"]"#, "has no login"),
    (r#"{"auths":{"quay.io":null}}"#, r#"payload.auths["quay.io"]"#, "has no login"),
    (r#"{"auths":{"quay.io":{"email":"a@b"}}}"#, r#"payload.auths["quay.io"]"#, "has no login"),
    (r#"{"auths":{"quay.io":{"auth":"Og=="}}}"#, r#"payload.auths["quay.io"]"#, "has no login"),
    (r#"{"auths":{"quay.io":{"registrytoken":"x"}}}"#, r#"payload.auths["quay.io"]"#, "ignore registrytoken"),
    (r#"{"auths":{"quay.io":{},"gcr.io":{"auth":""}}}"#, r#"payload.auths["quay.io"]"#, "has no login"),
    // Undecodable auth.
    (r#"{"auths":{"quay.io":{"auth":"!!!"}}}"#, r#"payload.auths["quay.io"].auth"#, "invalid base64"),
    (r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3="}}}"#, r#"payload.auths["quay.io"].auth"#, "invalid base64"),
    (r#"{"auths":{"quay.io":{"auth":" Ym9iOnB3"}}}"#, r#"payload.auths["quay.io"].auth"#, "invalid base64"),
    (r#"{"auths":{"quay.io":{"auth":"Ym9i-nB3"}}}"#, r#"payload.auths["quay.io"].auth"#, "invalid base64"),
    (r#"{"auths":{"quay.io":{"auth":"Ym9i"}}}"#, r#"payload.auths["quay.io"].auth"#, "the ':' is missing"),
    (r#"{"auths":{"quay.io":{"auth":"Yjr/"}}}"#, r#"payload.auths["quay.io"].auth"#, "must be valid UTF-8"),
    (
        r#"{"auths":{"quay.io":{"username":"bob","password":"pw","auth":"!"}}}"#,
        r#"payload.auths["quay.io"].auth"#,
        "base64(username:password)",
    ),
    // Wrong JSON types, which make Kubernetes reject the document.
    (r#"{"auths":{"quay.io":"Ym9iOnB3"}}"#, r#"payload.auths["quay.io"]"#, "but is a string"),
    (r#"{"auths":{"quay.io":{"auth":1}}}"#, r#"payload.auths["quay.io"].auth"#, "must be a string"),
    (
        r#"{"auths":{"quay.io":{"username":["bob"],"password":"pw"}}}"#,
        r#"payload.auths["quay.io"].username"#,
        "must be a string",
    ),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3","email":false}}}"#,
        r#"payload.auths["quay.io"].email"#,
        "must be a string",
    ),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}},"HttpHeaders":{"a":1}}"#,
        "payload.HttpHeaders",
        "object of strings",
    ),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}},"HttpHeaders":7}"#,
        "payload.HttpHeaders",
        "object of strings",
    ),
    // Documents that two readers may read differently.
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}},"auths":{"gcr.io":{"auth":"Ym9iOnB3"}}}"#,
        "payload",
        r#"a duplicate key ("auths")"#,
    ),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"},"quay.io":{"auth":"Ym9iOnB3"}}}"#,
        "payload.auths",
        r#"a duplicate key ("quay.io")"#,
    ),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"},"quay\u002eio":{"auth":"Ym9iOnB3"}}}"#,
        "payload.auths",
        "a duplicate key",
    ),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3","auth":"Ym9iOnB3"}}}"#,
        r#"payload.auths["quay.io"]"#,
        r#"a duplicate key ("auth")"#,
    ),
    (r#"{"Auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#, "payload.auths", r#"use "auths""#),
    (r#"{"auths":{"quay.io":{"AUTH":"Ym9iOnB3"}}}"#, r#"payload.auths["quay.io"].auth"#, r#"use "auth""#),
    (
        "{\"auths\":{\"quay.io\":{\"u\u{17f}ername\":\"bob\",\"password\":\"pw\"}}}",
        r#"payload.auths["quay.io"].username"#,
        r#"use "username""#,
    ),
    // A key that is not a plain address is named by its position.
    (r#"{"auths":{"https://bob:pw@quay.io":{}}}"#, "payload.auths[entry 1]", "has no login"),
    (
        r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"},"secret":{"auth":"!"}}}"#,
        "payload.auths[entry 2].auth",
        "invalid base64",
    ),
];

#[test]
fn unusable_payloads_are_refused_with_field_and_reason() {
    for (document, field, reason) in REFUSED {
        let Invalid { field: actual_field, reason: actual_reason } =
            check(document.as_bytes()).expect_err(&format!("refused: {document}"));
        assert_eq!(actual_field, *field, "field of {document}");
        assert!(actual_reason.contains(reason), "reason of {document}: {actual_reason}");
    }
}

#[test]
fn text_that_is_not_utf8_is_refused() {
    assert!(check(b"{\"auths\":{\"quay.io\":{\"username\":\"\xff\",\"password\":\"pw\"}}}").is_err());
}

#[test]
fn a_deeply_nested_document_is_refused() {
    let nested = format!("{}{}", r#"{"a":"#.repeat(20_000), "}".repeat(20_000));
    assert_eq!(check(nested.as_bytes()).unwrap_err().field, "payload");
    assert_eq!(check("[".repeat(100_000).as_bytes()).unwrap_err().field, "payload");
}

/// Documents that are accepted without warnings.
const CLEAN: &[&str] = &[
    r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#,
    "{\"auths\":{\"quay.io\":{\"auth\":\"Ym9iOnB3\"}}}\n",
    r#"{"auths":{"quay.io":{"username":"bob","password":"pw"}}}"#,
    r#"{"auths":{"quay.io":{"username":"bob","password":"pw","email":null,"auth":""}}}"#,
    r#"{"auths":{"quay.io":{"username":"bob","password":"pw","auth":"Ym9iOnB3"}}}"#,
    // Unpadded, with line breaks, with stray bits at the end: Go decodes all of these.
    r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3dw"}}}"#,
    r#"{"auths":{"quay.io":{"auth":"Ym9i\nOnB3\r\n"}}}"#,
    r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3dx=="}}}"#,
    r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}},"credsStore":"x","HttpHeaders":{"a":"b"},"experimental":[1,{}]}"#,
    r#"{"auths":{"https://index.docker.io/v1/":{"auth":"Ym9iOnB3"},"r.example.com:5000/team":{"auth":"Ym9iOnB3"}}}"#,
    r#"{"auths":{"https://r.example.com/v2/":{"auth":"Ym9iOnB3"},"*.dkr.ecr.*.amazonaws.com":{"auth":"Ym9iOnB3"}}}"#,
    r#"{"auths":{"docker.io":{"auth":"Ym9iOnB3"},"index.docker.io":{"auth":"Ym9iOnB3"},"localhost:5000":{"auth":"Ym9iOnB3"}}}"#,
];

#[test]
fn usable_documents_pass_without_warnings() {
    for document in CLEAN {
        assert_eq!(check(document.as_bytes()), Ok(Vec::new()), "{document}");
    }
}

/// A registry address, and the spelling that its warning suggests.
const MISSPELLED: &[(&str, &str)] = &[
    ("https://index.docker.io/v1", "https://index.docker.io/v1/"),
    ("index.docker.io/v1", "https://index.docker.io/v1/"),
    ("https://index.docker.io/v2", "https://index.docker.io/v1/"),
    ("docker.io/v1", "https://index.docker.io/v1/"),
    ("docker.io:443", "https://index.docker.io/v1/"),
    ("Docker.io", "https://index.docker.io/v1/"),
    ("registry-1.docker.io", "https://index.docker.io/v1/"),
    ("https://registry-1.docker.io/v2/", "https://index.docker.io/v1/"),
    ("registry.hub.docker.com", "https://index.docker.io/v1/"),
    ("Registry.Hub.Docker.com:443", "https://index.docker.io/v1/"),
    ("hub.docker.com", "https://index.docker.io/v1/"),
    ("https://r.example.com/v2", "https://r.example.com/v2/"),
    ("https://r.example.com/v1", "https://r.example.com/v1/"),
    ("r.example.com:443", "r.example.com"),
    ("https://r.example.com:443/v2", "https://r.example.com/v2/"),
    ("http://r.example.com:80", "http://r.example.com"),
    ("Quay.io", "quay.io"),
    ("oci://quay.io/charts", "quay.io/charts"),
    ("docker://quay.io", "quay.io"),
    ("HTTPS://quay.io", "quay.io"),
    ("quay.io/CoreOS", "quay.io/coreos"),
    ("quay.io/coreos/etcd:v3.5", "quay.io/coreos/etcd"),
];

#[test]
fn a_misspelled_address_gets_a_suggestion() {
    for (address, right) in MISSPELLED {
        let document = format!(r#"{{"auths":{{"{address}":{{"auth":"Ym9iOnB3"}}}}}}"#);
        let warnings = check(document.as_bytes()).unwrap();
        assert_eq!(warnings.len(), 1, "{address}: {warnings:?}");
        assert!(warnings[0].starts_with(&format!("payload.auths[\"{address}\"]: kubelets ")), "{warnings:?}");
        assert!(warnings[0].ends_with(&format!("se \"{right}\"")), "{address}: {warnings:?}");
    }
}

#[test]
fn the_warning_says_whether_an_image_with_the_same_host_matches() {
    for (address, image, is_used) in [
        ("Quay.io", "Quay.io/a", true),
        ("https://LocalHost:5000/v2/", "LocalHost:5000/a", true),
        ("r.example.com:443", "r.example.com:443/a", true),
        ("R.example.com:443/team", "R.example.com:443/team/a", true),
        ("http://r.example.com:80", "r.example.com:80/a", true),
        ("registry-1.docker.io", "registry-1.docker.io/team/a", true),
        ("oci://Quay.io", "Quay.io/a", false),
        ("r.example.com:443/v2", "r.example.com:443/a", false),
        ("Quay.io/Team", "Quay.io/team/a", false),
    ] {
        let document = format!(r#"{{"auths":{{"{address}":{{"auth":"Ym9iOnB3"}}}}}}"#);
        let keyring = Keyring::parse([document.as_bytes()]).unwrap();
        assert_eq!(keyring.lookup(image).len(), usize::from(is_used), "{address}");

        let warning = check(document.as_bytes()).unwrap().concat();
        let claim =
            if is_used { "only for images that spell the host" } else { "not use this entry for any image" };
        assert!(warning.contains(claim), "{warning}");
    }
}

#[test]
fn only_the_suggested_spelling_matches_ordinary_images() {
    for (address, right) in MISSPELLED {
        let image = match *right {
            DEFAULT_SERVER => "docker.io/library/alpine".to_owned(),
            right => {
                let host = right.trim_start_matches("https://").trim_start_matches("http://");
                format!("{}/a", host.trim_end_matches("/v1/").trim_end_matches("/v2/"))
            }
        };
        for (key, found) in [(address, 0), (right, 1)] {
            let document = format!(r#"{{"auths":{{"{key}":{{"auth":"Ym9iOnB3"}}}}}}"#);
            let keyring = Keyring::parse([document.as_bytes()]).unwrap();
            assert_eq!(keyring.lookup(&image).len(), found, "{key} for {image}");
        }
    }
}

#[test]
fn the_suggested_spelling_gets_no_warning() {
    for (_, right) in MISSPELLED {
        let document = format!(r#"{{"auths":{{"{right}":{{"auth":"Ym9iOnB3"}}}}}}"#);
        assert_eq!(check(document.as_bytes()), Ok(Vec::new()), "{right}");
    }
}

#[test]
fn an_invalid_or_partly_ignored_address_gets_a_warning() {
    let cases = [
        ("https://bob@quay.io", "ignore the text before"),
        ("quay.io?x=y", "ignore the text before"),
        ("quay.io#x", "ignore the text before"),
        ("", "not a valid registry address"),
        ("https://", "not a valid registry address"),
        ("quay .io", "not a valid registry address"),
        ("quay.io:https", "not a valid registry address"),
        ("quay.io/%zz", "not a valid registry address"),
    ];
    for (address, expected) in cases {
        let document = format!(r#"{{"auths":{{"{address}":{{"auth":"Ym9iOnB3"}}}}}}"#);
        let warnings = check(document.as_bytes()).unwrap();
        assert_eq!(warnings.len(), 1, "{address}: {warnings:?}");
        assert!(warnings[0].contains(expected), "{address}: {warnings:?}");
    }
}

#[test]
fn a_warning_explains_why_it_names_an_address_by_position() {
    let warnings = check(br#"{"auths":{"canary":{"auth":"Ym9iOnB3"}}}"#).unwrap();
    let [warning] = warnings.as_slice() else { panic!("{warnings:?}") };

    assert!(warning.starts_with("payload.auths[entry 1]: matches no image"), "{warning}");
    assert!(warning.ends_with("is not shown, because it may contain a password"), "{warning}");
    assert!(!warning.contains("canary"), "{warning}");
}

#[test]
fn an_address_that_can_match_no_image_gets_a_warning() {
    let warnings = |address: &str| {
        check(serde_json::json!({"auths": {address: {"auth": "Ym9iOnB3"}}}).to_string().as_bytes()).unwrap()
    };
    let cases: [(&[&str], &str); 5] = [
        (
            &["a.io,b.io", "a.io;b.io", "a.io:1,b.io:2", "a.io/team,b.io", "https://a.io,", "a.io/,b.io/"],
            "cannot be a list",
        ),
        (&["a.io b.io", "a.io, b.io", "a.io|b.io", " a.io", "${HOST}"], "not a valid"),
        (
            &[
                "\"a.io\"",
                "'a.io'",
                "$host.io",
                "<host>",
                "a..io",
                ".a.io",
                "a.io.",
                "a.io:",
                "a.io:0",
                "a.io:65536",
                "\u{430}.io",
                "a.io\u{200b}",
                "=a.io",
                "a[.io",
            ],
            "host or port is invalid",
        ),
        (&["dockerhub", "acme/app", "*", "[a.io]", "DOCKER_REGISTRY_SERVER"], "neither a dot nor a port"),
        (&["a.io/*", "a.io/team/*", "a.io//", "a.io//team", "a.io/team app", "a.io/ "], "its path is not"),
    ];
    for (addresses, cause) in cases {
        for address in addresses {
            let warnings = warnings(address);
            assert!(warnings.len() == 1 && warnings[0].contains(cause), "{address}: {warnings:?}");
        }
    }
    for address in
        ["[::1]:5000", "[fd00::1]", "r[12].a.io", "*:5000", "nas:5000/team/", "localhost", "a_b.io/team-"]
    {
        assert_eq!(warnings(address), [""; 0], "{address}");
    }
}

#[test]
fn tokens_and_logins_without_an_address_are_untestable() {
    let document = r#"{"auths":{
        "password.io":{"auth":"Ym9iOnB3","identitytoken":"x"}, "empty.io":{}, "a.io":{"identitytoken":"x"},
        "b.io":{"auth":"Og==","identitytoken":"x"}, "c.io":{"auth":"Ym9iOg==","identitytoken":"x"},
        "d.io":{"registrytoken":"x"}, "e .io":{"password":"pw"}}}"#;
    assert_eq!(untestable(document.as_bytes()), ["a.io", "b.io", "c.io", "d.io", "(unprintable address)"]);
}

#[test]
fn an_inconsistent_or_mistyped_credential_gets_a_warning() {
    let cases = [
        // kubectl accepts the username `a:b`, but readers then see the password `b:pw`.
        (r#"{"username":"a:b","password":"pw","auth":"YTpiOnB3"}"#, "do not match the \"auth\" field"),
        (r#"{"username":"alice","auth":"Ym9iOnB3"}"#, "do not match the \"auth\" field"),
        (r#"{"password":"other","auth":"Ym9iOnB3"}"#, "do not match the \"auth\" field"),
        (r#"{"auth":"Ym9iOg=="}"#, "the password is empty"),
        (r#"{"auth":"Ym9iOg==","identitytoken":"x"}"#, "ignore identitytoken"),
        (r#"{"identitytoken":"x"}"#, "ignore identitytoken"),
        (r#"{"auth":"OnB3"}"#, "the username is empty"),
        (r#"{"username":"bob"}"#, "the password is empty"),
        // `echo bob:pw | base64`.
        (r#"{"auth":"Ym9iOnB3Cg=="}"#, "the password ends with a newline"),
        (r#"{"username":"bob","password":"pw","auth":"Ym9iOnB3Cg=="}"#, "the password ends with a newline"),
        (r#"{"username":"bob\r\n","password":"pw"}"#, "the username ends with a newline"),
        (r#"{"username":"bob","password":"pw "}"#, "the password begins or ends with whitespace"),
        (r#"{"username":"bob","password":"\ufeffpw"}"#, "the password begins with a byte-order mark"),
        (r#"{"auth":"Ym9iOnB3AA=="}"#, "the password contains a control character"),
        (r#"{"username":"bob","password":"\npw"}"#, "the password has a blank line"),
        (r#"{"username":"bob","password":"pw\n  "}"#, "the password has a blank line"),
        (r#"{"username":"bob","password":"\r\npw\r\n"}"#, "the password has a blank line"),
        (r#"{"username":"bob","password":"pw\u200b"}"#, "the password contains an invisible"),
        (r#"{"username":"bob","password":"p\u00a0w"}"#, "the password contains an invisible"),
        (r#"{"username":"bob","password":"pw\ufeff"}"#, "the password contains an invisible"),
        (r#"{"username":"b\u00adob","password":"pw"}"#, "the username contains an invisible"),
        (r#"{"username":"bob","password":"{\n\u00a0\"a\": 1\n}"}"#, "the password contains an invisible"),
    ];
    for (entry, expected) in cases {
        let warnings = check(format!(r#"{{"auths":{{"quay.io":{entry}}}}}"#).as_bytes()).unwrap();
        assert_eq!(warnings.len(), 1, "{entry}: {warnings:?}");
        assert!(warnings[0].contains(expected), "{entry}: {warnings:?}");
    }
}

#[test]
fn an_empty_entry_beside_a_usable_one_only_gets_a_warning() {
    let document = r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"},"harbor.internal":{"username":"","auth":""}}}"#;
    let warnings = check(document.as_bytes()).unwrap();
    let reason = r#"has no login: set "auth", or both "username" and "password""#;
    assert_eq!(warnings, [format!(r#"payload.auths["harbor.internal"]: {reason}"#)]);
    let keyring = Keyring::parse([document.as_bytes()]).unwrap();
    assert_eq!(keyring.lookup("harbor.internal/a").len(), 0, "pulled anonymously, as in Kubernetes");
}

#[test]
fn a_json_key_may_end_with_a_line_break() {
    let warnings = |password: &str| {
        let document =
            serde_json::json!({"auths": {"gcr.io": {"username": "_json_key", "password": password}}});
        check(document.to_string().as_bytes()).unwrap()
    };
    for key in ["{\n\"a\": 1\n}\n", "{\"a\": 1}\n", "{\"a\":\t1}\r\n", "\n {\"a\": 1} \n\n"] {
        assert_eq!(warnings(key), [""; 0], "{key:?}");
    }
    for other in ["{password}\n", "1234\n", "\u{feff}{\"a\": 1}", "{\"a\": \"\u{200b}\"}\n"] {
        assert_eq!(warnings(other).len(), 1, "{other:?}");
    }
}

/// A document of exactly `bytes` bytes that passes.
fn document_of(bytes: usize) -> Vec<u8> {
    let mut document = br#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#.to_vec();
    document.resize(bytes, b' ');
    document
}

#[test]
fn a_payload_may_have_4096_bytes_but_not_4097() {
    assert_eq!(Payload::new(document_of(4_096)).map(|payload| payload.len()).unwrap(), 4_096);
    let refusal = Payload::new(document_of(4_097)).err().unwrap();
    assert_eq!(refusal.to_string(), "payload: has 4097 bytes, the limit is 4096 bytes");
}

#[test]
fn payloads_are_the_same_only_when_every_byte_is() {
    let payload = |bytes| Payload::new(document_of(bytes)).unwrap();
    assert!(payload(50).same_as(&payload(50)));
    assert!(!payload(50).same_as(&payload(51)));
    let other = Payload::new(br#"{"auths":{"quay.io":{"auth":"Ym9iOnB4"}}}"#.to_vec()).unwrap();
    assert!(!payload(other.len()).same_as(&other));
}
