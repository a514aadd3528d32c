//! Fuzz targets for single sign-on: a user's `exec` section, a login command's output, and the
//! encodings of files with keys.

use pi_client::settings::{Options, Side};
use pi_client::{ConfigFile, ExecCredential};

use crate::target::{Outcome, Target};

pub(super) const TARGETS: [Target; 3] = [
    Target { name: "exec_user", run: exec_user, words: USER_WORDS, seeds: || vec![USER.into(), FILE.into()] },
    Target {
        name: "exec_credential",
        run: exec_credential,
        words: OUTPUT_WORDS,
        seeds: || vec![OUTPUT.into()],
    },
    Target { name: "key_text", run: key_text, words: MARKS, seeds: || vec![b"-\0-\0A\0\n\0".to_vec()] },
];

const USER: &str = "current-context: c
contexts: [{name: c, context: {user: u}}]
users:
- name: u
  user:
    token: oidc:PIAKAAAAAAAAAAAAAAAAAAAA
    audience: api://pi
    requires: [audience, exec]
    exec:
      apiVersion: client.authentication.k8s.io/v1
      command: ./login
      args: [get-token, 1]
      env: [{name: A, value: b}]
";
const FILE: &str = "kind: Credential
access-key: PIAKAAAAAAAAAAAAAAAAAAAA
principal: alice
tenant: acme
roles: read
issuer: sso
claims: {sub: alice}
exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: login}
connection: {server: 'g:1', cluster-name: pi}
";
const USER_WORDS: &[&[u8]] = &[
    b"      interactiveMode: Always\n",
    b"installHint: ",
    b"provideClusterInfo: true",
    b"null",
    b"\t",
    b"&a ",
    b"*a",
];

const OUTPUT: &str = r#"{"kind":"ExecCredential","apiVersion":"v1","status":{"token":"e30.eyJleHAiOjYwfQ.c2ln",
"expirationTimestamp":"2027-03-01T12:00:00Z"}}"#;
const OUTPUT_WORDS: &[&[u8]] =
    &[b"\"clientCertificateData\":\"a\",", b"null", b"\\ud800", b"-009999-", b"[[[[[[[["];
const MARKS: &[&[u8]] = &[b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff", b"\0\0", b"\0\xd8"];

/// Merges the settings, which runs no command.
fn exec_user(input: &[u8]) -> Outcome {
    let file = ConfigFile::parse(str::from_utf8(input)?)?.resolved("/a/config".as_ref());
    _ = file.config.redacted().to_yaml();
    file.settings(&Options::default(), &|_| None, Side::Tenant)?;
    Ok(())
}

fn exec_credential(input: &[u8]) -> Outcome {
    let credential = ExecCredential::parse(input, "v1")?;
    assert!(pi_auth::bearer(&credential.token).is_sensitive());
    Ok(())
}

fn key_text(input: &[u8]) -> Outcome {
    let text = pi_types::text::ascii_format(input)?;
    let is_plain = input.iter().all(|byte| (1..128).contains(byte));
    assert!(!is_plain || *text == input, "plain ASCII must not change");
    Ok(())
}
