//! Tests of logins at a registry that locks an account after failed logins: how often a command
//! sends a login, in which order a rotation tests, and what the messages say about a lock.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::files::write_in;
use pi_e2e::request::secret_manifest;
use pi_e2e::{EU, Exit, Pi, US, assert_has, shared, tenant};
use pi_test_support::http::{Answer, Request, Server};
use serde_json::json;

const LOCKED: &str = "The account may be locked";

fn password_of(request: &Request) -> Option<String> {
    let login = STANDARD.decode(request.header("authorization").strip_prefix("Basic ")?).unwrap();
    Some(String::from_utf8(login).unwrap().strip_prefix("bob:").unwrap().to_owned())
}

/// The passwords that the registry has got, in order.
fn attempts(registry: &Server) -> Vec<String> {
    registry.requests().iter().filter_map(password_of).collect()
}

/// A password such as `old-401` ends with the status that it gets.
fn judge(request: &Request) -> Option<Answer> {
    let status = password_of(request)?.rsplit('-').next().unwrap().parse().unwrap();
    Some(Answer { status, ..Answer::body(r#"{"token":"granted"}"#) })
}

async fn basic_registry() -> Server {
    let challenge = Answer::status(401).with("www-authenticate", "Basic realm=r");
    Server::start(move |_, request| judge(request).unwrap_or_else(|| challenge.clone())).await
}

/// Like Harbor, it answers a wrong password with a token that has no rights.
async fn lenient_registry() -> Server {
    let answer = |own: &str, request: &Request| match request.path.starts_with("/token") {
        true => Answer::body(r#"{"token":"anonymous"}"#),
        false => Answer::token_from(own),
    };
    Server::start(answer).await
}

async fn token_registry() -> Server {
    Server::start(|own, request| judge(request).unwrap_or_else(|| Answer::token_from(own))).await
}

fn login(registry: &Server, password: &str) -> String {
    format!("--docker-server={} --docker-username=bob --docker-password={password}", registry.address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_sends_a_wrong_login_once() {
    let cluster = shared().await.unwrap();
    let dir = tempfile::tempdir().unwrap();

    for registry in [basic_registry().await, token_registry().await, lenient_registry().await] {
        let pi = Pi::of(&cluster, &tenant("lockout")).await.unwrap();
        let host = &registry.address;
        let entry = json!({"username": "bob", "password": "typo-401"});
        let auths = json!({format!("{host}/other"): entry, format!("{host}/team"): entry});
        let payload = json!({"auths": auths}).to_string();
        let file = write_in(dir.path(), "config.json", &payload);
        let documents =
            (0..12).map(|number| secret_manifest(&format!("s{number}"), payload.as_bytes()).to_string());
        let manifests = write_in(dir.path(), "all.yaml", Vec::from_iter(documents).join("\n---\n"));
        pi.line(&format!("secret create db --from-file={file} -r {US},{EU}"), Exit::Success).await;

        let image = format!("{host}/team/app:v1");
        let mut lines = vec!["secret verify db".to_owned(), format!("secret verify db --image={image}")];
        for command in [
            format!("apply -f {manifests}"),
            format!("create -f {manifests}"),
            format!("secret create new --from-file={file}"),
            format!("secret update db --from-file={file}"),
            format!("secret rotate db {}", login(&registry, "other-401")),
        ] {
            lines.extend([format!("{command} --verify"), format!("{command} --verify-image={image}")]);
        }

        for line in lines {
            let before = attempts(&registry).len();
            let line = format!("{line} --insecure-registries={host} -r {US},{EU}");
            assert_has(&pi.line(&line, Exit::Error).await, &["401 Unauthorized"]);
            assert_eq!(attempts(&registry).len() - before, 1, "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_password_of_a_user_gets_its_own_result() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("lockout")).await.unwrap();
    let registry = basic_registry().await;
    for (region, password) in [(US, "right-200"), (EU, "typo-401")] {
        pi.line(&format!("secret create db {} -r {region}", login(&registry, password)), Exit::Success).await;
    }

    let verify = format!("secret verify db --insecure-registries={} -r {US},{EU}", registry.address);
    assert_has(&pi.line(&verify, Exit::Partial).await, &["the login works", "401 Unauthorized"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_403_and_429_point_to_a_locked_account() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("lockout")).await.unwrap();

    for registry in [basic_registry().await, token_registry().await] {
        let host = &registry.address;
        for status in [401, 403, 429] {
            let create = format!("secret create db {}", login(&registry, &format!("pw-{status}")));
            for test in ["--verify".to_owned(), format!("--verify-image={host}/app:v1")] {
                let printed =
                    pi.line(&format!("{create} {test} --insecure-registries={host}"), Exit::Error).await;
                assert_eq!(printed.contains(LOCKED), status != 401, "{printed}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_tests_the_old_login_first_and_acts_on_both_answers() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("lockout")).await.unwrap();

    for (old, new, code, text) in [
        ("old-200", "new-200", Exit::Success, "updated"),
        ("old-401", "new-200", Exit::Success, "updated"),
        ("old-429", "new-200", Exit::Success, "updated"),
        ("old-200", "new-503", Exit::Success, "the new password is untested"),
        ("old-200", "new-401", Exit::Error, "refuses the new login, but not the old one"),
        ("old-200", "new-403", Exit::Error, "a new password may need a minute"),
        ("old-429", "new-401", Exit::Error, "the old one is untested: 429"),
        ("old-503", "new-401", Exit::Error, "the old one is untested: 503"),
        ("old-200", "new-429", Exit::Error, LOCKED),
        ("old-429", "new-429", Exit::Error, LOCKED),
        ("old-401", "new-429", Exit::Error, "with --verify, which tests only the new login"),
        ("old-401", "new-401", Exit::Differs, "refuses the new login, and the old one too"),
        ("old-401", "new-403", Exit::Differs, LOCKED),
    ] {
        let registry = basic_registry().await;
        pi.line(&format!("secret create db {}", login(&registry, old)), Exit::Success).await;
        let rotate =
            format!("secret rotate db {} --insecure-registries={}", login(&registry, new), registry.address);

        assert_has(&pi.line(&rotate, code).await, &[text]);
        assert_eq!(attempts(&registry), [old, new]);
        let stored = pi.line("secret get db --reveal", Exit::Success).await;
        assert_has(&stored, &[if code == Exit::Error { old } else { new }]);

        // A job's retry must not turn a failure into a success, and `--force` is the way out.
        pi.line(&rotate, code).await;
        pi.line(&format!("{rotate} --force"), Exit::Success).await;
        pi.line("secret delete db", Exit::Success).await;
    }
}
