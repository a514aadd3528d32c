//! Tests with real-world input files: Windows encodings, oversized payloads and YAML numbers.

use base64::Engine;
use pi_test_support::Exit;

use crate::home::Home;

const PAYLOAD: &str = r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#;

/// A secret with a payload as `stringData`.
fn manifest(payload: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata:\n  name: a\ntype: kubernetes.io/dockerconfigjson\nstringData:\n  \
         .dockerconfigjson: '{payload}'\n"
    )
}

/// UTF-8, UTF-8 with a byte-order mark, and UTF-16 in both byte orders.
fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
    let marked = marked.clone().into_bytes();
    [text.as_bytes().to_vec(), marked, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn input_files_may_use_windows_encodings() {
    let home = Home::new();
    let of_file = ["secret", "create", "a", "--from-file=f", "--dry-run=client", "-o", "json"];
    let of_manifest = ["apply", "-f", "f", "--dry-run=client", "-o", "json"];
    let of_password = [
        "secret",
        "create",
        "a",
        "--docker-server=r.io",
        "--docker-username=bob",
        "--docker-password-file=f",
        "--dry-run=client",
        "-o",
        "json",
    ];
    let manifest = manifest(PAYLOAD).replace('\n', "\r\n");
    for (args, text) in [(&of_file[..], PAYLOAD), (&of_manifest, &manifest), (&of_password, "p\u{e4}ss\r\n")]
    {
        let mut outputs = encodings(text).map(|bytes| {
            std::fs::write(home.path("f"), bytes).unwrap();
            let ran = home.pi(args);
            assert_eq!((ran.code, ran.err.as_str()), (Exit::Success, ""), "{args:?}");
            ran.out
        });
        outputs.sort();
        assert_eq!(outputs[0], outputs[3], "{args:?}");

        let [.., utf16, _] = encodings(text.trim_end());
        std::fs::write(home.path("f"), [&utf16[..], b"\r\n"].concat()).unwrap();
        home.pi(args).fails(Exit::Error, "begins in UTF-16, but ends with a line break in ASCII");
    }
    std::fs::write(home.path("f"), b"apiVersion: v1\nkind: Caf\xe9\n").unwrap();
    home.pi(&of_manifest)
        .fails(Exit::Error, "error: f: has invalid UTF-8 in line 2, byte 10: save it as UTF-8\n");
    home.pi(&of_password)
        .fails(Exit::Error, "error: the password from f: has invalid UTF-8 in line 2, byte 10");
}

#[test]
fn long_payloads_are_shortened_for_every_input_method() {
    let home = Home::new();
    let token = "x".repeat(1_800);
    let kubectl =
        ["create", "secret", "docker-registry", "a", "--docker-username=AWS", "--docker-password-stdin"];
    let by_options = home.pi_stdin(&[&kubectl[..], &["--dry-run=client", "-o", "json"]].concat(), &token);
    let auth = base64::engine::general_purpose::STANDARD.encode(format!("AWS:{token}"));
    let long = format!(
        r#"{{"auths":{{"https://index.docker.io/v1/":{{"username":"AWS","password":"{token}","auth":"{auth}"}}}}}}"#
    );
    home.file("config.json", &long, 0o600);
    home.file("secret.yaml", &manifest(&long), 0o600);
    let by_file =
        home.pi(&["secret", "create", "a", "--from-file=config.json", "--dry-run=client", "-o", "json"]);
    let by_manifest = home.pi(&["apply", "-f", "secret.yaml", "--dry-run=client", "-o", "json"]);
    let created = home.pi(&["create", "-f", "secret.yaml", "--dry-run=client", "-o", "json"]);
    for (ran, place) in [
        (&by_options, "note: the generated .dockerconfigjson was too large"),
        (&by_file, "note: config.json was too large"),
        (&by_manifest, "secret.yaml: document 1: stringData[.dockerconfigjson] was too large"),
        (&created, "secret.yaml: document 1: stringData[.dockerconfigjson] was too large"),
    ] {
        ran.prints(&by_options.out);
        assert!(ran.err.contains(place) && ran.err.contains("written with \"auth\" alone"), "{}", ran.err);
    }
    let too_long = format!(r#"{{"auths":{{"a.io":{{"username":"u","password":"{}"}}}}}}"#, "x".repeat(4_096));
    home.file("config.json", &too_long, 0o600);
    home.pi(&["secret", "create", "a", "--from-file=config.json", "--dry-run=client"]).fails(
        Exit::Error,
        "error: config.json: has 4145 bytes, but the limit is 4096 bytes. The largest entry is auths[\"a.io\"], with 4126 bytes\n",
    );
}

#[test]
fn errors_and_warnings_in_a_payload_name_file_and_registry() {
    let home = Home::new();
    let empty = r#"{"auths":{"harbor.internal":{}}}"#;
    let both = r#"{"auths":{"harbor.internal":{},"quay.io":{"auth":"Ym9iOnB3Cg=="}}}"#;
    let place = "stringData[.dockerconfigjson].auths[\"harbor.internal\"]: has no login";
    home.file("f.json", empty, 0o600);
    home.file("f.yaml", &manifest(empty), 0o600);
    home.pi(&["secret", "create", "a", "--from-file=f.json", "--dry-run=client"])
        .fails(Exit::Error, "error: f.json: auths[\"harbor.internal\"]: has no login");
    home.pi(&["apply", "-f", "f.yaml", "--dry-run=client"])
        .fails(Exit::Error, &format!("error: f.yaml: document 1: {place}"));
    // Kubernetes accepts an entry without a credential if another entry has one.
    home.file("f.yaml", &manifest(both), 0o600);
    let ran = home.pi(&["apply", "-f", "f.yaml", "--dry-run=client"]);
    ran.prints("secret/a valid (dry run)\n");
    assert!(ran.err.contains(&format!("Warning: f.yaml: document 1: {place}")), "{}", ran.err);
    ran.reports("auths[\"quay.io\"]: the password ends with a newline");
}

#[test]
fn numbers_in_a_pod_are_parsed_like_kubectl() {
    let home = Home::new();
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containers: [{name: a, image: 127.0.0.1:1/a}]\n  \
               volumes: [{name: v, secret: {secretName: s, defaultMode: 0400}}]\n  priority: 1e3\n";
    let ran = home.pi_stdin(&["apply", "-f", "-", "--dry-run=client", "-o", "json"], pod);
    let json = ran.json();
    assert_eq!(json["spec"]["volumes"][0]["secret"]["defaultMode"].to_string(), "256");
    assert_eq!(json["spec"]["priority"].to_string(), "1000");
}
