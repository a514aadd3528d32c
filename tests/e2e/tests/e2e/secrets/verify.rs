//! `pi secret verify` against a real registry, and how `pi` and metrics report credential expiry.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use pi_dev::Role;
use pi_e2e::command::with_input;
use pi_e2e::monitoring::scrape;
use pi_e2e::{
    Exit, Pi, Registry, TestCluster, US, assert_has, canary, eventually, one_region, shared, tenant,
};
use pi_test_support::http::{Answer, Request, Server};
use serde_json::{Value, json};

use super::phrases::{CHECK_ADDRESS, CHECK_LOGIN, INCOMPLETE, REJECTED};

async fn store(pi: &Pi, name: &str, entries: &[(&str, &str)]) {
    let entries = entries
        .iter()
        .map(|(server, password)| ((*server).to_owned(), json!({ "username": "bob", "password": password })));
    let payload = json!({ "auths": entries.collect::<serde_json::Map<String, Value>>() }).to_string();
    let ran = with_input(pi.command(&["secret", "create", name, "--from-file=-"]).unwrap(), &payload).await;
    assert_eq!((ran.code, ran.out), (Exit::Success, format!("secret/{name} created\n")), "{}", ran.err);
}

/// The arguments of the `pi` command that a message suggests in backticks.
fn suggested(text: &str) -> Vec<&str> {
    let command = text.split('`').find(|part| part.starts_with("pi ")).expect("a command is suggested");
    command.split(' ').skip(1).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_tries_a_credential_and_names_the_remedy_for_a_failure() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("verify")).await.unwrap();
    let [old, new] = ["old", "new"].map(|it| format!("{}{it}", canary::PASSWORD));
    let mut registry = Registry::start(&[("bob", &old)]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();
    let address = registry.address().to_owned();
    let ca = format!("--registry-ca={}", registry.ca().display());
    store(&pi, "regcred", &[(&address, &old)]).await;
    let verify = async |more: &[&str], code| {
        let args = [&["secret", "verify", "regcred", "-r", US], more].concat();
        let ran = pi.ends(&args, code).await;
        assert!(![&ran.out, &ran.err].iter().any(|printed| printed.contains(canary::PASSWORD)), "{ran:?}");
        ran
    };

    assert_eq!(verify(&[&ca], Exit::Success).await.out, format!("{address}: the login works\n"));
    let may_pull = format!("{address}: the login can pull {address}/team/app\n");
    for image in ["team/app", "team/app:v1"] {
        assert_eq!(
            verify(&[&ca, "--image", &format!("{address}/{image}")], Exit::Success).await.out,
            may_pull
        );
    }
    for (image, printed) in [
        (format!("{address}/team/app:v2"), "404 Not Found: "),
        (format!("{address}/other"), "404 Not Found: "),
        ("127.0.0.1:1/app".to_owned(), "secret regcred has no login for 127.0.0.1:1/app"),
    ] {
        let ran = verify(&[&ca, "--image", &image], Exit::Error).await;
        assert!(ran.err.contains(printed) && ran.out.is_empty(), "{image}: {ran:?}");
    }
    let requests = registry.requests().unwrap().len();
    let unknown = verify(&[], Exit::Error).await.err;
    assert!(unknown.contains(&format!("{address}: the certificate of {address} is signed by an unknown CA")));
    assert!(unknown.contains("--registry-ca"), "{unknown}");
    assert_eq!(registry.requests().unwrap().len(), requests, "nothing is sent to a server that is not known");

    registry.set_password("bob", &new).unwrap();
    let refused = verify(&[&ca], Exit::Error).await.err;
    assert!(
        refused.starts_with(&format!("error: {address}: 401 Unauthorized: the registry rejects")),
        "{refused}"
    );
    let updated = with_input(pi.command(&suggested(&refused)).unwrap(), &new).await;
    updated.prints("secret/regcred updated\n");
    verify(&[&ca], Exit::Success).await;

    registry.hang().await.unwrap();
    let silent = verify(&[&ca, "--request-timeout=2s"], Exit::Error).await.err;
    assert!(
        silent.contains(&address) && (silent.contains("did not respond") || silent.contains("timed out")),
        "{silent}"
    );
    registry.resume().unwrap();
    registry.stop();
    let gone = verify(&[&ca], Exit::Error).await.err;
    assert!(gone.contains(&format!("cannot connect to {address}: connection refused")), "{gone}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_registry_of_a_secret_has_its_own_line() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("verify")).await.unwrap();
    let password = format!("{}two", canary::PASSWORD);
    let registry = Registry::start(&[("bob", &password)]).await.unwrap();
    let (address, ca) = (registry.address(), format!("--registry-ca={}", registry.ca().display()));
    let team = format!("{address}/team");
    store(&pi, "two", &[(address, &password), (&team, "wrong")]).await;
    let ran = pi.ends(&["secret", "verify", "two", &ca, "-r", US], Exit::Partial).await;
    assert_eq!(ran.out, format!("{address}: the login works\n"));
    assert!(ran.err.starts_with(&format!("error: {team}: 401 Unauthorized")), "{}", ran.err);
    let missing = pi.ends(&["secret", "verify", "none", "-r", US], Exit::Error).await;
    assert!(missing.err.contains("secret \"none\" not found"), "{}", missing.err);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_server_on_another_host_gets_the_login_unless_a_list_leaves_it_out() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("verify")).await.unwrap();
    let password = format!("{}token", canary::PASSWORD);
    let tokens = Server::start(|_, _| Answer::body(r#"{"token":"good"}"#)).await;
    // The same machine under another name.
    let token_host = tokens.address.replace("127.0.0.1", "localhost");
    let registry = Server::start(move |_, request| match request.header("authorization") {
        "Bearer good" => Answer::status(200),
        _ => Answer::token_from(&token_host),
    });
    let address = registry.await.address;

    store(&pi, "regcred", &[(&address, &password)]).await;
    let insecure = format!("--insecure-registries={address}");
    let verify = ["secret", "verify", "regcred", "-r", US, &insecure];
    let refused = pi.ends(&[&verify[..], &["--token-servers=127.0.0.9"]].concat(), Exit::Error).await.err;
    assert!(refused.contains("is on a different host") && refused.contains("--token-servers"), "{refused}");
    assert_eq!(tokens.requests().len(), 0);
    for list in [&[][..], &["--token-servers=localhost"]] {
        let works = pi.ok(&[&verify[..], list].concat()).await;
        assert_eq!(works.out, format!("{address}: the login works\n"));
    }
    assert_eq!(tokens.requests().len(), 2);
    let login = format!("Basic {}", STANDARD.encode(format!("bob:{password}")));
    assert_eq!(tokens.requests()[0].header("authorization"), login);
    let plain = pi.ends(&verify[..5], Exit::Error).await.err;
    assert!(plain.contains("uses plain HTTP") && plain.contains("--insecure-registries"), "{plain}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_image_does_not_verify_a_password_and_untested_logins_are_named() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("public")).await.unwrap();
    let right = format!("Basic {}", STANDARD.encode("bob:right"));

    // Like Harbor, it answers a wrong password with an anonymous token if a repository is named.
    let registry = Server::start(move |address, request| {
        let (path, shown) = (&request.path, request.header("authorization"));
        let is_public = path.contains("/open/") || (path.contains("/library/") && shown == "Bearer anon");
        let (status, token) = match (path.starts_with("/token"), shown == right) {
            (true, true) => (200, "user"),
            (true, false) if path.contains("scope=") => (200, "anon"),
            (false, _) if is_public || shown == "Bearer user" => (200, "none"),
            _ => (401, "none"),
        };
        Answer { status, body: format!(r#"{{"token":"{token}"}}"#).into(), ..Answer::token_from(address) }
    });
    let address = registry.await.address;

    let secret = async |line: String, code| {
        pi.line(&format!("secret {line} --insecure-registries={address} -r {US}"), code).await
    };
    store(&pi, "db", &[(&address, "wrong"), ("127.0.0.1:1", "other")]).await;
    let update = format!("update db --docker-server={address} --docker-password");
    for image in ["library", "open", "private"].map(|project| format!("{address}/{project}/app")) {
        assert!(
            secret(format!("{update}=typo --verify-image={image}"), Exit::Error).await.contains(": 401 ")
        );
        let stored = secret(format!("verify db --image={image}"), Exit::Error).await;
        assert!(stored.contains("127.0.0.1:1: the login was not tested"), "{stored}");

        let works = secret(format!("{update}=right --verify-image={image} --dry-run"), Exit::Success).await;
        assert!(works.contains("the login can pull"), "{works}");
        assert!(works.contains("the unchanged logins for 127.0.0.1:1 were not tested"), "{works}");
    }

    let token = json!({"auths": {&address: {"identitytoken": "x"}}}).to_string();
    with_input(pi.command(&["secret", "create", "token", "--from-file=-"]).unwrap(), &token).await;
    assert_has(
        &secret("verify token".to_owned(), Exit::Error).await,
        &["the login was not tested", INCOMPLETE],
    );
}

/// Answers as a registry whose only login is `bob:right`, and whose only image is private.
fn private_registry(address: &str, request: &Request) -> Answer {
    let is_bob = request.header("authorization") == format!("Basic {}", STANDARD.encode("bob:right"));
    match (request.path.as_str(), request.header("authorization")) {
        (path, _) if path.starts_with("/token") => {
            Answer::body(json!({ "token": if is_bob { "bob" } else { "anonymous" } }).to_string())
        }
        (_, "Bearer bob") => Answer::status(200),
        (path, "Bearer anonymous") if !path.contains("/app/") => Answer::status(200),
        _ => Answer::token_from(address),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_image_is_not_blamed_on_the_address_or_the_password() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("refused")).await.unwrap();
    // An image's tag is the status that it gets.
    let status_of =
        |request: &Request| request.path.split_once("/manifests/").map(|(_, tag)| tag.parse().unwrap());
    let registry = Server::start(move |address, request| match status_of(request) {
        Some(status) if request.header("authorization") == "Bearer bob" => Answer::status(status),
        _ => private_registry(address, request),
    });
    let address = registry.await.address;
    let other = Server::start(|_, _| Answer::status(410)).await.address;
    store(&pi, "db", &[(&address, "right"), (&other, "right")]).await;
    let fails = async |line: String| {
        pi.line(&format!("secret {line} --insecure-registries={address},{other} -r {US}"), Exit::Error).await
    };

    let new_login = format!("db --docker-server={address} --docker-password=right --verify-image");
    for status in [400, 401, 403, 405, 412, 451] {
        for command in
            ["verify db --image".to_owned(), format!("update {new_login}"), format!("rotate {new_login}")]
        {
            let printed = fails(format!("{command}={address}/app:{status}")).await;
            assert!(
                printed.contains(&format!(": {status} ")) && printed.contains("refused the request for"),
                "{printed}"
            );
            assert!(!printed.contains(CHECK_ADDRESS) && !printed.contains(CHECK_LOGIN), "{printed}");
        }
    }

    let printed = fails(format!("verify db --image={other}/app:1")).await;
    assert_has(&printed, &["does not appear to be a container registry", CHECK_ADDRESS]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_for_any_password_does_not_hide_a_wrong_one() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("hidden")).await.unwrap();
    let lenient = Server::start(private_registry).await.address;

    for (name, address, password, expected) in [
        ("wrong", &lenient, "wrong", "some do so for any password"),
        ("advice", &lenient, "wrong", "Check the password, "),
        ("expired", &lenient, &token(-60), "401 Unauthorized: the password expired"),
    ] {
        store(&pi, name, &[(address, password)]).await;
        let line = format!("secret verify {name} --insecure-registries={address} --image={address}/app:1");
        let printed = pi.line(&line, Exit::Error).await;
        assert!(printed.contains(expected), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_that_drops_the_login_is_named() {
    const NAMED: &str = "redirects to another server, which gets no login";

    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("redirect")).await.unwrap();
    let new = Server::start(private_registry).await;

    // Which paths are redirected. Then the exit code and the text, without an image and with one.
    type Row = (fn(&str) -> bool, [(Exit, &'static str); 2]);
    let table: [Row; 4] = [
        (|_| true, [(Exit::Error, NAMED), (Exit::Error, NAMED)]),
        (|path| path == "/v2/", [(Exit::Error, NAMED), (Exit::Success, "the login can pull")]),
        (|path| path.contains("/manifests/"), [(Exit::Success, "the login works"), (Exit::Error, NAMED)]),
        (|path| path.starts_with("/token"), [(Exit::Success, NAMED), (Exit::Error, NAMED)]),
    ];
    for (row, (is_redirected, expected)) in table.into_iter().enumerate() {
        for stays in [false, true] {
            let target = new.address.clone();
            let old = Server::start(move |address, request| {
                let path = &request.path;
                if !is_redirected(path) || path.contains("moved=1") {
                    return private_registry(address, request);
                }
                let host = if stays { address } else { &target };
                let separator = if path.contains('?') { '&' } else { '?' };
                Answer::status(308).with("location", format!("http://{host}{path}{separator}moved=1"))
            });
            let old = old.await.address;
            let name = format!("s{row}-{stays}");
            store(&pi, &name, &[(&old, "right")]).await;

            // A redirect within one server keeps the login.
            let expected = if stays {
                [(Exit::Success, "the login works"), (Exit::Success, "the login can pull")]
            } else {
                expected
            };
            for (image, (code, text)) in [String::new(), format!(" --image={old}/app:1")].iter().zip(expected)
            {
                let printed =
                    pi.line(&format!("secret verify {name} --insecure-registries={old}{image}"), code).await;
                assert!(printed.contains(text) && !printed.contains(&new.address), "row {row}: {printed}");
            }
        }
    }
    assert!(new.requests().iter().all(|it| ["", "Bearer anonymous"].contains(&it.header("authorization"))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_whose_only_challenge_is_on_another_server_does_not_reject_the_login() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("challenge")).await.unwrap();
    let location = format!("http://{}/v2/", Server::start(private_registry).await.address);
    let old = Server::start(move |_, request| match request.path.as_str() {
        "/v2/" => Answer::status(308).with("location", location.as_str()),
        _ => Answer::status(401),
    });
    let old = old.await.address;

    store(&pi, "db", &[(&old, "right")]).await;
    let printed = pi
        .line(&format!("secret verify db --insecure-registries={old} --image={old}/app:1"), Exit::Error)
        .await;
    assert!(printed.contains("redirects to another server") && !printed.contains(REJECTED), "{printed}");
}

/// A registry JWT with a fake signature that expires in `seconds`.
fn token(seconds: i64) -> String {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let end = i64::try_from(now.as_secs()).unwrap() + seconds;
    let claims = URL_SAFE_NO_PAD.encode(json!({ "exp": end }).to_string());
    format!("{}.{claims}.c2ln", URL_SAFE_NO_PAD.encode("{}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_metrics_show_expiring_credentials() {
    let cluster = TestCluster::start("expiring", one_region).await.unwrap();
    let pi = Pi::of(&cluster, &tenant("ends")).await.unwrap();
    let registries = ["127.0.0.1:5001", "127.0.0.1:5002/team"];
    store(&pi, "ends", &[(registries[0], &token(4 * 3_600 + 90)), (registries[1], "for-ever")]).await;
    store(&pi, "ended", &[(registries[0], &token(-2 * 86_400))]).await;
    store(&pi, "silent", &[(registries[0], "for-ever")]).await;

    let list = pi.ok(&["secret", "list", "-r", US]).await.out;
    let line = |name: &str| list.lines().find(|line| line.starts_with(&format!("{name} "))).unwrap();
    assert!(
        list.lines().next().unwrap().ends_with("AGE   REGISTRIES                           EXPIRES"),
        "{list}"
    );
    assert!(line("ends").contains(&registries.join(",")) && line("ends").ends_with("   in 4h"), "{list}");
    assert!(line("ended").ends_with("   ended 2d ago") && line("silent").ends_with("   <unknown>"), "{list}");
    let described = pi.ok(&["secret", "describe", "ends", "-r", US]).await.out;
    assert!(
        described.contains(
            "\nRegistries:   127.0.0.1:5001\n              127.0.0.1:5002/team\nExpires:      in 4h"
        )
    );
    let metadata = pi.json(&["secret", "get", "ends", "-r", US]).await["metadata"].take();
    assert_eq!(metadata["registries"], json!(registries));
    assert!(metadata["expirationTimestamp"].as_str().unwrap().ends_with('Z'), "{metadata}");
    // kubectl's command has kubectl's columns.
    let like_kubectl = pi.ok(&["get", "secrets", "-r", US]).await.out;
    assert!(like_kubectl.lines().next().unwrap().ends_with("DATA   AGE"), "{like_kubectl}");

    for node in 1..=3 {
        let counts = || async {
            let (_, metrics) = scrape(cluster.process(Role::Region, US, node), "/metrics").await?;
            let count = metrics.lines().find(|line| line.starts_with("pi_region_secrets_expired{"))?;
            (!count.ends_with(" 0")).then_some(())
        };
        eventually("a node counts the credential that has ended", counts).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_identity_token_is_reported_as_untested_and_not_as_rejected() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("verify")).await.unwrap();
    let registry = Registry::start(&[("bob", "right")]).await.unwrap();
    let address = registry.address();

    let payload = json!({"auths": {
        address: {"auth": STANDARD.encode("bob:"), "identitytoken": "a-token"},
        format!("{address}/team"): {"username": "bob", "password": "right"},
    }});
    let create = pi.command(&["secret", "create", "regcred", "--from-file=-"]).unwrap();
    with_input(create, &payload.to_string()).await.succeeded();

    let verify = format!("secret verify regcred --registry-ca={}", registry.ca().display());
    for (line, code) in
        [(verify.clone(), Exit::Success), (format!("{verify} --image={address}/app"), Exit::Error)]
    {
        let printed = pi.line(&line, code).await;
        assert!(printed.contains("not tested") && !printed.contains(REJECTED), "{printed}");
    }
}
