//! What `--verify` and `pi secret verify` say about registries that answer in unusual ways, and
//! which servers get the password.

use std::net::TcpListener;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::{CommandOutput, Exit, Pi, Shared, US, assert_has, shared, tenant};
use pi_test_support::certificates::Identity;
use pi_test_support::http::{Answer, Request, Server};
use pi_test_support::proxy::closed_address;
use tempfile::NamedTempFile;

use super::phrases::{CHECK_ADDRESS, CHECK_LOGIN, INCOMPLETE, REJECTED};

const RIGHT: &str = "Right-Password";
const NOT_TESTED: &str = "the login was not tested";
const NO_PULL: &str = "note: no pull was tested";
const NAME_A_TAG: &str = "To test a pull, name a tag";

/// A tenant's `pi`, which trusts the registries that [`Self::registry`] starts.
struct Tester {
    _cluster: Shared,
    pi: Pi,
    identity: Identity,
    ca: NamedTempFile,
}

impl Tester {
    async fn new() -> Self {
        let cluster = shared().await.unwrap();
        let pi = Pi::of(&cluster, &tenant("verdicts")).await.unwrap();
        let (identity, ca) = (Identity::new("127.0.0.1", false), NamedTempFile::new().unwrap());
        std::fs::write(&ca, identity.pem()).unwrap();
        Self { _cluster: cluster, pi, identity, ca }
    }

    async fn registry(&self, answer: impl Fn(&str, &Request) -> Answer + Send + Sync + 'static) -> Server {
        Server::start_with(Some(&self.identity), answer).await
    }

    async fn run(&self, line: &str, code: Exit) -> CommandOutput {
        let line = format!("secret {line} --registry-ca={} -r {US}", self.ca.path().display());
        self.pi.ends(&Vec::from_iter(line.split(' ')), code).await
    }

    /// Tests a new password with these options, and returns standard error. Stores nothing.
    async fn test(&self, registry: &Server, password: &str, options: &str, code: Exit) -> String {
        let create = format!("create new {} --dry-run=client", login(registry, password));
        self.run(&format!("{create} {}", options.replace("HOST", &registry.address)), code).await.err
    }
}

fn login(registry: &Server, password: &str) -> String {
    format!("--docker-server={} --docker-username=bob --docker-password={password}", registry.address)
}

/// What a request carries.
#[derive(Clone, Copy, PartialEq)]
enum Sent {
    Nothing,
    RightPassword,
    WrongPassword,
    Token,
}

fn sent(request: &Request) -> Sent {
    match request.header("authorization").split_once(' ') {
        None => Sent::Nothing,
        Some(("Basic", login)) if login == STANDARD.encode(format!("bob:{RIGHT}")) => Sent::RightPassword,
        Some(("Basic", _)) => Sent::WrongPassword,
        Some(_) => Sent::Token,
    }
}

/// The paths of the requests that have carried a password.
fn got_password(server: &Server) -> Vec<String> {
    let with_password = |request: &Request| request.header("authorization").starts_with("Basic");
    server.requests().into_iter().filter(with_password).map(|request| request.path).collect()
}

fn json() -> Answer {
    Answer::body("{}").with("content-type", "application/json")
}

fn page() -> Answer {
    Answer::body("\n<!doctype html><title>Sign in</title>").with("content-type", "Text/HTML; charset=utf-8")
}

fn like_quay() -> Answer {
    Answer::body("true")
        .with("content-type", "text/html")
        .with("docker-distribution-api-version", "registry/2.0")
}

fn basic(status: u16) -> Answer {
    Answer::status(status).with("www-authenticate", "Basic realm=r")
}

fn bearer(status: u16, token_server: &str) -> Answer {
    Answer::status(status).with("www-authenticate", format!("Bearer realm=\"https://{token_server}/token\""))
}

fn token_for(request: &Request) -> Answer {
    if sent(request) == Sent::RightPassword {
        Answer::body(r#"{"token":"SeCrEt"}"#)
    } else {
        Answer::status(401)
    }
}

/// Demands the right password for every request, and then gives `answer`.
fn behind_login(request: &Request, answer: Answer) -> Answer {
    if sent(request) == Sent::RightPassword { answer } else { basic(401) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_root_is_offered_the_login_and_its_refusal_fails_the_test() {
    let tester = Tester::new().await;

    // How the registry answers no login and a wrong password. Then where the password arrives.
    type Row = (fn(&str) -> Answer, fn(&str) -> Answer, &'static [&'static str]);
    let table: [Row; 5] = [
        (|_| basic(200), |_| basic(401), &["/v2/"]),
        (|_| basic(200), |_| Answer::status(403), &["/v2/"]),
        (|_| json(), |_| basic(401), &["/v2/"]),
        (|_| like_quay(), |_| basic(401), &["/v2/"]),
        (|own| bearer(200, own), |_| basic(401), &["/token"]),
    ];
    for (row, (open, refusal, expected)) in table.into_iter().enumerate() {
        let answer = move |own: &str, request: &Request| match (request.path.as_str(), sent(request)) {
            ("/token", _) => token_for(request),
            ("/v2/", Sent::Nothing) => open(own),
            (_, Sent::WrongPassword) => refusal(own),
            _ => json(),
        };
        for option in ["--verify", "--verify-image=HOST/public:1"] {
            let registry = tester.registry(answer).await;
            let refused = tester.test(&registry, "mistyped", option, Exit::Error).await;
            assert_has(
                &refused,
                &[&format!("the registry {REJECTED} the login"), CHECK_LOGIN, "a token's scopes"],
            );
            assert_eq!(got_password(&registry), expected, "row {row}, {option}");

            let untested = tester.test(&registry, RIGHT, option, Exit::Error).await;
            assert!(untested.contains(NOT_TESTED) && !untested.contains(INCOMPLETE), "row {row}: {untested}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offered_login_is_judged_only_after_a_bearer_challenge_is_followed() {
    let tester = Tester::new().await;
    let registry = tester.registry(|own, request| match (request.path.as_str(), sent(request)) {
        ("/token", _) => token_for(request),
        (_, Sent::Nothing | Sent::Token) => json(),
        _ => bearer(401, own),
    });
    let registry = registry.await;

    assert_has(&tester.test(&registry, RIGHT, "--verify", Exit::Error).await, &[NOT_TESTED]);
    assert_has(&tester.test(&registry, "mistyped", "--verify", Exit::Error).await, &["rejects the login"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_other_answer_to_an_offered_login_fails_the_test() {
    let tester = Tester::new().await;
    let tokens = tester.registry(|_, _| Answer::status(401)).await;
    let other_host = tokens.address.replace("127.0.0.1", "localhost");

    // A bare 401 or 403 does not show that this registry takes basic logins at all.
    let statuses = [400, 401, 403, 404, 429, 500].map(Answer::status);
    let others = [bearer(401, &other_host), bearer(401, &closed_address().to_string()), page()];
    let redirect = Answer::status(302).with("location", "/sign-in");
    for answer in statuses.into_iter().chain(others).chain([redirect]) {
        let registry = tester
            .registry(move |_, request| if sent(request) == Sent::Nothing { json() } else { answer.clone() });
        let registry = registry.await;

        assert_has(&tester.test(&registry, RIGHT, "--verify", Exit::Error).await, &[NOT_TESTED]);
        assert_eq!(got_password(&registry), ["/v2/"]);
    }
    assert!(tokens.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_login_is_offered_to_a_web_page_after_a_redirect_or_unasked_in_plain_http() {
    let tester = Tester::new().await;
    let target = tester.registry(|_, _| basic(200)).await;
    let moved = format!("https://{}/v2/", target.address);
    let redirects_to = async |location: String| {
        let answer = move |_: &str, request: &Request| match request.path.as_str() {
            "/v2/" => Answer::status(302).with("location", location.as_str()),
            _ => basic(200),
        };
        tester.registry(answer).await
    };

    for (server, options) in [
        (tester.registry(|_, _| page()).await, "--verify"),
        (tester.registry(|_, _| Answer::body("<html></html>")).await, "--verify"),
        (redirects_to("/sign-in".to_owned()).await, "--verify"),
        (redirects_to(moved).await, "--verify"),
        (Server::start(|_, _| json()).await, "--verify --insecure-registries=HOST"),
    ] {
        assert_has(&tester.test(&server, RIGHT, options, Exit::Error).await, &[NOT_TESTED]);
        assert!(got_password(&server).is_empty(), "{:?}", server.seen());
    }
    assert!(got_password(&target).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_web_page_is_no_image_but_a_wrong_type_alone_fails_no_test() {
    let tester = Tester::new().await;
    let site = tester.registry(|_, _| page()).await;
    let sign_in = format!("https://{}/", site.address);
    let redirects = tester.registry(move |_, _| Answer::status(302).with("location", sign_in.as_str())).await;
    let after_login = tester.registry(|_, request| behind_login(request, page())).await;
    let untyped = tester.registry(|_, _| Answer::body("<html></html>")).await;

    for server in [&site, &redirects, &after_login, &untyped] {
        for (image, expected) in [("app:1", "a manifest"), ("app", "a list of tags")] {
            let printed =
                tester.test(server, RIGHT, &format!("--verify-image=HOST/{image}"), Exit::Error).await;
            assert_has(&printed, &[&format!("answers with a web page instead of {expected}")]);
        }
    }

    // Quay's root has the type of a web page.
    let mislabelled = tester.registry(|_, request| {
        let body = if request.path == "/v2/" { "true" } else { "{}" };
        behind_login(request, Answer::body(body).with("content-type", "text/html"))
    });
    let mislabelled = mislabelled.await;
    for option in ["--verify", "--verify-image=HOST/app", "--verify-image=HOST/app:1"] {
        assert!(!tester.test(&mislabelled, RIGHT, option, Exit::Success).await.contains(NOT_TESTED));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_answers_with_other_text_than_json_gets_no_login_and_has_no_image() {
    let tester = Tester::new().await;
    for answer in [
        Answer::body("ok\n").with("content-type", "text/plain"),
        Answer::body("ok").with("content-type", "application/json"),
        Answer::body("\u{feff}<!doctype html><p>Welcome"),
        Answer::body("{{greeting}}"),
    ] {
        let server = tester.registry(move |_, _| answer.clone()).await;
        assert_has(&tester.test(&server, RIGHT, "--verify", Exit::Error).await, &[NOT_TESTED]);
        for option in ["--verify-image=HOST/app", "--verify-image=HOST/app:1"] {
            assert_has(&tester.test(&server, RIGHT, option, Exit::Error).await, &["no image can be pulled"]);
        }
        assert!(got_password(&server).is_empty(), "{:?}", server.seen());
    }

    // These may be registries. The last body is the first chunk of a longer one.
    let with_header = Answer::body("ok").with("docker-distribution-api-version", "registry/2.0");
    for answer in [with_header, Answer::status(200), Answer::body("true"), Answer::body(r#"{"tags":["v"#)] {
        let registry = tester.registry(move |_, _| answer.clone()).await;
        assert_has(
            &tester.test(&registry, RIGHT, "--verify-image=HOST/app", Exit::Error).await,
            &["is public"],
        );
        assert_eq!(got_password(&registry), ["/v2/"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_without_an_image_notes_once_that_no_pull_was_tested() {
    let tester = Tester::new().await;
    let registry = tester.registry(|_, request| behind_login(request, json())).await;
    let works = format!("{}: the login works\n", registry.address);

    let created = tester.run(&format!("create db {} --verify", login(&registry, RIGHT)), Exit::Success).await;
    let note = format!("{NO_PULL}. To test one, name a private image with");
    assert_has(&created.err, &[&format!("note: {works}{note} --verify-image\n")]);

    let verified = tester.run("verify db", Exit::Success).await;
    assert_eq!((verified.out, verified.err), (works, format!("{note} --image\n")));

    let pulled = tester.run(&format!("verify db --image={}/app:1", registry.address), Exit::Success).await;
    assert_eq!(pulled.err, "");
    assert!(!tester.test(&registry, "mistyped", "--verify", Exit::Error).await.contains(NO_PULL));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_was_never_sent_is_not_blamed() {
    let tester = Tester::new().await;
    let challenge = |text: &str| Answer::status(401).with("www-authenticate", text);

    for (answer, cause) in [
        (Answer::status(403), "firewall"),
        (Answer::status(401), "WWW-Authenticate"),
        (challenge("Negotiate"), "WWW-Authenticate"),
        (challenge("Bearer realm=\"/token\""), "a valid URL as its realm"),
    ] {
        let registry = tester.registry(move |_, _| answer.clone()).await;
        for option in ["--verify", "--verify-image=HOST/app:1"] {
            let printed = tester.test(&registry, RIGHT, option, Exit::Error).await;
            assert_has(&printed, &["the login was not sent", cause]);
            assert!(!printed.contains(REJECTED) && !printed.contains(CHECK_LOGIN), "{printed}");
        }
        assert!(got_password(&registry).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_400_in_answer_to_a_login_points_to_the_login() {
    let tester = Tester::new().await;
    let like_ecr = |_: &str, request: &Request| {
        if sent(request) == Sent::Nothing { basic(401) } else { Answer::status(400) }
    };
    let with_tokens = |own: &str, request: &Request| match request.path.starts_with("/token") {
        true => Answer::status(400),
        false => bearer(401, own),
    };

    for (registry, more) in [
        (tester.registry(like_ecr).await, ""),
        (tester.registry(with_tokens).await, ""),
        (Server::start(like_ecr).await, " --insecure-registries=HOST"),
    ] {
        for option in ["--verify", "--verify-image=HOST/app:1"] {
            let printed = tester.test(&registry, RIGHT, &format!("{option}{more}"), Exit::Error).await;
            assert_has(&printed, &["400 Bad Request", "the password is complete", "AWS region"]);
            assert!(!printed.contains(CHECK_ADDRESS), "{printed}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_400_for_an_image_is_not_blamed_on_a_login_that_the_root_has_not_refused() {
    let tester = Tester::new().await;
    let open_root = tester.registry(|_, request| match request.path.as_str() {
        "/v2/" => json(),
        _ => behind_login(request, Answer::status(400)),
    });
    let printed = tester.test(&open_root.await, RIGHT, "--verify-image=HOST/app:1", Exit::Error).await;
    assert_has(&printed, &["400 Bad Request", "refused the request for"]);
    assert!(!printed.contains(REJECTED), "{printed}");

    // A token server's 400 does not show whether it refuses the login or the repository.
    let with_tokens = tester.registry(|own, request| match request.path.starts_with("/token") {
        true => Answer::status(400),
        false => bearer(401, own),
    });
    let printed = tester.test(&with_tokens.await, RIGHT, "--verify-image=HOST/app:1", Exit::Error).await;
    assert_has(&printed, &["the password is complete", "check the image's name"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_list_of_tags_asks_for_a_tag() {
    let tester = Tester::new().await;
    for status in [400, 401, 403, 404, 501] {
        let registry = tester.registry(move |_, request| {
            behind_login(
                request,
                if request.path.contains("/tags/") { Answer::status(status) } else { json() },
            )
        });
        let registry = registry.await;

        let refused = tester.test(&registry, RIGHT, "--verify-image=HOST/app", Exit::Error).await;
        assert_has(&refused, &[NAME_A_TAG]);
        tester.test(&registry, RIGHT, "--verify-image=HOST/app:1", Exit::Success).await;

        let mistyped = tester.test(&registry, "mistyped", "--verify-image=HOST/app:1", Exit::Error).await;
        assert!(!mistyped.contains(NAME_A_TAG), "{mistyped}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_server_that_cannot_be_reached_is_named_without_its_path() {
    let tester = Tester::new().await;
    // The kernel accepts connections to this port, but no handshake gets an answer.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();

    for address in [closed_address(), silent.local_addr().unwrap()] {
        let registry = tester.registry(move |_, _| bearer(401, &format!("{address}/hidden"))).await;
        let printed = tester.test(&registry, RIGHT, "--verify", Exit::Error).await;
        assert_has(&printed, &["the token server of", &format!("(that server is {address})")]);
        assert!(!printed.contains("hidden"), "{printed}");
    }

    // Here the password is a part of the server's address.
    let closed = closed_address();
    let registry = tester.registry(move |_, _| bearer(401, &closed.to_string())).await;
    let printed = tester.test(&registry, &closed.port().to_string(), "--verify", Exit::Error).await;
    assert!(printed.contains("connection refused") && !printed.contains(&closed.to_string()), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_advice_about_a_token_server_works_when_it_is_followed() {
    if pi_test_report::lacks(&["curl"]) {
        return;
    }
    let tester = Tester::new().await;
    let tokens = Server::start(|_, request| token_for(request)).await;
    let realm = tokens.address.replace("127.0.0.1", "localhost");

    // Like Gitea, it does not support HEAD. Like zot, it asks for a login only for a repository.
    let named = realm.clone();
    let registry = Server::start(move |_, request| match (request.path.as_str(), sent(request)) {
        _ if request.method == "HEAD" => Answer::status(405),
        ("/v2/", _) | (_, Sent::Token) => json(),
        _ => Answer::token_from(&named),
    });
    let registry = registry.await;
    let test = async |more: &str, code| {
        let options = format!("--verify-image=HOST/app:1 --insecure-registries=HOST{more}");
        tester.test(&registry, RIGHT, &options, code).await
    };

    let refused = test(" --token-servers=localhost:1", Exit::Error).await;
    let arguments = refused.split('`').find_map(|part| part.strip_prefix("curl ")).unwrap();
    let curl = tokio::process::Command::new("curl").env_clear().args(arguments.split(' ')).output().await;
    assert_has(&String::from_utf8(curl.unwrap().stdout).unwrap(), &[&format!("realm=\"http://{realm}/")]);

    assert!(tokens.requests().is_empty());
    for allowed in [realm.as_str(), "LocalHost"] {
        test(&format!(" --token-servers={allowed}"), Exit::Success).await;
    }
}
