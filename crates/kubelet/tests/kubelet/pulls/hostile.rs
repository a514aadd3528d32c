//! Registries that send invalid content, endless responses, or the credential back.

use std::collections::BTreeMap;
use std::path::Path;

use pi_test_support::http::{Answer, Server};
use pi_types::pod::PullPolicy;

use super::{LOGIN, Machine, PASSWORD, pull, secret};

/// Starts a registry with a status and a body for each path, and returns its address. It demands
/// `token`, or else the login. `ECHO` in a body is replaced by the request with its credential.
async fn registry(answers: BTreeMap<String, (u16, String)>, token: Option<&'static str>) -> String {
    let server = Server::start(move |address, request| {
        let (path, login) = (&request.path, request.header("authorization"));
        match token {
            None if login != LOGIN => Answer::status(401).with("www-authenticate", "Basic realm=\"r\""),
            Some(token) if !path.starts_with("/token") && login != format!("Bearer {token}") => {
                Answer::token_from(address)
            }
            _ => {
                let (status, body) = answers.get(path).cloned().unwrap_or((404, "{}".to_owned()));
                let body = body.replace("ECHO", &format!("GET {path} HTTP/1.1 authorization: {login}"));
                let answer =
                    Answer { status, ..Answer::body(body) }.with("www-authenticate", "Basic realm=\"r\"");
                // A long pause prevents retries.
                answer.with("retry-after", "3600")
            }
        }
    });
    server.await.address
}

fn manifest(config: &str, size: u64) -> String {
    format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"{config}","size":{size}}},"layers":[]}}"#
    )
}

/// SHA-256 of `{}`.
const EMPTY: &str = "sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a";

fn answers(manifest: &str, config: &str, blob: &str) -> BTreeMap<String, (u16, String)> {
    BTreeMap::from([
        ("/v2/app/manifests/1".to_owned(), (200, manifest.to_owned())),
        (format!("/v2/app/blobs/{config}"), (200, blob.to_owned())),
    ])
}

#[tokio::test]
async fn only_complete_and_verified_images_are_stored() {
    let other = format!("sha256:{}", "0".repeat(64));
    let outside = "sha256:../../../../outside";
    for (manifest, config, blob, expected) in [
        (manifest(EMPTY, 2), EMPTY, "{}", None),
        (manifest(EMPTY, 1), EMPTY, "{}", Some("larger than the manifest declares")),
        (manifest(&other, 2), other.as_str(), "{}", Some("does not match the expected digest")),
        (manifest(outside, 2), outside, "{}", Some("an invalid digest")),
        (manifest(EMPTY, 11 << 30), EMPTY, "{}", Some("(limit 10737418240,")),
        ("{}".to_owned(), EMPTY, "{}", Some("cannot parse the manifest")),
        ("not json".to_owned(), EMPTY, "{}", Some("cannot parse the manifest")),
    ] {
        let address = registry(answers(&manifest, config, blob), None).await;
        let machine = Machine::of(&address);
        let (puller, dir) = (machine.puller(), &machine.dir);
        let image = format!("{address}/app:1");
        let secrets = vec![secret("a", &address)];
        let result = pull(&puller, &image, PullPolicy::IfNotPresent, secrets).await;
        let found = puller.find(&"acme".parse().unwrap(), &image).await;
        match expected {
            None => {
                let pulled = result.unwrap();
                assert_eq!((pulled.bytes, pulled.took_ms.is_some()), (2, true));
                assert_eq!(found.unwrap().image_id, pulled.image_id);
                assert!(puller.find(&"acme".parse().unwrap(), &pulled.image_id).await.is_some());
                assert!(
                    puller.find(&"zeta".parse().unwrap(), &image).await.is_none(),
                    "tenants share no images"
                );
            }
            Some(expected) => {
                let failure = result.unwrap_err();
                assert!(failure.message.contains(expected), "{expected}: {failure:?}");
                assert!(found.is_none());
                assert!(!dir.path().join("outside").exists());
            }
        }
        let parts = walk(dir.path()).into_iter().filter(|path| path.contains(".part")).count();
        assert_eq!(parts, 0, "no partial file is left");
    }
}

#[tokio::test]
async fn no_text_from_a_registry_is_passed_on() {
    let echo = r#"{"errors":[{"code":"DENIED","message":"ECHO","detail":"ECHO"}]}"#;
    for (status, body) in [
        (401, "ECHO"),
        (403, echo),
        (404, echo),
        (429, echo),
        (500, "ECHO"),
        (200, "ECHO"),
        (200, r#"{"schemaVersion":"ECHO"}"#),
        (403, r#"{"errors":[{"code":"ECHO"}]}"#),
    ] {
        let mut answers = answers("", EMPTY, "");
        answers.insert("/v2/app/manifests/1".to_owned(), (status, body.to_owned()));
        let address = registry(answers, None).await;
        let failure = Machine::of(&address).pull(&address).await.unwrap_err();
        let text = format!("{failure:?}");
        // The second string is the start of the login in base64.
        for secret in [PASSWORD, "Ym9iOmEtcGFzc3dvcm", "Authorization", "authorization", "HTTP/1.1"] {
            assert!(!text.contains(secret), "{status} {body}: {text}");
        }
        assert!(text.contains(&address), "{text}");
    }
}

/// One tenant chooses the token server, so it must not crash the kubelet that all tenants share.
#[tokio::test]
async fn an_invalid_token_fails_only_the_attempt() {
    let endless = "x".repeat(5 << 20);
    for (token, expected) in [
        (r#"{"token":"abc"}"#.to_owned(), None),
        (r#"{"access_token":"abc"}"#.to_owned(), None),
        (r#"{"token":"a\nb"}"#.to_owned(), Some("did not return a token")),
        (r#"{"token":""}"#.to_owned(), Some("did not return a token")),
        (r#"{"token":7}"#.to_owned(), Some("did not return a token")),
        ("{}".to_owned(), Some("did not return a token")),
        (format!(r#"{{"token":"{endless}"}}"#), Some("larger than 65536 bytes")),
    ] {
        let mut answers = answers(&manifest(EMPTY, 2), EMPTY, "{}");
        answers.insert("/token?scope=repository%3Aapp%3Apull&service=s".to_owned(), (200, token.clone()));
        let address = registry(answers, Some("abc")).await;
        let result = Machine::of(&address).pull(&address).await;
        match (expected, result) {
            (None, Ok(pulled)) => assert_eq!(pulled.bytes, 2),
            (Some(expected), Err(failure)) => {
                assert!(failure.message.contains(expected), "{expected}: {failure:?}")
            }
            (_, result) => panic!("{}: {result:?}", &token[..token.len().min(40)]),
        }
    }
}

#[tokio::test]
async fn an_oversized_manifest_is_refused() {
    let mut answers = answers("", EMPTY, "{}");
    answers.insert("/v2/app/manifests/1".to_owned(), (200, "x".repeat(5 << 20)));
    let address = registry(answers, None).await;
    let failure = Machine::of(&address).pull(&address).await.unwrap_err();
    assert!(failure.message.contains("larger than 4194304 bytes"), "{failure:?}");
}

fn walk(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        found.push(entry.path().display().to_string());
        if entry.path().is_dir() {
            found.extend(walk(&entry.path()));
        }
    }
    found
}

/// The origin of a `blob:` URL is that of the URL inside it, so finding it may recurse.
#[tokio::test]
async fn a_nested_url_fails_only_the_attempt() {
    let nested = "blob:".repeat(10_000) + "http://127.0.0.1/";
    for answer in [
        Answer::status(307).with("location", nested.as_str()),
        Answer::status(401).with("www-authenticate", format!("Bearer realm=\"{nested}\"")),
    ] {
        let server = Server::start(move |_, _| answer.clone()).await;
        let message = Machine::of(&server.address).fails(&server.address).await;
        assert!(message.contains("HOST:PORT") && !message.contains("blob:"), "{message}");
    }
}
